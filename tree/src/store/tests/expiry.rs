//! Tests of keys with a time to live. Setting a wall clock must neither shorten nor prolong the
//! time to live.

use super::fixture::{TreeFixture, add, txn};
use super::{path, set};
use crate::api::{Command, CreateMode};
use crate::store::{ExpiryState, Keepalives};
use alloc::format;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{Instant, Micros, Now, WallTime};
use zabkeeper_core::zab::KeepaliveGrace;

const HOUR_MILLIS: i64 = 3_600_000;
const GRACE: KeepaliveGrace =
    KeepaliveGrace { silence: Micros::millis(300), blind: Instant::from_micros(0) };

/// A leader or follower whose wall clock is wrong by `skew_millis` milliseconds.
#[derive(Default)]
struct SkewedReplica {
    expiry: ExpiryState,
    keepalives: Keepalives,
    skew_millis: i64,
}

impl SkewedReplica {
    fn now(&self, millis: u64) -> Now {
        let wall = millis.checked_add_signed(10 * HOUR_MILLIS + self.skew_millis).unwrap();
        Now { at: Instant::from_micros(millis * 1000), wall: WallTime::from_millis(wall) }
    }

    /// Lets the node check for expired keys as the leader. Returns the number of commands it
    /// proposes.
    fn step_as_leader(&mut self, fixture: &TreeFixture, millis: u64) -> usize {
        let now = self.now(millis);
        fixture.tree.on_leader_step(&mut self.expiry, &mut self.keepalives, now, GRACE).0.len()
    }

    fn step_as_follower(&mut self, fixture: &TreeFixture, millis: u64) {
        let now = self.now(millis);
        fixture.tree.update_timers(&mut self.keepalives, now);
    }

    /// Applies a command with the wall-clock time that this node would give it as the leader.
    fn apply_as_leader(&self, fixture: &mut TreeFixture, command: &Command, millis: u64) {
        fixture.applied_revision += 1;
        let mut meta = super::entry_meta(fixture.applied_revision);
        meta.time = self.now(millis).wall;
        fixture.tree.apply_command(meta, &command.encode());
    }
}

fn create_with_ttl(name: &str, millis: u64) -> Command {
    txn(alloc::vec![add(name, CreateMode::TtlMillis(millis))])
}

#[test]
fn wall_clock_jumps_do_not_affect_ttl() {
    for skew_millis in [HOUR_MILLIS, -HOUR_MILLIS] {
        let mut fixture = TreeFixture::new();
        let mut leader = SkewedReplica::default();
        assert_eq!(leader.step_as_leader(&fixture, 900), 0);
        leader.apply_as_leader(&mut fixture, &create_with_ttl("before", 60_000), 1_000);
        assert_eq!(leader.step_as_leader(&fixture, 1_000), 0);
        leader.skew_millis = skew_millis;
        leader.apply_as_leader(&mut fixture, &create_with_ttl("after", 2_000), 10_000);
        assert_eq!(leader.step_as_leader(&fixture, 10_000), 0);
        assert_eq!(leader.step_as_leader(&fixture, 11_999), 0);
        assert_eq!(leader.step_as_leader(&fixture, 12_100), 1, "the one with 2 s");
        assert_eq!(leader.step_as_leader(&fixture, 60_900), 0);
        assert_eq!(leader.step_as_leader(&fixture, 61_100), 1, "the one with a minute");
    }
}

#[test]
fn new_leader_with_clock_skew_expires_ttl_keys_on_time() {
    let mut fixture = TreeFixture::new();
    let leader = SkewedReplica::default();
    let mut follower = SkewedReplica { skew_millis: HOUR_MILLIS, ..SkewedReplica::default() };
    follower.step_as_follower(&fixture, 500);
    leader.apply_as_leader(&mut fixture, &create_with_ttl("a", 60_000), 1_000);
    follower.step_as_follower(&fixture, 1_050);
    assert_eq!(follower.step_as_leader(&fixture, 60_900), 0);
    assert_eq!(follower.step_as_leader(&fixture, 61_100), 1);
}

#[test]
fn a_restarted_node_derives_the_age_of_keys_from_wall_clocks() {
    let mut fixture = TreeFixture::new();
    let old_leader = SkewedReplica::default();
    let mut restarted = SkewedReplica::default();
    old_leader.apply_as_leader(&mut fixture, &create_with_ttl("a", 60_000), 1_000);
    assert_eq!(restarted.step_as_leader(&fixture, 60_900), 0);
    assert_eq!(restarted.step_as_leader(&fixture, 61_100), 1);
}

/// A key that was created after one second, and a node that has started after 20 seconds, while
/// its clock was wrong by `skew_millis`. The clock is right again.
fn start_with_wrong_clock(mode: CreateMode, skew_millis: i64) -> (TreeFixture, SkewedReplica) {
    let mut fixture = TreeFixture::new();
    let mut node = SkewedReplica::default();
    node.apply_as_leader(&mut fixture, &txn(alloc::vec![add("a", mode)]), 1_000);
    node.skew_millis = skew_millis;
    node.step_as_follower(&fixture, 20_000);
    node.skew_millis = 0;
    (fixture, node)
}

#[test]
fn clock_that_was_ahead_at_the_start_neither_shortens_nor_prolongs_a_lifetime() {
    for skew_millis in [10_000, 2 * HOUR_MILLIS] {
        for (mode, millis) in
            [(CreateMode::TtlMillis(60_000), 60_000), (CreateMode::Container, 300_000)]
        {
            let (fixture, mut node) = start_with_wrong_clock(mode, skew_millis);
            assert_eq!(node.step_as_leader(&fixture, 21_000), 0);
            assert_eq!(node.step_as_leader(&fixture, millis + 900), 0);
            assert_eq!(node.step_as_leader(&fixture, millis + 1_100), 1);
        }
    }
}

#[test]
fn clock_that_is_set_back_keeps_a_key_for_at_most_one_lifetime_after_the_start() {
    let (fixture, mut node) = start_with_wrong_clock(CreateMode::TtlMillis(60_000), 0);
    node.skew_millis = -HOUR_MILLIS;
    assert_eq!(node.step_as_leader(&fixture, 79_900), 0);
    assert_eq!(node.step_as_leader(&fixture, 80_100), 1);
}

#[test]
fn key_that_ran_out_before_the_start_expires_at_once() {
    let (fixture, mut node) = start_with_wrong_clock(CreateMode::TtlMillis(10_000), 0);
    assert_eq!(node.step_as_leader(&fixture, 20_000), 1);
}

#[test]
fn recreated_key_does_not_inherit_the_old_ttl() {
    let mut fixture = TreeFixture::new();
    let mut leader = SkewedReplica::default();
    leader.step_as_leader(&fixture, 900);
    leader.apply_as_leader(&mut fixture, &create_with_ttl("a", 2_000), 1_000);
    leader.step_as_leader(&fixture, 1_000);
    let delete = Command::Delete { path: path("a"), recursive: false };
    leader.apply_as_leader(&mut fixture, &delete, 1_100);
    leader.apply_as_leader(&mut fixture, &set("a", "for good"), 1_200);
    assert_eq!(leader.step_as_leader(&fixture, 9_000), 0);
}

#[test]
fn children_do_not_prolong_a_time_to_live() {
    let mut fixture = TreeFixture::new();
    let mut leader = SkewedReplica::default();
    leader.step_as_leader(&fixture, 900);
    leader.apply_as_leader(&mut fixture, &create_with_ttl("a", 2_000), 1_000);
    leader.step_as_leader(&fixture, 1_000);
    leader.apply_as_leader(&mut fixture, &set("a/child", ""), 2_000);
    assert_eq!(leader.step_as_leader(&fixture, 9_000), 0, "it has a child");
    let delete = Command::Delete { path: path("a/child"), recursive: false };
    leader.apply_as_leader(&mut fixture, &delete, 9_100);
    assert_eq!(leader.step_as_leader(&fixture, 9_200), 1);
}

#[test]
fn early_deleted_keys_free_their_expiry_memory() {
    let mut fixture = TreeFixture::new();
    let mut leader = SkewedReplica::default();
    for n in 0..5_000 {
        leader.apply_as_leader(&mut fixture, &create_with_ttl("a", 86_400_000), n);
        leader.step_as_leader(&fixture, n * 200);
        let delete = Command::Delete { path: path("a"), recursive: false };
        leader.apply_as_leader(&mut fixture, &delete, n);
    }
    assert!(leader.keepalives.key_timers.len() < 2_000);
}

#[test]
fn timers_of_deleted_keys_are_removed_incrementally() {
    let mut fixture = TreeFixture::new();
    let mut follower = SkewedReplica::default();
    for number in 0..10_000 {
        follower.apply_as_leader(
            &mut fixture,
            &create_with_ttl(&format!("a{number}"), 3_600_000),
            1_000,
        );
    }
    for number in 0..12_000 {
        follower.apply_as_leader(
            &mut fixture,
            &create_with_ttl(&format!("b{number}"), 7_200_000),
            1_000,
        );
    }
    (0..3).for_each(|_| follower.step_as_follower(&fixture, 1_000));
    assert_eq!(
        follower.keepalives.key_timers.len(),
        10_000,
        "events with the same time share the limit"
    );
    (1_001..1_003).for_each(|millis| follower.step_as_follower(&fixture, millis));
    for number in 0..12_000 {
        let delete = Command::Delete { path: path(&format!("b{number}")), recursive: false };
        follower.apply_as_leader(&mut fixture, &delete, 2_000);
    }
    let mut timer_count_at = |millis| {
        follower.step_as_follower(&fixture, millis);
        follower.keepalives.key_timers.len()
    };
    assert_eq!(timer_count_at(2_000), 22_000, "the first part has only keys that exist");
    assert_eq!(timer_count_at(2_001), 12_000);
}

#[test]
fn a_sweep_removes_the_timers_of_deleted_keys_that_it_examines() {
    let mut fixture = TreeFixture::new();
    let mut leader = SkewedReplica::default();
    leader.step_as_leader(&fixture, 900);
    for number in 0..300 {
        leader.apply_as_leader(&mut fixture, &create_with_ttl(&format!("k{number}"), 1_000), 1_000);
    }
    leader.step_as_leader(&fixture, 1_000);
    // Each update of the timers removes the outdated timers that expire first, and stops at the
    // first valid timer. This is the timer of `k0`, which the test does not delete. So the updates
    // remove nothing, and only the leader's sweep removes the outdated timers.
    for number in (1..300).step_by(2) {
        let delete = Command::Delete { path: path(&format!("k{number}")), recursive: false };
        leader.apply_as_leader(&mut fixture, &delete, 1_100);
    }
    assert_eq!(leader.step_as_leader(&fixture, 3_000), 1, "one transaction for all");
    assert_eq!(leader.keepalives.key_timers.len(), 150);
}

#[test]
fn a_follower_removes_the_timers_of_keys_that_the_leader_deletes() {
    let mut fixture = TreeFixture::new();
    let mut follower = SkewedReplica::default();
    for number in 0..200 {
        let millis = if number < 100 { 1_000 } else { 3_600_000 };
        follower.apply_as_leader(
            &mut fixture,
            &create_with_ttl(&format!("k{number}"), millis),
            1_000,
        );
    }
    follower.step_as_follower(&fixture, 1_000);
    for number in 0..100 {
        let delete = Command::Delete { path: path(&format!("k{number}")), recursive: false };
        follower.apply_as_leader(&mut fixture, &delete, 2_000);
    }
    follower.step_as_follower(&fixture, 2_000);
    assert_eq!(follower.keepalives.key_timers.len(), 100);
}

#[test]
fn all_expired_keys_are_proposed_one_by_one_if_batches_fail() {
    let mut fixture = TreeFixture::new();
    let mut leader = SkewedReplica::default();
    leader.step_as_leader(&fixture, 900);
    for number in 0..600 {
        leader.apply_as_leader(&mut fixture, &create_with_ttl(&format!("k{number}"), 1_000), 1_000);
    }
    // The test applies none of the proposed transactions, so the keys remain. In a real ensemble,
    // keys remain if a transaction fails because one of its keys has just changed.
    let proposed: usize =
        (0..40).map(|sweep| leader.step_as_leader(&fixture, 3_000 + sweep * 100)).sum();
    assert_eq!(proposed, 3 + 600);
}
