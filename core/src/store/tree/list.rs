//! Listings, page by page. The cost of a page depends on its own size, not on the number of keys
//! below the listed keys.

use super::Store;
use super::node::Node;
use crate::api::{Key, KeyValue, Page, Path, Query};
use crate::replica::application::Application;

use alloc::vec::Vec;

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
        self.node(&parent)?;
        let mut page = Page { nodes: Vec::new(), more: false };
        let mut bytes_left = MAX_PAGE_BYTES;
        for (key, node) in self.descendants(&parent, after, recursive) {
            let size = page_entry_bytes(key, node, with_values);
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

    /// Approximate size in bytes of the response to a listing or a resumed watch. Stops counting at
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
            bytes += page_entry_bytes(key, node, *with_values);
            if bytes >= MAX_PAGE_BYTES {
                break;
            }
        }
        bytes
    }
}

fn page_entry_bytes(key: &Key, node: &Node, with_values: bool) -> usize {
    NODE_OVERHEAD_BYTES + key.len() + if with_values { node.value().len() } else { 0 }
}
