//! Leadership transfers with several nodes.

use crate::network::{LATENCY_MICROS, MICROS_PER_SECOND, TestNetwork, n};
use zabkeeper_core::types::{Instant, NodeId, RequestId};
use zabkeeper_core::zab::{Event, Note, ReplicaEvent, Submission};

/// Creates three nodes, and waits until they have a leader. `entries` contains the number of log
/// entries of each node. A node with 0 entries is down.
fn net_with_leader(entries: &[u64]) -> TestNetwork {
    let mut net = TestNetwork::new(entries);
    net.await_leader(1);
    net.advance(5 * MICROS_PER_SECOND);
    net.notes.clear();
    net
}

fn submit_writes(count: u64) -> ReplicaEvent {
    let write = |request_id| Submission {
        ticket: RequestId::new(request_id),
        body: b"a".as_slice().into(),
        deadline: Instant::from_micros(u64::MAX),
        grows: false,
    };
    ReplicaEvent::Submit((1..=count).map(write).collect())
}

/// Asks `from` to transfer its leadership to `to`. Returns the next leader, and the duration of the
/// transfer in microseconds.
fn transfer_leadership(net: &mut TestNetwork, from: u32, to: Option<NodeId>) -> (u32, u64) {
    let started_at = net.now_micros;
    net.handle_event(from, Event::TransferLeadership(to));
    while net.leader().is_none_or(|leader| leader == from) {
        assert!(
            net.step(started_at + 5 * MICROS_PER_SECOND),
            "nobody takes over: {:?}",
            net.recent_notes()
        );
    }
    (net.leader().unwrap(), net.now_micros - started_at)
}

fn count_elections(net: &TestNetwork) -> usize {
    net.notes.iter().filter(|(_, _, note)| matches!(note, Note::Looking { .. })).count()
}

#[test]
fn a_successor_leads_without_an_election() {
    for to in [None, Some(n(1)), Some(n(2))] {
        let mut net = net_with_leader(&[2, 2, 2]);
        let (leader, micros) = transfer_leadership(&mut net, 3, to);
        assert_eq!(n(leader), to.unwrap_or(n(2)), "an election would choose n2, too");
        assert!(micros <= 20 * LATENCY_MICROS, "{micros} us");
        net.advance(5 * MICROS_PER_SECOND);
        assert_eq!(count_elections(&net), 0, "{:?}", net.recent_notes());
        let commit_indexes = net.nodes.values().map(|node| node.status().committed);
        assert_eq!(commit_indexes.collect::<std::collections::BTreeSet<_>>().len(), 1);
    }
}

#[test]
fn a_transfer_commits_earlier_writes_and_delays_later_ones() {
    let mut net = net_with_leader(&[2, 2, 2]);
    let before = net.nodes[&3].status().last;
    net.handle_event(3, submit_writes(50));
    let proposed = net.nodes[&3].status().last;
    assert!(proposed > before);
    net.handle_event(3, Event::TransferLeadership(None));
    net.handle_event(3, submit_writes(50));
    assert_eq!(net.nodes[&3].status().last, proposed);
    net.advance(MICROS_PER_SECOND);
    assert_eq!((net.leader(), count_elections(&net)), (Some(2), 0));
    assert_eq!(net.nodes[&2].status().revision.get() - before.counter(), 100);
}

#[test]
fn transfer_works_with_one_node_down() {
    let mut net = net_with_leader(&[2, 2, 0]);
    assert_eq!(transfer_leadership(&mut net, 2, None).0, 1);
    assert_eq!(count_elections(&net), 0);
}

#[test]
fn leader_keeps_leading_if_no_successor_is_available() {
    let mut net = net_with_leader(&[2, 2, 2]);
    net.crash(1);
    net.advance(MICROS_PER_SECOND);
    // n1 is down, so it cannot take over.
    net.handle_event(3, Event::TransferLeadership(Some(n(1))));
    assert!(!net.nodes[&3].is_transferring(), "n1 is not there");
    net.handle_event(3, submit_writes(1));
    net.advance(MICROS_PER_SECOND);
    assert_eq!((net.leader(), count_elections(&net)), (Some(3), 0));
}

#[test]
fn crash_of_successor_triggers_an_election() {
    let mut net = net_with_leader(&[2, 2, 2]);
    net.handle_event(3, Event::TransferLeadership(None));
    net.advance(LATENCY_MICROS);
    net.crash(2);
    let started_at = net.now_micros;
    while net.leader().is_none_or(|leader| leader == 2) || net.nodes[&3].is_transferring() {
        assert!(
            net.step(started_at + 5 * MICROS_PER_SECOND),
            "no leader: {:?}",
            net.recent_notes()
        );
    }
    assert!(
        net.now_micros - started_at <= 400_000,
        "{} us: {:?}",
        net.now_micros - started_at,
        net.recent_notes()
    );
}

#[test]
fn a_leader_that_dies_during_a_transfer_is_replaced() {
    for delay in 0..12 {
        let mut net = net_with_leader(&[2, 2, 2]);
        net.handle_event(3, Event::TransferLeadership(None));
        net.advance(delay * LATENCY_MICROS / 2);
        net.crash(3);
        let (_, millis) = net.await_leader(5);
        assert!(millis <= 100, "{millis} ms after {delay}");
    }
}

#[test]
fn a_stopping_leader_names_no_successor_if_an_older_release_would_compete() {
    let mut net = net_with_leader(&[2, 2, 0]);
    net.legacy_nodes.insert(3);
    net.start_node(3, 3, 2, 3);
    net.advance(MICROS_PER_SECOND);
    // n3 runs an older release, so it can neither take over nor learn who takes over. If n2 chose
    // n1 as its successor, n3 would still vote for itself and compete with n1. So n2 must not
    // choose a successor.
    net.handle_event(2, Event::TransferLeadership(None));
    net.advance(LATENCY_MICROS * 10);
    let is_failure = |note: &Note| *note == Note::TransferFailed { to: None };
    assert!(net.notes.iter().any(|(_, _, note)| is_failure(note)), "{:?}", net.recent_notes());
    net.crash(2);
    net.await_leader(1);
}
