//! Membership changes with several nodes.

mod removed_leader;
mod survivors;
mod uncommitted;

use crate::network::{LATENCY_MICROS, MICROS_PER_SECOND, Packet, TestNetwork, initial_history, n};
use std::assert_matches;
use std::collections::BTreeSet;
use std::sync::Arc;
use zabkeeper_core::types::{
    ChangeId, Epoch, Incarnation, Instant, NodeId, RequestId, Txid, Version,
};
use zabkeeper_core::zab::{
    Addresses, AdminRequest, ChangeError, ChangeRequest, ChangeStage, ChangeStatus, ChangeStep,
    Event, HaltReason, JournalState, LogBase, Member, MemberKind, Membership, Message, Position,
    ReplicaEvent, Submission, TargetRole,
};

fn addresses(id: u32) -> Addresses {
    Member::initial(format!("host{id}:1"), format!("host{id}:2")).addresses
}

fn add_step(id: u32, kind: MemberKind) -> ChangeStep {
    let directory = Incarnation::new(u64::from(id));
    ChangeStep::Add { directory, addresses: addresses(id), kind }
}

fn remove_step(id: u32) -> ChangeStep {
    ChangeStep::SetRole { node: n(id), role: TargetRole::Removed }
}

fn change_status(net: &TestNetwork, leader: u32) -> Option<ChangeStatus> {
    net.nodes[&leader].status().membership.changes().status.clone()
}

/// An ensemble with helper functions that change its membership.
struct TestCluster {
    net: TestNetwork,
    last_change_id: u64,
    last_seed: u64,
}

impl TestCluster {
    fn new(voters: usize) -> Self {
        let mut net = TestNetwork::new(&vec![2; voters]);
        net.await_leader(1);
        net.advance(MICROS_PER_SECOND);
        let mut cluster = Self { net, last_change_id: 0, last_seed: 100 };
        cluster.submit_admin(AdminRequest::RaiseLevel(Version::new(3)));
        cluster.net.advance(MICROS_PER_SECOND);
        cluster
    }

    fn leader(&self) -> u32 {
        self.net.leader().expect("there is a leader")
    }

    fn check_admin(&self, request: &AdminRequest) -> Result<(), ChangeError> {
        self.net.nodes[&self.leader()].check_admin(request)
    }

    fn submit_admin(&mut self, request: AdminRequest) {
        assert_eq!(self.check_admin(&request), Ok(()), "{request:?}");
        self.net.handle_event(self.leader(), Event::Administer(request));
    }

    fn membership(&self) -> Arc<Membership> {
        self.net.nodes[&self.leader()].ensemble().committed().clone()
    }

    fn change_request(&mut self, steps: Vec<ChangeStep>) -> AdminRequest {
        self.last_change_id += 1;
        let base = self.membership().version();
        AdminRequest::Change(ChangeRequest { id: ChangeId::new(self.last_change_id), base, steps })
    }

    fn begin_change(&mut self, steps: Vec<ChangeStep>) {
        let request = self.change_request(steps);
        self.submit_admin(request);
    }

    /// Starts a new member, or restarts an existing one.
    fn start_node(&mut self, id: u32) {
        self.start_node_from(self.leader(), id);
    }

    /// Like [`TestCluster::start_node`], with the members that the node `source` knows.
    fn start_node_from(&mut self, source: u32, id: u32) {
        self.last_seed += 1;
        let membership = self.net.nodes[&source].ensemble().committed().clone();
        self.net.join(id, &membership, self.last_seed);
    }

    fn is_changing(&self) -> bool {
        self.net.leader().is_none_or(|leader| change_status(&self.net, leader).is_some())
    }

    fn await_change(&mut self) {
        let until = self.net.now_micros + 20 * MICROS_PER_SECOND;
        while self.is_changing() {
            assert!(self.net.step(until), "the change does not end: {:?}", self.net.recent_notes());
        }
    }

    fn voters(&self) -> Vec<u32> {
        self.membership().voters().map(NodeId::get).collect()
    }

    fn submit_write(&mut self) {
        let write = Submission {
            ticket: RequestId::new(1),
            body: b"a".as_slice().into(),
            deadline: Instant::from_micros(u64::MAX),
            grows: false,
        };
        self.net.handle_event(self.leader(), ReplicaEvent::Submit(vec![write]));
    }

    fn assert_commits_write(&mut self) {
        let before = self.net.nodes[&self.leader()].status().committed;
        self.submit_write();
        self.net.advance(MICROS_PER_SECOND);
        assert!(self.net.nodes[&self.leader()].status().committed > before, "it is committed");
    }

    fn nodes_halted_as_removed(&self) -> BTreeSet<u32> {
        let removed =
            self.net.halt_reasons.iter().filter(|(_, reason)| **reason == HaltReason::NotMember);
        removed.map(|(id, _)| *id).collect()
    }
}

/// A running ensemble, whose learners have the ids after those of the voters.
pub(crate) fn ensemble_with_learners(voters: u32, learners: u32) -> TestNetwork {
    let mut cluster = TestCluster::new(voters as usize);
    for id in voters + 1..=voters + learners {
        cluster.begin_change(vec![add_step(id, MemberKind::Learner)]);
        cluster.await_change();
        cluster.start_node(id);
    }
    cluster.net.advance(MICROS_PER_SECOND);
    cluster.net
}

#[test]
fn a_new_node_votes_once_it_has_the_log() {
    let mut cluster = TestCluster::new(3);
    cluster.begin_change(vec![add_step(4, MemberKind::Voter)]);
    cluster.net.advance(MICROS_PER_SECOND);
    assert_eq!(cluster.voters(), [1, 2, 3], "the new node is not there yet");
    assert_eq!(cluster.membership().members()[&n(4)].kind, MemberKind::Learner);
    let status = change_status(&cluster.net, cluster.leader()).expect("it is under way");
    assert_eq!(status.waiting_for, [n(4)]);
    cluster.start_node(4);
    cluster.await_change();
    assert_eq!(cluster.voters(), [1, 2, 3, 4]);
    cluster.assert_commits_write();
}

#[test]
fn a_learner_waits_for_its_own_disk_only_beside_a_sole_voter() {
    for (voters, waits) in [(1, true), (2, false), (3, false)] {
        let mut cluster = TestCluster::new(voters);
        let learner = voters as u32 + 1;
        cluster.begin_change(vec![add_step(learner, MemberKind::Learner)]);
        cluster.net.advance(MICROS_PER_SECOND);
        cluster.start_node(learner);
        cluster.net.advance(2 * MICROS_PER_SECOND);

        cluster.submit_write();
        let written = cluster.net.nodes[&cluster.leader()].status().last;
        let net = &mut cluster.net;
        let until = net.now_micros + MICROS_PER_SECOND;
        while net.nodes[&learner].status().committed < written {
            net.packets
                .retain(|_, packet| !matches!(packet, Packet::Persisted(id, _) if *id == learner));
            assert!(net.step(until), "the learner gets no commit");
        }
        assert_eq!(net.nodes[&learner].applied().txid < written, waits, "{voters} voters");
    }
}

#[test]
fn a_change_waits_until_the_future_voters_are_reachable() {
    let mut cluster = TestCluster::new(3);
    let leader = cluster.leader();
    let report = |cluster: &mut TestCluster, version: Txid, nodes: &[u32]| {
        let node = cluster.net.nodes.get_mut(&leader).unwrap();
        node.report_reachable(version, nodes.iter().copied().map(n));
        cluster.net.advance(2 * MICROS_PER_SECOND);
        change_status(&cluster.net, leader).map(|status| status.waiting_for)
    };
    let before = cluster.membership().version();
    report(&mut cluster, before, &[1, 2, 3, 4]);
    cluster.begin_change(vec![add_step(4, MemberKind::Voter)]);
    cluster.net.advance(MICROS_PER_SECOND);
    cluster.start_node(4);
    let version = cluster.membership().version();
    assert_eq!(report(&mut cluster, before, &[1, 2, 3, 4]), Some(vec![n(4)]), "other addresses");
    assert_eq!(report(&mut cluster, version, &[1, 2, 3]), Some(vec![n(4)]));
    assert_eq!(report(&mut cluster, version, &[1, 4]), Some(vec![n(2), n(3)]), "no quorum");
    assert_eq!(report(&mut cluster, version, &[1, 2, 4]), None);
    assert_eq!(cluster.voters(), [1, 2, 3, 4]);
}

#[test]
fn a_learner_gets_the_log_and_changes_no_quorum() {
    let mut cluster = TestCluster::new(2);
    cluster.begin_change(vec![add_step(3, MemberKind::Learner)]);
    cluster.await_change();
    cluster.start_node(3);
    cluster.net.advance(5 * MICROS_PER_SECOND);
    cluster.assert_commits_write();
    let committed = cluster.net.nodes[&cluster.leader()].status().committed;
    assert_eq!(cluster.net.nodes[&3].status().committed, committed);
    let other = 3 - cluster.leader();
    cluster.net.crash(other);
    cluster.net.advance(5 * MICROS_PER_SECOND);
    assert_eq!(cluster.net.leader(), None, "the learner replaces no voter");
    assert!(!cluster.net.nodes[&3].is_established());
}

#[test]
fn replaced_node_halts_when_it_restarts() {
    for dead in 1..=3 {
        let mut cluster = TestCluster::new(3);
        cluster.net.crash(dead);
        cluster.net.await_leader(5);
        cluster.net.advance(MICROS_PER_SECOND);
        cluster.begin_change(vec![remove_step(dead), add_step(4, MemberKind::Voter)]);
        cluster.net.advance(LATENCY_MICROS * 10);
        cluster.start_node(4);
        cluster.await_change();
        let remaining = (1..=4).filter(|id| *id != dead).collect::<Vec<_>>();
        assert_eq!(cluster.voters(), remaining);
        cluster.net.nodes_allowed_to_halt.insert(dead);
        cluster.net.start_node(dead, 3, 2, 77);
        cluster.net.advance(20 * MICROS_PER_SECOND);
        assert_eq!(cluster.nodes_halted_as_removed(), [dead].into());
        cluster.assert_commits_write();
    }
}

/// Removes node 1 while it is down, after the nodes 4 to 6 were added.
fn five_voters_with_node_1_removed() -> TestCluster {
    let mut cluster = TestCluster::new(3);
    cluster.net.crash(1);
    cluster.net.await_leader(5);
    cluster.net.advance(MICROS_PER_SECOND);
    cluster.begin_change((4..=6).map(|id| add_step(id, MemberKind::Voter)).collect());
    cluster.net.advance(LATENCY_MICROS * 10);
    (4..=6).for_each(|id| cluster.start_node(id));
    cluster.await_change();
    cluster.begin_change(vec![remove_step(1)]);
    cluster.await_change();
    cluster.net.advance(MICROS_PER_SECOND);
    cluster.net.nodes_allowed_to_halt.insert(1);
    cluster
}

#[test]
fn a_removed_node_halts_only_if_the_present_voters_confirm() {
    let mut cluster = five_voters_with_node_1_removed();
    (4..=6).for_each(|id| cluster.net.crash(id));
    cluster.net.start_node(1, 3, 2, 77);
    cluster.net.advance(20 * MICROS_PER_SECOND);
    assert_eq!(
        cluster.nodes_halted_as_removed(),
        [].into(),
        "2 and 3 are a majority of the old voters only"
    );
    cluster.start_node_from(2, 4);
    cluster.net.advance(20 * MICROS_PER_SECOND);
    assert_eq!(cluster.nodes_halted_as_removed(), [1].into());
}

#[test]
fn a_removed_node_halts_although_its_old_majority_is_gone() {
    let mut cluster = five_voters_with_node_1_removed();
    cluster.net.crash(2);
    cluster.net.start_node(1, 3, 2, 77);
    cluster.net.advance(20 * MICROS_PER_SECOND);
    assert_eq!(cluster.nodes_halted_as_removed(), [1].into());
}

#[test]
fn a_removed_node_halts_although_it_lost_its_disk() {
    let mut cluster = five_voters_with_node_1_removed();
    let (membership, _) = initial_history(3, 1);
    cluster.net.disks.insert(1, JournalState::new(LogBase { at: Position::ZERO, membership }));
    cluster.net.start_node(1, 3, 1, 77);
    cluster.net.advance(20 * MICROS_PER_SECOND);
    assert_eq!(cluster.nodes_halted_as_removed(), [1].into());
}

#[test]
fn removed_leader_transfers_leadership_and_halts() {
    let mut cluster = TestCluster::new(3);
    let leader = cluster.leader();
    cluster.net.nodes_allowed_to_halt.insert(leader);
    cluster.begin_change(vec![remove_step(leader)]);
    let until = cluster.net.now_micros + 20 * MICROS_PER_SECOND;
    while cluster.nodes_halted_as_removed().is_empty() {
        assert!(cluster.net.step(until), "it never leaves: {:?}", cluster.net.recent_notes());
    }
    assert_ne!(cluster.leader(), leader);
    assert!(!cluster.voters().contains(&leader));
    cluster.assert_commits_write();
}

#[test]
fn all_nodes_can_be_replaced_at_once() {
    let mut cluster = TestCluster::new(3);
    cluster.net.nodes_allowed_to_halt.extend([1, 2, 3]);
    cluster.begin_change(
        (1..=3).map(remove_step).chain((4..=6).map(|id| add_step(id, MemberKind::Voter))).collect(),
    );
    cluster.net.advance(LATENCY_MICROS * 10);
    (4..=6).for_each(|id| cluster.start_node(id));
    let until = cluster.net.now_micros + 30 * MICROS_PER_SECOND;
    while cluster.nodes_halted_as_removed().len() < 3 {
        assert!(cluster.net.step(until), "not all have left: {:?}", cluster.net.recent_notes());
    }
    assert_eq!(cluster.voters(), [4, 5, 6]);
    cluster.assert_commits_write();
    let membership = cluster.membership();
    (4..=6).for_each(|id| cluster.net.crash(id));
    (4..=6).for_each(|id| cluster.net.join(id, &membership, 200 + u64::from(id)));
    cluster.net.await_leader(5);
    cluster.net.advance(MICROS_PER_SECOND);
    cluster.assert_commits_write();
}

#[test]
fn one_removed_node_that_knows_the_commit_suffices_for_an_election() {
    for survivor in 1..=3 {
        let mut cluster = TestCluster::new(3);
        let removed = (1..=3).map(remove_step);
        let added = (4..=6).map(|id| add_step(id, MemberKind::Voter));
        cluster.begin_change(removed.chain(added).collect());
        cluster.net.advance(LATENCY_MICROS * 10);
        (4..=6).for_each(|id| cluster.start_node(id));
        let until = cluster.net.now_micros + 30 * MICROS_PER_SECOND;
        let is_done = |cluster: &TestCluster, id: u32| {
            let ensemble = cluster.net.nodes[&id].ensemble();
            ensemble.pending().is_none() && !ensemble.committed().members().contains_key(&n(id))
        };
        // The new nodes have the new membership on disk, but do not learn that it is committed.
        while !(1..=3).all(|id| is_done(&cluster, id)) {
            assert!(
                cluster.net.step(until),
                "the change is not committed: {:?}",
                cluster.net.recent_notes()
            );
            if (1..=3).any(|id| is_done(&cluster, id)) {
                cluster.net.packets.retain(|_, packet| {
                    !matches!(
                        packet,
                        Packet::Message(_, 4.., Message::Commit { .. } | Message::Ping { .. })
                    )
                });
            }
        }
        assert!((4..=6).all(|id| cluster.net.nodes[&id].ensemble().pending().is_some()));
        (1..=3).filter(|id| *id != survivor).for_each(|id| cluster.net.crash(id));
        cluster.net.nodes_allowed_to_halt.insert(survivor);
        cluster.net.advance(LATENCY_MICROS);
        cluster.net.await_leader(20);
        cluster.assert_commits_write();
    }
}

#[test]
fn steady_reads_do_not_delay_a_change() {
    let mut cluster = TestCluster::new(3);
    let removed = if cluster.leader() == 1 { 2 } else { 1 };
    cluster.net.nodes_allowed_to_halt.insert(removed);
    cluster.begin_change(vec![remove_step(removed)]);
    for request_id in 0..500 {
        let read = vec![(RequestId::new(1_000 + request_id), Instant::from_micros(u64::MAX))];
        cluster.net.handle_event(cluster.leader(), ReplicaEvent::Read(read));
        cluster.net.advance(MICROS_PER_SECOND / 50);
    }
    assert!(!cluster.is_changing(), "{:?}", change_status(&cluster.net, cluster.leader()));
    assert!(!cluster.voters().contains(&removed));
}

#[test]
fn a_node_that_missed_its_promotion_finds_the_new_leader() {
    let mut cluster = TestCluster::new(1);
    cluster.begin_change(vec![add_step(2, MemberKind::Voter), add_step(3, MemberKind::Voter)]);
    cluster.net.advance(LATENCY_MICROS * 10);
    cluster.start_node(2);
    cluster.start_node(3);
    cluster.await_change();
    // The test later restarts n3 with this copy of its disk, which may still list n1 as the only
    // voter. But n1 is removed before that restart, so n3 must find the leader without the help of
    // n1.
    let stale_disk = cluster.net.disks[&3].clone();
    cluster.net.crash(3);
    cluster.net.nodes_allowed_to_halt.insert(1);
    cluster.begin_change(vec![remove_step(1), add_step(4, MemberKind::Voter)]);
    cluster.net.advance(LATENCY_MICROS * 10);
    cluster.start_node(4);
    cluster.await_change();
    cluster.net.advance(10 * MICROS_PER_SECOND);
    assert_eq!(cluster.voters(), [2, 3, 4]);
    cluster.net.disks.insert(3, stale_disk);
    cluster.start_node(3);
    cluster.net.advance(10 * MICROS_PER_SECOND);
    let committed = cluster.net.nodes[&cluster.leader()].status().committed;
    assert_eq!(cluster.net.nodes[&3].status().committed, committed);
}

#[test]
fn a_change_that_lost_its_leader_is_continued_by_the_next_one() {
    let mut continued_changes = 0;
    for delay in [0, 1, 2, 3, 4, 6, 10, 100, 10_000, 30_000, 60_000] {
        let mut cluster = TestCluster::new(3);
        let leader = cluster.leader();
        let before = cluster.membership().version();
        cluster.begin_change(vec![add_step(4, MemberKind::Voter), add_step(5, MemberKind::Voter)]);
        cluster.net.advance(LATENCY_MICROS * delay);
        let membership = cluster.membership();
        if membership.version() > before {
            cluster.net.join(4, &membership, 200);
            cluster.net.join(5, &membership, 201);
        }
        cluster.net.advance(LATENCY_MICROS * delay);
        cluster.net.crash(leader);
        cluster.net.await_leader(10);
        cluster.net.advance(10 * MICROS_PER_SECOND);
        if cluster.net.disks.contains_key(&4) {
            assert_eq!(cluster.voters(), [1, 2, 3, 4, 5], "after {delay}");
            continued_changes += 1;
        } else {
            assert_eq!(cluster.voters(), [1, 2, 3], "the new nodes never started");
        }
        cluster.assert_commits_write();
    }
    assert!(continued_changes > 0);
}

#[test]
fn invalid_changes_are_rejected() {
    let mut cluster = TestCluster::new(3);
    let refused = |cluster: &mut TestCluster, steps: Vec<ChangeStep>| {
        let request = cluster.change_request(steps);
        cluster.check_admin(&request).unwrap_err()
    };
    assert_eq!(refused(&mut cluster, vec![remove_step(7)]), ChangeError::Unknown(n(7)));
    assert_eq!(refused(&mut cluster, (1..=3).map(remove_step).collect()), ChangeError::NoVoter);
    assert_eq!(
        refused(&mut cluster, vec![add_step(2, MemberKind::Voter)]),
        ChangeError::Known(n(2))
    );
    assert_eq!(refused(&mut cluster, vec![]), ChangeError::NoEffect);
    let reused_address = ChangeStep::Add {
        directory: Incarnation::new(9),
        addresses: addresses(2),
        kind: MemberKind::Voter,
    };
    let error = refused(&mut cluster, vec![reused_address.clone()]);
    assert_matches!(error, ChangeError::DuplicateAddress(_));
    // A new node may use the address of a node that the same change removes.
    let request = cluster.change_request(vec![remove_step(2), reused_address]);
    assert_eq!(cluster.check_admin(&request), Ok(()));
    let stale_request = cluster.change_request(vec![remove_step(3)]);
    cluster.begin_change(vec![add_step(4, MemberKind::Learner)]);
    cluster.await_change();
    assert_matches!(cluster.check_admin(&stale_request), Err(ChangeError::Stale(_)));
    cluster.begin_change(vec![add_step(5, MemberKind::Voter)]);
    cluster.net.advance(MICROS_PER_SECOND);
    assert_matches!(refused(&mut cluster, vec![remove_step(3)]), ChangeError::Running(_));
}

#[test]
fn a_change_that_waits_for_a_node_can_be_cancelled() {
    let mut cluster = TestCluster::new(3);
    cluster.begin_change(vec![add_step(4, MemberKind::Voter), remove_step(1)]);
    cluster.net.advance(MICROS_PER_SECOND);
    let id = ChangeId::new(cluster.last_change_id);
    cluster.submit_admin(AdminRequest::Cancel(id));
    cluster.await_change();
    assert_eq!(cluster.voters(), [1, 2, 3]);
    assert_eq!(cluster.membership().members().len(), 3);
    assert_eq!(cluster.check_admin(&AdminRequest::Cancel(id)), Err(ChangeError::NotRunning(id)));
    // The cancelled change has used up id 4, so the next member gets id 5.
    cluster.begin_change(vec![add_step(5, MemberKind::Learner)]);
    cluster.await_change();
    assert!(cluster.membership().members().contains_key(&n(5)));
    cluster.assert_commits_write();
}

#[test]
fn addresses_can_be_set_while_another_change_waits() {
    let mut cluster = TestCluster::new(3);
    cluster.begin_change(vec![add_step(4, MemberKind::Voter)]);
    cluster.net.advance(MICROS_PER_SECOND);
    let waiting = ChangeId::new(cluster.last_change_id);
    let step = ChangeStep::SetAddresses { node: n(4), addresses: addresses(9) };
    let request = cluster.change_request(vec![step]);
    cluster.submit_admin(request.clone());
    assert_eq!(cluster.check_admin(&request), Ok(()), "it is repeated while it is being committed");
    let cancelled = cluster.check_admin(&AdminRequest::Cancel(waiting));
    assert_matches!(cancelled, Err(ChangeError::Stale(_)));
    cluster.net.advance(MICROS_PER_SECOND);
    assert_eq!(cluster.membership().members()[&n(4)].addresses, addresses(9));
    let status =
        change_status(&cluster.net, cluster.leader()).expect("the new node is not there yet");
    assert_eq!((status.id, status.waiting_for), (waiting, vec![n(4)]));
    cluster.start_node(4);
    cluster.await_change();
    assert_eq!(cluster.voters(), [1, 2, 3, 4]);
}

#[test]
fn the_start_of_another_change_does_not_complete_a_removal() {
    let mut cluster = TestCluster::new(3);
    let removed = cluster.leader() % 3 + 1;
    cluster.net.nodes_allowed_to_halt.insert(removed);
    cluster.begin_change(vec![remove_step(removed)]);
    let removal = ChangeId::new(cluster.last_change_id);
    let until = cluster.net.now_micros + 20 * MICROS_PER_SECOND;
    while cluster.voters().len() == 3 {
        assert!(
            cluster.net.step(until),
            "the removal is not committed: {:?}",
            cluster.net.recent_notes()
        );
    }
    cluster.begin_change(vec![add_step(4, MemberKind::Learner)]);
    let status =
        change_status(&cluster.net, cluster.leader()).expect("the removal is not recorded yet");
    assert_eq!((status.id, status.stage), (removal, ChangeStage::Activating));
    cluster.await_change();
    assert!(cluster.membership().members().contains_key(&n(4)));
}

#[test]
fn outdated_disk_copy_is_refused_after_membership_change() {
    let mut cluster = TestCluster::new(3);
    let follower = cluster.leader() % 3 + 1;
    let stale_disk = cluster.net.disks[&follower].clone();
    // The disk was copied before this restart of the follower. The log records the restart, so the
    // other nodes recognise the copy as outdated.
    cluster.net.crash(follower);
    cluster.net.start_node(follower, 3, 2, 500);
    cluster.net.advance(5 * MICROS_PER_SECOND);
    cluster.begin_change(vec![add_step(4, MemberKind::Learner)]);
    cluster.await_change();
    cluster.net.crash(follower);
    cluster.net.crash(cluster.leader());
    cluster.net.disks.insert(follower, stale_disk);
    cluster.net.nodes_allowed_to_halt.insert(follower);
    cluster.net.start_node(follower, 3, 2, 501);
    cluster.net.advance(5 * MICROS_PER_SECOND);
    assert_eq!(cluster.net.leader(), None, "only one node is left that has what was acknowledged");
}

#[test]
fn a_request_that_is_repeated_has_no_effect() {
    let mut cluster = TestCluster::new(3);
    let request = cluster.change_request(vec![add_step(4, MemberKind::Learner)]);
    for _ in 0..3 {
        cluster.submit_admin(request.clone());
        cluster.net.advance(MICROS_PER_SECOND);
    }
    assert_eq!(cluster.membership().members().len(), 4);
}

#[test]
fn leader_ignores_members_known_only_from_a_datagram() {
    let mut net = TestNetwork::new(&[2, 2, 2]);
    let membership = net.nodes[&1].ensemble().committed().clone();
    let mut members = membership.members().clone();
    members.insert(n(9), Member::initial("forged:1", "forged:2"));
    let version = Txid::first(Epoch::new(99));
    let forged = Arc::new(Membership::new(version, membership.cluster().unwrap(), members));
    (1..=3).for_each(|id| net.handle_event(id, Event::Redirected(forged.clone())));
    net.await_leader(5);
    net.advance(MICROS_PER_SECOND);
    let leader = &net.nodes[&net.leader().unwrap()];
    assert_eq!(leader.check_admin(&AdminRequest::RaiseLevel(Version::new(3))), Ok(()));
}

#[test]
fn a_lost_member_can_be_replaced_after_an_upgrade() {
    let mut net = TestNetwork::new(&[2, 2, 2]);
    net.await_leader(1);
    net.advance(MICROS_PER_SECOND);
    let leader = &net.nodes[&net.leader().unwrap()];
    let base = leader.ensemble().committed().version();
    let change = ChangeRequest { id: ChangeId::new(1), base, steps: vec![remove_step(1)] };
    let refused = leader.check_admin(&AdminRequest::Change(change));
    assert_eq!(refused, Err(ChangeError::Level(Version::FIRST)));
    net.crash(1);
    net.advance(MICROS_PER_SECOND);
    let leader = &net.nodes[&net.leader().unwrap()];
    assert_eq!(leader.check_admin(&AdminRequest::RaiseLevel(Version::new(3))), Ok(()));
}

#[test]
fn change_cannot_be_cancelled_while_its_last_entry_is_committing() {
    let mut cluster = TestCluster::new(3);
    cluster.begin_change(vec![ChangeStep::SetAddresses { node: n(1), addresses: addresses(9) }]);
    let id = ChangeId::new(cluster.last_change_id);
    assert_eq!(cluster.check_admin(&AdminRequest::Cancel(id)), Err(ChangeError::Committing(id)));
}

#[test]
fn cancellation_can_be_repeated_before_it_is_committed() {
    let mut cluster = TestCluster::new(3);
    cluster.begin_change(vec![add_step(4, MemberKind::Voter)]);
    cluster.net.advance(MICROS_PER_SECOND);
    let cancel = AdminRequest::Cancel(ChangeId::new(cluster.last_change_id));
    cluster.submit_admin(cancel.clone());
    assert_eq!(cluster.check_admin(&cancel), Ok(()));
}
