//! State of the quiet period at the end of a run, in which the ensemble must recover.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use zabkeeper_core::types::{Epoch, NodeId, Txid};

/// State of the quiet period.
#[derive(Debug)]
pub struct QuietPeriod {
    /// The nodes without faults, which must recover.
    pub healthy_nodes: BTreeSet<NodeId>,
    /// True if the healthy nodes lack a quorum of an uncommitted or planned membership. They must
    /// then recover only if their disks allow them to elect a leader.
    pub(crate) lacks_new_quorum: bool,
    /// True if the other nodes run, but each direction of their links may be cut. One of them can
    /// then lead a quorum that lacks some healthy nodes.
    pub(crate) has_random_cuts: bool,
    pub(crate) started_at: u64,
    /// The last complete recovery, in which all healthy nodes and all clients had recovered.
    pub(crate) last_recovery: Option<Recovery>,
    /// True if the healthy nodes recovered under a leader that is not one of them. Such a
    /// leader may fail later, and then another node must take over.
    pub(crate) has_faulty_leader: bool,
    /// Number of times that the time limit for the recovery was restarted.
    pub(crate) deadline_resets: usize,
    /// True if a leader disconnected a follower that was too slow. The follower then has to join
    /// again.
    pub(crate) follower_dropped: bool,
    /// Number of times that the deadline was extended because a slow link was still busy.
    pub(crate) deadline_extensions: usize,
    /// True once the healthy nodes have recovered, even if clients still wait.
    pub(crate) nodes_recovered: bool,
    /// Version of the membership at the last complete recovery.
    pub(crate) membership_version: Txid,
    /// Id of the latest call of each test request.
    pub(crate) probes: BTreeMap<RecoveryProbe, usize>,
}

/// Time of a recovery, and the epoch of the leader at that time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Recovery {
    pub(crate) at: u64,
    pub(crate) epoch: Epoch,
}

/// Test request that must succeed through a node before the node counts as recovered.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct RecoveryProbe {
    pub(crate) node: NodeId,
    pub(crate) is_write: bool,
}

impl RecoveryProbe {
    pub(crate) fn write_and_read(node: NodeId) -> [Self; 2] {
        [Self { node, is_write: true }, Self { node, is_write: false }]
    }
}
