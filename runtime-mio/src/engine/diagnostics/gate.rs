//! While a change of the voters is running, lets the future voters probe each other, and reports
//! the result to the core. The change waits for this report.

use crate::admin_client::connectivity::{ClusterView, Connectivity, ProbeVerdict, probe_all};
use crate::engine::replica::AnyReplica;
use crate::net::Connector;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::thread;
use zabkeeper_core::types::{Instant, Micros, NodeId, Txid};
use zabkeeper_core::zab::{Status, TargetRole};
use zabkeeper_tree::api::DiagnosticTarget;

/// Interval at which the leader checks whether more future voters can be probed.
const CHECK_INTERVAL: Micros = Micros::millis(50);
/// Pause between two rounds of probes among the same nodes.
const PROBE_ROUND_PAUSE: Micros = Micros::millis(1_000);

/// A new voter needs some time to notice that it was added. If it is still absent after this time,
/// the leader probes it, to tell the operator which of its addresses does not answer.
const ABSENCE_GRACE_PERIOD: Micros = Micros::millis(3_000);

/// The probes of a leader for its running change.
#[derive(Default)]
pub(super) struct MembershipChangeGate {
    connector: Connector,
    /// The nodes of the latest round.
    probed_group: ProbedGroup,
    probed_group_since: Instant,
    running_probe_round: Option<Receiver<Connectivity>>,
    next_check_at: Instant,
    next_round_at: Instant,
    /// The failed probes of the last complete round.
    pub(super) problems: Vec<String>,
}

#[derive(Default, PartialEq, Eq)]
struct ProbedGroup {
    membership_version: Txid,
    nodes: BTreeSet<NodeId>,
}

impl MembershipChangeGate {
    pub(super) fn new(connector: Connector) -> Self {
        Self { connector, ..Self::default() }
    }

    /// Takes the result of a round of probes, or starts the next round. `address` is this node's
    /// client port.
    pub(super) fn drive_probes(
        &mut self,
        replica: &mut dyn AnyReplica,
        address: SocketAddr,
        now: Instant,
    ) {
        if let Some(round) = &self.running_probe_round {
            match round.try_recv() {
                Err(TryRecvError::Empty) => return,
                Err(TryRecvError::Disconnected) => {}
                Ok(result) => self.report_connectivity(replica, result),
            }
            self.running_probe_round = None;
            self.next_round_at = now.after(PROBE_ROUND_PAUSE);
        }
        if now < self.next_check_at {
            return;
        }
        self.next_check_at = now.after(CHECK_INTERVAL);
        let leader = replica.node().status();
        let probed_group = ProbedGroup {
            membership_version: leader.membership.version(),
            nodes: ready_future_voters(&leader),
        };
        if probed_group == self.probed_group && now < self.next_round_at {
            return;
        }
        let group = probed_group.nodes.clone();
        if probed_group != self.probed_group {
            self.probed_group = probed_group;
            self.probed_group_since = now;
        }
        let is_overdue = now.since(self.probed_group_since) >= ABSENCE_GRACE_PERIOD;
        let view = ClusterView {
            node: leader.node,
            address: address.to_string(),
            leader_status: leader,
            connector: self.connector.clone(),
        };
        let (sender, receiver) = channel();
        let round = move || {
            let mut result = view.probe_connectivity(&group);
            if is_overdue {
                result.problems.extend(probe_absent_new_voters(&view));
            }
            // An error means that the change has ended, or that this node no longer leads.
            let _ = sender.send(result);
        };
        // If the thread cannot start, the channel is closed, and the next round tries again.
        let _ = thread::Builder::new().name("probe round".to_owned()).spawn(round);
        self.running_probe_round = Some(receiver);
    }

    fn report_connectivity(&mut self, replica: &mut dyn AnyReplica, result: Connectivity) {
        for problem in result.problems.iter().filter(|it| !self.problems.contains(it)) {
            log::warn!("{}: {problem}; check the address and the firewalls", replica.node().id());
        }
        self.problems = result.problems;
        let nodes = result.connected_nodes.into_iter().collect();
        replica.report_reachable(self.probed_group.membership_version, nodes);
    }
}

/// Probes the new voters that are not connected to the leader, and returns the failures.
fn probe_absent_new_voters(view: &ClusterView) -> Vec<String> {
    let members = &view.leader_status.membership;
    let target = |node: NodeId| {
        let is_new = members.changes().targets.get(&node) == Some(&TargetRole::Voter);
        let member = members.members().get(&node).filter(|_| is_new)?;
        Some(DiagnosticTarget::Ports(node, member.addresses.clone()))
    };
    let targets = view.leader_status.absent_members().into_iter().filter_map(target).collect();
    let verdicts = probe_all(&view.connector, view.node, &view.address, targets);
    verdicts.into_iter().filter_map(ProbeVerdict::into_failure).collect()
}

/// The future voters that are connected, and whose logs contain the change. Others might not know
/// all new nodes yet, and would not answer their probes.
pub fn ready_future_voters(leader: &Status) -> BTreeSet<NodeId> {
    let version = leader.membership.version();
    let has_change = |node: &NodeId| {
        let mut followers = leader.followers.iter().filter(|it| it.node == *node && it.ready);
        *node == leader.node || followers.any(|it| it.lag == 0 || it.matched >= version)
    };
    leader.membership.finish_change(version).voters().filter(has_change).collect()
}
