//! Notes about transitions of a node, for log messages, the simulator and tests.

use crate::types::{ConnId, Epoch, Incarnation, Micros, NodeId, Round, Txid};
use crate::zab::error::PeerFault;
use crate::zab::message::{Candidate, Rejection};
use crate::zab::sync_plan::SyncKind;
use alloc::vec::Vec;

/// The reason why a leader stepped down, or a follower left its leader.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum LeaveReason {
    /// No quorum joined the leader in time, or the follower was not up to date in time.
    InitTimeout,
    /// The leader did not hear from a quorum, or the follower did not hear from its leader, for too
    /// long.
    Silence,
    /// The connection to the leader broke, or the leader gave up before it answered.
    Disconnected,
    /// A follower's log is more up to date than the leader's.
    Behind(NodeId),
    /// Another node has promised a higher epoch.
    HigherEpoch(Epoch),
    /// The elected leader's process is not running, or does not accept this node.
    Refused,
    /// This node's disk hangs.
    SlowDisk,
    /// The entry numbers of the epoch are exhausted.
    CounterFull,
    /// The peer broke the protocol.
    Fault,
    /// The peer rejects this node.
    Rejected,
    /// This node is stopping permanently.
    Halting,
}

/// The reason why a node without a leader does not vote.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum NotReadyReason {
    /// The node's oldest disk write has been pending for this long.
    Disk(Micros),
    /// The node is not in the newest membership that it knows to be committed. The value is the
    /// version of that membership.
    NotVoter(Txid),
}

/// A transition of a node, such as a change of its role.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the names describe the fields")]
pub enum Note {
    /// The node looks for a leader.
    Looking {
        round: Round,
        /// The node's description of itself as a candidate.
        candidate: Candidate,
    },
    /// The node has determined the winner of an election.
    Elected { leader: NodeId, round: Round },
    /// The node joins a leader that was already elected.
    Joins { leader: NodeId, epoch: Epoch },
    /// The node waits for the votes of the initial voters, because the ensemble has not formed yet.
    Forming {
        /// The voters whose votes have not arrived in this round.
        missing: Vec<NodeId>,
        /// The total number of initial voters.
        of: usize,
    },
    /// The votes of a majority have arrived, but no candidate has won. The node begins the next
    /// round.
    RoundLeft(Round),
    /// The node cannot vote.
    Unready(NotReadyReason),
    /// A leader proposes its epoch.
    EpochProposed(Epoch),
    /// A follower promised an epoch.
    EpochAccepted {
        epoch: Epoch,
        leader: NodeId,
        /// False if the follower had already promised the same epoch to another leader.
        counted: bool,
    },
    /// A leader decided how to synchronise a follower.
    SyncPlanned { peer: NodeId, kind: SyncKind },
    /// A follower truncated its log, because its leader lacks the entries at the end of the log.
    /// None of these entries was known to be committed.
    Truncated {
        /// The end of the log before the truncation.
        from: Txid,
        /// The end of the log after the truncation.
        to: Txid,
    },
    /// A follower resumes a snapshot transfer that began on an earlier connection.
    SnapshotResumed {
        /// The last entry contained in the snapshot.
        at: Txid,
        /// The number of bytes already received.
        bytes: u64,
    },
    /// A follower is receiving a snapshot. This note is repeated regularly.
    Installing {
        leader: NodeId,
        /// The number of bytes of the snapshot that the state store has stored.
        bytes: u64,
    },
    /// A follower has received a whole snapshot, and is making it durable in its state store.
    Sealing {
        /// The last entry contained in the snapshot.
        at: Txid,
        /// The size of the snapshot in bytes.
        bytes: u64,
    },
    /// A follower has installed a snapshot.
    Installed(Txid),
    /// A leader is established.
    Established {
        epoch: Epoch,
        /// The last entry of the leader's initial history. The whole history is committed.
        last: Txid,
    },
    /// A follower serves clients.
    Serving { epoch: Epoch, leader: NodeId },
    /// A leader has brought a follower up to date.
    FollowerReady(NodeId),
    /// A leader lost a follower.
    FollowerGone(NodeId),
    /// A leader transferred its leadership.
    LeadershipTransferred {
        /// The epoch of the old leader.
        epoch: Epoch,
        /// The follower that claims the next epoch.
        to: NodeId,
    },
    /// A leader begins to transfer its leadership, because only its own disk is too slow.
    SlowLeaderDisk {
        /// How long its oldest write has waited for the disk.
        unflushed: Micros,
    },
    /// No follower could take over in time. The leader keeps its leadership if it is a voter.
    TransferFailed {
        /// The requested successor; `None` if any follower was acceptable.
        to: Option<NodeId>,
    },
    /// A leader stepped down.
    SteppedDown {
        /// The leader's epoch, if it had chosen one.
        epoch: Option<Epoch>,
        why: LeaveReason,
    },
    /// A follower left its leader.
    LeftLeader { leader: NodeId, why: LeaveReason },
    /// A leader proposed a change of the membership.
    MembershipProposed(Txid),
    /// A membership was committed.
    MembershipCommitted(Txid),
    /// The log on disk was pruned up to this entry.
    Pruned(Txid),
    /// A peer broke the protocol.
    PeerFault { conn: ConnId, fault: PeerFault },
    /// An event was ignored, because this node does not use the event's connection any more.
    StaleConn(ConnId),
    /// A vote was ignored: its sender belongs to another ensemble.
    ForeignVote(NodeId),
    /// A vote was ignored: its sender is not a member.
    StrangerVote(NodeId),
    /// A vote or connection was refused: the ensemble has recorded another disk for the sender.
    WrongDisk {
        node: NodeId,
        /// The id of the disk that the sender presented.
        presents: Incarnation,
    },
    /// A vote or connection was refused: the sender's disk is an old copy.
    OldDisk(NodeId),
    /// The leader proposed an entry that records the current [`BootToken`](crate::types::BootToken)
    /// of one or more nodes. The value is the number of nodes.
    LivesProposed(usize),
    /// Another node uses this node's id.
    DuplicateId(NodeId),
    /// A peer rejects this node.
    RejectedBy {
        /// The peer, if it is known.
        peer: Option<NodeId>,
        why: Rejection,
    },
    /// Client writes were resubmitted: the new leader's log lacks them, so they were certainly not
    /// executed. The value is the number of these writes.
    Resubmitted(usize),
    /// The leader refused a forwarded write, because its own `command_bytes` is lower than that of
    /// the follower.
    ForwardTooLarge { bytes: usize, limit_bytes: usize },
}
