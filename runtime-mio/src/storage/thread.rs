//! The storage threads. The event loop submits data to these threads, which report when the data is
//! durable.
//!
//! One thread writes the journal. It writes all waiting records together and flushes them once. A
//! second thread writes the application's state, so that checkpoints and incoming snapshots do not
//! delay the journal. A snapshot is durable before the journal installs it.
//!
//! A third thread creates journal files ahead of time, a fourth reads old log entries for
//! followers, and a fifth watches the free space and the data directory.

use super::cure;
use super::disk::DiskStorage;
use super::error::Failure;
use super::fs::Fs;
use super::journal_worker::{Job, JournalWorker};
use super::lock::Lock;
use super::past::{Reader, Wanted};
use super::patience::{self, Scope};
use super::reserve::{self, Use};
use super::spares::spares;
use super::staging::NEVER_SEALED;
use super::state_worker::{StateJob, run_states};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use zabkeeper_core::words::{ConnId, Digest, Txid, WriteId};
use zabkeeper_core::zab::{Change, Checkpoint, Entry, Item, Keep, Position, Record};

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
    KeepLog(Keep),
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
        items: Vec<Item>,
    },
    /// Make a snapshot durable. Submit the `Install` record of the snapshot only after
    /// [`Completion::Sealed`].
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
        changes: Vec<Change>,
    },
    /// Write the remaining changes of a checkpoint. Then make the checkpoint durable, including all
    /// earlier [`StorageCommand::CheckpointPart`]s.
    Checkpoint(Checkpoint),
}

/// A report from the storage threads.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Completion {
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
    Failed(Failure),
}

/// Stands for "no snapshot" in `Shared::wanted` and `Shared::writing`.
const NO_STAGE: u64 = u64::MAX;

/// Number of waiting bytes of a checkpoint that keep the state thread busy.
const CHECKPOINT_BACKLOG: usize = 128 << 10;

/// Starts the storage threads of a data directory.
pub struct StorageThread;

/// The event loop's handle to the storage threads. If it is dropped, the threads finish the
/// submitted work in the background, unless the disk is full. [`StorageHandle::stop`] waits until
/// they have finished.
pub struct StorageHandle {
    journal: Sender<Job>,
    states: Sender<StateJob>,
    reads: Sender<(ConnId, Wanted)>,
    ending: Ending,
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

/// Dropping this value ends the thread that watches the free space, and makes all other threads
/// stop waiting for disk space.
struct Ending {
    stop: Arc<AtomicBool>,
    _watch: Sender<()>,
}

impl Drop for Ending {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Data that the event loop shares with all storage threads.
pub(super) struct Shared {
    done: Mutex<Vec<Completion>>,
    queued: AtomicUsize,
    /// The share of `queued` that belongs to parts of a checkpoint.
    parts: AtomicUsize,
    /// The id of the snapshot that the core is receiving, or [`NO_STAGE`]. Parts of other snapshots
    /// need not be written.
    wanted: AtomicU64,
    /// The id of the snapshot that the state thread is writing, or [`NO_STAGE`].
    writing: AtomicU64,
    /// True while a job to delete old segments is waiting or running. Prevents a second such job.
    pub(super) giving: AtomicBool,
    /// The id and the generation of the last snapshot that was made durable.
    sealed: Mutex<Option<(u64, u64)>>,
    notify: Box<dyn Fn() + Send + Sync>,
    dir: PathBuf,
    pub(super) stop: Arc<AtomicBool>,
    /// The lock on the data directory. It is released when all threads have ended and the handle is
    /// gone.
    lock: Lock,
}

impl StorageThread {
    /// Starts the threads. They call `notify` whenever there are new reports for
    /// [`StorageHandle::completions`].
    ///
    /// # Errors
    /// Returns an error if the system cannot create a thread.
    pub fn spawn<F: Fs>(
        store: DiskStorage<F>,
        notify: impl Fn() + Send + Sync + 'static,
    ) -> std::io::Result<StorageHandle> {
        let shared = Arc::new(Shared {
            done: Mutex::new(Vec::new()),
            queued: AtomicUsize::new(0),
            parts: AtomicUsize::new(0),
            wanted: AtomicU64::new(NO_STAGE),
            writing: AtomicU64::new(NO_STAGE),
            giving: AtomicBool::new(false),
            sealed: Mutex::new(None),
            notify: Box::new(notify),
            dir: store.space.dir().to_path_buf(),
            stop: Arc::default(),
            lock: store.lock,
        });
        let (watch, watched) = channel();
        let ending = Ending { stop: Arc::clone(&shared.stop), _watch: watch };
        let told = shared.clone();
        store.states.pace().tell(move |bytes| told.complete(Completion::Progress(bytes)));
        let (journal, jobs) = channel();
        let (states, state_jobs) = channel();
        let (spares, maker) = spares(store.journal.fs.clone());
        let mut reader = Reader::new(store.journal.fs.clone(), store.journal.map.clone());
        let (reads, wanted) = channel();
        let worker = JournalWorker::new(store.journal, spares, states.clone(), shared.clone());
        let first = spawn("journal", shared.clone(), move || Ok(worker.run(&jobs)?))?;
        let (state, state_shared) = (store.states, shared.clone());
        let second =
            spawn("state", shared.clone(), move || run_states(state, &state_jobs, &state_shared))?;
        let third = spawn("spares", shared.clone(), move || {
            maker.run();
            Ok(())
        })?;
        let read_shared = shared.clone();
        let fourth = spawn("reader", shared.clone(), move || {
            for (conn, wanted) in wanted {
                let (from, entries) = reader.read(wanted);
                read_shared.complete(Completion::LogRead { conn, from, entries });
            }
            Ok(())
        })?;
        let (space, space_shared, relieved) = (store.space, shared.clone(), journal.clone());
        let fifth = spawn("space", shared.clone(), move || {
            let tell = |short| space_shared.complete(Completion::SpaceShort(short));
            let relieve = |give| {
                if !space_shared.giving.swap(true, Ordering::Relaxed) {
                    // Ignore a failed send. The journal thread has then ended, and has already
                    // reported the reason.
                    let _ = relieved.send(Job::Give(give));
                }
            };
            let is_lost = || space_shared.lock.is_lost(&space_shared.dir);
            if let Err(why) = space.watch(&watched, is_lost, tell, relieve) {
                // Report the failure here, because `spawn` would add the name of the thread to the
                // message.
                space_shared.complete(Completion::Failed(Failure::Refused(why)));
            }
            Ok(())
        })?;
        let threads = vec![first, second, third, fourth, fifth];
        Ok(StorageHandle { journal, states, reads, ending, shared, threads })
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
    pub fn completions(&self) -> Vec<Completion> {
        std::mem::take(&mut *self.shared.done())
    }

    /// Bytes submitted but not yet stored.
    pub fn queued_bytes(&self) -> usize {
        self.shared.queued.load(Ordering::Relaxed)
    }

    /// True if further parts of a checkpoint would only wait in memory. The threads call `notify`
    /// when this ends.
    pub fn has_checkpoint_backlog(&self) -> bool {
        self.shared.parts.load(Ordering::Relaxed) > CHECKPOINT_BACKLOG
    }

    /// Stores all submitted data, closes the directory and ends the threads. If the disk is full,
    /// discards the data that waits for space. Returns the remaining reports, including any
    /// failure.
    pub fn stop(self) -> Vec<Completion> {
        let Self { journal, states, reads, ending, shared, threads } = self;
        drop((journal, states, reads, ending));
        for thread in threads {
            // Ignore a panic of the thread, because it was already reported as a failure.
            let _ = thread.join();
        }
        // Refill the file of reserved disk space for the next start, before another program uses
        // the space.
        if !shared.lock.is_lost(&shared.dir) {
            reserve::refill(&shared.dir);
        }
        std::mem::take(&mut *shared.done())
    }

    /// Like [`Self::submit`], for one command.
    pub(crate) fn submit_one(&self, command: StorageCommand) {
        let bytes = size(&command);
        self.shared.queued.fetch_add(bytes, Ordering::Relaxed);
        match &command {
            StorageCommand::StageOpen(stage) => self.shared.want(*stage),
            StorageCommand::StageDrop(stage) if self.shared.wants(*stage) => {
                self.shared.want(NO_STAGE);
            }
            _ => {}
        }
        // Ignore a failed send. The receiving thread has then ended, and has already reported the
        // reason.
        let _ = match command {
            StorageCommand::Persist { id, record: Record::Install { base, stage, digest } } => {
                let Some(generation) = self.shared.generation_of(stage) else {
                    let failure = Failure::Refused(NEVER_SEALED.into());
                    return self.shared.complete(Completion::Failed(failure));
                };
                // Adopt the snapshot, so that checkpoints after the snapshot's log position update
                // the snapshot instead of the old state.
                let _ = self.states.send(StateJob::Adopt(stage));
                let record = Record::Install { base, stage: generation, digest };
                self.journal.send(Job::Persist { id, record, bytes }).is_ok()
            }
            StorageCommand::Persist { id, record } => {
                self.journal.send(Job::Persist { id, record, bytes }).is_ok()
            }
            StorageCommand::KeepLog(keep) => self.journal.send(Job::Keep(keep)).is_ok(),
            StorageCommand::ReadLog { conn, after, upto, max_bytes } => {
                self.reads.send((conn, Wanted { after, upto, max_bytes })).is_ok()
            }
            StorageCommand::StageOpen(stage) => self.states.send(StateJob::Open(stage)).is_ok(),
            StorageCommand::Stage { stage, items } => {
                self.states.send(StateJob::Add(stage, items, bytes)).is_ok()
            }
            StorageCommand::Seal { stage, at, digest } => {
                self.states.send(StateJob::Seal { stage, at, digest }).is_ok()
            }
            StorageCommand::StageDrop(stage) => self.states.send(StateJob::Drop(stage)).is_ok(),
            StorageCommand::CheckpointPart { at, changes } => {
                self.shared.parts.fetch_add(bytes, Ordering::Relaxed);
                self.states.send(StateJob::CheckpointPart(at, changes, bytes)).is_ok()
            }
            StorageCommand::Checkpoint(checkpoint) => {
                self.states.send(StateJob::Checkpoint(checkpoint, bytes)).is_ok()
            }
        };
    }
}

impl Shared {
    fn done(&self) -> std::sync::MutexGuard<'_, Vec<Completion>> {
        // Ignore a poisoned lock: a panic cannot leave this list half-changed.
        self.done.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn complete(&self, completion: Completion) {
        self.done().push(completion);
        (self.notify)();
    }

    fn want(&self, stage: u64) {
        self.wanted.store(stage, Ordering::Relaxed);
    }

    pub(super) fn wants(&self, stage: u64) -> bool {
        self.wanted.load(Ordering::Relaxed) == stage
    }

    /// Runs `work`, which writes a part of snapshot `stage`. If the snapshot is discarded while
    /// `work` runs, `work` fails instead of waiting for disk space, and this function returns
    /// `None`.
    pub(super) fn write_snapshot<T>(
        &self,
        stage: u64,
        work: impl FnOnce() -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        let failures = cure::failures();
        self.writing.store(stage, Ordering::Relaxed);
        let done = work();
        self.writing.store(NO_STAGE, Ordering::Relaxed);
        match done {
            // Ignore errors about a discarded snapshot, unless a flush has failed. A failed flush
            // may have lost data of the current state, too.
            Err(_) if !self.wants(stage) && cure::failures() == failures => Ok(None),
            done => done.map(Some),
        }
    }

    /// True if the state thread is writing a snapshot that was discarded.
    fn writes_in_vain(&self) -> bool {
        let writing = self.writing.load(Ordering::Relaxed);
        writing != NO_STAGE && !self.wants(writing)
    }

    pub(super) fn sealed(&self) -> std::sync::MutexGuard<'_, Option<(u64, u64)>> {
        self.sealed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn generation_of(&self, stage: u64) -> Option<u64> {
        self.sealed().filter(|(it, _)| *it == stage).map(|(_, generation)| generation)
    }

    pub(super) fn stored(&self, bytes: usize) {
        self.queued.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Like [`Self::stored`], for a part of a checkpoint.
    pub(super) fn stored_part(&self, bytes: usize) {
        self.stored(bytes);
        let before = self.parts.fetch_sub(bytes, Ordering::Relaxed);
        if before > CHECKPOINT_BACKLOG && before - bytes <= CHECKPOINT_BACKLOG {
            (self.notify)();
        }
    }
}

/// Starts a thread. If `run` fails or panics, reports [`Completion::Failed`].
fn spawn(
    name: &'static str,
    shared: Arc<Shared>,
    run: impl FnOnce() -> Result<(), Failure> + Send + 'static,
) -> std::io::Result<JoinHandle<()>> {
    thread::Builder::new().name(name.into()).spawn(move || {
        let told = Arc::clone(&shared);
        // Only the state thread reports progress while it waits for space. If the journal thread
        // waits, the core should treat the disk as hung.
        let waiting = move || {
            if name == "state" {
                told.complete(Completion::Progress(0));
            }
            name != "state" || !told.writes_in_vain()
        };
        let by = if name == "state" { Use::State } else { Use::Journal };
        let scope = Scope::new(&shared.dir, by, Arc::clone(&shared.stop), waiting);
        let ended = scope.run(|| catch_unwind(AssertUnwindSafe(run)));
        if patience::gave_up() {
            log::warn!("stopped the {name} thread while the disk was full: the rest is not stored");
            return;
        }
        let panicked = || Failure::Refused("the storage thread panicked".into());
        let failure = match ended.unwrap_or_else(|_| Err(panicked())) {
            Ok(()) => return,
            Err(Failure::Refused(why)) => Failure::Refused(format!("{name}: {why}")),
            Err(damaged) => damaged,
        };
        shared.complete(Completion::Failed(failure));
    })
}

/// Size of a command's data in bytes. [`StorageHandle::queued_bytes`] includes it until the command
/// is done.
fn size(command: &StorageCommand) -> usize {
    match command {
        StorageCommand::Persist { record: Record::Append { entries, .. }, .. } => {
            entries.iter().map(Entry::size).sum()
        }
        StorageCommand::Stage { items, .. } => {
            items.iter().map(|item| item.key.len() + item.value.len()).sum()
        }
        StorageCommand::CheckpointPart { changes, .. } => size_of_changes(changes),
        StorageCommand::Checkpoint(checkpoint) => size_of_changes(&checkpoint.changes),
        StorageCommand::Persist { .. }
        | StorageCommand::KeepLog(_)
        | StorageCommand::ReadLog { .. }
        | StorageCommand::StageOpen(_)
        | StorageCommand::Seal { .. }
        | StorageCommand::StageDrop(_) => 0,
    }
}

fn size_of_changes(changes: &[Change]) -> usize {
    let size = |change: &Change| change.key.len() + change.value.as_ref().map_or(0, |v| v.len());
    changes.iter().map(size).sum()
}
