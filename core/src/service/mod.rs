//! Client connections of a node, as a pure state machine. It decides which connection is read,
//! which requests wait, and which clients are disconnected.
//!
//! The policy:
//!
//! 1. A node serves up to [`Limits::clients`] connections, and a limited number for each IP
//!    address. It also accepts a few status-only connections, on which clients can only ask for the
//!    node's status.
//! 2. In each turn of the event loop, every connection gets a limited share of the work. Watches
//!    with a backlog of changes come last.
//! 3. The node stops reading a connection that has too many unanswered requests, too many unsent
//!    replies, or a write that waits for the disk or for other large or costly writes.
//! 4. All connections share one memory budget. Large requests and pages of listings must reserve
//!    memory in advance. Small reservations overtake large ones.
//! 5. Replies are sent in the order of the requests, but watches report changes immediately. If
//!    there is no memory for the changes, the watch ends, and its client must set it again.
//! 6. A connection is closed if it is idle, or if its client is too slow. While memory is short,
//!    connections that use much memory are closed earlier.
//!
//! The [`Service`] makes the decisions, and a [`Transport`] moves the bytes. In each turn of its
//! event loop, the runtime must do the following:
//!
//! 1. Call [`Service::readable`], [`Service::ended`] and [`Service::writable`] for the events of
//!    the sockets.
//! 2. Call [`Service::read`].
//! 3. Pass the results of [`Service::take_signs`], [`Service::take_forgotten`] and
//!    [`Service::take_requests`] to the replica. Pass the replica's results to
//!    [`Service::answered`], [`Service::applied`] and [`Service::installed`].
//! 4. Call [`Service::write`], and [`Service::sweep`] when it is due.

mod budget;
mod closing;
mod conn;
mod costly_writes;
mod limits;
mod reading;
mod slots;
#[cfg(any(test, feature = "mutants"))]
mod testing;
#[cfg(test)]
mod tests;
mod throttle;
mod transport;
mod watching;
mod writing;

pub use limits::{Limits, Load};
pub use transport::{Arrived, Asked, Fault, Received, Reply, Sent, Transport};

use crate::replica::ClientRequest;
use crate::store::{Answer, Query, Topics};
use crate::words::{ConnId, ConnTable, End, Instant, Revision, SessionId, Ticket, place_of};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use budget::{Budget, Charge};
use conn::{Conn, Waits};
use core::mem;
use core::net::IpAddr;
use slots::Slots;
use throttle::WriteThrottle;

/// Number of low bits of a ticket that contain the connection's index in the connection table. The
/// other bits are a counter.
const PLACE_BITS: u32 = 21;
/// Marks the tickets of requests that this process itself has created. Such a ticket contains this
/// number in place of a connection index.
const ITSELF: usize = (1 << PLACE_BITS) - 1;

/// Identifies a watch: its connection, and the id that the client gave it.
type Watcher = (ConnId, u64);

/// All client connections of a node. The [module](self) describes the policy.
#[derive(Clone, Debug, Default)]
pub struct Service {
    limits: Limits,
    conns: ConnTable<Conn>,
    slots: Slots,
    /// Status-only connections, oldest first.
    controls: VecDeque<ConnId>,
    budget: Budget,
    /// Connections that wait for memory for their next request or reply.
    reserving: VecDeque<ConnId>,
    /// Connections whose next write waits for the disk, or for other transactions.
    blocked: Vec<ConnId>,
    throttle: WriteThrottle,
    /// Connections that may have unread requests, each with the time at which it was queued.
    reading: VecDeque<(ConnId, Instant)>,
    /// Connections with something to send.
    writing: VecDeque<ConnId>,
    /// Connections whose watches have a backlog of changes. They have a queue of their own, so that
    /// other clients do not wait behind them.
    lagging: VecDeque<ConnId>,
    /// Watches and the changes that they must report.
    topics: Topics<Watcher>,
    /// Time of the next heartbeat to all watches.
    heartbeat: Instant,
    /// Time of the next search for idle connections.
    next_idle: Instant,
    /// Time of the last search for slow connections.
    swept: Instant,
    /// Time of the last read or write on any connection. [`Service::next_sweep`] uses it to find
    /// out whether deadlines of requests or replies must still be checked.
    active: Instant,
    /// Time at which the current shortage of memory began. Reset when the first connection in
    /// `reserving` gets its memory, or when one is closed because the shortage has lasted too long.
    short_since: Option<Instant>,
    /// Highest revision seen in replies and changes. The node's state has at least this revision.
    applied: Revision,
    now: Instant,
    load: Load,
    /// Amount of work since the last call of [`Service::take_requests`], measured in small
    /// requests.
    work: usize,
    requests: Vec<ClientRequest<Query>>,
    last: Ticket,
    forgotten: Vec<Ticket>,
    signs: Vec<SessionId>,
    /// Unanswered requests from this process itself, by ticket, with the ids that the caller gave
    /// them.
    calls: BTreeMap<Ticket, u64>,
    /// Replies to requests from this process itself, until [`Service::next_own`] returns them.
    own: VecDeque<(u64, End<Answer>)>,
    /// Encoding buffer, reused to save allocations.
    scratch: Vec<u8>,
    stops: bool,
}

impl Service {
    /// Creates a service without connections. `last` is the last ticket that an earlier service
    /// used: all new tickets are greater.
    pub fn new(limits: Limits, last: Ticket) -> Self {
        let slots = Slots::new(limits.clients, limits.clients_of_one);
        Self { slots, budget: Budget::new(limits.memory), last, limits, ..Self::default() }
    }

    /// Registers a new connection. Returns its id, and false if it is a status-only connection: the
    /// client can then only ask for the node's status.
    pub fn opened(&mut self, now: Instant, addr: IpAddr) -> (ConnId, bool) {
        let placed = planted!(ServeWithoutPlace, self.slots.take(addr) => true);
        if self.conns.is_empty() {
            self.next_idle = now.after(self.limits.idle);
        }
        let conn = self.conns.insert(Conn::new(addr, !placed, now));
        self.controls.extend((!placed).then_some(conn));
        self.settle(conn, None);
        (conn, placed)
    }

    /// Removes a connection that the transport has closed, and cancels its unanswered requests.
    pub fn closed(&mut self, conn: ConnId) {
        let Some(it) = self.conns.remove(conn) else { return };
        planted!(KeepCharge, self.budget.replace(it.charged, Charge::default()) => ());
        self.controls.retain(|other| *other != conn);
        self.throttle.abandon(it.charged.keys, self.now);
        if let Some(addr) = it.addr.filter(|_| !it.control) {
            planted!(KeepPlace, self.slots.give_back(addr) => ());
        }
        it.watches.iter().for_each(|(id, watch)| self.topics.remove(watch.topic, (conn, *id)));
        let open = it.requests.iter().filter(|open| open.end.is_none());
        self.forgotten.extend(open.map(|open| open.ticket));
        if let Waits::State(ticket) = it.waits {
            self.forgotten.push(ticket);
        }
        // Drops the connection's requests that the replica has not received yet.
        self.requests.retain(|request| request.ticket.get() as usize & ITSELF != place_of(conn));
        self.reserve();
    }

    /// Closes a connection, unless it is already closed.
    fn close(&mut self, conn: ConnId, why: Option<Fault>, transport: &mut impl Transport) {
        if self.conns.get(conn).is_some() {
            transport.close(conn, why);
            self.closed(conn);
        }
    }

    /// Begins the shutdown: new requests are refused.
    pub const fn stop(&mut self) {
        self.stops = true;
    }

    /// True once the shutdown has begun. The caller must then stop accepting connections.
    pub const fn is_stopping(&self) -> bool {
        self.stops
    }

    /// True if every request is answered and every reply is sent.
    pub fn is_settled(&self) -> bool {
        let calls = self.calls.len() + self.own.len();
        calls == 0 && self.conns.iter().all(|(_, it)| it.is_idle())
    }

    /// True if no client is connected.
    pub fn is_empty(&self) -> bool {
        self.conns.is_empty()
    }

    /// True if the next turn of the event loop has work to do even without a new event. `load` is
    /// the current backlog.
    pub fn is_busy(&self, load: Load) -> bool {
        let wakes = !self.blocked.is_empty() && self.admits_all(load)
            || !self.throttle.waiting.is_empty() && self.admits_costly_writes();
        let asks = self.requests.len() + self.forgotten.len() + self.own.len() > 0;
        let turns = self.reading.len() + self.writing.len() + self.lagging.len() > 0;
        let reports = self.topics.is_busy();
        wakes || asks || turns || reports || self.controls.len() > self.limits.controls
    }

    /// Takes the requests for the replica, in order.
    pub fn take_requests(&mut self) -> Vec<ClientRequest<Query>> {
        self.work = 0;
        // Keep the buffer, so that it need not grow again in the next turn.
        self.requests.split_off(0)
    }

    /// Takes the tickets of cancelled requests.
    pub fn take_forgotten(&mut self) -> Vec<Ticket> {
        mem::take(&mut self.forgotten)
    }

    /// Takes the sessions whose clients have sent data since the last call. Any data counts as a
    /// keepalive, even before the node reads it.
    pub fn take_signs(&mut self) -> Vec<SessionId> {
        mem::take(&mut self.signs)
    }

    /// Number of connections that wait to be read, and the time at which the first of them began to
    /// wait.
    pub fn waiting(&self) -> (usize, Option<Instant>) {
        (self.reading.len(), self.reading.front().map(|(_, since)| *since))
    }

    /// Number of connections, and number of watches.
    pub fn counts(&self) -> (usize, usize) {
        (self.conns.len(), self.topics.watches())
    }

    /// Limits that apply to clients.
    pub const fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Memory that all connections use, in bytes. Replies that are not encoded yet do not count.
    pub const fn used(&self) -> usize {
        self.budget.used()
    }

    /// Grants memory to the connections that wait for it: in order as long as there is enough
    /// memory, and then to those that may overtake the others.
    pub(super) fn reserve(&mut self) {
        let mut queue = mem::take(&mut self.reserving);
        let mut is_first = true;
        queue.retain(|conn| {
            let Some(waiter) = self.conns.get(*conn) else { return false };
            let (bytes, more) = waiter.wants();
            // A reply of any size may be sent once a third of the budget is free. Otherwise, a very
            // large reply might never be sent.
            let fits = waiter.starved && self.budget.has(more) || self.budget.may_reserve(more);
            let may_overtake = more <= self.budget.overtaking_bytes();
            planted!(ReserveStrictlyInOrder: may_overtake = false);
            if is_first && fits {
                self.short_since = None;
                self.grant(*conn, bytes, false);
            } else if may_overtake {
                self.grant(*conn, bytes, true);
            } else {
                is_first = false;
                return true;
            }
            false
        });
        self.reserving = queue;
    }

    fn grant(&mut self, conn: ConnId, bytes: usize, overtakes: bool) {
        let Some(waiter) = self.conns.get_mut(conn).filter(|_| bytes > 0) else { return };
        waiter.has_overtaken = overtakes;
        if mem::take(&mut waiter.starved) {
            waiter.outgoing = bytes;
            self.queue_for_writing(conn);
        } else {
            if waiter.next.is_some() {
                waiter.outgoing = bytes.max(waiter.outgoing);
            } else {
                waiter.incoming = bytes;
            }
            // The time limit for receiving the request starts at this point, so it does not include
            // the wait for memory.
            waiter.partial = None;
            waiter.progress = self.now;
            self.resume(conn);
        }
        self.settle(conn, None);
    }

    /// Updates the amount of memory that counts as used by a connection. `buffers` is the new size
    /// of its buffers in bytes, or `None` if their size has not changed.
    pub(super) fn settle(&mut self, conn: ConnId, buffers: Option<usize>) {
        let Some(it) = self.conns.get_mut(conn) else { return };
        it.buffers = buffers.unwrap_or(it.buffers);
        let charge = it.charge(&self.limits);
        self.budget.replace(mem::replace(&mut it.charged, charge), charge);
    }
}
