//! When a leader asks a follower to take over, which one it chooses, and how followers react.

use super::*;
use zabkeeper_core::zab::{AdminRequest, ChangeError};

/// The followers that the leader has asked to take over.
fn successors(harness: &NodeHarness) -> Vec<NodeId> {
    let successor = |action: &Action| match action {
        Action::Send { msg: Message::LeaderTransfer { successor, .. }, .. } => Some(*successor),
        _ => None,
    };
    harness.actions.iter().filter_map(successor).collect()
}

#[test]
fn absent_voter_cannot_be_named_as_successor() {
    let harness = NodeHarness::established_leader();
    let check = |id| harness.node.check_admin(&AdminRequest::MoveLeader(Some(n(id))));
    assert_eq!(check(1), Err(ChangeError::NoSuccessor(n(1))));
    assert_eq!(check(2), Ok(()));
}

#[test]
fn leader_neither_proposes_nor_asks_again_during_a_transfer() {
    let mut harness = NodeHarness::leader_with_two_followers(Config::new(n(3)));
    harness.handle_event(Event::TransferLeadership(Some(n(2))));
    harness.handle_event(ReplicaEvent::Submit(vec![submission(1)]));
    assert_eq!(harness.node.log().last().txid, t(1, 2));
    harness.handle_event(Event::TransferLeadership(Some(n(1))));
    assert_eq!(successors(&harness), [n(2)]);
}

#[test]
fn leader_waits_briefly_for_a_lagging_follower() {
    let mut harness = NodeHarness::leader_with_two_followers(Config::new(n(3)));
    harness.handle_event(ReplicaEvent::Submit(vec![submission(1)]));
    harness.receive(CONN1, Message::Ack { epoch: e(2), upto: t(2, 1) });
    harness.handle_event(Event::TransferLeadership(None));
    harness.advance(Micros::millis(90));
    assert_eq!(successors(&harness), []);
    harness.advance(Micros::millis(120));
    assert_eq!(successors(&harness), [n(2)]);
}

#[test]
fn slow_disk_of_the_leader_delays_the_transfer_but_does_not_prevent_it() {
    let mut harness = NodeHarness::leader_with_two_followers(Config::new(n(3)));
    harness.defer_writes = true;
    harness.handle_event(ReplicaEvent::Submit(vec![submission(1)]));
    for conn in [CONN1, CONN2] {
        harness.receive(conn, Message::Ack { epoch: e(2), upto: t(2, 1) });
    }
    harness.handle_event(Event::TransferLeadership(None));
    harness.advance(Micros::millis(550));
    assert_eq!(successors(&harness), []);
    harness.advance(Micros::millis(200));
    assert_eq!(successors(&harness), [n(2)]);
}

#[test]
fn follower_with_free_space_is_preferred() {
    let mut harness = NodeHarness::leader_with_two_followers(Config::new(n(3)));
    let pong =
        Message::Pong { epoch: e(2), nonce: 0, room: None, full: true, activated: Txid::ZERO };
    harness.receive(CONN1, pong);
    harness.handle_event(Event::TransferLeadership(None));
    assert_eq!(successors(&harness), [n(1)]);
}

#[test]
fn follower_joins_the_successor_directly_only_if_its_log_is_on_disk() {
    let joining = RoleStatus::Following { leader: n(2), serving: false };
    for (defer_writes, role) in [(false, joining), (true, RoleStatus::Looking)] {
        let mut harness = syncing_follower();
        harness.finish_sync(CONN1);
        harness.defer_writes = defer_writes;
        let (last, body) = (harness.node.log().last(), EntryBody::Command(submission(1).body));
        let entries = vec![Entry::new(last, t(2, 1), WallTime::default(), None, body)];
        harness.receive(CONN1, Message::Propose { epoch: e(2), entries });
        harness.receive(CONN1, Message::LeaderTransfer { epoch: e(2), successor: n(2) });
        assert_eq!(harness.role(), role);
    }
}
