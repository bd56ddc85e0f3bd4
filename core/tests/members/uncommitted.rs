//! A majority elects a leader although one of its nodes has an uncommitted membership entry.

use super::net::{Fault, LATENCY, SECOND, n};
use super::{Ensemble, add, addresses, remove};
use zabkeeper_core::words::Incarnation;
use zabkeeper_core::zab::{
    Addresses, AdminRequest, ChangeStep, Event, MemberKind, Note, TargetRole,
};

impl Ensemble {
    /// Lets the leader log a change and crash before another node has the entry. The other nodes
    /// then elect a new leader.
    fn lose_change(&mut self, steps: Vec<ChangeStep>) {
        let leader = self.leader();
        self.change(steps);
        self.net.kill(leader);
        self.net.elects(5);
        self.net.pass(SECOND);
        assert!(self.net.nodes[&self.leader()].ensemble().pending().is_none());
    }

    fn restart_founder(&mut self, id: u32) {
        self.seeds += 1;
        self.net.start(id, 3, 2, self.seeds);
    }

    fn abandon(&mut self, addresses: &Addresses, fault: Fault) {
        self.net.unused.extend(addresses.iter().map(|(_, address)| (address.to_owned(), fault)));
    }

    /// Asserts that all running nodes serve within two seconds.
    fn assert_serves(&mut self) {
        self.net.pass(2 * SECOND);
        assert!(self.net.nodes.values().all(|node| node.is_serving()), "{:?}", self.net.tail());
        self.write();
    }
}

/// Returns the voters 1, 3 and 4, of which n4 leads. n3 is down, and its log gives the id n4 to
/// another node.
fn with_reused_id() -> Ensemble {
    let mut three = Ensemble::new(3);
    three.abandon(&addresses(9), Fault::Refusal);
    three.lose_change(vec![add(9, MemberKind::Voter)]);
    three.net.may_halt.insert(2);
    three.change(vec![remove(2), add(4, MemberKind::Voter)]);
    three.net.pass(LATENCY * 10);
    three.start(4);
    three.finish();
    three.net.pass(5 * SECOND);
    assert_eq!((three.voters(), three.leader()), (vec![1, 3, 4], 4));
    three
}

#[test]
fn a_node_follows_a_leader_whose_id_its_log_gives_to_another_node() {
    let mut three = with_reused_id();
    three.restart_founder(3);
    three.assert_serves();
    assert_eq!(three.leader(), 4);
}

#[test]
fn a_node_elects_a_voter_whose_id_its_log_gives_to_another_node() {
    let mut three = with_reused_id();
    three.net.kill(1);
    three.net.pass(5 * SECOND);
    three.restart_founder(3);
    three.assert_serves();
    let is_rejection = |note: &Note| matches!(note, Note::WrongDisk { .. });
    assert!(!three.net.notes.iter().any(|(_, _, note)| is_rejection(note)));
}

#[test]
fn a_lost_address_change_does_not_hide_a_voter() {
    for fault in [Fault::Refusal, Fault::Silence] {
        let mut three = Ensemble::new(3);
        three.abandon(&addresses(9), fault);
        three.lose_change(vec![ChangeStep::SetAddresses { node: n(2), addresses: addresses(9) }]);
        three.net.kill(1);
        three.restart_founder(3);
        three.assert_serves();
    }
}

#[test]
fn a_lost_replacement_does_not_hide_the_voter_whose_addresses_it_released() {
    let mut three = Ensemble::new(3);
    three.net.unused.insert(String::new(), Fault::Refusal);
    let (directory, kind) = (Incarnation::new(9), MemberKind::Voter);
    three
        .lose_change(vec![remove(2), ChangeStep::Add { directory, addresses: addresses(2), kind }]);
    three.net.kill(1);
    three.restart_founder(3);
    three.assert_serves();
}

#[test]
fn a_report_of_a_lost_address_change_does_not_hide_its_sender() {
    let mut three = Ensemble::new(3);
    three.abandon(&addresses(9), Fault::Silence);
    three.lose_change(vec![ChangeStep::SetAddresses { node: n(3), addresses: addresses(9) }]);
    three.net.kill(1);
    three.net.pass(5 * SECOND);
    three.restart_founder(3);
    three.assert_serves();
}

#[test]
fn a_voter_that_has_moved_is_found_through_an_uncommitted_entry() {
    let mut three = Ensemble::new(3);
    three.lose_change(vec![ChangeStep::SetAddresses { node: n(1), addresses: addresses(9) }]);
    three.abandon(&addresses(1), Fault::Silence);
    three.net.kill(2);
    three.restart_founder(3);
    three.assert_serves();
}

#[test]
fn a_node_learns_of_a_voter_that_the_pending_membership_removes() {
    let mut three = Ensemble::new(3);
    three.net.kill(1);
    three.net.may_halt.extend([2, 4]);
    three.change(vec![remove(2), add(4, MemberKind::Voter), add(5, MemberKind::Learner)]);
    three.net.pass(LATENCY * 10);
    three.start(4);
    three.start(5);
    three.finish();
    three.accept(AdminRequest::MoveLeader(Some(n(4))));
    three.net.pass(5 * SECOND);
    // n5 replaces the leader n4. Both have the entry that does so, but n3 fails before it has
    // acknowledged that entry.
    three.change(vec![remove(4), ChangeStep::SetRole { node: n(5), role: TargetRole::Voter }]);
    let until = three.net.now + SECOND;
    while three.net.nodes[&4].ensemble().latest().is_voter(n(4)) {
        assert!(three.net.step(until), "the change does not continue: {:?}", three.net.tail());
    }
    three.net.kill(3);
    three.net.pass(LATENCY * 10);
    three.net.event(4, Event::Propose(vec![b"only n4 has this".as_slice().into()]));
    three.net.conns.clear();
    three.net.pass(5 * SECOND);
    // n1 knows neither n4 nor n5. n4 has the longest log, and is not in the newest membership.
    three.restart_founder(1);
    three.net.elects(10);
    three.net.pass(5 * SECOND);
    assert_eq!(three.voters(), [1, 3, 5]);
    three.write();
}

#[test]
fn a_lost_promotion_does_not_make_a_learner_a_candidate() {
    let mut three = Ensemble::new(3);
    three.change(vec![add(4, MemberKind::Learner)]);
    three.finish();
    three.start(4);
    three.net.pass(SECOND);
    three.change(vec![ChangeStep::SetRole { node: n(4), role: TargetRole::Voter }]);
    let until = three.net.now + SECOND;
    while !three.net.nodes[&3].ensemble().is_voter(n(4)) {
        assert!(three.net.step(until), "the change does not continue: {:?}", three.net.tail());
    }
    three.net.kill(3);
    three.net.elects(5);
    // Without n1, the new leader cannot repeat the promotion.
    three.net.kill(1);
    // n2 is elected in vain, so it asks not to be elected again.
    three.net.no_tcp.extend([((2, 3), Fault::Refusal), ((3, 2), Fault::Refusal)]);
    three.restart_founder(3);
    three.net.pass(10 * SECOND);
    three.net.no_tcp.clear();
    three.net.elects(10);
}
