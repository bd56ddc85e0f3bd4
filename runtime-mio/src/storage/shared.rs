//! The state that the event loop shares with the storage threads.

use super::command::{StorageCommand, StorageCompletion};
use super::dir::lock::DirLock;
use super::state::sled_db;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// Stands for "no snapshot" in `StorageShared::wanted_snapshot_id` and
/// `StorageShared::writing_snapshot_id`.
const NO_SNAPSHOT: u64 = u64::MAX;

/// Number of waiting bytes of a checkpoint that keep the state thread busy.
const CHECKPOINT_BACKLOG_BYTES: usize = 128 << 10;

/// Data that the event loop shares with all storage threads.
pub(super) struct StorageShared {
    completions: Mutex<Vec<StorageCompletion>>,
    queued_bytes: AtomicUsize,
    /// The share of `queued_bytes` that belongs to parts of a checkpoint.
    checkpoint_part_bytes: AtomicUsize,
    /// The id of the snapshot that the core is receiving, or [`NO_SNAPSHOT`]. Parts of other
    /// snapshots need not be written.
    wanted_snapshot_id: AtomicU64,
    /// The id of the snapshot that the state thread is writing, or [`NO_SNAPSHOT`].
    writing_snapshot_id: AtomicU64,
    /// True while a job to delete archived segments is waiting or running. Prevents a second such
    /// job.
    pub(super) is_purge_pending: AtomicBool,
    /// The duration of the journal's last flush if the disk stays slow, and otherwise 0.
    pub(super) slow_flush_millis: AtomicU64,
    /// True once the journal's fence is durable, so that the state may have compressed values.
    pub(super) allows_compression: AtomicBool,
    /// The last snapshot that was made durable.
    sealed_snapshot: Mutex<Option<SealedGeneration>>,
    notify: Box<dyn Fn() + Send + Sync>,
    pub(super) dir: PathBuf,
    pub(super) is_stopping: Arc<AtomicBool>,
    /// The lock on the data directory. It is released when all threads have ended and the handle is
    /// gone.
    lock: DirLock,
}

#[derive(Clone, Copy)]
struct SealedGeneration {
    snapshot_id: u64,
    generation: u64,
}

impl StorageShared {
    pub(super) fn new(dir: PathBuf, lock: DirLock, notify: Box<dyn Fn() + Send + Sync>) -> Self {
        Self {
            completions: Mutex::new(Vec::new()),
            queued_bytes: AtomicUsize::new(0),
            checkpoint_part_bytes: AtomicUsize::new(0),
            wanted_snapshot_id: AtomicU64::new(NO_SNAPSHOT),
            writing_snapshot_id: AtomicU64::new(NO_SNAPSHOT),
            is_purge_pending: AtomicBool::new(false),
            slow_flush_millis: AtomicU64::new(0),
            allows_compression: AtomicBool::new(false),
            sealed_snapshot: Mutex::new(None),
            notify,
            dir,
            is_stopping: Arc::default(),
            lock,
        }
    }

    pub(super) fn exclude_cleaner(&self) {
        self.lock.exclude_cleaner();
    }

    pub(super) fn is_dir_lost(&self) -> bool {
        self.lock.is_gone_or_replaced(&self.dir)
    }

    pub(super) fn take_completions(&self) -> Vec<StorageCompletion> {
        std::mem::take(&mut *self.lock_completions())
    }

    pub(super) fn queued_bytes(&self) -> usize {
        self.queued_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn has_checkpoint_backlog(&self) -> bool {
        self.checkpoint_part_bytes.load(Ordering::Relaxed) > CHECKPOINT_BACKLOG_BYTES
    }

    /// Accounts for a submitted command, which has `bytes` bytes of data.
    pub(super) fn on_submitted(&self, command: &StorageCommand, bytes: usize) {
        self.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
        match command {
            StorageCommand::StageOpen(snapshot_id) => self.set_wanted_snapshot(*snapshot_id),
            StorageCommand::StageDrop(snapshot_id) if self.wants_snapshot(*snapshot_id) => {
                self.set_wanted_snapshot(NO_SNAPSHOT);
            }
            StorageCommand::CheckpointPart { .. } => {
                self.checkpoint_part_bytes.fetch_add(bytes, Ordering::Relaxed);
            }
            _ => {}
        }
    }

    fn lock_completions(&self) -> std::sync::MutexGuard<'_, Vec<StorageCompletion>> {
        // Ignore a poisoned lock: a panic cannot leave this list half-changed.
        self.completions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn push_completion(&self, completion: StorageCompletion) {
        self.lock_completions().push(completion);
        (self.notify)();
    }

    fn set_wanted_snapshot(&self, snapshot_id: u64) {
        self.wanted_snapshot_id.store(snapshot_id, Ordering::Relaxed);
    }

    pub(super) fn wants_snapshot(&self, snapshot_id: u64) -> bool {
        self.wanted_snapshot_id.load(Ordering::Relaxed) == snapshot_id
    }

    /// Runs `work`, which writes a part of snapshot `snapshot_id`. If the snapshot is discarded
    /// while `work` runs, `work` fails instead of waiting for disk space, and this function returns
    /// `None`.
    pub(super) fn write_snapshot<T>(
        &self,
        snapshot_id: u64,
        work: impl FnOnce() -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        let failures_before = sled_db::failed_flush_count();
        self.writing_snapshot_id.store(snapshot_id, Ordering::Relaxed);
        let result = work();
        self.writing_snapshot_id.store(NO_SNAPSHOT, Ordering::Relaxed);
        match result {
            // Ignore errors about a discarded snapshot, unless a flush has failed. A failed flush
            // may have lost data of the current state, too.
            Err(_)
                if !self.wants_snapshot(snapshot_id)
                    && sled_db::failed_flush_count() == failures_before =>
            {
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// True if the state thread is writing a snapshot that was discarded.
    pub(super) fn is_writing_discarded_snapshot(&self) -> bool {
        let writing_snapshot = self.writing_snapshot_id.load(Ordering::Relaxed);
        writing_snapshot != NO_SNAPSHOT && !self.wants_snapshot(writing_snapshot)
    }

    pub(super) fn on_snapshot_sealed(&self, snapshot_id: u64, generation: u64) {
        let mut sealed = self.sealed_snapshot.lock().unwrap_or_else(PoisonError::into_inner);
        *sealed = Some(SealedGeneration { snapshot_id, generation });
    }

    pub(super) fn sealed_generation(&self, snapshot_id: u64) -> Option<u64> {
        let sealed = (*self.sealed_snapshot.lock().unwrap_or_else(PoisonError::into_inner))?;
        (sealed.snapshot_id == snapshot_id).then_some(sealed.generation)
    }

    pub(super) fn on_command_stored(&self, bytes: usize) {
        self.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Like [`Self::on_command_stored`], for a part of a checkpoint.
    pub(super) fn on_checkpoint_part_stored(&self, bytes: usize) {
        self.on_command_stored(bytes);
        let previous_bytes = self.checkpoint_part_bytes.fetch_sub(bytes, Ordering::Relaxed);
        if previous_bytes > CHECKPOINT_BACKLOG_BYTES
            && previous_bytes - bytes <= CHECKPOINT_BACKLOG_BYTES
        {
            (self.notify)();
        }
    }
}
