//! State of the quiet period at the end of a run, in which the ensemble must recover.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use zabkeeper_core::types::{Epoch, NodeId, Txid};

/// State of the quiet period.
#[derive(Debug)]
pub struct QuietPeriod {
    /// The nodes without faults, which must recover.
    pub healthy: BTreeSet<NodeId>,
    /// True if the core lacks a quorum of an uncommitted or planned membership. It must then
    /// recover only if its disks allow it to elect a leader.
    pub(crate) lacks_new_quorum: bool,
    pub(crate) started_at: u64,
    /// Time and epoch of the last complete recovery, in which all nodes without faults and all
    /// clients had recovered.
    pub(crate) recovered: Option<(u64, Epoch)>,
    /// True if the nodes without faults recovered under a leader that is not one of them. Such a
    /// leader may fail later, and then another node must take over.
    pub(crate) has_faulty_leader: bool,
    /// Number of times that the time limit for the recovery was restarted.
    pub(crate) deadline_resets: usize,
    /// True if a leader disconnected a follower that was too slow. The follower then has to join
    /// again.
    pub(crate) follower_dropped: bool,
    /// Number of times that the deadline was extended because a slow link was still busy.
    pub(crate) deadline_extensions: usize,
    /// True once the nodes without faults have recovered, even if clients still wait.
    pub(crate) nodes_recovered: bool,
    /// Version of the membership at the last complete recovery.
    pub(crate) membership_version: Txid,
    pub(crate) probes: BTreeMap<(NodeId, bool), usize>,
}
