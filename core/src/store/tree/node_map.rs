//! The sorted map from keys to the nodes of the tree.
//!
//! A search in a large B-tree waits for memory at almost every level. So the nodes are stored in
//! numbered slots, and a small cache finds the slots of recently written keys without a search. The
//! cache affects only the speed, never a result or the order of keys.

use super::node::Node;
use crate::api::Key;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::borrow::Borrow;
use core::hint::black_box;
use core::mem;
use core::ops::{Bound, RangeBounds};

/// Number of keys in one set of the cache.
const CACHE_WAYS: usize = 4;
/// Maximum number of sets. The cache then takes 512 KiB.
const MAX_CACHE_SETS: usize = 4 << 10;
/// Number of nodes up to which a search is fast enough without the cache.
const MAX_NODES_WITHOUT_CACHE: usize = 16;
/// Maximum number of keys for one call of [`NodeMap::prefetch`].
const MAX_PREFETCH_KEYS: usize = 32;

#[derive(Clone, Debug, Default)]
pub(crate) struct NodeMap {
    /// The slot of each key.
    index: BTreeMap<Key, u32>,
    slots: Vec<Node>,
    /// Slots without a key. They contain [`Node::vacant`], and are kept for later keys.
    free_slots: Vec<u32>,
    /// The cache. The number of sets is zero or a power of two.
    cache: Vec<CacheSet>,
    cache_insertions: usize,
}

/// Keys with the same hash, each with its slot. The key that was added last comes first.
#[derive(Clone, Debug, Default)]
#[repr(align(64))]
struct CacheSet([Option<(Key, u32)>; CACHE_WAYS]);

impl NodeMap {
    /// Builds the map from a sorted list without duplicates. Inserting the nodes one by one would
    /// leave the B-tree half empty.
    pub(crate) fn from_sorted(nodes: Vec<(Key, Node)>) -> Self {
        let mut slots = Vec::with_capacity(nodes.len());
        let index =
            nodes.into_iter().map(|(key, node)| (key, push_slot(&mut slots, node))).collect();
        Self { index, slots, ..Self::default() }
    }

    pub(crate) fn len(&self) -> usize {
        self.index.len()
    }

    pub(crate) fn contains_key(&self, key: &Key) -> bool {
        self.cached_slot(key).is_some() || self.index.contains_key(key)
    }

    pub(crate) fn get(&self, key: &Key) -> Option<&Node> {
        let slot = self.cached_slot(key).or_else(|| self.index.get(key).copied())?;
        Some(self.node(slot))
    }

    /// Like [`NodeMap::get`], for callers that would have to allocate a [`Key`].
    pub(crate) fn get_by_str(&self, key: &str) -> Option<&Node> {
        self.index.get(key.as_bytes()).map(|slot| self.node(*slot))
    }

    pub(crate) fn get_mut(&mut self, key: &Key) -> Option<&mut Node> {
        let slot = self.cached_slot(key).or_else(|| {
            // The cache shares the memory of long keys with the index.
            let (key, slot) =
                self.index.get_key_value(key).map(|(key, found)| (key.clone(), *found))?;
            self.add_to_cache(key, slot);
            Some(slot)
        })?;
        Some(self.node_mut(slot))
    }

    /// Adds or replaces a node, and returns the replaced one.
    pub(crate) fn insert(&mut self, key: Key, node: Node) -> Option<Node> {
        let (slots, free) = (&mut self.slots, &mut self.free_slots);
        let mut is_new = false;
        let slot = *self.index.entry(key.clone()).or_insert_with(|| {
            is_new = true;
            free.pop().unwrap_or_else(|| push_slot(slots, Node::vacant()))
        });
        // Only lean nodes enter the cache at once, the others when they first change. Keys with a
        // limited lifetime would otherwise enlarge the cache, which slows down every cache miss.
        let is_compact = matches!(node, Node::Compact(_));
        let old = mem::replace(self.node_mut(slot), node);
        if !is_new {
            return Some(old);
        }
        if is_compact {
            self.add_to_cache(key, slot);
        }
        None
    }

    pub(crate) fn remove(&mut self, key: &Key) -> Option<Node> {
        let slot = self.index.remove(key)?;
        let set = self.cache_set_index(key);
        for way in self.cache.get_mut(set).into_iter().flat_map(|set| &mut set.0) {
            way.take_if(|(_, cached)| *cached == slot);
        }
        self.free_slots.push(slot);
        Some(mem::replace(self.node_mut(slot), Node::vacant()))
    }

    /// All nodes, in the order of their keys.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Key, &Node)> {
        self.index.iter().map(|(key, slot)| (key, self.node(*slot)))
    }

    pub(crate) fn range<Q: Ord + ?Sized, R: RangeBounds<Q>>(
        &self,
        bounds: R,
    ) -> impl DoubleEndedIterator<Item = (&Key, &Node)> + use<'_, Q, R>
    where
        Key: Borrow<Q>,
    {
        self.index.range(bounds).map(|(key, slot)| (key, self.node(*slot)))
    }

    /// The nodes from `start` on. Unlike [`NodeMap::range`], the result does not borrow the bound.
    pub(crate) fn iter_from<'a>(
        &'a self,
        start: Bound<&[u8]>,
    ) -> impl Iterator<Item = (&'a Key, &'a Node)> + use<'a> {
        let keys = self.index.range::<[u8], _>((start, Bound::Unbounded));
        keys.map(|(key, slot)| (key, self.node(*slot)))
    }

    /// Loads the cached nodes with these keys into the processor's cache. Each step runs for all
    /// keys before the next step begins, so that the processor waits for their memory in parallel.
    pub(crate) fn prefetch(&self, keys: impl Iterator<Item = Key>) {
        let mut wanted = [const { None }; MAX_PREFETCH_KEYS];
        for (entry, key) in wanted.iter_mut().zip(keys) {
            *entry = self.cache.get(self.cache_set_index(&key)).map(|set| (key, set));
        }
        for (_, set) in wanted.iter().flatten() {
            black_box(set.0.iter().flatten().count());
        }
        let nodes = wanted.each_ref().map(|it| it.as_ref().and_then(|(key, set)| set.find(key)));
        nodes.into_iter().flatten().for_each(|slot| self.node(slot).prefetch());
    }

    fn node(&self, slot: u32) -> &Node {
        self.slots.get(slot as usize).expect("every key has a slot")
    }

    fn node_mut(&mut self, slot: u32) -> &mut Node {
        self.slots.get_mut(slot as usize).expect("every key has a slot")
    }

    fn cache_set_index(&self, key: &Key) -> usize {
        key.hash() & self.cache.len().saturating_sub(1)
    }

    fn cached_slot(&self, key: &Key) -> Option<u32> {
        self.cache.get(self.cache_set_index(key))?.find(key)
    }

    /// Adds a key that the cache does not contain. Grows the cache with its use.
    fn add_to_cache(&mut self, key: Key, slot: u32) {
        self.cache_insertions = self.cache_insertions.saturating_add(1);
        let sets =
            (self.len().min(self.cache_insertions) / 2).next_power_of_two().min(MAX_CACHE_SETS);
        if self.len() > MAX_NODES_WITHOUT_CACHE && sets > self.cache.len() {
            let old = mem::replace(&mut self.cache, alloc::vec![CacheSet::default(); sets]);
            for (key, slot) in old.into_iter().flat_map(|set| set.0).flatten() {
                self.put_in_cache_set(key, slot);
            }
        }
        self.put_in_cache_set(key, slot);
    }

    fn put_in_cache_set(&mut self, key: Key, slot: u32) {
        let set = self.cache_set_index(&key);
        if let Some(CacheSet(ways)) = self.cache.get_mut(set) {
            // Shifts the older keys up to the first free way. A full set loses its oldest key.
            ways.iter_mut().try_fold((key, slot), |newer, way| way.replace(newer));
        }
    }
}

impl CacheSet {
    fn find(&self, key: &Key) -> Option<u32> {
        self.0.iter().flatten().find(|(cached, _)| cached == key).map(|(_, slot)| *slot)
    }
}

/// Stores a node in a new slot, and returns the number of the slot.
fn push_slot(slots: &mut Vec<Node>, node: Node) -> u32 {
    let slot = u32::try_from(slots.len()).expect("a tree has fewer than 2^32 nodes");
    slots.push(node);
    slot
}

impl PartialEq for NodeMap {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Owner, Stat};
    use crate::types::Rng;
    use alloc::format;

    /// Creates a short or a long key.
    fn key(number: u64) -> Key {
        Key::from_path(&format!("{}/{number}", "a".repeat(number as usize % 30)))
    }

    fn node(value: u64) -> Node {
        Node::new("", &value.to_le_bytes(), Stat::default())
    }

    #[test]
    fn node_map_matches_a_btree_map() {
        // The largest number of keys exceeds the capacity of the cache.
        for keys in [10, 300, 3 * (MAX_CACHE_SETS * CACHE_WAYS) as u64] {
            let (mut nodes, mut model) = (NodeMap::default(), BTreeMap::new());
            let mut rng = Rng::new(keys);
            for step in 0..2_000 + 4 * keys {
                let key = key(rng.below(keys));
                nodes.prefetch([key.clone()].into_iter());
                assert_eq!(nodes.get(&key), model.get(&key));
                assert_eq!(nodes.get_by_str(&key), model.get(&key));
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
            assert!(nodes.cache.len() <= MAX_CACHE_SETS);
            assert_eq!(nodes, NodeMap::from_sorted(model.into_iter().collect()));
        }
    }

    #[test]
    fn keys_with_a_time_to_live_do_not_enlarge_the_cache() {
        let mut nodes = NodeMap::default();
        (0..100).for_each(|number| drop(nodes.insert(key(number), node(0))));
        let expiring = Node::new("", b"", Stat { owner: Owner::TimeToLive(1), ..Stat::default() });
        (100..10_000).for_each(|number| drop(nodes.insert(key(number), expiring.clone())));
        assert!(nodes.get_mut(&key(5_000)).is_some() && nodes.cached_slot(&key(5_000)).is_some());
        assert_eq!(nodes.cache.len(), 64);
    }

    #[test]
    fn most_recently_written_keys_are_cached() {
        let mut nodes = NodeMap::default();
        (0..10_000).for_each(|number| drop(nodes.insert(key(number), node(0))));
        let cached = (0..10_000).filter(|number| nodes.cached_slot(&key(*number)).is_some());
        assert!(cached.count() > 9_000);
        assert_eq!(size_of::<CacheSet>() * MAX_CACHE_SETS, 512 << 10);
    }
}
