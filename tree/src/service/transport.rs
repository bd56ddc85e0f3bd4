//! Interface through which the [`Service`](super::Service) reads and writes its connections. The
//! runtime and the simulator implement it.

use super::access::audit_queue::AuditActor;
use crate::api::{
    Command, Op, OperatorRequest, Query, Refusal, RequestResult, Response, SessionClient, Token,
    TokenDigest, ZOOKEEPER_FEATURE_LEVEL, ZkWatchCounts,
};
use crate::store::{AccessTable, AclChanges, Store};
use alloc::boxed::Box;
use zabkeeper_core::replica::Replica;
use zabkeeper_core::types::{
    ClusterId, ConnId, Instant, Micros, Payload, Revision, SessionId, Version,
};
use zabkeeper_core::zab::{RoleStatus, Status};

/// Longest timeout that a client may set for a request.
pub(super) const MAX_REQUEST_TIMEOUT: Micros = Micros::millis(3_600_000);

/// Reads and writes the client connections of a node. The [`Service`](super::Service) makes all
/// decisions.
pub trait Transport {
    /// Reads up to about `max_bytes` bytes. `expected_bytes` is the size of the next request in
    /// bytes if it is known to be large, and 0 otherwise. Returns `None` if the connection is
    /// broken.
    fn read(
        &mut self,
        conn: ConnId,
        max_bytes: usize,
        expected_bytes: usize,
    ) -> Option<SocketReadResult>;

    /// Returns the next request, and removes it from the receive buffer.
    fn next_request(&mut self, conn: ConnId) -> NextRequest;

    /// True if the connection has subscribed to the members, as a native client does in its handshake.
    fn is_subscribed(&mut self, _conn: ConnId) -> bool {
        false
    }

    /// Appends a reply to the send buffer. Returns the number of bytes in that buffer.
    fn reply(&mut self, conn: ConnId, reply: Reply<'_>) -> usize;

    /// Sends as much of the send buffer as the socket accepts. Returns `None` if the connection is
    /// broken.
    fn write(&mut self, conn: ConnId) -> Option<SocketWriteResult>;

    /// Memory that the buffers of a connection occupy, in bytes. If `should_trim` is true, unused
    /// buffers are freed first.
    fn buffer_bytes(&mut self, conn: ConnId, should_trim: bool) -> usize;

    /// Closes a connection. `fault` is `None` if the client closed the connection, or if it is
    /// broken.
    fn close(&mut self, conn: ConnId, fault: Option<ClientFault>);

    /// Status of this node.
    fn status(&mut self) -> Status;

    /// Starts an operator's request. If it is accepted, the reply is the node's status. Otherwise,
    /// returns the result for the operator.
    fn execute_operator_request(
        &mut self,
        _request: OperatorRequest,
    ) -> Result<(), Box<RequestResult<Response>>> {
        Err(Box::new(RequestResult::Refused(Refusal::Unsupported)))
    }

    /// Like [`Self::execute_operator_request`], for a transport that needs the sender.
    fn execute_operator_request_from(
        &mut self,
        _conn: ConnId,
        _sender: &AuditActor,
        request: OperatorRequest,
    ) -> Result<(), Box<RequestResult<Response>>> {
        self.execute_operator_request(request)
    }

    /// This node's replica. The methods that describe the node's state are derived from it.
    fn replica(&self) -> Option<&Replica<Store>> {
        None
    }

    /// This node's state. Without it, a request that resumes a session is an ordinary write.
    fn store(&self) -> Option<&Store> {
        self.replica().map(Replica::app)
    }

    /// The result of `Store::access` for this node's state.
    fn access(&self) -> &AccessTable {
        self.store().map_or(AccessTable::empty(), Store::access)
    }

    /// The result of `Store::acl_changes` for this node's state.
    fn acl_changes(&self) -> &AclChanges {
        self.store().map_or(AclChanges::empty(), Store::acl_changes)
    }

    /// Whether this node can trust the permissions in its state.
    fn freshness(&self) -> Freshness {
        self.replica().map_or(Freshness::CaughtUp, Freshness::of)
    }

    /// The result of `Store::feature_level` for this node's state.
    fn feature_level(&self) -> Version {
        self.store().map_or(Version::FIRST, Store::feature_level)
    }

    /// The SHA-256 of a token. `None` if the transport does not support tokens.
    fn digest_token(&self, _token: &Token) -> Option<TokenDigest> {
        None
    }

    /// The result of `Store::page_bytes` for this node's state.
    fn page_bytes(&mut self, query: &Query) -> usize {
        self.store().map_or(usize::MAX, |store| store.page_bytes(query))
    }

    /// The result of `Store::implicit_key_count` for this node's state.
    fn implicit_key_count(&mut self, command: &Command, limit: usize) -> usize {
        self.store().map_or(0, |store| store.implicit_key_count(command, limit))
    }

    /// The state of this node, for the handshake of a ZooKeeper client. `None` if the node cannot
    /// open sessions: it has been without a leader for long, or has not reached
    /// [`ZOOKEEPER_FEATURE_LEVEL`](crate::api::ZOOKEEPER_FEATURE_LEVEL).
    fn zookeeper_node_state(&mut self) -> Option<ZkNodeState> {
        ZkNodeState::of(self.replica()?)
    }

    /// The result of `Replica::applied_revision`.
    fn applied_revision(&self) -> Revision {
        self.replica().map_or(Revision::ZERO, Replica::applied_revision)
    }

    /// True if this node belongs to an ensemble that has formed, and is looking for its leader.
    fn is_looking(&self) -> bool {
        self.replica().map(Replica::node).is_some_and(|node| {
            !node.ensemble().is_forming() && node.status().role == RoleStatus::Looking
        })
    }

    /// True if the runtime holds back all requests, because the node's data may be a restored
    /// backup that the other servers do not share.
    fn awaits_majority(&self) -> bool {
        false
    }

    /// The node, address and logins of a connection that uses `session`.
    fn describe_client(&mut self, _conn: ConnId, _session: SessionId) -> Option<SessionClient> {
        None
    }

    /// The reply to a four-letter word on the connection `conn`.
    fn four_letter_word(
        &mut self,
        _conn: ConnId,
        _word: [u8; 4],
        _watches: ZkWatchCounts,
    ) -> Payload {
        Payload::from([].as_slice())
    }

    /// True if the current iteration of the event loop has used up its time for clients. Returning
    /// true restarts the timer, so that the next queue of connections gets time too.
    fn is_out_of_time(&mut self) -> bool;
}

/// Whether a node can trust the permissions in its state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Freshness {
    /// The node replays a log, and so passes through all permissions of the past. Or it has yet to,
    /// and its ACLs may be older than those that it knew before its restart.
    #[default]
    Outdated,
    /// The node has replayed its own log up to this revision. Either its state contains no ACL, or
    /// its log contains nothing newer.
    Recovered(Revision),
    /// The node has been up to date at some time since its start.
    CaughtUp,
}

impl Freshness {
    fn of(replica: &Replica<Store>) -> Self {
        if replica.has_caught_up() {
            Self::CaughtUp
        } else if replica.is_at_recovered_commit()
            && (!replica.app().has_acls() || replica.has_applied_whole_log())
        {
            Self::Recovered(replica.applied_revision())
        } else {
            Self::Outdated
        }
    }
}

/// What the handshake of a ZooKeeper client depends on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ZkNodeState {
    pub(super) cluster: ClusterId,
    pub(super) applied: Revision,
}

impl ZkNodeState {
    /// The result of [`Transport::zookeeper_node_state`] for a replica.
    pub fn of(replica: &Replica<Store>) -> Option<Self> {
        if replica.app().feature_level() < ZOOKEEPER_FEATURE_LEVEL || replica.is_cut_off() {
            return None;
        }
        Some(Self {
            cluster: replica.node().ensemble().committed().cluster()?,
            applied: replica.applied_revision(),
        })
    }
}

/// Result of reading from a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SocketReadResult {
    /// Number of bytes read.
    pub bytes: usize,
    /// True if the socket may have more data.
    pub has_more: bool,
    /// True if the client has closed its sending side.
    pub is_eof: bool,
}

/// The next request of a client, as far as it has arrived.
#[derive(Clone, PartialEq, Debug)]
pub enum NextRequest {
    /// The request has arrived completely.
    Request(InboundRequest),
    /// The request has not arrived completely. Contains the minimum size of the whole request in
    /// bytes, or 0 if no part of it has arrived.
    Partial(usize),
    /// Invalid data. The transport has already sent an error to the client. The caller must close
    /// the connection.
    Invalid,
}

/// A client's request.
#[derive(Clone, PartialEq, Debug)]
pub struct InboundRequest {
    /// Id that the client gave the request.
    pub id: u64,
    /// Timeout that the client has set for the request.
    pub timeout: Micros,
    /// Size of the request in bytes.
    pub bytes: usize,
    /// The operation, or an error reply if the request cannot be executed.
    pub op: Result<Op, Box<RequestResult<Response>>>,
}

impl InboundRequest {
    pub(super) fn deadline(&self, received_at: Instant) -> Instant {
        received_at.after(self.timeout.min(MAX_REQUEST_TIMEOUT))
    }
}

/// The result of a status request, and of an operator's request that was accepted.
pub(super) fn status_result(status: Status) -> RequestResult<Response> {
    RequestResult::Done { revision: status.revision, response: Response::Status(Box::new(status)) }
}

/// A reply to a client.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Reply<'a> {
    /// Id that the client gave the request.
    pub id: u64,
    /// Result of the request, or changes that a watch reports.
    pub result: &'a RequestResult<Response>,
    /// True for every message of a watch after the first reply. False for all other replies.
    pub is_event: bool,
}

/// Result of writing to a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SocketWriteResult {
    /// Number of bytes that the socket has accepted.
    pub bytes: usize,
    /// Number of bytes left in the send buffer.
    pub unsent: usize,
}

/// Why a connection is closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientFault {
    /// The client reads its replies too slowly, or not at all.
    SlowReader,
    /// The client began a request, but did not complete it in time.
    IncompleteRequest,
    /// The connection was idle for too long.
    Idle,
    /// Other connections wait for memory, while this connection uses a lot of it and makes no
    /// progress.
    MemoryPressure,
    /// There are too many status-only connections, and this is the oldest one.
    TooManyStatusOnly,
    /// A ZooKeeper client has seen a zxid that this node has not applied.
    ZxidAhead,
    /// The node cannot serve a ZooKeeper client: it has no leader, no free slot or too low a
    /// feature level, is stopping, or has installed a snapshot.
    Unavailable,
    /// A request of a ZooKeeper client was refused for this reason, for which the protocol has no
    /// error code. Or any client has failed to authenticate in time.
    Refused(Refusal),
    /// The result of a ZooKeeper client's write is unknown.
    UnknownResult,
    /// The session of a ZooKeeper client has ended, or has moved to another connection.
    SessionLost,
    /// ZooKeeper's watches and events exceed their budget, and this connection uses the most.
    WatchMemory,
    /// Other clients' writes have made the pipelined lists of ZooKeeper's clients outgrow the budget.
    ListMemory,
    /// The reply to a multiRead would exceed its limit.
    ReplyTooLarge,
}
