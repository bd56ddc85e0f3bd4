//! Membership changes with several nodes.

#[path = "../net/mod.rs"]
mod net;
mod removed_leader;
mod survivors;
mod uncommitted;

use net::{LATENCY, Net, Packet, SECOND, history, n};
use std::collections::BTreeSet;
use std::sync::Arc;
use zabkeeper_core::words::{ChangeId, Epoch, Incarnation, Instant, NodeId, Ticket, Txid, Version};
use zabkeeper_core::zab::{
    Addresses, AdminRequest, Base, ChangeError, ChangeRequest, ChangeStage, ChangeStatus,
    ChangeStep, Event, HaltReason, Image, Member, MemberKind, Membership, Message, Position,
    Submission, TargetRole,
};

fn addresses(id: u32) -> Addresses {
    Member::initial(format!("host{id}:1"), format!("host{id}:2")).addresses
}

fn add(id: u32, kind: MemberKind) -> ChangeStep {
    let directory = Incarnation::new(u64::from(id));
    ChangeStep::Add { directory, addresses: addresses(id), kind }
}

fn remove(id: u32) -> ChangeStep {
    ChangeStep::SetRole { node: n(id), role: TargetRole::Removed }
}

fn progress(net: &Net, leader: u32) -> Option<ChangeStatus> {
    net.nodes[&leader].status().membership.changes().status.clone()
}

/// An ensemble with helper functions that change its membership.
struct Ensemble {
    net: Net,
    changes: u64,
    seeds: u64,
}

impl Ensemble {
    fn new(voters: usize) -> Self {
        let mut net = Net::new(&vec![2; voters]);
        net.elects(1);
        net.pass(SECOND);
        let mut ensemble = Self { net, changes: 0, seeds: 100 };
        ensemble.accept(AdminRequest::RaiseLevel(Version::new(3)));
        ensemble.net.pass(SECOND);
        ensemble
    }

    fn leader(&self) -> u32 {
        self.net.leader().expect("there is a leader")
    }

    fn check(&self, request: &AdminRequest) -> Result<(), ChangeError> {
        self.net.nodes[&self.leader()].check_admin(request)
    }

    fn accept(&mut self, request: AdminRequest) {
        assert_eq!(self.check(&request), Ok(()), "{request:?}");
        self.net.event(self.leader(), Event::Administer(request));
    }

    fn members(&self) -> Arc<Membership> {
        self.net.nodes[&self.leader()].ensemble().committed().clone()
    }

    fn request(&mut self, steps: Vec<ChangeStep>) -> AdminRequest {
        self.changes += 1;
        let base = self.members().version();
        AdminRequest::Change(ChangeRequest { id: ChangeId::new(self.changes), base, steps })
    }

    fn change(&mut self, steps: Vec<ChangeStep>) {
        let request = self.request(steps);
        self.accept(request);
    }

    /// Starts a new member, or restarts an existing one.
    fn start(&mut self, id: u32) {
        self.start_from(self.leader(), id);
    }

    /// Like [`Ensemble::start`], with the members that the node `source` knows.
    fn start_from(&mut self, source: u32, id: u32) {
        self.seeds += 1;
        let known = self.net.nodes[&source].ensemble().committed().clone();
        self.net.join(id, &known, self.seeds);
    }

    fn is_changing(&self) -> bool {
        self.net.leader().is_none_or(|leader| progress(&self.net, leader).is_some())
    }

    fn finish(&mut self) {
        let until = self.net.now + 20 * SECOND;
        while self.is_changing() {
            assert!(self.net.step(until), "the change does not end: {:?}", self.net.tail());
        }
    }

    fn voters(&self) -> Vec<u32> {
        self.members().voters().map(NodeId::get).collect()
    }

    fn write(&mut self) {
        let before = self.net.nodes[&self.leader()].status().committed;
        let write = Submission {
            ticket: Ticket::new(1),
            body: b"a".as_slice().into(),
            deadline: Instant::from_micros(u64::MAX),
            grows: false,
        };
        self.net.event(self.leader(), Event::Submit(vec![write]));
        self.net.pass(SECOND);
        assert!(self.net.nodes[&self.leader()].status().committed > before, "it is committed");
    }

    fn dismissed(&self) -> BTreeSet<u32> {
        let removed = self.net.halted.iter().filter(|(_, why)| **why == HaltReason::NotMember);
        removed.map(|(id, _)| *id).collect()
    }
}

#[test]
fn a_new_node_votes_once_it_has_the_log() {
    let mut three = Ensemble::new(3);
    three.change(vec![add(4, MemberKind::Voter)]);
    three.net.pass(SECOND);
    assert_eq!(three.voters(), [1, 2, 3], "the new node is not there yet");
    assert_eq!(three.members().members()[&n(4)].kind, MemberKind::Learner);
    let status = progress(&three.net, three.leader()).expect("it is under way");
    assert_eq!(status.waiting_for, [n(4)]);
    three.start(4);
    three.finish();
    assert_eq!(three.voters(), [1, 2, 3, 4]);
    three.write();
}

#[test]
fn a_change_waits_until_the_future_voters_are_reachable() {
    let mut three = Ensemble::new(3);
    let leader = three.leader();
    let report = |three: &mut Ensemble, version: Txid, nodes: &[u32]| {
        let node = three.net.nodes.get_mut(&leader).unwrap();
        node.report_reachable(version, nodes.iter().copied().map(n));
        three.net.pass(2 * SECOND);
        progress(&three.net, leader).map(|status| status.waiting_for)
    };
    let before = three.members().version();
    report(&mut three, before, &[1, 2, 3, 4]);
    three.change(vec![add(4, MemberKind::Voter)]);
    three.net.pass(SECOND);
    three.start(4);
    let version = three.members().version();
    assert_eq!(report(&mut three, before, &[1, 2, 3, 4]), Some(vec![n(4)]), "other addresses");
    assert_eq!(report(&mut three, version, &[1, 2, 3]), Some(vec![n(4)]));
    assert_eq!(report(&mut three, version, &[1, 4]), Some(vec![n(2), n(3)]), "no quorum");
    assert_eq!(report(&mut three, version, &[1, 2, 4]), None);
    assert_eq!(three.voters(), [1, 2, 3, 4]);
}

#[test]
fn a_learner_gets_the_log_and_changes_no_quorum() {
    let mut two = Ensemble::new(2);
    two.change(vec![add(3, MemberKind::Learner)]);
    two.finish();
    two.start(3);
    two.net.pass(5 * SECOND);
    two.write();
    let committed = two.net.nodes[&two.leader()].status().committed;
    assert_eq!(two.net.nodes[&3].status().committed, committed);
    let other = 3 - two.leader();
    two.net.crash(other);
    two.net.pass(5 * SECOND);
    assert_eq!(two.net.leader(), None, "the learner replaces no voter");
    assert!(!two.net.nodes[&3].is_established());
}

#[test]
fn a_dead_node_is_replaced_and_finds_out_when_it_returns() {
    for dead in 1..=3 {
        let mut three = Ensemble::new(3);
        three.net.crash(dead);
        three.net.elects(5);
        three.net.pass(SECOND);
        three.change(vec![remove(dead), add(4, MemberKind::Voter)]);
        three.net.pass(LATENCY * 10);
        three.start(4);
        three.finish();
        let left = (1..=4).filter(|id| *id != dead).collect::<Vec<_>>();
        assert_eq!(three.voters(), left);
        three.net.may_halt.insert(dead);
        three.net.start(dead, 3, 2, 77);
        three.net.pass(20 * SECOND);
        assert_eq!(three.dismissed(), [dead].into());
        three.write();
    }
}

/// Removes node 1 while it is down, after the nodes 4 to 6 were added.
fn five_without_the_first() -> Ensemble {
    let mut five = Ensemble::new(3);
    five.net.crash(1);
    five.net.elects(5);
    five.net.pass(SECOND);
    five.change((4..=6).map(|id| add(id, MemberKind::Voter)).collect());
    five.net.pass(LATENCY * 10);
    (4..=6).for_each(|id| five.start(id));
    five.finish();
    five.change(vec![remove(1)]);
    five.finish();
    five.net.pass(SECOND);
    five.net.may_halt.insert(1);
    five
}

#[test]
fn a_removed_node_halts_only_if_the_present_voters_confirm() {
    let mut five = five_without_the_first();
    (4..=6).for_each(|id| five.net.crash(id));
    five.net.start(1, 3, 2, 77);
    five.net.pass(20 * SECOND);
    assert_eq!(five.dismissed(), [].into(), "2 and 3 are a majority of the old voters only");
    five.start_from(2, 4);
    five.net.pass(20 * SECOND);
    assert_eq!(five.dismissed(), [1].into());
}

#[test]
fn a_removed_node_halts_although_its_old_majority_is_gone() {
    let mut five = five_without_the_first();
    five.net.crash(2);
    five.net.start(1, 3, 2, 77);
    five.net.pass(20 * SECOND);
    assert_eq!(five.dismissed(), [1].into());
}

#[test]
fn a_removed_node_halts_although_it_lost_its_disk() {
    let mut five = five_without_the_first();
    let (membership, _) = history(3, 1);
    five.net.disks.insert(1, Image::new(Base { at: Position::ZERO, membership }));
    five.net.start(1, 3, 1, 77);
    five.net.pass(20 * SECOND);
    assert_eq!(five.dismissed(), [1].into());
}

#[test]
fn a_leader_that_is_removed_hands_over_and_leaves() {
    let mut three = Ensemble::new(3);
    let leader = three.leader();
    three.net.may_halt.insert(leader);
    three.change(vec![remove(leader)]);
    let until = three.net.now + 20 * SECOND;
    while three.dismissed().is_empty() {
        assert!(three.net.step(until), "it never leaves: {:?}", three.net.tail());
    }
    assert_ne!(three.leader(), leader);
    assert!(!three.voters().contains(&leader));
    three.write();
}

#[test]
fn all_nodes_can_be_replaced_at_once() {
    let mut three = Ensemble::new(3);
    three.net.may_halt.extend([1, 2, 3]);
    three.change((1..=3).map(remove).chain((4..=6).map(|id| add(id, MemberKind::Voter))).collect());
    three.net.pass(LATENCY * 10);
    (4..=6).for_each(|id| three.start(id));
    let until = three.net.now + 30 * SECOND;
    while three.dismissed().len() < 3 {
        assert!(three.net.step(until), "not all have left: {:?}", three.net.tail());
    }
    assert_eq!(three.voters(), [4, 5, 6]);
    three.write();
    let known = three.members();
    (4..=6).for_each(|id| three.net.crash(id));
    (4..=6).for_each(|id| three.net.join(id, &known, 200 + u64::from(id)));
    three.net.elects(5);
    three.net.pass(SECOND);
    three.write();
}

#[test]
fn one_removed_node_that_knows_the_commit_suffices_for_an_election() {
    for left in 1..=3 {
        let mut three = Ensemble::new(3);
        let removed = (1..=3).map(remove);
        let added = (4..=6).map(|id| add(id, MemberKind::Voter));
        three.change(removed.chain(added).collect());
        three.net.pass(LATENCY * 10);
        (4..=6).for_each(|id| three.start(id));
        let until = three.net.now + 30 * SECOND;
        let is_done = |three: &Ensemble, id: u32| {
            let ensemble = three.net.nodes[&id].ensemble();
            ensemble.pending().is_none() && !ensemble.committed().members().contains_key(&n(id))
        };
        // The new nodes have the new membership on disk, but do not learn that it is committed.
        while !(1..=3).all(|id| is_done(&three, id)) {
            assert!(three.net.step(until), "the change is not committed: {:?}", three.net.tail());
            if (1..=3).any(|id| is_done(&three, id)) {
                three.net.packets.retain(|_, packet| {
                    !matches!(
                        packet,
                        Packet::Message(_, 4.., Message::Commit { .. } | Message::Ping { .. })
                    )
                });
            }
        }
        assert!((4..=6).all(|id| three.net.nodes[&id].ensemble().pending().is_some()));
        (1..=3).filter(|id| *id != left).for_each(|id| three.net.crash(id));
        three.net.may_halt.insert(left);
        three.net.pass(LATENCY);
        three.net.elects(20);
        three.write();
    }
}

#[test]
fn steady_reads_do_not_delay_a_change() {
    let mut three = Ensemble::new(3);
    let removed = if three.leader() == 1 { 2 } else { 1 };
    three.net.may_halt.insert(removed);
    three.change(vec![remove(removed)]);
    for ticket in 0..500 {
        let read = vec![(Ticket::new(1_000 + ticket), Instant::from_micros(u64::MAX))];
        three.net.event(three.leader(), Event::Read(read));
        three.net.pass(SECOND / 50);
    }
    assert!(!three.is_changing(), "{:?}", progress(&three.net, three.leader()));
    assert!(!three.voters().contains(&removed));
}

#[test]
fn a_node_that_missed_its_promotion_finds_the_new_leader() {
    let mut one = Ensemble::new(1);
    one.change(vec![add(2, MemberKind::Voter), add(3, MemberKind::Voter)]);
    one.net.pass(LATENCY * 10);
    one.start(2);
    one.start(3);
    one.finish();
    // The test later restarts n3 with this copy of its disk, which may still list n1 as the only
    // voter. But n1 is removed before that restart, so n3 must find the leader without the help of
    // n1.
    let old = one.net.disks[&3].clone();
    one.net.crash(3);
    one.net.may_halt.insert(1);
    one.change(vec![remove(1), add(4, MemberKind::Voter)]);
    one.net.pass(LATENCY * 10);
    one.start(4);
    one.finish();
    one.net.pass(10 * SECOND);
    assert_eq!(one.voters(), [2, 3, 4]);
    one.net.disks.insert(3, old);
    one.start(3);
    one.net.pass(10 * SECOND);
    let committed = one.net.nodes[&one.leader()].status().committed;
    assert_eq!(one.net.nodes[&3].status().committed, committed);
}

#[test]
fn a_change_that_lost_its_leader_is_continued_by_the_next_one() {
    for delay in [0, 1, 2, 3, 4, 6, 10, 100, 10_000, 30_000, 60_000] {
        let mut three = Ensemble::new(3);
        let leader = three.leader();
        let before = three.members().version();
        three.change(vec![add(4, MemberKind::Voter), add(5, MemberKind::Voter)]);
        three.net.pass(LATENCY * delay);
        let known = three.members();
        if known.version() > before {
            three.net.join(4, &known, 200);
            three.net.join(5, &known, 201);
        }
        three.net.pass(LATENCY * delay);
        three.net.crash(leader);
        three.net.elects(10);
        three.net.pass(10 * SECOND);
        let changed = three.members().version() > before;
        assert!(!changed || three.voters() == [1, 2, 3, 4, 5] || !three.net.nodes.contains_key(&4));
        three.write();
    }
}

#[test]
fn what_makes_no_sense_is_refused() {
    let mut three = Ensemble::new(3);
    let refused = |three: &mut Ensemble, steps: Vec<ChangeStep>| {
        let request = three.request(steps);
        three.check(&request).unwrap_err()
    };
    assert_eq!(refused(&mut three, vec![remove(7)]), ChangeError::Unknown(n(7)));
    assert_eq!(refused(&mut three, (1..=3).map(remove).collect()), ChangeError::NoVoter);
    assert_eq!(refused(&mut three, vec![add(2, MemberKind::Voter)]), ChangeError::Known(n(2)));
    assert_eq!(refused(&mut three, vec![]), ChangeError::NoEffect);
    let taken = ChangeStep::Add {
        directory: Incarnation::new(9),
        addresses: addresses(2),
        kind: MemberKind::Voter,
    };
    let twice = refused(&mut three, vec![taken.clone()]);
    assert!(matches!(twice, ChangeError::DuplicateAddress(_)), "{twice:?}");
    // A new node may use the address of a node that the same change removes.
    let request = three.request(vec![remove(2), taken]);
    assert_eq!(three.check(&request), Ok(()));
    let old = three.request(vec![remove(3)]);
    three.change(vec![add(4, MemberKind::Learner)]);
    three.finish();
    assert!(matches!(three.check(&old), Err(ChangeError::Stale(_))));
    three.change(vec![add(5, MemberKind::Voter)]);
    three.net.pass(SECOND);
    assert!(matches!(refused(&mut three, vec![remove(3)]), ChangeError::Running(_)));
}

#[test]
fn a_change_that_waits_for_a_node_can_be_cancelled() {
    let mut three = Ensemble::new(3);
    three.change(vec![add(4, MemberKind::Voter), remove(1)]);
    three.net.pass(SECOND);
    let id = ChangeId::new(three.changes);
    three.accept(AdminRequest::Cancel(id));
    three.finish();
    assert_eq!(three.voters(), [1, 2, 3]);
    assert_eq!(three.members().members().len(), 3);
    assert_eq!(three.check(&AdminRequest::Cancel(id)), Err(ChangeError::NotRunning(id)));
    // The cancelled change has used up id 4, so the next member gets id 5.
    three.change(vec![add(5, MemberKind::Learner)]);
    three.finish();
    assert!(three.members().members().contains_key(&n(5)));
    three.write();
}

#[test]
fn addresses_can_be_set_while_another_change_waits() {
    let mut three = Ensemble::new(3);
    three.change(vec![add(4, MemberKind::Voter)]);
    three.net.pass(SECOND);
    let waiting = ChangeId::new(three.changes);
    let step = ChangeStep::SetAddresses { node: n(4), addresses: addresses(9) };
    let request = three.request(vec![step]);
    three.accept(request.clone());
    assert_eq!(three.check(&request), Ok(()), "it is repeated while it is being committed");
    let cancelled = three.check(&AdminRequest::Cancel(waiting));
    assert!(matches!(cancelled, Err(ChangeError::Stale(_))), "{cancelled:?}");
    three.net.pass(SECOND);
    assert_eq!(three.members().members()[&n(4)].addresses, addresses(9));
    let status = progress(&three.net, three.leader()).expect("the new node is not there yet");
    assert_eq!((status.id, status.waiting_for), (waiting, vec![n(4)]));
    three.start(4);
    three.finish();
    assert_eq!(three.voters(), [1, 2, 3, 4]);
}

#[test]
fn the_start_of_another_change_does_not_complete_a_removal() {
    let mut three = Ensemble::new(3);
    let removed = three.leader() % 3 + 1;
    three.net.may_halt.insert(removed);
    three.change(vec![remove(removed)]);
    let removal = ChangeId::new(three.changes);
    let until = three.net.now + 20 * SECOND;
    while three.voters().len() == 3 {
        assert!(three.net.step(until), "the removal is not committed: {:?}", three.net.tail());
    }
    three.change(vec![add(4, MemberKind::Learner)]);
    let status = progress(&three.net, three.leader()).expect("the removal is not recorded yet");
    assert_eq!((status.id, status.stage), (removal, ChangeStage::Activating));
    three.finish();
    assert!(three.members().members().contains_key(&n(4)));
}

#[test]
fn an_old_copy_of_a_disk_is_refused_after_a_change_too() {
    let mut three = Ensemble::new(3);
    let follower = three.leader() % 3 + 1;
    let old = three.net.disks[&follower].clone();
    // The disk was copied before this restart of the follower. The log records the restart, so the
    // other nodes recognise the copy as outdated.
    three.net.crash(follower);
    three.net.start(follower, 3, 2, 500);
    three.net.pass(5 * SECOND);
    three.change(vec![add(4, MemberKind::Learner)]);
    three.finish();
    three.net.crash(follower);
    three.net.crash(three.leader());
    three.net.disks.insert(follower, old);
    three.net.may_halt.insert(follower);
    three.net.start(follower, 3, 2, 501);
    three.net.pass(5 * SECOND);
    assert_eq!(three.net.leader(), None, "only one node is left that has what was acknowledged");
}

#[test]
fn a_request_that_is_repeated_has_no_effect() {
    let mut three = Ensemble::new(3);
    let request = three.request(vec![add(4, MemberKind::Learner)]);
    for _ in 0..3 {
        three.accept(request.clone());
        three.net.pass(SECOND);
    }
    assert_eq!(three.members().members().len(), 4);
}

#[test]
fn a_leader_ignores_members_that_only_a_datagram_names() {
    let mut net = Net::new(&[2, 2, 2]);
    let known = net.nodes[&1].ensemble().committed().clone();
    let mut members = known.members().clone();
    members.insert(n(9), Member::initial("forged:1", "forged:2"));
    let version = Txid::first(Epoch::new(99));
    let forged = Arc::new(Membership::new(version, known.cluster().unwrap(), members));
    (1..=3).for_each(|id| net.event(id, Event::Redirected(forged.clone())));
    net.elects(5);
    net.pass(SECOND);
    let leader = &net.nodes[&net.leader().unwrap()];
    assert_eq!(leader.check_admin(&AdminRequest::RaiseLevel(Version::new(3))), Ok(()));
}

#[test]
fn a_lost_member_can_be_replaced_after_an_upgrade() {
    let mut net = Net::new(&[2, 2, 2]);
    net.elects(1);
    net.pass(SECOND);
    let leader = &net.nodes[&net.leader().unwrap()];
    let base = leader.ensemble().committed().version();
    let change = ChangeRequest { id: ChangeId::new(1), base, steps: vec![remove(1)] };
    let refused = leader.check_admin(&AdminRequest::Change(change));
    assert_eq!(refused, Err(ChangeError::Level(Version::FIRST)));
    net.crash(1);
    net.pass(SECOND);
    let leader = &net.nodes[&net.leader().unwrap()];
    assert_eq!(leader.check_admin(&AdminRequest::RaiseLevel(Version::new(3))), Ok(()));
}
