//! The order in which connections send and get memory, and the time of their next sweep.

use super::limits::Limits;
use alloc::collections::VecDeque;
use zabkeeper_core::types::{ConnId, Instant, Micros};

/// The connections with something to send.
#[derive(Clone, Debug, Default)]
pub(super) struct WriteQueue {
    pub(super) conns: VecDeque<ConnId>,
    /// Connections whose watches have a backlog of changes. They have a queue of their own, so that
    /// other clients do not wait behind them.
    pub(super) lagging_conns: VecDeque<ConnId>,
}

impl WriteQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.conns.is_empty() && self.lagging_conns.is_empty()
    }

    #[cfg(test)]
    pub(super) fn lens(&self) -> (usize, usize) {
        (self.conns.len(), self.lagging_conns.len())
    }
}

/// The connections that wait for memory for their next request or reply, in order.
#[derive(Clone, Debug, Default)]
pub(super) struct MemoryWaiters {
    pub(super) conns: VecDeque<ConnId>,
    /// Time at which the current shortage of memory began. Reset when the first connection gets its
    /// memory, or when one is closed because the shortage has lasted too long.
    pressure_since: Option<Instant>,
}

impl MemoryWaiters {
    pub(super) fn push(&mut self, conn_id: ConnId) {
        self.conns.push_back(conn_id);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.conns.is_empty()
    }

    #[cfg(any(test, feature = "mutants"))]
    pub(super) fn iter(&self) -> impl Iterator<Item = ConnId> {
        self.conns.iter().copied()
    }

    /// Notes that memory is short, and returns for how long it has been.
    pub(super) fn note_pressure(&mut self, now: Instant) -> Micros {
        now.since(*self.pressure_since.get_or_insert(now))
    }

    pub(super) fn postpone_timer(&mut self, postpone: impl Fn(&mut Instant)) {
        self.pressure_since.iter_mut().for_each(postpone);
    }

    pub(super) const fn reset_pressure(&mut self) {
        self.pressure_since = None;
    }
}

/// The times that decide when the next sweep is due.
#[derive(Clone, Debug, Default)]
pub(super) struct SweepSchedule {
    pub(super) next_idle_check_at: Instant,
    pub(super) last_sweep_at: Instant,
    /// Time of the last read or write on any connection. It tells whether deadlines of requests or
    /// replies must still be checked.
    pub(super) last_io_at: Instant,
}

impl SweepSchedule {
    pub(super) fn on_first_conn(&mut self, now: Instant, limits: &Limits) {
        self.next_idle_check_at = now.after(limits.idle_timeout);
    }

    pub(super) const fn on_io(&mut self, now: Instant) {
        self.last_io_at = now;
    }

    #[cfg(any(test, feature = "mutants"))]
    pub(super) const fn last_sweep_at(&self) -> Instant {
        self.last_sweep_at
    }
}
