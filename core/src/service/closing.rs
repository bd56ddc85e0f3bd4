//! Decides which connections are closed.

use super::Service;
use super::conn::{BlockedOn, Conn};
use super::transport::{ClientFault, Transport};
use crate::api::{Refusal, RequestResult};
use crate::types::{ConnId, Instant, Micros};
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem;

/// After a sweep has closed this number of connections and watches, it leaves the remaining idle
/// and slow connections to the next sweep.
const MAX_CLOSED_PER_SWEEP: usize = 2_000;
/// Maximum number of connections that one sweep closes to free memory.
const MAX_EVICTIONS_PER_SWEEP: usize = 8;
/// Maximum number of requests that the node still answers before it closes a status-only
/// connection.
const MAX_REQUESTS_BEFORE_CLOSE: usize = 8;

impl Service {
    /// Time at which [`Service::sweep`] must be called next, or `None` if there are no connections.
    /// Returns `earliest` if deadlines of requests or replies must still be checked, or if a
    /// connection waits for its turn to be read, for other writes, or for memory. Otherwise,
    /// returns the time of the next heartbeat or search for idle connections.
    pub fn next_sweep_at(&self, earliest: Instant) -> Option<Instant> {
        // All deadlines of requests and replies pass within `limits.receive_timeout` plus
        // `limits.stall_timeout` after the last read or write. After that, only idle timeouts are
        // left to check.
        let has_deadlines = earliest
            <= self.last_io_at.after(self.limits.receive_timeout).after(self.limits.stall_timeout);
        let has_waiters = !self.read_queue.is_empty()
            || !self.disk_waiters.is_empty()
            || !self.throttle.waiters.is_empty()
            || self.needs_memory();
        let heartbeat = (self.fanout.watch_count() > 0).then_some(self.next_heartbeat_at);
        let next_timer = heartbeat
            .map_or(self.next_idle_check_at, |at| self.next_idle_check_at.min(at).max(earliest));
        (!self.conns.is_empty()).then_some(if has_deadlines || has_waiters {
            earliest
        } else {
            next_timer
        })
    }

    /// Closes connections that are idle or too slow. Refuses requests that could not start before
    /// their deadline.
    pub fn sweep(&mut self, now: Instant, transport: &mut impl Transport) {
        self.now = now;
        let last_sweep = mem::replace(&mut self.last_sweep_at, now);
        if self.next_idle_check_at <= now {
            self.next_idle_check_at =
                now.after(Micros::new(self.limits.idle_timeout.get() / 8 + 1));
        }
        let (mut faults, mut timed_out, mut to_probe) = (Vec::new(), Vec::new(), Vec::new());
        let mut closed_count = 0;
        for (conn_id, conn) in self.conns.iter_mut() {
            // Data that the node has not handled yet may contain a keepalive. So the node treats
            // the data as a keepalive: otherwise, the session could end too early. But a
            // client that has stopped reading its replies is itself the cause of the delay.
            let is_blocked_by_node =
                !matches!(conn.blocked_on, BlockedOn::Nothing | BlockedOn::UnsentReplies);
            if mutant!(EndUnreadSessions, conn.has_unread_data || conn.is_read_queued || is_blocked_by_node => false)
            {
                if !conn.is_blocked_by_client(last_sweep) {
                    self.keepalives.extend(conn.session);
                }
                conn.last_keepalive = now;
            }
            let awaits_state = matches!(conn.blocked_on, BlockedOn::FreshState(_));
            if let Some(request) =
                conn.next_request.as_mut().filter(|_| conn.start_deadline <= now && !awaits_state)
            {
                (request.op, request.bytes) =
                    (Err(Box::new(RequestResult::Refused(Refusal::TimedOut))), 0);
                timed_out.push(conn_id);
            }
            if conn.needs_write_probe(now, &self.limits) {
                to_probe.push(conn_id);
                continue;
            }
            // Call `fault` only if the connection can be closed in this sweep, because the next
            // call may not report the same fault again.
            if closed_count < MAX_CLOSED_PER_SWEEP
                && let Some(fault) = conn.detect_fault(now, &self.limits)
            {
                closed_count += 1 + conn.watches.len();
                faults.push((conn_id, fault));
            }
        }
        if closed_count >= MAX_CLOSED_PER_SWEEP {
            // Some connections may not have been checked, so the next sweep must be soon.
            self.next_idle_check_at = now;
        }
        self.disk_waiters.retain(|conn_id| !timed_out.contains(conn_id));
        self.throttle.waiters.retain(|conn_id| !timed_out.contains(conn_id));
        timed_out.into_iter().for_each(|conn_id| self.unblock_conn(conn_id));
        to_probe.into_iter().for_each(|conn_id| self.queue_for_writing(conn_id));
        faults.extend(
            self.eviction_candidates(transport)
                .into_iter()
                .map(|conn_id| (conn_id, ClientFault::MemoryPressure)),
        );
        for (conn_id, fault) in faults {
            self.close_with_fault(conn_id, fault, transport);
        }
        self.grant_reservations();
    }

    /// True if a connection waits for memory, or if the connections use more than the memory
    /// budget.
    fn needs_memory(&self) -> bool {
        !self.memory_waiters.is_empty() || self.budget.is_exceeded()
    }

    /// Returns the connections to close because memory is short: the largest ones that have made no
    /// progress for some time because they wait for their clients. If no waiting connection gets
    /// its turn for too long, returns only the largest connection that waits for its client, even
    /// if it has just made progress.
    fn eviction_candidates(&mut self, transport: &mut impl Transport) -> Vec<ConnId> {
        if !self.needs_memory() {
            self.memory_pressure_since = None;
            return Vec::new();
        }
        self.retry_stalled_writes(transport);
        let (now, limits) = (self.now, &self.limits);
        let pressure_duration = now.since(*self.memory_pressure_since.get_or_insert(now));
        let (min_stall, count) = match pressure_duration > limits.receive_timeout {
            true => (Micros::new(0), 1),
            false => (Micros::new(limits.stall_timeout.get() / 10), MAX_EVICTIONS_PER_SWEEP),
        };
        let candidates = self.conns.iter().filter(|(_, conn)| {
            conn.is_stalled_with_memory(now, min_stall, limits.large_request_bytes())
        });
        let mut candidates: Vec<_> =
            candidates.map(|(conn_id, conn)| (conn.memory_bytes(), conn_id)).collect();
        candidates.sort_unstable_by(|a, b| b.cmp(a));
        self.memory_pressure_since =
            self.memory_pressure_since.filter(|_| count > 1 || candidates.is_empty());
        candidates.into_iter().take(count).map(|(_, conn_id)| conn_id).collect()
    }

    /// Finds out whether the clients that use much memory still read their replies. A socket
    /// reports free space only when much of its buffer is free, which can take a steady reader
    /// seconds.
    fn retry_stalled_writes(&mut self, transport: &mut impl Transport) {
        let (now, large_bytes) = (self.now, self.limits.large_request_bytes());
        let is_stalled = |conn: &Conn| {
            conn.unsent_bytes > 0 && conn.is_stalled_with_memory(now, Micros::new(0), large_bytes)
        };
        let stalled = self.conns.iter().filter(|(_, conn)| is_stalled(conn));
        for conn_id in stalled.map(|(id, _)| id).collect::<Vec<_>>() {
            self.write_conn(conn_id, 0, transport);
        }
    }

    /// Closes the oldest status-only connections if there are too many.
    pub(super) fn close_surplus_status_only(&mut self, transport: &mut impl Transport) {
        while self.status_only.len() > self.limits.status_only
            && let Some(oldest) = self.status_only.front().copied()
        {
            self.close_with_fault(oldest, ClientFault::TooManyStatusOnly, transport);
        }
    }

    /// Closes a connection. The client of a status-only connection first gets replies to the
    /// requests that have arrived.
    fn close_with_fault(
        &mut self,
        conn_id: ConnId,
        fault: ClientFault,
        transport: &mut impl Transport,
    ) {
        if self.conns.get(conn_id).is_some_and(|conn| conn.status_only) {
            self.read_conn(conn_id, MAX_REQUESTS_BEFORE_CLOSE, transport);
            self.write_conn(conn_id, MAX_REQUESTS_BEFORE_CLOSE, transport);
        }
        self.close(conn_id, Some(fault), transport);
    }

    /// Closes the connection that has made no progress for the longest time. Returns false if there
    /// are no connections.
    pub fn close_stalest(&mut self, transport: &mut impl Transport) -> bool {
        let stalest = self
            .conns
            .iter()
            .min_by_key(|(_, conn)| conn.last_progress_at)
            .map(|(conn_id, _)| conn_id);
        stalest.inspect(|conn_id| self.close(*conn_id, None, transport)).is_some()
    }
}
