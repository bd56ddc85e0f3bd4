//! The request port, to which clients connect. The service in the core decides which clients are
//! served and when, see [`zabkeeper_core::service`]. The sockets are in [`Links`].

use super::callers::Callers;
use super::cx::Cx;
use super::links::Links;
use super::ports::Handler;
use crate::metrics::Counter;
use log::Level;
use mio::event::Event as Report;
use mio::net::TcpStream;
use std::net::SocketAddr;
use std::sync::mpsc::SyncSender;
use zabkeeper_core::replica::ClientRequest;
use zabkeeper_core::service::{Asked, Service};
use zabkeeper_core::store::{Answer, Effect, Op, Query};
use zabkeeper_core::words::{ConnId, End, Instant, Micros, Revision, SessionId, Ticket};

/// Time for which requests from a client may remain unread before a warning is logged.
const UNREAD: Micros = Micros::millis(1_000);
/// If more than this number of clients have unread requests, the event loop sends the messages to
/// peers first, because reading the requests may take long.
const CROWD: usize = 32;

pub(super) struct Clients {
    service: Service,
    links: Links,
    callers: Callers,
}

impl Handler for Clients {
    fn accept(&mut self, cx: &mut Cx, stream: TcpStream, from: SocketAddr) {
        if self.service.is_stopping() {
            return;
        }
        cx.report.metrics().tally(Counter::ClientAccepted);
        let (id, has_slot) = self.service.opened(cx.now.at, from.ip());
        if let Err(error) = self.links.open(cx, id, stream, from) {
            self.service.closed(id);
            let text = format!("cannot accept the connection of the client {from}: {error}");
            cx.report.complain(Counter::ClientBroken, Level::Warn, cx.now, &text);
        } else if !has_slot {
            // There are too many clients, so this one can only ask for the node's status, and may
            // soon be disconnected. Read from its connection without waiting for an event, so that
            // a request that has already arrived is still answered.
            self.service.readable(cx.now.at, id);
            let text = format!("too many clients; {from} is redirected to another node");
            cx.report.complain(Counter::ClientTooMany, Level::Warn, cx.now, &text);
        }
    }

    fn reported(&mut self, cx: &mut Cx, id: ConnId, event: &Report) {
        if !self.links.reported(id, event) {
            return;
        }
        if event.is_writable() {
            self.service.writable(id);
        }
        // Check first whether the connection has failed or was closed, because its socket is then
        // also reported as readable.
        if event.is_error() || event.is_read_closed() {
            self.service.ended(id);
        } else if event.is_readable() {
            self.service.readable(cx.now.at, id);
        }
    }

    fn begin(&mut self, _: &mut Cx) {}

    fn read(&mut self, cx: &mut Cx) -> bool {
        let (now, load) = (cx.now.at, cx.load);
        self.service.read(now, load, &mut self.links.begin(cx));
        false
    }

    fn write(&mut self, cx: &mut Cx) {
        let now = cx.now.at;
        self.service.write(now, &mut self.links.begin(cx));
        self.links.announce_members(cx);
    }

    fn is_busy(&self, cx: &Cx) -> bool {
        self.service.is_busy(cx.load)
    }

    fn sweep(&mut self, cx: &mut Cx) {
        let now = cx.now.at;
        self.service.sweep(now, &mut self.links.begin(cx));
        self.report_overload(cx);
    }

    fn next_sweep(&self, soon: Instant) -> Option<Instant> {
        self.service.next_sweep(soon)
    }
}

impl Clients {
    pub(super) fn new(service: Service) -> Self {
        Self { service, links: Links::default(), callers: Callers::default() }
    }

    /// True if more than [`CROWD`] clients have unread requests. The messages to peers should then
    /// be sent before these requests are read.
    pub(super) fn is_crowded(&self) -> bool {
        self.service.waiting().0 > CROWD
    }

    /// The numbers of connections and of watches, and the memory of all connections in bytes.
    pub(super) fn usage(&self) -> ((usize, usize), usize) {
        (self.service.counts(), self.service.used())
    }

    /// The number of connections with unread requests.
    pub(super) fn unread(&self) -> usize {
        self.service.waiting().0
    }

    /// Accepts a request from a caller in this process.
    pub(super) fn call(&mut self, cx: &Cx, op: Op, wait: Micros, answer: SyncSender<End<Answer>>) {
        let asked = Asked { id: self.callers.add(answer), wait, bytes: 0, op: Ok(op) };
        self.service.call(cx.now.at, asked, || cx.status());
    }

    /// Passes results to callers in this process.
    pub(super) fn tell_callers(&mut self) {
        while let Some((id, end)) = self.service.next_own() {
            self.callers.tell(id, end);
        }
    }

    /// Takes the requests that clients have sent to the node in this turn of the event loop.
    pub(super) fn take_requests(&mut self) -> Vec<ClientRequest<Query>> {
        self.service.take_requests()
    }

    /// Takes the requests that the node should forget, because their clients no longer wait.
    pub(super) fn take_forgotten(&mut self) -> Vec<Ticket> {
        self.service.take_forgotten()
    }

    /// Takes the sessions that the node should keep alive, because their clients have sent
    /// something.
    pub(super) fn take_signs(&mut self) -> Vec<SessionId> {
        self.service.take_signs()
    }

    /// Passes the result of a request to the client service.
    pub(super) fn answered(&mut self, ticket: Ticket, end: End<Answer>) {
        self.service.answered(ticket, end);
    }

    /// Informs the client service of an applied command and its effects.
    pub(super) fn applied(&mut self, revision: Revision, effects: &[Effect]) {
        self.service.applied(revision, effects);
    }

    /// Tells the client service that a snapshot has replaced the state.
    pub(super) fn installed(&mut self, revision: Revision) {
        self.service.installed(revision);
    }

    /// Tells the client service that the node is stopping.
    pub(super) fn stop(&mut self) {
        self.service.stop();
    }

    /// True if no client is connected.
    pub(super) fn is_deserted(&self) -> bool {
        self.service.is_empty()
    }

    /// True if every request is answered, and every answer is completely sent.
    pub(super) fn is_settled(&self) -> bool {
        self.service.is_settled()
    }

    /// Frees a file descriptor by disconnecting the client that has made no progress for the
    /// longest time. Returns false if there is no client to disconnect.
    pub(super) fn shed(&mut self, cx: &mut Cx) -> bool {
        let has_closed = self.service.shed(&mut self.links.begin(cx));
        if has_closed {
            let text = "disconnected a client: there are no file descriptors left";
            cx.report.complain(Counter::ClientShed, Level::Warn, cx.now, text);
        }
        has_closed
    }

    /// Logs a warning if requests from clients have remained unread for too long.
    fn report_overload(&self, cx: &mut Cx) {
        let (waiting, Some(since)) = self.service.waiting() else { return };
        let span = cx.now.at.since(since);
        if span > UNREAD {
            let text = format!(
                "{}: overloaded: the oldest of {waiting} waiting clients has waited for {} ms. {} bytes wait \
                 for the disk, {} reads for the tree. The longest turn took {}",
                cx.shared.node,
                span.get() / 1000,
                cx.load.disk,
                cx.load.put_off,
                cx.report.longest_turn(),
            );
            cx.report.complain(Counter::ClientUnread, Level::Warn, cx.now, &text);
        }
    }
}
