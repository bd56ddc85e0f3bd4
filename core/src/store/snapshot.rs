//! A frozen state, which is read in parts while the tree changes.
//!
//! A frozen state consists of the current nodes, and of the old versions of nodes that have changed
//! since the state was frozen. So freezing a state copies nothing.

use super::elements::to_item;
use super::key::Key;
use super::node::Node;
use super::nodes::Nodes;
use super::stat::Stat;
use crate::words::Revision;
use crate::zab::Item;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::ops::Bound;

/// Maximum number of keys that a single read of a frozen state skips. Reads skip the keys that were
/// created after the state was frozen.
const SKIPPED: usize = 10_000;

/// A state that is frozen while a snapshot of it is read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Held {
    /// The revision of the frozen state. Nodes that were created later do not belong to it.
    at: Revision,
    /// The last key that was read or skipped.
    cursor: Option<Key>,
    /// Old versions of the nodes that have changed since the state was frozen, and that the
    /// snapshot has not read yet. There is at most one old version of each node, so the old
    /// versions never need more memory than the whole frozen state.
    kept: BTreeMap<Key, Node>,
}

impl Held {
    /// Freezes the state at the revision `at`, which is the current one.
    pub(super) const fn new(at: Revision) -> Self {
        Self { at, cursor: None, kept: BTreeMap::new() }
    }

    /// True if the snapshot needs the current version of a node that is about to change.
    pub(super) fn wants(&self, key: &Key, before: &Stat) -> bool {
        let unread = self.cursor.as_ref().is_none_or(|cursor| key > cursor);
        unread && before.created <= self.at && !self.kept.contains_key(key)
    }

    /// Keeps the old version of a changed node, if the snapshot needs it.
    pub(super) fn keep(&mut self, key: &Key, before: &Stat, old: &Node) {
        if self.wants(key, before) {
            self.kept.insert(key.clone(), old.clone());
        }
    }

    /// Reads the next elements in the order of their keys: about `max_bytes` in total. Returns true
    /// if these are the last elements. If many keys were created after the state was frozen, the
    /// list can be empty although more elements follow.
    pub(super) fn read(&mut self, nodes: &Nodes, max_bytes: usize) -> (Vec<Item>, bool) {
        let mut elements = self.elements(nodes).peekable();
        let mut items = Vec::new();
        let (mut bytes, mut skipped) = (0, 0);
        let mut cursor = None;
        while let Some((key, node)) = elements.next_if(|(_, node)| match node {
            Some(_) => bytes < max_bytes || items.is_empty(),
            None => skipped < SKIPPED,
        }) {
            match node {
                Some(node) => {
                    let item = to_item(key, node);
                    bytes += item.key.len() + item.value.len();
                    items.push(item);
                }
                None => skipped += 1,
            }
            cursor = Some(key);
        }
        let cursor = cursor.cloned();
        let last = elements.peek().is_none();
        drop(elements);
        if let Some(cursor) = cursor {
            while let Some(kept) = self.kept.first_entry()
                && *kept.key() <= cursor
            {
                kept.remove();
            }
            self.cursor = Some(cursor);
        }
        (items, last)
    }

    /// Returns each unread key with its node in the frozen state, or with `None` if the key was
    /// created after the state was frozen.
    fn elements<'a>(
        &'a self,
        nodes: &'a Nodes,
    ) -> impl Iterator<Item = (&'a Key, Option<&'a Node>)> {
        let cursor = self.cursor.as_ref();
        let start = cursor.map_or(Bound::Unbounded, |cursor| Bound::Excluded(cursor.as_bytes()));
        let bounds = (start, Bound::Unbounded);
        let mut present = nodes.range::<[u8], _>(bounds).peekable();
        let mut kept = self.kept.range::<[u8], _>(bounds).peekable();
        core::iter::from_fn(move || {
            let order = match (present.peek(), kept.peek()) {
                (None, None) => return None,
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some((ours, _)), Some((old, _))) => ours.cmp(old),
            };
            if order.is_lt() {
                let (key, node) = present.next()?;
                return Some((key, Some(node).filter(|node| node.stat().created <= self.at)));
            }
            if order.is_eq() {
                present.next();
            }
            kept.next().map(|(key, old)| (key, Some(old)))
        })
    }
}
