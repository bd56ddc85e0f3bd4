//! Connects the event loop to the storage threads. Commands are submitted together, once or twice
//! per turn, so that they share a flush.

use super::cx::Cx;
use crate::metrics::{Counter, Span};
use crate::storage::{Completion, Failure, StorageCommand, StorageHandle};
use std::collections::VecDeque;
use zabkeeper_core::words::{Instant, WriteId};
use zabkeeper_core::zab::{Event, Record};

/// Maximum number of parts of a checkpoint that are submitted together.
const PARTS: usize = 2;

/// The event loop's interface to the disk.
pub(super) struct Disk {
    storage: StorageHandle,
    to_store: Vec<StorageCommand>,
    /// For each submission that is not flushed yet, the id of its last record and the time at which
    /// it was submitted.
    unflushed: VecDeque<(WriteId, Instant)>,
}

impl Disk {
    pub(super) fn new(storage: StorageHandle) -> Self {
        Self { storage, to_store: Vec::new(), unflushed: VecDeque::new() }
    }

    /// Collects a command for the next [`Disk::hand_over`].
    pub(super) fn store(&mut self, command: StorageCommand) {
        self.to_store.push(command);
    }

    /// True if there are commands to submit.
    pub(super) fn is_busy(&self) -> bool {
        !self.to_store.is_empty()
    }

    /// Submits the collected commands to the storage threads.
    pub(super) fn hand_over(&mut self, cx: &Cx) {
        if !self.is_busy() {
            return;
        }
        let (mut records, mut entries, mut last) = (0, 0, None);
        for command in &self.to_store {
            let StorageCommand::Persist { id, record } = command else { continue };
            records += 1;
            last = Some(*id);
            if let Record::Append { entries: appended, .. } = record {
                entries += appended.len() as u64;
            }
        }
        if let Some(last) = last {
            cx.report.metrics().add(Counter::DiskRecords, records);
            cx.report.metrics().add(Counter::DiskEntries, entries);
            self.unflushed.push_back((last, cx.now.at));
        }
        self.to_store.drain(..).for_each(|command| self.storage.submit_one(command));
    }

    /// Number of bytes that were submitted to the storage threads, but are not stored yet.
    pub(super) fn queued_bytes(&self) -> usize {
        self.storage.queued_bytes()
    }

    /// True if further parts of a checkpoint would only wait in memory.
    pub(super) fn has_checkpoint_backlog(&self) -> bool {
        let is_part = |it: &&StorageCommand| matches!(it, StorageCommand::CheckpointPart { .. });
        self.storage.has_checkpoint_backlog()
            || self.to_store.iter().filter(is_part).count() >= PARTS
    }

    /// The storage's reports since the last call, as events for the node. A failure of the storage
    /// is returned as an `Err`.
    pub(super) fn completed(
        &mut self,
        cx: &Cx,
    ) -> impl Iterator<Item = Result<Event, Failure>> + use<> {
        let completions = self.storage.completions();
        for completion in &completions {
            match completion {
                Completion::Persisted(id) => self.flushed(cx, *id),
                Completion::Checkpointed(_) => cx.report.metrics().tally(Counter::DiskCheckpoints),
                _ => {}
            }
        }
        completions.into_iter().map(event)
    }

    /// Updates the metrics after a flush of the journal up to the record `id`.
    fn flushed(&mut self, cx: &Cx, id: WriteId) {
        cx.report.metrics().tally(Counter::DiskFlushes);
        while let Some((_, since)) = self.unflushed.pop_front_if(|(last, _)| *last <= id) {
            cx.report.metrics().took(Span::DiskFlush, cx.now.at.since(since));
        }
    }

    /// Submits the collected commands, and waits until the storage threads have finished their work
    /// and ended. Returns the first failure of the storage, if any.
    pub(super) fn stop(mut self, cx: &Cx) -> Option<Failure> {
        self.hand_over(cx);
        self.storage.stop().into_iter().find_map(|it| event(it).err())
    }
}

fn event(completion: Completion) -> Result<Event, Failure> {
    Ok(match completion {
        Completion::Persisted(id) => Event::Persisted(id),
        Completion::Checkpointed(at) => Event::Checkpointed(at),
        Completion::Staged { stage, parts } => Event::Staged { stage, parts },
        Completion::Sealed(stage) => Event::Sealed(stage),
        Completion::SpaceShort(short) => Event::SpaceShort(short),
        Completion::LogRead { conn, from, entries } => Event::LogRead { conn, from, entries },
        Completion::Progress(bytes) => Event::StateProgress(bytes),
        Completion::Failed(failure) => return Err(failure),
    })
}
