//! Manages the generations of the application's state. A generation is a complete state on disk:
//! either the current state, or a snapshot that is being received.

use super::element::element_digest;
use super::engine::{count_and_digest, create_store};
use super::flush_size::FlushPacer;
use super::key_store::{KeyStore, StorageEngine};
use super::manifest::StateMeta;
use crate::storage::error::StorageFailure;
use crate::storage::heap::trim_heap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zabkeeper_core::types::{Digest, Txid};
use zabkeeper_core::zab::{Checkpoint, ItemChange, Position, SnapshotItem};

/// The stored states of the application: the current state, and a snapshot that is being received
/// or installed. Must not be used after an error.
pub struct Generations {
    dir: PathBuf,
    engine: StorageEngine,
    /// Valid generations, oldest first. There is more than one only while the journal installs a
    /// snapshot.
    live: Vec<Box<dyn KeyStore>>,
    incoming: Option<IncomingSnapshot>,
    /// A snapshot that is durable but not being installed yet.
    sealed: Option<SealedSnapshot>,
    /// The highest generation number ever used.
    last_generation: u64,
    pacer: FlushPacer,
    /// The configured number of bytes that should be free on the file system.
    min_free_bytes: u64,
}

/// A snapshot that is being received. Its errors are plain texts, even for corruption: the next
/// start removes the snapshot, so they must not forbid a restart.
struct IncomingSnapshot {
    snapshot_id: u64,
    store: Box<dyn KeyStore>,
    /// Received elements that are not written yet.
    buffered: Vec<SnapshotItem>,
    buffered_bytes: usize,
    /// Number of parts stored so far.
    part_count: u64,
    element_count: u64,
    digest_sum: Digest,
}

struct SealedSnapshot {
    snapshot_id: u64,
    store: Box<dyn KeyStore>,
}

/// Approximate number of bytes of a snapshot that are sorted in memory at a time. The sender should
/// send sorted elements, but this node does not rely on that.
const SORT_BUFFER_BYTES: usize = 1 << 20;

/// The error for an `Install` record whose snapshot is not durable.
pub(crate) const NOT_SEALED_ERROR: &str = "a snapshot was to be installed that was never sealed";

impl Generations {
    pub(crate) fn new(dir: &Path, mut current: Box<dyn KeyStore>, min_free_bytes: u64) -> Self {
        current.configure(current.pacer().clone(), min_free_bytes);
        Self {
            engine: current.engine(),
            dir: dir.to_path_buf(),
            last_generation: current.meta().generation,
            pacer: current.pacer().clone(),
            live: vec![current],
            min_free_bytes,
            incoming: None,
            sealed: None,
        }
    }

    pub(crate) const fn engine(&self) -> StorageEngine {
        self.engine
    }

    /// The [`FlushPacer`], which determines the size of the flushes of all generations.
    pub(crate) fn pacer(&self) -> &FlushPacer {
        &self.pacer
    }

    /// Lets the stores that exist now compress the values that they write from now on.
    pub(crate) fn allow_compression(&mut self) {
        let incoming = self.incoming.iter_mut().map(|incoming| &mut incoming.store);
        self.live.iter_mut().chain(incoming).for_each(|store| store.allow_compression());
    }

    /// Frees disk space for a snapshot: discards any earlier snapshot that is not being installed,
    /// and merges the tables of the current state if space is short.
    ///
    /// # Errors
    /// After an error, do not use this `Generations` any more.
    pub(crate) fn reclaim_space_for_snapshot(&mut self) -> Result<(), StorageFailure> {
        self.discard_snapshot_if(|_| true);
        self.live.last_mut().map_or(Ok(()), |store| store.reclaim_space_for_snapshot())
    }

    /// Begins to store a snapshot. Discards any earlier snapshot that is not being installed.
    ///
    /// # Errors
    /// After an error, do not use this `Generations` any more.
    pub fn begin_snapshot(&mut self, snapshot_id: u64) -> Result<(), String> {
        self.discard_snapshot_if(|_| true);
        self.last_generation += 1;
        let store =
            create_store(&self.dir, self.last_generation, self.engine, self.pacer.for_snapshot());
        self.incoming = Some(IncomingSnapshot {
            snapshot_id,
            store: store.map_err(|error| error.to_string())?,
            buffered: Vec::new(),
            buffered_bytes: 0,
            part_count: 0,
            element_count: 0,
            digest_sum: Digest::ZERO,
        });
        Ok(())
    }

    /// Stores a part of the snapshot, and returns the number of parts stored so far. Ignores parts
    /// of a discarded snapshot, and returns 0 for them.
    ///
    /// # Errors
    /// After an error, do not use this `Generations` any more.
    pub fn stage_part(&mut self, snapshot_id: u64, items: &[SnapshotItem]) -> Result<u64, String> {
        let Some(incoming) = self.incoming.as_mut().filter(|it| it.snapshot_id == snapshot_id)
        else {
            return Ok(0);
        };
        // Repeated for each part, because a checkpoint may still have been running before.
        self.live.iter_mut().for_each(|store| store.release_cache());
        incoming.add(items)?;
        incoming.part_count += 1;
        Ok(incoming.part_count)
    }

    /// Discards the snapshot, even if it is already durable.
    pub fn discard_snapshot(&mut self, snapshot_id: u64) {
        self.discard_snapshot_if(|it| it == snapshot_id);
    }

    fn discard_snapshot_if(&mut self, matches_id: impl Fn(u64) -> bool) {
        if let Some(incoming) = self.incoming.take_if(|it| matches_id(it.snapshot_id)) {
            remove_generation(incoming.store);
        }
        if let Some(sealed) = self.sealed.take_if(|it| matches_id(it.snapshot_id)) {
            remove_generation(sealed.store);
        }
    }

    /// Makes the received snapshot durable, and reads it back to verify it. The snapshot has no
    /// effect until [`Self::adopt_snapshot`].
    ///
    /// # Errors
    /// Returns an error if the snapshot was never begun, if the data on disk differs from the
    /// received data, or if the disk failed. After an error, do not use this `Generations` any
    /// more.
    pub fn seal_snapshot(
        &mut self,
        snapshot_id: u64,
        at: Position,
        digest: Digest,
    ) -> Result<(), String> {
        self.seal_with_progress(snapshot_id, at, digest, &mut |_| true).map(|_| ())
    }

    /// Like [`Self::seal_snapshot`], but calls `should_continue` regularly with the number of
    /// stored parts. If `should_continue` returns false, discards the snapshot and returns false.
    pub(crate) fn seal_with_progress(
        &mut self,
        snapshot_id: u64,
        at: Position,
        digest: Digest,
        should_continue: &mut dyn FnMut(u64) -> bool,
    ) -> Result<bool, String> {
        let Some(mut incoming) =
            self.incoming.take_if(|incoming| incoming.snapshot_id == snapshot_id)
        else {
            return Err("a snapshot was to be sealed that was never received".into());
        };
        let result = incoming.seal(at, digest, should_continue);
        match result {
            Ok(true) => {
                let mut store = incoming.store;
                store.configure(self.pacer.clone(), self.min_free_bytes);
                self.sealed = Some(SealedSnapshot { snapshot_id, store });
            }
            // Remove the unusable snapshot, because it occupies disk space.
            Ok(false) | Err(_) => remove_generation(incoming.store),
        }
        result
    }

    /// The generation number of snapshot `snapshot_id`, if [`Self::seal_snapshot`] has made it
    /// durable.
    pub(crate) fn sealed_generation(&self, snapshot_id: u64) -> Option<u64> {
        let sealed = self.sealed.as_ref().filter(|it| it.snapshot_id == snapshot_id);
        sealed.map(|sealed| sealed.store.meta().generation)
    }

    /// Turns a durable snapshot into a valid generation. Returns the generation's number for the
    /// journal's `Install` record. The old generation stays until [`Self::remove_older_than`].
    ///
    /// # Errors
    /// Returns an error if the snapshot was not sealed. After an error, do not use this
    /// `Generations` any more.
    pub fn adopt_snapshot(&mut self, snapshot_id: u64) -> Result<u64, String> {
        let Some(SealedSnapshot { store, .. }) =
            self.sealed.take_if(|it| it.snapshot_id == snapshot_id)
        else {
            return Err(NOT_SEALED_ERROR.into());
        };
        let generation = store.meta().generation;
        self.live.push(store);
        Ok(generation)
    }

    /// Removes all generations older than `current`. Call this only after the journal has installed
    /// `current`.
    pub fn remove_older_than(&mut self, current: u64) {
        let first_kept = self.live.iter().position(|store| store.meta().generation >= current);
        self.live.drain(..first_kept.unwrap_or(0)).for_each(remove_generation);
    }

    /// Advances the state to the log position of `checkpoint`, and makes it durable. While a
    /// snapshot is being installed, a checkpoint at a lower position than the snapshot still
    /// updates the old state.
    ///
    /// # Errors
    /// After an error, do not use this `Generations` any more.
    pub fn checkpoint(&mut self, checkpoint: &Checkpoint) -> Result<(), String> {
        self.write_checkpoint(checkpoint).map_err(StorageFailure::into_message)
    }

    /// Like [`Self::checkpoint`], but distinguishes corruption from a failed disk.
    pub(crate) fn write_checkpoint(
        &mut self,
        checkpoint: &Checkpoint,
    ) -> Result<(), StorageFailure> {
        self.store_for_checkpoint(checkpoint.at.txid)?.checkpoint(checkpoint)
    }

    /// Stores some of the changes of the checkpoint at `at`. A large checkpoint consists of several
    /// such parts, followed by [`Self::checkpoint`] with the remaining changes.
    ///
    /// # Errors
    /// After an error, do not use this `Generations` any more.
    pub fn checkpoint_part(&mut self, at: Txid, changes: &[ItemChange]) -> Result<(), String> {
        self.write_checkpoint_part(at, changes).map_err(StorageFailure::into_message)
    }

    /// Like [`Self::checkpoint_part`], but distinguishes corruption from a failed disk.
    pub(crate) fn write_checkpoint_part(
        &mut self,
        at: Txid,
        changes: &[ItemChange],
    ) -> Result<(), StorageFailure> {
        self.store_for_checkpoint(at)?.checkpoint_part(at, changes)
    }

    /// Finds the stored state to which a checkpoint at the log position `at` applies.
    fn store_for_checkpoint(&mut self, at: Txid) -> Result<&mut Box<dyn KeyStore>, StorageFailure> {
        let is_not_ahead = |store: &&mut Box<dyn KeyStore>| store.meta().applied.txid <= at;
        let store = self.live.iter_mut().rev().find(is_not_ahead);
        store.ok_or_else(|| format!("a checkpoint at {at} behind the stored state").into())
    }

    /// Runs the next step of merging tables. Returns true if another step should follow. Does
    /// nothing while a snapshot is being received. A compaction would delay the snapshot, which
    /// will probably replace the tables anyway.
    ///
    /// # Errors
    /// After an error, do not use this `Generations` any more.
    pub fn compact_step(&mut self) -> Result<bool, StorageFailure> {
        if self.has_pending_snapshot() {
            return Ok(false);
        }
        self.live.last_mut().map_or(Ok(false), |store| store.compact_step())
    }

    /// Time until a failed compaction is retried. `None` if the last compaction did not fail, or if
    /// merging is suspended.
    pub(crate) fn compaction_retry_delay(&self) -> Option<Duration> {
        self.live
            .last()
            .filter(|_| !self.has_pending_snapshot())
            .and_then(|store| store.compaction_retry_delay())
    }

    /// True if a snapshot is being received, or is durable but not being installed yet.
    fn has_pending_snapshot(&self) -> bool {
        self.incoming.is_some() || self.sealed.is_some()
    }

    /// True if free space is so scarce that tables must be merged before the next checkpoint.
    pub(crate) fn needs_compaction_before_write(&self) -> bool {
        self.live.last().is_some_and(|store| store.needs_compaction_before_write())
    }
}

impl IncomingSnapshot {
    fn add(&mut self, new_items: &[SnapshotItem]) -> Result<(), String> {
        self.element_count += new_items.len() as u64;
        let digests = new_items.iter().map(|item| element_digest(&item.key, &item.value));
        self.digest_sum = digests.fold(self.digest_sum, Digest::plus);
        self.buffered_bytes +=
            new_items.iter().map(|item| item.key.len() + item.value.len()).sum::<usize>();
        self.buffered.extend_from_slice(new_items);
        if self.buffered_bytes < SORT_BUFFER_BYTES { Ok(()) } else { self.write_buffered() }
    }

    /// Makes the snapshot durable, and reads it back to verify it. Returns false if
    /// `should_continue` returned false.
    fn seal(
        &mut self,
        at: Position,
        digest: Digest,
        should_continue: &mut dyn FnMut(u64) -> bool,
    ) -> Result<bool, String> {
        self.write_buffered()?;
        let generation = self.store.meta().generation;
        let meta = StateMeta { generation, applied: at, digest };
        let finished = self.store.finish_items(meta).and_then(|()| self.store.publish());
        finished.map_err(StorageFailure::into_message)?;
        let part_count = self.part_count;
        let totals = count_and_digest(&*self.store, &mut || should_continue(part_count))
            .map_err(|error| error.to_string())?;
        match totals {
            None => Ok(false),
            Some(totals) if totals == (self.element_count, self.digest_sum) => Ok(true),
            Some(_) => Err("a snapshot reads back otherwise than it was written".into()),
        }
    }

    /// Writes the buffered elements to disk.
    fn write_buffered(&mut self) -> Result<(), String> {
        let mut items = std::mem::take(&mut self.buffered);
        self.buffered_bytes = 0;
        items.sort_by(|a, b| a.key.cmp(&b.key));
        // A table cannot contain duplicate keys. If duplicates are removed here, `Self::seal`
        // fails, because it finds fewer elements than were received.
        items.dedup_by(|a, b| a.key == b.key);
        self.store.write_items(&items).map_err(StorageFailure::into_message)
    }
}

/// Removes an unused generation. If that fails, the remaining files do no harm, and the next start
/// removes them.
fn remove_generation(store: Box<dyn KeyStore>) {
    if let Err(error) = store.destroy() {
        log::warn!("an unused state cannot be removed from the disk: {error}");
    }
    // The store's cache is free now, and so is the state of a snapshot that was abandoned.
    trim_heap();
}
