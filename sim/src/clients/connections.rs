//! Client connections of a simulated process. The simulation buffers data as a kernel does, and the
//! production service decides which connections are served or closed.

use super::hostile::HostileClient;
use super::zookeeper::socket::ZkSocket;
use crate::check::fairness::LargeDeletions;
use crate::model::net::pipe::Packet;
use crate::model::size;
use crate::plan::fault::{HostileKind, ZkHostileKind};
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use zabkeeper_core::types::{ConnId, NodeId, RequestId, Revision};
use zabkeeper_proto::client::ClientRequest;
use zabkeeper_tree::api::{Command, VerifiedIdentity};
use zabkeeper_tree::service::{Limits, Service};

/// Client connections of a process.
#[derive(Debug)]
pub struct ClientConnections {
    /// Production service, which admits, serves and drops clients.
    pub service: Service,
    /// All connections, by the id that the service uses for them.
    pub(crate) by_id: BTreeMap<ConnId, ClientConnection>,
    /// Maps the id of each connection in the simulated network to the id that the service uses.
    pub(crate) by_net_conn: BTreeMap<ConnId, ConnId>,
    /// Calls that were made without a client connection, and wait for the next loop iteration.
    pub(crate) local_calls: Vec<usize>,
    /// Commands of the admin port that wait for the next loop iteration.
    pub(crate) admin_commands: Vec<Command>,
    /// Number of path segments of the deepest watch that a client has requested from this process.
    pub(crate) max_watch_depth: usize,
    pub(crate) large_deletions: LargeDeletions,
    /// True while a loop iteration is scheduled.
    pub(crate) iteration_scheduled: bool,
    /// Earliest time of the next loop iteration: one microsecond after the last loop iteration.
    pub(crate) next_iteration_at: u64,
    /// True if the next loop iteration searches for clients that are too slow.
    pub(crate) sweep_due: bool,
    /// Time at which the next search for slow clients is scheduled.
    pub(crate) sweep_at: Option<u64>,
}

/// Client connection, with the data that a kernel would buffer.
#[derive(Debug)]
pub(crate) struct ClientConnection {
    pub(crate) client: ClientKind,
    /// What the client has proven, or will prove with its token.
    pub(crate) identity: VerifiedIdentity,
    /// Revision that the node had applied when the connection was opened.
    pub(crate) opened_at: Revision,
    /// The input of a ZooKeeper connection, which does not use the three fields for requests below.
    pub(crate) zookeeper: Option<ZkSocket>,
    /// Requests that the process has not read, oldest first.
    pub(crate) inbox: VecDeque<ClientRequest>,
    /// Number of bytes of the first request in `inbox` that the process has read.
    pub(crate) partial_bytes: usize,
    /// Complete requests that the process has read, but that the service has not taken yet.
    pub(crate) decoded_requests: VecDeque<ClientRequest>,
    /// True once the client has closed its sending side.
    pub(crate) input_closed: bool,
    /// Newest revision that a reply has shown to the client.
    pub(crate) shown_revision: Revision,
    /// Answers that the client has not read, oldest first, with their sizes in bytes.
    pub(crate) outbox: VecDeque<(Packet, usize)>,
    /// Read rate of the client in bytes per second. `None` means that the client reads everything
    /// immediately, and 0 that it reads nothing.
    pub(crate) read_bytes_per_second: Option<u64>,
    pub(crate) outbox_bytes: usize,
    /// Number of bytes that the client has read since the service last wrote to the connection.
    pub(crate) drained_bytes: usize,
}

/// Client at the other end of a connection.
#[derive(Clone, Debug)]
pub(crate) enum ClientKind {
    /// Regular client, with the id of its connection in the simulated network.
    Regular(ConnId),
    /// Misbehaving client.
    Hostile(HostileClient),
}

impl ClientConnections {
    /// Creates the service of a process, without connections. Request ids of different
    /// processes never coincide.
    pub fn new(limits: Limits, node: NodeId, boot: u64) -> Self {
        let after = RequestId::new(u64::from(node.get()) << 58 | boot << 43);
        Self {
            service: Service::new(limits, after),
            by_id: BTreeMap::new(),
            by_net_conn: BTreeMap::new(),
            local_calls: Vec::new(),
            admin_commands: Vec::new(),
            max_watch_depth: 0,
            large_deletions: LargeDeletions::default(),
            iteration_scheduled: false,
            next_iteration_at: 0,
            sweep_due: false,
            sweep_at: None,
        }
    }

    /// Id of the simulated call to which a request belongs, or `None` if it belongs to none.
    pub(crate) fn call_of(&self, conn: Option<ConnId>, id: u64) -> Option<usize> {
        let connection = conn.and_then(|conn| self.by_id.get(&conn));
        let has_no_calls = connection.is_some_and(|it| it.is_hostile() || it.zookeeper.is_some());
        (!has_no_calls && id < INTERNAL_ID_OFFSET).then_some(id as usize)
    }

    /// Unanswered calls that were made without a client connection: those in `pending_requests`,
    /// which the replica has received, and those that wait for the next loop iteration.
    pub fn pending_local_calls<'a>(
        &'a self,
        pending_requests: &'a BTreeMap<RequestId, Option<usize>>,
    ) -> impl Iterator<Item = usize> + 'a {
        let is_local = |request_id: &RequestId| {
            matches!(self.service.request_origin(*request_id), Some((None, _)))
        };
        let submitted = pending_requests.iter().filter(move |(request_id, _)| is_local(request_id));
        let submitted = submitted.filter_map(|(_, call)| *call);
        submitted.chain(self.local_calls.iter().copied())
    }
}

impl ClientConnection {
    /// True if the client never completes its request.
    pub(crate) fn never_finishes_request(&self) -> bool {
        matches!(&self.client, ClientKind::Hostile(hostile) if hostile.never_finishes_request())
    }

    /// True if a damaged length may announce a packet of any size.
    pub(crate) fn sends_garbage(&self) -> bool {
        let kind = HostileKind::ZooKeeper(ZkHostileKind::Garbage);
        matches!(&self.client, ClientKind::Hostile(hostile) if hostile.kind == kind)
    }

    /// True if the service has taken every request that has arrived.
    pub(crate) fn is_drained(&self) -> bool {
        self.inbox.is_empty()
            && self.decoded_requests.is_empty()
            && self.zookeeper.as_ref().is_none_or(ZkSocket::is_drained)
    }

    /// Number of bytes that the process buffers for this connection.
    pub(crate) fn buffered_bytes(&self) -> usize {
        self.partial_bytes
            + self.zookeeper.as_ref().map_or(0, |socket| socket.buffer.len())
            + self
                .decoded_requests
                .iter()
                .map(|request| size::client_op_bytes(&request.op))
                .sum::<usize>()
            + self.outbox_bytes
    }

    pub(crate) const fn is_hostile(&self) -> bool {
        matches!(self.client, ClientKind::Hostile(_))
    }
}

/// Offset that is added to the request ids of watching clients and of clients with a session. These
/// ids therefore differ from the numbers of planned calls, which other clients use as request ids.
pub(crate) const INTERNAL_ID_OFFSET: u64 = 1 << 40;
