//! Tests of keys with a time to live. Setting a wall clock must neither shorten nor prolong the
//! time to live.

use super::sessions::{World, add, txn};
use super::{path, set};
use crate::replica::App;
use crate::store::{Command, Lasts, Reign, Signs};
use crate::words::{Instant, Micros, Now, WallTime};
use crate::zab::Hearing;
use alloc::format;

const HOUR: i64 = 3_600_000;
const HEARING: Hearing = Hearing { silence: Micros::millis(300), blind: Instant::from_micros(0) };

/// A leader or follower whose wall clock is wrong by `skew` milliseconds.
#[derive(Default)]
struct Node {
    reign: Reign,
    signs: Signs,
    skew: i64,
}

impl Node {
    fn now(&self, millis: u64) -> Now {
        let wall = millis.checked_add_signed(10 * HOUR + self.skew).unwrap();
        Now { at: Instant::from_micros(millis * 1000), wall: WallTime::from_millis(wall) }
    }

    /// Lets the node check for expired keys as the leader. Returns the number of commands it
    /// proposes.
    fn leads(&mut self, world: &World, millis: u64) -> usize {
        let now = self.now(millis);
        world.tree.reign(&mut self.reign, &mut self.signs, now, HEARING).0.len()
    }

    fn follows(&mut self, world: &World, millis: u64) {
        let now = self.now(millis);
        world.tree.update_timers(&mut self.signs, now);
    }

    /// Applies a command with the wall-clock time that this node would give it as the leader.
    fn proposes(&self, world: &mut World, command: &Command, millis: u64) {
        world.applied += 1;
        let mut at = super::entry(world.applied);
        at.time = self.now(millis).wall;
        world.tree.change(at, &command.encode());
    }
}

fn key(name: &str, millis: u64) -> Command {
    txn(alloc::vec![add(name, Lasts::Millis(millis))])
}

#[test]
fn a_wall_clock_that_is_set_changes_no_time_to_live() {
    for skew in [HOUR, -HOUR] {
        let (mut world, mut leader) = (World::new(), Node::default());
        assert_eq!(leader.leads(&world, 900), 0);
        leader.proposes(&mut world, &key("before", 60_000), 1_000);
        assert_eq!(leader.leads(&world, 1_000), 0);
        leader.skew = skew;
        leader.proposes(&mut world, &key("after", 2_000), 10_000);
        assert_eq!(leader.leads(&world, 10_000), 0);
        assert_eq!(leader.leads(&world, 11_999), 0);
        assert_eq!(leader.leads(&world, 12_100), 1, "the one with 2 s");
        assert_eq!(leader.leads(&world, 60_900), 0);
        assert_eq!(leader.leads(&world, 61_100), 1, "the one with a minute");
    }
}

#[test]
fn a_new_leader_knows_the_age_of_keys_despite_its_clock() {
    let (mut world, leader, mut follower) = (World::new(), Node::default(), Node::default());
    follower.skew = HOUR;
    follower.follows(&world, 500);
    leader.proposes(&mut world, &key("a", 60_000), 1_000);
    follower.follows(&world, 1_050);
    assert_eq!(follower.leads(&world, 60_900), 0);
    assert_eq!(follower.leads(&world, 61_100), 1);
}

#[test]
fn a_restarted_node_derives_the_age_of_keys_from_wall_clocks() {
    let (mut world, before, mut after) = (World::new(), Node::default(), Node::default());
    before.proposes(&mut world, &key("a", 60_000), 1_000);
    assert_eq!(after.leads(&world, 60_900), 0);
    assert_eq!(after.leads(&world, 61_100), 1);
}

#[test]
fn a_new_key_does_not_inherit_the_time_of_an_earlier_one() {
    let (mut world, mut leader) = (World::new(), Node::default());
    leader.leads(&world, 900);
    leader.proposes(&mut world, &key("a", 2_000), 1_000);
    leader.leads(&world, 1_000);
    let delete = Command::Delete { path: path("a"), recursive: false };
    leader.proposes(&mut world, &delete, 1_100);
    leader.proposes(&mut world, &set("a", "for good"), 1_200);
    assert_eq!(leader.leads(&world, 9_000), 0);
}

#[test]
fn children_do_not_prolong_a_time_to_live() {
    let (mut world, mut leader) = (World::new(), Node::default());
    leader.leads(&world, 900);
    leader.proposes(&mut world, &key("a", 2_000), 1_000);
    leader.leads(&world, 1_000);
    leader.proposes(&mut world, &set("a/child", ""), 2_000);
    assert_eq!(leader.leads(&world, 9_000), 0, "it has a child");
    let delete = Command::Delete { path: path("a/child"), recursive: false };
    leader.proposes(&mut world, &delete, 9_100);
    assert_eq!(leader.leads(&world, 9_200), 1);
}

#[test]
fn early_deleted_keys_free_their_expiry_memory() {
    let (mut world, mut leader) = (World::new(), Node::default());
    for n in 0..5_000 {
        leader.proposes(&mut world, &key("a", 86_400_000), n);
        leader.leads(&world, n * 200);
        let delete = Command::Delete { path: path("a"), recursive: false };
        leader.proposes(&mut world, &delete, n);
    }
    assert!(leader.signs.timers.len() < 2_000);
}

#[test]
fn timers_of_deleted_keys_are_removed_in_parts() {
    let (mut world, mut follower) = (World::new(), Node::default());
    for number in 0..10_000 {
        follower.proposes(&mut world, &key(&format!("a{number}"), 3_600_000), 1_000);
    }
    for number in 0..12_000 {
        follower.proposes(&mut world, &key(&format!("b{number}"), 7_200_000), 1_000);
    }
    (0..3).for_each(|_| follower.follows(&world, 1_000));
    assert_eq!(follower.signs.timers.len(), 10_000, "events with the same time share the limit");
    (1_001..1_003).for_each(|millis| follower.follows(&world, millis));
    for number in 0..12_000 {
        let delete = Command::Delete { path: path(&format!("b{number}")), recursive: false };
        follower.proposes(&mut world, &delete, 2_000);
    }
    let mut left = |millis| {
        follower.follows(&world, millis);
        follower.signs.timers.len()
    };
    assert_eq!(left(2_000), 22_000, "the first part has only keys that exist");
    assert_eq!(left(2_001), 12_000);
}

#[test]
fn a_check_removes_the_timers_of_deleted_keys_that_it_examines() {
    let (mut world, mut leader) = (World::new(), Node::default());
    leader.leads(&world, 900);
    for number in 0..300 {
        leader.proposes(&mut world, &key(&format!("k{number}"), 1_000), 1_000);
    }
    leader.leads(&world, 1_000);
    // Each update of the timers removes the outdated timers that expire first, and stops at the
    // first valid timer. This is the timer of `k0`, which the test does not delete. So the updates
    // remove nothing, and only the leader's check removes the outdated timers.
    for number in (1..300).step_by(2) {
        let delete = Command::Delete { path: path(&format!("k{number}")), recursive: false };
        leader.proposes(&mut world, &delete, 1_100);
    }
    assert_eq!(leader.leads(&world, 3_000), 1, "one transaction for all");
    assert_eq!(leader.signs.timers.len(), 150);
}

#[test]
fn a_follower_removes_the_timers_of_keys_that_the_leader_deletes() {
    let (mut world, mut follower) = (World::new(), Node::default());
    for number in 0..200 {
        let millis = if number < 100 { 1_000 } else { 3_600_000 };
        follower.proposes(&mut world, &key(&format!("k{number}"), millis), 1_000);
    }
    follower.follows(&world, 1_000);
    for number in 0..100 {
        let delete = Command::Delete { path: path(&format!("k{number}")), recursive: false };
        follower.proposes(&mut world, &delete, 2_000);
    }
    follower.follows(&world, 2_000);
    assert_eq!(follower.signs.timers.len(), 100);
}

#[test]
fn all_expired_keys_are_proposed_one_by_one_if_batches_fail() {
    let (mut world, mut leader) = (World::new(), Node::default());
    leader.leads(&world, 900);
    for number in 0..600 {
        leader.proposes(&mut world, &key(&format!("k{number}"), 1_000), 1_000);
    }
    // The test applies none of the proposed transactions, so the keys remain. In a real ensemble,
    // keys remain if a transaction fails because one of its keys has just changed.
    let proposed: usize = (0..40).map(|check| leader.leads(&world, 3_000 + check * 100)).sum();
    assert_eq!(proposed, 3 + 600);
}
