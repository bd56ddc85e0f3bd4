//! Tests that the leader ends sessions and deletes expired keys as fast as clients create them, and
//! does so in steps of limited size.

use super::sessions::{World, add, txn};
use super::{entry, set};
use crate::replica::App;
use crate::store::{Command, Lasts, Reign, Secret, SessionCommand, Signs};
use crate::words::{Instant, Micros, Now, Payload, Rng, WallTime};
use crate::zab::Hearing;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

const HEARING: Hearing = Hearing { silence: Micros::millis(300), blind: Instant::from_micros(0) };

/// A leader, and its time in milliseconds.
struct Leader {
    world: World,
    reign: Reign,
    signs: Signs,
    now: u64,
}

impl Leader {
    fn new() -> Self {
        Self { world: World::new(), reign: Reign::default(), signs: Signs::default(), now: 0 }
    }

    /// Creates a leader that finds this number of sessions, each with a timeout of two seconds.
    fn with_sessions(count: usize) -> Self {
        let mut leader = Self::new();
        (0..count).for_each(|_| _ = leader.world.open());
        leader
    }

    fn clocks(&self) -> Now {
        Now { at: Instant::from_micros(self.now * 1000), wall: WallTime::from_millis(self.now) }
    }

    /// Returns the commands that the leader proposes now, and advances the time to its next step.
    fn step(&mut self) -> Vec<Payload> {
        let now = self.clocks();
        let (commands, next) =
            self.world.tree.reign(&mut self.reign, &mut self.signs, now, HEARING);
        assert!(next.is_none_or(|next| next > now.at), "the leader never rests");
        self.now = next.map_or(self.now + 100, |next| next.as_micros() / 1000);
        commands
    }

    /// Returns the commands that the leader proposes before the time `end`.
    fn steps_until(&mut self, end: u64) -> Vec<Payload> {
        let mut commands = Vec::new();
        while self.now < end {
            commands.extend(self.step());
        }
        commands
    }

    fn apply(&mut self, commands: &[Payload]) {
        for command in commands {
            self.world.applied += 1;
            self.world.tree.change(entry(self.world.applied), command);
        }
    }

    /// Creates keys with a time to live of one second.
    fn create(&mut self, names: impl Iterator<Item = String>) {
        let steps: Vec<_> = names.map(|name| add(&name, Lasts::Millis(1_000))).collect();
        for part in steps.chunks(500) {
            self.apply(&[txn(part.to_vec()).encode()]);
        }
    }

    fn sessions(&self) -> usize {
        self.world.tree.derived.sessions()
    }

    fn keys(&self) -> usize {
        self.world.tree.derived.expiring()
    }
}

#[test]
fn a_new_leader_begins_to_track_sessions_in_parts() {
    let mut leader = Leader::with_sessions(12_000);
    leader.step();
    assert!(leader.reign.heard.len() <= 2_000, "it tracks {}", leader.reign.heard.len());
    leader.steps_until(100);
    assert_eq!(leader.reign.heard.len(), 12_000);
}

#[test]
fn a_step_examines_a_limited_number_of_live_sessions() {
    let mut leader = Leader::with_sessions(12_000);
    leader.steps_until(2_000);
    let sessions: Vec<_> = leader.reign.heard.keys().copied().collect();
    sessions.iter().for_each(|id| leader.signs.hear(*id, Instant::from_micros(2_000_000)));
    // After a pause of the leader, the timers of all sessions are due at once.
    leader.now = 3_000;
    let due = |leader: &Leader| {
        let timers = leader.reign.timers.iter();
        timers.filter(|(at, _)| at.as_micros() <= 3_000_000).count()
    };
    assert_eq!(due(&leader), 12_000);
    assert_eq!(leader.step(), []);
    assert!(due(&leader) >= 7_000, "{} are left", due(&leader));
    assert_eq!(leader.steps_until(3_100), []);
    assert_eq!(due(&leader), 0);
}

#[test]
fn more_than_100_000_sessions_end_per_second() {
    let mut leader = Leader::with_sessions(25_000);
    assert_eq!(leader.steps_until(2_400), [], "no session ends before its time");
    // The leader notices most of the timeouts in its next check, at 2.5 s.
    while leader.now < 2_700 {
        let commands = leader.step();
        assert!(commands.len() <= 2_000, "{} in one step", commands.len());
        leader.apply(&commands);
    }
    assert_eq!(leader.sessions(), 0);
}

#[test]
fn a_slow_log_gets_a_limited_number_of_session_ends() {
    let mut leader = Leader::with_sessions(22_000);
    let waiting = leader.steps_until(10_000);
    assert_eq!(waiting.len(), 20_000);
    leader.apply(&waiting);
    let rest = leader.steps_until(10_200);
    leader.apply(&rest);
    assert_eq!(leader.sessions(), 0);
}

#[test]
fn a_session_that_was_just_attached_survives_a_flood_of_new_sessions() {
    let mut leader = Leader::new();
    let by = leader.world.open();
    assert_eq!(leader.steps_until(2_400), []);
    // The session's timer is due before the leader has processed the new attachment.
    (0..11_000).for_each(|_| _ = leader.world.open());
    let (session, secret) = (by.session, Secret::new([7; 16]));
    let attach = SessionCommand::Attach { session, secret, timeout: 2_000, upto: by.since };
    leader.world.apply(&Command::Session(attach));
    assert_eq!(leader.steps_until(4_400), []);
    assert_eq!(leader.steps_until(5_000).len(), 11_001);
}

#[test]
fn keys_do_not_accumulate_at_100_000_per_second() {
    let mut leader = Leader::new();
    leader.step();
    for tenth in 0..3 {
        leader.create((0..10_000).map(|number| format!("{tenth}-{number}")));
        leader.step();
    }
    assert_eq!(leader.steps_until(1_100), []);
    for left in [20_000, 10_000, 0] {
        let commands = leader.step();
        leader.apply(&commands);
        assert_eq!(leader.keys(), left);
    }
}

#[test]
fn long_keys_are_deleted_in_parts_of_limited_size() {
    let mut leader = Leader::new();
    leader.step();
    let long = "k".repeat(4_000);
    leader.create((0..700).map(|number| format!("{number}{long}")));
    // The leader proposes no further keys while the log has not applied the first part.
    let commands = leader.steps_until(1_500);
    let sizes = || commands.iter().map(|command| command.len());
    assert!(sizes().sum::<usize>() < 4_300_000, "{} bytes", sizes().sum::<usize>());
    assert!(sizes().all(|size| size < 140_000));
    leader.apply(&commands);
    let rest = leader.step();
    leader.apply(&rest);
    assert_eq!(leader.keys(), 0);
}

#[test]
fn renewed_keys_do_not_hold_up_the_deletion_of_others() {
    let mut leader = Leader::new();
    leader.step();
    for tenth in 0..4 {
        leader.create((0..10_000).map(|number| format!("{tenth}-{number}")));
        leader.step();
    }
    leader.steps_until(1_100);
    let (mut rng, mut renewed) = (Rng::new(7), 0);
    let mut left = Vec::new();
    for _ in 0..6 {
        let commands = leader.step();
        // One key in a hundred is renewed just before its deletion is applied.
        for command in &commands {
            let Ok(Command::Transact(txn)) = Command::decode(command) else { panic!() };
            for check in txn.checks.iter().filter(|_| rng.below(100) == 0) {
                leader.world.apply(&set(check.path.as_str(), "renewed"));
                renewed += 1;
            }
        }
        leader.apply(&commands);
        left.push(leader.keys() - renewed);
    }
    assert!(left[2] - left[3] >= 10_000, "{left:?}");
    assert!(left[5] < 1_000, "{left:?}");
}

#[test]
fn the_leader_forgets_sessions_that_their_clients_have_ended() {
    let mut leader = Leader::new();
    let lasting = leader.world.open();
    // The clock advances so little that no timer fires.
    for _ in 0..10 {
        let sessions: Vec<_> = (0..1_000).map(|_| leader.world.open()).collect();
        leader.step();
        for by in sessions {
            leader.world.apply(&Command::Session(SessionCommand::End(by)));
        }
    }
    assert!(leader.reign.heard.len() < 4_000, "it tracks {}", leader.reign.heard.len());
    assert_eq!(leader.reign.timers.len(), leader.reign.heard.len());
    assert!(leader.reign.heard.contains_key(&lasting.session));

    leader.world.apply(&Command::Session(SessionCommand::End(lasting)));
    leader.step();
    assert!(leader.reign.heard.is_empty() && leader.reign.timers.is_empty());
}
