//! The records that the core writes to disk, and the rules for storing them.

use crate::types::{
    BootToken, Digest, Epoch, Incarnation, MemberListDigest, NodeId, Payload, Txid, Version,
};
use crate::zab::history::entry::{Entry, EntryBody, Position};
use crate::zab::membership::boot_tokens::BootTokens;
use crate::zab::membership::config::Membership;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The identity of a storage directory, written once when it is initialised.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Identity {
    /// The digest of the list of members with which the directory was initialised.
    pub list: MemberListDigest,
    /// The node's id. Must equal [`Config::node`](crate::zab::Config::node).
    pub node: NodeId,
    /// The random number that identifies the disk.
    pub incarnation: Incarnation,
}

/// The highest epoch that a node has promised, and the leader to which it was promised. A node
/// promises each epoch to one leader only, so an epoch cannot have two leaders.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct EpochPromise {
    pub epoch: Epoch,
    pub leader: NodeId,
}

/// The start of the log. Earlier entries were applied to the state and removed from the log.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct LogBase {
    /// The position of the last entry before the start of the log.
    pub at: Position,
    /// The committed membership at the start of the log.
    pub membership: Arc<Membership>,
}

/// One record of the journal, named after the protocol step that creates it.
///
/// The journal is one totally ordered stream of records. Every implementation of the storage must
/// follow these rules, and the simulator checks that its model of a disk does:
///
/// 1. Records take effect in the order in which they were issued, each completely or not at all.
/// 2. A completion (`Event::Persisted`) covers all records issued up to a given one. It is reported
///    after a flush, so these records survive a power cut. One flush may cover many records.
/// 3. After a crash, recovery returns a prefix of the issued records. This prefix contains at least
///    the records that the last completion covers.
/// 4. A failed write or flush is final: the runtime reports `Event::StorageFailed`, retries
///    nothing, and the process ends. The kernel may have dropped the unwritten pages, and a second
///    flush would report them as safe.
/// 5. Each start of the node begins a new [`BootToken`]. Before the node sends anything, the
///    runtime writes the record that
///    [`JournalState::boot_record`](super::replay::JournalState::boot_record) creates from a random
///    number, and flushes it.
/// 6. Pruned entries can still be read as far back as [`Retention`] says. Truncated entries can
///    never be read again.
///
/// Checkpoints save the application's state in a second store. A checkpoint writes the state and
/// its position atomically. An entry must be durable in the journal before a checkpoint can contain
/// it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Record {
    /// Promises an epoch to a leader (`accepted_epoch`, `accepted_leader`).
    Promise(EpochPromise),
    /// Appends entries to the log.
    Append {
        /// Consecutive entries, which continue the log.
        entries: Vec<Entry>,
        /// The commit index when the entries were logged.
        commit: Txid,
    },
    /// Truncates the log to this position.
    Truncate(Position),
    /// Enters this epoch (`current_epoch`): the log contains the whole initial history of the
    /// epoch.
    Enter(Epoch),
    /// Replaces the applied state with the received snapshot `stage`, and empties the log. The
    /// state store must have made the snapshot durable (`Event::Sealed`) before this record is
    /// issued.
    Install {
        /// The new start of the log.
        base: LogBase,
        /// The id of the received snapshot.
        stage: u64,
        /// The digest of the snapshot's state.
        digest: Digest,
    },
    /// Allows the deletion of the entries up to this position.
    Prune(LogBase),
    /// Records a lower bound on the commit index. Entries up to this bound are never truncated.
    ///
    /// Usually the next [`Record::Append`] contains the commit index. A separate record is needed
    /// if no entries follow. Without it, a restarted node would not know that the newest membership
    /// is committed, and could wait for members that were removed.
    Commit(Txid),
    /// Records a start of the node as a new [`BootToken`].
    /// [`JournalState::boot_record`](super::replay::JournalState::boot_record) creates the record,
    /// which must be durable before the node sends anything.
    Begin(BootTokens),
}

impl Record {
    /// A record that appends entries, but contains no commit index.
    pub fn append(entries: Vec<Entry>) -> Self {
        Self::Append { entries, commit: Txid::ZERO }
    }
}

/// Specifies which pruned entries the disk keeps. The node itself does not need these entries, but
/// it can send them to followers instead of a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Retention {
    /// A follower that is being synchronised needs the entries after this one. `None` if no
    /// follower needs pruned entries.
    pub after: Option<Txid>,
    /// The maximum size in bytes of the entries kept for a follower that is being synchronised.
    pub most: u64,
    /// The disk keeps the newest pruned entries even if no follower needs them, up to about this
    /// total size in bytes.
    pub bytes: u64,
}

/// A change of one element of the application's state since the last checkpoint.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ItemChange {
    /// The key of the element.
    pub key: Payload,
    /// The current value of the element, or `None` if it was deleted.
    pub value: Option<Payload>,
}

/// A checkpoint: the changes that bring the stored state up to date with the application's state at
/// the position `at`.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Checkpoint {
    /// The position of the last entry that the checkpoint contains.
    pub at: Position,
    /// The digest of the application's whole state.
    pub digest: Digest,
    /// The changes since the previous checkpoint, except those that were already written as
    /// `Action::CheckpointPart`.
    pub changes: Vec<ItemChange>,
}

/// The content of a node's disk when the node starts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecoveredState {
    /// The identity of the directory.
    pub identity: Identity,
    /// The highest promised epoch, and the leader to which it was promised.
    pub promise: Option<EpochPromise>,
    /// The last entered epoch: `current_epoch`.
    pub current: Epoch,
    /// A lower bound on the commit index.
    pub committed: Txid,
    /// The boot tokens of this disk, including that of this start.
    pub lives: BootTokens,
    /// The start of the log.
    pub base: LogBase,
    /// The entries of the log, oldest first.
    pub entries: Vec<Entry>,
    /// The last entry contained in the stored application state.
    pub applied: Position,
}

impl RecoveredState {
    /// The content of a newly initialised directory at the first start of its node.
    pub fn fresh(identity: Identity, membership: Arc<Membership>) -> Self {
        Self {
            identity,
            promise: None,
            current: Epoch::ZERO,
            committed: Txid::ZERO,
            lives: BootTokens::first(BootToken::new(identity.incarnation.get())),
            base: LogBase { at: Position::ZERO, membership },
            entries: Vec::new(),
            applied: Position::ZERO,
        }
    }

    /// The feature level of the ensemble at the position of the stored application state.
    pub(crate) fn applied_level(&self) -> Version {
        let applied = self.entries.iter().take_while(|entry| entry.txid <= self.applied.txid);
        let memberships = applied.filter_map(|entry| match &entry.body {
            EntryBody::Membership(membership) => Some(membership),
            EntryBody::Command(_) | EntryBody::Lives(_) => None,
        });
        memberships.last().unwrap_or(&self.base.membership).level()
    }
}
