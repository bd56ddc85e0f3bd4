//! Client I/O of a simulated process. As in production, each iteration of the event loop
//! reads requests, passes them to the replica and writes replies.

use crate::clients::connections::{ClientConnections, ClientKind, INTERNAL_ID_OFFSET};
use crate::clients::transport::{ConnChange, SimTransport};
use crate::model::codec;
use crate::model::event::WorldEvent;
use crate::model::host::{Process, host_index};
use crate::model::net::pipe::{Packet, client_of};
use crate::plan::bandwidth::transfer_micros;
use crate::plan::zookeeper::ZOOKEEPER_WRITE_TRIGGER;
use crate::violation::{CheckResult, Violation, ensure};
use crate::world::World;
use zabkeeper_core::mutants::{self, Mutant};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::{ClientRequest, Input, Request};
use zabkeeper_core::types::{ConnId, EntryMeta, Instant, Micros, NodeId, Revision};
use zabkeeper_core::zab::Event;
use zabkeeper_tree::api::{
    CallerId, Command, Effect, Op, Query, Response, SessionCommand, Txn, TxnResult,
};
use zabkeeper_tree::service::{InboundRequest, NodeBacklog, Service};
use zabkeeper_tree::store::Store;

impl World {
    /// Calls `action` with the service of a process and its connections, then carries out and
    /// checks the effects.
    pub(crate) fn with_service<T>(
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
        let ClientConnections {
            service, by_id: connections, max_watch_depth: deepest_watch, ..
        } = connections;
        let mut transport = SimTransport {
            connections,
            replica,
            rng,
            changes: Vec::new(),
            total_work_bytes: 0,
            largest_work_bytes: 0,
            max_watch_depth: deepest_watch,
            memory_budget_bytes: service.limits().memory_bytes,
            memory_was_short: false,
            events_since_time_check: 0,
            max_events_between_time_checks: 0,
            violation: None,
        };
        let result = action(service, clock, &mut transport);
        transport.check_limits(node, service.limits().work_per_iteration)?;
        let changes = transport.changes;
        for change in changes {
            match change {
                ConnChange::Reply(net_conn, reply) => {
                    self.check_read_only_reply(node, net_conn)?;
                    self.send_reply(net_conn, reply);
                }
                ConnChange::SlowReader(conn) => self.schedule_slow_read(node, conn),
                ConnChange::Closed(connection, fault) => {
                    self.on_client_closed(node, &connection, fault)?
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
        // ZooKeeper's recursive watches have an index of their own.
        let indexes = 1 + usize::from(self.has_zookeeper_watches(node));
        let Some(connections) = self.connections_mut(node) else { return Ok(()) };
        let searches =
            mutants::count_watch_searches(|| connections.service.on_applied(at, effects));
        // Each change needs at most one search for its key, one for each level down to the deepest
        // watch, and one for the root.
        let changes = effects.len();
        let levels = connections.max_watch_depth;
        ensure!(
            searches <= indexes * changes * (levels + 2),
            "the work of a turn is limited",
            "{node} searched its watches {searches} times for {changes} changes, although no watch \
             is more than {levels} levels deep"
        );
        if searches > 0 && effects.last().is_some_and(|it| it.path().segments().count() > 100) {
            self.count_event("watch: a deep key has changed");
        }
        Ok(())
    }

    fn send_reply(&mut self, net_conn: ConnId, packet: Packet) {
        let now = self.now;
        if let Some(client) = self.zookeeper_client_at(net_conn) {
            client.on_node_sent(now);
        }
        let packet = match packet {
            Packet::Reply(reply) if self.plan.options.codec => {
                Packet::Reply(Box::new(codec::round_trip_reply(*reply)))
            }
            packet => packet,
        };
        self.net.send_packet(net_conn, packet, self.now, &mut self.queue);
    }

    /// Runs a loop iteration of a node's client service: reads requests, passes them to the replica
    /// and writes replies.
    pub(crate) fn serve_clients(&mut self, node: NodeId) -> CheckResult {
        let now = self.now;
        let backlog = self.node_backlog(node);
        let boot = self.host(node).boot_count;
        let host = &mut self.hosts[host_index(node)];
        let clocks = host.clock(now);
        let Some(process) = &mut host.process else { return Ok(()) };
        if !std::mem::take(&mut process.connections.iteration_scheduled) {
            return Ok(());
        }
        process.connections.next_iteration_at = now + 1;
        self.submit_local_calls(node)?;
        self.with_service(node, |service, now, transport| {
            service.check_clocks(clocks);
            read_requests(service, now, backlog, transport)
        })?
        .transpose()?;
        self.submit_requests(node)?;
        if self.is_running(node, boot) {
            self.with_service(node, |service, now, transport| {
                service.write_replies(now, transport)
            })?;
            self.reply_to_local_calls(node);
            self.sweep_slow_clients_if_due(node)?;
            self.check_service(node)?;
            self.check_zookeeper_watches_freed(node)?;
            self.schedule_iteration(node);
        }
        Ok(())
    }

    /// Passes the calls without a client connection to the service.
    fn submit_local_calls(&mut self, node: NodeId) -> CheckResult {
        if self
            .connections_mut(node)
            .is_none_or(|it| it.local_calls.is_empty() && it.admin_commands.is_empty())
        {
            return Ok(());
        }
        self.with_service(node, |service, _, transport| service.refresh_access(transport))?;
        let now = self.now;
        let host = &mut self.hosts[host_index(node)];
        let clocks = host.clock(now);
        let Some(process) = &mut host.process else { return Ok(()) };
        for call in std::mem::take(&mut process.connections.local_calls) {
            let op = &self.history.calls[call].op;
            let timeout = Micros::new(op.timeout_micros);
            let request = InboundRequest {
                id: call as u64,
                timeout,
                bytes: 0,
                op: Ok(self.history.op_with_revision(call)),
            };
            self.trace.record_diagram(|diagram| diagram.on_request_arrived(now, call));
            let Process { connections, replica, .. } = process;
            connections.service.submit_local(clocks.at, request, || replica.status());
        }
        for command in std::mem::take(&mut process.connections.admin_commands) {
            let (timeout, op) = (Micros::millis(1_000), Ok(Op::Write(command)));
            let request = InboundRequest { id: INTERNAL_ID_OFFSET, timeout, bytes: 0, op };
            let Process { connections, replica, .. } = process;
            connections.service.submit_local(clocks.at, request, || replica.status());
        }
        Ok(())
    }

    /// Passes requests from the service to the replica.
    fn submit_requests(&mut self, node: NodeId) -> CheckResult {
        let now = self.now;
        let host = &mut self.hosts[host_index(node)];
        let boot = host.boot_count;
        let clock = host.clock(now);
        let Some(process) = &mut host.process else { return Ok(()) };
        process.replica.keep_alive(clock, process.connections.service.take_keepalives());
        let cancelled = process.connections.service.take_cancelled();
        let mut requests = process.connections.service.take_requests();
        let ClientConnections { service, large_deletions, .. } = &mut process.connections;
        large_deletions.on_requests_started(service, process.replica.app(), &requests)?;
        if mutants::is_enabled(Mutant::JudgeAtArrival) {
            let next = process.replica.status().revision.next();
            evaluate_checks_early(process.replica.app(), next, &mut requests);
        }
        let mut has_zookeeper_write = false;
        for request in &requests {
            let origin = process.connections.service.request_origin(request.ticket);
            let origin = origin.filter(|_| !is_barrier(&request.request));
            let call = origin.and_then(|(conn, id)| process.connections.call_of(conn, id));
            process.pending_requests.insert(request.ticket, call);
            let caller = caller_of(&request.request);
            if let Some(call) = call {
                self.history.calls[call].callers.insert(caller);
            }
            if let Some(conn) = origin.and_then(|(conn, _)| process.connections.by_id.get(&conn?)) {
                let revisions = conn.opened_at..=process.status.revision;
                if !ends_session_for_node(&request.request) {
                    self.checks.log.access.check_caller(caller, &conn.identity, revisions)?;
                }
                if let ClientKind::Regular(net_conn) = conn.client
                    && let Some(client) = self.net.peer(net_conn).and_then(client_of)
                {
                    self.history.record_submission(client, caller, now);
                    has_zookeeper_write |=
                        conn.zookeeper.is_some() && matches!(request.request, Request::Write(_));
                }
            }
        }
        for request_id in &cancelled {
            process.pending_requests.remove(request_id);
            process.cancelled_requests.insert(*request_id);
        }
        if has_zookeeper_write {
            self.trigger_armed_fault(node, ZOOKEEPER_WRITE_TRIGGER);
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
    fn reply_to_local_calls(&mut self, node: NodeId) {
        while let Some((call, result)) =
            self.connections_mut(node).and_then(|conns| conns.service.next_local_reply())
        {
            // The admin port's commands are checked when they are committed.
            if call == INTERNAL_ID_OFFSET {
                continue;
            }
            let call = call as usize;
            let client = self.history.calls[call].op.client;
            if let Some(delay) = self.net.client_delay_micros(client, node, false) {
                let result = Box::new(result);
                self.queue.push(self.now + delay, WorldEvent::CallResult { call, result });
            }
        }
    }

    /// Schedules the end of a slow client's next read.
    fn schedule_slow_read(&mut self, node: NodeId, conn: ConnId) {
        let now = self.now;
        let boot = self.host(node).boot_count;
        let Some(connection) =
            self.connections_mut(node).and_then(|connections| connections.by_id.get(&conn))
        else {
            return;
        };
        let rate = connection.read_bytes_per_second.filter(|rate| *rate > 0);
        if let Some(((_, bytes), rate)) = connection.outbox.front().zip(rate) {
            let at = now + transfer_micros(next_chunk_bytes(*bytes, rate) as u64, rate);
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
        let Some(((_, remaining), rate)) =
            connection.outbox.front_mut().zip(connection.read_bytes_per_second)
        else {
            return Ok(());
        };
        let chunk = next_chunk_bytes(*remaining, rate);
        *remaining -= chunk;
        let is_complete = *remaining == 0;
        connection.drained_bytes += chunk;
        connection.outbox_bytes -= chunk;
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

/// True for a query that returns nothing, with which the service waits until the replica's state is
/// fresh enough to list keys or to find a user. Such a query belongs to no simulated call.
fn is_barrier(request: &Request<Query>) -> bool {
    matches!(request, Request::Read { query, .. }
        if matches!(query.split_caller().1, Query::Sessions { limit: 0, .. }))
}

/// True for the command that replaces the resume of a session from a backup.
fn ends_session_for_node(request: &Request<Query>) -> bool {
    matches!(request, Request::Write(body) if Command::decode(body).is_ok_and(|command| {
        matches!(command.split_caller(), (CallerId::Process, Command::Session(SessionCommand::End(_))))
    }))
}

fn caller_of(request: &Request<Query>) -> CallerId {
    match request {
        Request::Write(body) => {
            Command::decode(body).map(|it| it.split_caller().0).unwrap_or_default()
        }
        Request::Read { query, .. } => query.split_caller().0,
    }
}

/// Lets a service read requests. Checks that it starts no large transaction while many steps are in
/// progress, unless memory is short.
fn read_requests(
    service: &mut Service,
    now: Instant,
    backlog: NodeBacklog,
    transport: &mut SimTransport<'_>,
) -> CheckResult {
    let before = service.txn_steps_in_flight();
    transport.memory_was_short |= service.used_bytes() > service.limits().memory_bytes / 2;
    let was_within_limit = before <= 2 * service.limits().work_per_iteration;
    let count_closing = |service: &Service, transport: &SimTransport<'_>| {
        transport.connections.keys().filter(|conn| service.is_closing(**conn)).count()
    };
    let closing_before = (!was_within_limit).then(|| count_closing(service, transport));
    service.read_requests(now, backlog, transport);
    let after = service.txn_steps_in_flight();
    // A closed connection makes room for others. One of ZooKeeper's protocol drops its requests as
    // soon as it begins to close.
    let has_closed = transport.changes.iter().any(|it| matches!(it, ConnChange::Closed(..)))
        || closing_before.is_some_and(|count| count_closing(service, transport) > count);
    ensure!(
        was_within_limit || after <= before || transport.memory_was_short || has_closed,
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
        let response = tree.clone().apply(meta, &Command::Txn(checks).encode());
        let checks_passed =
            matches!(response, Response::Txn(TxnResult { checks_passed: true, .. }));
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
