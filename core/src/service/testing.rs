//! Methods with which tests and the simulator inspect a service, and check its invariants.

use super::conn::{BlockedOn, Conn};
use super::{LOCAL_SLOT, Service};
use crate::types::{ConnId, RequestId};
use alloc::format;
use alloc::string::String;

impl Service {
    /// Connection and id of the unanswered request with this ticket. The connection is `None` if
    /// this process itself sent the request.
    pub fn request_origin(&self, request_id: RequestId) -> Option<(Option<ConnId>, u64)> {
        if let Some(id) = self.local_requests.get(&request_id) {
            return Some((None, *id));
        }
        let conn_id = self.conns.id_at_slot(request_id.get() as usize & LOCAL_SLOT)?;
        let requests = &self.conns.get(conn_id)?.requests;
        let request = requests
            .iter()
            .find(|request| request.request_id == request_id && request.result.is_none())?;
        Some((Some(conn_id), request.wire_id))
    }

    /// True if a connection will be read again even without a new event from its socket.
    pub fn is_waiting(&self, conn_id: ConnId) -> bool {
        self.conns
            .get(conn_id)
            .is_some_and(|conn| conn.is_read_queued || conn.blocked_on != BlockedOn::Nothing)
    }

    /// True if a client's write request waits for the disk, or for other transactions.
    pub const fn waits_for_disk(&self) -> bool {
        !self.disk_waiters.is_empty()
    }

    /// Number of checks and steps in the large transactions that are in progress.
    pub fn txn_steps_in_flight(&self) -> usize {
        self.conns.iter().map(|(_, conn)| conn.compute_charge(&self.limits).txn_steps).sum()
    }

    /// Size in bytes of the smallest reservation for which a connection waits.
    pub fn smallest_memory_wait(&self) -> Option<usize> {
        let waiters = self.memory_waiters.iter().filter_map(|conn_id| self.conns.get(*conn_id));
        waiters.map(|waiter| waiter.wanted_memory().0).filter(|bytes| *bytes > 0).min()
    }

    /// Describes the memory usage of all connections together, and of the largest one.
    pub fn describe_memory(&self) -> String {
        let largest =
            self.conns.iter().max_by_key(|(_, conn)| conn.memory_bytes()).map(|(_, conn)| conn);
        let summary = |conn: &Conn| {
            (
                conn.charge,
                conn.buffer_bytes,
                conn.request_reservation,
                conn.reply_reservation,
                conn.requests.len(),
            )
        };
        format!(
            "{:?} by {} connections; the largest has {:?}",
            self.budget,
            self.conns.len(),
            largest.map(summary)
        )
    }

    /// Asserts the invariants that hold between two turns of the event loop.
    pub fn check_invariants(&self) {
        let conns = || self.conns.iter().map(|(_, conn)| conn);
        let charges: usize = conns().map(|conn| conn.charge.used_bytes).sum();
        assert_eq!(self.budget.total.used_bytes, charges, "the budget counts what connections use");
        let with_slot = conns().filter(|conn| !conn.status_only).count();
        let (taken, capacity) = (self.slots.in_use, self.slots.capacity);
        assert!(
            with_slot == taken && taken <= capacity,
            "{with_slot} clients have {taken} of {capacity} slots"
        );
        let active_watches = conns()
            .flat_map(|item| item.watches.values())
            .filter(|item| item.topic_id.is_some())
            .count();
        assert_eq!(self.fanout.watch_count(), active_watches, "watches that report changes");
        for (conn_id, conn) in self.conns.iter() {
            let pending_count = conn.requests.len();
            assert!(
                pending_count <= self.limits.max_pending_requests,
                "{pending_count} requests on a connection"
            );
            let will_resume = match conn.blocked_on {
                BlockedOn::Nothing => conn.next_request.is_none() || conn.is_read_queued,
                BlockedOn::UnsentReplies => pending_count > 0 || conn.unsent_bytes > 0,
                BlockedOn::Disk => self.disk_waiters.contains(&conn_id),
                BlockedOn::CostlyWrites => self.throttle.waiters.contains(&conn_id),
                BlockedOn::Memory(_) => self.memory_waiters.contains(&conn_id),
                BlockedOn::FreshState(_) => conn.next_request.is_some(),
            };
            assert!(will_resume, "a client waits for nothing: {conn:?}");
            let is_reading = conn.partial_request_since.is_some()
                || conn.blocked_on != BlockedOn::Nothing
                || conn.is_read_queued;
            assert!(
                conn.request_reservation == 0 || is_reading,
                "memory is reserved for no request: {conn:?}"
            );
            assert!(
                conn.reply_reservation == 0 || conn.needs_reply_reservation(),
                "memory is reserved for no reply: {conn:?}"
            );
            let misses_keepalive = conn.has_unread_data
                && conn.session.is_some()
                && conn.last_keepalive < self.last_sweep_at;
            assert!(!misses_keepalive, "the session of a waiting client ends: {conn:?}");
            let will_send =
                conn.is_write_queued || conn.reply_awaits_memory || conn.unsent_bytes > 0;
            assert!(will_send || conn.ready_reply().is_none(), "a reply waits for nothing");
        }
        let first = self.memory_waiters.front().and_then(|conn_id| self.conns.get(*conn_id));
        let is_free = first.is_some_and(|conn| self.budget.may_reserve(conn.wanted_memory().1));
        assert!(!is_free, "a client waits for memory that is free");
    }
}
