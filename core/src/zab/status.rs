//! The status of a node, for administrators and tests.

use crate::types::{Digest, Epoch, Incarnation, Micros, NodeId, Revision, Round, Txid};
use crate::zab::membership::config::Membership;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The role of a node.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum RoleStatus {
    /// The node is looking for a leader.
    Looking,
    /// The node follows a leader.
    Following {
        /// The leader, even if the node is not connected to it yet.
        leader: NodeId,
        /// True once the node is up to date and serves clients, and the ensemble has formed.
        serving: bool,
    },
    /// The node leads, or was elected and is still gathering a quorum of followers.
    Leading {
        /// True once the leader is established and serves clients, and the ensemble has formed.
        established: bool,
    },
    /// The node has stopped permanently.
    Halted,
}

impl RoleStatus {
    /// True if the node serves clients as a member of an established ensemble.
    pub const fn is_serving(&self) -> bool {
        matches!(self, Self::Following { serving: true, .. } | Self::Leading { established: true })
    }
}

/// A reason why a node does not serve clients, or is slow.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub enum HealthIssue {
    /// The ensemble has not formed yet. It forms once all initial voters are present.
    Forming {
        /// The voters that are missing. While the node looks for a leader, these are the voters
        /// whose votes have not arrived. On a leader, these are the voters that are not connected.
        /// Empty on a follower.
        missing: Vec<NodeId>,
    },
    /// The node has not found a leader yet.
    NoLeader {
        /// The voters whose votes have not arrived in this round of the election.
        missing: Vec<NodeId>,
    },
    /// The node follows a leader, but is not up to date yet.
    CatchingUp { leader: NodeId },
    /// The node is receiving a snapshot of the leader's state.
    Installing {
        leader: NodeId,
        /// The number of bytes received.
        bytes: u64,
        /// The approximate total number of bytes, if known.
        total: Option<u64>,
        /// True once the whole snapshot has been received. The node then verifies it and makes it
        /// durable.
        sealing: bool,
    },
    /// The node was elected, and is waiting until a quorum of followers is up to date.
    TakingOver {
        /// The voters that are not connected to this node.
        missing: Vec<NodeId>,
    },
    /// A write to this node's disk has been pending for a second or more.
    Disk {
        /// The age of the oldest write that is not durable yet.
        unflushed: Micros,
    },
    /// The node has stopped permanently; the log output of its process gives the reason.
    Halted,
    /// The node's disk has too little free space: writes that make the state grow are refused.
    DiskFull,
    /// The state has reached its size limit on this node: writes that make the state grow are
    /// refused.
    StateFull,
    /// The voters with space for more data do not form a quorum: writes that make the state grow
    /// are refused.
    EnsembleFull,
}

/// The status of a follower, as seen by its leader.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct FollowerStatus {
    pub node: NodeId,
    pub client_addr: String,
    /// The last entry of the current epoch that the follower has acknowledged as durable (Raft's
    /// match index).
    pub matched: Txid,
    /// The number of entries that the follower lacks.
    pub lag: u64,
    /// The time since the leader last heard from the follower.
    pub heard: Micros,
    /// True once the follower is up to date.
    pub ready: bool,
}

/// Votes that name a voter as their sender, but did not come from its address. Either they are
/// forged, or the voter is behind a NAT, or its host name resolves to a new address.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct MisaddressedVotes {
    /// The voter that the votes name as their sender.
    pub node: NodeId,
    /// The unexpected address that sent the latest vote.
    pub from: String,
    /// The number of votes from unexpected addresses. The count restarts after ten minutes without
    /// such a vote.
    pub votes: u64,
}

/// The status of a node, for operators and tests.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct Status {
    pub node: NodeId,
    /// The id of the node's disk.
    pub incarnation: Incarnation,
    pub role: RoleStatus,
    /// The leader's address for clients; empty if unknown.
    pub leader_addr: String,
    /// The highest promised epoch that is on the node's disk.
    pub accepted: Epoch,
    /// The current epoch: the last one whose initial history is on this node's disk. An established
    /// leader reports its own epoch even if its disk does not record that epoch yet, because the
    /// disks of a quorum do.
    pub current: Epoch,
    pub round: Round,
    /// The start of the node's log in memory.
    pub base: Txid,
    /// The end of the node's log.
    pub last: Txid,
    /// The end of the node's log on disk.
    pub durable: Txid,
    pub committed: Txid,
    pub applied: Txid,
    /// The revision that clients see: the revision of the last applied entry.
    pub revision: Revision,
    /// The digest of the application's state.
    pub digest: Digest,
    /// The newest committed membership. On a leader, it also reports the progress of an incomplete
    /// membership change, in [`MemberChanges::status`](crate::zab::MemberChanges::status).
    pub membership: Arc<Membership>,
    /// The size in bytes of the log in memory.
    pub log_bytes: usize,
    /// The number of pending client requests.
    pub waiting: usize,
    /// The staleness of the node's data: the time since the node, as an up-to-date follower, last
    /// heard from its leader. Local reads may miss the writes of this period. Zero on an
    /// established leader; `None` if the node has not been up to date since its start.
    pub since_leader_contact: Option<Micros>,
    /// The duration of the longest recent iteration of the runtime's event loop. The runtime fills
    /// in this value.
    pub longest_iteration: Micros,
    /// Votes from unexpected addresses, grouped by the voter that they name as their sender. The
    /// runtime fills in this value.
    pub misaddressed_votes: Vec<MisaddressedVotes>,
    /// The followers of the node, if it leads.
    pub followers: Vec<FollowerStatus>,
    /// The health issues: the reasons why the node does not serve clients, or is slow.
    pub obstacles: Vec<HealthIssue>,
}

impl Status {
    /// Replaces the digest for a client that may not read all keys. The digest is an unkeyed sum,
    /// so with it, the client could test guesses of the values of others.
    pub const WITHHELD_DIGEST: Digest = Digest::new(u64::MAX);

    /// The digest of the state, unless the node has withheld it.
    pub fn known_digest(&self) -> Option<Digest> {
        (self.digest != Self::WITHHELD_DIGEST).then_some(self.digest)
    }

    /// The status of a node that is looking for a leader, and has neither a log nor a state.
    pub fn initial(node: NodeId, incarnation: Incarnation, membership: Arc<Membership>) -> Self {
        Self {
            node,
            incarnation,
            role: RoleStatus::Looking,
            leader_addr: String::new(),
            accepted: Epoch::ZERO,
            current: Epoch::ZERO,
            round: Round::default(),
            base: Txid::ZERO,
            last: Txid::ZERO,
            durable: Txid::ZERO,
            committed: Txid::ZERO,
            applied: Txid::ZERO,
            revision: Revision::ZERO,
            digest: Digest::ZERO,
            membership,
            log_bytes: 0,
            waiting: 0,
            since_leader_contact: None,
            longest_iteration: Micros::new(0),
            misaddressed_votes: Vec::new(),
            followers: Vec::new(),
            obstacles: Vec::new(),
        }
    }

    /// The members that are not connected to this node. Only meaningful if the node leads.
    pub fn absent_members(&self) -> Vec<NodeId> {
        let is_present =
            |node| node == self.node || self.followers.iter().any(|follower| follower.node == node);
        self.membership.members().keys().copied().filter(|node| !is_present(*node)).collect()
    }
}
