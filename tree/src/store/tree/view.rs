//! Read access to the whole state, for work that a replica does on its own behalf.

use super::node::Node;
use super::node_map::{BATCH_LEN, NodeMap};
use crate::api::Key;
use alloc::vec::Vec;
use core::ops::Bound;

/// All elements: the nodes of the tree, sessions, stored results, ACLs, users and roles. Snapshots,
/// checkpoints, expiry and estimates of costs use this view. Requests of clients must use
/// `access.rs` instead.
#[derive(Clone, Copy)]
pub(crate) struct ElementView<'a>(pub(super) &'a NodeMap<Node>);

impl<'a> ElementView<'a> {
    pub(crate) fn get(self, key: &Key) -> Option<&'a Node> {
        self.0.get(key)
    }

    /// Like [`Self::get`] for each key, but faster. Also loads the nodes into the processor's cache.
    pub(crate) fn get_all(self, keys: &[Key]) -> Vec<Option<&'a Node>> {
        let mut nodes = Vec::with_capacity(keys.len());
        keys.chunks(BATCH_LEN).for_each(|batch| nodes.extend(self.0.get_batch(batch)));
        nodes.iter().flatten().for_each(|node| node.prefetch());
        nodes
    }

    /// The elements from `start` on, in the order of their keys.
    pub(crate) fn iter_from(
        self,
        start: Bound<&[u8]>,
    ) -> impl Iterator<Item = (&'a Key, &'a Node)> + use<'a> {
        self.0.range::<[u8], _>((start, Bound::Unbounded))
    }
}
