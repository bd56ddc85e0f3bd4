//! Tests that the leader ends sessions and deletes expired keys as fast as clients create them, and
//! does so in steps of limited size.

use super::fixture::{TreeFixture, add, txn};
use super::{entry_meta, set};
use crate::api::{Command, CreateMode, Secret, SessionCommand};
use crate::store::{ExpiryState, Keepalives};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{Instant, Micros, Now, Payload, Rng, WallTime};
use zabkeeper_core::zab::KeepaliveGrace;

const GRACE: KeepaliveGrace =
    KeepaliveGrace { silence: Micros::millis(300), blind: Instant::from_micros(0) };

/// A leader, and its time in milliseconds.
struct TestLeader {
    fixture: TreeFixture,
    expiry: ExpiryState,
    keepalives: Keepalives,
    now_millis: u64,
}

impl TestLeader {
    fn new() -> Self {
        Self {
            fixture: TreeFixture::new(),
            expiry: ExpiryState::default(),
            keepalives: Keepalives::default(),
            now_millis: 0,
        }
    }

    /// Creates a leader that finds this number of sessions, each with a timeout of two seconds.
    fn with_sessions(count: usize) -> Self {
        let mut leader = Self::new();
        (0..count).for_each(|_| _ = leader.fixture.open_session());
        leader
    }

    fn clocks(&self) -> Now {
        Now {
            at: Instant::from_micros(self.now_millis * 1000),
            wall: WallTime::from_millis(self.now_millis),
        }
    }

    /// Returns the commands that the leader proposes now, and advances the time to its next step.
    fn step(&mut self) -> Vec<Payload> {
        let now = self.clocks();
        let (commands, next) =
            self.fixture.tree.on_leader_step(&mut self.expiry, &mut self.keepalives, now, GRACE);
        assert!(next.is_none_or(|next| next > now.at), "the leader never rests");
        self.now_millis = next.map_or(self.now_millis + 100, |next| next.as_micros() / 1000);
        commands
    }

    /// Returns the commands that the leader proposes before the time `end`.
    fn collect_proposals_until(&mut self, end: u64) -> Vec<Payload> {
        let mut commands = Vec::new();
        while self.now_millis < end {
            commands.extend(self.step());
        }
        commands
    }

    fn apply(&mut self, commands: &[Payload]) {
        for command in commands {
            self.fixture.applied_revision += 1;
            self.fixture.tree.apply_command(entry_meta(self.fixture.applied_revision), command);
        }
    }

    /// Creates keys with a time to live of one second.
    fn create_with_ttl(&mut self, names: impl Iterator<Item = String>) {
        let steps: Vec<_> = names.map(|name| add(&name, CreateMode::TtlMillis(1_000))).collect();
        for chunk in steps.chunks(500) {
            self.apply(&[txn(chunk.to_vec()).encode()]);
        }
    }

    fn session_count(&self) -> usize {
        self.fixture.tree.indexes.session_count()
    }

    fn expiring_key_count(&self) -> usize {
        self.fixture.tree.indexes.expiring_key_count()
    }
}

#[test]
fn new_leader_tracks_sessions_incrementally() {
    let mut leader = TestLeader::with_sessions(12_000);
    leader.step();
    assert!(
        leader.expiry.tracked_sessions.len() <= 2_000,
        "it tracks {}",
        leader.expiry.tracked_sessions.len()
    );
    leader.collect_proposals_until(100);
    assert_eq!(leader.expiry.tracked_sessions.len(), 12_000);
}

#[test]
fn a_step_examines_a_limited_number_of_live_sessions() {
    let mut leader = TestLeader::with_sessions(12_000);
    leader.collect_proposals_until(2_000);
    let sessions: Vec<_> = leader.expiry.tracked_sessions.keys().copied().collect();
    sessions.iter().for_each(|id| leader.keepalives.record(*id, Instant::from_micros(2_000_000)));
    // After a pause of the leader, the timers of all sessions are due at once.
    leader.now_millis = 3_000;
    let overdue_timers = |leader: &TestLeader| {
        let timers = leader.expiry.session_timers.iter();
        timers.filter(|(at, _)| at.as_micros() <= 3_000_000).count()
    };
    assert_eq!(overdue_timers(&leader), 12_000);
    assert_eq!(leader.step(), []);
    assert!(overdue_timers(&leader) >= 7_000, "{} are left", overdue_timers(&leader));
    assert_eq!(leader.collect_proposals_until(3_100), []);
    assert_eq!(overdue_timers(&leader), 0);
}

#[test]
#[ignore = "needs time"]
fn more_than_100_000_sessions_end_per_second() {
    let mut leader = TestLeader::with_sessions(25_000);
    assert_eq!(leader.collect_proposals_until(2_400), [], "no session ends before its time");
    // The leader notices most of the timeouts in its next check, at 2.5 s.
    while leader.now_millis < 2_700 {
        let commands = leader.step();
        assert!(commands.len() <= 2_000, "{} in one step", commands.len());
        leader.apply(&commands);
    }
    assert_eq!(leader.session_count(), 0);
}

#[test]
fn unapplied_session_ends_are_limited() {
    let mut leader = TestLeader::with_sessions(22_000);
    let proposed = leader.collect_proposals_until(10_000);
    assert_eq!(proposed.len(), 20_000);
    leader.apply(&proposed);
    let rest = leader.collect_proposals_until(10_200);
    leader.apply(&rest);
    assert_eq!(leader.session_count(), 0);
}

#[test]
fn a_session_that_was_just_attached_survives_a_flood_of_new_sessions() {
    let mut leader = TestLeader::new();
    let attachment = leader.fixture.open_session();
    assert_eq!(leader.collect_proposals_until(2_400), []);
    // The session's timer is due before the leader has processed the new attachment.
    (0..11_000).for_each(|_| _ = leader.fixture.open_session());
    let (session, secret) = (attachment.session, Secret::new([7; 16]));
    let attach = SessionCommand::Attach {
        session,
        secret,
        timeout: 2_000,
        max_attached_at: attachment.since,
    };
    leader.fixture.apply(&Command::Session(attach));
    assert_eq!(leader.collect_proposals_until(4_400), []);
    assert_eq!(leader.collect_proposals_until(5_000).len(), 11_001);
}

#[test]
#[ignore = "needs time"]
fn expiry_keeps_up_with_100_000_ttl_keys_per_second() {
    let mut leader = TestLeader::new();
    leader.step();
    for round in 0..3 {
        leader.create_with_ttl((0..10_000).map(|number| format!("{round}-{number}")));
        leader.step();
    }
    assert_eq!(leader.collect_proposals_until(1_100), []);
    for remaining in [20_000, 10_000, 0] {
        let commands = leader.step();
        leader.apply(&commands);
        assert_eq!(leader.expiring_key_count(), remaining);
    }
}

#[test]
fn deletion_batches_of_long_keys_respect_byte_limit() {
    let mut leader = TestLeader::new();
    leader.step();
    let long = "k".repeat(4_000);
    leader.create_with_ttl((0..700).map(|number| format!("{number}{long}")));
    // The leader proposes no further keys while the log has not applied the first part.
    let commands = leader.collect_proposals_until(1_500);
    let sizes = || commands.iter().map(|command| command.len());
    assert!(sizes().sum::<usize>() < 4_300_000, "{} bytes", sizes().sum::<usize>());
    assert!(sizes().all(|size| size < 140_000));
    leader.apply(&commands);
    let rest = leader.step();
    leader.apply(&rest);
    assert_eq!(leader.expiring_key_count(), 0);
}

#[test]
#[ignore = "needs time"]
fn renewed_keys_do_not_delay_the_deletion_of_others() {
    let mut leader = TestLeader::new();
    leader.step();
    for round in 0..4 {
        leader.create_with_ttl((0..10_000).map(|number| format!("{round}-{number}")));
        leader.step();
    }
    leader.collect_proposals_until(1_100);
    let mut rng = Rng::new(7);
    let mut renewed = 0;
    let mut remaining = Vec::new();
    for _ in 0..6 {
        let commands = leader.step();
        // One key in a hundred is renewed just before its deletion is applied.
        for command in &commands {
            let Ok(Command::Txn(txn)) = Command::decode(command) else { panic!() };
            for check in txn.checks.iter().filter(|_| rng.below(100) == 0) {
                leader.fixture.apply(&set(check.path.as_str(), "renewed"));
                renewed += 1;
            }
        }
        leader.apply(&commands);
        remaining.push(leader.expiring_key_count() - renewed);
    }
    assert!(remaining[2] - remaining[3] >= 10_000, "{remaining:?}");
    assert!(remaining[5] < 1_000, "{remaining:?}");
}

#[test]
fn the_leader_forgets_sessions_that_their_clients_have_ended() {
    let mut leader = TestLeader::new();
    let open_session = leader.fixture.open_session();
    // The clock advances so little that no timer fires.
    for _ in 0..10 {
        let sessions: Vec<_> = (0..1_000).map(|_| leader.fixture.open_session()).collect();
        leader.step();
        for attachment in sessions {
            leader.fixture.apply(&Command::Session(SessionCommand::End(attachment)));
        }
    }
    assert!(
        leader.expiry.tracked_sessions.len() < 4_000,
        "it tracks {}",
        leader.expiry.tracked_sessions.len()
    );
    assert_eq!(leader.expiry.session_timers.len(), leader.expiry.tracked_sessions.len());
    assert!(leader.expiry.tracked_sessions.contains_key(&open_session.session));

    leader.fixture.apply(&Command::Session(SessionCommand::End(open_session)));
    leader.step();
    assert!(leader.expiry.tracked_sessions.is_empty() && leader.expiry.session_timers.is_empty());
}
