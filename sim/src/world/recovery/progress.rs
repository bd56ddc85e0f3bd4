//! Finds out how far the healthy nodes and the clients have recovered, and sends test requests.

use super::PROBE_TIMEOUT_MICROS;
use crate::check::quorum::voters;
use crate::clients::processes::PROBE_CLIENT_ID;
use crate::model::event::WorldEvent;
use crate::model::quiet_period::{QuietPeriod, RecoveryProbe};
use crate::plan::op::{OpKind, PlannedOp};
use crate::world::World;
use std::collections::BTreeSet;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::RoleStatus;
use zabkeeper_tree::api::RequestResult;

/// Identifies the test write of the client that may use any node. Every other test request goes to
/// one particular node.
const ANY_NODE_PROBE: RecoveryProbe = RecoveryProbe { node: NodeId::new(0), is_write: true };

impl World {
    /// The healthy nodes that are members of the ensemble. The others may
    /// still join it. Omits nodes that random cuts separate from the leader. Two quorums overlap, so
    /// a leader that works leaves at least one.
    fn healthy_members<'a>(
        &'a self,
        quiet: &'a QuietPeriod,
    ) -> impl Iterator<Item = NodeId> + Clone + 'a {
        let members = self.checks.log.membership().members();
        let healthy = quiet.healthy_nodes.iter().copied();
        healthy.filter(|node| members.contains_key(node) && !self.is_cut_from_leader(quiet, *node))
    }

    fn is_cut_from_leader(&self, quiet: &QuietPeriod, node: NodeId) -> bool {
        let Some((_, leader)) = self.checks.epochs.newest_leader() else { return false };
        quiet.has_random_cuts && (self.net.is_cut(leader, node) || self.net.is_cut(node, leader))
    }

    /// Reason why the healthy nodes do not all follow the same leader in the same epoch, or
    /// `None` if they do.
    pub(super) fn leaderless_reason(&self) -> Option<String> {
        let quiet = self.quiet_period.as_ref()?;
        let mut leaders = BTreeSet::new();
        for node in self.healthy_members(quiet) {
            let Some(process) = &self.host(node).process else {
                return Some(format!("{node} is not running"));
            };
            let epoch = process.status.current;
            match &process.status.role {
                RoleStatus::Leading { established: true } => leaders.insert((node, epoch)),
                // The leader may be a faulty node, because not every fault prevents a node from
                // leading.
                RoleStatus::Following { serving: true, leader } => leaders.insert((*leader, epoch)),
                role => return Some(format!("{node} is {role:?}")),
            };
        }
        (leaders.len() != 1).then(|| format!("the leaders are {leaders:?}"))
    }

    /// Reason why the healthy nodes have not recovered yet, or `None` if they have.
    pub(crate) fn unrecovered_reason(&self) -> Option<String> {
        let quiet = self.quiet_period.as_ref()?;
        if let Some(leaderless) = self.leaderless_reason() {
            return Some(leaderless);
        }
        let mut positions = BTreeSet::new();
        for process in
            self.healthy_members(quiet).filter_map(|node| self.host(node).process.as_ref())
        {
            let status = &process.status;
            positions.insert((status.committed, status.applied, status.digest));
            // Ignore calls of the client that may use any node. The client may have tried other
            // nodes first, so its call may have reached this node only a moment ago.
            let is_late = |call: &&Option<usize>| {
                call.is_none_or(|call| self.history.calls[call].op.client != PROBE_CLIENT_ID)
            };
            if let Some(call) = process.pending_requests.values().find(is_late) {
                return Some(format!("{} has not answered call {call:?}", status.node));
            }
        }
        if positions.len() != 1 {
            return Some(format!("the nodes stand at {positions:?}"));
        }
        let mut reached = quiet.healthy_nodes.clone();
        reached.retain(|node| !self.is_cut_from_leader(quiet, *node));
        if let Some(change) = self.describe_unfinished_change(&reached) {
            return Some(change);
        }
        if let Some(twin) = self.describe_running_twin(&reached) {
            return Some(twin);
        }
        let mut untested = self.healthy_members(quiet).flat_map(RecoveryProbe::write_and_read);
        let untested = untested.find(|probe| !self.probe_succeeded(*probe));
        let RecoveryProbe { node, is_write } = untested?;
        let kind = if is_write { "write" } else { "read" };
        Some(format!("no new {kind} through {node} succeeded"))
    }

    /// Describes a membership change that is still in progress although it waits only for nodes
    /// without faults. Also reports a leader that is no longer a voter.
    fn describe_unfinished_change(&self, healthy: &BTreeSet<NodeId>) -> Option<String> {
        let (_, leader) = self.checks.epochs.newest_leader()?;
        let mut voters = voters(self.checks.log.membership());
        if healthy.contains(&leader) && !voters.any(|node| node == leader) {
            return Some(format!("{leader} leads, though it is no voter any more"));
        }
        let status = &self.host(leader).process.as_ref()?.status;
        let change = status.membership.changes().status.as_ref()?;
        let waits_for_healthy = change.waiting_for.iter().all(|node| healthy.contains(node));
        waits_for_healthy.then(|| format!("the members are still changing: {change:?}"))
    }

    /// Reason why the production clients have not recovered yet, or `None` if they have.
    pub(super) fn unrecovered_clients_reason(&self) -> Option<String> {
        self.plan.options.clients.as_ref()?;
        if !self.probe_succeeded(ANY_NODE_PROBE) {
            return Some("no new write of a client that knows all nodes succeeded".to_string());
        }
        let waiting =
            self.clients.waiting_client().map(|client| format!("client {client} still waits"));
        waiting.or_else(|| self.clients.unreported_changes(&self.checks.log))
    }

    fn probe_succeeded(&self, probe: RecoveryProbe) -> bool {
        let quiet = self.quiet_period.as_ref();
        let call = quiet.and_then(|quiet| quiet.probes.get(&probe));
        call.and_then(|call| self.history.calls[*call].outcome.as_ref())
            .is_some_and(|(_, result)| matches!(result, RequestResult::Done { .. }))
    }

    /// Sends a write and a read through each healthy node, and repeats them until they
    /// succeed.
    pub(super) fn send_probe_calls(&mut self) {
        let Some(quiet) = &self.quiet_period else { return };
        let per_node = self.healthy_members(quiet).flat_map(RecoveryProbe::write_and_read);
        let any_node = self.plan.options.clients.as_ref().map(|_| ANY_NODE_PROBE);
        let probes: Vec<RecoveryProbe> = per_node.chain(any_node).collect();
        for probe in probes {
            let last_call = self.quiet_period.as_ref().and_then(|quiet| quiet.probes.get(&probe));
            let in_flight =
                last_call.is_some_and(|call| self.history.calls[*call].outcome.is_none());
            if in_flight || self.probe_succeeded(probe) {
                continue;
            }
            let RecoveryProbe { node, is_write } = probe;
            let call = self.history.add(PlannedOp {
                at: self.now,
                client: PROBE_CLIENT_ID + node.get(),
                node: node.get().max(1),
                kind: if is_write { OpKind::Set } else { OpKind::Get },
                key: 1,
                value_bytes: 0,
                timeout_micros: PROBE_TIMEOUT_MICROS,
            });
            self.queue.push(self.now, WorldEvent::StartCalls(vec![call]));
            if let Some(quiet) = &mut self.quiet_period {
                quiet.probes.insert(probe, call);
            }
        }
    }
}
