//! A leader under steady writes compares the disks of all voters.

use super::early_commit::REQUEST;
use super::*;
use std::ops::Range;

/// Times in milliseconds.
#[derive(Clone, Copy)]
struct Follower {
    round_trip: u64,
    flush: u64,
    room: Option<u64>,
}

const fn follower(round_trip: u64, flush: u64) -> Follower {
    Follower { round_trip, flush, room: None }
}

const FAST: Follower = follower(2, 1);
const SECOND: u64 = 1_000;
/// Longer than the `disk` timeout.
const VERY_SLOW: u64 = 6 * SECOND;

/// A leader whose disk and followers answer after given delays.
struct Leader {
    harness: NodeHarness,
    conns: [ConnId; 2],
    write_interval: u64,
    own_flush: u64,
    /// The future events, by their time in milliseconds.
    events: BTreeMap<u64, Vec<Event>>,
    /// The times at which the leader has sent an ACK.
    acks: Vec<u64>,
    /// The times at which the leader has begun a transfer, and those at which it has named a node.
    attempts: Vec<u64>,
    successors: Vec<u64>,
    now: u64,
}

impl Leader {
    fn new() -> Self {
        let mut harness = NodeHarness::leader_with_two_followers(Config::new(n(3)));
        for conn in [CONN1, CONN2] {
            harness.receive(conn, Message::ReadIndex { id: REQUEST });
        }
        harness.defer_writes = true;
        let (acks, attempts, successors) = Default::default();
        Self {
            harness,
            conns: [CONN1, CONN2],
            write_interval: 20,
            own_flush: 1,
            events: BTreeMap::new(),
            acks,
            attempts,
            successors,
            now: 0,
        }
    }

    /// Returns the period for which it has run.
    fn run(&mut self, millis: u64, own_flush: u64, followers: [Follower; 2]) -> Range<u64> {
        let period = self.now..self.now + millis;
        for now in period.clone() {
            self.harness.advance(Micros::millis(1));
            // The disk falls behind gradually, at half the speed of the writes, and so never hangs.
            self.own_flush = own_flush.min(self.own_flush + 1);
            if now % self.write_interval == 5 {
                self.harness.handle_event(ReplicaEvent::Propose(vec![b"x".as_slice().into()]));
            }
            for event in self.events.remove(&now).unwrap_or_default() {
                self.harness.handle_event(event);
            }
            for action in self.harness.take_actions() {
                self.perform(action, now, followers);
            }
        }
        self.now = period.end;
        assert_eq!(self.harness.role(), RoleStatus::Leading { established: true });
        period
    }

    fn perform(&mut self, action: Action, now: u64, followers: [Follower; 2]) {
        let mut schedule = |delay, event| self.events.entry(now + delay).or_default().push(event);
        let followers = self.conns.into_iter().zip(followers);
        match action {
            Action::Persist { id, .. } => schedule(self.own_flush, Event::Persisted(id)),
            Action::Send { to, msg: Message::Ping { epoch, nonce, .. } } => {
                for (conn, it) in followers.filter(|(conn, _)| to.contains(conn)) {
                    let (room, activated) = (it.room, Txid::ZERO);
                    let msg = Message::Pong { epoch, nonce, room, full: false, activated };
                    schedule(it.round_trip, Event::Received { conn, msg });
                }
            }
            Action::Send { to, msg: Message::Propose { epoch, entries } } => {
                for (conn, it) in followers.filter(|(conn, _)| to.contains(conn)) {
                    let msg = Message::Ack { epoch, upto: entries.last().unwrap().txid };
                    schedule(it.round_trip + it.flush, Event::Received { conn, msg });
                }
            }
            Action::Send { msg: Message::Ack { .. }, .. } => self.acks.push(now),
            Action::Send { msg: Message::LeaderTransfer { .. }, .. } => self.successors.push(now),
            Action::Note(Note::SlowLeaderDisk { .. }) => self.attempts.push(now),
            _ => {}
        }
    }

    /// The number of ACKs while the followers behave like this.
    fn count_acks(&mut self, millis: u64, followers: [Follower; 2]) -> u64 {
        let period = self.run(millis, 1, followers);
        self.acks.iter().filter(|at| period.contains(at)).count() as u64
    }
}

#[test]
fn only_a_disk_that_adds_more_than_a_one_way_delay_suspends_early_commits() {
    for (followers, acks_per_second) in [
        ([follower(20, 1), follower(60, 1)], 50),
        ([follower(60, 300), follower(20, 300)], 50),
        ([follower(20, 30), follower(60, 40)], 50),
        ([follower(20, 30), follower(60, 41)], 0),
        ([follower(20, 12), follower(60, 1)], 0),
        ([follower(60, 1), follower(60, 60 * SECOND)], 0),
    ] {
        let mut leader = Leader::new();
        leader.run(2 * SECOND, 1, followers);
        let flushes = followers.map(|follower| follower.flush);
        assert_eq!(leader.count_acks(SECOND, followers), acks_per_second, "{flushes:?}");
    }
}

#[test]
fn a_disk_must_stay_late_for_five_heartbeats_and_recovers_at_once() {
    let (even, uneven) = ([follower(20, 1); 2], [follower(20, 1), follower(20, 15)]);
    let mut leader = Leader::new();
    for _ in 0..5 {
        assert_eq!(leader.count_acks(400, uneven), 20);
        assert_eq!(leader.count_acks(100, even), 5);
    }
    leader.run(600, 1, uneven);
    assert_eq!(leader.count_acks(SECOND, uneven), 0);
    leader.run(200, 1, even);
    assert_eq!(leader.count_acks(SECOND, even), 50);
}

#[test]
fn an_idle_time_neither_makes_a_disk_late_nor_ends_its_lateness() {
    let uneven = [follower(20, 1), follower(20, 15)];
    let mut leader = Leader::new();
    leader.write_interval = 2 * SECOND;
    assert_eq!(leader.count_acks(10 * SECOND, uneven), 5);
    assert_eq!(leader.count_acks(10 * SECOND, uneven), 0);
}

#[test]
fn a_leader_with_the_only_slow_disk_hands_over_but_rarely_tries_again() {
    let mut leader = Leader::new();
    leader.write_interval = 100;
    leader.run(11 * SECOND, VERY_SLOW, [FAST; 2]);
    assert_eq!(leader.attempts, []);
    leader.run(2 * SECOND, VERY_SLOW, [FAST; 2]);
    assert_eq!((leader.attempts.len(), leader.successors.len()), (1, 1));
    // The successor has not taken over.
    leader.run(295 * SECOND, VERY_SLOW, [FAST; 2]);
    assert_eq!(leader.attempts.len(), 1);
    leader.run(10 * SECOND, VERY_SLOW, [FAST; 2]);
    assert_eq!(leader.attempts.len(), 2);
}

#[test]
fn a_leader_stays_unless_its_disk_is_very_slow_and_a_quorum_could_do_better() {
    let limited = Follower { room: Some(1 << 20), ..FAST };
    for (own_flush, followers) in [
        (4_900, [FAST; 2]),
        (VERY_SLOW, [follower(2, VERY_SLOW); 2]),
        (VERY_SLOW, [FAST, follower(2, 200)]),
        (VERY_SLOW, [limited, FAST]),
    ] {
        let mut leader = Leader::new();
        leader.write_interval = 100;
        leader.run(20 * SECOND, own_flush, followers);
        assert_eq!(leader.attempts, [], "{own_flush}");
    }
}

#[test]
fn disks_that_take_turns_at_being_slow_cause_no_transfer() {
    let slow_follower = [FAST, follower(2, VERY_SLOW)];
    let mut leader = Leader::new();
    leader.write_interval = 100;
    leader.run(11 * SECOND, VERY_SLOW, [FAST; 2]);
    for _ in 0..3 {
        leader.run(10 * SECOND, 1, slow_follower);
        leader.run(120 * SECOND, VERY_SLOW, [FAST; 2]);
    }
    assert_eq!(leader.attempts, []);
    leader.run(200 * SECOND, VERY_SLOW, [FAST; 2]);
    assert_eq!(leader.attempts.len(), 1, "the turns have ended");
}

#[test]
fn a_disk_that_lags_while_another_node_catches_up_causes_no_transfer() {
    for (lag_seconds, attempt_count) in [(0, 1), (3, 0)] {
        let mut leader = Leader::new();
        leader.write_interval = 100;
        leader.run(lag_seconds * SECOND, VERY_SLOW, [FAST; 2]);
        let (old_conn, conn) = (leader.conns[1], ConnId::new(3));
        leader.conns[1] = conn;
        let (last, harness) = (leader.harness.node.log().last(), &mut leader.harness);
        harness.handle_event(Event::Closed(old_conn));
        harness.handle_event(Event::Accepted(conn));
        let info = FollowerInfo { accepted: e(2), ..follower_info(1) };
        harness.receive(conn, Message::FollowerInfo(info));
        harness.receive(conn, Message::EpochAck(EpochAck { current: e(2), ..epoch_ack(last) }));
        let msg = Message::NewLeaderAck { epoch: e(2), end: last.txid, full: false };
        leader.events.entry(leader.now + 200).or_default().push(Event::Received { conn, msg });
        leader.run(200, VERY_SLOW, [FAST, follower(201, 1)]);
        leader.run(20 * SECOND, VERY_SLOW, [FAST; 2]);
        assert_eq!(leader.harness.node.status().followers.len(), 2);
        assert_eq!(leader.attempts.len(), attempt_count);
    }
}
