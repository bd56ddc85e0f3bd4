//! Decides which connections are closed.

use super::Service;
use super::conn::{ConnPurpose, ServiceLevel};
use super::transport::{ClientFault, Transport};
use crate::api::Refusal;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use zabkeeper_core::types::{ConnId, Instant, Micros};

/// After a sweep has closed this number of connections and watches, it leaves the remaining idle
/// and slow connections to the next sweep.
const MAX_CLOSED_PER_SWEEP: usize = 2_000;
/// Maximum number of connections that one sweep closes to free memory.
const MAX_EVICTIONS_PER_SWEEP: usize = 8;
/// Maximum number of requests that the node still answers before it closes a status-only
/// connection.
const MAX_REQUESTS_BEFORE_CLOSE: usize = 8;

/// The connections that need attention after a sweep has inspected all of them.
#[derive(Default)]
struct SweepFindings {
    faulty_conns: Vec<(ConnId, ClientFault)>,
    /// Number of the faulty connections and of their watches.
    conn_and_watch_close_count: usize,
    /// Connections whose waiting request was refused, because its deadline has passed.
    timed_out_conns: Vec<ConnId>,
    conns_to_probe: Vec<ConnId>,
    /// Size of all writes in progress, whether or not they are bulk writes.
    write_bytes: usize,
}

impl Service {
    /// Time at which [`Service::sweep`] must be called next, or `None` if there are no connections.
    /// Returns `earliest` if deadlines of requests or replies must still be checked, or if a
    /// connection waits to be read, for other writes, or for memory. Otherwise,
    /// returns the time of the next heartbeat or search for idle connections.
    pub fn next_sweep_at(&self, earliest: Instant) -> Option<Instant> {
        if self.conns.is_empty() {
            return None;
        }
        // All deadlines of requests and replies pass within `limits.receive_timeout` plus
        // `limits.stall_timeout` after the last read or write. After that, only idle timeouts are
        // left to check.
        let has_deadlines = earliest
            <= self
                .sweep_schedule
                .last_io_at
                .after(self.limits.receive_timeout)
                .after(self.limits.stall_timeout);
        let has_waiters = !self.read_queue.is_empty()
            || !self.throttle.disk_waiters().is_empty()
            || !self.throttle.costly_waiters().is_empty()
            || !self.access.unauthenticated_conns.is_empty()
            || self.needs_memory();
        // The timeouts of ZooKeeper's clients are short, and their pings keep the node awake anyway.
        if has_deadlines || has_waiters || self.zookeeper_availability.conn_count() > 0 {
            Some(earliest)
        } else if self.fanout.watch_count() > 0 {
            Some(self.sweep_schedule.next_idle_check_at.min(self.next_heartbeat_at).max(earliest))
        } else {
            Some(self.sweep_schedule.next_idle_check_at)
        }
    }

    /// Closes connections that are idle or too slow. Refuses requests that could not start before
    /// their deadline.
    pub fn sweep(&mut self, now: Instant, transport: &mut impl Transport) {
        self.now = now;
        self.refresh_access(transport);
        self.update_read_only_mode(transport);
        self.keep_delayed_sessions_alive();
        self.sweep_schedule.last_sweep_at = now;

        let findings = self.inspect_conns();
        if findings.conn_and_watch_close_count >= MAX_CLOSED_PER_SWEEP {
            // Some connections may not have been checked, so the next sweep must be soon.
            self.sweep_schedule.next_idle_check_at = now;
        } else if self.sweep_schedule.next_idle_check_at <= now {
            self.sweep_schedule.next_idle_check_at =
                now.after(Micros::new(self.limits.idle_timeout.get() / 8 + 1));
        }
        let bulk_bytes = self.budget.total.bulk_write_bytes;
        self.bulk_window.set_other_write_bytes(findings.write_bytes.saturating_sub(bulk_bytes));
        self.resume_timed_out_conns(&findings.timed_out_conns);
        for conn_id in findings.conns_to_probe {
            self.queue_for_writing(conn_id);
        }
        let evicted = self.eviction_candidates(transport);
        for (conn_id, fault) in findings.faulty_conns {
            self.close_with_fault(conn_id, fault, transport);
        }
        for conn_id in evicted {
            self.close_with_fault(conn_id, ClientFault::MemoryPressure, transport);
        }
        self.grant_reservations();
    }

    /// Tells the service that the node could not look at its sockets for `delay`, until `now`. That
    /// time does not count towards any limit for a client.
    pub fn postpone_deadlines(&mut self, now: Instant, delay: Micros) {
        let postpone = |at: &mut Instant| *at = at.after(delay).min(now);
        self.access.unauthenticated_conns.clear();
        for (conn_id, conn) in self.conns.iter_mut() {
            conn.postpone_timers(postpone);
            if let ServiceLevel::Unauthenticated(rank) = conn.level {
                self.access.unauthenticated_conns.insert((rank, conn_id));
            }
        }
        self.memory_waiters.postpone_timer(postpone);
        postpone(&mut self.sweep_schedule.last_io_at);
    }

    /// Data that the node has not handled yet may contain a keepalive. So the node treats the data
    /// as a keepalive: otherwise, the session could end too early.
    fn keep_delayed_sessions_alive(&mut self) {
        for (_, conn) in self.conns.iter_mut() {
            // A client sends no pings before its handshake is answered.
            let is_delayed = conn.input.may_have_unhandled_data()
                || conn.protocol.is_connecting()
                || conn.may_get_late_reply();
            mutant!(EndUnreadSessions: is_delayed = false);
            if !is_delayed {
                continue;
            }
            // A client that has stopped reading its replies is itself the cause of the delay.
            if !conn.is_blocked_by_client(self.sweep_schedule.last_sweep_at) {
                self.outbox.keep_alive(conn.session);
            }
            conn.last_keepalive = self.now;
        }
    }

    fn inspect_conns(&mut self) -> SweepFindings {
        let mut findings = SweepFindings::default();
        let leaderless_for = self.zookeeper_availability.leaderless_for(self.now);
        for (conn_id, conn) in self.conns.iter_mut() {
            findings.write_bytes += conn.pipeline.unanswered().write_bytes;
            if let Some(duration) = leaderless_for
                && findings.conn_and_watch_close_count < MAX_CLOSED_PER_SWEEP
                && conn.has_waited_too_long_for_leader(self.now, duration, &self.limits)
            {
                findings.conn_and_watch_close_count += 1;
                findings.faulty_conns.push((conn_id, ClientFault::Unavailable));
                continue;
            }
            if conn.input.refuse_if_overdue(self.now) {
                findings.timed_out_conns.push(conn_id);
            }
            let stall_timeout = conn.protocol.stall_limit(self.limits.stall_timeout);
            if conn.output.begin_write_probe_if_due(self.now, stall_timeout) {
                findings.conns_to_probe.push(conn_id);
                continue;
            }
            // Look for a fault only if the connection can be closed in this sweep, because the same
            // fault may not be reported again.
            if findings.conn_and_watch_close_count < MAX_CLOSED_PER_SWEEP
                && let Some(fault) = conn.detect_fault(self.now, &self.limits)
            {
                findings.conn_and_watch_close_count += 1 + conn.protocol.watches().count();
                findings.faulty_conns.push((conn_id, fault));
            }
        }
        findings
    }

    /// Ends the waits of these connections, so that their refusals are sent.
    fn resume_timed_out_conns(&mut self, conn_ids: &[ConnId]) {
        let timed_out: BTreeSet<ConnId> = conn_ids.iter().copied().collect();
        self.throttle.remove_waiters(&timed_out);
        self.zookeeper_availability.remove_waiters(&timed_out);
        for conn_id in conn_ids {
            self.queue_for_reading(*conn_id);
        }
    }

    /// True if a connection waits for memory, or if the connections use more than the memory
    /// budget.
    fn needs_memory(&self) -> bool {
        !self.memory_waiters.is_empty() || self.budget.is_exceeded()
    }

    /// Returns the connections to close because of memory pressure: the largest ones that have made
    /// no progress for some time because they wait for their clients. If no waiting connection gets
    /// memory for too long, returns only the largest connection that waits for its client, even if
    /// it has just made progress.
    fn eviction_candidates(&mut self, transport: &mut impl Transport) -> Vec<ConnId> {
        if !self.needs_memory() {
            self.memory_waiters.reset_pressure();
            return Vec::new();
        }
        self.retry_stalled_writes(transport);
        if self.memory_waiters.note_pressure(self.now) <= self.limits.receive_timeout {
            let min_stall = Micros::new(self.limits.stall_timeout.get() / 10);
            return self.largest_stalled_conns(min_stall, MAX_EVICTIONS_PER_SWEEP);
        }
        let largest = self.largest_stalled_conns(Micros::new(0), 1);
        if !largest.is_empty() {
            self.memory_waiters.reset_pressure();
        }
        largest
    }

    fn largest_stalled_conns(&self, min_stall: Micros, max_count: usize) -> Vec<ConnId> {
        let mut stalled = Vec::new();
        for (conn_id, conn) in self.conns.iter() {
            if conn.is_stalled_with_memory(self.now, min_stall, &self.limits) {
                stalled.push((conn.memory.total_bytes(), conn_id));
            }
        }
        stalled.sort_unstable();
        stalled.into_iter().rev().take(max_count).map(|(_, conn_id)| conn_id).collect()
    }

    /// Finds out whether the clients that use much memory still read their replies. A socket
    /// reports free space only when much of its buffer is free, which can take a steady reader
    /// seconds.
    fn retry_stalled_writes(&mut self, transport: &mut impl Transport) {
        let mut stalled = Vec::new();
        for (conn_id, conn) in self.conns.iter() {
            if conn.output.has_unsent_bytes()
                && conn.is_stalled_with_memory(self.now, Micros::new(0), &self.limits)
            {
                stalled.push(conn_id);
            }
        }
        for conn_id in stalled {
            self.write_conn(conn_id, 0, transport);
        }
    }

    /// If the node is full, and this status-only connection comes from an address with few
    /// connections, gives it the slot of the newest connection of the address that has the most.
    /// ZooKeeper would have refused that one. Returns true if the connection has got the slot.
    pub(super) fn take_slot_of_busiest_addr(
        &mut self,
        conn_id: ConnId,
        transport: &mut impl Transport,
    ) -> bool {
        let conn = self.conns.get(conn_id).filter(|conn| conn.is_status_only());
        let busiest = conn.and_then(|conn| self.slots.addr_that_yields_to(conn.client_ip));
        let Some(busiest) = busiest else { return false };
        let holders = self
            .conns
            .iter()
            .filter(|(_, conn)| conn.client_ip == busiest && conn.level == ServiceLevel::Full);
        let Some(newest) = holders.map(|(conn_id, _)| conn_id).max() else { return false };
        self.close(newest, Some(ClientFault::Refused(Refusal::Full)), transport);
        self.try_upgrade_status_only(conn_id);
        true
    }

    /// Closes the oldest status-only connections if there are too many.
    pub(super) fn close_excess_status_only_conns(&mut self, transport: &mut impl Transport) {
        while let Some(oldest) = self.slots.excess_status_only(self.limits.status_only) {
            // Otherwise, the attempts of the busiest address could push out every other client
            // before its first request has arrived.
            let purpose = self.conns.get(oldest).map(|conn| conn.purpose);
            if purpose == Some(ConnPurpose::StatusPoller)
                || !self.take_slot_of_busiest_addr(oldest, transport)
            {
                self.close_with_fault(oldest, ClientFault::TooManyStatusOnly, transport);
            }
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
        if self.conns.get(conn_id).is_some_and(|conn| conn.is_status_only()) {
            self.read_conn(conn_id, MAX_REQUESTS_BEFORE_CLOSE, transport);
            self.write_conn(conn_id, MAX_REQUESTS_BEFORE_CLOSE, transport);
        }
        self.close(conn_id, Some(fault), transport);
    }

    /// Closes the connection that has made no progress for the longest time. Returns false if there
    /// are no connections.
    pub fn close_stalest(&mut self, transport: &mut impl Transport) -> bool {
        let stalest = self.conns.iter().min_by_key(|(_, conn)| conn.last_progress_at);
        let Some((conn_id, _)) = stalest else { return false };
        self.close(conn_id, None, transport);
        true
    }
}
