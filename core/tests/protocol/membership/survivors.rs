//! Interrupts random membership changes, and lets a random set of nodes survive. Whenever the disks
//! of the survivors allow a leader, one must be established, and all surviving members must serve.

use super::{TestCluster, addresses};
use crate::network::{ConnectFault, MICROS_PER_SECOND, TestNetwork, n};
use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::types::{ChangeId, Incarnation, NodeId, Rng};
use zabkeeper_core::zab::{
    Addresses, AdminRequest, ChangeRequest, ChangeStep, Event, MemberKind, Membership, Note,
    TargetRole,
};

/// The number of runs, unless the variable `SEEDS` sets another one.
const DEFAULT_SEED_COUNT: u64 = 500;
/// Runs in which nodes with different logs disagree on whether the best candidate is a voter.
const REGRESSION_SEEDS: [u64; 2] = [2_852, 21_153];
/// The time within which the survivors must have a lasting leader, in microseconds.
const RECOVERY_TIMEOUT_MICROS: u64 = 40 * MICROS_PER_SECOND;
/// The time for which a leader must last, and within which all members must join it.
const STABLE_LEADERSHIP_MICROS: u64 = 4 * MICROS_PER_SECOND;

struct Scenario {
    net: TestNetwork,
    rng: Rng,
    initial_voters: u32,
    /// The membership with which each added node has joined.
    join_memberships: BTreeMap<u32, Arc<Membership>>,
    last_unique_id: u32,
}

impl Scenario {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let initial_voters = [1, 2, 3, 3, 3, 4, 5][rng.below(7) as usize];
        let mut net = TestCluster::new(initial_voters as usize).net;
        net.nodes_allowed_to_halt = (1..100).collect();
        Self { net, rng, initial_voters, join_memberships: BTreeMap::new(), last_unique_id: 100 }
    }

    fn next_unique_id(&mut self) -> u32 {
        self.last_unique_id += 1;
        self.last_unique_id
    }

    fn start_node(&mut self, id: u32) {
        if self.net.nodes.contains_key(&id) || self.net.halt_reasons.contains_key(&id) {
            return;
        }
        let seed = self.next_unique_id().into();
        match self.join_memberships.get(&id) {
            Some(membership) => self.net.join(id, membership, seed),
            None => self.net.start_node(id, self.initial_voters, 2, seed),
        }
    }

    /// Executes one event. Once a membership is committed, its addresses work, and its new nodes
    /// start.
    fn step(&mut self, until: u64) -> bool {
        let has_stepped = self.net.step(until);
        let Some(leader) = self.net.leader() else { return has_stepped };
        let membership = self.net.nodes[&leader].ensemble().committed().clone();
        for (node, member) in membership.members() {
            self.net.dead_addresses.retain(|address, _| !member.addresses.contains(address));
            if !self.net.disks.contains_key(&node.get()) {
                self.join_memberships.insert(node.get(), membership.clone());
                self.start_node(node.get());
            }
        }
        has_stepped
    }

    fn advance(&mut self, micros: u64) {
        let until = self.net.now_micros + micros;
        while self.step(until) {}
    }

    fn unused_addresses(&mut self) -> Addresses {
        let new = addresses(self.next_unique_id());
        let fault = [ConnectFault::Refusal, ConnectFault::Timeout][self.rng.below(2) as usize];
        self.net.dead_addresses.extend(new.iter().map(|(_, address)| (address.to_owned(), fault)));
        new
    }

    fn random_request(&mut self, membership: &Membership) -> AdminRequest {
        if let Some(running) = membership.changes().running() {
            return AdminRequest::Cancel(running.id);
        }
        let mut steps = Vec::new();
        for node in membership.members().keys().copied() {
            steps.push(match self.rng.below(8) {
                0 | 1 => ChangeStep::SetRole { node, role: TargetRole::Removed },
                2 => ChangeStep::SetRole { node, role: TargetRole::Learner },
                3 => ChangeStep::SetRole { node, role: TargetRole::Voter },
                4 => ChangeStep::SetAddresses { node, addresses: self.unused_addresses() },
                _ => continue,
            });
        }
        for _ in 0..self.rng.below(4) {
            let kind = if self.rng.below(4) == 0 { MemberKind::Learner } else { MemberKind::Voter };
            let directory = Incarnation::new(self.next_unique_id().into());
            steps.push(ChangeStep::Add { directory, addresses: self.unused_addresses(), kind });
        }
        let id = ChangeId::new(self.rng.next_u64());
        AdminRequest::Change(ChangeRequest { id, base: membership.version(), steps })
    }

    /// Begins a change, and stops a few events after its first or second entry was proposed.
    fn interrupt_change(&mut self) {
        for id in self.node_ids() {
            match self.rng.below(10) {
                0 => self.net.kill(id),
                1..8 => self.start_node(id),
                _ => {}
            }
        }
        self.advance(MICROS_PER_SECOND);
        let Some(leader) = self.net.leader() else { return };
        let membership = self.net.nodes[&leader].ensemble().committed().clone();
        let request = self.random_request(&membership);
        self.net.handle_event(leader, Event::Administer(request));
        let until = self.net.now_micros + MICROS_PER_SECOND;
        if self.rng.below(3) > 0 {
            self.net.notes.clear();
            let is_proposal =
                |(_, _, note): &(_, _, Note)| matches!(note, Note::MembershipProposed(_));
            while !self.net.notes.iter().any(is_proposal) && self.step(until) {}
        }
        let max_events = [1, 6, 25, 80][self.rng.below(4) as usize];
        for _ in 0..self.rng.below(max_events) {
            self.step(until);
        }
        if self.rng.below(3) > 0 {
            self.net.kill(leader);
        }
    }

    fn node_ids(&self) -> Vec<u32> {
        self.net.disks.keys().copied().collect()
    }

    fn choose_survivors(&mut self) {
        for id in self.node_ids() {
            let roll = self.rng.below(10);
            if roll < 6 {
                self.net.kill(id);
            }
            if roll >= 3 {
                self.start_node(id);
            }
        }
    }

    /// True if a running voter has a quorum among the running nodes with no longer history.
    fn can_elect_leader(&self) -> bool {
        let TestNetwork { nodes, disks, .. } = &self.net;
        let history = |id: u32| (disks[&id].current, disks[&id].log.last().txid);
        nodes.iter().any(|(id, node)| {
            let supports = |other: NodeId| {
                nodes.contains_key(&other.get()) && history(other.get()) <= history(*id)
            };
            node.ensemble().is_voter(n(*id)) && node.ensemble().is_quorum(supports)
        })
    }

    /// Waits for a lasting leader. Returns `None` if the survivors cannot have one.
    fn await_leader(&mut self) -> Result<Option<u32>, String> {
        let started_at = self.net.now_micros;
        let mut leaderless_at = started_at;
        while self.net.now_micros < started_at + RECOVERY_TIMEOUT_MICROS {
            self.advance(MICROS_PER_SECOND / 10);
            match self.net.leader() {
                Some(leader) if self.net.now_micros > leaderless_at + STABLE_LEADERSHIP_MICROS => {
                    return Ok(Some(leader));
                }
                Some(_) => {}
                None if self.net.now_micros > started_at + 2 * MICROS_PER_SECOND
                    && !self.can_elect_leader() =>
                {
                    return Ok(None);
                }
                None => leaderless_at = self.net.now_micros,
            }
        }
        Err("no leader, although the disks allow one".to_owned())
    }

    /// Returns true if the survivors have elected a leader, and false if they cannot.
    fn run(&mut self) -> Result<bool, String> {
        for _ in 0..=self.rng.below(4) {
            self.interrupt_change();
        }
        self.choose_survivors();
        let Some(leader) = self.await_leader()? else { return Ok(false) };
        for node in self.net.nodes[&leader].ensemble().committed().members().keys() {
            if let Some(reason) = self.net.halt_reasons.get(&node.get()) {
                return Err(format!("the member {node} has halted: {reason}"));
            }
            if self.net.nodes.get(&node.get()).is_some_and(|member| !member.is_serving()) {
                return Err(format!("the member {node} does not serve"));
            }
        }
        Ok(true)
    }

    fn describe_nodes(&self) -> String {
        let voters = |membership: &Arc<Membership>| {
            (membership.version(), Vec::from_iter(membership.voters()))
        };
        let lines = self.net.nodes.iter().map(|(id, node)| {
            let ensemble = node.ensemble();
            let status = node.status();
            let committed = voters(ensemble.committed());
            let pending = ensemble.pending().map(voters);
            let role = status.role;
            let epoch = status.current;
            let last = status.last;
            format!("n{id}: {role:?} in {epoch} at {last}, {committed:?}, pending {pending:?}\n")
        });
        lines.collect()
    }
}

#[test]
#[ignore = "needs time"]
fn survivors_elect_a_leader_whenever_their_disks_allow_it() {
    let seeds = std::env::var("SEEDS").map_or(DEFAULT_SEED_COUNT, |seeds| seeds.parse().unwrap());
    let first = std::env::var("FIRST_SEED").map_or(0, |seed| seed.parse().unwrap());
    let mut elections = 0;
    for seed in (first..first + seeds).chain(REGRESSION_SEEDS) {
        let mut scenario = Scenario::new(seed);
        match scenario.run() {
            Ok(has_leader) => elections += u64::from(has_leader),
            Err(reason) => panic!("seed {seed}: {reason}\n{}", scenario.describe_nodes()),
        }
    }
    assert!(elections > seeds / 3, "only {elections} of {seeds} runs had enough survivors");
}
