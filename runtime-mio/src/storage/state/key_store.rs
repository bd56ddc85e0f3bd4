//! The interface of the two engines that store the application's state.

use super::flush_size::FlushPacer;
use super::items::StateIter;
use super::manifest::StateMeta;
use crate::storage::error::{OpenError, StorageFailure};
use std::time::Duration;
use std::{fmt, io};
use zabkeeper_core::types::Txid;
use zabkeeper_core::zab::{Checkpoint, ItemChange, SnapshotItem};

/// What stores the application's state on disk. The log is in the journal with either engine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum StorageEngine {
    /// Sorted tables, which need less time and space.
    Tables,
    /// The database sled.
    Sled,
}

impl fmt::Display for StorageEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tables => "tables",
            Self::Sled => "sled",
        })
    }
}

/// One generation of the stored state. It must not be used after an error.
pub(crate) trait KeyStore: Send + Sync {
    fn engine(&self) -> StorageEngine;

    fn meta(&self) -> StateMeta;

    /// Determines the size of the store's flushes, and learns of its progress.
    fn pacer(&self) -> &FlushPacer;

    /// `min_free_bytes` is the configured space that should be free on the file system.
    fn configure(&mut self, pacer: FlushPacer, min_free_bytes: u64);

    /// All stored elements.
    fn items(&self) -> Result<StateIter, OpenError>;

    /// Adds elements to a new store. Their keys are in strictly ascending order.
    fn write_items(&mut self, items: &[SnapshotItem]) -> Result<(), StorageFailure>;

    /// Makes the added elements durable and readable, as the state that `meta` describes.
    fn finish_items(&mut self, meta: StateMeta) -> Result<(), StorageFailure>;

    /// Writes the manifest of a new store, with which the next start finds it.
    fn publish(&mut self) -> Result<(), StorageFailure>;

    /// Writes some of the next checkpoint's changes. They take effect only with
    /// [`Self::checkpoint`], which writes the remaining changes.
    fn checkpoint_part(&mut self, at: Txid, changes: &[ItemChange]) -> Result<(), StorageFailure>;

    /// Advances the state to the log position of `checkpoint`, atomically and durably.
    fn checkpoint(&mut self, checkpoint: &Checkpoint) -> Result<(), StorageFailure>;

    /// Removes the files that the manifest does not name, including those of the other engine.
    fn remove_orphans(&self) -> Result<(), OpenError>;

    /// Deletes the generation from the disk.
    fn destroy(self: Box<Self>) -> io::Result<()>;

    /// Lets the store compress the values that it writes from now on, if its format allows that.
    fn allow_compression(&mut self) {}

    /// Frees memory, because a snapshot will probably replace this store. Only checkpoints and
    /// compactions may follow.
    fn release_cache(&mut self) {}

    /// Runs the next step of a compaction, if one is due. Returns true if another should follow.
    fn compact_step(&mut self) -> Result<bool, StorageFailure> {
        Ok(false)
    }

    /// Time until a failed compaction is retried.
    fn compaction_retry_delay(&self) -> Option<Duration> {
        None
    }

    /// True if free space is so scarce that a compaction must precede the next checkpoint.
    fn needs_compaction_before_write(&self) -> bool {
        false
    }

    /// Frees what it can if the file system has too little space for a second copy of the state.
    fn reclaim_space_for_snapshot(&mut self) -> Result<(), StorageFailure> {
        Ok(())
    }
}
