//! The sockets of all clients.

use super::cx::Cx;
use super::ports::Port;
use super::waits::{self, Waits};
use super::wire::{self, OperatorCall};
use crate::metrics::{Counter, Span};
use crate::net::{Conn, Drained};
use crate::notes;
use log::Level;
use mio::event::Event as Report;
use mio::net::TcpStream;
use std::io;
use std::mem;
use std::net::SocketAddr;
use std::task::Poll;
use std::time::Duration;
use zabkeeper_client::parts::Clock;
use zabkeeper_core::service::{Arrived, Fault, Received, Reply, Sent, Transport};
use zabkeeper_core::store::{Answer, Command, Query};
use zabkeeper_core::words::{ConnId, End, RefuseReason, Txid, place_of};
use zabkeeper_core::zab::{AdminRequest, ChangeError, Event, Status};
use zabkeeper_proto::{AdminCall, Replies, encode_status};

/// Approximate maximum time per turn of the event loop for reading from clients. The same limit
/// applies separately to writing to clients. If writing uses it up, watches with a backlog get the
/// same time again. A write needs several turns, so a longer time multiplies the latency.
const SPAN: Duration = Duration::from_millis(5);

/// Size in bytes up to which a reply needs no memory reservation.
const SMALL_REPLY_BYTES: usize = 4 << 10;

#[derive(Default)]
pub(super) struct Links {
    /// The socket of each client, at the index that [`place_of`] returns for its connection.
    sockets: Vec<Option<Socket>>,
    replies: Replies,
    /// The version of the membership of which subscribers were last notified.
    members_version: Txid,
}

struct Socket {
    conn: Conn,
    id: ConnId,
    waits: Waits,
    /// Number of bytes of an oversized request that have not arrived yet. They are discarded on
    /// arrival.
    skip: usize,
    /// The id for notifications, if the client has subscribed to the membership.
    members_id: Option<u64>,
}

/// Access to the sockets during one phase of the event loop's turn, for a limited time.
pub(super) struct Phase<'a> {
    pub(super) links: &'a mut Links,
    pub(super) cx: &'a mut Cx,
    /// The time from which the limit [`SPAN`] is measured, from [`Clock::coarse`]. `is_late` sets it,
    /// and clears it when the limit is reached.
    begun: Option<Duration>,
}

impl Links {
    /// Adds the socket of a new client.
    pub(super) fn open(
        &mut self,
        cx: &Cx,
        id: ConnId,
        stream: TcpStream,
        addr: SocketAddr,
    ) -> io::Result<()> {
        let conn = Conn::new(stream, addr, Port::Requests.token(id), cx.registry())?;
        conn.tune()?;
        let at = place_of(id);
        if self.sockets.len() <= at {
            self.sockets.resize_with(at + 1, || None);
        }
        if let Some(socket) = self.sockets.get_mut(at) {
            *socket = Some(Socket { conn, id, waits: Waits::default(), skip: 0, members_id: None });
        }
        Ok(())
    }

    /// Passes an event to the socket of connection `id`. Returns false if that socket is closed.
    pub(super) fn reported(&mut self, id: ConnId, event: &Report) -> bool {
        self.socket(id).map(|socket| socket.conn.reported(event)).is_some()
    }

    /// Begins a phase of the turn.
    pub(super) fn begin<'a>(&'a mut self, cx: &'a mut Cx) -> Phase<'a> {
        Phase { links: self, cx, begun: None }
    }

    /// Sends the node's status to all subscribers if the membership has changed. All nodes that a
    /// client knows may be removed before it would ask for the members again.
    pub(super) fn announce_members(&mut self, cx: &Cx) {
        let version = cx.replica.node().ensemble().committed().version();
        if mem::replace(&mut self.members_version, version) == version {
            return;
        }
        let status = cx.status();
        let end = End::Done { revision: status.revision, answer: Answer::Status(Box::new(status)) };
        for socket in self.sockets.iter_mut().flatten() {
            let Some(id) = socket.members_id else { continue };
            // The service writes to a connection only if it knows of a backlog.
            let has_backlog = socket.conn.backlog() > 0;
            self.replies.encode_end(id, &end, socket.conn.output());
            if !has_backlog {
                // If the connection is broken, the service notices it at the next read.
                let _ = socket.conn.write();
            }
        }
    }

    fn socket(&mut self, id: ConnId) -> Option<&mut Socket> {
        self.sockets.get_mut(place_of(id))?.as_mut().filter(|socket| socket.id == id)
    }
}

impl Transport for Phase<'_> {
    fn read(&mut self, conn: ConnId, max: usize, expected: usize) -> Option<Arrived> {
        let socket = self.links.socket(conn)?;
        if expected > 0 {
            socket.conn.expect(expected);
        }
        let before = socket.conn.unread().len();
        let drained = socket.conn.read(max).ok()?;
        let bytes = socket.conn.unread().len() - before;
        self.cx.report.metrics().add(Counter::ClientBytesReceived, bytes as u64);
        let (more, ended) = (drained == Drained::More, drained == Drained::Ended);
        Some(Arrived { bytes, more, ended })
    }

    fn next_request(&mut self, conn: ConnId) -> Received {
        let Some(socket) = self.links.socket(conn) else { return Received::Invalid };
        if socket.skip > 0 {
            let skipped = socket.skip.min(socket.conn.unread().len());
            socket.conn.consume(skipped);
            socket.skip -= skipped;
            if socket.skip > 0 {
                return Received::Partial(1);
            }
        }
        let (unread, limit) = (socket.conn.unread(), self.cx.shared.command_bytes);
        if unread.is_empty() {
            return Received::Partial(0);
        }
        let request = match wire::request(unread, limit) {
            Ok(Some(request)) => request,
            Ok(None) => return Received::Partial(unread.len() + wire::missing(unread, limit)),
            Err(error) => {
                let from = socket.conn.peer();
                error.put_last_word(socket.conn.output());
                // Try to send the final message before the connection is closed. The message is
                // lost if the socket does not accept it now.
                let _ = socket.conn.write();
                socket.conn.consume(usize::MAX);
                let text = format!("closed the connection of the client {from}: {error}");
                let (counter, now) = (error.counter_client(), self.cx.now);
                self.cx.report.complain(counter, Level::Warn, now, &text);
                return Received::Invalid;
            }
        };
        let wire::Request { mut asked, admin, members_id, size, more } = request;
        socket.members_id = members_id.or(socket.members_id);
        socket.conn.consume(size);
        socket.skip = more;
        let span = asked.op.as_ref().map_or(Span::ClientRead, waits::span_of);
        socket.waits.begin(self.cx.now.at, span);
        if let Some(refused) = admin.and_then(|call| administer(self.cx, call)) {
            asked.op = Err(Box::new(refused));
        }
        let metrics = self.cx.report.metrics();
        metrics.tally(Counter::ClientRequests);
        if asked.op.as_ref().is_err_and(|end| matches!(**end, End::Invalid(_))) {
            metrics.tally(Counter::ClientInvalid);
        }
        Received::Request(asked)
    }

    fn reply(&mut self, conn: ConnId, reply: Reply<'_>) -> usize {
        let Links { sockets, replies, .. } = &mut *self.links;
        let socket = sockets.get_mut(place_of(conn)).and_then(Option::as_mut);
        let Some(socket) = socket.filter(|socket| socket.id == conn) else { return 0 };
        let Reply { id, end, is_event } = reply;
        if !is_event {
            socket.waits.end(self.cx.now.at, end, self.cx.report.metrics());
        }
        if matches!(end, End::Refused(_)) {
            self.cx.report.metrics().tally(Counter::ClientRefused);
        }
        match end {
            End::Done { answer: Answer::Status(status), .. } => {
                encode_status(id, status, crate::build_info::VERSION, socket.conn.output());
            }
            _ => append_tightly(socket.conn.output(), |output| replies.encode_end(id, end, output)),
        }
        socket.conn.backlog()
    }

    fn write(&mut self, conn: ConnId) -> Option<Sent> {
        let socket = self.links.socket(conn)?;
        let before = socket.conn.taken();
        socket.conn.write().ok()?;
        let bytes = socket.conn.taken() - before;
        self.cx.report.metrics().add(Counter::ClientBytesSent, bytes);
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        Some(Sent { bytes, left: socket.conn.backlog() })
    }

    fn memory(&mut self, conn: ConnId, trim: bool) -> usize {
        let Some(socket) = self.links.socket(conn) else { return 0 };
        if trim {
            socket.conn.trim();
        }
        socket.conn.memory()
    }

    fn close(&mut self, id: ConnId, why: Option<Fault>) {
        let Some(socket) = self.links.sockets.get_mut(place_of(id)) else { return };
        let Some(mut socket) = socket.take_if(|socket| socket.id == id) else { return };
        socket.conn.deregister(self.cx.registry());
        let Some(fault) = why else {
            if !socket.conn.unread().is_empty() {
                self.cx.report.metrics().tally(Counter::ClientTruncated);
            }
            return;
        };
        let (counter, level, why) = match fault {
            Fault::Stuck => (Counter::ClientStuck, Level::Warn, "it does not read its replies"),
            Fault::Unfinished => {
                (Counter::ClientUnfinished, Level::Warn, "it did not complete its request")
            }
            Fault::Idle => (Counter::ClientIdle, Level::Info, "idle for too long"),
            Fault::Greedy => {
                (Counter::ClientGreedy, Level::Warn, "it uses memory that others wait for")
            }
            // Log nothing, because the node already warned about too many clients when this client
            // connected.
            Fault::Surplus => return,
        };
        let (from, bytes) = (socket.conn.peer(), socket.conn.memory());
        let text = format!("disconnected the client {from}, which used {bytes} bytes: {why}");
        self.cx.report.complain(counter, level, self.cx.now, &text);
    }

    fn status(&mut self) -> Status {
        self.cx.status()
    }

    fn page_bytes(&mut self, query: &Query) -> usize {
        self.cx.replica.app().page_bytes(query)
    }

    fn implied_keys(&mut self, command: &Command, enough: usize) -> usize {
        self.cx.replica.app().implied_keys(command, enough)
    }

    fn is_late(&mut self) -> bool {
        let now = Clock::coarse();
        self.begun.get_or_insert(now);
        self.begun.take_if(|begun| now.saturating_sub(*begun) >= SPAN).is_some()
    }
}

/// Checks an operator's request, and queues it for the node if it is acceptable. Otherwise, returns
/// the answer for the operator.
fn administer(cx: &mut Cx, call: OperatorCall) -> Option<End<Answer>> {
    let request = match call {
        OperatorCall::Admin(AdminCall::Execute(request)) => request,
        OperatorCall::Admin(AdminCall::Identify) => {
            let why = "this node already belongs to an ensemble, and does not wait to be added";
            return Some(End::Invalid(why.to_owned()));
        }
        OperatorCall::Diagnostic(probe) => {
            return unless_passed(cx.diagnostics.poll_request(&cx.replica, &probe, cx.now.at));
        }
    };
    match cx.replica.node().check_admin(&request) {
        Ok(()) => {}
        Err(ChangeError::NotLeading) => return Some(End::Refused(RefuseReason::NoLeader)),
        Err(error) => return Some(End::Invalid(error.to_string())),
    }
    if let AdminRequest::Change(change) = &request
        && let Some(end) = unless_passed(cx.diagnostics.poll_change(&cx.replica, change, cx.now.at))
    {
        return Some(end);
    }
    log::info!("{}: an operator {}", cx.shared.node, notes::request(&request));
    cx.events.push_back(Event::Administer(request));
    None
}

/// The answer to a request whose probes are still running, or have failed.
fn unless_passed(probes: Poll<Result<(), String>>) -> Option<End<Answer>> {
    match probes {
        Poll::Pending => Some(End::Refused(RefuseReason::Busy)),
        Poll::Ready(result) => result.err().map(End::Invalid),
    }
}

/// Appends a reply to a send buffer. A growing buffer doubles its capacity, so a large reply could
/// occupy twice its reservation, and use up the memory that is kept for small requests.
fn append_tightly(buffer: &mut Vec<u8>, encode: impl FnOnce(&mut Vec<u8>)) {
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
    fn a_large_reply_occupies_no_more_than_its_size() {
        let mut buffer = Vec::new();
        append_tightly(&mut buffer, |buffer| {
            buffer.extend(vec![0; 1 << 20]);
            buffer.extend(b"stat");
        });
        assert_eq!(buffer.capacity(), buffer.len());
    }
}
