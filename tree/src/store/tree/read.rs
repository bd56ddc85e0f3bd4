//! The functions that read the map of elements.
//!
//! Those that return nodes are private to `tree/`, so that a request can read nodes only through
//! `access.rs`. Sessions, stored results and ACLs have functions of their own.

use super::Store;
use super::node::Node;
use super::view::ElementView;
use crate::api::{Key, Path, end_of_subtree, parent_key};
use crate::store::snapshot::format::{FIRST_CHILD_KEY, is_internal_key};
use alloc::vec::Vec;
use core::ops::{Bound, RangeInclusive};

impl Store {
    pub(super) fn node(&self, key: &Key) -> Option<&Node> {
        debug_assert!(!is_internal_key(key));
        self.nodes.get(key)
    }

    /// Like [`Store::node`], for callers that would have to allocate a [`Key`].
    pub(super) fn node_by_str(&self, key: &str) -> Option<&Node> {
        self.nodes.get(key.as_bytes())
    }

    /// Nodes below `parent` and after `after`, in order. Without `recursive`, only the children of
    /// `parent`.
    pub(super) fn descendants<'a>(
        &'a self,
        parent: &'a str,
        after: Option<&Path>,
        recursive: bool,
    ) -> impl Iterator<Item = (&'a Key, &'a Node)> + use<'a> {
        let after = after.map(Path::to_key);
        self.descendants_from(parent, listing_start(parent, after.as_deref()), recursive)
    }

    /// Like [`Store::descendants`], but begins at `start`, which must not precede the first child.
    pub(super) fn descendants_from<'a>(
        &'a self,
        parent: &'a str,
        start: Bound<&[u8]>,
        recursive: bool,
    ) -> impl Iterator<Item = (&'a Key, &'a Node)> + use<'a> {
        let end = (!parent.is_empty()).then(|| end_of_subtree(parent));
        let iter_from = move |start: Bound<&[u8]>| {
            let end = end.as_ref().map_or(Bound::Unbounded, |end| Bound::Excluded(end.as_bytes()));
            self.nodes.range::<[u8], _>((start, end))
        };
        let mut nodes = iter_from(start);
        let iter_after =
            move |top: &str| iter_from(Bound::Included(end_of_subtree(top).as_bytes()));
        let mut is_first = true;
        core::iter::from_fn(move || {
            let (mut key, mut node) = nodes.next()?;
            if recursive {
                return Some((key, node));
            }
            // Only `start` can lie below a child, since all later subtrees are skipped.
            if core::mem::take(&mut is_first) && parent_key(key) != Some(parent) {
                nodes = iter_after(child_on_path_to(parent, key));
                (key, node) = nodes.next()?;
            }
            if node.has_children() {
                nodes = iter_after(key);
            }
            Some((key, node))
        })
    }

    /// Number of nodes below `top`, which must not be the root.
    pub(super) fn descendant_count(&self, top: &Key) -> usize {
        let end = end_of_subtree(top);
        let bounds = (Bound::Excluded(top.as_bytes()), Bound::Excluded(end.as_bytes()));
        self.nodes.range::<[u8], _>(bounds).count()
    }

    /// An upper bound that takes little time. It is exact for a small subtree.
    pub(crate) fn max_descendant_count(&self, top: &Path) -> usize {
        const MAX_COUNTED_NODES: usize = 1_024;
        let count = self.descendants(&top.to_key(), None, true).take(MAX_COUNTED_NODES).count();
        if count < MAX_COUNTED_NODES { count } else { self.len() }
    }

    /// At most `max_keys` keys of a subtree, beginning with the last. `top` must not be the root.
    pub(super) fn last_keys_of_subtree(&self, top: &Key, max_keys: usize) -> Vec<Key> {
        let end = end_of_subtree(top);
        let bounds = (Bound::Included(top.as_bytes()), Bound::Excluded(end.as_bytes()));
        let keys = self.nodes.range::<[u8], _>(bounds).rev().map(|(key, _)| key.clone());
        keys.take(max_keys).collect()
    }

    /// An element that is not a node, such as a session.
    pub(crate) fn internal_element(&self, key: &Key) -> Option<&Node> {
        debug_assert!(is_internal_key(key));
        self.nodes.get(key)
    }

    /// The sessions or stored results with these keys, in order.
    pub(crate) fn internal_elements(
        &self,
        keys: RangeInclusive<Key>,
    ) -> impl Iterator<Item = (&Key, &Node)> {
        debug_assert!(is_internal_key(keys.start()) && is_internal_key(keys.end()));
        self.nodes.range(keys)
    }

    pub(crate) const fn all_elements(&self) -> ElementView<'_> {
        ElementView(&self.nodes)
    }

    /// The size of a key's value, or 0 if the key does not exist. Checks no permission.
    pub(crate) fn value_bytes(&self, path: &Path) -> usize {
        self.nodes.get(&path.to_key()).map_or(0, |node| node.value().len())
    }

    /// Number of nodes and other elements.
    pub(crate) fn total_element_count(&self) -> usize {
        self.nodes.len()
    }
}

/// Where the nodes below `parent` and after `after` begin.
pub(super) fn listing_start<'a>(parent: &'a str, after: Option<&'a str>) -> Bound<&'a [u8]> {
    // Skips sessions and other elements that are not nodes. They sort between the root and its
    // first child.
    match after.map_or(parent, |after| after.max(parent)) {
        "" => Bound::Included(FIRST_CHILD_KEY),
        start => Bound::Excluded(start.as_bytes()),
    }
}

/// The child of `parent` whose subtree contains `key`. `key` must be below `parent`.
fn child_on_path_to<'a>(parent: &str, key: &'a str) -> &'a str {
    let name_start = if parent.is_empty() { 0 } else { parent.len() + 1 };
    match key.get(name_start..).and_then(|rest| rest.find('\0')) {
        Some(end) => key.get(..name_start + end).unwrap_or(key),
        None => key,
    }
}
