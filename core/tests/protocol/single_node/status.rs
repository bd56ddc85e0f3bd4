//! The status of a node. It must not contain anything that a power cut could undo.

use super::*;
use zabkeeper_core::zab::HealthIssue;

/// Completes the pending disk writes.
fn flush(harness: &mut NodeHarness) {
    let written = harness.take_actions().into_iter().filter_map(|action| match action {
        Action::Persist { id, .. } => Some(id),
        _ => None,
    });
    harness.handle_event(Event::Persisted(written.max().unwrap()));
}

#[test]
fn status_shows_epoch_only_when_durable() {
    let mut harness = NodeHarness::new(1, 0);
    harness.defer_writes = true;
    let leader = Candidate { epoch: e(1), txid: t(1, 1), node: n(3) };
    harness.receive_vote(3, leader, 4, PeerState::Leading(Some(e(2))));
    harness.receive_vote(2, leader, 4, PeerState::Following(Some(e(2))));
    harness.handle_event(Event::Connected { conn: CONN1, to: n(3) });
    let epochs =
        |harness: &NodeHarness| (harness.node.status().accepted, harness.node.status().current);
    harness.take_actions();
    harness.receive(CONN1, leader_info(2));
    assert_eq!(epochs(&harness), (e(1), e(1)));
    flush(&mut harness);
    assert_eq!(epochs(&harness), (e(2), e(1)));
    let end = harness.node.log().last();
    harness.receive(CONN1, Message::NewLeader { epoch: e(2), end });
    assert_eq!(epochs(&harness), (e(2), e(1)));
    flush(&mut harness);
    assert_eq!(epochs(&harness), (e(2), e(2)));
}

#[test]
fn status_shows_established_only_after_ensemble_forms() {
    let member = Member::initial("host1:1", "host1:2");
    let single_member = Arc::new(Membership::initial([(n(1), member)].into()));
    let disk = RecoveredState::fresh(identity(1), single_member);
    let mut harness = NodeHarness::from_disk(Config::new(n(1)), disk, true);
    while !harness.node.is_established() {
        flush(&mut harness);
    }
    assert_eq!(harness.role(), RoleStatus::Leading { established: false });
    assert_eq!(harness.node.status().obstacles, [HealthIssue::Forming { missing: Vec::new() }]);
    flush(&mut harness);
    assert_eq!(harness.role(), RoleStatus::Leading { established: true });
    assert_eq!(harness.node.status().obstacles, []);
}

#[test]
fn lag_counts_only_the_entries_that_a_follower_lacks() {
    let mut harness = NodeHarness::established_leader();
    let lag = |harness: &NodeHarness| harness.node.status().followers[0].lag;
    assert_eq!(lag(&harness), 0);
    harness.handle_event(ReplicaEvent::Submit((1..=3).map(submission).collect()));
    assert_eq!(lag(&harness), 3);
    harness.receive(CONN1, Message::Ack { epoch: e(2), upto: t(2, 2) });
    assert_eq!(lag(&harness), 1);
}

#[test]
fn node_and_its_status_have_the_configured_id() {
    let node = NodeHarness::new(2, 0).node;
    assert_eq!([node.id(), node.status().node], [n(2); 2]);
}
