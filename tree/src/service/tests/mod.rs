//! Tests of the service with connections in memory. There are no sockets, no replica, and no clock.

use super::*;
use crate::api::{
    Command, Effect, KeyValue, Op, OperatorRequest, Page, Path, Refusal, Response, RevisionChanges,
    Stat, Token, TokenDigest, Watch, WatchReport, WatchScope, WatchStatus, ZkWatchCounts,
};
use crate::store::Store;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec;
use core::mem;
use core::net::Ipv4Addr;
use zabkeeper_core::replica::{Replica, Request};
use zabkeeper_core::types::{ClusterId, Incarnation, Micros, NodeId, Payload, ReadLevel};
use zabkeeper_core::zab::{Membership, Status};

mod access;
mod deadlines;
mod fair_share;
mod fairness;
mod memory;
mod operators;
mod transactions;
mod watches;
mod zookeeper;

const NO_BACKLOG: NodeBacklog =
    NodeBacklog { disk_bytes: 0, pending_write_bytes: 0, deferred_reads: 0, is_leaderless: false };
const DISK_BACKLOG: NodeBacklog = NodeBacklog { disk_bytes: 65 << 20, ..NO_BACKLOG };

fn at_millis(millis: u64) -> Instant {
    Instant::from_micros(millis * 1000)
}

fn addr(last_octet: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 0, last_octet))
}

fn path(text: &str) -> Path {
    Path::parse(text).unwrap()
}

fn set() -> Op {
    Op::Write(Command::Set { path: path("a"), value: b"x".as_slice().into() })
}

fn get() -> Op {
    Op::Read { query: Query::Get { path: path("a") }, level: ReadLevel::Linearizable }
}

fn list_at(level: ReadLevel) -> Op {
    let query = Query::List {
        path: path("a"),
        recursive: false,
        after: None,
        limit: 10,
        with_values: true,
    };
    Op::Read { query, level }
}

fn list() -> Op {
    list_at(ReadLevel::Local(Revision::ZERO))
}

fn ok_reply(response: Response) -> RequestResult<Response> {
    RequestResult::Done { revision: Revision::ZERO, response }
}

fn write_reply() -> RequestResult<Response> {
    ok_reply(Response::Written(Ok(Stat::default())))
}

/// A reply that contains a value of `bytes` bytes.
fn value_reply(bytes: usize) -> RequestResult<Response> {
    let key_value =
        KeyValue { path: path("a"), value: Some(vec![0; bytes].into()), stat: Stat::default() };
    ok_reply(Response::KeyValue(Some(key_value)))
}

/// A reply that contains a page with a single value of `bytes` bytes.
fn page_reply(bytes: usize) -> RequestResult<Response> {
    let value = Some(vec![0; bytes].into());
    let node = KeyValue { path: path("a/b"), value, stat: Stat::default() };
    ok_reply(Response::List(Some(Page { nodes: vec![node], more: false })))
}

fn node_status() -> Status {
    let members = Arc::new(Membership::initial(BTreeMap::new()));
    Status::initial(NodeId::new(1), Incarnation::new(1), members)
}

/// A client, with the data in transit in both directions.
#[derive(Debug, Default)]
struct FakeClient {
    is_subscribed: bool,
    /// Requests that the client has sent, but the transport has not read.
    requests_in_socket: VecDeque<InboundRequest>,
    /// Requests that the transport has read, but the service has not taken.
    buffered_requests: VecDeque<InboundRequest>,
    /// Size in bytes of the incomplete request that follows the complete requests.
    partial_request_bytes: usize,
    /// Number of bytes of the incomplete request that the transport has read.
    partial_request_bytes_read: usize,
    is_read_closed: bool,
    /// Number of bytes that the client's socket accepts in each write. `None` means no limit.
    bytes_per_write: Option<usize>,
    unsent_bytes: usize,
    replies: Vec<SentReply>,
}

impl FakeClient {
    fn has_complete_upload(&self) -> bool {
        self.partial_request_bytes > 0
            && self.partial_request_bytes_read == self.partial_request_bytes
    }
}

#[derive(Debug)]
struct SentReply {
    id: u64,
    result: RequestResult<Response>,
    is_event: bool,
}

/// A transport in memory, with all clients.
#[derive(Debug, Default)]
struct FakeTransport {
    clients: BTreeMap<ConnId, FakeClient>,
    closed_conns: Vec<(ConnId, Option<ClientFault>)>,
    /// The replies that closed connections had received, and no test had taken.
    last_replies: BTreeMap<ConnId, Vec<SentReply>>,
    /// Largest total size of all buffers so far, in bytes.
    peak_bytes: usize,
    /// True if a loop iteration has time for only one connection of each queue.
    is_slow: bool,
    /// Size of every page in bytes. `None` stands for full pages.
    page_bytes: Option<usize>,
    operator_requests: Vec<OperatorRequest>,
    /// The reason to refuse all requests of operators. `None` accepts them.
    operator_refusal: Option<Refusal>,
    /// Only the tests of access control use it.
    store: Store,
    /// Takes the place of `store` and `page_bytes`.
    replica: Option<Replica<Store>>,
    /// `None` once the node has caught up.
    freshness: Option<Freshness>,
    is_looking: bool,
    awaits_majority: bool,
    applied_revision: Revision,
}

impl FakeTransport {
    fn buffer_bytes_of(client: &FakeClient) -> usize {
        let requests: usize = client.buffered_requests.iter().map(|request| request.bytes).sum();
        requests + client.partial_request_bytes_read + client.unsent_bytes
    }
}

impl Transport for FakeTransport {
    fn is_subscribed(&mut self, conn: ConnId) -> bool {
        self.clients[&conn].is_subscribed
    }

    fn read(&mut self, conn: ConnId, max_bytes: usize, _: usize) -> Option<SocketReadResult> {
        let client = self.clients.get_mut(&conn)?;
        let mut bytes = 0;
        while bytes < max_bytes
            && let Some(request) = client.requests_in_socket.pop_front()
        {
            bytes += request.bytes;
            client.buffered_requests.push_back(request);
        }
        if client.requests_in_socket.is_empty() {
            let rest = (client.partial_request_bytes - client.partial_request_bytes_read)
                .min(max_bytes.saturating_sub(bytes));
            client.partial_request_bytes_read += rest;
            bytes += rest;
        }
        let has_more = !client.requests_in_socket.is_empty()
            || client.partial_request_bytes_read < client.partial_request_bytes;
        Some(SocketReadResult { bytes, has_more, is_eof: client.is_read_closed })
    }

    fn next_request(&mut self, conn: ConnId) -> NextRequest {
        let Some(client) = self.clients.get_mut(&conn) else { return NextRequest::Invalid };
        match client.buffered_requests.pop_front() {
            Some(request) => NextRequest::Request(request),
            None if client.partial_request_bytes_read > 0 => {
                NextRequest::Partial(client.partial_request_bytes)
            }
            None => NextRequest::Partial(0),
        }
    }

    fn reply(&mut self, conn: ConnId, reply: Reply<'_>) -> usize {
        let Some(client) = self.clients.get_mut(&conn) else { return 0 };
        client.unsent_bytes += budget::reply_memory_bytes(reply.result);
        client.replies.push(SentReply {
            id: reply.id,
            result: reply.result.clone(),
            is_event: reply.is_event,
        });
        client.unsent_bytes
    }

    fn write(&mut self, conn: ConnId) -> Option<SocketWriteResult> {
        let client = self.clients.get_mut(&conn)?;
        let bytes = client.bytes_per_write.unwrap_or(usize::MAX).min(client.unsent_bytes);
        client.unsent_bytes -= bytes;
        Some(SocketWriteResult { bytes, unsent: client.unsent_bytes })
    }

    fn buffer_bytes(&mut self, conn: ConnId, _: bool) -> usize {
        self.peak_bytes =
            self.peak_bytes.max(self.clients.values().map(Self::buffer_bytes_of).sum());
        self.clients.get(&conn).map_or(0, Self::buffer_bytes_of)
    }

    fn close(&mut self, conn: ConnId, fault: Option<ClientFault>) {
        if let Some(client) = self.clients.remove(&conn) {
            self.last_replies.insert(conn, client.replies);
        }
        self.closed_conns.push((conn, fault));
    }

    fn status(&mut self) -> Status {
        node_status()
    }

    fn execute_operator_request(
        &mut self,
        request: OperatorRequest,
    ) -> Result<(), Box<RequestResult<Response>>> {
        if let Some(refusal) = self.operator_refusal {
            return Err(Box::new(RequestResult::Refused(refusal)));
        }
        self.operator_requests.push(request);
        Ok(())
    }

    fn store(&self) -> Option<&Store> {
        Some(self.replica.as_ref().map_or(&self.store, Replica::app))
    }

    fn freshness(&self) -> Freshness {
        self.freshness.unwrap_or(Freshness::CaughtUp)
    }

    fn is_looking(&self) -> bool {
        self.is_looking
    }

    fn awaits_majority(&self) -> bool {
        self.awaits_majority
    }

    fn applied_revision(&self) -> Revision {
        self.applied_revision
    }

    fn digest_token(&self, token: &Token) -> Option<TokenDigest> {
        Some(TokenDigest::new(*token.reveal()))
    }

    fn four_letter_word(&mut self, _: ConnId, word: [u8; 4], _: ZkWatchCounts) -> Payload {
        word.as_slice().into()
    }

    fn page_bytes(&mut self, query: &Query) -> usize {
        if let Some(replica) = &self.replica {
            return replica.app().page_bytes(query);
        }
        self.page_bytes.unwrap_or(usize::MAX)
    }

    /// The name of a deleted key is the number of keys below it.
    fn implicit_key_count(&mut self, command: &Command, limit: usize) -> usize {
        if let Some(replica) = &self.replica {
            return replica.app().implicit_key_count(command, limit);
        }
        match command {
            Command::Delete { path, .. } => limit.min(path.as_str().parse().unwrap_or(0)),
            Command::AsCaller(..) => self.store.implicit_key_count(command, limit),
            _ => 0,
        }
    }

    fn zookeeper_node_state(&mut self) -> Option<ZkNodeState> {
        Some(ZkNodeState { cluster: ClusterId::new(1), applied: Revision::ZERO })
    }

    fn is_out_of_time(&mut self) -> bool {
        self.is_slow
    }
}

/// A service with its clients.
struct ServiceHarness {
    service: Service,
    transport: FakeTransport,
    now_millis: u64,
    backlog: NodeBacklog,
}

impl ServiceHarness {
    fn new(configure: impl FnOnce(&mut Limits)) -> Self {
        let mut limits = Limits::default();
        configure(&mut limits);
        let mut harness = Self {
            service: Service::new(limits, RequestId::new(0)),
            transport: FakeTransport::default(),
            now_millis: 0,
            backlog: NO_BACKLOG,
        };
        // The first call of `write_replies` schedules the next heartbeat to watches, which is due
        // in two seconds.
        harness.service.write_replies(at_millis(0), &mut harness.transport);
        harness
    }

    fn connect(&mut self) -> ConnId {
        let (conn, _) = self.service.on_opened(at_millis(self.now_millis), addr(1));
        self.transport.clients.insert(conn, FakeClient::default());
        conn
    }

    fn client(&mut self, conn: ConnId) -> &mut FakeClient {
        self.transport.clients.get_mut(&conn).unwrap()
    }

    fn send(&mut self, conn: ConnId, id: u64, op: Op) {
        let request = InboundRequest { id, timeout: Micros::millis(5_000), bytes: 100, op: Ok(op) };
        self.client(conn).requests_in_socket.push_back(request);
        self.service.on_readable(at_millis(self.now_millis), conn);
    }

    /// Sends the first part of a request of `bytes` bytes.
    fn begin_upload(&mut self, conn: ConnId, bytes: usize) {
        self.client(conn).partial_request_bytes = bytes;
        self.service.on_readable(at_millis(self.now_millis), conn);
    }

    /// Completes the request that [`ServiceHarness::begin_upload`] has started.
    fn complete_upload(&mut self, conn: ConnId, op: Op) {
        let client = self.client(conn);
        let bytes = mem::take(&mut client.partial_request_bytes);
        client.partial_request_bytes_read = 0;
        let request = InboundRequest { id: 1, timeout: Micros::millis(5_000), bytes, op: Ok(op) };
        client.buffered_requests.push_back(request);
        self.service.on_readable(at_millis(self.now_millis), conn);
    }

    /// Reads requests as in one iteration of the event loop. Returns the requests for the replica.
    fn read_requests(&mut self) -> Vec<ClientRequest<Query>> {
        self.service.read_requests(at_millis(self.now_millis), self.backlog, &mut self.transport);
        self.service.check_invariants();
        self.service.take_requests()
    }

    /// Reads until no connection is queued for reading.
    fn read_all(&mut self) -> Vec<ClientRequest<Query>> {
        let mut all = self.read_requests();
        while !self.service.read_queue.is_empty() {
            all.extend(self.read_requests());
        }
        all
    }

    fn deliver_result(&mut self, request: &ClientRequest<Query>, result: RequestResult<Response>) {
        self.service.on_result(request.ticket, result);
    }

    /// Writes to the clients until nothing more can be sent. Returns the connections and the ids of
    /// the replies and events.
    fn flush_replies(&mut self) -> Vec<(ConnId, u64)> {
        while self.write_queue_len() > 0 || self.service.fanout.has_pending() {
            let before = self.write_queue_len();
            self.service.write_replies(at_millis(self.now_millis), &mut self.transport);
            if self.write_queue_len() >= before && !self.service.fanout.has_pending() {
                break;
            }
        }
        self.service.check_invariants();
        let clients = self.transport.clients.iter_mut();
        let replies = clients.flat_map(|(conn, client)| {
            client.replies.drain(..).map(|reply| (*conn, reply.id)).collect::<Vec<_>>()
        });
        replies.collect()
    }

    fn conns_with_complete_upload(&self) -> Vec<ConnId> {
        let clients = self.transport.clients.iter();
        clients.filter(|(_, client)| client.has_complete_upload()).map(|(conn, _)| *conn).collect()
    }

    /// Answers each request with `result`.
    fn deliver_result_to_all(
        &mut self,
        requests: &[ClientRequest<Query>],
        result: &RequestResult<Response>,
    ) {
        for request in requests {
            self.deliver_result(request, result.clone());
        }
    }

    /// Reads all requests, and answers each with `result`.
    fn read_and_answer_all(&mut self, result: &RequestResult<Response>) {
        let requests = self.read_all();
        self.deliver_result_to_all(&requests, result);
    }

    /// Number of connections that are queued for writing.
    fn write_queue_len(&self) -> usize {
        let (conn_count, lagging_count) = self.service.write_queue.lens();
        conn_count + lagging_count
    }

    fn advance_and_sweep(&mut self, millis: u64) -> Vec<(ConnId, Option<ClientFault>)> {
        self.now_millis += millis;
        self.service.sweep(at_millis(self.now_millis), &mut self.transport);
        if self.write_queue_len() > 0 {
            // The service closes the connection of a slow client only after it has tried to write
            // to the client.
            self.service.write_replies(at_millis(self.now_millis), &mut self.transport);
            self.service.sweep(at_millis(self.now_millis), &mut self.transport);
        }
        self.service.check_invariants();
        mem::take(&mut self.transport.closed_conns)
    }
}

fn is_page_request(request: &ClientRequest<Query>) -> bool {
    matches!(request.request, Request::Read { query: Query::List { .. }, .. })
}

#[test]
fn replies_are_sent_in_the_order_of_the_requests() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.connect();
    for (id, op) in [(7, get()), (8, set()), (9, get())] {
        harness.send(conn, id, op);
    }
    let requests = harness.read_requests();
    assert_eq!(requests.len(), 3);
    assert_eq!(harness.service.request_origin(requests[1].ticket), Some((Some(conn), 8)));
    harness.deliver_result(&requests[1], write_reply());
    assert_eq!(harness.flush_replies(), []);
    harness.deliver_result(&requests[0], ok_reply(Response::KeyValue(None)));
    assert_eq!(harness.flush_replies(), [(conn, 7), (conn, 8)]);
    harness.deliver_result(&requests[2], RequestResult::Refused(Refusal::NoLeader));
    assert_eq!(harness.flush_replies(), [(conn, 9)]);
    // A second answer to the same request is dropped.
    harness.deliver_result(&requests[2], RequestResult::Unknown);
    assert_eq!(harness.flush_replies(), []);
    assert!(harness.service.is_drained() && !harness.service.has_work(NO_BACKLOG));
}

#[test]
fn requests_of_a_closed_connection_are_cancelled() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.connect();
    for (id, op) in [(1, get()), (2, list()), (3, list())] {
        harness.send(conn, id, op);
    }
    let requests = harness.read_all();
    assert_eq!(requests.len(), 2, "the second listing waits for the first one");
    harness.service.on_closed(conn);
    let next = harness.connect();
    assert_eq!(slot_index(next), slot_index(conn));
    assert_eq!(harness.service.take_cancelled().len(), 2);
    harness.send(next, 1, get());
    harness.read_requests();
    harness.deliver_result(&requests[0], ok_reply(Response::KeyValue(None)));
    assert_eq!(harness.flush_replies(), []);
    harness.service.on_closed(next);
    harness.service.check_invariants();
    assert_eq!((harness.service.used_bytes(), harness.service.is_empty()), (0, true));
}

#[test]
fn each_client_gets_a_share_of_a_loop_iteration() {
    let mut harness = ServiceHarness::new(|limits| limits.work_per_iteration = 6);
    let conns = [harness.connect(), harness.connect()];
    for conn in conns {
        for id in 0..9 {
            harness.send(conn, id, get());
        }
    }
    assert_eq!(harness.read_requests().len(), 6);
    assert!(harness.service.has_work(NO_BACKLOG));
    harness.backlog = NodeBacklog { deferred_reads: 6, ..NO_BACKLOG };
    assert_eq!(harness.read_requests().len(), 0, "the replica has postponed enough reads");
    harness.backlog = NO_BACKLOG;
    assert_eq!(harness.read_requests().len(), 6);
}

#[test]
fn each_client_gets_a_share_of_the_replies() {
    let mut harness = ServiceHarness::new(|limits| limits.work_per_iteration = 6);
    let conns = [harness.connect(), harness.connect()];
    for id in 0..9 {
        harness.send(conns[0], id, get());
    }
    harness.send(conns[1], 9, get());
    for request in harness.read_all() {
        harness.deliver_result(&request, ok_reply(Response::KeyValue(None)));
    }
    harness.service.write_replies(at_millis(0), &mut harness.transport);
    let sent = conns.map(|conn| harness.client(conn).replies.len());
    assert_eq!(sent, [3, 1], "the second client does not wait for all replies of the first one");
    assert_eq!(harness.flush_replies().len(), 10);
}

#[test]
fn large_request_uses_more_of_the_work_budget() {
    let mut harness = ServiceHarness::new(|limits| limits.work_per_iteration = 100);
    let conns: Vec<ConnId> = (0..4).map(|_| harness.connect()).collect();
    for conn in &conns {
        for id in 0..2 {
            let request =
                InboundRequest { id, timeout: Micros::millis(5_000), bytes: 40_000, op: Ok(set()) };
            harness.client(*conn).requests_in_socket.push_back(request);
        }
        harness.service.on_readable(at_millis(0), *conn);
    }
    assert_eq!(harness.read_requests().len(), 2);
    assert_eq!(harness.read_all().len(), 6);
}

#[test]
fn a_client_with_too_many_requests_is_read_again_after_replies() {
    let mut harness = ServiceHarness::new(|limits| limits.max_pending_requests = 2);
    let conn = harness.connect();
    for id in 1..5 {
        harness.send(conn, id, get());
    }
    let requests = harness.read_all();
    assert_eq!(requests.len(), 2);
    harness.deliver_result_to_all(&requests, &ok_reply(Response::KeyValue(None)));
    harness.flush_replies();
    assert_eq!(harness.read_all().len(), 2);
}

#[test]
fn disk_backlog_blocks_writes_but_not_reads() {
    let mut harness = ServiceHarness::new(|_| ());
    let (writer, reader) = (harness.connect(), harness.connect());
    harness.send(writer, 1, set());
    harness.send(reader, 1, get());
    harness.backlog = DISK_BACKLOG;
    assert_eq!(harness.read_requests().len(), 1);
    assert!(!harness.service.has_work(DISK_BACKLOG) && harness.service.has_work(NO_BACKLOG));
    harness.backlog = NO_BACKLOG;
    let first = harness.read_requests();
    assert_eq!(first.len(), 1);
    // A write that cannot start in time is refused, so that the client knows that the write had no
    // effect.
    harness.send(writer, 2, set());
    harness.backlog = DISK_BACKLOG;
    harness.read_requests();
    harness.advance_and_sweep(4_999);
    assert_eq!(harness.read_all(), []);
    harness.advance_and_sweep(1);
    assert_eq!(harness.read_all(), []);
    harness.deliver_result(&first[0], write_reply());
    assert_eq!(harness.flush_replies(), [(writer, 1), (writer, 2)]);
}

#[test]
fn listings_without_a_leader_are_refused_together() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.connect();
    for id in 1..5 {
        harness.send(conn, id, list_at(ReadLevel::Linearizable));
    }
    harness.backlog = NodeBacklog { is_leaderless: true, ..NO_BACKLOG };
    let requests = harness.read_all();
    assert!(requests.len() == 1 && !is_page_request(&requests[0]), "it first asks for the state");
    harness.deliver_result(&requests[0], RequestResult::Refused(Refusal::NoLeader));
    assert_eq!(harness.read_all(), []);
    assert_eq!(harness.flush_replies(), [1, 2, 3, 4].map(|id| (conn, id)));
}

#[test]
fn listing_waits_until_the_state_is_fresh() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.connect();
    harness.send(conn, 1, list_at(ReadLevel::Linearizable));
    harness.send(conn, 2, get());
    let requests = harness.read_all();
    assert_eq!(requests.len(), 1, "the next request waits behind it");
    let response = Response::Sessions { sessions: Vec::new(), has_more: false };
    harness
        .deliver_result(&requests[0], RequestResult::Done { revision: Revision::new(7), response });
    let requests = harness.read_all();
    let Request::Read { level, .. } = &requests[0].request else { unreachable!() };
    assert_eq!((requests.len(), *level), (2, ReadLevel::Local(Revision::new(7))));
}

#[test]
fn clients_without_a_slot_only_get_the_status() {
    let mut harness = ServiceHarness::new(|limits| {
        limits.max_clients = 1;
        limits.status_only = 1;
    });
    harness.connect();
    let late = harness.connect();
    harness.send(late, 1, get());
    assert_eq!(harness.read_requests(), []);
    harness.service.write_replies(at_millis(0), &mut harness.transport);
    assert_eq!(harness.client(late).replies[0].result, RequestResult::Refused(Refusal::Full));
    let later = harness.connect();
    harness.read_requests();
    assert_eq!(harness.transport.closed_conns, [(late, Some(ClientFault::TooManyStatusOnly))]);
    assert_eq!(harness.advance_and_sweep(6_000)[1..], [(later, Some(ClientFault::Idle))]);
}

#[test]
fn a_client_without_a_slot_gets_the_next_free_one() {
    let mut harness = ServiceHarness::new(|limits| limits.max_clients = 1);
    let first = harness.connect();
    let late = harness.connect();
    harness.service.on_closed(first);
    harness.send(late, 1, get());
    assert_eq!(harness.read_requests().len(), 1);
    assert_eq!(harness.advance_and_sweep(6_000), []);
}

#[test]
fn local_requests_use_separate_reply_queue() {
    let mut harness = ServiceHarness::new(|_| ());
    let inbound = |id, op| InboundRequest { id, timeout: Micros::millis(10), bytes: 0, op: Ok(op) };

    harness.service.submit_local(at_millis(0), inbound(5, get()), node_status);
    let request = harness.service.take_requests().remove(0);
    assert_eq!(request.deadline, at_millis(10));
    harness.deliver_result(&request, ok_reply(Response::KeyValue(None)));
    assert_eq!(harness.service.next_local_reply(), Some((5, ok_reply(Response::KeyValue(None)))));
    harness.service.submit_local(at_millis(0), inbound(6, get()), node_status);
    let request = harness.service.take_requests().remove(0);
    harness.service.cancel_local(request.ticket);
    assert_eq!(harness.service.take_cancelled(), [request.ticket]);
    harness.service.begin_shutdown();
    harness.service.submit_local(at_millis(0), inbound(7, get()), node_status);
    assert_eq!(
        harness.service.next_local_reply(),
        Some((7, RequestResult::Refused(Refusal::Stopping)))
    );
}

#[test]
fn refusals_are_sent_in_order_too() {
    let mut harness = ServiceHarness::new(|limits| limits.max_value_bytes = 3);
    let conn = harness.connect();
    harness.send(conn, 1, get());
    let large = Command::Set { path: path("a"), value: b"four".as_slice().into() };
    harness.send(conn, 2, Op::Write(large));
    let invalid = Err(RequestResult::Invalid("no".into()).into());
    let request = InboundRequest { id: 3, timeout: Micros::new(0), bytes: 9, op: invalid };
    harness.client(conn).requests_in_socket.push_back(request);
    let requests = harness.read_requests();
    assert_eq!((requests.len(), harness.flush_replies()), (1, vec![]));
    harness.deliver_result(&requests[0], ok_reply(Response::KeyValue(None)));
    assert_eq!(harness.flush_replies(), [(conn, 1), (conn, 2), (conn, 3)]);
}

#[test]
fn half_closed_client_gets_all_replies() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.connect();
    harness.send(conn, 1, get());
    harness.client(conn).is_read_closed = true;
    let requests = harness.read_requests();
    assert_eq!((harness.flush_replies(), harness.transport.closed_conns.len()), (vec![], 0));
    harness.deliver_result(&requests[0], ok_reply(Response::KeyValue(None)));
    harness.service.write_replies(at_millis(0), &mut harness.transport);
    assert_eq!(harness.transport.closed_conns, [(conn, None)]);
}

#[test]
fn connection_that_ends_mid_request_is_closed() {
    let mut harness = ServiceHarness::new(|_| ());
    let conn = harness.connect();
    harness.begin_upload(conn, 50);
    harness.client(conn).partial_request_bytes_read = 0;
    harness.client(conn).is_read_closed = true;
    harness.read_all();
    assert_eq!(harness.transport.closed_conns, [(conn, None)]);
}
