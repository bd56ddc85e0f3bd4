//! Iteration over the map, in both directions.
//!
//! Leaves have no links to each other. An iterator finds the next leaf from the root, by the
//! separator at which the previous leaf ended.

use super::separators::Separators;
use super::slices::partition_point;
use super::subtree::Subtree;
use crate::api::Key;
use core::ops::Bound;
use core::{ptr, slice};

/// The entries of a [`NodeMap`](super::NodeMap) between two bounds.
pub(in crate::store::tree) struct Range<'a, V> {
    root: &'a Subtree<V>,
    /// The remaining entries of the first leaf.
    front: slice::Iter<'a, (Key, V)>,
    /// The separators before and after the leaves that lie between `front` and `back`. `None` if
    /// there are no such leaves.
    middle: Option<(&'a [u8], &'a [u8])>,
    /// The remaining entries of the last leaf.
    back: slice::Iter<'a, (Key, V)>,
}

/// The entries of a leaf, and the separators around it.
struct LeafSpan<'a, V> {
    /// `None` for the first leaf.
    start: Option<&'a [u8]>,
    entries: &'a [(Key, V)],
    /// `None` for the last leaf.
    end: Option<&'a [u8]>,
}

impl<'a, V> LeafSpan<'a, V> {
    /// Descends to a leaf. `choose_child` returns the index of the child to take in each branch.
    fn find(root: &'a Subtree<V>, choose_child: impl Fn(&Separators) -> usize) -> Self {
        let mut subtree = root;
        let mut start = None;
        let mut end = None;
        loop {
            let branch = match subtree {
                Subtree::Leaf(leaf) => return Self { start, entries: leaf.entries(), end },
                Subtree::Branch(branch) => branch,
            };
            let index = choose_child(&branch.separators);
            start = index.checked_sub(1).and_then(|it| branch.separators.get(it)).or(start);
            end = branch.separators.get(index).or(end);
            subtree = branch.child(index);
        }
    }

    /// The leaf that `key` belongs to.
    fn containing(root: &'a Subtree<V>, key: &[u8]) -> Self {
        Self::find(root, |separators| separators.child_index(key))
    }

    fn count_below(&self, key: &[u8]) -> usize {
        partition_point(self.entries, |(other, _)| other.as_bytes() < key)
    }

    fn count_up_to(&self, key: &[u8]) -> usize {
        partition_point(self.entries, |(other, _)| other.as_bytes() <= key)
    }

    /// The entries from the index `start` on and before the index `end`.
    fn iter(&self, start: usize, end: usize) -> slice::Iter<'a, (Key, V)> {
        self.entries.get(start..end).unwrap_or_default().iter()
    }
}

impl<'a, V> Range<'a, V> {
    pub(super) fn new(root: &'a Subtree<V>, start: Bound<&[u8]>, end: Bound<&[u8]>) -> Self {
        let first = match start {
            Bound::Included(key) | Bound::Excluded(key) => LeafSpan::containing(root, key),
            Bound::Unbounded => LeafSpan::find(root, |_| 0),
        };
        let last = match end {
            Bound::Included(key) | Bound::Excluded(key) => LeafSpan::containing(root, key),
            Bound::Unbounded => LeafSpan::find(root, Separators::len),
        };
        let start_index = match start {
            Bound::Included(key) => first.count_below(key),
            Bound::Excluded(key) => first.count_up_to(key),
            Bound::Unbounded => 0,
        };
        let end_index = match end {
            Bound::Included(key) => last.count_up_to(key),
            Bound::Excluded(key) => last.count_below(key),
            Bound::Unbounded => last.entries.len(),
        };
        let mut range = Self { root, front: [].iter(), middle: None, back: [].iter() };
        if ptr::eq(first.entries, last.entries) {
            range.front = first.iter(start_index, end_index);
        } else if first.start < last.start {
            range.front = first.iter(start_index, first.entries.len());
            range.set_middle(first.end, last.start);
            range.back = last.iter(0, end_index);
        }
        range
    }

    fn set_middle(&mut self, start: Option<&'a [u8]>, end: Option<&'a [u8]>) {
        self.middle = start.zip(end).filter(|(start, end)| start < end);
    }

    fn load_next_leaf(&mut self, start: &[u8], end: &'a [u8]) {
        let leaf = LeafSpan::containing(self.root, start);
        self.front = leaf.entries.iter();
        self.set_middle(leaf.end, Some(end));
    }

    fn load_previous_leaf(&mut self, start: &'a [u8], end: &[u8]) {
        let leaf = LeafSpan::find(self.root, |it| it.iter().take_while(|key| *key < end).count());
        self.back = leaf.entries.iter();
        self.set_middle(Some(start), leaf.start);
    }
}

impl<'a, V> Iterator for Range<'a, V> {
    type Item = (&'a Key, &'a V);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.front.len() == 0
            && let Some((start, end)) = self.middle
        {
            self.load_next_leaf(start, end);
        }
        let (key, value) = self.front.next().or_else(|| self.back.next())?;
        Some((key, value))
    }

    /// Counts whole leaves, without visiting their entries.
    fn count(mut self) -> usize {
        let mut count = self.front.len() + self.back.len();
        while let Some((start, end)) = self.middle {
            self.load_next_leaf(start, end);
            count += self.front.len();
        }
        count
    }
}

impl<V> DoubleEndedIterator for Range<'_, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        if self.back.len() == 0
            && let Some((start, end)) = self.middle
        {
            self.load_previous_leaf(start, end);
        }
        let (key, value) = self.back.next_back().or_else(|| self.front.next_back())?;
        Some((key, value))
    }
}
