//! The state of a leadership transfer.

use crate::words::{ConnId, Instant, NodeId};

/// A leadership transfer in progress.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Transfer {
    /// The requested successor; `None` if any follower will do.
    pub(super) to: Option<NodeId>,
    /// Until this time, a successor is chosen only if all followers are up to date.
    pub(super) patient: Instant,
    /// The deadline of the transfer. If no successor has taken over by then, this node continues to
    /// lead if it is a voter, and steps down otherwise.
    pub(super) until: Instant,
    /// The follower that was asked to take over, with its connection.
    pub(super) asked: Option<(ConnId, NodeId)>,
}

impl Transfer {
    #[cfg(feature = "explore")]
    pub(super) fn rebase(&mut self, rebase: crate::zab::testing::rebase::Rebase) {
        rebase.instant(&mut self.patient);
        rebase.instant(&mut self.until);
    }
}
