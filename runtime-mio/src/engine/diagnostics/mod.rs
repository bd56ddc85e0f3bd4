//! Tests that show whether a quorum can depend on a member: probes of its ports, and of its disk.
//!
//! Each probe runs on a thread of its own. The event loop never waits for one: it refuses a request
//! as busy until the result is there, and the client repeats the request.

pub(crate) mod gate;
mod link_monitor;
mod old_copy_monitor;
mod ports;

use super::shared::EngineShared;
use super::vote_auth::VoteAuthenticator;
use crate::engine::replica::AnyReplica;
use crate::net::ResolveFn;
use crate::tls::node_connector;
use gate::MembershipChangeGate;
use link_monitor::LinkMonitor;
use old_copy_monitor::OldCopyMonitor;
use ports::{ElectionPort, PortProbe, ProbeFailure};
use std::io::{self, Write};
use std::net::UdpSocket;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::thread;
use zabkeeper_core::types::{Instant, Micros, NodeId, Txid};
use zabkeeper_core::zab::{
    Addresses, ChangeRequest, ChangeStep, Node, RoleStatus, TargetRole, Vote,
};
use zabkeeper_tree::api::{DiagnosticRequest, DiagnosticTarget};

/// Maximum number of probes that run, or whose results wait for their clients.
const MAX_PROBES: usize = 64;
/// A probe fails if it has no result after this time, because a disk or a name server hangs.
const PROBE_TIMEOUT: Micros = Micros::millis(3_000);
/// Time from the start of a probe for which its result is kept.
const PROBE_RESULT_TTL: Micros = Micros::millis(5_000);

/// The probes of one node.
pub(crate) struct Diagnostics {
    shared: Arc<EngineShared>,
    election: Arc<ElectionPort>,
    resolver: Arc<ResolveFn>,
    probes: Vec<ProbeTask>,
    /// Present while this node leads, and a change is running.
    change_gate: Option<MembershipChangeGate>,
    pub(super) link_monitor: LinkMonitor,
    pub(super) old_copy_monitor: OldCopyMonitor,
    /// The duration of the journal's last flush if the disk stays slow, and otherwise 0.
    pub(super) slow_flush_millis: u64,
}

struct ProbeTask {
    id: u64,
    target: DiagnosticTarget,
    started_at: Instant,
    result: Arc<OnceLock<Result<(), ProbeFailure>>>,
}

impl Diagnostics {
    /// `election` is a second handle to the node's election socket. From now on, `replica` changes
    /// the voters only after successful probes.
    pub(super) fn new(
        shared: Arc<EngineShared>,
        election: UdpSocket,
        authenticator: Option<Arc<VoteAuthenticator>>,
        resolver: Arc<ResolveFn>,
        replica: &mut dyn AnyReplica,
    ) -> Self {
        replica.report_reachable(Txid::ZERO, Vec::new());
        let election = Arc::new(ElectionPort::new(election, authenticator));
        Self {
            shared,
            election,
            resolver,
            probes: Vec::new(),
            change_gate: None,
            link_monitor: LinkMonitor::default(),
            old_copy_monitor: OldCopyMonitor::default(),
            slow_flush_millis: 0,
        }
    }

    pub(super) fn is_probe_traffic(&self, vote: &Vote) -> bool {
        self.election.is_probe_traffic(vote)
    }

    /// Shows a received vote to the probes. Returns true if the core must not see the vote.
    pub(super) fn intercept_vote(&self, vote: &Vote) -> bool {
        self.election.on_vote(vote)
    }

    /// Continues the probes for the running change, if this node leads. Call this in each loop
    /// iteration.
    pub(super) fn drive_change_probes(&mut self, replica: &mut dyn AnyReplica, now: Instant) {
        let node = replica.node();
        if node.ensemble().committed().changes().running().is_some() && node.is_established() {
            let gate = self.change_gate.get_or_insert_with(|| {
                MembershipChangeGate::new(node_connector(self.shared.tls.as_ref()))
            });
            gate.drive_probes(replica, self.shared.local_request_addr, now);
        } else if self.change_gate.take().is_some() {
            // The report would be out of date by the time this node leads again.
            replica.report_reachable(Txid::ZERO, Vec::new());
        }
    }

    pub(super) fn drive_link_monitor(&mut self, replica: &dyn AnyReplica, now: Instant) {
        if self.link_monitor.poll(replica.node().is_serving(), now) {
            let leader = match replica.node().status().role {
                RoleStatus::Following { leader, serving: true } => Some(leader),
                RoleStatus::Leading { established: true } => Some(self.shared.node),
                _ => None,
            };
            self.link_monitor.start(self.port_probe(replica), leader, &self.shared.peer_policy);
        }
    }

    pub(super) fn check_boot_tokens(&mut self, node: &Node, vote: &Vote, now: Instant) {
        // A node that runs from `zoo.cfg` asks the other servers, and has advice of its own.
        if let Some(recorded) = node.ensemble().boot_token_of(vote.from)
            && !self.shared.peer_policy.follows_zoo_cfg()
        {
            let is_outdated = !vote.lives.is_consistent_with(recorded);
            self.old_copy_monitor.on_vote(vote.from, is_outdated, now);
        }
    }

    pub(super) fn drive_old_copy_monitor(&mut self, node: &Node, now: Instant) {
        if !self.old_copy_monitor.is_idle() {
            self.old_copy_monitor.poll(node.ensemble(), &node.outdated_members(), now);
        }
    }

    fn port_probe(&self, replica: &dyn AnyReplica) -> PortProbe {
        PortProbe {
            node: self.shared.node,
            incarnation: replica.node().status().incarnation,
            members: replica.node().ensemble().latest().clone().without_boot_tokens(),
            election: Arc::downgrade(&self.election),
            resolver: Arc::clone(&self.resolver),
        }
    }

    /// Starts the requested probe, or returns its result.
    pub(super) fn poll_request(
        &mut self,
        replica: &dyn AnyReplica,
        request: &DiagnosticRequest,
        now: Instant,
    ) -> Poll<Result<(), String>> {
        if request.source != self.shared.node {
            return Poll::Pending;
        }
        if request.target == DiagnosticTarget::RunningChange {
            let problems = self.change_gate.as_ref().map_or(&[][..], |gate| &gate.problems);
            return Poll::Ready(if problems.is_empty() {
                Ok(())
            } else {
                Err(problems.join("; "))
            });
        }
        let result = self.poll_probe(replica, request.id, &request.target, now);
        if result.is_ready() {
            self.discard_probe_results(request.id);
        }
        result.map_err(|failure| failure.message)
    }

    /// Probes the new addresses that a change gives to present or future voters.
    ///
    /// The addresses of a stopped node cannot be tested. They are accepted, because no quorum
    /// depends on a stopped node.
    pub(super) fn poll_change_probes(
        &mut self,
        replica: &dyn AnyReplica,
        change: &ChangeRequest,
        now: Instant,
    ) -> Poll<Result<(), String>> {
        let mut failures = Vec::new();
        let mut is_pending = false;
        for (node, addresses) in voters_with_new_addresses(replica, change) {
            let target = DiagnosticTarget::Ports(node, addresses.clone());
            match self.poll_probe(replica, change.id.get(), &target, now) {
                Poll::Pending => is_pending = true,
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(failure)) => {
                    let is_absent = replica.node().status().absent_members().contains(&node);
                    if is_absent && failure.both_ports_failed {
                        continue;
                    }
                    failures.push(failure.message);
                    if node == self.shared.node {
                        failures.push(MOVE_LEADER_HINT.to_owned());
                    }
                }
            }
        }
        if is_pending {
            return Poll::Pending;
        }
        self.discard_probe_results(change.id.get());
        if failures.is_empty() {
            return Poll::Ready(Ok(()));
        }
        let failures = failures.join("; ");
        Poll::Ready(Err(format!("{failures}; check the address and the firewalls")))
    }

    fn poll_probe(
        &mut self,
        replica: &dyn AnyReplica,
        id: u64,
        target: &DiagnosticTarget,
        now: Instant,
    ) -> Poll<Result<(), ProbeFailure>> {
        // Probes that hang stay in the list, so that `MAX_PROBES` also limits the threads.
        self.probes.retain(|probe| {
            probe.result.get().is_none() || now.since(probe.started_at) < PROBE_RESULT_TTL
        });
        let Some(probe) = self.probes.iter().find(|it| it.id == id && it.target == *target) else {
            if self.probes.len() < MAX_PROBES {
                self.start_probe(replica, id, target, now);
            }
            return Poll::Pending;
        };
        match probe.result.get() {
            Some(result) => Poll::Ready(result.clone()),
            None if now.since(probe.started_at) < PROBE_TIMEOUT => Poll::Pending,
            None => {
                let node = self.shared.node;
                Poll::Ready(Err(to_failure(match target {
                    DiagnosticTarget::Ports(to, _) => {
                        format!("{node} cannot resolve the name of {to} in time")
                    }
                    _ => format!("the disk of {node} does not complete a write in time"),
                })))
            }
        }
    }

    fn start_probe(
        &mut self,
        replica: &dyn AnyReplica,
        id: u64,
        target: &DiagnosticTarget,
        now: Instant,
    ) {
        let probe = self.port_probe(replica);
        let dir = self.shared.data_dir.clone();
        let result = Arc::new(OnceLock::new());
        let result_slot = Arc::clone(&result);
        let probe_target = target.clone();
        let run = move || {
            result_slot.get_or_init(|| match &probe_target {
                DiagnosticTarget::Ports(node, addresses) => probe.run(*node, addresses),
                _ => probe_disk(&dir).map_err(|error| {
                    to_failure(format!("{} cannot write to its disk: {error}", probe.node))
                }),
            });
        };
        // If the thread cannot start, the client's next request tries again.
        if thread::Builder::new().name("probe".to_owned()).spawn(run).is_ok() {
            self.probes.push(ProbeTask { id, target: target.clone(), started_at: now, result });
        }
    }

    /// Drops the results of the probes `id`, so that the same request tests again.
    fn discard_probe_results(&mut self, id: u64) {
        self.probes.retain(|probe| probe.id != id || probe.result.get().is_none());
    }
}

const MOVE_LEADER_HINT: &str =
    "if only other machines can reach that address, run `zabkeeper leader move` first";

fn to_failure(message: String) -> ProbeFailure {
    ProbeFailure { message, both_ports_failed: false }
}

/// The voters and future voters whose election or message address a change replaces. An ensemble's
/// only member is omitted, because no other node uses its addresses.
fn voters_with_new_addresses<'a>(
    replica: &dyn AnyReplica,
    change: &'a ChangeRequest,
) -> Vec<(NodeId, &'a Addresses)> {
    let members = replica.node().ensemble().latest();
    let is_repeated = members.changes().recent.iter().any(|known| known.id == change.id);
    if is_repeated || members.members().len() == 1 {
        return Vec::new();
    }
    let moved = change.steps.iter().filter_map(|step| {
        let ChangeStep::SetAddresses { node, addresses } = step else { return None };
        let old = members.members().get(node)?;
        let is_promoted = members.changes().targets.get(node) == Some(&TargetRole::Voter);
        let has_moved = old.election_addr() != addresses.get(Addresses::ELECTION)
            || old.message_addr() != addresses.get(Addresses::MESSAGE);
        (has_moved && (members.is_voter(*node) || is_promoted)).then_some((*node, addresses))
    });
    moved.collect()
}

/// Writes and flushes an unnamed file. Without writes, a node would not notice that its disk hangs.
fn probe_disk(dir: &Path) -> io::Result<()> {
    let mut file = tempfile::tempfile_in(dir)?;
    file.write_all(b"probe")?;
    file.sync_data()
}
