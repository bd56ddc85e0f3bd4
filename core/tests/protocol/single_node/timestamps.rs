//! Tests the timestamps of log entries.

use super::*;

#[test]
fn timestamps_advance_at_half_speed_after_clock_jumps_back() {
    let mut harness = NodeHarness::established_leader();
    let mut entry_time = |millis: u64, wall: u64| {
        let at = Instant::from_micros(millis * 1000);
        let wall = WallTime::from_millis(wall);
        let now = Now { at, wall };
        let mut out = Actions::new();
        harness.node.handle(now, ReplicaEvent::Submit(vec![submission(millis)]), &mut out);
        harness.node.handle(now, Event::Persisted(last_write_id(&out.actions)), &mut out);
        harness.node.log().last().time.as_millis()
    };
    assert_eq!((entry_time(100, 1_000), entry_time(200, 90_000)), (1_000, 90_000));
    assert_eq!((entry_time(300, 1_200), entry_time(500, 1_400)), (90_000, 90_100));
    assert_eq!(entry_time(600, 90_300), 90_300);
}

#[test]
fn timestamp_of_truncated_entry_is_discarded() {
    const YEAR_MILLIS: u64 = 31_536_000_000;
    let mut harness = NodeHarness::new(3, 1);
    // Node 3 follows node 2, whose clock is one year ahead.
    let leader = Candidate { epoch: e(1), txid: t(1, 9), node: n(2) };
    harness.receive_vote(2, leader, 1, PeerState::Looking);
    harness.receive_vote(1, leader, 1, PeerState::Looking);
    harness.advance(Micros::millis(300));
    harness.handle_event(Event::Connected { conn: CONN1, to: n(2) });
    harness.receive(CONN1, leader_info(2));
    let last = harness.node.log().last();
    harness.receive(CONN1, Message::NewLeader { epoch: e(2), end: last });
    let body = EntryBody::Command(b"x".as_slice().into());
    let future_entry = Entry::new(last, t(2, 1), WallTime::from_millis(YEAR_MILLIS), None, body);
    harness.receive(CONN1, Message::Propose { epoch: e(2), entries: vec![future_entry] });
    assert_eq!(harness.node.log().last().txid, t(2, 1));
    // Node 2 fails. The next leader does not have the entry that node 2 proposed, so node 3 must
    // delete that entry.
    harness.handle_event(Event::Closed(CONN1));
    let leader = Candidate { epoch: e(3), txid: t(3, 1), node: n(1) };
    harness.advance(Micros::millis(100));
    harness.receive_vote(1, leader, 5, PeerState::Looking);
    harness.receive_vote(2, leader, 5, PeerState::Looking);
    harness.advance(Micros::millis(500));
    harness.handle_event(Event::Connected { conn: CONN2, to: n(1) });
    harness.receive(CONN2, leader_info(4));
    harness.receive(CONN2, Message::Truncate { to: last });
    harness.receive(CONN2, Message::NewLeader { epoch: e(4), end: last });
    assert_eq!(harness.node.log().last(), last, "{:?}", harness.role());
    harness.handle_event(Event::Closed(CONN2));
    // Node 3 becomes the leader.
    let own_candidate = Candidate { epoch: e(4), txid: last.txid, node: n(3) };
    harness.advance(Micros::millis(100));
    harness.receive_vote(2, own_candidate, 9, PeerState::Looking);
    harness.receive_vote(1, own_candidate, 9, PeerState::Looking);
    harness.advance(Micros::millis(500));
    assert_eq!(harness.role(), RoleStatus::Leading { established: false });
    harness.handle_event(Event::Accepted(ConnId::new(3)));
    harness.receive(
        ConnId::new(3),
        Message::FollowerInfo(FollowerInfo { accepted: e(4), ..follower_info(2) }),
    );
    harness.receive(
        ConnId::new(3),
        Message::EpochAck(EpochAck { epoch: e(5), current: e(4), ..epoch_ack(last) }),
    );
    harness.receive(
        ConnId::new(3),
        Message::NewLeaderAck { epoch: e(5), end: last.txid, full: false },
    );
    assert_eq!(harness.role(), RoleStatus::Leading { established: true });
    harness.handle_event(ReplicaEvent::Submit(vec![submission(1)]));
    assert_eq!(harness.node.log().last().txid.epoch(), e(5));
    assert!(
        harness.node.log().last().time.as_millis() < YEAR_MILLIS,
        "a year ahead for a cut entry"
    );
}
