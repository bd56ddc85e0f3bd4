//! Drives the production client. The simulation carries out the client's actions, such as opening
//! a connection, and checks every result that the client returns to its caller.

use crate::check::client;
use crate::clients::connections::INTERNAL_ID_OFFSET;
use crate::clients::processes::{ClientLink, ClientMachine};
use crate::model::codec;
use crate::model::event::WorldEvent;
use crate::model::net::pipe::{Packet, PipeEnd, machine_of};
use crate::report::trace::TraceEventKind;
use crate::violation::{CheckResult, Violation, ensure};
use crate::world::World;
use zabkeeper_core::types::{ConnId, Instant, Micros, NodeId, Operation, RequestId, RngExt};
use zabkeeper_proto::client::{ClientReply, ClientRequest};
use zabkeeper_tree::api::{Op, Refusal, RequestResult, Response, SessionError};
use zabkeeper_tree::client::{
    Action, ClientConnection, Event, HANDSHAKE_TIMEOUT, NodeEnsemble, ReplyAction,
    Session as ClientSession, SessionState, WatchEvent,
};

/// Id of the first request on each connection, which asks for the node's status.
const HANDSHAKE_REQUEST_ID: u64 = u64::MAX;

impl World {
    /// Breaks the connections of all clients, because a new ensemble replaces the old one.
    pub(crate) fn break_client_connections(&mut self) -> CheckResult {
        self.clients.sessions_to_resume.clear();
        let mut broken = Vec::new();
        for (client, process) in &mut self.clients.by_client {
            if let ClientMachine::Watcher(watcher, checker) = &mut process.machine
                && watcher.ensemble().is_some()
            {
                checker.reset();
            }
            process.old_attachment = process.machine.session().and_then(ClientSession::attachment);
            broken.extend(process.conns.keys().map(|conn| (*client, *conn)));
        }
        // The clients learn one after another that their connections are broken. Until a client
        // learns this, it may still send requests on a broken connection.
        for (client, conn) in broken {
            let process = self.clients.by_client.get_mut(&client);
            let Some(link) = process.and_then(|it| it.conns.remove(&conn)) else { continue };
            if let Some(net_conn) = link.net_conn {
                self.net.close(net_conn, self.now, &mut self.queue);
            }
            let open = link.protocol.as_ref().is_some_and(ClientConnection::is_open);
            let event = if open { Event::Closed(conn) } else { Event::ConnectFailed(conn) };
            self.drive_client(client, event)?;
        }
        Ok(())
    }

    /// Passes planned calls to the clients that make them. A new client first tries the node that
    /// its first call names.
    pub(crate) fn submit_calls(&mut self, calls: Vec<usize>) -> CheckResult {
        for call in calls {
            let now = self.now;
            let client = self.history.calls[call].op.client;
            let node = self.history.calls[call].op.node;
            self.ensure_client(client, node);
            self.history.record_start(call, now);
            let op = &self.history.calls[call].op;
            self.trace.record_diagram(|diagram| diagram.on_request_sent(now, call, op));
            let deadline = now + op.timeout_micros;
            self.trace_event(0, || format!("client {client} submits {call}"));
            self.queue.push(deadline + 1, WorldEvent::CallDeadline { call });
            let op = self.history.base_op(call);
            let id = RequestId::new(call as u64);
            let deadline = Instant::from_micros(deadline);
            self.drive_client(client, Event::Submit { id, op, deadline })?;
        }
        Ok(())
    }

    fn ensure_client(&mut self, client: u32, first_node: u32) {
        self.maybe_restart_client(client);
        if self.clients.by_client.contains_key(&client) {
            return;
        }
        let nodes = self.hosts.len() as u32;
        let endpoints = (0..nodes).map(|n| NodeId::new((first_node - 1 + n) % nodes + 1));
        self.clients.open_client(client, endpoints.collect());
        let colocated = self.plan.options.clients.as_ref().is_some_and(|options| options.seated);
        if colocated && self.quiet_period.is_none() {
            self.net.place_client(client, NodeId::new(first_node));
        }
    }

    /// Removes a client whose session has ended, so that a new client can take its number. At
    /// random, also removes an idle client whose session is open. The new client then resumes that
    /// session.
    fn maybe_restart_client(&mut self, client: u32) {
        let Some(process) = self.clients.by_client.get(&client) else { return };
        let Some(session) = process.machine.session() else { return };
        if session.pending_count() > 0 {
            return;
        }
        match session.state() {
            SessionState::Open(info, _) if self.clients.rng.chance(50_000) => {
                // The client's process restarts and resumes its session. Requests that the old
                // process had abandoned may still reach a node.
                self.count_event("client: goes on with its session");
                self.clients.sessions_to_resume.insert(client, info.attachment.session);
            }
            SessionState::Ended(_) => {
                self.count_event("client: its session has ended");
                self.history.forget_client(client);
            }
            _ => return,
        }
        let Some(process) = self.clients.by_client.remove(&client) else { return };
        for net_conn in process.conns.into_values().filter_map(|link| link.net_conn) {
            self.net.close(net_conn, self.now, &mut self.queue);
        }
    }

    /// Passes an event to a client and carries out its actions.
    fn drive_client(&mut self, client: u32, event: Event<Op, Response>) -> CheckResult {
        self.drive_client_with(client, event, NodeEnsemble::Unknown)
    }

    /// Passes an event to a client and carries out its actions. For a new connection, `ensemble` is
    /// what the node reports about its ensemble.
    fn drive_client_with(
        &mut self,
        client: u32,
        event: Event<Op, Response>,
        ensemble: NodeEnsemble,
    ) -> CheckResult {
        let now = Instant::from_micros(self.now);
        let quiet = self.quiet_period.is_some();
        let Some(process) = self.clients.by_client.get_mut(&client) else { return Ok(()) };
        let mut actions = Vec::new();
        match &mut process.machine {
            ClientMachine::Requester(requester) => {
                // In the quiet period, an idle client ignores most events. But it must learn of
                // closed connections. Otherwise, it would send its next request on one of them.
                let must_handle = matches!(event, Event::Submit { .. } | Event::Closed(_));
                if quiet && requester.pending_count() == 0 && !must_handle {
                    return Ok(());
                }
                match event {
                    Event::Connected(conn) => {
                        requester.on_connected(now, conn, ensemble, &mut actions);
                    }
                    event => requester.handle(now, event, &mut actions),
                }
            }
            ClientMachine::Watcher(watcher, checker) => {
                let mut events = Vec::new();
                match event {
                    Event::Connected(conn) => {
                        watcher.on_connected(now, conn, ensemble, &mut actions, &mut events);
                    }
                    event => watcher.handle(now, event, &mut actions, &mut events),
                }
                for watch_event in events {
                    self.trace.record_event(self.now, 0, || {
                        TraceEventKind::Reply(format!("client {client} hears {watch_event:?}"))
                    });
                    let name = match &watch_event {
                        WatchEvent::Changes(_) => "watch: hears of changes",
                        WatchEvent::Lost(_) => "watch: what happened is not known any more",
                        _ => "watch: hears something else",
                    };
                    *self.event_counts.entry(name.to_string()).or_default() += 1;
                    checker.on_event(watch_event, &self.checks.log)?;
                }
            }
        }
        for action in actions {
            self.execute_client_action(client, action)?;
        }
        self.after_client_step(client)
    }

    /// Records the lease of a client's session, and sets the client's timer.
    fn after_client_step(&mut self, client: u32) -> CheckResult {
        let Some(process) = self.clients.by_client.get_mut(&client) else { return Ok(()) };
        if let Some(machine) = process.machine.session()
            && let SessionState::Open(info, until) = machine.state()
            && process.old_attachment != Some(info.attachment)
        {
            self.checks.log.sessions.record_lease(info.attachment.session, until.as_micros())?;
        }
        let deadline = process.machine.deadline().map(Instant::as_micros);
        // A third of the clients hang while they have no pending request, so that their sessions
        // can expire.
        let is_requester = matches!(process.machine, ClientMachine::Requester(_));
        let is_hung = client % 3 == 2 && process.machine.pending_count() == 0 && is_requester;
        if let Some(at) = deadline.filter(|_| !is_hung)
            && process.tick_at.is_none_or(|scheduled_at| at < scheduled_at)
        {
            process.tick_at = Some(at);
            self.queue.push(at, WorldEvent::ClientTick { client, at });
        }
        Ok(())
    }

    pub(crate) fn on_client_tick(&mut self, client: u32, at: u64) -> CheckResult {
        match self.clients.by_client.get_mut(&client) {
            Some(process) if process.tick_at == Some(at) => process.tick_at = None,
            _ => return Ok(()),
        }
        self.drive_client(client, Event::Tick)
    }

    fn execute_client_action(&mut self, client: u32, action: Action<Op, Response>) -> CheckResult {
        let now = self.now;
        let Some(process) = self.clients.by_client.get_mut(&client) else { return Ok(()) };
        match action {
            Action::Connect { conn, endpoint } => {
                let node = process.endpoints[endpoint];
                process.conns.insert(
                    conn,
                    ClientLink { node, net_conn: None, protocol: None, has_watch: false },
                );
                let (delay, refused) = self.net.connect_client(client, node);
                self.trace_event(0, || format!("client {client} calls {node} on {conn}"));
                self.count_event("client: calls a node");
                self.queue.push(now + delay, WorldEvent::ClientConnect { client, conn, refused });
            }
            Action::Close(conn) => {
                let link = process.conns.remove(&conn);
                if let Some(net_conn) = link.and_then(|link| link.net_conn) {
                    self.net.close(net_conn, now, &mut self.queue);
                }
                self.trace_event(0, || format!("client {client} closes {conn}"));
            }
            Action::Send { conn, id, op, timeout } => {
                return self.send_request(client, conn, id, op, timeout);
            }
            Action::Done { id, result } => return self.finish_call(id, result),
        }
        Ok(())
    }

    fn send_request(
        &mut self,
        client: u32,
        conn: ConnId,
        id: RequestId,
        op: Op,
        timeout: Micros,
    ) -> CheckResult {
        let Some(process) = self.clients.by_client.get_mut(&client) else { return Ok(()) };
        let call_id = process.machine.call_of(id);
        // The id of a request equals the number of its planned call only if the client has no
        // session.
        let sessionless = process.machine.is_sessionless();
        let id = if sessionless { id } else { RequestId::new(INTERNAL_ID_OFFSET + id.get()) };
        if op.is_write() {
            let is_first = process.sent_writes.insert(id);
            ensure!(
                is_first,
                "one write a request",
                "client {client} sends the write {id} again, though it may be done"
            );
        }
        let timeout_ms = (timeout.get() / 1000) as u32;
        let link = process.conns.get_mut(&conn);
        let open = link.and_then(|link| Some((link.node, link.net_conn?, link.protocol.as_mut()?)));
        let Some((node, net_conn, protocol)) = open.filter(|(_, _, protocol)| protocol.is_open())
        else {
            let detail = format!("client {client} sends {id} on {conn}, which is not open");
            return Err(Violation::new("clients keep to their connections", detail));
        };
        protocol.register_request(id.get(), &op);
        let now = self.now;
        let call = call_id.map_or(usize::MAX, |call| call.get() as usize);
        self.trace.record_diagram(|diagram| diagram.set_request_node(call, node));
        self.trace_event(0, || format!("client {client} sends {call} to {node} on {conn}: {op:?}"));
        let request = ClientRequest { id: id.get(), timeout_ms, op };
        let request =
            if self.plan.options.codec { codec::round_trip_request(request) } else { request };
        self.net.send_packet(net_conn, Packet::Request(Box::new(request)), now, &mut self.queue);
        Ok(())
    }

    /// The node to which `conn` is still connecting. A restarted client reuses connection ids,
    /// so a delayed event of its predecessor can name a connection that is already open.
    fn connecting_node(&self, client: u32, conn: ConnId) -> Option<NodeId> {
        let link = self.clients.by_client.get(&client)?.conns.get(&conn)?;
        link.net_conn.is_none().then_some(link.node)
    }

    /// Handles a client's attempt to connect to a node. If the link is cut, the client gets no
    /// reply.
    pub(crate) fn on_client_connect(
        &mut self,
        client: u32,
        conn: ConnId,
        refused: bool,
    ) -> CheckResult {
        let Some(node) = self.connecting_node(client, conn) else { return Ok(()) };
        let machine = machine_of(client);
        if self.net.is_stream_cut(machine, node) || self.net.is_stream_cut(node, machine) {
            return Ok(());
        }
        let boot = self.host(node).boot_count;
        let process = self.host(node).process.as_ref();
        let is_closed = process.is_none_or(|process| process.connections.service.is_stopping());
        if refused && self.quiet_period.is_none() || is_closed || self.host(node).is_twin {
            self.queue.push(self.now + 100, WorldEvent::ClientConnectFailed { client, conn });
            return Ok(());
        }
        let [net_conn, server_conn] =
            self.net.open((machine, 0), (node, boot), self.now, &mut self.queue);
        let process = self.clients.by_client.get_mut(&client);
        if let Some(link) = process.and_then(|process| process.conns.get_mut(&conn)) {
            link.net_conn = Some(net_conn);
        }
        self.accept_client(node, server_conn, client, &self.credentials_of(client));
        Ok(())
    }

    /// Handles a failed connection attempt.
    pub(crate) fn on_client_connect_failed(&mut self, client: u32, conn: ConnId) -> CheckResult {
        if self.connecting_node(client, conn).is_none() {
            return Ok(());
        }
        if let Some(process) = self.clients.by_client.get_mut(&client) {
            process.conns.remove(&conn);
        }
        self.drive_client(client, Event::ConnectFailed(conn))
    }

    /// Handles a packet that reaches a client.
    pub(crate) fn on_packet_to_client(
        &mut self,
        client: u32,
        end: &PipeEnd,
        packet: Packet,
    ) -> CheckResult {
        let Some(process) = self.clients.by_client.get_mut(&client) else { return Ok(()) };
        let mut conns = process.conns.iter_mut();
        let Some((conn, link)) = conns.find(|(_, link)| link.net_conn == Some(end.conn)) else {
            return Ok(());
        };
        let conn = *conn;
        let event = match packet {
            Packet::Open => {
                let (protocol, op) = ClientConnection::start_handshake(HANDSHAKE_REQUEST_ID);
                link.protocol = Some(protocol);
                let timeout_ms = (HANDSHAKE_TIMEOUT.get() / 1000) as u32;
                let request = Box::new(ClientRequest { id: HANDSHAKE_REQUEST_ID, timeout_ms, op });
                self.net.send_packet(end.conn, Packet::Request(request), self.now, &mut self.queue);
                return Ok(());
            }
            Packet::Reply(reply) => return self.on_reply_to_client(client, conn, end.conn, *reply),
            Packet::Fin => {
                let open = link.protocol.as_ref().is_some_and(ClientConnection::is_open);
                process.conns.remove(&conn);
                if open { Event::Closed(conn) } else { Event::ConnectFailed(conn) }
            }
            Packet::Request(_) | Packet::Message(..) | Packet::Bytes(_) => return Ok(()),
        };
        self.drive_client(client, event)
    }

    fn on_reply_to_client(
        &mut self,
        client: u32,
        conn: ConnId,
        net_conn: ConnId,
        reply: ClientReply,
    ) -> CheckResult {
        let Some(process) = self.clients.by_client.get_mut(&client) else { return Ok(()) };
        let Some(link) = process.conns.get_mut(&conn) else { return Ok(()) };
        if let ClientMachine::Watcher(_, checker) = &process.machine {
            checker.check_watch_order(&mut link.has_watch, &reply.result, &self.checks.log)?;
        }
        let action =
            link.protocol.as_mut().and_then(|it| it.on_reply(reply.id, reply.result.clone()));
        ensure!(
            action.is_some(),
            "answers come in the order of the requests",
            "client {client} received {reply:?} from {}, but expects another reply",
            link.node
        );
        match action {
            Some(ReplyAction::Open) => {
                let ensemble = link
                    .protocol
                    .as_ref()
                    .map_or(NodeEnsemble::Unknown, ClientConnection::ensemble);
                return self.drive_client_with(client, Event::Connected(conn), ensemble);
            }
            Some(ReplyAction::Refused(reason)) => {
                ensure!(
                    !matches!(
                        reason,
                        Refusal::TlsRequired
                            | Refusal::AuthenticationRequired
                            | Refusal::PermissionDenied
                    ),
                    "AuthenticCaller (93)",
                    "client {client} has a valid certificate, but gets {reason:?}"
                );
                process.conns.remove(&conn);
                self.net.close(net_conn, self.now, &mut self.queue);
                return self.drive_client(client, Event::ConnectFailed(conn));
            }
            _ => {}
        }
        let is_forgotten = matches!(
            &reply.result,
            RequestResult::Done { response: Response::Session(Err(SessionError::Answered)), .. }
        );
        let internal_id = RequestId::new(reply.id.saturating_sub(INTERNAL_ID_OFFSET));
        ensure!(
            !is_forgotten || process.machine.call_of(internal_id).is_none(),
            "SessionExactlyOnce (24)",
            "client {client} asks again for an answer that it awaits, and it is forgotten"
        );
        if matches!(reply.result, RequestResult::Refused(_)) {
            process.sent_writes.remove(&RequestId::new(reply.id));
        }
        self.drive_client(client, Event::Received { conn, result: reply.result })
    }

    /// Checks the result that a client reports to its caller.
    fn finish_call(&mut self, id: RequestId, result: RequestResult<Response>) -> CheckResult {
        let call = id.get() as usize;
        self.history.add_callers_of_client(call);
        let record = &self.history.calls[call];
        client::check_call_completes_once(record, self.now)?;
        client::check_response(record, &result, &self.checks.log)?;
        self.trace.add_to_hash(&(self.now, call));
        self.on_call_result(call, result)
    }
}
