//! The commands that the event loop submits to the storage threads, and their completions.

use super::error::StorageFailure;
use zabkeeper_core::types::{ConnId, Digest, Txid, WriteId};
use zabkeeper_core::zab::{
    Checkpoint, Entry, ItemChange, Position, Record, Retention, SnapshotItem,
};

/// A command for the storage threads. The variants match the core's storage actions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StorageCommand {
    /// Write a record to the journal.
    Persist {
        /// The record's number. It must be higher than that of every earlier record.
        id: WriteId,
        /// The record to write.
        record: Record,
    },
    /// Set which pruned log entries the disk keeps for followers.
    KeepLog(Retention),
    /// Read entries of the log. See `Action::ReadLog` of the core.
    ReadLog {
        /// The connection to the follower that needs the entries.
        conn: ConnId,
        /// Read entries after this one.
        after: Txid,
        /// The last entry to read.
        upto: Txid,
        /// Approximate maximum for the total size of the entries in bytes.
        max_bytes: usize,
    },
    /// Begin to store an incoming snapshot under this id. Discard any earlier snapshot.
    StageOpen(u64),
    /// Store a part of a snapshot.
    Stage {
        /// Identifies the snapshot.
        stage: u64,
        /// Some elements of the snapshot: keys with their values.
        items: Vec<SnapshotItem>,
    },
    /// Make a snapshot durable. Submit the `Install` record of the snapshot only after
    /// [`StorageCompletion::Sealed`].
    Seal {
        /// Identifies the snapshot.
        stage: u64,
        /// The last entry that the snapshot contains.
        at: Position,
        /// The digest of the snapshot's state.
        digest: Digest,
    },
    /// Discard a snapshot, even if it is already durable.
    StageDrop(u64),
    /// Write some of the changes of a checkpoint. A large checkpoint consists of several such
    /// parts, followed by [`StorageCommand::Checkpoint`] with the remaining changes.
    CheckpointPart {
        /// The last entry that the checkpoint contains.
        at: Txid,
        /// The changed and removed elements.
        changes: Vec<ItemChange>,
    },
    /// Write the remaining changes of a checkpoint. Then make the checkpoint durable, including all
    /// earlier [`StorageCommand::CheckpointPart`]s.
    Checkpoint(Checkpoint),
}

/// A report from the storage threads.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StorageCompletion {
    /// All records up to the one with this number are durable.
    Persisted(WriteId),
    /// The application's state up to this entry is durable.
    Checkpointed(Txid),
    /// The number of stored parts of a snapshot. While the snapshot is being made durable, the
    /// report is repeated as a sign of progress.
    Staged {
        /// Identifies the snapshot.
        stage: u64,
        /// Total number of parts stored.
        parts: u64,
    },
    /// This snapshot is durable.
    Sealed(u64),
    /// Entries of the log that were read.
    LogRead {
        /// The connection to the follower that needs the entries.
        conn: ConnId,
        /// The position of the last log entry at or before the requested `after`. `None` if the log
        /// on disk starts later.
        from: Option<Position>,
        /// The entries after the position `from`.
        entries: Vec<Entry>,
    },
    /// Number of bytes of a checkpoint that were written since the last report. A report of 0 bytes
    /// only shows that the state store does not hang.
    Progress(u64),
    /// True if the file system has less free space than it should have. False once there is enough
    /// space again.
    SpaceShort(bool),
    /// The storage has failed for this reason. It stores nothing more, and the process must end.
    Failed(StorageFailure),
}

/// Size of a command's data in bytes. [`StorageHandle::queued_bytes`] includes it until the command
/// is done.
pub(super) fn command_bytes(command: &StorageCommand) -> usize {
    match command {
        StorageCommand::Persist { record: Record::Append { entries, .. }, .. } => {
            entries.iter().map(Entry::size).sum()
        }
        StorageCommand::Stage { items, .. } => {
            items.iter().map(|item| item.key.len() + item.value.len()).sum()
        }
        StorageCommand::CheckpointPart { changes, .. } => changes_bytes(changes),
        StorageCommand::Checkpoint(checkpoint) => changes_bytes(&checkpoint.changes),
        StorageCommand::Persist { .. }
        | StorageCommand::KeepLog(_)
        | StorageCommand::ReadLog { .. }
        | StorageCommand::StageOpen(_)
        | StorageCommand::Seal { .. }
        | StorageCommand::StageDrop(_) => 0,
    }
}

fn changes_bytes(changes: &[ItemChange]) -> usize {
    let change_bytes =
        |change: &ItemChange| change.key.len() + change.value.as_ref().map_or(0, |v| v.len());
    changes.iter().map(change_bytes).sum()
}
