//! Decides which tables of a generation are merged and when, and puts the results in their place.
//!
//! The new tables replace the old ones through an atomic write of the manifest. Tables that are not
//! in the manifest can be deleted.

use super::StateStore;
use crate::storage::dir::free_space::FreeSpace;
use crate::storage::dir::reserve;
use crate::storage::dir::retry::refill_disk_reserve;
use crate::storage::error::StorageFailure;
use crate::storage::state::compaction::{self, Compaction, CompactionError};
use crate::storage::state::manifest::Manifest;
use crate::storage::state::schedule::COMPACTION_RETRY_DELAY;
use crate::storage::state::table::table_name;
use std::fs;
use std::ops::Range;
use std::time::Instant;

impl StateStore {
    /// Returns true if another step should follow.
    pub(super) fn try_compaction_step(&mut self) -> Result<bool, StorageFailure> {
        match self.advance_compaction() {
            Ok(has_more) => Ok(has_more),
            Err(CompactionError::Retryable(reason)) => {
                self.postpone_compaction(&reason);
                Ok(false)
            }
            Err(CompactionError::Fatal(failure)) => Err(failure),
        }
    }

    fn advance_compaction(&mut self) -> Result<bool, CompactionError> {
        let Some(mut compaction) = self.compaction.take() else {
            self.compaction = self.start_next_compaction()?;
            return Ok(self.compaction.is_some());
        };
        compaction.begin_step(self.manifest.tables.len().saturating_sub(self.base_table_count));
        let is_full_compaction = compaction.is_full_compaction();
        while let Some(edit) = compaction.advance(&mut self.next_table_number)? {
            let is_final = edit.is_final;
            self.apply_edit(edit).map_err(CompactionError::Fatal)?;
            if is_final {
                self.base_table_count =
                    compaction::count_base_tables(&self.dir, &self.manifest.tables)?;
                if is_full_compaction {
                    self.schedule.on_full_compaction_done();
                }
                return Ok(true);
            }
        }
        self.pacer.report_progress(0);
        self.compaction = Some(compaction);
        Ok(true)
    }

    /// Begins the next compaction, if one is due. When space is short, a compaction is due as soon
    /// as there are removed elements.
    fn start_next_compaction(&mut self) -> Result<Option<Compaction>, CompactionError> {
        let tables = &self.manifest.tables;
        let space = self.usable_space();
        let is_short = space.is_some_and(|space| space.is_low(self.min_free_bytes));
        let range = if is_short && self.schedule.has_deletions && tables.len() > 1 {
            Some(0..tables.len())
        } else {
            let free_bytes = space.map_or(u64::MAX, |space| space.free_bytes);
            compaction::pick_tables_to_compact(tables, self.base_table_count, free_bytes)
        };
        let Some(mut range) = range else { return Ok(None) };
        if self.schedule.is_failing
            && range.start == 0
            && let Some(newer) = self.pick_small_newer_tables()
        {
            range = newer;
        }
        let is_full_compaction = range.start == 0;
        let inputs = tables.get(range).unwrap_or_default();
        let compaction =
            Compaction::begin(&self.dir, inputs, is_full_compaction, &self.pacer.for_background())?;
        self.schedule.has_deletions &= !is_full_compaction;
        Ok(Some(compaction))
    }

    /// The free space that the node can use. An incomplete reserve shows that there is none, even
    /// if the file system has space: a disk quota may apply.
    fn usable_space(&self) -> Option<FreeSpace> {
        let space = self.free_space()?;
        let is_incomplete = |data_dir| reserve::is_incomplete(data_dir, space.total_bytes);
        if self.min_free_bytes > 0
            && !self.schedule.is_stuck
            && self.dir.parent().is_some_and(is_incomplete)
        {
            return Some(FreeSpace { free_bytes: 0, ..space });
        }
        Some(space)
    }

    /// Selects as many of the newest tables as fit into one part of a new base, but none from the
    /// current base. Merging them needs no more free space than a full compaction, which writes
    /// one part at a time. `None` if fewer than two tables fit.
    fn pick_small_newer_tables(&self) -> Option<Range<usize>> {
        let tables = &self.manifest.tables;
        let max_bytes =
            compaction::target_part_bytes(tables.iter().map(|table| table.file_bytes).sum());
        let mut bytes = 0;
        let mut count = 0;
        for table in tables.iter().skip(self.base_table_count.max(1)).rev() {
            bytes += table.file_bytes;
            if bytes > max_bytes {
                break;
            }
            count += 1;
        }
        (count > 1).then(|| tables.len() - count..tables.len())
    }

    /// Frees space by merging tables immediately: first the tables that
    /// [`Self::pick_small_newer_tables`] selects, then all tables. If a system call fails, further
    /// merges are postponed.
    pub(super) fn compact_all(&mut self) -> Result<(), StorageFailure> {
        if let Some(newer) = self.pick_small_newer_tables() {
            self.compact_range(newer)?;
        }
        if self.schedule.retry_at.is_none_or(|at| at <= Instant::now()) {
            self.compact_range(0..self.manifest.tables.len())?;
        }
        Ok(())
    }

    fn compact_range(&mut self, range: Range<usize>) -> Result<(), StorageFailure> {
        self.compaction = None;
        if range.len() < 2 {
            return Ok(());
        }
        let is_full_compaction = range.start == 0;
        let compact = || -> Result<(), CompactionError> {
            let pacer = self.pacer.for_background();
            let inputs = self.manifest.tables.get(range);
            self.compaction = Some(Compaction::begin(
                &self.dir,
                inputs.unwrap_or_default(),
                is_full_compaction,
                &pacer,
            )?);
            while self.compaction.is_some() {
                self.advance_compaction()?;
            }
            Ok(())
        };
        match compact() {
            Err(CompactionError::Retryable(reason)) => self.postpone_compaction(&reason),
            Err(CompactionError::Fatal(failure)) => return Err(failure),
            Ok(()) => self.schedule.has_deletions &= !is_full_compaction,
        }
        Ok(())
    }

    /// Adds the new tables of a compaction to the state, and removes the old tables that they
    /// replace.
    fn apply_edit(&mut self, edit: compaction::ManifestEdit) -> Result<(), StorageFailure> {
        if edit.added.is_empty() && edit.removed.is_empty() {
            // The list of tables is unchanged, so skip the write. The store would not flush an
            // unchanged value, and the missing flush would be treated as an error.
            return Ok(());
        }
        let mut tables = self.manifest.tables.clone();
        let insert_index = tables.iter().position(|table| table.number == edit.insert_after_table);
        let Some(insert_index) = insert_index.map(|index| index + 1) else {
            let reason = "a merge of tables that are no part of the state";
            return Err(StorageFailure::Refused(reason.into()));
        };
        tables.splice(insert_index..insert_index, edit.added);
        tables.retain(|table| !edit.removed.contains(table));
        self.write_manifest(Manifest { meta: self.manifest.meta, tables })?;
        for table in edit.removed {
            let path = self.dir.join(table_name(table.number));
            fs::remove_file(path).map_err(|error| self.io_failure(error))?;
        }
        refill_disk_reserve();
        Ok(())
    }

    /// Postpones the next compaction after a failure. New tables that the failed compaction has
    /// already added to the manifest stay in use.
    fn postpone_compaction(&mut self, reason: &str) {
        refill_disk_reserve();

        // Ignore damage here, since the next compaction will find and report it.
        self.base_table_count =
            compaction::count_base_tables(&self.dir, &self.manifest.tables).unwrap_or(0);
        let is_first_failure = !self.schedule.is_failing;
        self.schedule.on_failure();
        if is_first_failure {
            log::warn!(
                "the tables in {} cannot be merged: {reason}. Nothing is lost, and the node tries again \
                 every {} s. Until then, old values stay on the disk: free space there",
                self.dir.display(),
                COMPACTION_RETRY_DELAY.as_secs()
            );
        }
    }
}
