//! Client I/O of a simulated process. A *turn* corresponds to one iteration of the production event
//! loop: it reads requests, passes them to the replica and writes replies.

use crate::check::{CheckResult, Violation, ensure};
use crate::clients::connections::{ClientConnection, ClientConnections, ClientKind};
use crate::world::host::Process;
use crate::world::net::Packet;
use crate::world::rng::RngExt;
use crate::world::{World, WorldEvent, bandwidth, codec, host_index, size};
use std::collections::BTreeMap;
use zabkeeper_core::api::{Command, Effect, Op, Query, RequestResult, Response, Txn, TxnResult};
use zabkeeper_core::mutants::{self, Mutant};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::{ClientRequest, Input, Replica, Request};
use zabkeeper_core::service::{
    ClientFault, InboundRequest, NextRequest, NodeBacklog, Reply, Service, SocketReadResult,
    SocketWriteResult, Transport,
};
use zabkeeper_core::store::{Store, request_cost};
use zabkeeper_core::types::{ConnId, EntryMeta, Instant, Micros, NodeId, Revision, Rng};
use zabkeeper_core::zab::{Event, Status};
use zabkeeper_proto::client::ClientReply;

/// Number of request bytes that count as one unit of work. The work of a turn is limited.
const BYTES_PER_WORK_UNIT: usize = 512;
/// Work that each check and step of a transaction causes, expressed as a number of bytes. The check
/// of a turn's work does not use [`request_cost`], because it must notice mistakes there.
const TXN_ELEMENT_COST_BYTES: usize = 64;
/// Maximum size in bytes of a watch event that may be sent without reserving memory for it.
const UNRESERVED_EVENT_BYTES: usize = 8 << 10;
/// Number of watch events by which a turn may exceed its limit, because it does not check the limit
/// after every event.
const EVENT_LIMIT_SLACK: usize = 64;

/// Simulated transport through which the service of a process reads, writes and closes client
/// connections.
pub(super) struct SimTransport<'a> {
    connections: &'a mut BTreeMap<ConnId, ClientConnection>,
    replica: &'a Replica<Store>,
    /// If set, some randomly chosen calls of `is_out_of_time` return true, as if the time of the
    /// turn had run out.
    rng: Option<&'a mut Rng>,
    changes: Vec<ConnChange>,
    /// Total work of the requests that the service has taken, and work of the largest one, in
    /// bytes.
    work_taken: (usize, usize),
    /// See [`ClientConnections::deepest_watch`].
    deepest_watch: &'a mut usize,
    /// Memory budget of all connections, in bytes.
    memory_budget: usize,
    /// True once the service has asked to free unused buffers, as it does while memory is short.
    memory_was_short: bool,
    /// Number of watch events sent since the service last checked the time, and the highest value
    /// that this number has reached.
    event_counts: (usize, usize),
    /// Description of the first violation, if any.
    violation: Option<String>,
}

/// Change to a client connection that the simulation must handle after the service has run.
pub(super) enum ConnChange {
    /// A reply was sent on a connection of the simulated network.
    Reply(ConnId, ClientReply),
    /// A reply waits for a slow client. The simulation must schedule the client's next read.
    SlowReader(ConnId),
    /// The service has closed a connection.
    Closed(ClientConnection, Option<ClientFault>),
}

impl Transport for SimTransport<'_> {
    fn read(&mut self, conn: ConnId, max: usize, expected: usize) -> Option<SocketReadResult> {
        let connection = self.connections.get_mut(&conn)?;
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
            connection.decoded.extend(connection.inbox.pop_front());
        }
        Some(SocketReadResult { bytes, has_more: bytes >= max, is_eof: connection.input_closed })
    }

    fn next_request(&mut self, conn: ConnId) -> NextRequest {
        let Some(connection) = self.connections.get_mut(&conn) else { return NextRequest::Invalid };
        let Some(next) = connection.decoded.pop_front() else {
            let partial = connection.inbox.front().filter(|_| connection.partial_bytes > 0);
            return NextRequest::Partial(partial.map_or(0, |next| size::client_op_bytes(&next.op)));
        };
        let (length, elements) = (size::client_op_bytes(&next.op), size::txn_elements(&next.op));
        let work = length.max(TXN_ELEMENT_COST_BYTES * elements);
        self.work_taken = (self.work_taken.0 + work, self.work_taken.1.max(work));
        if let Op::Read { query: Query::Watch { watch, .. }, .. } = &next.op {
            *self.deepest_watch = watch.path.segments().count().max(*self.deepest_watch);
        }
        let timeout = Micros::millis(u64::from(next.timeout_ms));
        let bytes = request_cost(length, elements);
        let op = match &connection.client {
            ClientKind::Hostile(hostile) if hostile.sends_invalid_requests() => {
                Err(Box::new(RequestResult::Invalid("no".to_string())))
            }
            _ => Ok(next.op),
        };
        NextRequest::Request(InboundRequest { id: next.id, timeout, bytes, op })
    }

    fn reply(&mut self, conn: ConnId, reply: Reply<'_>) -> usize {
        let bytes = size::result_bytes(reply.result);
        if reply.is_event && bytes > UNRESERVED_EVENT_BYTES {
            let used = bytes
                + self.connections.values().map(ClientConnection::buffered_bytes).sum::<usize>();
            if used > self.memory_budget {
                let detail = format!("a change of {bytes} bytes is reported, which makes {used}");
                self.violation.get_or_insert(detail);
            }
        }
        let Some(connection) = self.connections.get_mut(&conn) else { return 0 };
        let (Reply { id, result, is_event }, idle) = (reply, connection.outbox.is_empty());
        self.event_counts.0 += usize::from(is_event);
        self.event_counts.1 = self.event_counts.1.max(self.event_counts.0);
        match result {
            RequestResult::Done { response: Response::Changes(changes), .. } if is_event => {
                let late_change = changes
                    .changes
                    .iter()
                    .find(|changed| changed.revision <= connection.shown_revision);
                if let Some(changed) = late_change {
                    let (change, shown) = (changed.revision, connection.shown_revision);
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
        connection.outbox.push_back((ClientReply { id, result: result.clone() }, bytes));
        connection.outbox_bytes += bytes;
        if idle && connection.read_rate.is_some() {
            self.changes.push(ConnChange::SlowReader(conn));
        }
        connection.outbox_bytes
    }

    fn write(&mut self, conn: ConnId) -> Option<SocketWriteResult> {
        let connection = self.connections.get_mut(&conn)?;
        if connection.read_rate.is_none() {
            while let Some((reply, bytes)) = connection.outbox.pop_front() {
                (connection.drained_bytes, connection.outbox_bytes) =
                    (connection.drained_bytes + bytes, connection.outbox_bytes - bytes);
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

    fn close(&mut self, conn: ConnId, why: Option<ClientFault>) {
        self.changes.extend(
            self.connections.remove(&conn).map(|connection| ConnChange::Closed(connection, why)),
        );
    }

    fn status(&mut self) -> Status {
        self.replica.status()
    }

    fn page_bytes(&mut self, query: &Query) -> usize {
        self.replica.app().page_bytes(query)
    }

    fn implicit_key_count(&mut self, command: &Command, enough: usize) -> usize {
        self.replica.app().implicit_key_count(command, enough)
    }

    fn is_out_of_time(&mut self) -> bool {
        self.event_counts.0 = 0;
        self.rng.as_mut().is_some_and(|rng| rng.chance(100_000))
    }
}

impl World {
    /// Calls `action` with the service of a process and its connections, then carries out and
    /// checks the effects.
    pub(super) fn with_service<T>(
        &mut self,
        node: NodeId,
        action: impl FnOnce(&mut Service, Instant, &mut SimTransport<'_>) -> T,
    ) -> Result<Option<T>, Violation> {
        let has_small_limits = self.plan.options.service.is_some();
        let now = self.now;
        let host = &mut self.hosts[host_index(node)];
        let clock = host.clock(now).at;
        let rng = has_small_limits.then_some(&mut host.rng);
        let Some(Process { connections, replica, .. }) = &mut host.process else { return Ok(None) };
        let ClientConnections { service, by_id: connections, deepest_watch, .. } = connections;
        let (changes, violation) = (Vec::new(), None);
        let (work_taken, memory_budget) = ((0, 0), service.limits().memory_bytes);
        let mut transport = SimTransport {
            connections,
            replica,
            rng,
            changes,
            work_taken,
            deepest_watch,
            memory_budget,
            memory_was_short: false,
            event_counts: (0, 0),
            violation,
        };
        let result = action(service, clock, &mut transport);
        let SimTransport { changes, work_taken, event_counts: (_, max_events), violation, .. } =
            transport;
        if let Some(detail) = violation {
            return Err(Violation::new(
                "changes are reported in time and within the budget",
                detail,
            ));
        }
        // A turn may exceed its limits, because it always completes the request or the watches that
        // it has begun to handle.
        let ((work_taken, largest), batch) = (work_taken, service.limits().work_per_iteration);
        let is_evicted = |change: &&ConnChange| matches!(change, ConnChange::Closed(_, Some(_)));
        let requests = 2 + 2 * changes.iter().filter(is_evicted).count();
        let (work, limit) = (
            work_taken / BYTES_PER_WORK_UNIT,
            2 * batch + requests * (2 + largest / BYTES_PER_WORK_UNIT),
        );
        ensure!(work <= limit, "the work of a turn is limited", "{node} took {work}, not {limit}");
        let limit = batch + EVENT_LIMIT_SLACK;
        ensure!(
            max_events <= limit,
            "the work of a turn is limited",
            "{node} sent {max_events} events at once"
        );
        for changes in changes {
            match changes {
                ConnChange::Reply(net_conn, reply) => self.send_reply(net_conn, reply),
                ConnChange::SlowReader(conn) => self.schedule_slow_read(node, conn),
                ConnChange::Closed(connection, why) => {
                    self.on_client_closed(node, &connection, why)?
                }
            }
        }
        Ok(Some(result))
    }

    /// Passes the changes of an applied command to the watches of a process. Checks that the work
    /// to find the watches depends on the depth of the watches, not on the depth of the changed
    /// keys.
    pub(crate) fn notify_watches(
        &mut self,
        node: NodeId,
        at: Revision,
        effects: &[Effect],
    ) -> CheckResult {
        let Some(connections) = self.connections_mut(node) else { return Ok(()) };
        let searches =
            mutants::count_watch_searches(|| connections.service.on_applied(at, effects));
        // Each change needs at most one search for its key, one for each level down to the deepest
        // watch, and one for the root.
        let (changes, levels) = (effects.len(), connections.deepest_watch);
        ensure!(
            searches <= changes * (levels + 2),
            "the work of a turn is limited",
            "{node} searched its watches {searches} times for {changes} changes, although no watch \
             is more than {levels} levels deep"
        );
        if searches > 0 && effects.last().is_some_and(|it| it.path().segments().count() > 100) {
            self.count_event("watch: a deep key has changed");
        }
        Ok(())
    }

    fn send_reply(&mut self, net_conn: ConnId, reply: ClientReply) {
        let reply = if self.plan.options.codec { codec::round_trip_reply(reply) } else { reply };
        self.net.send_packet(net_conn, Packet::Reply(Box::new(reply)), self.now, &mut self.queue);
    }

    /// Runs a turn of a node's client service: reads requests, passes them to the replica and
    /// writes replies.
    pub(crate) fn serve_clients(&mut self, node: NodeId) -> CheckResult {
        let (now, load, boot) = (self.now, self.service_load(node), self.host(node).boot_count);
        let host = &mut self.hosts[host_index(node)];
        let clock = host.clock(now).at;
        let Some(process) = &mut host.process else { return Ok(()) };
        if !std::mem::take(&mut process.connections.iteration_scheduled) {
            return Ok(());
        }
        process.connections.next_iteration_at = now + 1;
        for call in std::mem::take(&mut process.connections.local_calls) {
            let op = &self.history.calls[call].op;
            let timeout = Micros::new(op.timeout);
            let request = InboundRequest {
                id: call as u64,
                timeout,
                bytes: 0,
                op: Ok(self.history.op_with_revision(call)),
            };
            self.trace.record_diagram(|view| view.on_request_arrived(now, call));
            let Process { connections, replica, .. } = process;
            connections.service.submit_local(clock, request, || replica.status());
        }
        self.with_service(node, |service, now, transport| {
            read_requests(service, now, load, transport)
        })?
        .transpose()?;
        self.submit_requests(node)?;
        if self.is_running(node, boot) {
            self.with_service(node, |service, now, transport| {
                service.write_replies(now, transport)
            })?;
            self.answer_local_calls(node);
            self.maybe_sweep(node)?;
            self.check_service(node)?;
            self.schedule_iteration(node);
        }
        Ok(())
    }

    /// Passes requests from the service to the replica.
    fn submit_requests(&mut self, node: NodeId) -> CheckResult {
        let now = self.now;
        let host = self.host_mut(node);
        let (boot, clock) = (host.boot_count, host.clock(now));
        let Some(process) = &mut host.process else { return Ok(()) };
        process.replica.keep_alive(clock, process.connections.service.take_keepalives());
        let cancelled = process.connections.service.take_cancelled();
        let mut requests = process.connections.service.take_requests();
        let ClientConnections { service, large_deletions: deletions, .. } =
            &mut process.connections;
        deletions.on_requests_started(service, process.replica.app(), &requests)?;
        if mutants::is_enabled(Mutant::JudgeAtArrival) {
            let next = process.replica.status().revision.next();
            evaluate_checks_early(process.replica.app(), next, &mut requests);
        }
        for request in &requests {
            let origin = process.connections.service.request_origin(request.ticket);
            // Before the service lists keys, it may have to wait until the replica's state is fresh
            // enough. For this purpose, it sends the replica a query that returns nothing. Such a
            // query belongs to no simulated call.
            let is_barrier = |request: &Request<Query>| {
                matches!(request, Request::Read { query: Query::Sessions { limit: 0, .. }, .. })
            };
            let origin = origin.filter(|_| !is_barrier(&request.request));
            let call = origin.and_then(|(conn, id)| process.connections.call_of(conn, id));
            process.pending_requests.insert(request.ticket, call);
        }
        for request_id in &cancelled {
            process.pending_requests.remove(request_id);
            process.cancelled_requests.insert(*request_id);
        }
        if !cancelled.is_empty() {
            self.step(node, Input::Event(Event::Forget(cancelled)))?;
        }
        if self.is_running(node, boot) && !requests.is_empty() {
            self.record_requests_to_refuse(node, &requests);
            self.step(node, Input::Requests(requests))?;
        }
        Ok(())
    }

    /// Passes results to callers that use the process directly, without a client connection.
    fn answer_local_calls(&mut self, node: NodeId) {
        while let Some((call, result)) =
            self.connections_mut(node).and_then(|conns| conns.service.next_local_reply())
        {
            let call = call as usize;
            let client = self.history.calls[call].op.client;
            if let Some(delay) = self.net.client_delay(client, node, false) {
                let result = Box::new(result);
                self.queue.push(self.now + delay, WorldEvent::CallResult { call, result });
            }
        }
    }

    /// Schedules the end of a slow client's next read.
    fn schedule_slow_read(&mut self, node: NodeId, conn: ConnId) {
        let (now, boot) = (self.now, self.host(node).boot_count);
        let Some(connection) =
            self.connections_mut(node).and_then(|connections| connections.by_id.get(&conn))
        else {
            return;
        };
        let rate = connection.read_rate.filter(|rate| *rate > 0);
        if let Some(((_, bytes), rate)) = connection.outbox.front().zip(rate) {
            let at = now + bandwidth::transfer_micros(next_chunk_bytes(*bytes, rate) as u64, rate);
            self.queue.push(at, WorldEvent::SlowClientRead { node, boot, conn });
        }
    }

    /// Handles a slow client that has read an answer or a piece of one.
    pub(crate) fn on_slow_client_read(
        &mut self,
        node: NodeId,
        boot: u64,
        conn: ConnId,
    ) -> CheckResult {
        if !self.is_running(node, boot) {
            return Ok(());
        }
        let Some(connections) = self.connections_mut(node) else { return Ok(()) };
        let Some(connection) = connections.by_id.get_mut(&conn) else { return Ok(()) };
        let Some(((_, remaining), rate)) = connection.outbox.front_mut().zip(connection.read_rate)
        else {
            return Ok(());
        };
        let chunk = next_chunk_bytes(*remaining, rate);
        *remaining -= chunk;
        let is_complete = *remaining == 0;
        (connection.drained_bytes, connection.outbox_bytes) =
            (connection.drained_bytes + chunk, connection.outbox_bytes - chunk);
        if is_complete
            && let Some((reply, _)) = connection.outbox.pop_front()
            && let ClientKind::Regular(net_conn) = connection.client
        {
            self.send_reply(net_conn, reply);
        }
        if let Some(connections) = self.connections_mut(node) {
            connections.service.on_writable(conn);
        }
        self.schedule_slow_read(node, conn);
        self.schedule_iteration(node);
        Ok(())
    }
}

/// Lets a service read requests. Checks that it starts no large transaction while many steps are in
/// progress, unless memory is short.
fn read_requests(
    service: &mut Service,
    now: Instant,
    load: NodeBacklog,
    transport: &mut SimTransport<'_>,
) -> CheckResult {
    let before = service.txn_steps_in_flight();
    service.read_requests(now, load, transport);
    let after = service.txn_steps_in_flight();
    // A closed connection makes room for others.
    let has_closed =
        transport.changes.iter().any(|change| matches!(change, ConnChange::Closed(..)));
    ensure!(
        before <= 2 * service.limits().work_per_iteration
            || after <= before
            || transport.memory_was_short
            || has_closed,
        "the transactions in progress are limited",
        "{before} steps were in progress, and now {after} are"
    );
    Ok(())
}

/// Number of bytes that a client reads next from an answer with `remaining` bytes remaining. The
/// client reads a large answer in pieces, as from a socket.
fn next_chunk_bytes(remaining: usize, rate: u64) -> usize {
    const MIN_CHUNK_BYTES: u64 = 1 << 10;
    remaining.min((rate / 50).max(MIN_CHUNK_BYTES) as usize)
}

/// Planted bug: evaluates the conditions of transactions when they arrive, instead of when they are
/// applied.
fn evaluate_checks_early(tree: &Store, revision: Revision, requests: &mut [ClientRequest<Query>]) {
    let resolve = |txn: Txn| {
        let checks = Txn { checks: txn.checks, ..Txn::default() };
        let meta = EntryMeta { revision, ..EntryMeta::default() };
        let answer = tree.clone().apply(meta, &Command::Txn(checks).encode());
        let checks_passed = matches!(answer, Response::Txn(TxnResult { checks_passed: true, .. }));
        let then = if checks_passed { txn.then } else { txn.otherwise };
        Command::Txn(Txn { then, ..Txn::default() })
    };
    for request in requests {
        let Request::Write(body) = &mut request.request else { continue };
        match Command::decode(body) {
            Ok(Command::Txn(txn)) => *body = resolve(txn).encode(),
            Ok(Command::Sequenced(seq, command)) => {
                if let Command::Txn(txn) = *command {
                    *body = Command::Sequenced(seq, Box::new(resolve(txn))).encode();
                }
            }
            _ => {}
        }
    }
}
