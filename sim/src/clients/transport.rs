//! The transport that the production service uses in place of sockets.

use super::access::credentials::digest_token;
use super::connections::{ClientConnection, ClientKind};
use super::zookeeper::socket::NextPacket;
use crate::model::net::pipe::Packet;
use crate::model::size;
use crate::violation::{CheckResult, ensure, fail};
use std::collections::BTreeMap;
use std::slice;
use zabkeeper_core::replica::Replica;
use zabkeeper_core::types::{ConnId, Micros, NodeId, Payload, Rng, RngExt};
use zabkeeper_core::zab::Status;
use zabkeeper_proto::client::ClientReply;
use zabkeeper_tree::api::{
    Op, Query, RequestResult, Response, Token, TokenDigest, ZkRead, ZkRequest, ZkWatchCounts,
    ZkWatchKind,
};
use zabkeeper_tree::service::{
    ClientFault, InboundRequest, NextRequest, Reply, SocketReadResult, SocketWriteResult, Transport,
};
use zabkeeper_tree::store::{Store, request_cost};

/// Number of request bytes that count as one unit of work. The work of a loop iteration is limited.
const BYTES_PER_WORK_UNIT: usize = 512;
/// Number of watch events by which a loop iteration may exceed its limit, because it does not check
/// the limit after every event.
const EVENT_LIMIT_SLACK: usize = 64;
/// Work that each check and step of a transaction causes, expressed as a number of bytes. The check
/// of a loop iteration's work does not use [`request_cost`], because it must notice mistakes there.
const TXN_ELEMENT_COST_BYTES: usize = 64;

/// Maximum size in bytes of a watch event that may be sent without reserving memory for it.
const UNRESERVED_EVENT_BYTES: usize = 8 << 10;

/// Simulated transport through which the service of a process reads, writes and closes client
/// connections.
pub(crate) struct SimTransport<'a> {
    pub(crate) connections: &'a mut BTreeMap<ConnId, ClientConnection>,
    pub(crate) replica: &'a Replica<Store>,
    /// If set, some randomly chosen calls of `is_out_of_time` return true, as if the time of the
    /// loop iteration had run out.
    pub(crate) rng: Option<&'a mut Rng>,
    pub(crate) changes: Vec<ConnChange>,
    /// Total work of the requests that the service has taken, in bytes.
    pub(crate) total_work_bytes: usize,
    /// Work of the largest of these requests.
    pub(crate) largest_work_bytes: usize,
    /// See [`ClientConnections::max_watch_depth`].
    pub(crate) max_watch_depth: &'a mut usize,
    /// Memory budget of all connections, in bytes.
    pub(crate) memory_budget_bytes: usize,
    /// True once the service has asked to free unused buffers, as it does while memory is short.
    pub(crate) memory_was_short: bool,
    /// Number of watch events sent since the service last checked the time.
    pub(crate) events_since_time_check: usize,
    pub(crate) max_events_between_time_checks: usize,
    /// Description of the first violation, if any.
    pub(crate) violation: Option<String>,
}

/// Change to a client connection that the simulation must handle after the service has run.
pub(crate) enum ConnChange {
    /// A reply was sent on a connection of the simulated network.
    Reply(ConnId, Packet),
    /// A reply waits for a slow client. The simulation must schedule the client's next read.
    SlowReader(ConnId),
    /// The service has closed a connection.
    Closed(Box<ClientConnection>, Option<ClientFault>),
}

impl Transport for SimTransport<'_> {
    fn read(&mut self, conn: ConnId, max: usize, expected: usize) -> Option<SocketReadResult> {
        let connection = self.connections.get_mut(&conn)?;
        if let Some(socket) = &mut connection.zookeeper {
            let missing = expected.saturating_sub(socket.buffer.len()).max(1);
            let bytes = socket.read(if expected > 0 { missing } else { max });
            let has_more = !socket.unread.is_empty();
            let is_eof = connection.input_closed && !has_more;
            return Some(SocketReadResult { bytes, has_more, is_eof });
        }
        let max = if expected > 0 {
            expected.saturating_sub(connection.partial_bytes).max(1)
        } else {
            max
        };
        let mut bytes = 0;
        while bytes < max
            && let Some(next) = connection.inbox.front()
        {
            let total = size::client_op_bytes(&next.op);
            // The last byte of some requests never arrives.
            let arrived = total - usize::from(connection.never_finishes_request());
            let part = (arrived - connection.partial_bytes).min(max - bytes);
            connection.partial_bytes += part;
            bytes += part;
            if connection.partial_bytes < total {
                break;
            }
            connection.partial_bytes = 0;
            connection.decoded_requests.extend(connection.inbox.pop_front());
        }
        Some(SocketReadResult { bytes, has_more: bytes >= max, is_eof: connection.input_closed })
    }

    fn next_request(&mut self, conn: ConnId) -> NextRequest {
        let Some(connection) = self.connections.get_mut(&conn) else { return NextRequest::Invalid };
        if let Some(socket) = &mut connection.zookeeper {
            return match socket.next_packet() {
                Ok(NextPacket::Request(request, bytes)) => {
                    *self.max_watch_depth =
                        recursive_watch_depth(&request).max(*self.max_watch_depth);
                    self.count_work(bytes, zookeeper_element_count(&request));
                    NextRequest::Request(request)
                }
                Ok(NextPacket::Partial(bytes)) => NextRequest::Partial(bytes),
                Err(error) => {
                    assert!(connection.is_hostile(), "the codec refuses a valid packet: {error}");
                    NextRequest::Invalid
                }
            };
        }
        let Some(next) = connection.decoded_requests.pop_front() else {
            let partial = connection.inbox.front().filter(|_| connection.partial_bytes > 0);
            return NextRequest::Partial(partial.map_or(0, |next| size::client_op_bytes(&next.op)));
        };
        let length = size::client_op_bytes(&next.op);
        let elements = size::txn_element_count(&next.op);
        if let Op::Read { query: Query::Watch { watch, .. }, .. } = &next.op {
            *self.max_watch_depth = watch.path.segments().count().max(*self.max_watch_depth);
        }
        let timeout = Micros::millis(u64::from(next.timeout_ms));
        let bytes = request_cost(length, elements);
        let op = match &connection.client {
            ClientKind::Hostile(hostile) if hostile.sends_invalid_requests() => {
                Err(Box::new(RequestResult::Invalid("no".to_string())))
            }
            _ => Ok(next.op),
        };
        self.count_work(length, elements);
        NextRequest::Request(InboundRequest { id: next.id, timeout, bytes, op })
    }

    fn reply(&mut self, conn: ConnId, reply: Reply<'_>) -> usize {
        let bytes = size::result_bytes(reply.result);
        if reply.is_event && bytes > UNRESERVED_EVENT_BYTES {
            let used = bytes
                + self.connections.values().map(ClientConnection::buffered_bytes).sum::<usize>();
            if used > self.memory_budget_bytes {
                let detail = format!("a change of {bytes} bytes is reported, which makes {used}");
                self.violation.get_or_insert(detail);
            }
        }
        let Some(connection) = self.connections.get_mut(&conn) else { return 0 };
        let Reply { id, result, is_event } = reply;
        let was_empty = connection.outbox.is_empty();
        self.events_since_time_check += usize::from(is_event);
        self.max_events_between_time_checks =
            self.max_events_between_time_checks.max(self.events_since_time_check);
        match result {
            RequestResult::Done { response: Response::Changes(changes), .. } if is_event => {
                let late_change = changes.changes.iter().find(|revision_changes| {
                    revision_changes.revision <= connection.shown_revision
                });
                if let Some(revision_changes) = late_change {
                    let change = revision_changes.revision;
                    let shown = connection.shown_revision;
                    let detail =
                        format!("{conn} gets the change {change} after a reply at {shown}");
                    self.violation.get_or_insert(detail);
                }
            }
            RequestResult::Done { revision, .. } => {
                connection.shown_revision = connection.shown_revision.max(*revision)
            }
            _ => {}
        }
        let (packet, bytes) = match connection.zookeeper.as_mut().map(|it| it.encode(reply)) {
            Some(encoded) => {
                let bytes = encoded.len();
                (Packet::Bytes(encoded), bytes)
            }
            None => (Packet::Reply(Box::new(ClientReply { id, result: result.clone() })), bytes),
        };
        connection.outbox.push_back((packet, bytes));
        connection.outbox_bytes += bytes;
        if was_empty && connection.read_bytes_per_second.is_some() {
            self.changes.push(ConnChange::SlowReader(conn));
        }
        connection.outbox_bytes
    }

    fn write(&mut self, conn: ConnId) -> Option<SocketWriteResult> {
        let connection = self.connections.get_mut(&conn)?;
        if connection.read_bytes_per_second.is_none() {
            while let Some((reply, bytes)) = connection.outbox.pop_front() {
                connection.drained_bytes += bytes;
                connection.outbox_bytes -= bytes;
                if let ClientKind::Regular(net_conn) = connection.client {
                    self.changes.push(ConnChange::Reply(net_conn, reply));
                }
            }
        }
        Some(SocketWriteResult {
            bytes: std::mem::take(&mut connection.drained_bytes),
            unsent: connection.outbox_bytes,
        })
    }

    fn buffer_bytes(&mut self, conn: ConnId, trim: bool) -> usize {
        self.memory_was_short |= trim;
        self.connections.get(&conn).map_or(0, ClientConnection::buffered_bytes)
    }

    fn close(&mut self, conn: ConnId, fault: Option<ClientFault>) {
        if let Some(connection) = self.connections.remove(&conn) {
            self.changes.push(ConnChange::Closed(Box::new(connection), fault));
        }
    }

    fn status(&mut self) -> Status {
        self.replica.status()
    }

    fn replica(&self) -> Option<&Replica<Store>> {
        Some(self.replica)
    }

    fn digest_token(&self, token: &Token) -> Option<TokenDigest> {
        Some(digest_token(token))
    }

    fn four_letter_word(&mut self, _conn: ConnId, word: [u8; 4], _: ZkWatchCounts) -> Payload {
        word.as_slice().into()
    }

    fn is_out_of_time(&mut self) -> bool {
        self.events_since_time_check = 0;
        self.rng.as_mut().is_some_and(|rng| rng.chance(100_000))
    }
}

/// Number of path segments of the deepest recursive watch that a ZooKeeper request sets.
fn recursive_watch_depth(request: &InboundRequest) -> usize {
    let watches = match &request.op {
        Ok(Op::ZooKeeper(ZkRequest::AddWatch(watch))) => slice::from_ref(watch),
        Ok(Op::ZooKeeper(ZkRequest::Read { read: ZkRead::SetWatches { watches, .. }, .. })) => {
            watches
        }
        _ => &[],
    };
    let recursive = watches.iter().filter(|watch| watch.kind == ZkWatchKind::Recursive);
    recursive.map(|watch| watch.path.segments().count()).max().unwrap_or_default()
}

/// Number of operations or watches in a ZooKeeper request.
fn zookeeper_element_count(request: &InboundRequest) -> usize {
    match &request.op {
        Ok(Op::ZooKeeper(ZkRequest::Write(ops))) => ops.len(),
        Ok(Op::ZooKeeper(ZkRequest::Read { read: ZkRead::SetWatches { watches, .. }, .. })) => {
            watches.len()
        }
        _ => 0,
    }
}

impl SimTransport<'_> {
    /// Records that the service has taken a request with this size and number of elements.
    fn count_work(&mut self, bytes: usize, elements: usize) {
        let work = bytes.max(TXN_ELEMENT_COST_BYTES * elements);
        self.total_work_bytes += work;
        self.largest_work_bytes = self.largest_work_bytes.max(work);
    }

    /// Checks what the service has done through this transport. `batch` is its limit for the work
    /// of one loop iteration.
    pub(crate) fn check_limits(&self, node: NodeId, batch: usize) -> CheckResult {
        if let Some(detail) = &self.violation {
            fail!("changes are reported in time and within the budget", "{detail}");
        }
        // An iteration may exceed its limits, because it always completes the request or the
        // watches that it has begun to handle.
        let is_evicted = |change: &&ConnChange| matches!(change, ConnChange::Closed(_, Some(_)));
        let extra_requests = 2 + 2 * self.changes.iter().filter(is_evicted).count();
        let work = self.total_work_bytes / BYTES_PER_WORK_UNIT;
        let limit =
            2 * batch + extra_requests * (2 + self.largest_work_bytes / BYTES_PER_WORK_UNIT);
        ensure!(work <= limit, "the work of a turn is limited", "{node} took {work}, not {limit}");
        let events = self.max_events_between_time_checks;
        ensure!(
            events <= batch + EVENT_LIMIT_SLACK,
            "the work of a turn is limited",
            "{node} sent {events} events at once"
        );
        Ok(())
    }
}
