//! The sorted map from keys to the nodes of the tree.
//!
//! A search in a large B-tree waits for memory at almost every level. So the nodes are stored in
//! numbered slots, and a small cache finds the slots of recently written keys without a search. The
//! cache affects only the speed, never a result or the order of keys.

use super::key::Key;
use super::node::Node;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::borrow::Borrow;
use core::hint::black_box;
use core::mem;
use core::ops::{Bound, RangeBounds};

/// Number of keys in one set of the cache.
const WAYS: usize = 4;
/// Maximum number of sets. The cache then takes 512 KiB.
const SETS: usize = 4 << 10;
/// Number of nodes up to which a search is fast enough without the cache.
const FEW: usize = 16;
/// Maximum number of keys for one call of [`Nodes::prefetch`].
const PREFETCH: usize = 32;

#[derive(Clone, Debug, Default)]
pub(super) struct Nodes {
    /// The slot of each key.
    index: BTreeMap<Key, u32>,
    slots: Vec<Node>,
    /// Slots without a key. They contain [`Node::vacant`], and are kept for later keys.
    free: Vec<u32>,
    /// The cache. The number of sets is zero or a power of two.
    recent: Vec<Set>,
    /// Number of times that a key was added to the cache.
    remembered: usize,
}

/// Keys with the same hash, each with its slot. The key that was added last comes first.
#[derive(Clone, Debug, Default)]
#[repr(align(64))]
struct Set([Option<(Key, u32)>; WAYS]);

impl Nodes {
    /// Builds the map from a sorted list without duplicates. Inserting the nodes one by one would
    /// leave the B-tree half empty.
    pub(super) fn from_sorted(nodes: Vec<(Key, Node)>) -> Self {
        let mut slots = Vec::with_capacity(nodes.len());
        let index = nodes.into_iter().map(|(key, node)| (key, push(&mut slots, node))).collect();
        Self { index, slots, ..Self::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.index.len()
    }

    pub(super) fn contains_key(&self, key: &Key) -> bool {
        self.cached(key).is_some() || self.index.contains_key(key)
    }

    pub(super) fn get(&self, key: &Key) -> Option<&Node> {
        let slot = self.cached(key).or_else(|| self.index.get(key).copied())?;
        Some(self.node(slot))
    }

    /// Like [`Nodes::get`], for callers that would have to allocate a [`Key`].
    pub(super) fn search(&self, key: &str) -> Option<&Node> {
        self.index.get(key.as_bytes()).map(|slot| self.node(*slot))
    }

    pub(super) fn get_mut(&mut self, key: &Key) -> Option<&mut Node> {
        let slot = self.cached(key).or_else(|| {
            // The cache shares the memory of long keys with the index.
            let (key, slot) = self.index.get_key_value(key).map(|(key, at)| (key.clone(), *at))?;
            self.remember(key, slot);
            Some(slot)
        })?;
        Some(self.node_mut(slot))
    }

    /// Adds or replaces a node, and returns the replaced one.
    pub(super) fn insert(&mut self, key: Key, node: Node) -> Option<Node> {
        let (slots, free) = (&mut self.slots, &mut self.free);
        let mut is_new = false;
        let slot = *self.index.entry(key.clone()).or_insert_with(|| {
            is_new = true;
            free.pop().unwrap_or_else(|| push(slots, Node::vacant()))
        });
        // Only lean nodes enter the cache at once, the others when they first change. Keys with a
        // limited lifetime would otherwise enlarge the cache, which slows down every cache miss.
        let is_lean = matches!(node, Node::Lean(_));
        let old = mem::replace(self.node_mut(slot), node);
        if !is_new {
            return Some(old);
        }
        if is_lean {
            self.remember(key, slot);
        }
        None
    }

    pub(super) fn remove(&mut self, key: &Key) -> Option<Node> {
        let slot = self.index.remove(key)?;
        let set = self.set_of(key);
        for way in self.recent.get_mut(set).into_iter().flat_map(|set| &mut set.0) {
            way.take_if(|(_, cached)| *cached == slot);
        }
        self.free.push(slot);
        Some(mem::replace(self.node_mut(slot), Node::vacant()))
    }

    /// All nodes, in the order of their keys.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Key, &Node)> {
        self.index.iter().map(|(key, slot)| (key, self.node(*slot)))
    }

    pub(super) fn range<Q: Ord + ?Sized, R: RangeBounds<Q>>(
        &self,
        bounds: R,
    ) -> impl DoubleEndedIterator<Item = (&Key, &Node)> + use<'_, Q, R>
    where
        Key: Borrow<Q>,
    {
        self.index.range(bounds).map(|(key, slot)| (key, self.node(*slot)))
    }

    /// The nodes from `start` on. Unlike [`Nodes::range`], the result does not borrow the bound.
    pub(super) fn tail<'a>(
        &'a self,
        start: Bound<&[u8]>,
    ) -> impl Iterator<Item = (&'a Key, &'a Node)> + use<'a> {
        let keys = self.index.range::<[u8], _>((start, Bound::Unbounded));
        keys.map(|(key, slot)| (key, self.node(*slot)))
    }

    /// Loads the cached nodes with these keys into the processor's cache. Each step runs for all
    /// keys before the next step begins, so that the processor waits for their memory in parallel.
    pub(super) fn prefetch(&self, keys: impl Iterator<Item = Key>) {
        let mut wanted = [const { None }; PREFETCH];
        for (place, key) in wanted.iter_mut().zip(keys) {
            *place = self.recent.get(self.set_of(&key)).map(|set| (key, set));
        }
        for (_, set) in wanted.iter().flatten() {
            black_box(set.0.iter().flatten().count());
        }
        let nodes = wanted.each_ref().map(|it| it.as_ref().and_then(|(key, set)| set.find(key)));
        nodes.into_iter().flatten().for_each(|slot| self.node(slot).fetch());
    }

    fn node(&self, slot: u32) -> &Node {
        self.slots.get(slot as usize).expect("every key has a slot")
    }

    fn node_mut(&mut self, slot: u32) -> &mut Node {
        self.slots.get_mut(slot as usize).expect("every key has a slot")
    }

    fn set_of(&self, key: &Key) -> usize {
        key.hash() & self.recent.len().saturating_sub(1)
    }

    fn cached(&self, key: &Key) -> Option<u32> {
        self.recent.get(self.set_of(key))?.find(key)
    }

    /// Adds a key that the cache does not contain. Grows the cache with its use.
    fn remember(&mut self, key: Key, slot: u32) {
        self.remembered = self.remembered.saturating_add(1);
        let sets = (self.len().min(self.remembered) / 2).next_power_of_two().min(SETS);
        if self.len() > FEW && sets > self.recent.len() {
            let old = mem::replace(&mut self.recent, alloc::vec![Set::default(); sets]);
            for (key, slot) in old.into_iter().flat_map(|set| set.0).flatten() {
                self.put_in_set(key, slot);
            }
        }
        self.put_in_set(key, slot);
    }

    fn put_in_set(&mut self, key: Key, slot: u32) {
        let set = self.set_of(&key);
        if let Some(Set(ways)) = self.recent.get_mut(set) {
            // Shifts the older keys up to the first free way. A full set loses its oldest key.
            ways.iter_mut().try_fold((key, slot), |newer, way| way.replace(newer));
        }
    }
}

impl Set {
    fn find(&self, key: &Key) -> Option<u32> {
        self.0.iter().flatten().find(|(cached, _)| cached == key).map(|(_, slot)| *slot)
    }
}

/// Stores a node in a new slot, and returns the number of the slot.
fn push(slots: &mut Vec<Node>, node: Node) -> u32 {
    let slot = u32::try_from(slots.len()).expect("a tree has fewer than 2^32 nodes");
    slots.push(node);
    slot
}

impl PartialEq for Nodes {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

#[cfg(test)]
mod tests {
    use super::super::stat::{Owner, Stat};
    use super::*;
    use crate::words::Rng;
    use alloc::format;

    /// Creates a short or a long key.
    fn key(number: u64) -> Key {
        Key::of(&format!("{}/{number}", "a".repeat(number as usize % 30)))
    }

    fn node(value: u64) -> Node {
        Node::new("", &value.to_le_bytes(), Stat::default())
    }

    #[test]
    fn the_cache_changes_no_result() {
        // The largest number of keys exceeds the capacity of the cache.
        for keys in [10, 300, 3 * (SETS * WAYS) as u64] {
            let (mut nodes, mut model) = (Nodes::default(), BTreeMap::new());
            let mut rng = Rng::new(keys);
            for step in 0..2_000 + 4 * keys {
                let key = key(rng.below(keys));
                nodes.prefetch([key.clone()].into_iter());
                assert_eq!(nodes.get(&key), model.get(&key));
                assert_eq!(nodes.search(&key), model.get(&key));
                assert_eq!(nodes.contains_key(&key), model.contains_key(&key));
                match rng.below(4) {
                    0 => assert_eq!(nodes.remove(&key), model.remove(&key)),
                    1 => assert_eq!(
                        nodes.get_mut(&key).map(|old| mem::replace(old, node(step))),
                        model.get_mut(&key).map(|old| mem::replace(old, node(step)))
                    ),
                    _ => assert_eq!(
                        nodes.insert(key.clone(), node(step)),
                        model.insert(key, node(step))
                    ),
                }
            }
            assert!(nodes.iter().eq(&model));
            assert!(nodes.slots.len() as u64 <= keys, "free slots are used again");
            assert!(nodes.recent.len() <= SETS);
            assert_eq!(nodes, Nodes::from_sorted(model.into_iter().collect()));
        }
    }

    #[test]
    fn keys_with_a_time_to_live_do_not_enlarge_the_cache() {
        let mut nodes = Nodes::default();
        (0..100).for_each(|number| drop(nodes.insert(key(number), node(0))));
        let expiring = Node::new("", b"", Stat { owner: Owner::TimeToLive(1), ..Stat::default() });
        (100..10_000).for_each(|number| drop(nodes.insert(key(number), expiring.clone())));
        assert!(nodes.get_mut(&key(5_000)).is_some() && nodes.cached(&key(5_000)).is_some());
        assert_eq!(nodes.recent.len(), 64);
    }

    #[test]
    fn most_recently_written_keys_are_cached() {
        let mut nodes = Nodes::default();
        (0..10_000).for_each(|number| drop(nodes.insert(key(number), node(0))));
        let cached = (0..10_000).filter(|number| nodes.cached(&key(*number)).is_some());
        assert!(cached.count() > 9_000);
        assert_eq!(size_of::<Set>() * SETS, 512 << 10);
    }
}
