//! Tests that show whether a quorum can depend on a member: probes of its ports, and of its disk.
//!
//! Each probe runs on a thread of its own. The event loop never waits for one: it refuses a request
//! as busy until the result is there, and the client repeats the request.

mod gate;
mod ports;

use super::Shared;
use crate::net::Resolver;
use gate::ChangeGate;
use ports::{ElectionPort, PortFailure, PortProbe};
use std::io::{self, Write};
use std::net::UdpSocket;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::thread;
use zabkeeper_core::replica::Replica;
use zabkeeper_core::store::Tree;
use zabkeeper_core::words::{Instant, Micros, NodeId, Txid};
use zabkeeper_core::zab::{Addresses, ChangeRequest, ChangeStep, TargetRole, Vote};
use zabkeeper_proto::{DiagnosticRequest, DiagnosticTarget};

/// Maximum number of probes that run, or whose results wait for their clients.
const MAX_PROBES: usize = 64;
/// A probe fails if it has no result after this time, because a disk or a name server hangs.
const PROBE_TIMEOUT: Micros = Micros::millis(3_000);
/// Time from the start of a probe for which its result is kept.
const RESULT_LIFETIME: Micros = Micros::millis(5_000);

/// The probes of one node.
pub(super) struct Diagnostics {
    shared: Arc<Shared>,
    election: Arc<ElectionPort>,
    resolver: Arc<Resolver>,
    started: Vec<StartedProbe>,
    /// Present while this node leads, and a change is running.
    gate: Option<ChangeGate>,
}

struct StartedProbe {
    id: u64,
    target: DiagnosticTarget,
    started_at: Instant,
    result: Arc<OnceLock<Result<(), PortFailure>>>,
}

impl Diagnostics {
    /// `election` is a second handle to the node's election socket. From now on, `replica` changes
    /// the voters only after successful probes.
    pub(super) fn new(
        shared: Arc<Shared>,
        election: UdpSocket,
        resolver: Arc<Resolver>,
        replica: &mut Replica<Tree>,
    ) -> Self {
        replica.report_reachable(Txid::ZERO, []);
        let election = Arc::new(ElectionPort::new(election));
        Self { shared, election, resolver, started: Vec::new(), gate: None }
    }

    /// Shows a received vote to the probes. Returns true if the core must not see the vote.
    pub(super) fn intercept(&self, vote: &Vote) -> bool {
        self.election.observe(vote)
    }

    /// Continues the probes for the running change, if this node leads. Call this in each turn.
    pub(super) fn advance(&mut self, replica: &mut Replica<Tree>, now: Instant) {
        let node = replica.node();
        if node.ensemble().committed().changes().running().is_some() && node.is_established() {
            let gate = self.gate.get_or_insert_default();
            gate.advance(replica, self.shared.local_request_addr, now);
        } else if self.gate.take().is_some() {
            // The report would be out of date by the time this node leads again.
            replica.report_reachable(Txid::ZERO, []);
        }
    }

    /// Starts the requested probe, or returns its result.
    pub(super) fn poll_request(
        &mut self,
        replica: &Replica<Tree>,
        request: &DiagnosticRequest,
        now: Instant,
    ) -> Poll<Result<(), String>> {
        if request.source != self.shared.node {
            return Poll::Pending;
        }
        if request.target == DiagnosticTarget::RunningChange {
            let problems = self.gate.as_ref().map_or(&[][..], |gate| &gate.problems);
            return Poll::Ready(if problems.is_empty() {
                Ok(())
            } else {
                Err(problems.join("; "))
            });
        }
        let result = self.poll(replica, request.id, &request.target, now);
        if result.is_ready() {
            self.forget(request.id);
        }
        result.map_err(|failure| failure.text)
    }

    /// Probes the new addresses that a change gives to present or future voters.
    ///
    /// The addresses of a stopped node cannot be tested. They are accepted, because no quorum
    /// depends on a stopped node.
    pub(super) fn poll_change(
        &mut self,
        replica: &Replica<Tree>,
        change: &ChangeRequest,
        now: Instant,
    ) -> Poll<Result<(), String>> {
        let mut failures = Vec::new();
        let mut is_pending = false;
        for (node, addresses) in moved_voters(replica, change) {
            let target = DiagnosticTarget::Ports(node, addresses.clone());
            match self.poll(replica, change.id.get(), &target, now) {
                Poll::Pending => is_pending = true,
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(failure)) => {
                    let is_absent = replica.node().status().absent().contains(&node);
                    if is_absent && failure.is_silent {
                        continue;
                    }
                    failures.push(failure.text);
                    if node == self.shared.node {
                        failures.push(LEADER_ADVICE.to_owned());
                    }
                }
            }
        }
        if is_pending {
            return Poll::Pending;
        }
        self.forget(change.id.get());
        if failures.is_empty() {
            return Poll::Ready(Ok(()));
        }
        let failures = failures.join("; ");
        Poll::Ready(Err(format!("{failures}; check the address and the firewalls")))
    }

    fn poll(
        &mut self,
        replica: &Replica<Tree>,
        id: u64,
        target: &DiagnosticTarget,
        now: Instant,
    ) -> Poll<Result<(), PortFailure>> {
        // Probes that hang stay in the list, so that `MAX_PROBES` also limits the threads.
        self.started.retain(|probe| {
            probe.result.get().is_none() || now.since(probe.started_at) < RESULT_LIFETIME
        });
        let Some(probe) = self.started.iter().find(|it| it.id == id && it.target == *target) else {
            if self.started.len() < MAX_PROBES {
                self.start(replica, id, target, now);
            }
            return Poll::Pending;
        };
        match probe.result.get() {
            Some(result) => Poll::Ready(result.clone()),
            None if now.since(probe.started_at) < PROBE_TIMEOUT => Poll::Pending,
            None => {
                let node = self.shared.node;
                Poll::Ready(Err(failure(match target {
                    DiagnosticTarget::Ports(to, _) => {
                        format!("{node} cannot resolve the name of {to} in time")
                    }
                    _ => format!("the disk of {node} does not complete a write in time"),
                })))
            }
        }
    }

    fn start(&mut self, replica: &Replica<Tree>, id: u64, target: &DiagnosticTarget, now: Instant) {
        let probe = PortProbe {
            node: self.shared.node,
            incarnation: replica.node().status().incarnation,
            members: replica.node().ensemble().latest().clone().without_lives(),
            election: Arc::downgrade(&self.election),
            resolver: Arc::clone(&self.resolver),
        };
        let dir = self.shared.data_dir.clone();
        let result = Arc::new(OnceLock::new());
        let (slot, subject) = (Arc::clone(&result), target.clone());
        let run = move || {
            slot.get_or_init(|| match &subject {
                DiagnosticTarget::Ports(node, addresses) => probe.run(*node, addresses),
                _ => test_disk(&dir).map_err(|error| {
                    failure(format!("{} cannot write to its disk: {error}", probe.node))
                }),
            });
        };
        // If the thread cannot start, the client's next request tries again.
        if thread::Builder::new().name("probe".to_owned()).spawn(run).is_ok() {
            self.started.push(StartedProbe { id, target: target.clone(), started_at: now, result });
        }
    }

    /// Drops the results of the probes `id`, so that the same request tests again.
    fn forget(&mut self, id: u64) {
        self.started.retain(|probe| probe.id != id || probe.result.get().is_none());
    }
}

const LEADER_ADVICE: &str =
    "if only other machines can reach that address, run `zabkeeper leader move` first";

fn failure(text: String) -> PortFailure {
    PortFailure { text, is_silent: false }
}

/// The voters and future voters whose election or message address a change replaces. An ensemble's
/// only member is omitted, because no other node uses its addresses.
fn moved_voters<'a>(
    replica: &Replica<Tree>,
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
        let has_moved = old.election() != addresses.get(Addresses::ELECTION)
            || old.message() != addresses.get(Addresses::MESSAGE);
        (has_moved && (members.is_voter(*node) || is_promoted)).then_some((*node, addresses))
    });
    moved.collect()
}

/// Writes and flushes an unnamed file. Without writes, a node would not notice that its disk hangs.
fn test_disk(dir: &Path) -> io::Result<()> {
    let mut file = tempfile::tempfile_in(dir)?;
    file.write_all(b"probe")?;
    file.sync_data()
}
