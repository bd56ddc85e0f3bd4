//! Reads that wait for a future revision or for a snapshot, and reads that expire.

use super::*;

#[test]
fn expired_reads_do_not_leak_memory() {
    let mut harness = NodeHarness::new(1, 0);
    let size = |harness: &NodeHarness| format!("{:?}", harness.node).len();
    let before = size(&harness);
    for request_id in 0..1000 {
        let soon = Instant::from_micros(harness.now_micros + 1);
        harness.handle_event(ReplicaEvent::Await(vec![(
            RequestId::new(request_id),
            soon,
            Revision::new(request_id + 1),
        )]));
        harness.advance(Micros::new(2));
    }
    assert!(size(&harness) < before + 1000, "from {before} to {}", size(&harness));
}

#[test]
fn reads_of_future_revisions_have_lower_limit_and_timeout() {
    let mut config = Config::new(n(3));
    config.limits.pending_requests = 64;
    let hold_timeout = config.timeouts.hold;
    let mut harness = NodeHarness::established_leader_with(config);
    let never = Instant::from_micros(u64::MAX);
    let refusals = |harness: &NodeHarness, why: RefuseReason| {
        let refused = |upcall: &&Upcall| matches!(upcall, Upcall::Refuse { why: reason, .. } if *reason == why);
        harness.upcalls.iter().filter(refused).count()
    };
    // Reads that wait for a future revision may only use a sixteenth of the limit for waiting
    // requests. They also expire earlier than other requests.
    let future_revision = Revision::new(99);
    harness.handle_event(ReplicaEvent::Await(
        (10..30).map(|it| (RequestId::new(it), never, future_revision)).collect(),
    ));
    assert_eq!(refusals(&harness, RefuseReason::Busy), 16);
    harness.handle_event(ReplicaEvent::Submit(vec![submission(40)]));
    assert_eq!(refusals(&harness, RefuseReason::Busy), 16, "other requests are not refused");
    harness.advance(Micros::new(hold_timeout.get() + 1));
    assert_eq!(refusals(&harness, RefuseReason::NoLeader), 4);
}

#[test]
fn a_read_is_answered_when_a_snapshot_has_its_revision() {
    let mut harness = syncing_follower();
    let request_id = RequestId::new(5);
    let never = Instant::from_micros(u64::MAX);
    harness.handle_event(ReplicaEvent::Await(vec![(request_id, never, Revision::new(5))]));
    harness.receive(CONN1, snapshot_message(2, 5));
    harness.receive(CONN1, snapshot_chunk(0, b"", true));
    harness.finish_verification(true);
    harness.handle_event(Event::Sealed(harness.last_stage_id()));
    assert_eq!(harness.upcalls.iter().filter(|it| **it == Upcall::Readable(request_id)).count(), 1);
}

#[test]
fn reads_do_not_wait_for_entries_proposed_by_the_app() {
    let mut harness = NodeHarness::established_leader();
    harness.receive(
        CONN1,
        Message::Pong { epoch: e(2), nonce: 0, room: Some(0), full: false, activated: Txid::ZERO },
    );
    harness.take_actions();
    harness.handle_event(ReplicaEvent::Propose(vec![b"x".as_slice().into()]));
    let committed = harness.node.status().committed;
    assert!(harness.node.log().last().txid > committed);
    assert!(!harness.has_sent(|msg| matches!(msg, Message::Propose { .. })));
    harness.receive(CONN1, Message::ReadIndex { id: 1 });
    assert!(
        harness.has_sent(
            |msg| matches!(msg, Message::ReadIndexAck { index, .. } if *index == committed)
        )
    );
}

#[test]
fn follower_resends_read_index_to_new_leader() {
    let lost_txid = t(2, 9);
    let mut harness = NodeHarness::new(3, 1);
    let last = harness.node.log().last();
    let follow = |harness: &mut NodeHarness, leader: u32, epoch: u64, conn: ConnId| {
        let candidate = Candidate { epoch: e(epoch), txid: t(epoch, 1), node: n(leader) };
        harness.advance(Micros::millis(100));
        harness.receive_vote(1, candidate, epoch * 5, PeerState::Looking);
        harness.receive_vote(2, candidate, epoch * 5, PeerState::Looking);
        harness.advance(Micros::millis(300));
        harness.handle_event(Event::Connected { conn, to: n(leader) });
        harness.receive(conn, leader_info(epoch));
        harness.receive(conn, Message::NewLeader { epoch: e(epoch), end: last });
        harness
            .receive(conn, Message::UpToDate { epoch: e(epoch), commit: last.txid, full: false });
        assert!(harness.node.is_serving());
    };
    follow(&mut harness, 2, 2, CONN1);
    let request_id = RequestId::new(1);
    harness.handle_event(ReplicaEvent::Read(vec![(request_id, Instant::from_micros(u64::MAX))]));
    harness.receive(CONN1, Message::ReadIndexAck { id: 1, index: lost_txid });
    harness.handle_event(Event::Closed(CONN1));
    harness.take_actions();
    follow(&mut harness, 1, 4, CONN2);
    let sent_read_index = harness.has_sent(|msg| matches!(msg, Message::ReadIndex { id: 2 }));
    assert!(
        sent_read_index || harness.upcalls.contains(&Upcall::Readable(request_id)),
        "it waits for {lost_txid}"
    );
}
