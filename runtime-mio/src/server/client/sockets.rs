//! The sockets of all clients.

use super::latency::{self, LatencyTracker};
use crate::event_log;
use crate::metrics::{Counter, Timer};
use crate::net::{Conn, ReadStatus};
use crate::server::codec;
use crate::server::context::Context;
use crate::server::ports::Port;
use log::Level;
use mio::event::Event as PollEvent;
use mio::net::TcpStream;
use std::net::SocketAddr;
use std::task::Poll;
use std::time::Duration;
use std::{io, mem};
use zabkeeper_client::parts::Clock;
use zabkeeper_core::api::{Command, OperatorRequest, Query, Refusal, RequestResult, Response};
use zabkeeper_core::service::{
    ClientFault, NextRequest, Reply, SocketReadResult, SocketWriteResult, Transport,
};
use zabkeeper_core::types::{ConnId, Txid, slot_index};
use zabkeeper_core::zab::{AdminRequest, ChangeError, Event, Status};
use zabkeeper_proto::{ReplyEncoder, encode_status};

/// Approximate maximum time per turn of the event loop for reading from clients. The same limit
/// applies separately to writing to clients. If writing uses it up, watches with a backlog get the
/// same time again. A write needs several turns, so a longer time multiplies the latency.
const CLIENT_IO_TIME_BUDGET: Duration = Duration::from_millis(5);

/// Size in bytes up to which a reply needs no memory reservation.
const SMALL_REPLY_BYTES: usize = 4 << 10;

#[derive(Default)]
pub(crate) struct ClientSockets {
    /// The socket of each client, at the index that [`slot_index`] returns for its connection.
    sockets: Vec<Option<ClientSocket>>,
    reply_encoder: ReplyEncoder,
    /// The version of the membership of which subscribers were last notified.
    members_version: Txid,
}

struct ClientSocket {
    conn: Conn,
    id: ConnId,
    latency: LatencyTracker,
    /// Number of bytes of an oversized request that have not arrived yet. They are discarded on
    /// arrival.
    bytes_to_skip: usize,
    /// The id for notifications, if the client has subscribed to the membership.
    members_subscription_id: Option<u64>,
}

/// Access to the sockets during one phase of the event loop's turn, for a limited time.
pub(crate) struct ClientTransport<'a> {
    pub(crate) clients: &'a mut ClientSockets,
    pub(crate) cx: &'a mut Context,
    /// The time from which the limit [`CLIENT_IO_TIME_BUDGET`] is measured, from
    /// [`Clock::coarse_now`]. `is_out_of_time` sets it, and clears it when the limit is reached.
    budget_started_at: Option<Duration>,
}

impl ClientSockets {
    /// Adds the socket of a new client.
    pub(crate) fn open(
        &mut self,
        cx: &Context,
        id: ConnId,
        stream: TcpStream,
        addr: SocketAddr,
    ) -> io::Result<()> {
        let conn = Conn::new(stream, addr, Port::Requests.token(id), cx.registry())?;
        conn.set_socket_options()?;
        let slot = slot_index(id);
        if self.sockets.len() <= slot {
            self.sockets.resize_with(slot + 1, || None);
        }
        if let Some(socket) = self.sockets.get_mut(slot) {
            *socket = Some(ClientSocket {
                conn,
                id,
                latency: LatencyTracker::default(),
                bytes_to_skip: 0,
                members_subscription_id: None,
            });
        }
        Ok(())
    }

    /// Passes an event to the socket of connection `id`. Returns false if that socket is closed.
    pub(crate) fn on_ready(&mut self, id: ConnId, event: &PollEvent) -> bool {
        self.socket(id).map(|socket| socket.conn.on_event(event)).is_some()
    }

    /// Begins a phase of the turn.
    pub(crate) fn transport<'a>(&'a mut self, cx: &'a mut Context) -> ClientTransport<'a> {
        ClientTransport { clients: self, cx, budget_started_at: None }
    }

    /// Sends the node's status to all subscribers if the membership has changed. All nodes that a
    /// client knows may be removed before it would ask for the members again.
    pub(crate) fn announce_members(&mut self, cx: &Context) {
        let version = cx.replica.node().ensemble().committed().version();
        if mem::replace(&mut self.members_version, version) == version {
            return;
        }
        let status = cx.status();
        let result = RequestResult::Done {
            revision: status.revision,
            response: Response::Status(Box::new(status)),
        };
        for socket in self.sockets.iter_mut().flatten() {
            let Some(id) = socket.members_subscription_id else { continue };
            // The service writes to a connection only if it knows of a backlog.
            let has_backlog = socket.conn.unsent_len() > 0;
            self.reply_encoder.encode_result(id, &result, socket.conn.output());
            if !has_backlog {
                // If the connection is broken, the service notices it at the next read.
                let _ = socket.conn.write();
            }
        }
    }

    fn socket(&mut self, id: ConnId) -> Option<&mut ClientSocket> {
        self.sockets.get_mut(slot_index(id))?.as_mut().filter(|socket| socket.id == id)
    }
}

impl Transport for ClientTransport<'_> {
    fn read(&mut self, conn: ConnId, max: usize, expected: usize) -> Option<SocketReadResult> {
        let socket = self.clients.socket(conn)?;
        if expected > 0 {
            socket.conn.expect_message(expected);
        }
        let before = socket.conn.unread().len();
        let drained = socket.conn.read(max).ok()?;
        let bytes = socket.conn.unread().len() - before;
        self.cx.telemetry.metrics().add(Counter::ClientBytesReceived, bytes as u64);
        let (has_more, ended) = (drained == ReadStatus::MaybeMore, drained == ReadStatus::Eof);
        Some(SocketReadResult { bytes, has_more, is_eof: ended })
    }

    fn next_request(&mut self, conn: ConnId) -> NextRequest {
        let Some(socket) = self.clients.socket(conn) else { return NextRequest::Invalid };
        if socket.bytes_to_skip > 0 {
            let skipped = socket.bytes_to_skip.min(socket.conn.unread().len());
            socket.conn.consume(skipped);
            socket.bytes_to_skip -= skipped;
            if socket.bytes_to_skip > 0 {
                return NextRequest::Partial(1);
            }
        }
        let (unread, limit) = (socket.conn.unread(), self.cx.shared.max_command_bytes);
        if unread.is_empty() {
            return NextRequest::Partial(0);
        }
        let request = match codec::decode_request(unread, limit) {
            Ok(Some(request)) => request,
            Ok(None) => {
                return NextRequest::Partial(
                    unread.len() + codec::missing_request_bytes(unread, limit),
                );
            }
            Err(error) => {
                let from = socket.conn.peer();
                error.encode_version_error(socket.conn.output());
                // Try to send the final message before the connection is closed. The message is
                // lost if the socket does not accept it now.
                let _ = socket.conn.write();
                socket.conn.consume(usize::MAX);
                let text = format!("closed the connection of the client {from}: {error}");
                let (counter, now) = (error.client_counter(), self.cx.now);
                self.cx.telemetry.log_and_count(counter, Level::Warn, now, &text);
                return NextRequest::Invalid;
            }
        };
        let codec::DecodedRequest { inbound, members_subscription_id, consumed, bytes_to_skip } =
            request;
        socket.members_subscription_id = members_subscription_id.or(socket.members_subscription_id);
        socket.conn.consume(consumed);
        socket.bytes_to_skip = bytes_to_skip;
        let timer = inbound.op.as_ref().map_or(Timer::ClientRead, latency::timer_for);
        socket.latency.on_request(self.cx.now.at, timer);
        let metrics = self.cx.telemetry.metrics();
        metrics.increment(Counter::ClientRequests);
        if inbound.op.as_ref().is_err_and(|result| matches!(**result, RequestResult::Invalid(_))) {
            metrics.increment(Counter::ClientInvalid);
        }
        NextRequest::Request(inbound)
    }

    fn reply(&mut self, conn: ConnId, reply: Reply<'_>) -> usize {
        let ClientSockets { sockets, reply_encoder, .. } = &mut *self.clients;
        let socket = sockets.get_mut(slot_index(conn)).and_then(Option::as_mut);
        let Some(socket) = socket.filter(|socket| socket.id == conn) else { return 0 };
        let Reply { id, result, is_event } = reply;
        if !is_event {
            socket.latency.on_reply(self.cx.now.at, result, self.cx.telemetry.metrics());
        }
        if matches!(result, RequestResult::Refused(_)) {
            self.cx.telemetry.metrics().increment(Counter::ClientRefused);
        }
        match result {
            RequestResult::Done { response: Response::Status(status), .. } => {
                encode_status(id, status, crate::build_info::VERSION, socket.conn.output());
            }
            _ => append_exact(socket.conn.output(), |output| {
                reply_encoder.encode_result(id, result, output)
            }),
        }
        socket.conn.unsent_len()
    }

    fn execute_operator_request(
        &mut self,
        request: OperatorRequest,
    ) -> Result<(), Box<RequestResult<Response>>> {
        match handle_operator_request(self.cx, request) {
            None => Ok(()),
            Some(result) => Err(Box::new(result)),
        }
    }

    fn write(&mut self, conn: ConnId) -> Option<SocketWriteResult> {
        let socket = self.clients.socket(conn)?;
        let before = socket.conn.total_written();
        socket.conn.write().ok()?;
        let bytes = socket.conn.total_written() - before;
        self.cx.telemetry.metrics().add(Counter::ClientBytesSent, bytes);
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        Some(SocketWriteResult { bytes, unsent: socket.conn.unsent_len() })
    }

    fn buffer_bytes(&mut self, conn: ConnId, trim: bool) -> usize {
        let Some(socket) = self.clients.socket(conn) else { return 0 };
        if trim {
            socket.conn.free_empty_buffers();
        }
        socket.conn.memory_bytes()
    }

    fn close(&mut self, id: ConnId, why: Option<ClientFault>) {
        let Some(socket) = self.clients.sockets.get_mut(slot_index(id)) else { return };
        let Some(mut socket) = socket.take_if(|socket| socket.id == id) else { return };
        socket.conn.deregister(self.cx.registry());
        let Some(fault) = why else {
            if !socket.conn.unread().is_empty() {
                self.cx.telemetry.metrics().increment(Counter::ClientTruncated);
            }
            return;
        };
        let (counter, level, why) = match fault {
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
        };
        let (from, bytes) = (socket.conn.peer(), socket.conn.memory_bytes());
        let text = format!("disconnected the client {from}, which used {bytes} bytes: {why}");
        self.cx.telemetry.log_and_count(counter, level, self.cx.now, &text);
    }

    fn status(&mut self) -> Status {
        self.cx.status()
    }

    fn page_bytes(&mut self, query: &Query) -> usize {
        self.cx.replica.app().page_bytes(query)
    }

    fn implicit_key_count(&mut self, command: &Command, limit: usize) -> usize {
        self.cx.replica.app().implicit_key_count(command, limit)
    }

    fn is_out_of_time(&mut self) -> bool {
        let now = Clock::coarse_now();
        self.budget_started_at.get_or_insert(now);
        self.budget_started_at
            .take_if(|budget_started_at| {
                now.saturating_sub(*budget_started_at) >= CLIENT_IO_TIME_BUDGET
            })
            .is_some()
    }
}

/// Checks an operator's request, and queues it for the node if it is acceptable. Otherwise, returns
/// the answer for the operator.
fn handle_operator_request(
    cx: &mut Context,
    request: OperatorRequest,
) -> Option<RequestResult<Response>> {
    let request = match request {
        OperatorRequest::Execute(request) => request,
        OperatorRequest::Identify => {
            let why = "this node already belongs to an ensemble, and does not wait to be added";
            return Some(RequestResult::Invalid(why.to_owned()));
        }
        OperatorRequest::Diagnose(probe) => {
            return probe_refusal(cx.diagnostics.poll_request(&cx.replica, &probe, cx.now.at));
        }
        _ => return Some(RequestResult::Refused(Refusal::Unsupported)),
    };
    match cx.replica.node().check_admin(&request) {
        Ok(()) => {}
        Err(ChangeError::NotLeading) => {
            return Some(RequestResult::Refused(Refusal::NoLeader));
        }
        Err(error) => return Some(RequestResult::Invalid(error.to_string())),
    }
    if let AdminRequest::Change(change) = &request
        && let Some(result) =
            probe_refusal(cx.diagnostics.poll_change(&cx.replica, change, cx.now.at))
    {
        return Some(result);
    }
    log::info!("{}: an operator {}", cx.shared.node, event_log::describe_admin_request(&request));
    cx.pending_events.push_back(Event::Administer(request));
    None
}

/// The answer to a request whose probes are still running, or have failed.
fn probe_refusal(probes: Poll<Result<(), String>>) -> Option<RequestResult<Response>> {
    match probes {
        Poll::Pending => Some(RequestResult::Refused(Refusal::Busy)),
        Poll::Ready(result) => result.err().map(RequestResult::Invalid),
    }
}

/// Appends a reply to a send buffer. A growing buffer doubles its capacity, so a large reply could
/// occupy twice its reservation, and use up the memory that is kept for small requests.
fn append_exact(buffer: &mut Vec<u8>, encode: impl FnOnce(&mut Vec<u8>)) {
    let (length, capacity) = (buffer.len(), buffer.capacity());
    encode(buffer);
    // Shrinking may copy the buffer, so it pays only if the reply is a large part of it.
    let is_large = buffer.len() - length > SMALL_REPLY_BYTES.max(length / 2);
    if is_large && buffer.capacity() > capacity {
        buffer.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_reply_leaves_no_spare_capacity() {
        let mut buffer = Vec::new();
        append_exact(&mut buffer, |buffer| {
            buffer.extend(vec![0; 1 << 20]);
            buffer.extend(b"stat");
        });
        assert_eq!(buffer.capacity(), buffer.len());
    }
}
