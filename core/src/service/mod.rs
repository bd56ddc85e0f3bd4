//! Client connections of a node, as a pure state machine. It decides which connection is read,
//! which requests wait, and which clients are disconnected.
//!
//! The policy:
//!
//! 1. A node serves up to [`Limits::max_clients`] connections, and a limited number for each IP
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
//! 1. Call [`Service::on_readable`], [`Service::on_read_closed`] and [`Service::on_writable`] for
//!    the events of the sockets.
//! 2. Call [`Service::read_requests`].
//! 3. Pass the results of [`Service::take_keepalives`], [`Service::take_cancelled`] and
//!    [`Service::take_requests`] to the replica. Pass the replica's results to
//!    [`Service::on_result`], [`Service::applied_revision`] and [`Service::on_snapshot_installed`].
//! 4. Call [`Service::write_replies`], and [`Service::sweep`] when it is due.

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

pub use limits::{Limits, NodeBacklog};
pub use transport::{
    ClientFault, InboundRequest, NextRequest, Reply, SocketReadResult, SocketWriteResult, Transport,
};

use crate::api::{Query, RequestResult, Response};
use crate::replica::ClientRequest;
use crate::store::WatchFanout;
use crate::types::{ConnId, ConnTable, Instant, RequestId, Revision, SessionId, slot_index};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use budget::{MemoryBudget, ResourceCharge};
use conn::{BlockedOn, Conn};
use core::mem;
use core::net::IpAddr;
use slots::ClientSlots;
use throttle::WriteThrottle;

#[doc(hidden)]
pub use crate::v0_1::aliases::service::*;

/// Number of low bits of a ticket that contain the connection's index in the connection table. The
/// other bits are a counter.
const SLOT_BITS: u32 = 21;
/// Marks the tickets of requests that this process itself has created. Such a ticket contains this
/// number in place of a connection index.
const LOCAL_SLOT: usize = (1 << SLOT_BITS) - 1;

/// Identifies a watch: its connection, and the id that the client gave it.
type WatcherId = (ConnId, u64);

/// All client connections of a node. The [module](self) describes the policy.
#[derive(Clone, Debug, Default)]
pub struct Service {
    limits: Limits,
    conns: ConnTable<Conn>,
    slots: ClientSlots,
    /// Status-only connections, oldest first.
    status_only: VecDeque<ConnId>,
    budget: MemoryBudget,
    /// Connections that wait for memory for their next request or reply.
    memory_waiters: VecDeque<ConnId>,
    /// Connections whose next write waits for the disk, or for other transactions.
    disk_waiters: Vec<ConnId>,
    throttle: WriteThrottle,
    /// Connections that may have unread requests, each with the time at which it was queued.
    read_queue: VecDeque<(ConnId, Instant)>,
    /// Connections with something to send.
    write_queue: VecDeque<ConnId>,
    /// Connections whose watches have a backlog of changes. They have a queue of their own, so that
    /// other clients do not wait behind them.
    lagging_queue: VecDeque<ConnId>,
    /// Watches and the changes that they must report.
    fanout: WatchFanout<WatcherId>,
    /// Time of the next heartbeat to all watches.
    next_heartbeat_at: Instant,
    /// Time of the next search for idle connections.
    next_idle_check_at: Instant,
    /// Time of the last search for slow connections.
    last_sweep_at: Instant,
    /// Time of the last read or write on any connection. [`Service::next_sweep_at`] uses it to find
    /// out whether deadlines of requests or replies must still be checked.
    last_io_at: Instant,
    /// Time at which the current shortage of memory began. Reset when the first connection in
    /// `memory_waiters` gets its memory, or when one is closed because the shortage has lasted too
    /// long.
    memory_pressure_since: Option<Instant>,
    /// Highest revision seen in replies and changes. The node's state has at least this revision.
    applied_revision: Revision,
    now: Instant,
    backlog: NodeBacklog,
    /// Amount of work since the last call of [`Service::take_requests`], measured in small
    /// requests.
    work_done: usize,
    replica_requests: Vec<ClientRequest<Query>>,
    last_request_id: RequestId,
    cancelled: Vec<RequestId>,
    keepalives: Vec<SessionId>,
    /// Unanswered requests from this process itself, by ticket, with the ids that the caller gave
    /// them.
    local_requests: BTreeMap<RequestId, u64>,
    /// Replies to requests from this process itself, until [`Service::next_local_reply`] returns
    /// them.
    local_replies: VecDeque<(u64, RequestResult<Response>)>,
    /// Encoding buffer, reused to save allocations.
    scratch: Vec<u8>,
    is_stopping: bool,
}

impl Service {
    /// Creates a service without connections. `last_request_id` is the last ticket that an earlier
    /// service used: all new tickets are greater.
    pub fn new(limits: Limits, last_request_id: RequestId) -> Self {
        let slots = ClientSlots::new(limits.max_clients, limits.max_clients_per_addr);
        Self {
            slots,
            budget: MemoryBudget::new(limits.memory_bytes),
            last_request_id,
            limits,
            ..Self::default()
        }
    }

    /// Registers a new connection. Returns its id, and false if it is a status-only connection: the
    /// client can then only ask for the node's status.
    pub fn on_opened(&mut self, now: Instant, addr: IpAddr) -> (ConnId, bool) {
        let has_slot = mutant!(ServeWithoutPlace, self.slots.try_acquire(addr) => true);
        if self.conns.is_empty() {
            self.next_idle_check_at = now.after(self.limits.idle_timeout);
        }
        let conn_id = self.conns.insert(Conn::new(addr, !has_slot, now));
        self.status_only.extend((!has_slot).then_some(conn_id));
        self.update_charge(conn_id, None);
        (conn_id, has_slot)
    }

    /// Removes a connection that the transport has closed, and cancels its unanswered requests.
    pub fn on_closed(&mut self, conn_id: ConnId) {
        let Some(conn) = self.conns.remove(conn_id) else { return };
        mutant!(KeepCharge, self.budget.replace_charge(conn.charge, ResourceCharge::default()) => ());
        self.status_only.retain(|other| *other != conn_id);
        self.throttle.on_abandoned(conn.charge.costly_keys, self.now);
        if let Some(addr) = conn.addr.filter(|_| !conn.status_only) {
            mutant!(KeepPlace, self.slots.release(addr) => ());
        }
        conn.watches
            .iter()
            .for_each(|(id, watch)| self.fanout.remove(watch.topic_id, (conn_id, *id)));
        let unanswered = conn.requests.iter().filter(|unanswered| unanswered.result.is_none());
        self.cancelled.extend(unanswered.map(|request| request.request_id));
        if let BlockedOn::FreshState(request_id) = conn.blocked_on {
            self.cancelled.push(request_id);
        }
        // Drops the connection's requests that the replica has not received yet.
        self.replica_requests
            .retain(|request| request.ticket.get() as usize & LOCAL_SLOT != slot_index(conn_id));
        self.grant_reservations();
    }

    /// Closes a connection, unless it is already closed.
    fn close(
        &mut self,
        conn_id: ConnId,
        fault: Option<ClientFault>,
        transport: &mut impl Transport,
    ) {
        if self.conns.get(conn_id).is_some() {
            transport.close(conn_id, fault);
            self.on_closed(conn_id);
        }
    }

    /// Begins the shutdown: new requests are refused.
    pub const fn begin_shutdown(&mut self) {
        self.is_stopping = true;
    }

    /// True once the shutdown has begun. The caller must then stop accepting connections.
    pub const fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    /// True if every request is answered and every reply is sent.
    pub fn is_drained(&self) -> bool {
        let local_count = self.local_requests.len() + self.local_replies.len();
        local_count == 0 && self.conns.iter().all(|(_, conn)| conn.is_idle())
    }

    /// True if no client is connected.
    pub fn is_empty(&self) -> bool {
        self.conns.is_empty()
    }

    /// True if the next turn of the event loop has work to do even without a new event. `backlog`
    /// is the current backlog.
    pub fn has_work(&self, backlog: NodeBacklog) -> bool {
        let can_resume = !self.disk_waiters.is_empty() && self.admits_all_writes(backlog)
            || !self.throttle.waiters.is_empty() && self.admits_costly_writes();
        let has_requests =
            self.replica_requests.len() + self.cancelled.len() + self.local_replies.len() > 0;
        let has_queued_conns =
            self.read_queue.len() + self.write_queue.len() + self.lagging_queue.len() > 0;
        let has_changes = self.fanout.has_pending();
        can_resume
            || has_requests
            || has_queued_conns
            || has_changes
            || self.status_only.len() > self.limits.status_only
    }

    /// Takes the requests for the replica, in order.
    pub fn take_requests(&mut self) -> Vec<ClientRequest<Query>> {
        self.work_done = 0;
        // Keep the buffer, so that it need not grow again in the next turn.
        self.replica_requests.split_off(0)
    }

    /// Takes the tickets of cancelled requests.
    pub fn take_cancelled(&mut self) -> Vec<RequestId> {
        mem::take(&mut self.cancelled)
    }

    /// Takes the sessions whose clients have sent data since the last call. Any data counts as a
    /// keepalive, even before the node reads it.
    pub fn take_keepalives(&mut self) -> Vec<SessionId> {
        mem::take(&mut self.keepalives)
    }

    /// Number of connections that wait to be read, and the time at which the first of them began to
    /// wait.
    pub fn read_queue_status(&self) -> (usize, Option<Instant>) {
        (self.read_queue.len(), self.read_queue.front().map(|(_, since)| *since))
    }

    /// Number of connections, and number of watches.
    pub fn conn_and_watch_counts(&self) -> (usize, usize) {
        (self.conns.len(), self.fanout.watch_count())
    }

    /// Limits that apply to clients.
    pub const fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Memory that all connections use, in bytes. Replies that are not encoded yet do not count.
    pub const fn used_bytes(&self) -> usize {
        self.budget.used_bytes()
    }

    /// Grants memory to the connections that wait for it: in order as long as there is enough
    /// memory, and then to those that may overtake the others.
    pub(super) fn grant_reservations(&mut self) {
        let mut queue = mem::take(&mut self.memory_waiters);
        let mut is_first = true;
        queue.retain(|conn_id| {
            let Some(waiter) = self.conns.get(*conn_id) else { return false };
            let (bytes, missing) = waiter.wanted_memory();
            // A reply of any size may be sent once a third of the budget is free. Otherwise, a very
            // large reply might never be sent.
            let fits = waiter.reply_awaits_memory && self.budget.has_space_for_reply(missing)
                || self.budget.may_reserve(missing);
            let may_overtake = missing <= self.budget.max_overtaking_bytes();
            mutant!(ReserveStrictlyInOrder: may_overtake = false);
            if is_first && fits {
                self.memory_pressure_since = None;
                self.grant_memory(*conn_id, bytes, false);
            } else if may_overtake {
                self.grant_memory(*conn_id, bytes, true);
            } else {
                is_first = false;
                return true;
            }
            false
        });
        self.memory_waiters = queue;
    }

    fn grant_memory(&mut self, conn_id: ConnId, bytes: usize, overtakes: bool) {
        let Some(waiter) = self.conns.get_mut(conn_id).filter(|_| bytes > 0) else { return };
        waiter.has_overtaken = overtakes;
        if mem::take(&mut waiter.reply_awaits_memory) {
            waiter.reply_reservation = bytes;
            self.queue_for_writing(conn_id);
        } else {
            if waiter.next_request.is_some() {
                waiter.reply_reservation = bytes.max(waiter.reply_reservation);
            } else {
                waiter.request_reservation = bytes;
            }
            // The time limit for receiving the request starts at this point, so it does not include
            // the wait for memory.
            waiter.partial_request_since = None;
            waiter.last_progress_at = self.now;
            self.unblock_conn(conn_id);
        }
        self.update_charge(conn_id, None);
    }

    /// Updates the amount of memory that counts as used by a connection. `buffer_bytes` is the new
    /// size of its buffers in bytes, or `None` if their size has not changed.
    pub(super) fn update_charge(&mut self, conn_id: ConnId, buffer_bytes: Option<usize>) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        conn.buffer_bytes = buffer_bytes.unwrap_or(conn.buffer_bytes);
        let charge = conn.compute_charge(&self.limits);
        self.budget.replace_charge(mem::replace(&mut conn.charge, charge), charge);
    }
}
