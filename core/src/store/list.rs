//! Listings, page by page. The cost of a page depends on its own size, not on the number of keys
//! below the listed keys.

use super::elements::FIRST_CHILD;
use super::key::Key;
use super::node::Node;
use super::path::{Path, end_of_subtree, is_below};
use super::stat::Found;
use super::tree::Tree;
use super::types::{Page, Query};
use crate::replica::App;
use alloc::vec::Vec;
use core::ops::Bound;

/// Approximate size limit of a page in bytes. The first node is included even if it is larger.
pub const MAX_PAGE_BYTES: usize = 1 << 20;

/// Approximate size of a listed node in bytes, without its path and value.
const FIXED_BYTES: usize = 96;

impl Tree {
    pub(super) fn list(
        &self,
        path: &Path,
        recursive: bool,
        after: Option<&Path>,
        limit: u32,
        values: bool,
    ) -> Option<Page> {
        let top = path.key();
        if !self.nodes.contains_key(&top) {
            return None;
        }
        let mut page = Page { nodes: Vec::new(), more: false };
        let mut room = MAX_PAGE_BYTES;
        for (key, node) in self.below(&top, after, recursive) {
            let size = listed_bytes(key, node, values);
            let full = room < size && !page.nodes.is_empty();
            if full || page.nodes.len() >= limit as usize {
                page.more = true;
                break;
            }
            room = room.saturating_sub(size);
            page.nodes.push(Found {
                path: Path::from_key(key),
                value: values.then(|| node.payload()),
                stat: node.stat(),
            });
        }
        Some(page)
    }

    /// Approximate size in bytes of the answer to a listing or a resumed watch. Stops counting at
    /// [`MAX_PAGE_BYTES`].
    #[doc(hidden)]
    pub fn page_bytes(&self, query: &Query) -> usize {
        let Query::List { path, recursive, after, limit, values } = query else {
            return self.query(query).bytes(FIXED_BYTES);
        };
        let top = path.key();
        let mut bytes = 0;
        for (key, node) in self.below(&top, after.as_ref(), *recursive).take(*limit as usize) {
            bytes += listed_bytes(key, node, *values);
            if bytes >= MAX_PAGE_BYTES {
                break;
            }
        }
        bytes
    }

    /// Nodes below `top` and after `after`, in order. Without `recursive`, only the children of
    /// `top`.
    pub(super) fn below<'a>(
        &'a self,
        top: &'a str,
        after: Option<&Path>,
        recursive: bool,
    ) -> impl Iterator<Item = (&'a Key, &'a Node)> + use<'a> {
        let from = |start: Bound<&[u8]>| self.nodes.tail(start);
        let after = after.map(Path::key);
        // Skips sessions and other elements that are not nodes. They sort between the root and its
        // first child.
        let mut nodes = match after.as_deref().map_or(top, |after| after.max(top)) {
            "" => from(Bound::Included(FIRST_CHILD)),
            start => from(Bound::Excluded(start.as_bytes())),
        };
        core::iter::from_fn(move || {
            loop {
                let (key, node) = nodes.next().filter(|(key, _)| is_below(key, top))?;
                if recursive {
                    return Some((key, node));
                }
                let child = child_of(top, key);
                if child.len() < key.len() || node.stat().children > 0 {
                    let end = end_of_subtree(child);
                    nodes = from(Bound::Included(end.as_bytes()));
                }
                if child.len() == key.len() {
                    return Some((key, node));
                }
            }
        })
    }
}

fn listed_bytes(key: &Key, node: &Node, values: bool) -> usize {
    FIXED_BYTES + key.len() + if values { node.value().len() } else { 0 }
}

/// The child of `top` whose subtree contains `key`. `key` must be below `top`.
fn child_of<'a>(top: &str, key: &'a str) -> &'a str {
    let name = if top.is_empty() { 0 } else { top.len() + 1 };
    match key.get(name..).and_then(|rest| rest.find('\0')) {
        Some(end) => key.get(..name + end).unwrap_or(key),
        None => key,
    }
}
