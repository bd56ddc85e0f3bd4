//! A frozen state, which is read in parts while the tree changes.
//!
//! A frozen state consists of the current nodes, and of the old versions of nodes that have changed
//! since the state was frozen. So freezing a state copies nothing.

use super::format::to_item;
use crate::api::Key;
use crate::store::tree::metadata::NodeRevisions;
use crate::store::tree::node::Node;
use crate::store::tree::view::ElementView;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::ops::Bound;
use zabkeeper_core::types::Revision;
use zabkeeper_core::zab::SnapshotItem;

/// Maximum number of keys that a single read of a frozen state skips. Reads skip the keys that were
/// created after the state was frozen.
const MAX_SKIPPED_KEYS_PER_READ: usize = 10_000;

/// A state that is frozen while a snapshot of it is read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct FrozenSnapshot {
    /// The revision of the frozen state. Nodes that were created later do not belong to it.
    revision: Revision,
    /// The last key that was read or skipped.
    cursor: Option<Key>,
    /// Old versions of the nodes that have changed since the state was frozen, and that the
    /// snapshot has not read yet. There is at most one old version of each node, so the old
    /// versions never need more memory than the whole frozen state.
    old_versions: BTreeMap<Key, Node>,
}

impl FrozenSnapshot {
    /// Freezes the state at the revision `revision`, which is the current one.
    pub(crate) const fn new(revision: Revision) -> Self {
        Self { revision, cursor: None, old_versions: BTreeMap::new() }
    }

    /// True if the snapshot needs the current version of a node that is about to change.
    pub(crate) fn needs_old_version(&self, key: &Key, before: NodeRevisions) -> bool {
        let is_unread = self.cursor.as_ref().is_none_or(|cursor| key > cursor);
        is_unread && before.created <= self.revision && !self.old_versions.contains_key(key)
    }

    /// Keeps the old version of a changed node, if the snapshot needs it.
    pub(crate) fn save_old_version(&mut self, key: &Key, before: NodeRevisions, old: &Node) {
        if self.needs_old_version(key, before) {
            self.old_versions.insert(key.clone(), old.clone());
        }
    }

    /// Reads the next elements in the order of their keys: about `max_bytes` in total. Returns true
    /// if these are the last elements. If many keys were created after the state was frozen, the
    /// list can be empty although more elements follow.
    pub(crate) fn read(
        &mut self,
        state: ElementView<'_>,
        max_bytes: usize,
    ) -> (Vec<SnapshotItem>, bool) {
        let mut elements = self.unread_elements(state).peekable();
        let mut items = Vec::new();
        let mut bytes = 0;
        let mut skipped = 0;
        let mut cursor = None;
        while let Some((key, node)) = elements.next_if(|(_, node)| match node {
            Some(_) => bytes < max_bytes || items.is_empty(),
            None => skipped < MAX_SKIPPED_KEYS_PER_READ,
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
        let is_last = elements.peek().is_none();
        drop(elements);
        if let Some(cursor) = cursor {
            while let Some(old_entry) = self.old_versions.first_entry()
                && *old_entry.key() <= cursor
            {
                old_entry.remove();
            }
            self.cursor = Some(cursor);
        }
        (items, is_last)
    }

    /// Returns each unread key with its node in the frozen state, or with `None` if the key was
    /// created after the state was frozen.
    fn unread_elements<'a>(
        &'a self,
        state: ElementView<'a>,
    ) -> impl Iterator<Item = (&'a Key, Option<&'a Node>)> {
        let cursor = self.cursor.as_ref();
        let start = cursor.map_or(Bound::Unbounded, |cursor| Bound::Excluded(cursor.as_bytes()));
        let bounds = (start, Bound::Unbounded);
        let mut current = state.iter_from(start).peekable();
        let mut old_versions = self.old_versions.range::<[u8], _>(bounds).peekable();
        core::iter::from_fn(move || {
            let order = match (current.peek(), old_versions.peek()) {
                (None, None) => return None,
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some((current_key, _)), Some((old, _))) => current_key.cmp(old),
            };
            if order.is_lt() {
                let (key, node) = current.next()?;
                return Some((key, Some(node).filter(|node| node.stat().created <= self.revision)));
            }
            if order.is_eq() {
                current.next();
            }
            old_versions.next().map(|(key, old)| (key, Some(old)))
        })
    }
}
