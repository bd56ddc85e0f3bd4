//! Writes of this process itself that cannot be encoded yet.

use crate::api::Command;
use crate::types::{Instant, RequestId};
use alloc::collections::VecDeque;

/// Writes that wait until the node knows the ensemble's feature level. A node that has just joined
/// would otherwise send them without their caller, and access control would refuse them.
#[derive(Clone, Debug, Default)]
pub(super) struct DelayedWrites {
    pub(super) writes: VecDeque<DelayedWrite>,
    pub(super) has_seen_fresh_state: bool,
}

#[derive(Clone, Debug)]
pub(super) struct DelayedWrite {
    /// The linearizable read for which the write waits. `None` once it is answered.
    pub(super) awaited_read: Option<RequestId>,
    pub(super) caller_id: u64,
    pub(super) deadline: Instant,
    pub(super) command: Command,
}

impl DelayedWrites {
    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    pub(super) fn has_ready_write(&self) -> bool {
        self.writes.front().is_some_and(|write| write.awaited_read.is_none())
    }
}
