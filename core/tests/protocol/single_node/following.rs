//! Messages that a follower accepts or rejects, and the writes that it forwards.

use super::*;
use zabkeeper_core::types::RefuseReason;
use zabkeeper_core::zab::{RequestOrigin, Upcall};

#[test]
fn a_snapshot_behind_the_own_log_is_refused() {
    let mut harness = NodeHarness::new(1, 3);
    let leader = Candidate { epoch: e(1), txid: t(1, 2), node: n(3) };
    harness.receive_vote(3, leader, 4, PeerState::Leading(Some(e(2))));
    harness.receive_vote(2, leader, 4, PeerState::Following(Some(e(2))));
    assert!(harness.actions.contains(&Action::Connect(n(3))));
    harness.handle_event(Event::Connected { conn: CONN1, to: n(3) });
    harness.receive(CONN1, leader_info(2));
    assert!(harness.has_sent(|msg| matches!(msg, Message::EpochAck(_))));
    let at = initial_log_end(1);
    let membership = Arc::new(Membership::new(t(1, 1), CLUSTER, members(true)));
    let header = SnapshotHeader { at, membership, digest: Digest::ZERO, bytes: 0 };
    harness.receive(CONN1, Message::Snapshot(header));
    let why = CloseReason::Fault(PeerFault::OldSnapshot(t(1, 2)));
    assert!(harness.actions.contains(&Action::Close { conn: CONN1, why }));
    assert_eq!(harness.node.status().last, t(1, 4));
}

#[test]
fn a_snapshot_of_another_ensemble_is_refused() {
    let mut harness = syncing_follower();
    let membership = Arc::new(Membership::new(t(1, 1), ClusterId::new(5), members(true)));
    let header =
        SnapshotHeader { at: foreign_position(2, 5), membership, digest: Digest::ZERO, bytes: 0 };
    harness.receive(CONN1, Message::Snapshot(header));
    let why = CloseReason::Fault(PeerFault::Unexpected("this SNAPSHOT"));
    assert!(harness.actions.contains(&Action::Close { conn: CONN1, why }));
}

#[test]
fn unexpected_messages_of_a_leader_only_close_the_connection() {
    let last = initial_log_end(0);
    let wrong_version = Arc::new(Membership::new(t(1, 1), CLUSTER, members(true)));
    let wall = WallTime::default();
    let invalid_entry = Entry::new(last, t(1, 2), wall, None, EntryBody::Membership(wrong_version));
    let future_entry =
        Entry::new(last, t(9, 1), wall, None, EntryBody::Command(b"x".as_slice().into()));
    let cases = [
        vec![snapshot_message(9, 1)],
        vec![Message::LogEntries { entries: vec![invalid_entry] }],
        vec![Message::LogEntries { entries: vec![future_entry] }],
        vec![Message::LogEntries { entries: vec![] }],
        vec![snapshot_message(2, 5), Message::LogEntries { entries: vec![] }],
        vec![snapshot_message(2, 5), snapshot_message(2, 6)],
        vec![snapshot_chunk(0, b"", true)],
        vec![
            Message::Truncate { to: last },
            Message::UpToDate { epoch: e(2), commit: t(1, 1), full: false },
        ],
        vec![Message::NewLeader {
            epoch: e(2),
            end: Position { txid: t(2, 7), chain: last.chain, ..Position::ZERO },
        }],
        vec![Message::NewLeader { epoch: e(3), end: last }],
        vec![Message::Propose { epoch: e(2), entries: vec![] }],
        vec![Message::Commit { epoch: e(2), upto: t(1, 2) }],
        vec![leader_info(2)],
        vec![Message::FollowerInfo(follower_info(3))],
    ];
    for case in cases {
        let mut harness = syncing_follower();
        for msg in &case {
            harness.receive(CONN1, msg.clone());
        }
        let closed = harness.actions.iter().any(|action| {
            matches!(action, Action::Close { conn: CONN1, why: CloseReason::Fault(_) })
        });
        assert!(closed, "{case:?}: {:?}", harness.actions);
        assert_eq!(harness.node.status().last, t(1, 1), "{case:?}");
    }
}

#[test]
fn follower_rejects_epoch_zero() {
    let mut harness = NodeHarness::new(1, 0);
    let leader = Candidate { epoch: e(1), txid: t(1, 1), node: n(3) };
    harness.receive_vote(3, leader, 4, PeerState::Leading(Some(e(2))));
    harness.receive_vote(2, leader, 4, PeerState::Following(Some(e(2))));
    harness.handle_event(Event::Connected { conn: CONN1, to: n(3) });
    harness.receive(CONN1, leader_info(0));
    assert_eq!(harness.role(), RoleStatus::Looking);
}

#[test]
fn a_second_snapshot_waits_until_the_first_is_on_disk() {
    let mut harness = syncing_follower();
    harness.defer_writes = true;
    harness.receive(CONN1, snapshot_message(2, 5));
    harness.receive(CONN1, snapshot_chunk(0, b"", true));
    harness.finish_verification(true);
    harness.handle_event(Event::Sealed(harness.last_stage_id()));
    assert_eq!(harness.node.status().last, t(2, 5));
    harness.receive(CONN1, snapshot_message(2, 6));
    assert!(harness.actions.iter().any(|action| {
        matches!(action, Action::Close { conn: CONN1, why: CloseReason::Fault(_) })
    }));
}

#[test]
fn two_memberships_in_a_row_mean_that_the_first_is_committed() {
    let mut harness = syncing_follower();
    let membership =
        |version| EntryBody::Membership(Arc::new(Membership::new(version, CLUSTER, members(true))));
    let wall = WallTime::default();
    let first = Entry::new(harness.node.log().last(), t(2, 1), wall, None, membership(t(2, 1)));
    let second = Entry::new(first.position(), t(2, 2), wall, None, membership(t(2, 2)));
    harness.receive(CONN1, Message::LogEntries { entries: vec![first, second] });
    let ensemble = harness.node.ensemble();
    assert_eq!(ensemble.committed().version(), t(2, 1));
    assert_eq!(ensemble.pending().map(|membership| membership.version()), Some(t(2, 2)));
}

#[test]
fn truncation_within_current_epoch_halts_the_node() {
    let mut harness = NodeHarness::new(1, 2);
    let leader = Candidate { epoch: e(1), txid: t(1, 1), node: n(3) };
    harness.receive_vote(3, leader, 4, PeerState::Leading(Some(e(1))));
    harness.receive_vote(2, leader, 4, PeerState::Following(Some(e(1))));
    harness.handle_event(Event::Connected { conn: CONN1, to: n(3) });
    harness.receive(CONN1, leader_info(1));
    let to = initial_log_end(1);
    harness.receive(CONN1, Message::Truncate { to });
    assert!(harness.actions.contains(&Action::Halt(HaltReason::Diverged { at: to.txid })));
}

/// A follower with a window of one write. It has forwarded a write whose client has given up, and
/// holds a second write.
fn follower_with_expired_write() -> (NodeHarness, RequestOrigin) {
    let mut config = Config::new(n(1));
    config.limits.window_bytes = 1;
    let mut harness = start_sync(NodeHarness::with_committed(config, 0, t(1, 1)));
    let end = harness.node.log().last();
    harness.receive(CONN1, Message::NewLeader { epoch: e(2), end });
    harness.receive(CONN1, Message::UpToDate { epoch: e(2), commit: end.txid, full: false });
    let deadline = Instant::from_micros(harness.now_micros + 100_000);
    harness.handle_event(ReplicaEvent::Submit(vec![
        Submission { deadline, ..submission(1) },
        submission(2),
    ]));
    let origin = harness.take_actions().into_iter().find_map(|action| match action {
        Action::Send { msg: Message::Forward { requests }, .. } => Some(requests[0].origin),
        _ => None,
    });
    harness.advance(Micros::millis(200));
    assert!(harness.upcalls.contains(&Upcall::Unknown(RequestId::new(1))));
    assert!(!has_forwarded(&harness), "the first write may still be on its way");
    (harness, origin.expect("the first write fits into the window"))
}

fn has_forwarded(harness: &NodeHarness) -> bool {
    harness.has_sent(|msg| matches!(msg, Message::Forward { .. }))
}

#[test]
fn expired_write_occupies_window_until_applied() {
    let (mut harness, origin) = follower_with_expired_write();
    let last = harness.node.log().last();
    let body = EntryBody::Command(submission(1).body);
    let entries = vec![Entry::new(last, t(2, 1), WallTime::default(), Some(origin), body)];
    harness.receive(CONN1, Message::Propose { epoch: e(2), entries });
    harness.receive(CONN1, Message::Commit { epoch: e(2), upto: t(2, 1) });
    assert!(has_forwarded(&harness));
    let answers_client =
        |upcall: &Upcall| matches!(upcall, Upcall::Deliver { ticket: Some(_), .. });
    assert!(!harness.upcalls.iter().any(answers_client), "the client already has a result");
}

#[test]
fn expired_write_occupies_window_while_a_slow_leader_queues_it() {
    let (mut harness, origin) = follower_with_expired_write();
    let until = harness.now_micros + 3 * Config::new(n(1)).timeouts.disk.get();
    while harness.now_micros < until {
        harness.handle_event(Event::Heard(CONN1));
        harness.advance(Micros::millis(500));
        assert!(!has_forwarded(&harness));
    }
    harness.receive(CONN1, Message::ForwardRefused { seqs: vec![origin], why: RefuseReason::Busy });
    assert!(has_forwarded(&harness));
}

#[test]
fn expired_write_that_the_leader_has_lost_frees_window_and_is_not_sent_again() {
    let (mut harness, _) = follower_with_expired_write();
    harness.handle_event(Event::Closed(CONN1));
    harness.advance(Micros::millis(100));
    harness.rejoin_leader(CONN2);
    harness.finish_sync(CONN2);
    assert!(has_forwarded(&harness));
    assert_eq!(harness.node.status().waiting, 1, "only the second write remains");
}

#[test]
fn follower_turns_away_a_node_that_wants_to_follow_it() {
    let mut harness = syncing_follower();
    harness.handle_event(Event::Accepted(CONN2));
    harness.receive(CONN2, Message::FollowerInfo(follower_info(2)));
    assert!(harness.actions.contains(&Action::Close { conn: CONN2, why: CloseReason::NotLeading }));
}
