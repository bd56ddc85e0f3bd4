//! The structure of the map, and how it stays balanced.
//!
//! All leaves have the same depth. Between operations, no leaf or branch is full, and only the root
//! may be sparse. A child that has become full first passes entries to a sibling, and is split only
//! if its siblings are nearly full, too. So ascending keys do not leave half-empty leaves behind.

use super::leaf::{LEAF_CAPACITY, Leaf};
use super::separators::{BRANCH_CAPACITY, Separators};
use super::slices::{even_groups, move_boundary, reserve};
use crate::api::Key;
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem;

#[derive(Clone)]
pub(super) enum Subtree<V> {
    Leaf(Leaf<V>),
    Branch(Box<Branch<V>>),
}

#[derive(Clone)]
pub(super) struct Branch<V> {
    /// Separator `i` is greater than all keys of child `i`, and not greater than any key of child
    /// `i + 1`. It need not be a key of the map.
    pub(super) separators: Separators,
    pub(super) children: Vec<Subtree<V>>,
}

impl<V> Default for Subtree<V> {
    fn default() -> Self {
        Self::Leaf(Leaf::new(Vec::new()))
    }
}

impl<V> Subtree<V> {
    /// Builds a tree from the bottom up. The keys must ascend strictly.
    pub(super) fn from_sorted(entries: Vec<(Key, V)>) -> Self {
        // Each subtree of the current level, with its first key.
        let mut level: Vec<(Key, Self)> = even_groups(entries, LEAF_CAPACITY)
            .filter_map(|group| Some((group.first()?.0.clone(), Self::Leaf(Leaf::new(group)))))
            .collect();
        while level.len() > 1 {
            let parents = even_groups(level, BRANCH_CAPACITY).map(|group| {
                let (mut keys, children): (Vec<Key>, Vec<Self>) = group.into_iter().unzip();
                let first_key = keys.remove(0);
                (first_key, Self::branch(&keys, children))
            });
            level = parents.collect();
        }
        level.pop().map(|(_, root)| root).unwrap_or_default()
    }

    fn branch(separators: &[Key], children: Vec<Self>) -> Self {
        let separators = Separators::new(separators.iter().map(Key::as_bytes));
        Self::Branch(Box::new(Branch { separators, children }))
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&V> {
        let mut subtree = self;
        loop {
            match subtree {
                Self::Leaf(leaf) => return leaf.get(key),
                Self::Branch(branch) => subtree = branch.child(branch.separators.child_index(key)),
            }
        }
    }

    pub(super) fn get_mut(&mut self, key: &[u8]) -> Option<&mut V> {
        let mut subtree = self;
        loop {
            match subtree {
                Self::Leaf(leaf) => return leaf.get_mut(key),
                Self::Branch(branch) => {
                    subtree = branch.child_mut(branch.separators.child_index(key));
                }
            }
        }
    }

    /// Returns the previous value of the key. The top of this subtree may be full afterwards.
    pub(super) fn insert(&mut self, key: Key, value: V) -> Option<V> {
        let branch = match self {
            Self::Leaf(leaf) => return leaf.insert(key, value),
            Self::Branch(branch) => branch,
        };
        let index = branch.separators.child_index(key.as_bytes());
        let child = branch.child_mut(index);
        let previous = child.insert(key, value);
        if child.is_full() {
            branch.relieve_full_child(index);
        }
        previous
    }

    /// The top of this subtree may be sparse afterwards.
    pub(super) fn remove(&mut self, key: &[u8]) -> Option<V> {
        let branch = match self {
            Self::Leaf(leaf) => return leaf.remove(key),
            Self::Branch(branch) => branch,
        };
        let index = branch.separators.child_index(key);
        let child = branch.child_mut(index);
        let value = child.remove(key);
        if child.is_sparse() {
            branch.refill_sparse_child(index);
        }
        value
    }

    /// Adds a level above the root, if the root is full.
    pub(super) fn grow_if_full(&mut self) {
        if self.is_full() {
            let children = Vec::from([mem::take(self)]);
            let mut root = Branch { separators: Separators::new([]), children };
            root.split_child(0);
            *self = Self::Branch(Box::new(root));
        }
    }

    /// Replaces the root with its child, if it has only one.
    pub(super) fn shrink_if_single_child(&mut self) {
        if let Self::Branch(root) = self
            && let [child] = root.children.as_mut_slice()
        {
            *self = mem::take(child);
        }
    }

    /// Number of entries of a leaf, or of children of a branch.
    pub(super) fn width(&self) -> usize {
        match self {
            Self::Leaf(leaf) => leaf.entries().len(),
            Self::Branch(branch) => branch.children.len(),
        }
    }

    const fn capacity(&self) -> usize {
        match self {
            Self::Leaf(_) => LEAF_CAPACITY,
            Self::Branch(_) => BRANCH_CAPACITY,
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.width() >= self.capacity()
    }

    /// The limit is below one half, so that a removal does not undo the split before it.
    pub(super) fn is_sparse(&self) -> bool {
        self.width() < self.capacity() * 3 / 8
    }

    /// True if it is worthwhile to move entries here from a full sibling.
    fn has_spare_capacity(&self) -> bool {
        self.width() < self.capacity() * 7 / 8
    }

    /// Moves entries or children to or from the next sibling, until this subtree has the given
    /// width. Takes the separator between the two, which a new, empty sibling does not have.
    /// Returns the new separator, unless the sibling is now empty.
    fn redistribute(
        &mut self,
        separator: Option<&[u8]>,
        next: &mut Self,
        width: usize,
    ) -> Option<Vec<u8>> {
        match (self, next) {
            (Self::Leaf(leaf), Self::Leaf(next)) => {
                leaf.redistribute(next, width);
                next.entries().first().map(|(key, _)| key.as_bytes().to_vec())
            }
            (Self::Branch(branch), Self::Branch(next)) => {
                branch.redistribute(separator, next, width)
            }
            _ => unreachable!("all leaves have the same depth"),
        }
    }
}

impl<V> Branch<V> {
    pub(super) fn child(&self, index: usize) -> &Subtree<V> {
        self.children.get(index).expect("a branch has one child more than separators")
    }

    fn child_mut(&mut self, index: usize) -> &mut Subtree<V> {
        self.children.get_mut(index).expect("a branch has one child more than separators")
    }

    fn relieve_full_child(&mut self, index: usize) {
        let has_spare_capacity =
            |it| self.children.get(it).is_some_and(Subtree::has_spare_capacity);
        if index > 0 && has_spare_capacity(index - 1) {
            self.balance_pair(index - 1);
        } else if has_spare_capacity(index + 1) {
            self.balance_pair(index);
        } else {
            self.split_child(index);
        }
    }

    fn refill_sparse_child(&mut self, index: usize) {
        self.balance_pair(index.saturating_sub(1));
    }

    fn split_child(&mut self, index: usize) {
        let child = self.child_mut(index);
        let mut sibling = match child {
            Subtree::Leaf(_) => Subtree::default(),
            Subtree::Branch(_) => Subtree::branch(&[], Vec::new()),
        };
        let separator = child.redistribute(None, &mut sibling, child.width() / 2);
        self.separators.insert(index, &separator.expect("the sibling has got one half"));
        reserve(&mut self.children, BRANCH_CAPACITY);
        self.children.insert(index + 1, sibling);
    }

    /// Merges the children at `index` and `index + 1` if they fit into one. Otherwise, gives them
    /// the same width.
    fn balance_pair(&mut self, index: usize) {
        let Some([left, right]) = self.children.get_mut(index..index + 2) else {
            unreachable!("a branch has at least two children");
        };
        let total = left.width() + right.width();
        let left_width = if total < left.capacity() { total } else { total / 2 };
        if let Some(separator) = left.redistribute(self.separators.get(index), right, left_width) {
            self.separators.replace(index, &separator);
        } else {
            self.separators.remove(index);
            self.children.remove(index + 1);
        }
    }

    /// See [`Subtree::redistribute`].
    fn redistribute(
        &mut self,
        separator: Option<&[u8]>,
        next: &mut Self,
        width: usize,
    ) -> Option<Vec<u8>> {
        let mut keys = self.separators.iter().chain(separator).chain(next.separators.iter());
        let own_separators = Separators::new(keys.by_ref().take(width - 1));
        let separator = keys.next().map(<[u8]>::to_vec);
        next.separators = Separators::new(keys);
        self.separators = own_separators;
        move_boundary(&mut self.children, &mut next.children, width, BRANCH_CAPACITY);
        separator
    }
}
