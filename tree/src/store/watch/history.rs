//! History of recent changes, from which an interrupted watch can report the changes it missed.
//!
//! Each replica keeps its own history, which is not part of the replicated state. Installing a
//! snapshot clears the history. Checkpoints contain its end, so that it survives a restart.
//!
//! The history has all of the latest changes. [`ColdHistory`] keeps older changes of cold
//! subtrees.

use super::acl_changes::{AclChangeKind, AclChanges};
use super::cold_history::ColdHistory;
use super::history_block::{EffectRef, HistoryBlock};
use super::history_checkpoint::HistoryWriter;
use crate::api::{
    Effect, Key, Path, RevisionChanges, Watch, WatchReport, WatchStatus, common_ancestor,
    total_effect_bytes,
};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;
use zabkeeper_core::replica::LoadError;
use zabkeeper_core::types::{Revision, WallTime};
use zabkeeper_core::zab::ItemChange;

/// Minimum size of the history that a replica keeps, in bytes. Values are included.
pub const HISTORY_BYTES: usize = 4 << 20;

/// Approximate maximum size of the history in a checkpoint, in bytes.
///
/// After a restart, the replica applies the log entries that follow the checkpoint, and adds their
/// changes to the history. So the checkpoint contains only the end of the history, to save disk
/// writes.
const CHECKPOINT_HISTORY_BYTES: usize = 1 << 20;

/// Maximum total size, in bytes, of the changes that a watch can report for one log entry. If the
/// changes are larger, clients must read the current state instead.
pub const MAX_EVENT_BYTES_PER_ENTRY: usize = 2 << 20;

/// Maximum number of changes that a watch can report for one log entry. If there are more, clients
/// must read the current state instead.
pub(crate) const MAX_EVENTS_PER_ENTRY: usize = 10_000;

/// Maximum number of gaps in the history: log entries whose changes were too large to keep. A
/// further gap lets the history begin after the oldest one.
const MAX_GAPS: usize = 100;

/// Approximate maximum number of changes that the replica examines for one response to a watch.
pub(crate) const MAX_CHANGES_SCANNED_PER_RESPONSE: usize = 1 << 10;

/// Approximate maximum size of the changes in one response to a watch, in bytes.
const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// Recent changes, stored in a few large buffers. So adding a change rarely needs an allocation.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    /// Changes that are older than `sealed_blocks`.
    cold: ColdHistory,
    /// Time of the log entry that was applied last.
    pub(crate) last_entry_time: WallTime,
    /// Complete blocks of the history, oldest first.
    sealed_blocks: VecDeque<Arc<HistoryBlock>>,
    /// Total size of the complete blocks in bytes.
    sealed_bytes: usize,
    /// The newest block of the history, to which changes are added.
    open_block: HistoryBlock,
    gaps: Vec<Gap>,
    pub(crate) acl_changes: AclChanges,
    /// Changes that are being written to a checkpoint.
    checkpoint_writer: Option<HistoryWriter>,
    /// Number of history elements in the last checkpoint.
    checkpointed_block_count: u16,
    /// Blocks of the history that were loaded from a checkpoint, each with its index. Empty once
    /// the loading is complete.
    loaded_blocks: Vec<(u16, HistoryBlock)>,
}

/// A log entry whose changes were too large to keep.
#[derive(Clone, Debug)]
struct Gap {
    revision: Revision,
    /// The deepest path whose subtree contains all changes of the entry.
    subtree: Path,
}

/// What a watch does with a past change of a key that it covers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Visibility {
    Reported,
    /// The watch would not have reported it at the time either.
    Omitted,
    /// The watch would have reported it at the time, but may not now.
    Lost,
}

impl History {
    /// Clears the history, which then begins after the revision `revision`.
    pub(crate) fn reset_after(&mut self, revision: Revision) {
        self.sealed_blocks.clear();
        self.gaps.clear();
        self.acl_changes = AclChanges::default();
        self.sealed_bytes = 0;
        self.open_block = HistoryBlock::empty_after(revision);
        self.cold = ColdHistory::empty_after(revision);
    }

    /// Revision after which the history begins.
    pub(crate) const fn start_revision(&self) -> Revision {
        self.cold.start_revision()
    }

    /// Begins to save the newest blocks of the history in a checkpoint, up to about
    /// [`CHECKPOINT_HISTORY_BYTES`]. Leaves out everything before the last gap. A gap is a log
    /// entry whose changes were too large to keep.
    pub(crate) fn begin_checkpoint(&mut self) {
        let open_block = (!self.open_block.is_empty()).then(|| Arc::new(self.open_block.clone()));
        let last_gap = self.gaps.last().map_or(Revision::ZERO, |gap| gap.revision);
        let mut blocks = VecDeque::new();
        let mut bytes = 0;
        for block in open_block.into_iter().chain(self.sealed_blocks.iter().rev().cloned()) {
            if bytes >= CHECKPOINT_HISTORY_BYTES || block.base_revision < last_gap {
                break;
            }
            bytes += block.len();
            blocks.push_front(block);
        }
        self.checkpoint_writer = Some(HistoryWriter::new(blocks, self.checkpointed_block_count));
    }

    #[cfg(feature = "mutants")]
    pub(crate) const fn is_checkpointing(&self) -> bool {
        self.checkpoint_writer.is_some()
    }

    /// Next element for the checkpoint, or `None` after the last one.
    pub(crate) fn next_checkpoint_change(&mut self) -> Option<ItemChange> {
        let checkpoint_writer = self.checkpoint_writer.as_mut()?;
        let change = checkpoint_writer.next_change();
        if change.is_none() {
            self.checkpointed_block_count = checkpoint_writer.written_block_count();
            self.checkpoint_writer = None;
        }
        change
    }

    /// Loads an element of the history from a checkpoint. `name` is the element's name without its
    /// kind.
    pub(crate) fn load_block(&mut self, name: &[u8], value: &[u8]) -> Result<(), LoadError> {
        const ERROR_DESCRIPTION: &str = "a part of the latest changes";
        let index = name.try_into().map_err(|_| LoadError::Malformed(ERROR_DESCRIPTION))?;
        let block =
            HistoryBlock::decode(value).map_err(|error| error.to_load_error(ERROR_DESCRIPTION))?;
        self.loaded_blocks.push((u16::from_be_bytes(index), block));
        Ok(())
    }

    /// Completes the loading of the history. `revision` is the revision of the loaded state.
    pub(crate) fn finish_load(&mut self, revision: Revision) -> Result<(), LoadError> {
        let mut blocks = mem::take(&mut self.loaded_blocks);
        blocks.sort_unstable_by_key(|(index, _)| *index);
        self.checkpointed_block_count =
            blocks.last().map_or(0, |(index, _)| index.saturating_add(1));
        self.reset_after(blocks.first().map_or(revision, |(_, first)| first.base_revision));
        for (_, block) in blocks {
            if block.base_revision != self.open_block.last_revision {
                return Err(LoadError::Inconsistent("some of the latest changes are missing"));
            }
            if !self.open_block.is_empty() {
                self.seal_block();
            }
            self.open_block = block;
        }
        if self.open_block.last_revision > revision {
            return Err(LoadError::Inconsistent("a change is later than the state"));
        }
        Ok(())
    }

    /// Adds the changes that the log entry at this revision made.
    pub(crate) fn add(&mut self, revision: Revision, effects: &[Effect]) {
        if exceeds_event_limits(effects) {
            self.record_gap(revision, common_ancestor(effects));
            return;
        }
        if !self.open_block.has_space_for(effects) {
            self.seal_block();
        }
        self.open_block.add(revision, effects);
    }

    /// Adds the changes of what `world:anyone` may read that the log entry at this revision made.
    pub(crate) fn add_acl_changes(&mut self, revision: Revision, keys: Vec<(Key, AclChangeKind)>) {
        mutant!(HistoryIgnoresLaterAcl => return);
        for (key, kind) in keys {
            self.acl_changes.add(revision, &key, kind);
        }
    }

    /// The deletions of keys that `world:anyone` could not read at one of their changes, in a
    /// history that was just loaded.
    pub(super) fn protected_deletions(&self) -> Vec<(Revision, Key)> {
        let blocks = self.sealed_blocks.iter().map(|block| &**block).chain([&self.open_block]);
        let mut protected = BTreeSet::new();
        let mut deletions = Vec::new();
        for entry in blocks.flat_map(|block| block.iter_after(Revision::ZERO)) {
            for effect in entry.effects {
                if !effect.is_public() {
                    protected.insert(effect.key.clone());
                }
                if effect.is_deletion() && protected.remove(&effect.key) {
                    deletions.push((entry.revision, effect.key));
                }
            }
        }
        deletions
    }

    /// Records that the changes of a log entry were too large to keep. All changed keys are at or
    /// below `subtree`, so watches that cover no key in this subtree can still resume.
    fn record_gap(&mut self, revision: Revision, subtree: Path) {
        if !self.open_block.is_empty() {
            self.seal_block();
        }
        self.open_block.advance_base_revision(revision);
        self.gaps.push(Gap { revision, subtree });
        if self.gaps.len() > MAX_GAPS {
            let oldest = self.gaps.remove(0);
            self.cold.discard_through(oldest.revision);
        }
    }

    /// Completes the newest block of the history, and begins the next one. Retires the oldest
    /// blocks as long as the remaining blocks have at least [`HISTORY_BYTES`].
    fn seal_block(&mut self) {
        self.sealed_bytes += self.open_block.len();
        let mut recycled = None;
        while let Some(oldest) = self
            .sealed_blocks
            .pop_front_if(|oldest| self.sealed_bytes - oldest.len() >= HISTORY_BYTES)
        {
            self.sealed_bytes -= oldest.len();
            self.cold.add(self.last_entry_time, &oldest);
            recycled = Arc::into_inner(oldest);
        }
        let next = self.open_block.seal_and_start_next(recycled);
        self.sealed_blocks.push_back(Arc::new(mem::replace(&mut self.open_block, next)));
    }

    /// Returns the changes that a watch must report to a client that has received all changes up to
    /// `after`. `None` if some of them are lost.
    pub(crate) fn changes_after(
        &self,
        watch: &Watch,
        after: Revision,
        mut visibility: impl FnMut(Revision, &EffectRef<'_>) -> Visibility,
    ) -> Option<WatchReport> {
        let affects_watch = |gap: &Gap| gap.revision > after && watch.overlaps(&gap.subtree);
        if self.cold.may_lack_changes(watch, after) || self.gaps.iter().any(affects_watch) {
            return None;
        }
        let subtree = watch.path.to_key();
        let first = self.sealed_blocks.partition_point(|block| block.last_revision <= after);
        let blocks =
            self.sealed_blocks.range(first..).map(|block| &**block).chain([&self.open_block]);
        let blocks =
            self.cold.blocks_after(after).chain(blocks.filter(|block| block.last_revision > after));
        let mut changes = Vec::new();
        let mut scanned = 0;
        let mut bytes = 0;
        for entry in blocks.flat_map(|block| block.iter_after(after)) {
            scanned += entry.effects.len();
            let mut effects = Vec::new();
            for effect in
                entry.effects.into_iter().filter(|it| watch.scope.covers(&subtree, &it.key))
            {
                match visibility(entry.revision, &effect) {
                    Visibility::Reported => effects.push(effect.into_effect(watch.values)),
                    Visibility::Omitted => {}
                    Visibility::Lost => return None,
                }
            }
            bytes += total_effect_bytes(&effects);
            // If the limit of examined changes is reached, the response contains the last examined
            // revision, even if the watch covers none of its changes. The client can then continue
            // after this revision.
            if !effects.is_empty() || scanned >= MAX_CHANGES_SCANNED_PER_RESPONSE {
                changes.push(RevisionChanges { revision: entry.revision, effects: effects.into() });
            }
            // Check the limits before the iterator decodes the next entry, which may be large.
            let is_last = entry.revision >= self.open_block.last_revision;
            if !is_last
                && (scanned >= MAX_CHANGES_SCANNED_PER_RESPONSE || bytes >= MAX_RESPONSE_BYTES)
            {
                return Some(WatchReport { changes, status: WatchStatus::MustResume });
            }
        }
        Some(WatchReport { changes, status: WatchStatus::Live })
    }
}

/// True if the changes of a log entry are too many or too large for watches to report. Clients must
/// then read the current state instead.
pub fn exceeds_event_limits(effects: &[Effect]) -> bool {
    if let [effect] = effects {
        return effect.value.as_ref().is_some_and(|value| value.len() > MAX_EVENT_BYTES_PER_ENTRY);
    }
    effects.len() > MAX_EVENTS_PER_ENTRY || total_effect_bytes(effects) > MAX_EVENT_BYTES_PER_ENTRY
}
