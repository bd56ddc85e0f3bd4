//! The state of a leadership transfer.

use crate::types::{ConnId, Instant, NodeId};

/// A leadership transfer in progress.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct LeaderTransfer {
    /// The requested successor; `None` if any follower will do.
    pub(crate) target: Option<NodeId>,
    /// Until this time, a successor is chosen only if all followers are up to date.
    pub(crate) catch_up_deadline: Instant,
    /// The deadline of the transfer. If no successor has taken over by then, this node continues to
    /// lead if it is a voter, and steps down otherwise.
    pub(crate) deadline: Instant,
    /// The follower that was asked to take over, with its connection.
    pub(crate) successor: Option<(ConnId, NodeId)>,
}

impl LeaderTransfer {
    #[cfg(feature = "explore")]
    pub(crate) fn rebase(&mut self, rebase: crate::zab::testing::rebase::Rebase) {
        rebase.shift_instant(&mut self.catch_up_deadline);
        rebase.shift_instant(&mut self.deadline);
    }
}
