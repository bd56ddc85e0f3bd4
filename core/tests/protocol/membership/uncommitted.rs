//! A majority elects a leader although one of its nodes has an uncommitted membership entry.

use super::{TestCluster, add_step, addresses, remove_step};
use crate::network::{ConnectFault, LATENCY_MICROS, MICROS_PER_SECOND, n};
use zabkeeper_core::types::Incarnation;
use zabkeeper_core::zab::{
    Addresses, AdminRequest, ChangeStep, MemberKind, Note, ReplicaEvent, TargetRole,
};

impl TestCluster {
    /// Lets the leader log a change and crash before another node has the entry. The other nodes
    /// then elect a new leader.
    fn log_change_and_crash_leader(&mut self, steps: Vec<ChangeStep>) {
        let leader = self.leader();
        self.begin_change(steps);
        self.net.kill(leader);
        self.net.await_leader(5);
        self.net.advance(MICROS_PER_SECOND);
        assert!(self.net.nodes[&self.leader()].ensemble().pending().is_none());
    }

    fn restart_initial_voter(&mut self, id: u32) {
        self.last_seed += 1;
        self.net.start_node(id, 3, 2, self.last_seed);
    }

    fn make_unreachable(&mut self, addresses: &Addresses, fault: ConnectFault) {
        self.net
            .dead_addresses
            .extend(addresses.iter().map(|(_, address)| (address.to_owned(), fault)));
    }

    /// Asserts that all running nodes serve within two seconds.
    fn assert_all_serve(&mut self) {
        self.net.advance(2 * MICROS_PER_SECOND);
        assert!(
            self.net.nodes.values().all(|node| node.is_serving()),
            "{:?}",
            self.net.recent_notes()
        );
        self.assert_commits_write();
    }
}

/// Returns the voters 1, 3 and 4, of which n4 leads. n3 is down, and its log gives the id n4 to
/// another node.
fn cluster_with_reused_id() -> TestCluster {
    let mut cluster = TestCluster::new(3);
    cluster.make_unreachable(&addresses(9), ConnectFault::Refusal);
    cluster.log_change_and_crash_leader(vec![add_step(9, MemberKind::Voter)]);
    cluster.net.nodes_allowed_to_halt.insert(2);
    cluster.begin_change(vec![remove_step(2), add_step(4, MemberKind::Voter)]);
    cluster.net.advance(LATENCY_MICROS * 10);
    cluster.start_node(4);
    cluster.await_change();
    cluster.net.advance(5 * MICROS_PER_SECOND);
    assert_eq!((cluster.voters(), cluster.leader()), (vec![1, 3, 4], 4));
    cluster
}

#[test]
fn node_follows_leader_with_reused_id() {
    let mut cluster = cluster_with_reused_id();
    cluster.restart_initial_voter(3);
    cluster.assert_all_serve();
    assert_eq!(cluster.leader(), 4);
}

#[test]
fn node_elects_voter_with_reused_id() {
    let mut cluster = cluster_with_reused_id();
    cluster.net.kill(1);
    cluster.net.advance(5 * MICROS_PER_SECOND);
    cluster.restart_initial_voter(3);
    cluster.assert_all_serve();
    let is_rejection = |note: &Note| matches!(note, Note::WrongDisk { .. });
    assert!(!cluster.net.notes.iter().any(|(_, _, note)| is_rejection(note)));
}

#[test]
fn voter_stays_reachable_after_uncommitted_address_change() {
    for fault in [ConnectFault::Refusal, ConnectFault::Timeout] {
        let mut cluster = TestCluster::new(3);
        cluster.make_unreachable(&addresses(9), fault);
        cluster.log_change_and_crash_leader(vec![ChangeStep::SetAddresses {
            node: n(2),
            addresses: addresses(9),
        }]);
        cluster.net.kill(1);
        cluster.restart_initial_voter(3);
        cluster.assert_all_serve();
    }
}

#[test]
fn voter_stays_reachable_after_uncommitted_replacement() {
    let mut cluster = TestCluster::new(3);
    cluster.net.dead_addresses.insert(String::new(), ConnectFault::Refusal);
    let directory = Incarnation::new(9);
    let kind = MemberKind::Voter;
    cluster.log_change_and_crash_leader(vec![
        remove_step(2),
        ChangeStep::Add { directory, addresses: addresses(2), kind },
    ]);
    cluster.net.kill(1);
    cluster.restart_initial_voter(3);
    cluster.assert_all_serve();
}

#[test]
fn node_stays_reachable_after_own_uncommitted_address_change() {
    let mut cluster = TestCluster::new(3);
    cluster.make_unreachable(&addresses(9), ConnectFault::Timeout);
    cluster.log_change_and_crash_leader(vec![ChangeStep::SetAddresses {
        node: n(3),
        addresses: addresses(9),
    }]);
    cluster.net.kill(1);
    cluster.net.advance(5 * MICROS_PER_SECOND);
    cluster.restart_initial_voter(3);
    cluster.assert_all_serve();
}

#[test]
fn a_voter_that_has_moved_is_found_through_an_uncommitted_entry() {
    let mut cluster = TestCluster::new(3);
    cluster.log_change_and_crash_leader(vec![ChangeStep::SetAddresses {
        node: n(1),
        addresses: addresses(9),
    }]);
    cluster.make_unreachable(&addresses(1), ConnectFault::Timeout);
    cluster.net.kill(2);
    cluster.restart_initial_voter(3);
    cluster.assert_all_serve();
}

#[test]
fn a_node_learns_of_a_voter_that_the_pending_membership_removes() {
    let mut cluster = TestCluster::new(3);
    cluster.net.kill(1);
    cluster.net.nodes_allowed_to_halt.extend([2, 4]);
    cluster.begin_change(vec![
        remove_step(2),
        add_step(4, MemberKind::Voter),
        add_step(5, MemberKind::Learner),
    ]);
    cluster.net.advance(LATENCY_MICROS * 10);
    cluster.start_node(4);
    cluster.start_node(5);
    cluster.await_change();
    cluster.submit_admin(AdminRequest::MoveLeader(Some(n(4))));
    cluster.net.advance(5 * MICROS_PER_SECOND);
    // n5 replaces the leader n4. Both have the entry that does so, but n3 fails before it has
    // acknowledged that entry.
    cluster.begin_change(vec![
        remove_step(4),
        ChangeStep::SetRole { node: n(5), role: TargetRole::Voter },
    ]);
    let until = cluster.net.now_micros + MICROS_PER_SECOND;
    while cluster.net.nodes[&4].ensemble().latest().is_voter(n(4)) {
        assert!(
            cluster.net.step(until),
            "the change does not continue: {:?}",
            cluster.net.recent_notes()
        );
    }
    cluster.net.kill(3);
    cluster.net.advance(LATENCY_MICROS * 10);
    cluster.net.handle_event(4, ReplicaEvent::Propose(vec![b"only n4 has this".as_slice().into()]));
    cluster.net.conns.clear();
    cluster.net.advance(5 * MICROS_PER_SECOND);
    // n1 knows neither n4 nor n5. n4 has the longest log, and is not in the newest membership.
    cluster.restart_initial_voter(1);
    cluster.net.await_leader(10);
    cluster.net.advance(5 * MICROS_PER_SECOND);
    assert_eq!(cluster.voters(), [1, 3, 5]);
    cluster.assert_commits_write();
}

#[test]
fn uncommitted_promotion_does_not_make_learner_a_candidate() {
    let mut cluster = TestCluster::new(3);
    cluster.begin_change(vec![add_step(4, MemberKind::Learner)]);
    cluster.await_change();
    cluster.start_node(4);
    cluster.net.advance(MICROS_PER_SECOND);
    cluster.begin_change(vec![ChangeStep::SetRole { node: n(4), role: TargetRole::Voter }]);
    let until = cluster.net.now_micros + MICROS_PER_SECOND;
    while !cluster.net.nodes[&3].ensemble().is_voter(n(4)) {
        assert!(
            cluster.net.step(until),
            "the change does not continue: {:?}",
            cluster.net.recent_notes()
        );
    }
    cluster.net.kill(3);
    cluster.net.await_leader(5);
    // Without n1, the new leader cannot repeat the promotion.
    cluster.net.kill(1);
    // n2 is elected but gets no quorum, so it asks not to be elected again.
    cluster
        .net
        .blocked_tcp
        .extend([((2, 3), ConnectFault::Refusal), ((3, 2), ConnectFault::Refusal)]);
    cluster.restart_initial_voter(3);
    cluster.net.advance(10 * MICROS_PER_SECOND);
    cluster.net.blocked_tcp.clear();
    cluster.net.await_leader(10);
}
