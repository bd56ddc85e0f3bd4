//! The context that all parts of the event loop share.

use super::diagnostics::Diagnostics;
use super::frontend_port::FrontendPorts;
use super::monitoring::telemetry::Telemetry;
use super::ports::Port;
use super::replica::AnyReplica;
use super::shared::EngineShared;
use crate::net::NameCache;
use crate::storage::LatestFreeSpace;
use crate::tls::{Handshakes, NodeTls, PortTls};
use mio::{Poll, Registry};
use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use zabkeeper_core::types::{ConnId, NodeId, Now};
use zabkeeper_core::zab::{Event, Member, Membership, Note, RoleStatus, Status};

/// The data that every [`PortHandler`](super::port_handler::PortHandler) can use besides its own
/// connections.
pub struct Context<R: ?Sized = dyn AnyReplica> {
    /// The time at the start of the current phase of the loop iteration.
    pub now: Now,
    /// The data that waits for the disk at the start of the current phase.
    pub(crate) disk_queue_bytes: usize,
    pub(crate) free_space: LatestFreeSpace,
    pub(crate) poll: Poll,
    pub(crate) name_cache: NameCache,
    pub telemetry: Telemetry,
    pub(crate) diagnostics: Diagnostics,
    /// Events that the node has not processed yet, in order.
    pub(crate) pending_events: VecDeque<Event>,
    pub(crate) shared: Arc<EngineShared>,
    pub(crate) tls: Option<NodeTls>,
    pub(super) frontend_ports: FrontendPorts,
    /// Present if any port has TLS.
    pub(crate) handshakes: Option<Handshakes>,
    /// The members that this node reaches in plain text, although it has TLS.
    pub(crate) plain_text_members: BTreeSet<NodeId>,
    /// The node and its application. Only the event loop passes input to the node.
    pub replica: R,
}

impl<R: AnyReplica + ?Sized> Context<R> {
    pub fn registry(&self) -> &Registry {
        self.poll.registry()
    }

    pub fn node_id(&self) -> NodeId {
        self.shared.node
    }

    /// The value of `Limits.TreeBytes` that applies.
    pub fn max_state_bytes(&self) -> usize {
        self.shared.max_state_bytes
    }

    pub const fn disk_queue_bytes(&self) -> usize {
        self.disk_queue_bytes
    }

    pub const fn tls(&self) -> Option<&NodeTls> {
        self.tls.as_ref()
    }

    pub fn frontend_ports(&self) -> impl Iterator<Item = Port> + use<R> {
        self.frontend_ports.iter()
    }

    /// Adds an event that the event loop passes to the node when the handler returns.
    pub fn push_event(&mut self, event: Event) {
        self.pending_events.push_back(event);
    }

    /// Connects to a message port with TLS, which the node must have. The handler of that port
    /// receives the result with `id`.
    pub(crate) fn dial_tls(&self, id: ConnId, addr: SocketAddr) {
        if let (Some(handshakes), Some(tls)) = (&self.handshakes, &self.tls) {
            handshakes.dial(tls.clone(), id, addr);
        }
    }

    /// `None` unless the port's connections go through the handshake thread.
    pub fn port_tls(&self, port: Port) -> Option<PortTls> {
        match port {
            Port::Election => None,
            Port::Messages => self.tls.clone().map(PortTls::Messages),
            Port::Requests => self.tls.clone().map(PortTls::Requests),
            Port::Frontend(index) => self.frontend_ports.tls(index),
        }
    }

    /// The latest membership known to this node.
    pub fn latest_members(&self) -> &Membership {
        self.replica.node().ensemble().latest()
    }

    /// The current address of a member. `None` if its name is not resolved, or if this node must
    /// not contact it there.
    pub(crate) fn resolve_member(
        &mut self,
        node: NodeId,
        address_of: fn(&Member) -> &str,
    ) -> Option<SocketAddr> {
        let Self { now, name_cache, replica, shared, .. } = self;
        let address = address_of(replica.node().ensemble().member(node)?);
        shared.peer_policy.may_contact(address).then(|| name_cache.lookup(address, now.at))?
    }

    /// The addresses at which a member may receive datagrams. Omits names that are not resolved.
    pub(crate) fn resolve_election_addrs(&mut self, node: NodeId) -> Vec<SocketAddr> {
        let Self { now, name_cache, replica, shared, .. } = self;
        let mut addresses = replica.node().ensemble().election_addresses(node);
        addresses.retain(|address| shared.peer_policy.may_contact(address));
        addresses.into_iter().filter_map(|name| name_cache.lookup(name, now.at)).collect()
    }

    /// Logs and counts a [`Note`]. The core reports transitions and problems as notes.
    pub(crate) fn log_note(&mut self, note: &Note) {
        self.telemetry.log_note(self.now, note, self.replica.node());
    }

    /// The current status of the node, without the secret numbers with which members prove that
    /// their disks are not old copies.
    pub fn status(&self) -> Status {
        let mut status = self.telemetry.enrich_and_redact_status(self.now, self.replica.status());
        use_recorded_client_addrs(&mut status);
        status
    }
}

/// A server with `0.0.0.0` in its own line reports the host that it had at its start. The log
/// follows a change of its name.
fn use_recorded_client_addrs(status: &mut Status) {
    let leader = match status.role {
        RoleStatus::Following { leader, .. } => leader,
        _ => status.node,
    };
    let followers = status.followers.iter_mut().map(|it| (it.node, &mut it.client_addr));
    for (node, addr) in followers.chain([(leader, &mut status.leader_addr)]) {
        let member = status.membership.members().get(&node);
        if let Some(member) = member.filter(|it| it.server_name().is_some() && !addr.is_empty()) {
            member.client_addr().clone_into(addr);
        }
    }
}
