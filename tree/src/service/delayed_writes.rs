//! Writes of this process itself whose caller is in doubt.
//!
//! Without security settings, such a write is logged without a caller. But a node that lags cannot
//! tell that the ensemble has none. So it keeps the write, and repeats it with its caller if access
//! control refuses it. Writes with a caller wait meanwhile, so that all stay in their order.

use crate::api::Command;
use alloc::collections::VecDeque;
use zabkeeper_core::types::{Instant, RequestId};

#[derive(Clone, Debug, Default)]
pub(super) struct DelayedWrites {
    /// The writes that are not submitted, in their order.
    pub(super) writes: VecDeque<DelayedWrite>,
    /// The submitted writes without a caller that have no result yet, by ascending request id.
    pub(super) anonymous: VecDeque<(RequestId, LocalWrite)>,
    /// True if the node has caught up once, so that it knows the ensemble's feature level.
    pub(super) has_seen_fresh_state: bool,
}

#[derive(Clone, Debug)]
pub(super) struct LocalWrite {
    pub(super) caller_id: u64,
    pub(super) deadline: Instant,
    pub(super) command: Command,
}

#[derive(Clone, Debug)]
pub(super) struct DelayedWrite {
    /// The linearizable read for which the write waits. `None` once it is answered.
    pub(super) awaited_read: Option<RequestId>,
    /// The request in which the write was refused because it had no caller.
    pub(super) refused_request: Option<RequestId>,
    pub(super) write: LocalWrite,
}

impl DelayedWrites {
    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    pub(super) fn take_anonymous(&mut self, request_id: RequestId) -> Option<LocalWrite> {
        let index = self.anonymous.binary_search_by_key(&request_id, |(id, _)| *id).ok()?;
        self.anonymous.remove(index).map(|(_, write)| write)
    }

    /// Queues a refused write ahead of all writes that were received after it.
    pub(super) fn requeue(&mut self, request_id: RequestId, write: LocalWrite) {
        let is_earlier = |it: &DelayedWrite| it.refused_request.is_some_and(|id| id < request_id);
        let delayed = DelayedWrite { awaited_read: None, refused_request: Some(request_id), write };
        self.writes.insert(self.writes.partition_point(is_earlier), delayed);
    }
}
