//! Listings, page by page. The cost of a page depends on its own size, not on the number of keys
//! below the listed keys.

use super::Store;
use super::node::Node;
use crate::api::{Key, KeyValue, Page, Path, Query, end_of_subtree, is_below};
use crate::replica::application::Application;
use crate::store::snapshot::format::FIRST_CHILD_KEY;
use alloc::vec::Vec;
use core::ops::Bound;

/// Approximate size limit of a page in bytes. The first node is included even if it is larger.
pub const MAX_PAGE_BYTES: usize = 1 << 20;

/// Approximate size of a listed node in bytes, without its path and value.
const NODE_OVERHEAD_BYTES: usize = 96;

impl Store {
    pub(crate) fn list(
        &self,
        path: &Path,
        recursive: bool,
        after: Option<&Path>,
        limit: u32,
        with_values: bool,
    ) -> Option<Page> {
        let parent = path.to_key();
        if !self.nodes.contains_key(&parent) {
            return None;
        }
        let mut page = Page { nodes: Vec::new(), more: false };
        let mut bytes_left = MAX_PAGE_BYTES;
        for (key, node) in self.descendants(&parent, after, recursive) {
            let size = listed_bytes(key, node, with_values);
            let is_full = bytes_left < size && !page.nodes.is_empty();
            if is_full || page.nodes.len() >= limit as usize {
                page.more = true;
                break;
            }
            bytes_left = bytes_left.saturating_sub(size);
            page.nodes.push(KeyValue {
                path: Path::from_key(key),
                value: with_values.then(|| node.payload()),
                stat: node.stat(),
            });
        }
        Some(page)
    }

    /// Approximate size in bytes of the answer to a listing or a resumed watch. Stops counting at
    /// [`MAX_PAGE_BYTES`].
    #[doc(hidden)]
    pub fn page_bytes(&self, query: &Query) -> usize {
        let Query::List { path, recursive, after, limit, with_values } = query else {
            return self.query(query).memory_bytes(NODE_OVERHEAD_BYTES);
        };
        let parent = path.to_key();
        let mut bytes = 0;
        for (key, node) in
            self.descendants(&parent, after.as_ref(), *recursive).take(*limit as usize)
        {
            bytes += listed_bytes(key, node, *with_values);
            if bytes >= MAX_PAGE_BYTES {
                break;
            }
        }
        bytes
    }

    /// Nodes below `parent` and after `after`, in order. Without `recursive`, only the children of
    /// `parent`.
    pub(crate) fn descendants<'a>(
        &'a self,
        parent: &'a str,
        after: Option<&Path>,
        recursive: bool,
    ) -> impl Iterator<Item = (&'a Key, &'a Node)> + use<'a> {
        let iter_from = |start: Bound<&[u8]>| self.nodes.iter_from(start);
        let after = after.map(Path::to_key);
        // Skips sessions and other elements that are not nodes. They sort between the root and its
        // first child.
        let mut nodes = match after.as_deref().map_or(parent, |after| after.max(parent)) {
            "" => iter_from(Bound::Included(FIRST_CHILD_KEY)),
            start => iter_from(Bound::Excluded(start.as_bytes())),
        };
        core::iter::from_fn(move || {
            loop {
                let (key, node) = nodes.next().filter(|(key, _)| is_below(key, parent))?;
                if recursive {
                    return Some((key, node));
                }
                let child = child_towards(parent, key);
                if child.len() < key.len() || node.stat().children > 0 {
                    let end = end_of_subtree(child);
                    nodes = iter_from(Bound::Included(end.as_bytes()));
                }
                if child.len() == key.len() {
                    return Some((key, node));
                }
            }
        })
    }
}

fn listed_bytes(key: &Key, node: &Node, with_values: bool) -> usize {
    NODE_OVERHEAD_BYTES + key.len() + if with_values { node.value().len() } else { 0 }
}

/// The child of `parent` whose subtree contains `key`. `key` must be below `parent`.
fn child_towards<'a>(parent: &str, key: &'a str) -> &'a str {
    let name_start = if parent.is_empty() { 0 } else { parent.len() + 1 };
    match key.get(name_start..).and_then(|rest| rest.find('\0')) {
        Some(end) => key.get(..name_start + end).unwrap_or(key),
        None => key,
    }
}
