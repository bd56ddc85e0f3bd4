//! Listings, page by page. The cost of a page depends on its own size, not on the number of keys
//! below the listed keys.

use super::elements::FIRST_CHILD;
use super::key::Key;
use super::node::Node;
use super::path::{Path, end_of_subtree, is_below};
use super::stat::Found;
use super::tree::Tree;
use super::types::Page;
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
        let after = after.map(Path::key).filter(|after| *after > top);
        let mut page = Page { nodes: Vec::new(), more: false };
        let mut room = MAX_PAGE_BYTES;
        for (key, node) in self.below(&top, &after.unwrap_or_else(|| top.clone()), recursive) {
            let size = FIXED_BYTES + key.len() + if values { node.value().len() } else { 0 };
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

    /// Nodes below `top` and after `start`, in order. Without `recursive`, only the children of
    /// `top`.
    fn below<'a>(
        &'a self,
        top: &'a str,
        start: &str,
        recursive: bool,
    ) -> impl Iterator<Item = (&'a Key, &'a Node)> {
        let from = |start: Bound<&[u8]>| self.nodes.tail(start);
        // Skips sessions and other elements that are not nodes. They sort between the root and its
        // first child.
        let mut nodes = match start {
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

/// The child of `top` whose subtree contains `key`. `key` must be below `top`.
fn child_of<'a>(top: &str, key: &'a str) -> &'a str {
    let name = if top.is_empty() { 0 } else { top.len() + 1 };
    match key.get(name..).and_then(|rest| rest.find('\0')) {
        Some(end) => key.get(..name + end).unwrap_or(key),
        None => key,
    }
}
