//! Errors: violations of the protocol by peers, invalid content of a disk, and reasons to halt.

use crate::types::{Epoch, Incarnation, NodeId, Txid, Version};
use crate::zab::history::entry::ContinuityError;
use alloc::string::String;
use core::fmt;

/// A violation of the protocol by a peer. The peer's connection is closed.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum PeerFault {
    /// A message that is not allowed in this phase of the protocol.
    Unexpected(&'static str),
    /// A message whose epoch differs from that of the connection.
    #[allow(missing_docs, reason = "the names describe the fields")]
    Epoch { got: Epoch, expected: Epoch },
    /// Entries that do not continue the log.
    Gap,
    /// A commit or acknowledgement of an entry that was not sent.
    Beyond(Txid),
    /// A snapshot part that is out of order or malformed, or a wrong acknowledgement of snapshot
    /// parts. The value is the message's offset in the snapshot, in bytes.
    Chunk(u64),
    /// A snapshot whose last entry is not after the end of the receiver's log.
    OldSnapshot(Txid),
    /// A snapshot that does not match its announced digest.
    SnapshotDigest,
    /// A NEW-LEADER or NEW-LEADER-ACK message that does not match the history that the leader has
    /// sent. The value is the last entry of the history according to the message.
    History(Txid),
    /// An epoch so far above this node's own that elections cannot explain the difference.
    EpochTooFar(Epoch),
    /// An EPOCH-ACK whose epochs and positions contradict each other.
    Claim(Txid),
    /// An entry with a command that this release does not support. If the entry is known to be
    /// committed, the node halts, instead of only closing the connection: see
    /// [`HaltReason::Unsupported`].
    Unsupported(Txid),
    /// The leader chose a protocol version that this node does not support.
    Version(Version),
}

/// The reason why a connection is closed.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum CloseReason {
    /// This node does not need the connection in its current role.
    RoleChange,
    /// This node is not a leader.
    NotLeading,
    /// The peer opened a newer connection.
    Replaced,
    /// The peer broke the protocol.
    Fault(PeerFault),
    /// This node has rejected the peer, and has sent it the reason.
    Rejected,
    /// The peer was silent for too long.
    Silent,
    /// The peer needs log entries that this leader cannot read from its disk. When the peer
    /// reconnects, the leader sends it a snapshot.
    TooSlow,
    /// The peer has refused the epoch of this leader, because the peer has promised a higher one.
    StaleEpoch,
    /// The snapshot for the peer could not be made. When the peer reconnects, it gets a newer one.
    SnapshotFailed,
}

/// The reason why a node stops permanently. An operator must solve the problem, or replace the
/// disk.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum HaltReason {
    /// A write or flush to disk failed.
    Storage,
    /// The state store makes no progress with a checkpoint, and the log has reached its size limit.
    StateStoreStalled,
    /// This node's log contradicts the leader's log in a way that elections cannot explain. One of
    /// the two disks is damaged.
    Diverged {
        /// The txid at which the logs were compared.
        at: Txid,
    },
    /// The leader lacks an entry that this node knows to be committed.
    CommittedLost {
        /// The commit index of this node.
        commit: Txid,
        /// The position to which the leader would truncate this node's log.
        to: Txid,
    },
    /// The highest possible epoch was already promised, so no leader can begin a new one.
    EpochsExhausted,
    /// The ensemble has recorded another disk for this node. The node's disk was wiped or replaced.
    WrongDisk {
        /// The id of the disk that this node has.
        ours: Incarnation,
    },
    /// The ensemble has recorded a later state of this node's disk. The data directory is an old
    /// copy, is damaged, or is also used by another process.
    OldDisk,
    /// Another ensemble has a member at this node's address, with another data directory.
    TwinOfMember {
        /// The address of a node of that ensemble.
        peer: String,
    },
    /// The peers of this node belong to another ensemble, which serves clients.
    ForeignPeer {
        /// The address of one of these peers.
        peer: String,
    },
    /// This node is no longer a member.
    NotMember,
    /// A committed command is not supported by this release.
    Unsupported {
        /// The entry that contains the command.
        at: Txid,
    },
    /// This version of the application cannot decode the state that the leader has sent.
    UndecodableState {
        /// The decoder's message.
        reason: String,
    },
}

impl fmt::Display for HaltReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Storage => write!(f, "a write or flush to the disk failed"),
            Self::StateStoreStalled => write!(
                f,
                "the disk does not finish a checkpoint, and the log cannot be pruned without it"
            ),
            Self::Diverged { at } => write!(
                f,
                "this node's log and the leader's hold different entries under {at}; \
                 one of the two disks is damaged"
            ),
            Self::CommittedLost { commit, to } => write!(
                f,
                "the leader would cut the log to {to}, but this node knows that {commit} is \
                 committed; the leader's disk lost data"
            ),
            Self::EpochsExhausted => write!(f, "the epoch numbers are exhausted"),
            Self::WrongDisk { ours } => write!(
                f,
                "the ensemble knows this node by another disk than its data directory, {ours}: it \
                 was wiped, replaced or copied, and a node without its disk cannot vote; empty its data \
                 directory, start it with Join, and run `zabkeeper member replace`"
            ),
            Self::OldDisk => write!(
                f,
                "the ensemble knows a later state of this data directory: it is an older copy of \
                 the node's directory, or a copy of one that is in use, or its disk lost what was \
                 acknowledged. Put the node's newest directory in its place, and never run two \
                 copies. If that directory is lost, start the node with an empty one and with Join, \
                 and run `zabkeeper member replace`"
            ),
            Self::TwinOfMember { peer } => write!(
                f,
                "the node at {peer} belongs to another ensemble, which has a member at this node's \
                 address: this data directory is empty, restored or foreign, and would form a \
                 second ensemble. To take the member's place, move the directory away, start the \
                 node with Join, and run `zabkeeper member replace`. If the other ensemble is \
                 obsolete, stop its nodes, or remove this address from its members. This node then \
                 serves without that ensemble's writes, such as all those since a backup"
            ),
            Self::ForeignPeer { peer } => write!(
                f,
                "the node at {peer}, which Peer, Join or the members name, serves another ensemble. \
                 To join that ensemble, move this data directory away, start the node with Join, \
                 and run `zabkeeper member add`; a backup is restored on one node only. To keep this \
                 node's data, correct Peer or Join, or stop the other ensemble and give up its writes"
            ),
            Self::NotMember => write!(
                f,
                "this node is not a member of the ensemble; to add it again, empty its data directory, \
                 start it with Join, and run `zabkeeper member add`"
            ),
            Self::Unsupported { at } => write!(
                f,
                "the ensemble has committed {at}, a command that only a newer version of this \
                 program knows; start that version"
            ),
            Self::UndecodableState { reason } => write!(
                f,
                "this version of the program cannot decode the state that the leader has sent: \
                 {reason}; start the version that the leader runs"
            ),
        }
    }
}

/// The reason why a node cannot start from the content of its disk.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the names describe the fields")]
pub enum RestoreError {
    /// An entry of the log does not continue the entries before it.
    Log(ContinuityError),
    /// The position of the stored application state is outside the log.
    Applied { base: Txid, last: Txid, applied: Txid },
    /// The stored application state belongs to a different history than the log.
    AppliedChain(Txid),
    /// The current epoch is above the promised one.
    Epochs { accepted: Epoch, current: Epoch },
    /// The log ends before the known commit index.
    CommittedLost { commit: Txid, last: Txid },
    /// The log contains an entry of an epoch that this node never promised.
    Unpromised(Txid),
    /// The log contains a command that this release does not support.
    Unsupported(Txid),
    /// The runtime has not written a new [`BootToken`](crate::types::BootToken) to disk for this
    /// start. Without it, other nodes could not distinguish the disk from an old copy.
    NoLife,
    /// The configuration and the data directory contain different node ids.
    Node { configured: NodeId, stored: NodeId },
}

impl fmt::Display for RestoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Log(error) => write!(f, "the log has a hole: {error}"),
            Self::Applied { base, last, applied } => write!(
                f,
                "the state store stands at {applied}, outside the log, which reaches from {base} \
                 to {last}"
            ),
            Self::AppliedChain(at) => {
                write!(f, "the state store at {at} belongs to another history than the log")
            }
            Self::Epochs { accepted, current } => {
                write!(f, "the current epoch {current} is above the promised {accepted}")
            }
            Self::CommittedLost { commit, last } => {
                write!(f, "the log ends at {last}, before the committed {commit}")
            }
            Self::Unpromised(at) => write!(f, "entry {at} is of an epoch that was never promised"),
            Self::Unsupported(txid) => {
                write!(
                    f,
                    "entry {txid} is a command that only a newer version of this program knows"
                )
            }
            Self::NoLife => write!(f, "no life was begun before the start"),
            Self::Node { configured, stored } => {
                write!(f, "the directory belongs to {stored}, the configuration says {configured}")
            }
        }
    }
}

impl core::error::Error for RestoreError {}
impl core::error::Error for HaltReason {}
