//! Tests the election port and the message port of a member. The tests use messages that every
//! release answers, and that change nothing at their receiver.

use crate::engine::vote_auth::VoteAuthenticator;
use crate::net::{Connector, ResolveFn, exchange_with_peer, resolve_with};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_client::parts::is_misconfiguration;
use zabkeeper_core::types::{
    Epoch, Incarnation, MemberListDigest, NodeId, Round, Txid, Version, VersionRange,
};
use zabkeeper_core::zab::{
    Addresses, BootTokens, Candidate, FollowerInfo, Membership, Message, PeerState, Rejection,
    ReplayStamp, SUPPORTED_VERSIONS, Vote,
};
use zabkeeper_proto::frame::Frame;
use zabkeeper_proto::{Datagram, encode_datagram, peer};

/// Time limit for the answer of a port.
const PORT_TIMEOUT: Duration = Duration::from_secs(2);
/// If the message port refuses connections, the node is probably stopped. Its election port then
/// gets only this much more time.
const REFUSAL_GRACE_PERIOD: Duration = Duration::from_millis(300);
const RESEND_INTERVAL: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The part of the election port that probes share with the event loop. Nodes send their answers to
/// the prober's recorded election address, so only the event loop can receive them.
pub(super) struct ElectionPort {
    socket: UdpSocket,
    authenticator: Option<Arc<VoteAuthenticator>>,
    /// Marks the votes of probes. It differs from the number in this node's real votes.
    probe_boot_id: u64,
    /// The node that must answer each open challenge.
    challenges: Mutex<BTreeMap<u64, NodeId>>,
}

impl ElectionPort {
    pub(super) fn new(socket: UdpSocket, authenticator: Option<Arc<VoteAuthenticator>>) -> Self {
        let probe_boot_id = rand::random::<u64>() | 1;
        Self { socket, authenticator, probe_boot_id, challenges: Mutex::default() }
    }

    fn send(&self, target: NodeId, to: SocketAddr, bytes: &[u8]) -> io::Result<()> {
        match &self.authenticator {
            Some(authenticator) => authenticator.send(target, to, bytes),
            None => self.socket.send_to(bytes, to).map(drop),
        }
    }

    /// True for the probe of another node, and for the answer to an open probe of this one.
    pub(super) fn is_probe_traffic(&self, vote: &Vote) -> bool {
        let is_probe =
            vote.round == Round::default() && (vote.stamp.seq, vote.stamp.answers) == (0, 0);
        is_probe || self.challenges().contains_key(&vote.stamp.answers)
    }

    /// Closes the challenge that a received vote answers. Returns true if the vote is a probe from
    /// this node itself, which the core must not see.
    pub(super) fn on_vote(&self, vote: &Vote) -> bool {
        let is_own_probe = vote.stamp.boot == self.probe_boot_id;
        let challenge = if is_own_probe { vote.stamp.asks } else { vote.stamp.answers };
        let mut challenges = self.challenges();
        if challenges.get(&challenge) == Some(&vote.from) {
            challenges.remove(&challenge);
        }
        is_own_probe
    }

    fn challenges(&self) -> MutexGuard<'_, BTreeMap<u64, NodeId>> {
        self.challenges.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The ports of a member that did not answer.
#[derive(Clone, Debug)]
pub(super) struct ProbeFailure {
    pub(super) message: String,
    /// True if neither port has answered.
    pub(super) both_ports_failed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SilentPorts {
    Election,
    Message,
    Both,
}

/// Everything that a thread needs to probe ports in the name of this node.
pub(super) struct PortProbe {
    pub(super) node: NodeId,
    pub(super) incarnation: Incarnation,
    pub(super) members: Arc<Membership>,
    /// Weak, so that a probe does not keep the port open after the node has stopped.
    pub(super) election: Weak<ElectionPort>,
    pub(super) resolver: Arc<ResolveFn>,
}

impl PortProbe {
    /// Tests both ports of `target` at the same time. Blocks for up to [`PORT_TIMEOUT`], apart from
    /// name lookups.
    pub(super) fn run(&self, target: NodeId, addresses: &Addresses) -> Result<(), ProbeFailure> {
        let election = addresses.get(Addresses::ELECTION);
        let message = addresses.get(Addresses::MESSAGE);
        let refused_at = OnceLock::new();
        let (udp_result, tcp_result) = thread::scope(|scope| {
            let tcp_result = thread::Builder::new().spawn_scoped(scope, || {
                let result = self.test_message_port(target, message);
                if result.as_ref().is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
                {
                    refused_at.get_or_init(Instant::now);
                }
                result
            });
            let udp_result = self.test_election_port(target, addresses, &refused_at);
            let panicked = |_| Err(io::Error::other("the test failed; this is a bug"));
            (udp_result, tcp_result.and_then(|thread| thread.join().unwrap_or_else(panicked)))
        });
        let mut failures = Vec::new();
        if let Err(error) = &udp_result {
            failures.push(format!("its election address {election} (UDP: {error})"));
        }
        if let Err(error) = &tcp_result {
            failures.push(format!("its message address {message} (TCP: {error})"));
        }
        if failures.is_empty() {
            return Ok(());
        }
        let message =
            format!("{} cannot reach {target} at {}", self.node, failures.join(" or at "));
        Err(ProbeFailure { message, both_ports_failed: udp_result.is_err() && tcp_result.is_err() })
    }

    /// Tests one port after the other, so that a healthy member costs no further thread.
    pub(super) fn find_silent_ports(
        &self,
        target: NodeId,
        addresses: &Addresses,
    ) -> Option<SilentPorts> {
        let udp_result = self.test_election_port(target, addresses, &OnceLock::new());
        let tcp_result = self.test_message_port(target, addresses.get(Addresses::MESSAGE));
        match (udp_result, tcp_result) {
            (Ok(()), Ok(())) => None,
            // The link works, and a wrong certificate has warnings of its own.
            (_, Err(error)) if is_misconfiguration(&error) => None,
            (Err(_), Ok(())) => Some(SilentPorts::Election),
            (Ok(()), Err(_)) => Some(SilentPorts::Message),
            (Err(_), Err(_)) => Some(SilentPorts::Both),
        }
    }

    /// Sends a vote from a process that the receiver does not know. The receiver does not count the
    /// vote, but answers its challenge.
    fn test_election_port(
        &self,
        target: NodeId,
        addresses: &Addresses,
        refused_at: &OnceLock<Instant>,
    ) -> io::Result<()> {
        let to = resolve_with(&*self.resolver, addresses.get(Addresses::ELECTION))?;
        let port = || self.election.upgrade().ok_or_else(|| io::Error::other("this node stops"));
        let challenge = rand::random::<u64>() | 1;
        let vote =
            encode_datagram(&Datagram::Vote(self.probe_vote(port()?.probe_boot_id, challenge)));
        let reason = Rejection::Redirect { members: Arc::clone(&self.members) };
        let redirect =
            Datagram::Rejected { from: self.node, reason, omitted_members: 0 }.encode_for(target);
        port()?.challenges().insert(challenge, target);
        let started_at = Instant::now();
        let mut sent_at: Option<Instant> = None;
        let mut has_requested_key = false;
        let mut error = io::Error::new(ErrorKind::TimedOut, "no answer");
        while started_at.elapsed() < PORT_TIMEOUT
            && refused_at.get().is_none_or(|at| at.elapsed() < REFUSAL_GRACE_PERIOD)
        {
            if sent_at.is_none_or(|at| at.elapsed() >= RESEND_INTERVAL) {
                let port = port()?;
                // A known key may belong to a process that has ended, or that runs elsewhere.
                if let Some(authenticator) = &port.authenticator
                    && !has_requested_key
                    && (sent_at.is_some() || !authenticator.table().has_sending_key(target))
                {
                    authenticator.request_key_at(target, addresses.get(Addresses::MESSAGE));
                    has_requested_key = true;
                }
                // A node that has missed membership changes may not know where to send its answer.
                if sent_at.is_some() {
                    let _ = port.send(target, to, &redirect);
                }
                if let Err(send_error) = port.send(target, to, &vote) {
                    error = send_error;
                }
                sent_at = Some(Instant::now());
            }
            thread::sleep(POLL_INTERVAL);
            if !port()?.challenges().contains_key(&challenge) {
                return Ok(());
            }
        }
        port()?.challenges().remove(&challenge);
        Err(error)
    }

    fn probe_vote(&self, probe_boot_id: u64, challenge: u64) -> Vote {
        let candidate = Candidate { epoch: Epoch::ZERO, txid: Txid::ZERO, node: self.node };
        Vote {
            from: self.node,
            cluster: self.members.cluster(),
            list: MemberListDigest::new(0),
            incarnation: self.incarnation,
            stance: PeerState::Looking,
            round: Round::default(),
            candidate,
            own: candidate,
            abstains: true,
            hears: false,
            membership: Txid::ZERO,
            lives: BootTokens::default(),
            stamp: ReplayStamp { boot: probe_boot_id, seq: 0, asks: challenge, answers: 0 },
        }
    }

    /// Connects, and offers only a protocol version that does not exist. A node of this ensemble
    /// rejects the version. The connection alone would prove little, because a proxy or another
    /// program may accept it.
    fn test_message_port(&self, target: NodeId, address: &str) -> io::Result<()> {
        let to = resolve_with(&*self.resolver, address)?;
        let mut handshake = Vec::new();
        peer::encode(&self.probe_handshake()?, Version::FIRST, &mut handshake);
        let decode = |frame: &Frame<'_>| Some(peer::decode(frame, SUPPORTED_VERSIONS));
        match exchange_with_peer(
            &self.connector_for(target),
            &to.to_string(),
            &handshake,
            PORT_TIMEOUT,
            decode,
        )? {
            Ok(Message::Rejected(Rejection::Version { .. })) => Ok(()),
            Ok(_) | Err(_) => Err(io::Error::other("not a message port of this ensemble")),
        }
    }

    /// Follows the rules of real connections, so that the test fails if they would.
    pub(super) fn connector_for(&self, target: NodeId) -> Connector {
        match self.election.upgrade().and_then(|port| port.authenticator.clone()) {
            Some(authenticator) if authenticator.table().has_used_tls(target) => {
                authenticator.tls().strict_connector()
            }
            Some(authenticator) => authenticator.tls().connector(),
            None => Connector::default(),
        }
    }

    fn probe_handshake(&self) -> io::Result<Message> {
        let unused_version = Version::new(u8::MAX);
        Ok(Message::FollowerInfo(FollowerInfo {
            node: self.node,
            cluster: self.members.cluster(),
            list: MemberListDigest::new(0),
            incarnation: self.incarnation,
            lives: BootTokens::default(),
            accepted: Epoch::ZERO,
            membership: Txid::ZERO,
            versions: VersionRange::new(unused_version, unused_version)
                .ok_or(ErrorKind::InvalidInput)?,
            client_addr: String::new(),
        }))
    }
}
