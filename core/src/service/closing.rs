//! Decides which connections are closed.

use super::Service;
use super::conn::{Conn, Waits};
use super::transport::{Fault, Transport};
use crate::words::{ConnId, End, Instant, Micros, RefuseReason};
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem;

/// After a sweep has closed this number of connections and watches, it leaves the remaining idle
/// and slow connections to the next sweep.
const CLOSED: usize = 2_000;
/// Maximum number of connections that one sweep closes to free memory.
const HOARDERS: usize = 8;
/// Maximum number of requests that the node still answers before it closes a status-only
/// connection.
const DISMISSED: usize = 8;

impl Service {
    /// Time at which [`Service::sweep`] must be called next, or `None` if there are no connections.
    /// Returns `soon` if deadlines of requests or replies must still be checked, or if a connection
    /// waits for its turn to be read, for other writes, or for memory. Otherwise, returns the time
    /// of the next heartbeat or search for idle connections.
    pub fn next_sweep(&self, soon: Instant) -> Option<Instant> {
        // All deadlines of requests and replies pass within `limits.request` plus `limits.stall`
        // after the last read or write. After that, only idle timeouts are left to check.
        let runs = soon <= self.active.after(self.limits.request).after(self.limits.stall);
        let waits = !self.reading.is_empty()
            || !self.blocked.is_empty()
            || !self.throttle.waiting.is_empty()
            || self.wants_memory();
        let heartbeat = (self.topics.watches() > 0).then_some(self.heartbeat);
        let later = heartbeat.map_or(self.next_idle, |at| self.next_idle.min(at).max(soon));
        (!self.conns.is_empty()).then_some(if runs || waits { soon } else { later })
    }

    /// Closes connections that are idle or too slow. Refuses requests that could not start before
    /// their deadline.
    pub fn sweep(&mut self, now: Instant, transport: &mut impl Transport) {
        self.now = now;
        let last_sweep = mem::replace(&mut self.swept, now);
        if self.next_idle <= now {
            self.next_idle = now.after(Micros::new(self.limits.idle.get() / 8 + 1));
        }
        let (mut faults, mut late, mut slow) = (Vec::new(), Vec::new(), Vec::new());
        let mut closed = 0;
        for (conn, it) in self.conns.iter_mut() {
            // Data that the node has not handled yet may contain a keepalive. So the node treats
            // the data as a keepalive: otherwise, the session could end too early. But a
            // client that has stopped reading its replies is itself the cause of the delay.
            let waits = !matches!(it.waits, Waits::Nothing | Waits::Replies);
            if planted!(EndUnreadSessions, it.unread || it.queued || waits => false) {
                if !it.is_blocked_by_client(last_sweep) {
                    self.signs.extend(it.session);
                }
                it.signed = now;
            }
            let asks = matches!(it.waits, Waits::State(_));
            if let Some(asked) = it.next.as_mut().filter(|_| it.deadline <= now && !asks) {
                (asked.op, asked.bytes) = (Err(Box::new(End::Refused(RefuseReason::TimedOut))), 0);
                late.push(conn);
            }
            if it.needs_try(now, &self.limits) {
                slow.push(conn);
                continue;
            }
            // Call `fault` only if the connection can be closed in this sweep, because the next
            // call may not report the same fault again.
            if closed < CLOSED
                && let Some(fault) = it.fault(now, &self.limits)
            {
                closed += 1 + it.watches.len();
                faults.push((conn, fault));
            }
        }
        if closed >= CLOSED {
            // Some connections may not have been checked, so the next sweep must be soon.
            self.next_idle = now;
        }
        self.blocked.retain(|conn| !late.contains(conn));
        self.throttle.waiting.retain(|conn| !late.contains(conn));
        late.into_iter().for_each(|conn| self.resume(conn));
        slow.into_iter().for_each(|conn| self.queue_for_writing(conn));
        faults.extend(self.hoarders(transport).into_iter().map(|conn| (conn, Fault::Greedy)));
        for (conn, fault) in faults {
            self.dismiss(conn, fault, transport);
        }
        self.reserve();
    }

    /// True if a connection waits for memory, or if the connections use more than the memory
    /// budget.
    fn wants_memory(&self) -> bool {
        !self.reserving.is_empty() || self.budget.is_over()
    }

    /// Returns the connections to close because memory is short: the largest ones that have made no
    /// progress for some time because they wait for their clients. If no waiting connection gets
    /// its turn for too long, returns only the largest connection that waits for its client, even if it has just made
    /// progress.
    fn hoarders(&mut self, transport: &mut impl Transport) -> Vec<ConnId> {
        if !self.wants_memory() {
            self.short_since = None;
            return Vec::new();
        }
        self.retry_stalled_writes(transport);
        let (now, limits) = (self.now, &self.limits);
        let short = now.since(*self.short_since.get_or_insert(now));
        let (span, count) = match short > limits.request {
            true => (Micros::new(0), 1),
            false => (Micros::new(limits.stall.get() / 10), HOARDERS),
        };
        let holders = self.conns.iter().filter(|(_, it)| it.hoards(now, span, limits.large()));
        let mut holders: Vec<_> = holders.map(|(conn, it)| (it.uses(), conn)).collect();
        holders.sort_unstable_by(|a, b| b.cmp(a));
        self.short_since = self.short_since.filter(|_| count > 1 || holders.is_empty());
        holders.into_iter().take(count).map(|(_, conn)| conn).collect()
    }

    /// Finds out whether the clients that use much memory still read their replies. A socket reports
    /// free space only when much of its buffer is free, which can take a steady reader seconds.
    fn retry_stalled_writes(&mut self, transport: &mut impl Transport) {
        let (now, large) = (self.now, self.limits.large());
        let is_stalled = |conn: &Conn| conn.backlog > 0 && conn.hoards(now, Micros::new(0), large);
        let stalled = self.conns.iter().filter(|(_, conn)| is_stalled(conn));
        for conn in stalled.map(|(id, _)| id).collect::<Vec<_>>() {
            self.write_one(conn, 0, transport);
        }
    }

    /// Closes the oldest status-only connections if there are too many.
    pub(super) fn dismiss_surplus(&mut self, transport: &mut impl Transport) {
        while self.controls.len() > self.limits.controls
            && let Some(oldest) = self.controls.front().copied()
        {
            self.dismiss(oldest, Fault::Surplus, transport);
        }
    }

    /// Closes a connection. The client of a status-only connection first gets replies to the
    /// requests that have arrived.
    fn dismiss(&mut self, conn: ConnId, why: Fault, transport: &mut impl Transport) {
        if self.conns.get(conn).is_some_and(|it| it.control) {
            self.read_one(conn, DISMISSED, transport);
            self.write_one(conn, DISMISSED, transport);
        }
        self.close(conn, Some(why), transport);
    }

    /// Closes the connection that has made no progress for the longest time. Returns false if there
    /// are no connections.
    pub fn shed(&mut self, transport: &mut impl Transport) -> bool {
        let stalest = self.conns.iter().min_by_key(|(_, it)| it.progress).map(|(conn, _)| conn);
        stalest.inspect(|conn| self.close(*conn, None, transport)).is_some()
    }
}
