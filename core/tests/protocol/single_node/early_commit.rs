//! The leader's ACKs: who gets them, what a follower commits, and what reads wait for.

use super::*;
use zabkeeper_core::zab::AdminRequest;

pub(super) const REQUEST: u64 = u64::MAX;
const DECLINE: u64 = u64::MAX - 1;

fn ack(counter: u64) -> Message {
    Message::Ack { epoch: e(2), upto: t(2, counter) }
}

fn commit(counter: u64) -> Message {
    Message::Commit { epoch: e(2), upto: t(2, counter) }
}

/// The messages since the last call, except for proposals and heartbeats.
fn take_sent(harness: &mut NodeHarness) -> Vec<(Vec<ConnId>, Message)> {
    let sent = |action| match action {
        Action::Send { msg: Message::Propose { .. } | Message::Ping { .. }, .. } => None,
        Action::Send { msg: Message::Pong { .. } | Message::Alive { .. }, .. } => None,
        Action::Send { to, msg } => Some((to, msg)),
        _ => None,
    };
    harness.take_actions().into_iter().filter_map(sent).collect()
}

fn leader(config: Config, requesting: &[ConnId]) -> NodeHarness {
    let mut harness = NodeHarness::leader_with_two_followers(config);
    for conn in requesting {
        harness.receive(*conn, Message::ReadIndex { id: REQUEST });
        let answer = Message::ReadIndexAck { id: REQUEST, index: t(1, 2) };
        assert_eq!(take_sent(&mut harness), [(vec![*conn], answer)]);
    }
    harness
}

fn acknowledging_leader() -> NodeHarness {
    leader(Config::new(n(3)), &[CONN1, CONN2])
}

fn propose(harness: &mut NodeHarness) {
    harness.handle_event(ReplicaEvent::Propose(vec![b"x".as_slice().into()]));
}

fn read(harness: &mut NodeHarness, id: u64) {
    harness.handle_event(ReplicaEvent::Read(vec![(
        RequestId::new(id),
        Instant::from_micros(u64::MAX),
    )]));
}

fn is_readable(harness: &NodeHarness, id: u64) -> bool {
    harness.upcalls.contains(&Upcall::Readable(RequestId::new(id)))
}

#[test]
fn a_leader_acknowledges_each_flush_once_and_omits_the_commit_that_is_not_needed() {
    let mut harness = acknowledging_leader();
    harness.defer_writes = true;
    propose(&mut harness);
    let write = last_write_id(&harness.actions);
    assert_eq!((take_sent(&mut harness), harness.node.read_index()), (vec![], Some(t(1, 2))));
    harness.handle_event(Event::Persisted(write));
    assert_eq!(take_sent(&mut harness), [(vec![CONN1, CONN2], ack(1))]);
    assert_eq!(harness.node.read_index(), Some(t(2, 1)));
    propose(&mut harness);
    assert_eq!(take_sent(&mut harness), []);
    harness.receive(CONN1, ack(1));
    assert_eq!(take_sent(&mut harness), [(vec![CONN2], commit(1))]);
}

#[test]
fn a_leader_whose_flush_commits_an_entry_sends_only_the_commit() {
    let mut harness = acknowledging_leader();
    harness.defer_writes = true;
    propose(&mut harness);
    harness.receive(CONN1, ack(1));
    harness.complete_writes();
    assert_eq!(take_sent(&mut harness), [(vec![CONN1, CONN2], commit(1))]);
}

#[test]
fn nobody_gets_an_ack_while_a_connected_follower_has_not_requested_one() {
    let mut harness = leader(Config::new(n(3)), &[CONN1]);
    propose(&mut harness);
    assert_eq!((take_sent(&mut harness), harness.node.read_index()), (vec![], Some(t(1, 2))));
    harness.handle_event(Event::Closed(CONN2));
    propose(&mut harness);
    assert_eq!(take_sent(&mut harness).last(), Some(&(vec![CONN1], ack(2))));
}

#[test]
fn nobody_gets_an_ack_while_a_membership_is_pending() {
    let mut harness = acknowledging_leader();
    harness.handle_event(Event::Administer(AdminRequest::RaiseLevel(SUPPORTED_VERSIONS.newest())));
    assert!(harness.node.ensemble().pending().is_some());
    propose(&mut harness);
    assert_eq!(take_sent(&mut harness), []);
    harness.receive(CONN1, ack(1));
    let both = || vec![CONN1, CONN2];
    assert_eq!(take_sent(&mut harness), [(both(), commit(1)), (both(), ack(2))]);
}

#[test]
fn a_throttled_follower_gets_no_ack_beyond_its_entries() {
    let mut config = Config::new(n(3));
    config.limits.window_bytes = 1;
    let mut harness = leader(config, &[CONN1, CONN2]);
    propose(&mut harness);
    harness.receive(CONN1, ack(1));
    harness.take_actions();
    propose(&mut harness);
    assert_eq!(take_sent(&mut harness), [(vec![CONN1], ack(2))]);
}

#[test]
fn reads_wait_for_what_a_lost_follower_may_have_committed() {
    let mut harness = acknowledging_leader();
    propose(&mut harness);
    harness.handle_event(Event::Closed(CONN2));
    harness.receive(CONN1, Message::ReadIndex { id: DECLINE });
    assert_eq!(harness.node.read_index(), Some(t(2, 1)));
}

#[test]
fn reads_are_released_once_all_followers_have_declined() {
    let mut harness = acknowledging_leader();
    propose(&mut harness);
    let pong = |nonce| Message::Pong {
        epoch: e(2),
        nonce,
        room: None,
        full: false,
        activated: Txid::ZERO,
    };
    let last_nonce = |harness: &NodeHarness| {
        let nonce = |action: &Action| match action {
            Action::Send { msg: Message::Ping { nonce, .. }, .. } => Some(*nonce),
            _ => None,
        };
        harness.actions.iter().rev().find_map(nonce).unwrap()
    };
    // The first read has its index already, and the second one still waits for its heartbeat.
    read(&mut harness, 1);
    harness.receive(CONN1, pong(last_nonce(&harness)));
    read(&mut harness, 2);
    let nonce = last_nonce(&harness);
    harness.take_actions();
    for (conn, index) in [(CONN1, t(2, 1)), (CONN2, t(1, 2))] {
        assert!(!is_readable(&harness, 1));
        harness.receive(conn, Message::ReadIndex { id: DECLINE });
        let expected = [
            (vec![conn], Message::Commit { epoch: e(2), upto: t(1, 2) }),
            (vec![CONN1, CONN2], Message::ReadIndexAck { id: DECLINE, index }),
        ];
        assert_eq!(take_sent(&mut harness), expected);
    }
    assert!(is_readable(&harness, 1) && !is_readable(&harness, 2));
    harness.receive(CONN1, pong(nonce));
    assert!(is_readable(&harness, 2));
    propose(&mut harness);
    assert_eq!(take_sent(&mut harness), []);
}

fn receive_proposal(harness: &mut NodeHarness) {
    let last = harness.node.log().last();
    let txid = if last.txid.epoch() == e(2) { last.txid.next().unwrap() } else { t(2, 1) };
    let body = EntryBody::Command(b"x".as_slice().into());
    let entries = vec![Entry::new(last, txid, WallTime::default(), None, body)];
    harness.receive(CONN1, Message::Propose { epoch: e(2), entries });
}

fn receive_grant(harness: &mut NodeHarness) {
    harness.receive(CONN1, Message::ReadIndexAck { id: REQUEST, index: t(1, 1) });
}

/// Lets time pass, and returns the follower's questions in answer to the next heartbeat.
fn questions_after(harness: &mut NodeHarness, millis: u64) -> Vec<u64> {
    harness.advance(Micros::millis(millis));
    let sent_before = harness.actions.len();
    harness.receive(CONN1, Message::Ping { epoch: e(2), nonce: 1, commit: t(1, 1), full: false });
    let question = |action: &Action| match action {
        Action::Send { msg: Message::ReadIndex { id }, .. } => Some(*id),
        _ => None,
    };
    harness.actions[sent_before..].iter().filter_map(question).collect()
}

/// A follower that accepts the leader's ACKs. Its disk has not flushed the entry 2.1 yet.
fn follower_with_proposal() -> NodeHarness {
    let mut harness = syncing_follower();
    harness.finish_sync(CONN1);
    assert!(harness.has_sent(|msg| *msg == Message::ReadIndex { id: REQUEST }));
    receive_grant(&mut harness);
    harness.defer_writes = true;
    receive_proposal(&mut harness);
    harness
}

fn committed(harness: &NodeHarness) -> Txid {
    harness.node.status().committed
}

#[test]
fn a_follower_commits_what_both_disks_have() {
    let mut harness = follower_with_proposal();
    harness.receive(CONN1, ack(1));
    assert_eq!(committed(&harness), t(1, 1));
    receive_proposal(&mut harness);
    harness.complete_writes();
    assert_eq!(committed(&harness), t(2, 1));
    harness.receive(CONN1, ack(2));
    assert_eq!(committed(&harness), t(2, 2));
}

#[test]
fn a_follower_declines_only_while_an_ack_waits_for_its_stalled_disk() {
    let mut harness = follower_with_proposal();
    assert_eq!(questions_after(&mut harness, 500), [], "no read waits for this disk");
    harness.receive(CONN1, ack(1));
    harness.receive(CONN1, commit(1));
    assert_eq!(questions_after(&mut harness, 0), [], "the other follower has committed");

    let mut harness = follower_with_proposal();
    harness.receive(CONN1, ack(1));
    assert_eq!(questions_after(&mut harness, 99), []);
    assert_eq!(questions_after(&mut harness, 1), [DECLINE]);
    assert_eq!(questions_after(&mut harness, 100), []);
}

#[test]
fn after_declining_a_follower_ignores_acks_until_its_next_request_is_answered() {
    let mut harness = follower_with_proposal();
    harness.receive(CONN1, ack(1));
    assert_eq!(questions_after(&mut harness, 100), [DECLINE]);
    receive_grant(&mut harness);
    harness.complete_writes();
    harness.receive(CONN1, ack(1));
    assert_eq!(questions_after(&mut harness, 0), [REQUEST]);
    assert_eq!(questions_after(&mut harness, 0), []);
    harness.receive(CONN1, ack(1));
    receive_grant(&mut harness);
    assert_eq!(committed(&harness), t(1, 1));
    harness.receive(CONN1, ack(1));
    assert_eq!(committed(&harness), t(2, 1));
}

#[test]
fn a_lower_read_index_releases_only_the_reads_that_the_leader_has_confirmed() {
    let mut harness = follower_with_proposal();
    read(&mut harness, 1);
    read(&mut harness, 2);
    harness.receive(CONN1, Message::ReadIndexAck { id: 1, index: t(2, 1) });
    harness.receive(CONN1, Message::ReadIndexAck { id: DECLINE, index: t(2, 1) });
    assert!(!is_readable(&harness, 1));
    harness.receive(CONN1, Message::ReadIndexAck { id: DECLINE, index: t(1, 1) });
    assert!(is_readable(&harness, 1) && !is_readable(&harness, 2));
}

#[test]
fn an_invalid_ack_of_a_leader_closes_the_connection() {
    let is_closed_for = |harness: &NodeHarness, fault| {
        harness.actions.contains(&Action::Close { conn: CONN1, why: CloseReason::Fault(fault) })
    };
    for (epoch, upto, fault) in [
        (e(2), t(2, 2), PeerFault::Beyond(t(2, 2))),
        (e(2), t(1, 1), PeerFault::Beyond(t(1, 1))),
        (e(3), t(2, 1), PeerFault::Epoch { got: e(3), expected: e(2) }),
    ] {
        let mut harness = follower_with_proposal();
        harness.receive(CONN1, Message::Ack { epoch, upto });
        assert!(is_closed_for(&harness, fault), "{epoch} {upto}");
    }
    let mut harness = syncing_follower();
    harness.receive(CONN1, Message::NewLeader { epoch: e(2), end: harness.node.log().last() });
    receive_proposal(&mut harness);
    harness.receive(CONN1, ack(1));
    assert!(is_closed_for(&harness, PeerFault::Unexpected("ACK")));
}

#[test]
fn a_node_without_early_commits_neither_sends_nor_requests_acks() {
    let mut harness = acknowledging_leader();
    harness.node.disable_early_commit();
    propose(&mut harness);
    assert_eq!(take_sent(&mut harness), []);

    let mut harness = syncing_follower();
    harness.node.disable_early_commit();
    harness.finish_sync(CONN1);
    questions_after(&mut harness, 100);
    assert!(!harness.has_sent(|msg| matches!(msg, Message::ReadIndex { .. })));
}
