//! Holds back writes, and limits the costly ones in progress. A write is costly if it is short but
//! touches many keys, like a recursive delete. Every node applies writes in the order of the log, so
//! a backlog of them would stall the writes of all clients.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::mem;
use zabkeeper_core::types::{ConnId, Instant, Micros};

/// Time for which a costly write still counts after its client has stopped waiting. The node does
/// not learn when such a write is applied.
const ABANDONED_WRITE_DELAY: Micros = Micros::millis(1_000);

/// Shorter writes need no pause after them. The node may notice the end of a pause only in its next
/// sweep, which would slow them down many times.
const MIN_PAUSE: Micros = Micros::millis(25);
const MAX_PAUSE: Micros = Micros::millis(2_000);

#[derive(Clone, Debug, Default)]
pub(super) struct WriteThrottle {
    /// Connections whose next write waits for the disk, or for other transactions.
    disk_waiters: Vec<ConnId>,
    /// Number of the first `disk_waiters` whose write has already waited once.
    repeated_waiter_count: usize,
    /// Connections whose next write waits for other costly writes.
    costly_waiters: Vec<ConnId>,
    /// Time at which the last costly write started.
    last_start_at: Instant,
    /// Keys of the costly writes that were answered since the last [`WriteThrottle::begin_pause`].
    completed_write_key_count: usize,
    /// Keys of writes that still count although they are answered or abandoned.
    cooldown_key_count: usize,
    cooldown_until: Instant,
}

impl WriteThrottle {
    pub(super) fn wait_for_disk(&mut self, conn_id: ConnId) {
        self.disk_waiters.push(conn_id);
    }

    /// If the connection has just begun to wait for the disk again with the same write, puts it
    /// before those with newer writes. Otherwise, the first pipeline could take all room forever.
    pub(super) fn restore_place(&mut self, conn_id: ConnId) {
        if self.disk_waiters.pop_if(|last| *last == conn_id).is_some() {
            let index = self.repeated_waiter_count.min(self.disk_waiters.len());
            self.disk_waiters.insert(index, conn_id);
            self.repeated_waiter_count = index + 1;
        }
    }

    pub(super) fn wait_for_costly_writes(&mut self, conn_id: ConnId) {
        self.costly_waiters.push(conn_id);
    }

    pub(super) const fn disk_waiters(&self) -> &[ConnId] {
        self.disk_waiters.as_slice()
    }

    pub(super) fn costly_waiters(&self) -> &[ConnId] {
        &self.costly_waiters
    }

    pub(super) fn take_disk_waiters(&mut self) -> Vec<ConnId> {
        self.repeated_waiter_count = 0;
        mem::take(&mut self.disk_waiters)
    }

    pub(super) fn take_costly_waiters(&mut self) -> Vec<ConnId> {
        mem::take(&mut self.costly_waiters)
    }

    pub(super) fn remove_waiters(&mut self, conn_ids: &BTreeSet<ConnId>) {
        self.disk_waiters.retain(|conn_id| !conn_ids.contains(conn_id));
        self.costly_waiters.retain(|conn_id| !conn_ids.contains(conn_id));
    }

    pub(super) const fn on_started(&mut self, now: Instant) {
        self.last_start_at = now;
    }

    /// Records writes that may still be applied, although nobody waits for their results.
    pub(super) fn on_abandoned(&mut self, keys: usize, now: Instant) {
        self.add_cooldown_keys(keys, now, ABANDONED_WRITE_DELAY);
    }

    pub(super) fn on_answered(&mut self, keys: usize) {
        self.completed_write_key_count += keys;
    }

    /// Lets answered writes count for as long again as they took. Without this pause, a node that
    /// applies them more slowly than this one would fall further behind with each of them.
    ///
    /// `now` must have been measured after the writes were applied.
    pub(super) fn begin_pause(&mut self, now: Instant) {
        let keys = mem::take(&mut self.completed_write_key_count);
        let duration = now.since(self.last_start_at);
        if duration >= MIN_PAUSE {
            self.add_cooldown_keys(keys, now, duration.min(MAX_PAUSE));
        }
    }

    fn add_cooldown_keys(&mut self, keys: usize, now: Instant, duration: Micros) {
        if keys > 0 {
            self.cooldown_key_count = self.cooldown_key_count(now) + keys;
            self.cooldown_until = now.after(duration).max(self.cooldown_until);
        }
    }

    pub(super) fn cooldown_key_count(&self, now: Instant) -> usize {
        if now < self.cooldown_until { self.cooldown_key_count } else { 0 }
    }
}
