//! The storage threads. The event loop submits data to these threads, which report when the data is
//! durable.
//!
//! One thread writes the journal. It writes all waiting records together and flushes them once. A
//! second thread writes the application's state, so that checkpoints and incoming snapshots do not
//! delay the journal. A snapshot is durable before the journal installs it.
//!
//! A third thread creates journal files ahead of time, a fourth reads old log entries for
//! followers, and a fifth watches the free space and the data directory.

use super::dir::lock::DirLock;
use super::dir::open::DiskStorage;
use super::dir::reserve::{self, ReserveUse};
use super::dir::retry::{self, RetryScope};
use super::error::StorageFailure;
use super::journal::archive::{LogReadRequest, LogReader};
use super::journal::fs::JournalFs;
use super::journal::prealloc::preallocator_pair;
use super::journal_worker::{JournalJob, JournalWorker};
use super::state::generations::NOT_SEALED_ERROR;
use super::state::sled_fsync;
use super::state_worker::{StateJob, run_state_worker};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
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
    /// Number of bytes of a checkpoint that have become durable since the last report. A report of
    /// 0 bytes only shows that the state store does not hang.
    Progress(u64),
    /// True if the file system has less free space than it should have. False once there is enough
    /// space again.
    SpaceShort(bool),
    /// The storage has failed for this reason. It stores nothing more, and the process must end.
    Failed(StorageFailure),
}

/// Stands for "no snapshot" in `StorageShared::wanted_snapshot` and
/// `StorageShared::writing_snapshot`.
const NO_SNAPSHOT: u64 = u64::MAX;

/// Number of waiting bytes of a checkpoint that keep the state thread busy.
const CHECKPOINT_BACKLOG_BYTES: usize = 128 << 10;

/// Starts the storage threads of a data directory.
pub struct StorageThread;

/// The event loop's handle to the storage threads. If it is dropped, the threads finish the
/// submitted work in the background, unless the disk is full. [`StorageHandle::stop`] waits until
/// they have finished.
pub struct StorageHandle {
    journal_jobs: Sender<JournalJob>,
    state_jobs: Sender<StateJob>,
    log_reads: Sender<(ConnId, LogReadRequest)>,
    shutdown: ShutdownGuard,
    shared: Arc<StorageShared>,
    threads: Vec<JoinHandle<()>>,
}

/// Dropping this value ends the thread that watches the free space, and makes all other threads
/// stop waiting for disk space.
struct ShutdownGuard {
    is_stopping: Arc<AtomicBool>,
    _monitor_stop: Sender<()>,
}

impl Drop for ShutdownGuard {
    fn drop(&mut self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }
}

/// Data that the event loop shares with all storage threads.
pub(super) struct StorageShared {
    completions: Mutex<Vec<StorageCompletion>>,
    queued_bytes: AtomicUsize,
    /// The share of `queued_bytes` that belongs to parts of a checkpoint.
    checkpoint_part_bytes: AtomicUsize,
    /// The id of the snapshot that the core is receiving, or [`NO_SNAPSHOT`]. Parts of other
    /// snapshots need not be written.
    wanted_snapshot: AtomicU64,
    /// The id of the snapshot that the state thread is writing, or [`NO_SNAPSHOT`].
    writing_snapshot: AtomicU64,
    /// True while a job to delete old segments is waiting or running. Prevents a second such job.
    pub(super) is_purge_pending: AtomicBool,
    /// The id and the generation of the last snapshot that was made durable.
    sealed_snapshot: Mutex<Option<(u64, u64)>>,
    notify: Box<dyn Fn() + Send + Sync>,
    dir: PathBuf,
    pub(super) is_stopping: Arc<AtomicBool>,
    /// The lock on the data directory. It is released when all threads have ended and the handle is
    /// gone.
    lock: DirLock,
}

impl StorageThread {
    /// Starts the threads. They call `notify` whenever there are new reports for
    /// [`StorageHandle::take_completions`].
    ///
    /// # Errors
    /// Returns an error if the system cannot create a thread.
    pub fn spawn<F: JournalFs>(
        store: DiskStorage<F>,
        notify: impl Fn() + Send + Sync + 'static,
    ) -> std::io::Result<StorageHandle> {
        let shared = Arc::new(StorageShared {
            completions: Mutex::new(Vec::new()),
            queued_bytes: AtomicUsize::new(0),
            checkpoint_part_bytes: AtomicUsize::new(0),
            wanted_snapshot: AtomicU64::new(NO_SNAPSHOT),
            writing_snapshot: AtomicU64::new(NO_SNAPSHOT),
            is_purge_pending: AtomicBool::new(false),
            sealed_snapshot: Mutex::new(None),
            notify: Box::new(notify),
            dir: store.space_monitor.dir().to_path_buf(),
            is_stopping: Arc::default(),
            lock: store.lock,
        });
        let (monitor_stop, monitor_stopped) = channel();
        let shutdown = ShutdownGuard {
            is_stopping: Arc::clone(&shared.is_stopping),
            _monitor_stop: monitor_stop,
        };
        let progress_shared = shared.clone();
        store.generations.pacer().set_progress_callback(move |bytes| {
            progress_shared.push_completion(StorageCompletion::Progress(bytes))
        });
        let (journal_sender, journal_jobs) = channel();
        let (state_sender, state_jobs) = channel();
        let (preallocator, prealloc_worker) = preallocator_pair(store.journal.fs.clone());
        let mut reader =
            LogReader::new(store.journal.fs.clone(), store.journal.segment_map.clone());
        let (log_reads, read_requests) = channel();
        let worker =
            JournalWorker::new(store.journal, preallocator, state_sender.clone(), shared.clone());
        let journal_thread =
            spawn_worker("journal", shared.clone(), move || Ok(worker.run(&journal_jobs)?))?;
        let (generations, state_shared) = (store.generations, shared.clone());
        let state_thread = spawn_worker("state", shared.clone(), move || {
            run_state_worker(generations, &state_jobs, &state_shared)
        })?;
        let prealloc_thread = spawn_worker("spares", shared.clone(), move || {
            prealloc_worker.run();
            Ok(())
        })?;
        let read_shared = shared.clone();
        let reader_thread = spawn_worker("reader", shared.clone(), move || {
            for (conn, request) in read_requests {
                let (from, entries) = reader.read(request);
                read_shared.push_completion(StorageCompletion::LogRead { conn, from, entries });
            }
            Ok(())
        })?;
        let (monitor, monitor_shared, purge_sender) =
            (store.space_monitor, shared.clone(), journal_sender.clone());
        let monitor_thread = spawn_worker("space", shared.clone(), move || {
            let report_shortage =
                |is_short| monitor_shared.push_completion(StorageCompletion::SpaceShort(is_short));
            let purge_archive = |purge| {
                if !monitor_shared.is_purge_pending.swap(true, Ordering::Relaxed) {
                    // Ignore a failed send. The journal thread has then ended, and has already
                    // reported the reason.
                    let _ = purge_sender.send(JournalJob::PurgeArchive(purge));
                }
            };
            let is_dir_lost = || monitor_shared.lock.is_gone_or_replaced(&monitor_shared.dir);
            if let Err(reason) =
                monitor.run(&monitor_stopped, is_dir_lost, report_shortage, purge_archive)
            {
                // Report the failure here, because `spawn` would add the name of the thread to the
                // message.
                monitor_shared
                    .push_completion(StorageCompletion::Failed(StorageFailure::Refused(reason)));
            }
            Ok(())
        })?;
        let threads =
            vec![journal_thread, state_thread, prealloc_thread, reader_thread, monitor_thread];
        Ok(StorageHandle {
            journal_jobs: journal_sender,
            state_jobs: state_sender,
            log_reads,
            shutdown,
            shared,
            threads,
        })
    }
}

impl StorageHandle {
    /// Submits commands without blocking. The caller must limit the amount of data that waits to be
    /// stored. [`Self::queued_bytes`] returns that amount.
    pub fn submit(&self, commands: Vec<StorageCommand>) {
        for command in commands {
            self.submit_one(command);
        }
    }

    /// The reports that have arrived since the last call of this function.
    pub fn take_completions(&self) -> Vec<StorageCompletion> {
        std::mem::take(&mut *self.shared.lock_completions())
    }

    /// Bytes submitted but not yet stored.
    pub fn queued_bytes(&self) -> usize {
        self.shared.queued_bytes.load(Ordering::Relaxed)
    }

    /// True if further parts of a checkpoint would only wait in memory. The threads call `notify`
    /// when this ends.
    pub fn has_checkpoint_backlog(&self) -> bool {
        self.shared.checkpoint_part_bytes.load(Ordering::Relaxed) > CHECKPOINT_BACKLOG_BYTES
    }

    /// Stores all submitted data, closes the directory and ends the threads. If the disk is full,
    /// discards the data that waits for space. Returns the remaining reports, including any
    /// failure.
    pub fn stop(self) -> Vec<StorageCompletion> {
        let Self { journal_jobs, state_jobs, log_reads, shutdown, shared, threads } = self;
        drop((journal_jobs, state_jobs, log_reads, shutdown));
        for thread in threads {
            // Ignore a panic of the thread, because it was already reported as a failure.
            let _ = thread.join();
        }
        // Refill the file of reserved disk space for the next start, before another program uses
        // the space.
        if !shared.lock.is_gone_or_replaced(&shared.dir) {
            reserve::refill(&shared.dir);
        }
        std::mem::take(&mut *shared.lock_completions())
    }

    /// Like [`Self::submit`], for one command.
    pub(crate) fn submit_one(&self, command: StorageCommand) {
        let bytes = command_bytes(&command);
        self.shared.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
        match &command {
            StorageCommand::StageOpen(snapshot_id) => self.shared.set_wanted_snapshot(*snapshot_id),
            StorageCommand::StageDrop(snapshot_id) if self.shared.wants_snapshot(*snapshot_id) => {
                self.shared.set_wanted_snapshot(NO_SNAPSHOT);
            }
            _ => {}
        }
        // Ignore a failed send. The receiving thread has then ended, and has already reported the
        // reason.
        let _ = match command {
            StorageCommand::Persist {
                id,
                record: Record::Install { base, stage: snapshot_id, digest },
            } => {
                let Some(generation) = self.shared.sealed_generation(snapshot_id) else {
                    let failure = StorageFailure::Refused(NOT_SEALED_ERROR.into());
                    return self.shared.push_completion(StorageCompletion::Failed(failure));
                };
                // Adopt the snapshot, so that checkpoints after the snapshot's log position update
                // the snapshot instead of the old state.
                let _ = self.state_jobs.send(StateJob::AdoptSnapshot(snapshot_id));
                let record = Record::Install { base, stage: generation, digest };
                self.journal_jobs.send(JournalJob::Persist { id, record, bytes }).is_ok()
            }
            StorageCommand::Persist { id, record } => {
                self.journal_jobs.send(JournalJob::Persist { id, record, bytes }).is_ok()
            }
            StorageCommand::KeepLog(retention) => {
                self.journal_jobs.send(JournalJob::SetRetention(retention)).is_ok()
            }
            StorageCommand::ReadLog { conn, after, upto, max_bytes } => {
                self.log_reads.send((conn, LogReadRequest { after, upto, max_bytes })).is_ok()
            }
            StorageCommand::StageOpen(snapshot_id) => {
                self.state_jobs.send(StateJob::BeginSnapshot(snapshot_id)).is_ok()
            }
            StorageCommand::Stage { stage: snapshot_id, items } => {
                self.state_jobs.send(StateJob::WriteSnapshotPart(snapshot_id, items, bytes)).is_ok()
            }
            StorageCommand::Seal { stage: snapshot_id, at, digest } => {
                self.state_jobs.send(StateJob::SealSnapshot { snapshot_id, at, digest }).is_ok()
            }
            StorageCommand::StageDrop(snapshot_id) => {
                self.state_jobs.send(StateJob::DiscardSnapshot(snapshot_id)).is_ok()
            }
            StorageCommand::CheckpointPart { at, changes } => {
                self.shared.checkpoint_part_bytes.fetch_add(bytes, Ordering::Relaxed);
                self.state_jobs.send(StateJob::CheckpointPart(at, changes, bytes)).is_ok()
            }
            StorageCommand::Checkpoint(checkpoint) => {
                self.state_jobs.send(StateJob::Checkpoint(checkpoint, bytes)).is_ok()
            }
        };
    }
}

impl StorageShared {
    fn lock_completions(&self) -> std::sync::MutexGuard<'_, Vec<StorageCompletion>> {
        // Ignore a poisoned lock: a panic cannot leave this list half-changed.
        self.completions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn push_completion(&self, completion: StorageCompletion) {
        self.lock_completions().push(completion);
        (self.notify)();
    }

    fn set_wanted_snapshot(&self, snapshot_id: u64) {
        self.wanted_snapshot.store(snapshot_id, Ordering::Relaxed);
    }

    pub(super) fn wants_snapshot(&self, snapshot_id: u64) -> bool {
        self.wanted_snapshot.load(Ordering::Relaxed) == snapshot_id
    }

    /// Runs `work`, which writes a part of snapshot `snapshot_id`. If the snapshot is discarded
    /// while `work` runs, `work` fails instead of waiting for disk space, and this function returns
    /// `None`.
    pub(super) fn write_snapshot<T>(
        &self,
        snapshot_id: u64,
        work: impl FnOnce() -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        let failures_before = sled_fsync::failed_flush_count();
        self.writing_snapshot.store(snapshot_id, Ordering::Relaxed);
        let result = work();
        self.writing_snapshot.store(NO_SNAPSHOT, Ordering::Relaxed);
        match result {
            // Ignore errors about a discarded snapshot, unless a flush has failed. A failed flush
            // may have lost data of the current state, too.
            Err(_)
                if !self.wants_snapshot(snapshot_id)
                    && sled_fsync::failed_flush_count() == failures_before =>
            {
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// True if the state thread is writing a snapshot that was discarded.
    fn is_writing_discarded_snapshot(&self) -> bool {
        let writing_snapshot = self.writing_snapshot.load(Ordering::Relaxed);
        writing_snapshot != NO_SNAPSHOT && !self.wants_snapshot(writing_snapshot)
    }

    pub(super) fn lock_sealed_snapshot(&self) -> std::sync::MutexGuard<'_, Option<(u64, u64)>> {
        self.sealed_snapshot.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn sealed_generation(&self, snapshot_id: u64) -> Option<u64> {
        self.lock_sealed_snapshot()
            .filter(|(it, _)| *it == snapshot_id)
            .map(|(_, generation)| generation)
    }

    pub(super) fn on_stored(&self, bytes: usize) {
        self.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Like [`Self::on_stored`], for a part of a checkpoint.
    pub(super) fn on_checkpoint_part_stored(&self, bytes: usize) {
        self.on_stored(bytes);
        let previous_bytes = self.checkpoint_part_bytes.fetch_sub(bytes, Ordering::Relaxed);
        if previous_bytes > CHECKPOINT_BACKLOG_BYTES
            && previous_bytes - bytes <= CHECKPOINT_BACKLOG_BYTES
        {
            (self.notify)();
        }
    }
}

/// Starts a thread. If `run` fails or panics, reports [`StorageCompletion::Failed`].
fn spawn_worker(
    name: &'static str,
    shared: Arc<StorageShared>,
    run: impl FnOnce() -> Result<(), StorageFailure> + Send + 'static,
) -> std::io::Result<JoinHandle<()>> {
    thread::Builder::new().name(name.into()).spawn(move || {
        let retry_shared = Arc::clone(&shared);
        // Only the state thread reports progress while it waits for space. If the journal thread
        // waits, the core should treat the disk as hung.
        let should_retry = move || {
            if name == "state" {
                retry_shared.push_completion(StorageCompletion::Progress(0));
            }
            name != "state" || !retry_shared.is_writing_discarded_snapshot()
        };
        let reserve_use = if name == "state" { ReserveUse::State } else { ReserveUse::Journal };
        let scope = RetryScope::new(
            &shared.dir,
            reserve_use,
            Arc::clone(&shared.is_stopping),
            should_retry,
        );
        let result = scope.run(|| catch_unwind(AssertUnwindSafe(run)));
        if retry::was_stopped_by_shutdown() {
            log::warn!("stopped the {name} thread while the disk was full: the rest is not stored");
            return;
        }
        let panicked = || StorageFailure::Refused("the storage thread panicked".into());
        let failure = match result.unwrap_or_else(|_| Err(panicked())) {
            Ok(()) => return,
            Err(StorageFailure::Refused(reason)) => {
                StorageFailure::Refused(format!("{name}: {reason}"))
            }
            Err(other) => other,
        };
        shared.push_completion(StorageCompletion::Failed(failure));
    })
}

/// Size of a command's data in bytes. [`StorageHandle::queued_bytes`] includes it until the command
/// is done.
fn command_bytes(command: &StorageCommand) -> usize {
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
