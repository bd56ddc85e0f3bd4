//! Reads the tree nodes that have changed since the previous checkpoint. They are read in parts,
//! while the tree continues to change.
//!
//! When the checkpoint begins, the list of changed keys is fixed. If one of these keys changes
//! again before it is read, its old version is kept for the checkpoint.
//!
//! The list may contain millions of keys, so it is never sorted as a whole. Keys are sorted in runs
//! of limited length when they are added, and the runs are merged while the keys are read.

use super::change_encoder::ChangeEncoder;
use crate::api::Key;
use crate::store::tree::metadata::NodeRevisions;
use crate::store::tree::node::Node;
use crate::store::tree::view::ElementView;
use alloc::collections::{BTreeMap, BinaryHeap};
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::{iter, mem};
use zabkeeper_core::types::Revision;
use zabkeeper_core::zab::ItemChange;

/// Number of keys in a sorted run.
const KEYS_PER_SORTED_RUN: usize = 16 << 10;

/// Number of keys whose nodes are fetched together.
const KEYS_PER_BATCH: usize = 64;

/// Size at which a part ends early. A new child changes its parent, so a short log can change many
/// nodes with large values.
const MAX_PART_BYTES: usize = 8 << 20;

/// In `run_heads`, marks a key that was put back after its run had advanced.
const NO_RUN: usize = usize::MAX;

/// Keys of changed tree nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct DirtyKeys {
    /// Complete runs. Each is sorted in descending order, and has no duplicates.
    sorted_runs: Vec<Vec<Key>>,
    /// Keys that were added last, and are not sorted yet.
    unsorted: Vec<Key>,
}

/// Changes that are being read for a checkpoint.
#[derive(Clone, Debug)]
pub(crate) struct CheckpointCursor {
    /// Unread keys of each run, in descending order. The smallest unread key of each run is
    /// missing, because it is in `run_heads`.
    sorted_runs: Vec<Vec<Key>>,
    /// Smallest unread key of each run, with the index of the run.
    run_heads: BinaryHeap<Reverse<(Key, usize)>>,
    /// The last key that was read.
    last_read_key: Option<Key>,
    /// The checkpoint contains the tree nodes whose last change came after `previous_revision`, but
    /// not after `revision`.
    previous_revision: Revision,
    revision: Revision,
    /// Old versions of tree nodes that changed after the checkpoint began, but before it read them.
    old_versions: BTreeMap<Key, Node>,
}

impl DirtyKeys {
    /// Adds a key. Duplicates are allowed.
    pub(crate) fn push(&mut self, key: Key) {
        self.unsorted.push(key);
        if self.unsorted.len() >= KEYS_PER_SORTED_RUN {
            self.seal_run();
        }
    }

    fn seal_run(&mut self) {
        let mut run = mem::take(&mut self.unsorted);
        run.sort_unstable_by(|a, b| b.cmp(a));
        run.dedup();
        run.shrink_to_fit();
        self.sorted_runs.push(run);
    }

    /// All keys, possibly with duplicates.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.sorted_runs.iter().flatten().chain(&self.unsorted)
    }
}

impl CheckpointCursor {
    /// Begins to read the changes after the revision `from`, up to `to`.
    pub(crate) fn new(mut dirty_keys: DirtyKeys, from: Revision, to: Revision) -> Self {
        dirty_keys.seal_run();
        let mut cursor = Self {
            sorted_runs: dirty_keys.sorted_runs,
            run_heads: BinaryHeap::new(),
            last_read_key: None,
            previous_revision: from,
            revision: to,
            old_versions: BTreeMap::new(),
        };
        for run in 0..cursor.sorted_runs.len() {
            cursor.advance_run(run);
        }
        cursor
    }

    /// True if the checkpoint needs the current version of a tree node that is about to change.
    /// `before` is `None` if the node does not exist yet.
    ///
    /// This function is called for every change while a checkpoint is read, so it must be fast.
    pub(crate) fn needs_old_version(&self, key: &Key, before: Option<NodeRevisions>) -> bool {
        let is_in_range = |changed_at: Revision| {
            self.previous_revision < changed_at && changed_at <= self.revision
        };
        self.last_read_key.as_ref().is_none_or(|last_read_key| key > last_read_key)
            && before.is_some_and(|before| is_in_range(before.last_change))
    }

    /// Keeps the old version of a changed tree node for which [`Self::needs_old_version`] is true.
    pub(crate) fn save_old_version(&mut self, key: &Key, old: Node) {
        self.old_versions.insert(key.clone(), old);
    }

    /// Reads up to `max` of the next changes, in the order of their keys. If `max` is 0, it counts
    /// as 1. Returns true if these are the last changes.
    pub(crate) fn read(
        &mut self,
        elements: ElementView<'_>,
        max: usize,
    ) -> (Vec<ItemChange>, bool) {
        let mut encoder = ChangeEncoder::default();
        let mut remaining = max.max(1);
        while remaining > 0 && !self.run_heads.is_empty() {
            let batch_len = remaining.min(KEYS_PER_BATCH);
            let mut keys: Vec<Key> = iter::from_fn(|| self.next_key()).take(batch_len).collect();
            remaining -= keys.len();
            let nodes = self.unchanged_nodes(elements, &keys);
            for (index, (key, unchanged_node)) in keys.iter().zip(nodes).enumerate() {
                // If a tree node has changed since the checkpoint began, but no old version was
                // kept, the node did not exist when the checkpoint began. The checkpoint then
                // records its deletion.
                let old_version = self.old_versions.remove(key);
                encoder.push(key, old_version.as_ref().or(unchanged_node));
                if encoder.completed_bytes() >= MAX_PART_BYTES {
                    let unread = keys.split_off(index + 1);
                    self.run_heads.extend(unread.into_iter().map(|key| Reverse((key, NO_RUN))));
                    remaining = 0;
                    break;
                }
            }
            self.last_read_key = keys.pop();
        }
        (encoder.finish(), self.run_heads.is_empty())
    }

    /// For each key, its node, unless that has changed since the checkpoint began.
    fn unchanged_nodes<'a>(
        &self,
        elements: ElementView<'a>,
        keys: &[Key],
    ) -> Vec<Option<&'a Node>> {
        let mut nodes = elements.get_all(keys);
        for node in &mut nodes {
            *node = node.filter(|it| it.revisions().last_change <= self.revision);
        }
        nodes
    }

    /// Takes the next key, and skips its duplicates.
    fn next_key(&mut self) -> Option<Key> {
        let Reverse((key, run)) = self.run_heads.pop()?;
        self.advance_run(run);
        while let Some(Reverse((other, run))) = self.run_heads.peek()
            && *other == key
        {
            let run = *run;
            self.run_heads.pop();
            self.advance_run(run);
        }
        Some(key)
    }

    /// Moves the next key of a run to `run_heads`.
    fn advance_run(&mut self, run: usize) {
        if let Some(key) = self.sorted_runs.get_mut(run).and_then(Vec::pop) {
            self.run_heads.push(Reverse((key, run)));
        }
    }
}

/// Two checkpoints in progress are equal if they have the same unread changes.
impl PartialEq for CheckpointCursor {
    fn eq(&self, other: &Self) -> bool {
        let unread_keys = |cursor: &Self| {
            let heads = cursor.run_heads.iter().map(|Reverse((key, _))| key);
            let mut keys: Vec<Key> =
                heads.chain(cursor.sorted_runs.iter().flatten()).cloned().collect();
            keys.sort_unstable();
            keys.dedup();
            keys
        };
        self.old_versions == other.old_versions && unread_keys(self) == unread_keys(other)
    }
}

impl Eq for CheckpointCursor {}
