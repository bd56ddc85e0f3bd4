//! The application's state in tables. It lags behind the journal.
//!
//! Each generation of the state has its own directory, `state-<generation>`. A received snapshot is
//! written into a new generation, while the old one stays in use. The journal's `Install` record
//! decides which generation is current. All others can be deleted.
//!
//! A generation consists of tables and a manifest. A checkpoint writes the changes since the
//! previous checkpoint into new tables and flushes them. Then it adds these tables to the
//! manifest. Only this atomic write makes the changes a part of
//! the state.

mod compacting;

use super::compaction::{self, CHECKPOINT_BYTES_PER_STEP, Compaction};
use super::flush_size::FlushPacer;
use super::items::StateIter;
use super::key_store::{KeyStore, StorageEngine};
use super::manifest::{KEYS_DIR, Manifest, StateMeta, generation_name};
use super::merge_iter::MergeIter;
use super::schedule::CompactionSchedule;
use super::sled_manifest::ManifestStore;
use super::table::{TableFormat, TableMeta, TableWriter, is_large, remove_tables_except};
use crate::storage::compression::compress;
use crate::storage::dir::files::sync_dir;
use crate::storage::dir::free_space::{FreeSpace, query_free_space};
use crate::storage::dir::io_error::{is_disk_full, with_path};
use crate::storage::dir::retry::{retry_on_disk_full, retry_on_fd_limit};
use crate::storage::error::{Corruption, OpenError, StorageFailure};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io, mem};
use zabkeeper_core::types::{Payload, Txid};
use zabkeeper_core::zab::{Checkpoint, ItemChange, SnapshotItem};

/// One generation of the stored state. It must not be used after an error.
pub(crate) struct StateStore {
    dir: PathBuf,
    name: String,
    manifest_store: ManifestStore,
    pacer: FlushPacer,
    manifest: Manifest,
    /// Number of tables that form the base (see the `compaction` module). The manifest lists these
    /// tables first.
    base_table_count: usize,
    next_table_number: u64,
    compaction: Option<Compaction>,
    schedule: CompactionSchedule,
    /// The configured number of bytes that should be free on the file system.
    min_free_bytes: u64,
    /// The format of the tables for new values.
    format: TableFormat,

    /// The tables of a store that has no manifest yet.
    new_tables: TableSeries,
    partial_checkpoint: Option<PartialCheckpoint>,
    /// Size in bytes of the tables that the last checkpoint added.
    last_checkpoint_bytes: u64,
    /// Size of the elements written since the last report of progress.
    unreported_bytes: u64,
}

/// A checkpoint that arrives in parts.
struct PartialCheckpoint {
    /// The last log entry that the checkpoint contains.
    last_txid: Txid,
    tables: TableSeries,
}

/// A series of tables that is being written. Each table is sorted, so unsorted elements need
/// several tables. A new base is also split into parts, so that a later compaction needs little
/// space.
#[derive(Default)]
struct TableSeries {
    finished: Vec<TableMeta>,
    current: Option<OpenTable>,
}

struct OpenTable {
    writer: TableWriter,
    last_key: Payload,
}

impl StateStore {
    /// Begins an empty store in the generation's directory, which has no tables.
    pub(crate) fn begin(
        parent: &Path,
        generation: u64,
        pacer: FlushPacer,
    ) -> Result<Self, OpenError> {
        let name = generation_name(generation);
        let dir = parent.join(&name);
        let manifest_store = ManifestStore::open_or_create(&dir, &name)?;
        let manifest = Manifest { meta: StateMeta::empty(generation), tables: Vec::new() };
        Ok(Self::new(dir, name, manifest_store, pacer, manifest, 0))
    }

    /// Opens the tables that `manifest` lists.
    pub(super) fn load(
        parent: &Path,
        generation: u64,
        manifest_store: ManifestStore,
        manifest: &[u8],
        pacer: FlushPacer,
    ) -> Result<Self, OpenError> {
        let name = generation_name(generation);
        let dir = parent.join(&name);
        let manifest = Manifest::decode(manifest, &dir, &name)?;
        if manifest.meta.generation != generation {
            let description =
                format!("this is generation {}, moved here", manifest.meta.generation);
            return Err(Corruption::new(description, name).into());
        }
        let base_len = compaction::count_base_tables(&dir, &manifest.tables)?;
        let mut store = Self::new(dir, name, manifest_store, pacer, manifest, base_len);
        // Open all tables to detect missing files.
        store.items()?;
        store.manifest_store.make_durable()?;
        Ok(store)
    }

    fn new(
        dir: PathBuf,
        name: String,
        manifest_store: ManifestStore,
        pacer: FlushPacer,
        manifest: Manifest,
        base_len: usize,
    ) -> Self {
        let next_table_number =
            manifest.tables.iter().map(|table| table.number).max().unwrap_or(0) + 1;
        Self {
            dir,
            name,
            manifest_store,
            pacer,
            manifest,
            base_table_count: base_len,
            next_table_number,
            compaction: None,
            schedule: CompactionSchedule::default(),
            min_free_bytes: 0,
            format: TableFormat::Plain,
            new_tables: TableSeries::default(),
            partial_checkpoint: None,
            last_checkpoint_bytes: 0,
            unreported_bytes: 0,
        }
    }

    /// Writes elements to the tables in `series`. The keys must be in strictly ascending order.
    /// Begins a new table if the first key does not follow the last key of the current table.
    fn write_elements<'a>(
        &mut self,
        series: &mut TableSeries,
        elements: impl IntoIterator<Item = (&'a Payload, Option<&'a Payload>)>,
    ) -> Result<(), StorageFailure> {
        // The first tables of a state become its base, which is split into parts.
        let is_base = self.manifest.tables.is_empty();
        let mut elements = elements.into_iter().peekable();
        while let Some((first_key, _)) = elements.peek().copied() {
            if series.current.as_ref().is_some_and(|table| table.last_key >= *first_key) {
                self.finish_table(series)?;
            }
            let mut writer = match series.current.take() {
                Some(table) => table.writer,
                None => self.begin_table()?,
            };
            let preceding_bytes = series.finished.iter().map(|table| table.file_bytes).sum();
            let max_bytes =
                if is_base { compaction::next_part_bytes(preceding_bytes) } else { u64::MAX };
            let mut last_key = first_key;
            while writer.file_bytes() < max_bytes
                && let Some((key, value)) = elements.next()
            {
                let record = (key.as_slice(), value.map(Payload::as_slice));
                let compressed = record
                    .1
                    .filter(|_| writer.format() == TableFormat::Compressed)
                    .and_then(compress);
                if let Some(value) = &compressed {
                    if writer.push_compressed(key, value) {
                        self.retry_with_compaction(|| writer.write())?;
                    }
                } else if is_large(record) {
                    self.retry_with_compaction(|| writer.write_large(record))?;
                } else if writer.push(record) {
                    self.retry_with_compaction(|| writer.write())?;
                }
                last_key = key;
                let bytes = key.len() + value.map_or(0, |value| value.len());
                self.on_element_written(
                    bytes,
                    compressed.map_or(bytes, |it| key.len() + it.len()),
                )?;
            }
            let is_full = writer.file_bytes() >= max_bytes;
            series.current = Some(OpenTable { writer, last_key: last_key.clone() });
            if is_full {
                self.finish_table(series)?;
            }
        }
        Ok(())
    }

    /// Alternates between a checkpoint and the running compaction. Flow control admits writes as
    /// the checkpoint advances, so it must advance steadily. It counts the original `bytes`, as the
    /// log does, whereas the compaction counts `stored_bytes`, as its input does.
    fn on_element_written(
        &mut self,
        bytes: usize,
        stored_bytes: usize,
    ) -> Result<(), StorageFailure> {
        self.unreported_bytes += bytes as u64;
        if let Some(compaction) = &mut self.compaction {
            compaction.on_checkpoint_progress(stored_bytes as u64);
        }
        while self.unreported_bytes >= CHECKPOINT_BYTES_PER_STEP {
            self.unreported_bytes -= CHECKPOINT_BYTES_PER_STEP;
            self.pacer.report_progress(CHECKPOINT_BYTES_PER_STEP);
            if self.compaction.as_ref().is_some_and(|it| it.is_behind(self.last_checkpoint_bytes)) {
                self.try_compaction_step()?;
                // If the disk is full, this checkpoint may need a full compaction at once.
                self.schedule.retry_at = None;
            }
        }
        Ok(())
    }

    fn begin_table(&mut self) -> Result<TableWriter, StorageFailure> {
        let number = self.next_table_number;
        self.next_table_number += 1;
        let dir = self.dir.clone();
        // `on_element_written` reports the bytes, because a flush can take seconds' worth of them.
        let pacer = self.pacer.for_background();
        let format = self.format;
        self.retry_with_compaction(|| TableWriter::create(&dir, number, format, &pacer))
    }

    fn finish_table(&mut self, series: &mut TableSeries) -> Result<(), StorageFailure> {
        if let Some(OpenTable { mut writer, .. }) = series.current.take() {
            self.retry_with_compaction(|| writer.write())?;
            series.finished.push(writer.finish().map_err(|error| self.io_failure(error))?);
        }
        Ok(())
    }

    /// Runs `write`. If the disk is full, merges all tables to remove old values, and then repeats
    /// `write` until there is enough space.
    fn retry_with_compaction<T>(
        &mut self,
        mut write: impl FnMut() -> io::Result<T>,
    ) -> Result<T, StorageFailure> {
        let mut result = write();
        if result.as_ref().is_err_and(is_disk_full) {
            // The write may belong to a checkpoint that removes elements. These removals are in
            // none of the merged tables yet, so another compaction is necessary later.
            let before = self.schedule;
            self.compact_all()?;
            self.schedule.has_deletions |= before.has_deletions;
            self.schedule.is_stuck &= before.is_stuck;
            result = retry_on_disk_full(write);
        }
        result.map_err(|error| self.io_failure(error))
    }

    /// Finishes a series of tables and returns them. Their contents are durable. Their names become
    /// durable with the next flush of the directory.
    fn finish_table_series(
        &mut self,
        mut series: TableSeries,
    ) -> Result<Vec<TableMeta>, StorageFailure> {
        self.finish_table(&mut series)?;
        Ok(series.finished)
    }

    fn free_space(&self) -> Option<FreeSpace> {
        query_free_space(&self.dir).ok().flatten()
    }

    /// Replaces the manifest. All tables in the new manifest must be durable, unless the
    /// generation is not in use yet.
    fn write_manifest(&mut self, manifest: Manifest) -> Result<(), StorageFailure> {
        self.manifest_store.write(&manifest.encode())?;
        self.pacer.report_progress(0);
        self.manifest = manifest;
        Ok(())
    }

    fn io_failure(&self, error: io::Error) -> StorageFailure {
        StorageFailure::from_io(with_path(&self.dir)(error))
    }
}

#[cfg(test)]
impl StateStore {
    pub(crate) fn open(
        parent: &Path,
        generation: u64,
        pacer: FlushPacer,
    ) -> Result<Self, OpenError> {
        let (manifest_store, manifest) = ManifestStore::open(parent, generation)?;
        Self::load(parent, generation, manifest_store, &manifest, pacer)
    }
}

impl KeyStore for StateStore {
    fn engine(&self) -> StorageEngine {
        StorageEngine::Tables
    }

    fn meta(&self) -> StateMeta {
        self.manifest.meta
    }

    fn pacer(&self) -> &FlushPacer {
        &self.pacer
    }

    fn configure(&mut self, pacer: FlushPacer, min_free_bytes: u64) {
        (self.pacer, self.min_free_bytes) = (pacer, min_free_bytes);
    }

    fn allow_compression(&mut self) {
        self.format = TableFormat::Compressed;
    }

    fn items(&self) -> Result<StateIter, OpenError> {
        Ok(StateIter::new(MergeIter::open(&self.dir, &self.manifest.tables)?))
    }

    fn write_items(&mut self, items: &[SnapshotItem]) -> Result<(), StorageFailure> {
        let mut series = mem::take(&mut self.new_tables);
        self.write_elements(&mut series, items.iter().map(|item| (&item.key, Some(&item.value))))?;
        self.new_tables = series;
        Ok(())
    }

    fn finish_items(&mut self, meta: StateMeta) -> Result<(), StorageFailure> {
        let series = mem::take(&mut self.new_tables);
        let tables = self.finish_table_series(series)?;
        self.base_table_count = tables.len();
        self.manifest = Manifest { meta, tables };
        sync_dir(&self.dir).map_err(|error| self.io_failure(error))
    }

    fn publish(&mut self) -> Result<(), StorageFailure> {
        self.manifest_store.publish(&self.manifest.encode())?;
        self.pacer.report_progress(0);
        Ok(())
    }

    fn checkpoint_part(&mut self, at: Txid, changes: &[ItemChange]) -> Result<(), StorageFailure> {
        let begin = || PartialCheckpoint { last_txid: at, tables: TableSeries::default() };
        let PartialCheckpoint { last_txid: pending_at, tables: mut series } =
            self.partial_checkpoint.take().unwrap_or_else(begin);
        if pending_at != at {
            let reason = format!("{}: a checkpoint at {at} amid one at {pending_at}", self.name);
            return Err(StorageFailure::Refused(reason));
        }
        if changes.iter().any(|change| change.value.is_none()) {
            self.schedule.on_deletions();
        }
        let elements = changes.iter().map(|change| (&change.key, change.value.as_ref()));
        if changes.is_sorted_by(|a, b| a.key < b.key) {
            self.write_elements(&mut series, elements)?;
        } else {
            // If a key occurs twice, the last change to it applies.
            let sorted: BTreeMap<_, _> = elements.collect();
            self.write_elements(&mut series, sorted)?;
        }
        self.partial_checkpoint = Some(PartialCheckpoint { last_txid: at, tables: series });
        Ok(())
    }

    fn checkpoint(&mut self, checkpoint: &Checkpoint) -> Result<(), StorageFailure> {
        let meta = StateMeta {
            generation: self.manifest.meta.generation,
            applied: checkpoint.at,
            digest: checkpoint.digest,
        };
        self.checkpoint_part(checkpoint.at.txid, &checkpoint.changes)?;
        let series =
            self.partial_checkpoint.take().map(|partial| partial.tables).unwrap_or_default();
        let new_tables = self.finish_table_series(series)?;
        self.pacer.report_progress(mem::take(&mut self.unreported_bytes));
        if !new_tables.is_empty() {
            sync_dir(&self.dir).map_err(|error| self.io_failure(error))?;
        }
        self.last_checkpoint_bytes = new_tables.iter().map(|table| table.file_bytes).sum();
        if self.manifest.tables.is_empty() {
            // The new tables are not in the manifest yet, so corruption in them does not prevent
            // the next start.
            self.base_table_count = compaction::count_base_tables(&self.dir, &new_tables)
                .map_err(|error| StorageFailure::Refused(error.to_string()))?;
        }
        let tables = [self.manifest.tables.as_slice(), &new_tables].concat();
        self.write_manifest(Manifest { meta, tables })
    }

    fn remove_orphans(&self) -> Result<(), OpenError> {
        let keys_dir = self.dir.join(KEYS_DIR);
        if keys_dir.exists() {
            fs::remove_dir_all(&keys_dir).map_err(OpenError::io("remove", &keys_dir))?;
        }
        remove_tables_except(&self.dir, &self.manifest.tables)
    }

    fn destroy(self: Box<Self>) -> io::Result<()> {
        let dir = self.dir.clone();
        drop(self);
        retry_on_fd_limit(|| fs::remove_dir_all(&dir))
    }

    /// Runs the next step of a compaction if there are too many tables. Returns true if another
    /// step should follow. Does nothing between the parts of a checkpoint, which takes the steps
    /// itself.
    fn compact_step(&mut self) -> Result<bool, StorageFailure> {
        if self.partial_checkpoint.is_some() || self.schedule.must_wait(self.manifest.tables.len())
        {
            return Ok(false);
        }
        self.schedule.retry_at = None;
        self.try_compaction_step()
    }

    /// Time until a failed compaction is retried. `None` if the last compaction did not fail, or if
    /// a checkpoint is arriving in parts.
    fn compaction_retry_delay(&self) -> Option<Duration> {
        if self.partial_checkpoint.is_some() {
            return None;
        }
        self.schedule.retry_at.map(|at| at.saturating_duration_since(Instant::now()))
    }

    /// True if free space is so scarce that tables must be merged before the next checkpoint.
    fn needs_compaction_before_write(&self) -> bool {
        self.free_space().is_some_and(FreeSpace::needs_compaction_before_write)
    }

    /// If the file system has too little space for a second copy of the state, merges all tables,
    /// provided that this can free space.
    fn reclaim_space_for_snapshot(&mut self) -> Result<(), StorageFailure> {
        let bytes: u64 = self.manifest.tables.iter().map(|table| table.file_bytes).sum();
        match self.free_space() {
            Some(space)
                if (self.compaction.is_some()
                    || self.base_table_count < self.manifest.tables.len())
                    && space.free_bytes < bytes + self.min_free_bytes =>
            {
                self.compact_all()
            }
            _ => Ok(()),
        }
    }
}
