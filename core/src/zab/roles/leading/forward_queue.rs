//! Forwarded writes that flow control holds back at the leader.

use crate::types::{ConnId, Instant};
use crate::zab::message::ForwardedWrite;
use alloc::collections::VecDeque;

/// Writes forwarded by followers, in arrival order, each with its connection and arrival time.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct ForwardQueue {
    writes: VecDeque<(ConnId, Instant, ForwardedWrite)>,
    bytes: usize,
}

impl ForwardQueue {
    /// The total size of the queued commands in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    #[cfg(feature = "explore")]
    pub(super) fn rebase(&mut self, rebase: crate::zab::testing::rebase::Rebase) {
        self.writes.iter_mut().for_each(|(_, at, _)| rebase.shift_instant(at));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    pub(super) fn push(&mut self, conn: ConnId, now: Instant, request: ForwardedWrite) {
        self.bytes += request.body.len();
        self.writes.push_back((conn, now, request));
    }

    pub(super) fn pop_if(
        &mut self,
        predicate: impl FnOnce(&(ConnId, Instant, ForwardedWrite)) -> bool,
    ) -> Option<(ConnId, ForwardedWrite)> {
        let (conn, _, request) = self.writes.pop_front_if(|first| predicate(first))?;
        self.bytes -= request.body.len();
        Some((conn, request))
    }

    /// Drops the writes of a closed connection. The follower sends them again when it joins a
    /// leader.
    pub(super) fn remove_conn(&mut self, conn: ConnId) {
        self.writes.retain(|(write_conn, _, _)| *write_conn != conn);
        self.bytes = self.writes.iter().map(|(_, _, request)| request.body.len()).sum();
    }
}
