//! Connects the event loop to the storage threads. Commands are submitted together, once or twice
//! per loop iteration, so that they share a flush.

use super::context::Context;
use crate::metrics::{Counter, Timer};
use crate::storage::{StorageCommand, StorageCompletion, StorageFailure, StorageHandle};
use std::collections::VecDeque;
use zabkeeper_core::types::{Instant, WriteId};
use zabkeeper_core::zab::{Event, Record};

/// Maximum number of parts of a checkpoint that are submitted together.
const MAX_BATCHED_CHECKPOINT_PARTS: usize = 2;

/// The event loop's interface to the disk.
pub(crate) struct DiskQueue {
    storage: StorageHandle,
    pending_commands: Vec<StorageCommand>,
    unflushed_submissions: VecDeque<Submission>,
    last_flush_at: Option<Instant>,
    checkpoint_started_at: Option<Instant>,
}

/// Journal records that were submitted together.
struct Submission {
    last_id: WriteId,
    submitted_at: Instant,
}

impl DiskQueue {
    pub(super) fn new(storage: StorageHandle) -> Self {
        Self {
            storage,
            pending_commands: Vec::new(),
            unflushed_submissions: VecDeque::new(),
            last_flush_at: None,
            checkpoint_started_at: None,
        }
    }

    /// Collects a command for the next [`DiskQueue::submit_pending`].
    pub(super) fn enqueue(&mut self, command: StorageCommand) {
        self.pending_commands.push(command);
    }

    /// True if there are commands to submit.
    pub(super) fn has_pending_commands(&self) -> bool {
        !self.pending_commands.is_empty()
    }

    /// Submits the collected commands to the storage threads.
    pub(super) fn submit_pending(&mut self, cx: &Context) {
        if !self.has_pending_commands() {
            return;
        }
        let mut records = 0;
        let mut entries = 0;
        let mut last_id = None;
        for command in &self.pending_commands {
            if let StorageCommand::CheckpointPart { .. } | StorageCommand::Checkpoint(_) = command {
                self.checkpoint_started_at.get_or_insert(cx.now.at);
            }
            let StorageCommand::Persist { id, record } = command else { continue };
            records += 1;
            last_id = Some(*id);
            if let Record::Append { entries: appended, .. } = record {
                entries += appended.len() as u64;
            }
        }
        if let Some(last_id) = last_id {
            cx.telemetry.metrics().add(Counter::DiskRecords, records);
            cx.telemetry.metrics().add(Counter::DiskEntries, entries);
            self.unflushed_submissions.push_back(Submission { last_id, submitted_at: cx.now.at });
        }
        for command in self.pending_commands.drain(..) {
            self.storage.submit_one(command);
        }
    }

    /// See [`StorageHandle::submit_barrier`].
    pub(super) fn submit_barrier(&mut self, cx: &Context) {
        self.submit_pending(cx);
        self.storage.submit_barrier();
    }

    /// See [`StorageHandle::take_journal_progress`].
    pub(super) fn take_journal_progress(&self) -> bool {
        self.storage.take_journal_progress()
    }

    pub(super) fn slow_flush_millis(&self) -> u64 {
        self.storage.slow_flush_millis()
    }

    /// Number of bytes that were submitted to the storage threads, but are not stored yet.
    pub(super) fn queued_bytes(&self) -> usize {
        self.storage.queued_bytes()
    }

    /// True if further parts of a checkpoint would only wait in memory.
    pub(super) fn has_checkpoint_backlog(&self) -> bool {
        let is_part =
            |command: &&StorageCommand| matches!(command, StorageCommand::CheckpointPart { .. });
        self.storage.has_checkpoint_backlog()
            || self.pending_commands.iter().filter(is_part).count() >= MAX_BATCHED_CHECKPOINT_PARTS
    }

    /// The storage's reports since the last call, as events for the node. A failure of the storage
    /// is returned as an `Err`.
    pub(super) fn take_completions(
        &mut self,
        cx: &Context,
    ) -> impl Iterator<Item = Result<Event, StorageFailure>> + use<> {
        let completions = self.storage.take_completions();
        for completion in &completions {
            match completion {
                StorageCompletion::Persisted(id) => self.on_flushed(cx, *id),
                StorageCompletion::Checkpointed(_) => self.on_checkpointed(cx),
                _ => {}
            }
        }
        completions.into_iter().map(to_event)
    }

    fn on_checkpointed(&mut self, cx: &Context) {
        let metrics = cx.telemetry.metrics();
        metrics.increment(Counter::DiskCheckpoints);
        if let Some(started_at) = self.checkpoint_started_at.take() {
            metrics.record_duration(Timer::DiskCheckpoint, cx.now.at.since(started_at));
        }
    }

    /// Updates the metrics after a flush of the journal up to the record `id`.
    fn on_flushed(&mut self, cx: &Context, id: WriteId) {
        cx.telemetry.metrics().increment(Counter::DiskFlushes);
        if let Some(Submission { submitted_at, .. }) = self.unflushed_submissions.front() {
            // A flush begins when it has a record to write, and the previous flush has ended.
            let started_at = self.last_flush_at.map_or(*submitted_at, |at| at.max(*submitted_at));
            cx.telemetry.metrics().record_duration(Timer::DiskFsync, cx.now.at.since(started_at));
        }
        self.last_flush_at = Some(cx.now.at);
        while let Some(Submission { submitted_at, .. }) =
            self.unflushed_submissions.pop_front_if(|submission| submission.last_id <= id)
        {
            cx.telemetry.metrics().record_duration(Timer::DiskFlush, cx.now.at.since(submitted_at));
        }
    }

    /// Submits the collected commands, and waits until the storage threads have finished their work
    /// and ended. Returns the first failure of the storage, if any.
    pub(super) fn stop(mut self, cx: &Context) -> Option<StorageFailure> {
        self.submit_pending(cx);
        self.storage.stop().into_iter().find_map(|it| to_event(it).err())
    }
}

fn to_event(completion: StorageCompletion) -> Result<Event, StorageFailure> {
    Ok(match completion {
        StorageCompletion::Persisted(id) => Event::Persisted(id),
        StorageCompletion::Checkpointed(at) => Event::Checkpointed(at),
        StorageCompletion::Staged { stage, parts } => Event::Staged { stage, parts },
        StorageCompletion::Sealed(stage) => Event::Sealed(stage),
        StorageCompletion::SpaceShort(is_short) => Event::SpaceShort(is_short),
        StorageCompletion::LogRead { conn, from, entries } => {
            Event::LogRead { conn, from, entries }
        }
        StorageCompletion::Progress(bytes) => Event::StateProgress(bytes),
        StorageCompletion::Failed(failure) => return Err(failure),
    })
}
