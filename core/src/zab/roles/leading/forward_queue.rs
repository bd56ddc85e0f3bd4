//! Forwarded writes that flow control holds back at the leader.

use crate::types::{ConnId, Instant, Micros};
use crate::zab::message::ForwardedWrite;
use alloc::collections::VecDeque;

/// Writes forwarded by followers, in arrival order.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct ForwardQueue {
    writes: VecDeque<QueuedWrite>,
    queued_bytes: usize,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct QueuedWrite {
    pub(super) conn: ConnId,
    queued_at: Instant,
    pub(super) write: ForwardedWrite,
}

impl ForwardQueue {
    /// The total size of the queued commands in bytes.
    pub(super) fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    #[cfg(feature = "explore")]
    pub(super) fn rebase(&mut self, rebase: crate::zab::testing::rebase::Rebase) {
        self.writes.iter_mut().for_each(|queued| rebase.shift_instant(&mut queued.queued_at));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    pub(super) fn push(&mut self, conn: ConnId, now: Instant, request: ForwardedWrite) {
        self.queued_bytes += request.body.len();
        self.writes.push_back(QueuedWrite { conn, queued_at: now, write: request });
    }

    pub(super) fn pop(&mut self) -> Option<QueuedWrite> {
        let queued = self.writes.pop_front()?;
        self.queued_bytes -= queued.write.body.len();
        Some(queued)
    }

    /// Removes the oldest write if it has waited for at least `timeout`.
    pub(super) fn pop_expired(&mut self, now: Instant, timeout: Micros) -> Option<QueuedWrite> {
        let is_expired = self.writes.front()?.queued_at.after(timeout) <= now;
        if is_expired { self.pop() } else { None }
    }

    /// Drops the writes of a closed connection. The follower sends them again when it joins a
    /// leader.
    pub(super) fn remove_conn(&mut self, conn: ConnId) {
        self.writes.retain(|queued| queued.conn != conn);
        self.queued_bytes = self.writes.iter().map(|queued| queued.write.body.len()).sum();
    }
}
