//! Reads the tree nodes that have changed since the previous checkpoint. They are read in parts,
//! while the tree continues to change.
//!
//! When the checkpoint begins, the list of changed keys is fixed. If one of these keys changes
//! again before it is read, its old version is kept for the checkpoint.
//!
//! The list may contain millions of keys, so it is never sorted as a whole. Keys are sorted in runs
//! of limited length when they are added, and the runs are merged while the keys are read.

use super::elements::name;
use super::key::Key;
use super::node::Node;
use super::nodes::Nodes;
use super::stat::Stat;
use crate::words::Revision;
use crate::zab::Change;
use alloc::collections::{BTreeMap, BinaryHeap};
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::mem;

/// Number of keys in a sorted run.
const RUN: usize = 16 << 10;

/// Keys of changed tree nodes.
#[derive(Clone, Debug, Default)]
pub(super) struct Touched {
    /// Complete runs. Each is sorted in descending order, and has no duplicates.
    runs: Vec<Vec<Key>>,
    /// Keys that were added last, and are not sorted yet.
    tail: Vec<Key>,
}

/// Changes that are being read for a checkpoint.
#[derive(Clone, Debug)]
pub(super) struct Taking {
    /// Unread keys of each run, in descending order. The smallest unread key of each run is
    /// missing, because it is in `heads`.
    runs: Vec<Vec<Key>>,
    /// Smallest unread key of each run, with the index of the run.
    heads: BinaryHeap<Reverse<(Key, usize)>>,
    /// The last key that was read.
    cursor: Option<Key>,
    /// The checkpoint contains the tree nodes whose last change came after the first of these
    /// revisions, but not after the second.
    span: (Revision, Revision),
    /// Old versions of tree nodes that changed after the checkpoint began, but before it read them.
    kept: BTreeMap<Key, Node>,
}

impl Touched {
    /// Adds a key. Duplicates are allowed.
    pub(super) fn push(&mut self, key: Key) {
        self.tail.push(key);
        if self.tail.len() >= RUN {
            self.end_run();
        }
    }

    fn end_run(&mut self) {
        let mut run = mem::take(&mut self.tail);
        run.sort_unstable_by(|a, b| b.cmp(a));
        run.dedup();
        run.shrink_to_fit();
        self.runs.push(run);
    }

    /// All keys, possibly with duplicates.
    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.runs.iter().flatten().chain(&self.tail)
    }
}

impl Taking {
    /// Begins to read the changes after the revision `from`, up to `to`.
    pub(super) fn new(mut touched: Touched, from: Revision, to: Revision) -> Self {
        touched.end_run();
        let mut taking = Self {
            runs: touched.runs,
            heads: BinaryHeap::new(),
            cursor: None,
            span: (from, to),
            kept: BTreeMap::new(),
        };
        for run in 0..taking.runs.len() {
            taking.advance(run);
        }
        taking
    }

    /// True if the checkpoint needs the current version of a tree node that is about to change.
    /// `before` is `None` if the node does not exist yet.
    ///
    /// This function is called for every change while a checkpoint is read, so it must be fast.
    pub(super) fn wants(&self, key: &Key, before: Option<&Stat>) -> bool {
        let in_span = |touched: Revision| self.span.0 < touched && touched <= self.span.1;
        self.cursor.as_ref().is_none_or(|cursor| key > cursor)
            && before.is_some_and(|before| in_span(before.touched()))
    }

    /// Keeps the old version of a changed tree node that the checkpoint [wants](Taking::wants).
    pub(super) fn keep(&mut self, key: &Key, old: Option<Node>) {
        self.kept.extend(old.map(|old| (key.clone(), old)));
    }

    /// Reads up to `max` of the next changes, in the order of their keys. If `max` is 0, it counts
    /// as 1. Returns true if these are the last changes.
    pub(super) fn read(&mut self, nodes: &Nodes, max: usize) -> (Vec<Change>, bool) {
        let end = self.span.1;
        let (mut changes, mut scratch) = (Vec::new(), Vec::new());
        while changes.len() < max.max(1)
            && let Some(key) = self.next()
        {
            let kept = self.kept.remove(&key);
            // If a tree node has changed since the checkpoint began, but no old version was kept,
            // the node did not exist when the checkpoint began. The checkpoint then records its
            // deletion.
            let unchanged = || nodes.get(&key).filter(|it| it.stat().touched() <= end);
            let value = kept.as_ref().or_else(unchanged).map(|node| node.encode_with(&mut scratch));
            changes.push(Change { key: name(&key), value });
            self.cursor = Some(key);
        }
        (changes, self.heads.is_empty())
    }

    /// Takes the next key, and skips its duplicates.
    fn next(&mut self) -> Option<Key> {
        let Reverse((key, run)) = self.heads.pop()?;
        self.advance(run);
        while let Some(Reverse((other, run))) = self.heads.peek()
            && *other == key
        {
            let run = *run;
            self.heads.pop();
            self.advance(run);
        }
        Some(key)
    }

    /// Moves the next key of a run to `heads`.
    fn advance(&mut self, run: usize) {
        if let Some(key) = self.runs.get_mut(run).and_then(Vec::pop) {
            self.heads.push(Reverse((key, run)));
        }
    }
}

/// Two checkpoints in progress are equal if they have the same unread changes.
impl PartialEq for Taking {
    fn eq(&self, other: &Self) -> bool {
        let left = |taking: &Self| {
            let heads = taking.heads.iter().map(|Reverse((key, _))| key);
            let mut keys: Vec<Key> = heads.chain(taking.runs.iter().flatten()).cloned().collect();
            keys.sort_unstable();
            keys.dedup();
            keys
        };
        self.kept == other.kept && left(self) == left(other)
    }
}

impl Eq for Taking {}
