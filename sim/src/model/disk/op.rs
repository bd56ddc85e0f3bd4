//! Operations that a process submits to its disk.

use crate::model::size::{ITEM_OVERHEAD_BYTES, changes_bytes, entries_bytes, items_bytes};
use std::fmt::Debug;
use zabkeeper_core::types::{Digest, WriteId};
use zabkeeper_core::zab::{Checkpoint, Position, Record, Retention, SnapshotItem};

/// Operation that a process submits to its disk. The operations on each file are carried out in
/// order.
#[derive(Clone, Debug)]
pub enum DiskOp {
    /// A record of the journal.
    Record(WriteId, Record),
    /// Sets which pruned log entries the disk keeps for followers.
    SetRetention(Retention),
    /// Starts staging a snapshot.
    StageOpen(u64),
    /// Adds a part to the staged snapshot.
    Stage(u64, Vec<SnapshotItem>),
    /// Makes the staged snapshot durable. It contains the state up to the log position `at`.
    #[allow(missing_docs, reason = "the names describe the fields")]
    Seal {
        stage: u64,
        at: Position,
        digest: Digest,
        /// Size of the snapshot in bytes. It determines the duration of this operation, because the
        /// disk reads the whole snapshot back.
        bytes: u64,
    },
    /// Discards the staged snapshot.
    StageDrop(u64),
    /// Writes a checkpoint to the state store.
    Checkpoint(Checkpoint),
}

/// Size of an operation that is written to a disk.
pub fn disk_op_bytes(op: &DiskOp) -> u64 {
    let contents = match op {
        DiskOp::Record(_, Record::Append { entries, .. }) => entries_bytes(entries),
        DiskOp::Stage(_, items) => items_bytes(items),
        DiskOp::Checkpoint(checkpoint) => changes_bytes(&checkpoint.changes),
        DiskOp::Seal { bytes, .. } => *bytes,
        DiskOp::SetRetention(_) => return 0,
        DiskOp::Record(..) | DiskOp::StageOpen(_) | DiskOp::StageDrop(_) => 0,
    };
    ITEM_OVERHEAD_BYTES + contents
}
