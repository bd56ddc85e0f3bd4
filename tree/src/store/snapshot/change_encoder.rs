//! Encodes the changes of a checkpoint into shared buffers.
//!
//! A checkpoint of a large tree has about one change for each write. With buffers of their own, its
//! names and values would cost two allocations per write, which another thread would have to free.
//!
//! With a million short keys, shared buffers and fetching the nodes in batches save a quarter of the
//! time to read a checkpoint. This load is in
//! `cargo bench -p zabkeeper-core --bench tree -- set_random_short`.

use super::format::{element_name, to_item};
use crate::api::Key;
use crate::store::tree::node::Node;
use alloc::vec::Vec;
use core::ops::Range;
use zabkeeper_core::types::Payload;
use zabkeeper_core::zab::ItemChange;

/// Size at which a shared buffer is complete. It is small, because one change that is kept keeps
/// its whole buffer in memory.
const SHARED_BUFFER_BYTES: usize = 8 << 10;

#[derive(Default)]
pub(super) struct ChangeEncoder {
    changes: Vec<ItemChange>,
    /// The names and values of `pending`.
    buffer: Vec<u8>,
    pending: Vec<PendingChange>,
    completed_bytes: usize,
}

/// A change as positions in a buffer that is not complete yet.
struct PendingChange {
    name: Range<usize>,
    value: Option<Range<usize>>,
}

impl ChangeEncoder {
    /// Adds the new version of an element, or its deletion if `node` is `None`.
    pub(super) fn push(&mut self, key: &Key, node: Option<&Node>) {
        if let Some(node) = node.filter(|node| node.value().len() >= SHARED_BUFFER_BYTES) {
            self.push_large(key, node);
            return;
        }
        let start = self.buffer.len();
        self.buffer.extend(element_name(key));
        let name = start..self.buffer.len();
        let mut value = None;
        if let Some(node) = node {
            node.encode_into(&mut self.buffer);
            value = Some(name.end..self.buffer.len());
        }
        self.pending.push(PendingChange { name, value });
        if self.buffer.len() >= SHARED_BUFFER_BYTES {
            self.complete_buffer();
        }
    }

    /// Adds an element that would fill a shared buffer alone. A buffer of its own saves a copy.
    fn push_large(&mut self, key: &Key, node: &Node) {
        self.complete_buffer();
        let item = to_item(key, node);
        self.completed_bytes += item.key.len() + item.value.len();
        self.changes.push(ItemChange { key: item.key, value: Some(item.value) });
    }

    /// Size of the changes so far, without the last few kilobytes.
    pub(super) const fn completed_bytes(&self) -> usize {
        self.completed_bytes
    }

    pub(super) fn finish(mut self) -> Vec<ItemChange> {
        self.complete_buffer();
        self.changes
    }

    fn complete_buffer(&mut self) {
        let shared = Payload::from(self.buffer.as_slice());
        self.completed_bytes += self.buffer.len();
        self.buffer.clear();
        let slice = |range: Range<usize>| {
            let slice = shared.get(range).and_then(|bytes| shared.subslice(bytes));
            slice.expect("a pending change is in the buffer")
        };
        let changes = self.pending.drain(..);
        self.changes.extend(
            changes.map(|it| ItemChange { key: slice(it.name), value: it.value.map(slice) }),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Stat;
    use alloc::{format, vec};

    #[test]
    fn changes_equal_the_items_of_a_snapshot_across_buffers() {
        let mut encoder = ChangeEncoder::default();
        let mut expected = Vec::new();
        let value_sizes = [0, 1, 100, 3000, 3000, 3000, 3 * SHARED_BUFFER_BYTES];
        for (index, value_bytes) in value_sizes.into_iter().cycle().take(40).enumerate() {
            let key = Key::from(&*format!("a\0{index}"));
            let node = Node::new(&key, &vec![index as u8; value_bytes], Stat::default());
            let exists = index % 3 != 0;
            encoder.push(&key, exists.then_some(&node));
            assert!(encoder.buffer.len() < SHARED_BUFFER_BYTES);
            let item = to_item(&key, &node);
            expected.push(ItemChange { key: item.key, value: exists.then_some(item.value) });
        }
        assert_eq!(encoder.finish(), expected);
    }
}
