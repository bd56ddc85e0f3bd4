//! Sends the probes with which a node detects that it belongs to the wrong ensemble. The core
//! judges the replies.

use crate::config::ServerConfig;
use crate::engine::handle::{EngineHandle, EngineRequest};
use crate::engine::peer_policy::PeerPolicy;
use crate::net::{Connector, exchange_with_peer, resolve_with_timeout};
use crate::storage;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};
use std::{fs, io, thread};
use zabkeeper_core::zab::{
    MAX_VOTERS, Member, Probe, ProbeOrigin, ProbeReply, ProbeResult, RoleStatus, SenderRecord,
    Status,
};
use zabkeeper_proto::probe;
use zabkeeper_tree::api::{Op, RequestResult, Response};

/// The interval between two rounds of probes, unless an invitation arrives.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// Limits the connections that forged invitations can cause.
const MIN_PROBE_INTERVAL: Duration = Duration::from_millis(200);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Ordinary elections and removals end sooner, and need no probes.
const LEADERLESS_PROBE_DELAY: Duration = Duration::from_secs(3);
/// Lists the nodes that have contradicted a sole voter. If a supervisor restarts the node, it asks
/// them before it serves, instead of serving until their next invitation.
const CONFLICT_FILE: &str = "conflicting-peers";
/// The `Join` addresses with which the node has last started without a conflict.
const JOIN_FILE: &str = "join-addresses";

/// A node to probe. An address is empty if it is unknown.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ProbeTarget {
    origin: ProbeOrigin,
    message_addr: String,
    client_addr: String,
}

impl ProbeTarget {
    pub(crate) fn new(origin: ProbeOrigin, member: &Member) -> Self {
        Self {
            origin,
            message_addr: member.message_addr().into(),
            client_addr: member.client_addr().into(),
        }
    }

    /// One target for each address of a name in `Join`, which may stand for all nodes.
    fn resolve(&self) -> Vec<Self> {
        if !self.message_addr.is_empty() {
            return vec![self.clone()];
        }
        let addresses = resolve_with_timeout(&self.client_addr, PROBE_TIMEOUT).unwrap_or_default();
        let addresses = addresses.into_iter().take(MAX_VOTERS);
        addresses.map(|address| Self { client_addr: address.to_string(), ..self.clone() }).collect()
    }

    /// Tries the client port first. Between nodes, it may be blocked, or lead back to this node.
    fn send(&self, connector: &Connector, probe: &Probe) -> Option<ProbeResult> {
        let (peer, reply) = match self.query_status(connector, probe) {
            Some(reply) => (&self.client_addr, reply),
            None => (&self.message_addr, self.query_message_port(connector, probe)?),
        };
        Some(ProbeResult { peer: peer.clone(), origin: self.origin, reply })
    }

    fn query_status(&self, connector: &Connector, probe: &Probe) -> Option<ProbeReply> {
        if self.client_addr.is_empty() {
            return None;
        }
        // An ordinary client would refuse an address that leads to several ensembles.
        let result = connector.request_once(&self.client_addr, Op::Status, PROBE_TIMEOUT).ok()?;
        let RequestResult::Done { response: Response::Status(status), .. } = result else {
            return None;
        };
        (status.incarnation != probe.incarnation).then(|| probe.reply(&status))
    }

    fn query_message_port(&self, connector: &Connector, probe: &Probe) -> Option<ProbeReply> {
        let mut request = Vec::new();
        probe::encode(probe, &mut request);
        exchange_with_peer(
            connector,
            &self.message_addr,
            &request,
            PROBE_TIMEOUT,
            probe::decode_reply,
        )
        .ok()
    }
}

/// Decides which nodes to probe, and when.
pub(crate) struct ClusterProber {
    /// The other nodes in `Peer` or `Join`.
    configured_targets: Vec<ProbeTarget>,
    /// The addresses in `Join`, in the format of [`JOIN_FILE`].
    join_addresses: String,
    invitations: Receiver<Vec<ProbeTarget>>,
    connector: Connector,
    peer_policy: PeerPolicy,
    data_dir: PathBuf,
    /// True once the first round has begun.
    has_started: bool,
    leaderless_since: Option<Instant>,
}

impl ClusterProber {
    /// Also returns the sender for the members of invitations. The prober ends when it is dropped.
    pub(crate) fn new(
        config: &ServerConfig,
        join_endpoints: &[String],
        connector: Connector,
        peer_policy: PeerPolicy,
    ) -> (Self, SyncSender<Vec<ProbeTarget>>) {
        let origin = ProbeOrigin::Configuration;
        let peers = config.membership.members().iter().filter(|(node, _)| **node != config.node);
        let peers = peers.map(|(_, member)| ProbeTarget::new(origin, member));
        let join_targets = join_endpoints.iter().map(|address| ProbeTarget {
            origin,
            message_addr: String::new(),
            client_addr: address.clone(),
        });
        let (sender, invitations) = sync_channel(1);
        let prober = Self {
            configured_targets: peers.chain(join_targets).collect(),
            join_addresses: join_endpoints.join("\n"),
            invitations,
            connector,
            peer_policy,
            data_dir: config.data_dir.clone(),
            has_started: false,
            leaderless_since: None,
        };
        (prober, sender)
    }

    /// A sole voter needs nobody's consent to serve, so its first round must end before it does.
    pub(crate) fn probe_before_start(&mut self, status: &Status) -> Vec<ProbeResult> {
        if !is_sole_voter(status) {
            return Vec::new();
        }
        let conflicting = self.take_conflicting_peers();
        self.run_round(status, conflicting)
    }

    pub(crate) fn spawn(self, handle: EngineHandle) -> io::Result<()> {
        let name = "prober".to_owned();
        thread::Builder::new().name(name).spawn(move || self.run(&handle)).map(drop)
    }

    fn run(mut self, handle: &EngineHandle) {
        let mut invited = Vec::new();
        while let Ok(status) = handle.status() {
            let results = self.run_round(&status, invited);
            if !results.is_empty()
                && handle.send_request(EngineRequest::ProbeResults(results)).is_err()
            {
                return;
            }
            thread::sleep(MIN_PROBE_INTERVAL);
            invited = match self.invitations.recv_timeout(PROBE_INTERVAL) {
                Ok(targets) => targets,
                Err(RecvTimeoutError::Timeout) => Vec::new(),
                Err(RecvTimeoutError::Disconnected) => return,
            };
        }
    }

    /// Runs one round, which also probes `invited`.
    fn run_round(&mut self, status: &Status, mut invited: Vec<ProbeTarget>) -> Vec<ProbeResult> {
        let Some(probe) = Probe::new(status) else { return Vec::new() };
        invited.truncate(MAX_VOTERS);
        let mut targets = invited.clone();
        let is_first_round = !self.has_started;
        self.has_started = true;
        if !self.peer_policy.follows_zoo_cfg()
            && self.must_verify_configuration(status, is_first_round)
        {
            targets.extend(self.unknown_configured_nodes(status));
        }
        targets.extend(self.voters_to_probe_if_leaderless(status));
        targets.retain(|target| self.peer_policy.may_contact(&target.client_addr));
        let mut results = probe_all(&self.connector, &targets, &probe);
        let is_foreign = |result: &ProbeResult| result.reply.cluster != status.membership.cluster();
        if self.peer_policy.ignores_other_ensembles() {
            results.retain(|result| !is_foreign(result));
        }
        if is_first_round && !results.iter().any(is_foreign) {
            self.save_join_addresses();
        }
        let contradicts = |result: &ProbeResult| {
            let is_newer = result.reply.cluster == status.membership.cluster()
                && result.reply.membership_version > status.membership.version();
            is_newer || result.reply.sender == SenderRecord::OtherDisk
        };
        if is_sole_voter(status) && !invited.is_empty() && results.iter().any(contradicts) {
            self.save_conflicting_peers(&invited);
        }
        results
    }

    /// Once an operator has changed the members, the configuration may name machines that have gone
    /// to another ensemble since. That must not stop a running node, or all voters at a restart.
    fn must_verify_configuration(&self, status: &Status, is_first_round: bool) -> bool {
        let is_edited =
            || self.read_saved_join_addresses().is_some_and(|saved| saved != self.join_addresses);
        status.membership.changes().is_empty()
            || is_first_round && (is_sole_voter(status) || is_edited())
    }

    fn read_saved_join_addresses(&self) -> Option<String> {
        fs::read_to_string(self.data_dir.join(JOIN_FILE)).ok()
    }

    fn save_join_addresses(&self) {
        if self.read_saved_join_addresses().as_ref() != Some(&self.join_addresses) {
            self.save_file(JOIN_FILE, &self.join_addresses);
        }
    }

    fn save_file(&self, name: &str, text: &str) {
        if let Err(error) = storage::replace_file(&self.data_dir, name, text) {
            log::warn!("cannot write {}: {error}", self.data_dir.join(name).display());
        }
    }

    /// The configured nodes, unless one of them is a member.
    fn unknown_configured_nodes(&self, status: &Status) -> Vec<ProbeTarget> {
        let members = &status.membership;
        let is_member = |target: &ProbeTarget| {
            let mut others = members.members().iter().filter(|(node, _)| **node != status.node);
            others.any(|(_, member)| {
                member.message_addr() == target.message_addr
                    || !target.client_addr.is_empty() && member.client_addr() == target.client_addr
            })
        };
        if self.configured_targets.iter().any(is_member) {
            return Vec::new();
        }
        self.configured_targets.iter().flat_map(ProbeTarget::resolve).collect()
    }

    fn voters_to_probe_if_leaderless(&mut self, status: &Status) -> Vec<ProbeTarget> {
        if status.role != RoleStatus::Looking {
            self.leaderless_since = None;
            return Vec::new();
        }
        if self.leaderless_since.get_or_insert_with(Instant::now).elapsed() < LEADERLESS_PROBE_DELAY
        {
            return Vec::new();
        }
        let members = status.membership.members().iter();
        let voters =
            members.filter(|(node, _)| **node != status.node && status.membership.is_voter(**node));
        voters.map(|(node, member)| ProbeTarget::new(ProbeOrigin::Member(*node), member)).collect()
    }

    fn save_conflicting_peers(&self, peers: &[ProbeTarget]) {
        let line = |peer: &ProbeTarget| format!("{} {}\n", peer.message_addr, peer.client_addr);
        self.save_file(CONFLICT_FILE, &peers.iter().map(line).collect::<String>());
    }

    /// Reads and removes the file. The next round writes it again if the conflict persists.
    fn take_conflicting_peers(&self) -> Vec<ProbeTarget> {
        let file = self.data_dir.join(CONFLICT_FILE);
        let text = fs::read_to_string(&file).unwrap_or_default();
        let _ = fs::remove_file(file);
        let addresses = text.lines().filter_map(|line| line.split_once(' '));
        let target = |(message_addr, client_addr): (&str, &str)| ProbeTarget {
            origin: ProbeOrigin::Invitation,
            message_addr: message_addr.to_owned(),
            client_addr: client_addr.to_owned(),
        };
        addresses.map(target).collect()
    }
}

fn is_sole_voter(status: &Status) -> bool {
    status.membership.voters().eq([status.node])
}

/// Probes all targets at the same time. Skips a target if no thread can be started for it.
fn probe_all(connector: &Connector, targets: &[ProbeTarget], probe: &Probe) -> Vec<ProbeResult> {
    thread::scope(|scope| {
        let spawn = |target| {
            thread::Builder::new()
                .spawn_scoped(scope, move || ProbeTarget::send(target, connector, probe))
        };
        let threads: Vec<_> = targets.iter().flat_map(spawn).collect();
        threads.into_iter().filter_map(|thread| thread.join().ok().flatten()).collect()
    })
}
