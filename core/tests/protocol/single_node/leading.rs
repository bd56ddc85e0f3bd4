//! How a leader treats its followers, and when it steps down.

use super::*;
use zabkeeper_core::types::VersionRange;
use zabkeeper_core::zab::{
    AdminRequest, ChangeError, ForwardedWrite, ProbeOrigin, ProbeReply, ProbeResult, RequestOrigin,
    SenderRecord,
};

#[test]
fn leader_steps_down_if_follower_has_longer_log() {
    let mut harness = NodeHarness::elected_with_follower();
    let longer = initial_log_end(5);
    harness.receive(CONN1, Message::EpochAck(epoch_ack(longer)));
    assert!(
        harness.has_note(&Note::SteppedDown { epoch: Some(e(2)), why: LeaveReason::Behind(n(2)) })
    );
    assert_eq!(harness.role(), RoleStatus::Looking);
    let last_vote = harness.actions.iter().rev().find_map(|action| match action {
        Action::Notify { vote, .. } => Some(vote),
        _ => None,
    });
    assert!(last_vote.unwrap().abstains);
}

#[test]
fn leader_steps_down_if_follower_has_later_epoch() {
    let mut harness = NodeHarness::elected_with_follower();
    let shorter = initial_log_end(0);
    harness.receive(CONN1, Message::EpochAck(EpochAck { current: e(2), ..epoch_ack(shorter) }));
    assert_eq!(harness.role(), RoleStatus::Looking);
}

#[test]
fn new_leader_steps_down_if_voters_choose_another() {
    let mut harness = NodeHarness::elected_with_follower();
    let other = Candidate { epoch: e(1), txid: t(1, 2), node: n(2) };
    harness.receive_vote(1, other, 5, PeerState::Looking);
    assert_eq!(harness.role(), RoleStatus::Leading { established: false });
    harness.receive_vote(2, other, 5, PeerState::Looking);
    assert_eq!(harness.role(), RoleStatus::Looking);
}

#[test]
fn invalid_acks_close_the_connection() {
    let faults = [
        (
            Message::Ack { epoch: e(1), upto: t(1, 2) },
            PeerFault::Epoch { got: e(1), expected: e(2) },
        ),
        (Message::Ack { epoch: e(2), upto: t(2, 99) }, PeerFault::Beyond(t(2, 99))),
        (Message::Ack { epoch: e(2), upto: t(1, 2) }, PeerFault::Beyond(t(1, 2))),
        (
            Message::Pong { epoch: e(3), nonce: 1, room: None, full: false, activated: Txid::ZERO },
            PeerFault::Epoch { got: e(3), expected: e(2) },
        ),
        (
            Message::NewLeaderAck { epoch: e(2), end: t(1, 2), full: false },
            PeerFault::History(t(1, 2)),
        ),
        (Message::SnapshotChunkAck { upto: 0, done: false }, PeerFault::Chunk(0)),
        (
            Message::Pong {
                epoch: e(2),
                nonce: 1000,
                room: None,
                full: false,
                activated: Txid::ZERO,
            },
            PeerFault::Unexpected("an answer to a round to come"),
        ),
        (Message::LogEntriesAck { upto: t(2, 9) }, PeerFault::Beyond(t(2, 9))),
    ];
    for (msg, fault) in faults {
        let mut harness = NodeHarness::established_leader();
        let commit = harness.node.status().committed;
        harness.receive(CONN1, msg.clone());
        let close = Action::Close { conn: CONN1, why: CloseReason::Fault(fault) };
        assert!(harness.actions.contains(&close), "{msg:?}: {:?}", harness.actions);
        assert_eq!(harness.node.status().committed, commit);
    }
}

#[test]
fn a_newer_connection_of_a_follower_replaces_the_older_one() {
    let mut harness = NodeHarness::established_leader();
    harness.handle_event(Event::Accepted(CONN2));
    harness
        .receive(CONN2, Message::FollowerInfo(FollowerInfo { accepted: e(2), ..follower_info(2) }));
    let close = Action::Close { conn: CONN1, why: CloseReason::Replaced };
    assert!(harness.actions.contains(&close));
    harness.take_actions();
    harness.receive(CONN1, Message::Ack { epoch: e(2), upto: t(1, 2) });
    assert_eq!(harness.take_actions(), [Action::Note(Note::StaleConn(CONN1))]);
}

#[test]
fn silent_and_invalid_connections_are_closed() {
    let mut harness = NodeHarness::established_leader();
    harness.handle_event(Event::Accepted(CONN2));
    harness.receive(CONN2, Message::Commit { epoch: e(2), upto: t(1, 2) });
    assert!(harness.actions.iter().any(|action| matches!(
        action,
        Action::Close { conn: CONN2, why: CloseReason::Fault(PeerFault::Unexpected(_)) }
    )));
    let conn3 = ConnId::new(3);
    let mut harness = NodeHarness::new(3, 1);
    harness.handle_event(Event::Accepted(conn3));
    harness.advance(Micros::millis(3100));
    assert!(harness.actions.contains(&Action::Close { conn: conn3, why: CloseReason::Silent }));
}

#[test]
fn leader_learns_from_follower_that_ensemble_has_formed() {
    // Until an ensemble has formed, a leader needs the votes of all voters. The disk of node 3 does
    // not record that the ensemble has formed, but node 2 reports it. So a majority suffices.
    let mut harness = NodeHarness::with_committed(Config::new(n(3)), 1, Txid::ZERO);
    let own_candidate = Candidate { epoch: e(1), txid: t(1, 2), node: n(3) };
    harness.receive_vote(2, own_candidate, 1, PeerState::Looking);
    harness.advance(Micros::millis(60));
    assert_eq!(harness.role(), RoleStatus::Leading { established: false });
    harness.handle_event(Event::Accepted(CONN1));
    harness.receive(CONN1, Message::FollowerInfo(follower_info(2)));
    assert!(harness.has_note(&Note::MembershipCommitted(t(1, 1))));
    assert!(harness.has_sent(|msg| matches!(msg, Message::LeaderInfo { .. })));
}

#[test]
fn throttled_follower_gets_no_commit_beyond_sent_entries() {
    let mut config = Config::new(n(3));
    config.limits.window_bytes = 1;
    config.limits.message_bytes = 1;
    let mut harness = NodeHarness::leader_with_two_followers(config);
    let last = harness.node.log().last();
    // Node 2 acknowledges every entry, but node 1 acknowledges none.
    for request_id in 1..6 {
        harness.handle_event(ReplicaEvent::Submit(vec![submission(request_id)]));
        let upto = harness.node.log().last().txid;
        harness.receive(CONN1, Message::Ack { epoch: e(2), upto });
    }
    harness.advance(Micros::millis(250));
    assert_eq!(harness.node.status().committed, t(2, 5));
    let mut sent = last.txid;
    let mut commit_messages = 0;
    for action in &harness.actions {
        let Action::Send { to, msg } = action else { continue };
        if !to.contains(&CONN2) {
            continue;
        }
        match msg {
            Message::Propose { entries, .. } => sent = entries.last().unwrap().txid,
            Message::Commit { upto: commit, .. } | Message::Ping { commit, .. } => {
                assert!(*commit <= sent, "commit {commit}, sent {sent}");
                commit_messages += 1;
            }
            _ => {}
        }
    }
    assert_eq!(sent, t(2, 1), "the window is full after the first");
    assert!(commit_messages >= 2);
}

#[test]
fn step_downs_for_higher_accepted_epoch_are_rate_limited() {
    let mut harness = NodeHarness::established_leader();
    harness.advance(Micros::millis(400));
    let locked_out = |accepted| FollowerInfo { accepted: e(accepted), ..follower_info(1) };
    harness.handle_event(Event::Accepted(CONN2));
    harness.receive(CONN2, Message::FollowerInfo(locked_out(7)));
    assert_eq!(harness.role(), RoleStatus::Looking);
    // Node 1 has promised epoch 7, so it can only follow a leader with a higher epoch. Node 3 is
    // elected again, and claims epoch 8.
    let own_candidate = Candidate { epoch: e(2), txid: t(1, 2), node: n(3) };
    harness.receive_vote(2, own_candidate, 2, PeerState::Looking);
    harness.advance(Micros::millis(60));
    let conn3 = ConnId::new(3);
    harness.handle_event(Event::Accepted(conn3));
    harness.receive(conn3, Message::FollowerInfo(follower_info(2)));
    let last = harness.node.log().last();
    harness.receive(
        conn3,
        Message::EpochAck(EpochAck { epoch: e(8), current: e(2), ..epoch_ack(last) }),
    );
    harness.receive(conn3, Message::NewLeaderAck { epoch: e(8), end: last.txid, full: false });
    assert_eq!(harness.role(), RoleStatus::Leading { established: true });
    let conn4 = ConnId::new(4);
    harness.handle_event(Event::Accepted(conn4));
    harness.receive(conn4, Message::FollowerInfo(locked_out(20)));
    assert_eq!(harness.role(), RoleStatus::Leading { established: true });
    // The rejection states how long the follower has to wait before its next attempt.
    let rejection = harness.actions.iter().find_map(|action| match action {
        Action::Send { msg: Message::Rejected(Rejection::NotBefore { epoch, wait }), .. } => {
            Some((*epoch, wait.get() / 1_000_000))
        }
        _ => None,
    });
    assert_eq!(rejection, Some((e(8), 29)));
    assert!(harness.actions.contains(&Action::Close { conn: conn4, why: CloseReason::Rejected }));
}

#[test]
fn batch_is_truncated_when_txid_counter_is_exhausted() {
    let mut config = Config::new(n(3));
    config.limits.counter_max = 5;
    let mut harness = NodeHarness::established_leader_with(config);
    harness.handle_event(ReplicaEvent::Submit((1..9).map(submission).collect()));
    assert_eq!(harness.node.log().last().txid, t(2, 5));
    assert_eq!(harness.role(), RoleStatus::Looking);
}

#[test]
fn writes_that_arrive_during_a_flush_share_a_proposal() {
    let mut harness = NodeHarness::established_leader();
    harness.defer_writes = true;
    for request_id in 1..5 {
        harness.handle_event(ReplicaEvent::Submit(vec![submission(request_id)]));
    }
    assert_eq!(harness.node.log().last().txid, t(2, 1), "only the first was proposed");
    harness.defer_writes = false;
    harness.complete_writes();
    assert_eq!(proposal_sizes(&harness), [1, 3]);
}

#[test]
fn writes_do_not_wait_for_a_leader_whose_disk_is_slower_than_the_quorum() {
    let mut harness = NodeHarness::leader_with_two_followers(Config::new(n(3)));
    harness.defer_writes = true;
    for request_id in 1..4 {
        harness.handle_event(ReplicaEvent::Submit(vec![submission(request_id)]));
        let upto = harness.node.log().last().txid;
        for conn in [CONN1, CONN2] {
            harness.receive(conn, Message::Ack { epoch: e(2), upto });
        }
        assert_eq!(harness.node.status().committed, upto);
    }
    assert_eq!(proposal_sizes(&harness), [1, 1, 1]);
}

#[test]
fn large_batch_is_proposed_without_waiting_for_flush() {
    let mut harness = NodeHarness::established_leader();
    harness.defer_writes = true;
    for request_id in 1..4 {
        let body = vec![b'a'; 2_500].into();
        harness.handle_event(ReplicaEvent::Submit(vec![Submission {
            body,
            ..submission(request_id)
        }]));
    }
    assert_eq!(proposal_sizes(&harness), [1, 2]);
}

#[test]
fn writes_do_not_wait_for_the_flush_of_the_applications_own_commands() {
    let mut harness = NodeHarness::established_leader();
    harness.defer_writes = true;
    harness.handle_event(ReplicaEvent::Submit(vec![submission(1)]));
    let first = last_write_id(&harness.actions);
    harness.handle_event(ReplicaEvent::Submit(vec![submission(2)]));
    harness.handle_event(ReplicaEvent::Propose(vec![b"expire".as_slice().into()]));
    assert_eq!(harness.node.log().last().txid, t(2, 2), "the second write waits");
    harness.handle_event(Event::Persisted(first));
    assert_eq!(harness.node.log().last().txid, t(2, 3));
}

#[test]
fn leadership_transfer_proposes_queued_writes_first() {
    let mut harness = NodeHarness::established_leader();
    harness.defer_writes = true;
    harness.handle_event(ReplicaEvent::Submit(vec![submission(1)]));
    harness.handle_event(ReplicaEvent::Submit(vec![submission(2)]));
    assert_eq!(harness.node.log().last().txid, t(2, 1), "the second write waits");
    harness.handle_event(Event::TransferLeadership(None));
    assert_eq!(harness.node.log().last().txid, t(2, 2));
}

#[test]
fn leader_transfer_is_not_sent_after_timeout() {
    for (is_late, expects_transfer) in [(false, true), (true, false)] {
        let mut harness = NodeHarness::established_leader();
        harness.handle_event(ReplicaEvent::Submit(vec![submission(1)]));
        harness.handle_event(Event::TransferLeadership(None));
        if is_late {
            harness.now_micros += Config::new(n(2)).timeouts.sync.get();
        }
        harness.receive(CONN1, Message::Ack { epoch: e(2), upto: t(2, 1) });
        let sent_transfer = harness.has_sent(|msg| matches!(msg, Message::LeaderTransfer { .. }));
        assert_eq!(sent_transfer, expects_transfer, "late: {is_late}");
    }
}

#[test]
fn new_leader_steps_down_if_follower_refuses_its_epoch() {
    let mut harness = NodeHarness::elected_with_follower();
    harness.receive(CONN1, Message::EpochNack { accepted: e(7) });
    assert_eq!(harness.role(), RoleStatus::Looking);
}

#[test]
fn new_leader_forgets_a_follower_that_disconnects() {
    let mut harness = NodeHarness::elected_with_follower();
    assert_eq!(harness.node.status().followers.len(), 1);
    harness.handle_event(Event::Closed(CONN1));
    assert_eq!(harness.node.status().followers, []);
}

#[test]
fn proposal_cannot_be_acknowledged_before_the_history() {
    let mut harness = NodeHarness::established_leader();
    harness.handle_event(Event::Accepted(CONN2));
    harness.receive(CONN2, Message::FollowerInfo(follower_info(1)));
    harness.receive(CONN2, Message::EpochAck(epoch_ack(harness.node.log().last())));
    harness.handle_event(ReplicaEvent::Submit(vec![submission(1)]));
    harness.receive(CONN2, Message::Ack { epoch: e(2), upto: t(2, 1) });
    let why = CloseReason::Fault(PeerFault::Beyond(t(2, 1)));
    assert!(harness.actions.contains(&Action::Close { conn: CONN2, why }));
    assert_eq!(harness.node.status().committed, t(1, 2));
}

#[test]
fn forwarded_write_that_arrives_during_a_flush_is_proposed_after_it() {
    let mut harness = NodeHarness::established_leader();
    harness.defer_writes = true;
    harness.handle_event(ReplicaEvent::Submit(vec![submission(1)]));
    let origin = RequestOrigin { boot: 2, seq: 1 };
    let requests = vec![ForwardedWrite { origin, body: submission(2).body }];
    harness.receive(CONN1, Message::Forward { requests });
    assert_eq!(harness.node.log().last().txid, t(2, 1));
    harness.complete_writes();
    assert_eq!(harness.node.log().last().txid, t(2, 2));
}

fn report_room(harness: &mut NodeHarness, bytes: u64) {
    let pong = Message::Pong {
        epoch: e(2),
        nonce: 0,
        room: Some(bytes),
        full: false,
        activated: Txid::ZERO,
    };
    harness.receive(CONN1, pong);
}

fn forward_write(harness: &mut NodeHarness, seq: u64, bytes: usize) {
    let origin = RequestOrigin { boot: 2, seq };
    let requests = vec![ForwardedWrite { origin, body: vec![b'a'; bytes].into() }];
    harness.receive(CONN1, Message::Forward { requests });
}

#[test]
fn forwarded_writes_wait_for_room_until_their_queue_is_full() {
    let mut config = Config::new(n(3));
    config.limits.pending_bytes = 2_000;
    let mut harness = NodeHarness::established_leader_with(config);
    let is_refusal = |msg: &Message| matches!(msg, Message::ForwardRefused { .. });
    report_room(&mut harness, 0);
    forward_write(&mut harness, 1, 1_000);
    forward_write(&mut harness, 2, 1_000);
    for _ in 0..200 {
        harness.advance(Micros::millis(100));
        report_room(&mut harness, 0);
    }
    assert!(!harness.has_sent(is_refusal));
    forward_write(&mut harness, 3, 1_000);
    assert!(harness.has_sent(is_refusal));
    report_room(&mut harness, 1 << 20);
    harness.advance(Micros::millis(100));
    assert_eq!(harness.node.log().last().txid, t(2, 2));
}

#[test]
fn a_follower_that_only_keeps_up_gives_the_quorum_no_room() {
    let mut harness = NodeHarness::established_leader();
    report_room(&mut harness, 1);
    forward_write(&mut harness, 1, 1_000);
    assert_eq!(harness.node.log().last().txid, t(1, 2));
    report_room(&mut harness, 2);
    harness.advance(Micros::millis(100));
    assert_eq!(harness.node.log().last().txid, t(2, 1));
}

#[test]
fn a_large_forwarded_write_leaves_room_for_the_leaders_clients() {
    let mut harness = NodeHarness::established_leader();
    report_room(&mut harness, 0);
    forward_write(&mut harness, 1, 1_000);
    forward_write(&mut harness, 2, 1_000);
    harness.handle_event(ReplicaEvent::Submit(vec![submission(1)]));
    report_room(&mut harness, 100);
    harness.advance(Micros::millis(100));
    let is_forwarded = |entry: &Entry| entry.size() >= 1_000;
    let proposed = harness.node.log().entries_after(t(1, 2)).map(is_forwarded);
    assert_eq!(Vec::from_iter(proposed), [true, false]);
}

#[test]
fn queued_writes_of_a_closed_connection_are_not_proposed() {
    let mut harness = NodeHarness::leader_with_two_followers(Config::new(n(3)));
    harness.defer_writes = true;
    harness.handle_event(ReplicaEvent::Submit(vec![submission(1)]));
    let [dropped, kept] = [1, 2].map(|boot| RequestOrigin { boot, seq: 1 });
    for (conn, origin) in [(CONN1, dropped), (CONN2, kept)] {
        let requests = vec![ForwardedWrite { origin, body: submission(2).body }];
        harness.receive(conn, Message::Forward { requests });
    }
    harness.handle_event(Event::Closed(CONN1));
    harness.complete_writes();
    let origins = harness.node.log().entries_after(t(2, 1)).map(|entry| entry.origin);
    assert_eq!(Vec::from_iter(origins), [Some(kept)]);
}

#[test]
fn memory_keeps_exactly_the_entries_that_a_slow_follower_needs() {
    let mut config = Config::new(n(3));
    config.limits.window_bytes = 1;
    config.limits.retain_entries = 2;
    let mut harness = NodeHarness::leader_with_two_followers(config);
    // Node 1 acknowledges nothing, so it receives only the first entry.
    for request_id in 1..9 {
        harness.handle_event(ReplicaEvent::Submit(vec![submission(request_id)]));
        harness.receive(CONN1, Message::Ack { epoch: e(2), upto: t(2, request_id) });
    }
    assert_eq!(harness.node.applied().txid, t(2, 8));
    assert_eq!(harness.node.log().base().at.txid, t(2, 1));
}

#[test]
fn level_is_raised_only_if_the_leader_and_its_followers_support_it() {
    let mut harness = NodeHarness::established_leader();
    let newest = SUPPORTED_VERSIONS.newest();
    let raise = AdminRequest::RaiseLevel(newest);
    assert_eq!(harness.node.check_admin(&raise), Ok(()));
    let unknown = AdminRequest::RaiseLevel(Version::new(newest.get() + 1));
    assert_eq!(harness.node.check_admin(&unknown), Err(ChangeError::Unsupported(n(3))));
    let versions = VersionRange::new(Version::FIRST, Version::new(2)).unwrap();
    harness.handle_event(Event::Accepted(CONN2));
    harness.receive(CONN2, Message::FollowerInfo(FollowerInfo { versions, ..follower_info(1) }));
    assert_eq!(harness.node.check_admin(&raise), Err(ChangeError::Unsupported(n(1))));
}

#[test]
fn level_is_not_raised_without_a_quorum_and_the_refusal_names_an_absent_voter() {
    let mut harness = NodeHarness::established_leader();
    harness.handle_event(Event::Closed(CONN1));
    let raise = AdminRequest::RaiseLevel(SUPPORTED_VERSIONS.newest());
    assert_eq!(harness.node.check_admin(&raise), Err(ChangeError::Unsupported(n(1))));
}

#[test]
fn leader_steps_down_only_if_a_probe_finds_a_newer_membership() {
    let leading = RoleStatus::Leading { established: true };
    for (membership_version, role) in [(t(1, 1), leading), (t(3, 1), RoleStatus::Looking)] {
        let mut harness = NodeHarness::established_leader();
        let reply = ProbeReply {
            cluster: Some(CLUSTER),
            membership_version,
            revision: Revision::new(2),
            serving: true,
            sender: SenderRecord::SameDisk,
        };
        let result = ProbeResult { peer: "host1".into(), origin: ProbeOrigin::Member(n(1)), reply };
        harness.node.handle_probes(clock_at(harness.now_micros), &[result], &mut Actions::new());
        assert_eq!(harness.role(), role);
    }
}

/// The number of entries in each proposal that the leader has sent.
fn proposal_sizes(harness: &NodeHarness) -> Vec<usize> {
    let entries = |action: &Action| match action {
        Action::Send { msg: Message::Propose { entries, .. }, .. } => Some(entries.len()),
        _ => None,
    };
    harness.actions.iter().filter_map(entries).collect()
}
