//! The ordered map that holds the elements of the tree: a B+ tree that is laid out for few cache
//! misses.
//!
//! A search in a `BTreeMap` compares the key with dozens of others. In a large map, many of these
//! comparisons miss the cache, above all if the keys are long and so on the heap. This map usually
//! reads only the key that it finds:
//!
//! * A branch compares integers that stand for its keys: see [`separators`].
//! * A leaf compares hashes of one byte: see [`leaf`].
//!
//! Both only save comparisons. The shape of the map does not depend on them, so every operation
//! takes a logarithmic number of steps, whichever keys the clients choose.
//!
//! Among a million keys, a write and its checkpoint take 20 % less CPU time than with a `BTreeMap`
//! if the keys are short, and 26 % less if they have 70 bytes. This load is in
//! `cargo bench -p zabkeeper-core --bench tree -- set_random`. An entry takes 50 bytes instead of
//! 80 if the keys are added in order, and 55 instead of 63 if they are added at random.

mod leaf;
mod range;
mod separators;
mod slices;
mod subtree;
#[cfg(test)]
mod tests;

use crate::api::Key;
use alloc::vec::Vec;
use core::borrow::Borrow;
use core::fmt;
use core::hint::black_box;
use core::ops::RangeBounds;
use range::Range;
use subtree::Subtree;

/// About the number of cache misses that a processor can have in flight.
pub(super) const BATCH_LEN: usize = 16;

/// A map in the order of its keys. The methods work like those of `BTreeMap`.
#[derive(Clone)]
pub(super) struct NodeMap<V> {
    root: Subtree<V>,
    len: usize,
}

impl<V> NodeMap<V> {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get<Q: Borrow<[u8]> + ?Sized>(&self, key: &Q) -> Option<&V> {
        self.root.get(key.borrow())
    }

    pub(super) fn get_mut<Q: Borrow<[u8]> + ?Sized>(&mut self, key: &Q) -> Option<&mut V> {
        self.root.get_mut(key.borrow())
    }

    /// The values of the first [`BATCH_LEN`] keys. In a large map, a search waits for memory several
    /// times. These searches descend together, so they wait at the same time.
    pub(super) fn get_batch(&self, keys: &[Key]) -> impl Iterator<Item = Option<&V>> {
        let mut subtrees = [&self.root; BATCH_LEN];
        while !keys.is_empty() && matches!(subtrees[0], Subtree::Branch(_)) {
            for (subtree, key) in subtrees.iter_mut().zip(keys) {
                if let Subtree::Branch(branch) = subtree {
                    *subtree = branch.child(branch.separators.child_index(key.as_bytes()));
                }
            }
        }
        let mut entries = [None; BATCH_LEN];
        for ((entry, subtree), key) in entries.iter_mut().zip(subtrees).zip(keys) {
            if let Subtree::Leaf(leaf) = subtree {
                *entry = leaf.likely_entry(key.as_bytes());
            }
        }
        // Only a short loop lets the processor begin all these loads before the first one ends.
        entries.iter().flatten().for_each(|(key, _)| _ = black_box(key.len()));
        entries.into_iter().zip(subtrees).zip(keys).map(|((entry, subtree), key)| {
            let (found, value) = entry?;
            if found == key { Some(value) } else { subtree.get(key.as_bytes()) }
        })
    }

    pub(super) fn contains_key<Q: Borrow<[u8]> + ?Sized>(&self, key: &Q) -> bool {
        self.get(key).is_some()
    }

    /// Returns the previous value of the key.
    pub(super) fn insert(&mut self, key: Key, value: V) -> Option<V> {
        let previous = self.root.insert(key, value);
        if previous.is_none() {
            self.len += 1;
            self.root.grow_if_full();
        }
        previous
    }

    pub(super) fn remove<Q: Borrow<[u8]> + ?Sized>(&mut self, key: &Q) -> Option<V> {
        let value = self.root.remove(key.borrow())?;
        self.len -= 1;
        self.root.shrink_if_single_child();
        Some(value)
    }

    /// The entries within `bounds`. There are none if the start is after the end.
    pub(super) fn range<Q: Borrow<[u8]> + ?Sized, R: RangeBounds<Q>>(
        &self,
        bounds: R,
    ) -> Range<'_, V> {
        Range::new(
            &self.root,
            bounds.start_bound().map(Q::borrow),
            bounds.end_bound().map(Q::borrow),
        )
    }

    pub(super) fn iter(&self) -> Range<'_, V> {
        self.range::<[u8], _>(..)
    }
}

/// Takes linear time if the keys ascend.
impl<V> From<Vec<(Key, V)>> for NodeMap<V> {
    fn from(entries: Vec<(Key, V)>) -> Self {
        if entries.is_sorted_by(|(a, _), (b, _)| a < b) {
            return Self { len: entries.len(), root: Subtree::from_sorted(entries) };
        }
        let mut map = Self { root: Subtree::default(), len: 0 };
        for (key, value) in entries {
            map.insert(key, value);
        }
        map
    }
}

/// Maps with the same entries are equal, even if their shapes differ.
impl<V: PartialEq> PartialEq for NodeMap<V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl<V: Eq> Eq for NodeMap<V> {}

impl<V: fmt::Debug> fmt::Debug for NodeMap<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}
