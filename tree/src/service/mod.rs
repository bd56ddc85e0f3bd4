//! Client connections of a node, as a pure state machine. It decides which connection is read,
//! which requests wait, and which clients are disconnected.
//!
//! The policy:
//!
//! 1. A node serves up to [`Limits::max_clients`] connections, and a limited number for each IP
//!    address. It also accepts a few status-only connections, on which clients can only ask for the
//!    node's status. With [`Service::set_fair_share`], a full node makes room for new addresses.
//! 2. In each iteration of the event loop, every connection gets a limited share of the work.
//!    Watches with a backlog of changes come last.
//! 3. The node stops reading a connection that has too many unanswered requests, too many unsent
//!    replies, or a write that waits for the disk or for other large or costly writes.
//! 4. All connections share one memory budget. Large requests and pages of listings must reserve
//!    memory in advance. Small reservations overtake large ones.
//! 5. Replies are sent in the order of the requests, but watches report changes immediately. If
//!    there is no memory for the changes, the watch ends, and its client must set it again.
//! 6. A connection is closed if it is idle, or if its client is too slow. Under memory pressure,
//!    connections that use much memory are closed earlier.
//! 7. ZooKeeper's clients share all of this, but their watches have a budget of their own, and their
//!    session timeout decides how long they may wait or stall.
//! 8. A client that has not authenticated, although it must, gets none of this.
//!
//! The [`Service`] makes the decisions, and a [`Transport`] moves the bytes. In each iteration of
//! its event loop, the runtime must do the following:
//!
//! 1. Call [`Service::on_readable`], [`Service::on_read_closed`] and [`Service::on_writable`] for
//!    the events of the sockets.
//! 2. Call [`Service::check_clocks`] and [`Service::read_requests`].
//! 3. Pass the results of [`Service::take_keepalives`], [`Service::take_cancelled`] and
//!    [`Service::take_requests`] to the replica. Pass the replica's results to
//!    [`Service::on_result`], [`Service::on_applied`] and [`Service::on_snapshot_installed`].
//! 4. Call [`Service::write_replies`], and [`Service::sweep`] when it is due.
//! 5. Log the result of [`Service::take_audit_events`].

mod access;
mod admission;
mod budget;
mod bulk_window;
mod closing;
mod conn;
mod costly_writes;
mod delayed_writes;
mod limits;
mod local;
mod local_requests;
mod outbox;
mod reading;
mod reservations;
mod resuming;
mod schedule;
mod slots;
#[cfg(any(test, feature = "mutants"))]
mod testing;
#[cfg(test)]
mod tests;
mod throttle;
mod transport;
mod watching;
mod writing;
mod zookeeper;

pub use access::audit_queue::{AuditActor, AuditEvent, AuditKind};
pub use limits::{Limits, NodeBacklog};
pub use transport::{
    ClientFault, Freshness, InboundRequest, NextRequest, Reply, SocketReadResult,
    SocketWriteResult, Transport, ZkNodeState,
};

use crate::api::{AccessName, Query, RequestResult, ZkId};
use crate::store::WatchFanout;
use access::state::ServiceAccess;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use budget::MemoryBudget;
use bulk_window::BulkWindow;
use conn::{Conn, Protocol, ServiceLevel};
use core::net::IpAddr;
use local_requests::LocalRequests;
use outbox::ReplicaOutbox;
use schedule::{MemoryWaiters, SweepSchedule, WriteQueue};
use slots::ClientSlots;
use throttle::WriteThrottle;
use zabkeeper_core::replica::ClientRequest;
use zabkeeper_core::types::{
    ConnId, ConnTable, Instant, RequestId, Revision, SessionId, slot_index,
};
use zookeeper::availability::ZkAvailability;
use zookeeper::watches::ZkWatches;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct WatcherId {
    conn_id: ConnId,
    /// The id that the client gave the watch.
    wire_id: u64,
}

/// Who uses a connection, and how many watches it has.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct ConnSummary<'a> {
    pub session: Option<SessionId>,
    pub user: Option<&'a AccessName>,
    pub zookeeper_ids: &'a [ZkId],
    pub watch_count: usize,
}

/// All client connections of a node. The [module](self) describes the policy.
#[derive(Clone, Debug, Default)]
pub struct Service {
    limits: Limits,
    conns: ConnTable<Conn>,
    slots: ClientSlots,
    budget: MemoryBudget,
    memory_waiters: MemoryWaiters,
    throttle: WriteThrottle,
    bulk_window: BulkWindow,
    /// Connections that may have unread requests, each with the time at which it was queued.
    read_queue: VecDeque<(ConnId, Instant)>,
    write_queue: WriteQueue,
    /// Watches and the changes that they must report.
    fanout: WatchFanout<WatcherId>,
    /// Time of the next heartbeat to all watches.
    next_heartbeat_at: Instant,
    zookeeper_watches: ZkWatches,
    zookeeper_availability: ZkAvailability,
    sweep_schedule: SweepSchedule,
    /// Highest revision seen in replies and changes. The node's state has at least this revision.
    applied_revision: Revision,
    now: Instant,
    backlog: NodeBacklog,
    /// Amount of work since the last call of [`Service::take_requests`], measured in small
    /// requests.
    work_units_done: usize,
    outbox: ReplicaOutbox,
    local_requests: LocalRequests,
    access: ServiceAccess,
    /// True from [`ACL_CHECK_FEATURE_LEVEL`](crate::api::ACL_CHECK_FEATURE_LEVEL) on.
    supports_acl_checks: bool,
    is_stopping: bool,
}

impl Service {
    /// Creates a service without connections. `last_request_id` is the last request id that an
    /// earlier service used: all new ids are greater.
    pub fn new(limits: Limits, last_request_id: RequestId) -> Self {
        let slots = ClientSlots::new(limits.max_clients, limits.max_clients_per_addr);
        Self {
            slots,
            budget: MemoryBudget::new(limits.memory_bytes),
            bulk_window: BulkWindow::new(limits.max_bulk_write_bytes()),
            outbox: ReplicaOutbox::new(last_request_id),
            limits,
            ..Self::default()
        }
    }

    /// Guarantees each address this number of connections, at the expense of addresses that have
    /// more: if the node is full, it closes a connection of the address that has the most.
    pub const fn set_fair_share(&mut self, conns_per_addr: usize) {
        self.slots.fair_share = Some(conns_per_addr);
    }

    /// True if the node is full, but would make room for a client of this address.
    pub fn makes_room_for(&self, addr: IpAddr) -> bool {
        self.slots.addr_that_yields_to(addr).is_some()
    }

    /// Call this before [`Self::on_opened`] for a ZooKeeper client. If it would get no slot, takes that
    /// of a connection which has only asked for the status, and can continue to do so without one.
    /// So the other servers do not count towards `maxCnxns`.
    pub fn reclaim_status_slot(&mut self, addr: IpAddr) {
        let Some(conn_id) = self.slots.poller_that_yields_to(addr) else { return };
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        conn.level = ServiceLevel::StatusOnly;
        let client_ip = conn.client_ip;
        self.leave_service_level(conn_id, ServiceLevel::Full, client_ip);
        self.slots.add_status_only(conn_id);
    }

    /// Registers a new connection. Returns its id, and false if it is a status-only connection: the
    /// client can then only ask for the node's status.
    pub fn on_opened(&mut self, now: Instant, addr: IpAddr) -> (ConnId, bool) {
        let has_slot = mutant!(ServeWithoutPlace, self.slots.try_acquire(addr) => true);
        if self.conns.is_empty() {
            self.sweep_schedule.on_first_conn(now, &self.limits);
        }
        let level = if has_slot { ServiceLevel::Full } else { ServiceLevel::StatusOnly };
        let conn_id = self.conns.insert(Conn::new(addr, level, now));
        if !has_slot {
            self.slots.add_status_only(conn_id);
        }
        self.schedule_check_of_new_conn(conn_id);
        self.update_resource_charge(conn_id);
        (conn_id, has_slot)
    }

    /// Removes a connection that the transport has closed, and cancels its unanswered requests.
    pub fn on_closed(&mut self, conn_id: ConnId) {
        let Some(mut conn) = self.conns.remove(conn_id) else { return };
        if let Protocol::ZooKeeper(zookeeper) = &mut conn.protocol {
            self.zookeeper_watches.abandon(conn_id, zookeeper);
            self.zookeeper_availability.on_closed();
        }
        self.leave_service_level(conn_id, conn.level, conn.client_ip);
        for (wire_id, watch) in conn.protocol.watches() {
            self.fanout.remove(watch.topic_id(), WatcherId { conn_id, wire_id });
        }
        for request in conn.pipeline.unanswered_requests() {
            self.outbox.cancel(request.request_id);
            self.access.audit.on_result(request.request_id, &RequestResult::Unknown);
        }
        for request_id in [conn.input.awaited_read(), conn.renewal_read()].into_iter().flatten() {
            self.outbox.cancel(request_id);
        }
        self.outbox.discard_requests_of(slot_index(conn_id));
        self.throttle.on_abandoned(conn.memory.charge().costly_write_key_count, self.now);
        conn.memory.release(&mut self.budget);
        self.grant_reservations();
    }

    fn leave_service_level(&mut self, conn_id: ConnId, level: ServiceLevel, client_ip: IpAddr) {
        match level {
            ServiceLevel::Full => {
                self.slots.status_pollers.remove(&conn_id);
                self.release_slot(client_ip);
            }
            ServiceLevel::StatusOnly => self.slots.remove_status_only(conn_id),
            ServiceLevel::Unauthenticated(rank) => {
                self.access.unauthenticated_conns.remove(&(rank, conn_id));
            }
        }
    }

    fn release_slot(&mut self, client_ip: IpAddr) {
        mutant!(KeepPlace => return);
        self.slots.release(client_ip);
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

    /// Closes a connection if its client sends nothing more and has all its replies. Returns true
    /// if it does.
    fn close_if_finished(&mut self, conn_id: ConnId, transport: &mut impl Transport) -> bool {
        let Some(conn) = self.conns.get(conn_id).filter(|conn| conn.is_finished()) else {
            return false;
        };
        self.close(conn_id, conn.protocol.closing_fault(), transport);
        true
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
        self.local_requests.is_drained() && self.conns.iter().all(|(_, conn)| conn.is_drained())
    }

    /// True if no client is connected.
    pub fn is_empty(&self) -> bool {
        self.conns.is_empty()
    }

    /// True if the next iteration of the event loop has work to do even without a new event.
    pub fn has_work(&self, backlog: NodeBacklog) -> bool {
        let can_resume_writes =
            !self.throttle.disk_waiters().is_empty() && self.admits_all_writes(backlog);
        let can_resume_costly_writes =
            !self.throttle.costly_waiters().is_empty() && self.admits_costly_writes();
        let has_queued_conns = !self.read_queue.is_empty() || !self.write_queue.is_empty();
        let has_found_leader =
            !self.zookeeper_availability.leader_waiters().is_empty() && !backlog.is_leaderless;
        can_resume_writes
            || has_found_leader
            || self.zookeeper_watches.has_abandoned()
            || can_resume_costly_writes
            || has_queued_conns
            || self.outbox.has_work()
            || self.fanout.has_pending()
            || self.slots.excess_status_only(self.limits.status_only).is_some()
            || self.has_excess_unauthenticated_conns()
            || self.has_unchecked_access()
            || self.has_local_work()
    }

    /// Takes the requests for the replica, in order.
    pub fn take_requests(&mut self) -> Vec<ClientRequest<Query>> {
        self.work_units_done = 0;
        self.outbox.take_requests()
    }

    /// Takes the ids of cancelled requests.
    pub fn take_cancelled(&mut self) -> Vec<RequestId> {
        self.outbox.take_cancelled()
    }

    /// Takes the sessions whose clients have sent data since the last call. Any data counts as a
    /// keepalive, even before the node reads it.
    pub fn take_keepalives(&mut self) -> Vec<SessionId> {
        self.outbox.take_keepalives()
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

    /// `None` if the connection is closed.
    #[doc(hidden)]
    pub fn conn_summary(&self, conn_id: ConnId) -> Option<ConnSummary<'_>> {
        let conn = self.conns.get(conn_id)?;
        let (zookeeper_ids, watch_count) = match &conn.protocol {
            Protocol::Native(watches) => ([].as_slice(), watches.len()),
            Protocol::ZooKeeper(zookeeper) => (zookeeper.ids.as_slice(), zookeeper.watches.len()),
        };
        let user = conn.access.name();
        Some(ConnSummary { session: conn.session, user, zookeeper_ids, watch_count })
    }

    /// Limits that apply to clients.
    pub const fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Maximum number of clients with the same IP address.
    pub const fn max_clients_per_addr(&self) -> usize {
        self.slots.max_per_addr
    }

    /// Memory that all connections use, in bytes. Replies that are not encoded yet do not count.
    pub const fn used_bytes(&self) -> usize {
        self.budget.used_bytes()
    }
}
