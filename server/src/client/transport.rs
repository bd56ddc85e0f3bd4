//! Lets the service read and write the clients' sockets, and counts what passes through them.

use super::codec::{InvalidInput, RequestProgress};
use super::protocol::Protocol;
use super::sockets::{ClientSocket, ClientSockets};
use super::zookeeper::{faults, words};
use super::{anonymous, latency, operator, remote_sample};
use crate::context::Context;
use crate::formats::escape::shorten;
use log::Level;
use std::time::Duration;
use zabkeeper_client::parts::Clock;
use zabkeeper_client::parts::ReadStatus;
use zabkeeper_client::parts::tls::digest_token;
use zabkeeper_core::replica::Replica;
use zabkeeper_core::types::{ConnId, Payload, SessionId};
use zabkeeper_core::zab::Status;
use zabkeeper_runtime_mio::metrics::{Counter, Timer};
use zabkeeper_runtime_mio::tls::parts::{LATE_CLIENT_HELLO, is_client_hello};
use zabkeeper_tree::api::{
    Op, OperatorRequest, Refusal, RequestResult, Response, SessionClient, Token, TokenDigest,
    ZkWatchCounts,
};
use zabkeeper_tree::service::{
    AuditActor, ClientFault, NextRequest, Reply, SocketReadResult, SocketWriteResult, Transport,
    ZkNodeState,
};
use zabkeeper_tree::store::Store;

/// Approximate maximum time per iteration of the event loop for reading from clients. The same
/// limit applies separately to writing to clients. If writing uses it up, watches with a backlog
/// get the same time again. A write needs several loop iterations, so a longer time multiplies the
/// latency.
const CLIENT_IO_TIME_BUDGET: Duration = Duration::from_millis(5);

/// Maximum input that is read and dropped before the connection of a ZooKeeper client is closed.
const MAX_DISCARDED_BYTES: usize = 64 << 10;

/// Clients choose their logins, which must not make the description of many clients too large.
const MAX_SHOWN_LOGINS: usize = 4;
const MAX_SHOWN_LOGIN_BYTES: usize = 200;

/// Access to the sockets during one phase of a loop iteration, for a limited time.
pub(super) struct ClientTransport<'a> {
    sockets: &'a mut ClientSockets,
    cx: &'a mut Context,
    /// The time from which [`CLIENT_IO_TIME_BUDGET`] is measured, from [`Clock::coarse_now`].
    /// `is_out_of_time` sets it, and clears it when the limit is reached.
    budget_started_at: Option<Duration>,
}

impl<'a> ClientTransport<'a> {
    pub(super) const fn new(sockets: &'a mut ClientSockets, cx: &'a mut Context) -> Self {
        Self { sockets, cx, budget_started_at: None }
    }

    /// Under overload, the connection is closed without a reply, because clients give up for good
    /// after a refused login.
    #[cold]
    fn submit_kerberos_token(&mut self, id: ConnId) -> NextRequest {
        let Some(socket) = self.sockets.get_mut(id) else { return NextRequest::Invalid };
        let client_addr = socket.conn.peer();
        if let Protocol::ZooKeeper { codec, .. } = &mut socket.protocol
            && let Some(token) = codec.take_gssapi_token()
            && !self.sockets.kerberos_logins.as_mut().is_some_and(|it| it.submit(id, token))
        {
            faults::report_kerberos_overload(self.cx, client_addr);
            return NextRequest::Invalid;
        }
        NextRequest::Partial(0)
    }
}

impl Transport for ClientTransport<'_> {
    fn zookeeper_node_state(&mut self) -> Option<ZkNodeState> {
        ZkNodeState::of(&self.cx.replica).filter(|_| !self.awaits_majority())
    }

    fn awaits_majority(&self) -> bool {
        self.sockets.shared.published.awaits_majority()
    }

    fn is_subscribed(&mut self, id: ConnId) -> bool {
        let protocol = self.sockets.get_mut(id).map(|socket| &socket.protocol);
        matches!(protocol, Some(Protocol::Native(codec)) if codec.members_subscription_id.is_some())
    }

    fn read(
        &mut self,
        id: ConnId,
        max_bytes: usize,
        expected_bytes: usize,
    ) -> Option<SocketReadResult> {
        let ClientSocket { conn, protocol, .. } = self.sockets.get_mut(id)?;
        if protocol.is_paused() {
            return Some(SocketReadResult { bytes: 0, has_more: false, is_eof: false });
        }
        if expected_bytes > 0 {
            conn.expect_message(expected_bytes);
        }
        let unread_before = conn.unread().len();
        let status = match conn.read(max_bytes) {
            Err(error) if protocol.is_end_of_input(&error) => ReadStatus::Eof,
            result => result.ok()?,
        };
        let bytes = conn.unread().len() - unread_before;
        self.cx.telemetry.metrics().add(Counter::ClientBytesReceived, bytes as u64);
        if let Some(sampler) = &mut self.sockets.load_sampler {
            sampler.on_received(id, bytes as u64);
        }
        Some(SocketReadResult {
            bytes,
            has_more: status == ReadStatus::MaybeMore,
            is_eof: status == ReadStatus::Eof,
        })
    }

    fn next_request(&mut self, id: ConnId) -> NextRequest {
        let Some((socket, port_stats)) = self.sockets.get_with_stats(id) else {
            return NextRequest::Invalid;
        };
        let mut request = match socket.decode_request() {
            Ok(RequestProgress::Complete(request)) => request,
            Ok(RequestProgress::Partial { .. }) if socket.protocol.is_paused() => {
                return self.submit_kerberos_token(id);
            }
            Ok(RequestProgress::Partial { min_bytes }) => return NextRequest::Partial(min_bytes),
            Err(invalid) => {
                reject_input(self.cx, socket, &invalid);
                return NextRequest::Invalid;
            }
        };
        let metrics = self.cx.telemetry.metrics();
        metrics.increment(Counter::ClientRequests);
        if let Err(result) = &request.op
            && matches!(**result, RequestResult::Invalid(_))
        {
            metrics.increment(Counter::ClientInvalid);
        }
        let timer = request.op.as_ref().map_or(Timer::ClientRead, latency::timer_for);
        socket.latency.on_request(self.cx.now.at, timer);
        match &mut socket.protocol {
            Protocol::ZooKeeper { stats, .. } => port_stats.on_request(stats, &request, metrics),
            Protocol::Native(codec) => {
                if codec.awaits_login || matches!(request.op, Ok(Op::Authenticate(_))) {
                    anonymous::check(self.cx, self.sockets, id, &mut request);
                }
            }
        }
        if let Some(sampler) = &mut self.sockets.load_sampler
            && let Ok(op) = &request.op
        {
            sampler.on_request(id, op);
        }
        NextRequest::Request(request)
    }

    fn reply(&mut self, id: ConnId, reply: Reply<'_>) -> usize {
        let Some((socket, port_stats)) = self.sockets.encode_reply(id, reply) else { return 0 };
        let metrics = self.cx.telemetry.metrics();
        if !reply.is_event {
            let latency = socket.latency.on_reply(self.cx.now.at, reply.result, metrics);
            if let Protocol::ZooKeeper { stats, .. } = &mut socket.protocol {
                port_stats.on_reply(stats, latency, self.cx.now.wall, metrics);
            }
        } else if socket.protocol.is_zookeeper() {
            metrics.increment(Counter::ZooKeeperEvents);
        }
        let (client, unsent_bytes) = (socket.conn.peer(), socket.conn.unsent_len());
        match (reply.result, &self.sockets.zookeeper_port) {
            (RequestResult::Refused(_), _) => metrics.increment(Counter::ClientRefused),
            (RequestResult::Done { response: Response::ZooKeeper(response), .. }, Some(port)) => {
                faults::report_exceeded_limit(self.cx, client, response, &port.memory);
            }
            _ => {}
        }
        unsent_bytes
    }

    fn execute_operator_request_from(
        &mut self,
        id: ConnId,
        sender: &AuditActor,
        request: OperatorRequest,
    ) -> Result<(), Box<RequestResult<Response>>> {
        if let OperatorRequest::SampleLoad(request) = &request {
            // Only the status can be the reply to an accepted request.
            return Err(Box::new(remote_sample::poll(self.cx, self.sockets, id, sender, request)));
        }
        let outcome = operator::execute(self.cx, sender, request);
        if let Err(result) = &outcome
            && matches!(**result, RequestResult::Invalid(_))
        {
            self.cx.telemetry.metrics().increment(Counter::ClientInvalid);
        }
        outcome
    }

    fn write(&mut self, id: ConnId) -> Option<SocketWriteResult> {
        let ClientSocket { conn, protocol, .. } = self.sockets.get_mut(id)?;
        let written_before = conn.total_written();
        match conn.write() {
            Err(error) if protocol.is_end_of_input(&error) => {
                conn.discard_output();
                return Some(SocketWriteResult { bytes: 0, unsent: 0 });
            }
            result => result.ok()?,
        }
        let bytes = conn.total_written() - written_before;
        self.cx.telemetry.metrics().add(Counter::ClientBytesSent, bytes);
        let unsent = conn.unsent_len();
        if let Some(sampler) = &mut self.sockets.load_sampler {
            sampler.on_sent(id, bytes);
        }
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        Some(SocketWriteResult { bytes, unsent })
    }

    fn buffer_bytes(&mut self, id: ConnId, should_trim: bool) -> usize {
        let Some(socket) = self.sockets.get_mut(id) else { return 0 };
        if should_trim {
            socket.conn.free_empty_buffers();
        }
        socket.conn.memory_bytes()
    }

    fn close(&mut self, id: ConnId, fault: Option<ClientFault>) {
        let Some(mut socket) = self.sockets.remove(id) else { return };
        socket.conn.deregister(self.cx.registry());
        if let Protocol::ZooKeeper { codec, stats } = &socket.protocol
            && let Some(port) = &self.sockets.zookeeper_port
        {
            let has_session = codec.session().is_some();
            let client = socket.conn.peer();
            faults::report_close(
                self.cx,
                client,
                stats,
                has_session,
                fault,
                &port.memory,
                &self.sockets.shared.published,
            );
            if let Some(failure) = codec.auth_failure() {
                faults::report_auth_failure(self.cx, socket.conn.peer(), failure);
            }
            socket.conn.announce_close();
            // Closing a socket with unread input resets it, which can destroy the last replies.
            let _ = socket.conn.read(MAX_DISCARDED_BYTES);
        }
        // ZooKeeper's clients may send more after their last request, such as a newline after a
        // four-letter word.
        let is_native = !socket.protocol.is_zookeeper();
        if let Some(fault) = fault {
            log_disconnect(self.cx, &socket, fault);
        } else if is_native && !socket.conn.unread().is_empty() {
            self.cx.telemetry.metrics().increment(Counter::ClientTruncated);
        }
    }

    fn status(&mut self) -> Status {
        self.sockets.update_status_details(self.cx);
        self.cx.status()
    }

    fn replica(&self) -> Option<&Replica<Store>> {
        Some(&self.cx.replica)
    }

    fn digest_token(&self, token: &Token) -> Option<TokenDigest> {
        Some(digest_token(token))
    }

    fn describe_client(&mut self, id: ConnId, session: SessionId) -> Option<SessionClient> {
        let socket = self.sockets.get_mut(id)?;
        let mut client = SessionClient::new(session, self.cx.node_id(), socket.conn.peer());
        client.address.set_ip(client.address.ip().to_canonical());
        if let Protocol::ZooKeeper { codec, .. } = &socket.protocol {
            let logins = codec.login_names().take(MAX_SHOWN_LOGINS);
            client.logins = logins.map(|name| shorten(&name, MAX_SHOWN_LOGIN_BYTES)).collect();
        }
        Some(client)
    }

    fn four_letter_word(&mut self, _: ConnId, word: [u8; 4], watches: ZkWatchCounts) -> Payload {
        words::answer(word, self.cx, self.sockets, watches).into_bytes().into()
    }

    fn is_out_of_time(&mut self) -> bool {
        let now = Clock::coarse_now();
        let started_at = *self.budget_started_at.get_or_insert(now);
        if now.saturating_sub(started_at) < CLIENT_IO_TIME_BUDGET {
            return false;
        }
        self.budget_started_at = None;
        true
    }
}

/// Prepares a connection for being closed because of invalid input.
fn reject_input(cx: &mut Context, socket: &mut ClientSocket, invalid: &InvalidInput) {
    let is_late_hello = cx.tls().is_some()
        && !socket.protocol.is_zookeeper()
        && is_client_hello(socket.conn.unread()) == Some(true);
    // A reply would tell the client that this node has no TLS, and the client would give up.
    if !is_late_hello {
        socket.conn.output().extend_from_slice(&invalid.final_reply);
    }
    let reason = if is_late_hello { LATE_CLIENT_HELLO } else { &invalid.reason };
    // The reply is lost if the socket does not accept it now.
    let _ = socket.conn.write();
    // Discard the input, so that it does not also count as a truncated request.
    socket.conn.consume(usize::MAX);
    if let Protocol::ZooKeeper { stats, .. } = &mut socket.protocol {
        stats.has_sent_invalid_packet = true;
    }
    let client_addr = socket.conn.peer();
    let text = format!("closed the connection of the client {client_addr}: {reason}");
    cx.telemetry.log_and_count(invalid.counter, Level::Warn, cx.now, &text);
}

fn log_disconnect(cx: &mut Context, socket: &ClientSocket, fault: ClientFault) {
    let (counter, level, reason) = match fault {
        ClientFault::SlowReader => {
            (Counter::ClientStuck, Level::Warn, "it does not read its replies")
        }
        ClientFault::IncompleteRequest => {
            (Counter::ClientUnfinished, Level::Warn, "it did not complete its request")
        }
        ClientFault::Idle => (Counter::ClientIdle, Level::Info, "idle for too long"),
        ClientFault::MemoryPressure => {
            (Counter::ClientGreedy, Level::Warn, "it uses memory that others wait for")
        }
        // Log nothing, because the node already warned about too many clients when this client
        // connected.
        ClientFault::TooManyStatusOnly => return,
        ClientFault::Refused(Refusal::Full) if matches!(socket.protocol, Protocol::Native(_)) => {
            (Counter::ClientTooMany, Level::Warn, faults::BUSIEST_ADDRESS)
        }
        // `faults::report_close` logs these.
        ClientFault::ZxidAhead
        | ClientFault::Unavailable
        | ClientFault::Refused(_)
        | ClientFault::UnknownResult
        | ClientFault::SessionLost
        | ClientFault::WatchMemory
        | ClientFault::ListMemory
        | ClientFault::ReplyTooLarge => return,
    };
    let client_addr = socket.conn.peer();
    let bytes = socket.conn.memory_bytes();
    let text = format!("disconnected the client {client_addr}, which used {bytes} bytes: {reason}");
    cx.telemetry.log_and_count(counter, level, cx.now, &text);
}
