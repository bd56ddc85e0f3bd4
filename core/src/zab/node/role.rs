//! The role of a node, and the queries that every role answers.

use crate::types::{ConnId, Instant, Txid};
use crate::zab::roles::following::Following;
use crate::zab::roles::leading::{Discovering, Leading};
use crate::zab::roles::looking::Looking;
use crate::zab::state::{NodeState, RetentionHold};

/// The current role of a node, with its state. The state is dropped when the node leaves the role.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum Role {
    Looking(Looking),
    /// The node follows a leader, or tries to connect to it.
    Following(Following),
    /// The node was elected, and waits for a quorum to promise its epoch.
    Discovering(Discovering),
    /// The node leads an epoch that a quorum has promised. No other node can lead that epoch.
    Leading(Leading),
    Halted,
}

impl Role {
    /// The time at which the role's next timer expires.
    pub(super) fn deadline(&self, state: &NodeState) -> Option<Instant> {
        match self {
            Self::Looking(looking) => looking.deadline(state),
            Self::Following(following) => following.deadline(state),
            Self::Discovering(discovering) => Some(discovering.deadline(state)),
            Self::Leading(leading) => Some(leading.deadline()),
            Self::Halted => None,
        }
    }

    /// True while flow control delays writes that followers have forwarded.
    pub(super) fn has_queued_forwards(&self) -> bool {
        match self {
            Self::Leading(leading) => leading.has_queued_forwards(),
            Self::Looking(_) | Self::Following(_) | Self::Discovering(_) | Self::Halted => false,
        }
    }

    /// The log entries that must be kept for followers. `None` if there are no followers and no
    /// interrupted snapshot transfers.
    pub(super) fn retention_hold(&self) -> Option<RetentionHold> {
        match self {
            Self::Leading(leading) => leading.retention_hold(),
            Self::Looking(_) | Self::Following(_) | Self::Discovering(_) | Self::Halted => None,
        }
    }

    /// The last entry that no connected follower needs anymore. `None` if there are no followers.
    pub(super) fn sent_to_all(&self) -> Option<Txid> {
        match self {
            Self::Leading(leading) => leading.sent_to_all(),
            Self::Looking(_) | Self::Following(_) | Self::Discovering(_) | Self::Halted => None,
        }
    }

    pub(super) fn owns_conn(&self, conn: ConnId) -> bool {
        match self {
            Self::Looking(looking) => {
                looking.is_query_conn(conn) || looking.early_peers.contains_key(&conn)
            }
            Self::Following(following) => following.owns_conn(conn),
            Self::Discovering(discovering) => discovering.owns_conn(conn),
            Self::Leading(leading) => leading.owns_conn(conn),
            Self::Halted => false,
        }
    }
}
