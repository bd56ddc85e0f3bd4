//! A sorted map for keys that usually come and go in ascending order, such as request numbers.

use alloc::collections::{BTreeMap, VecDeque};
use core::hash::{Hash, Hasher};

/// Number of elements for which an empty map keeps its memory.
const RETAINED_CAPACITY: usize = 1 << 10;

/// A sorted map in which adding the greatest key and removing the smallest one take constant time.
/// Other changes take amortised logarithmic time.
#[derive(Clone, Debug)]
pub(crate) struct QueueMap<K, V> {
    /// Elements that a change out of order has moved out of `queue`. Their keys are smaller than
    /// all keys in `queue`.
    overflow_map: BTreeMap<K, V>,
    queue: VecDeque<(K, V)>,
}

impl<K: Ord + Copy, V> QueueMap<K, V> {
    pub(crate) const fn new() -> Self {
        Self { overflow_map: BTreeMap::new(), queue: VecDeque::new() }
    }

    pub(crate) fn len(&self) -> usize {
        self.overflow_map.len() + self.queue.len()
    }

    /// The smallest key.
    pub(crate) fn first_key(&self) -> Option<K> {
        let spilled = self.overflow_map.first_key_value().map(|(key, _)| *key);
        spilled.or_else(|| self.queue.front().map(|(key, _)| *key))
    }

    /// Adds an element, or replaces the value of an existing key.
    pub(crate) fn insert(&mut self, key: K, value: V) {
        let last = self.queue.back().map(|(last, _)| last);
        let last = last.or_else(|| self.overflow_map.last_key_value().map(|(last, _)| last));
        if last.is_none_or(|last| *last < key) {
            return self.queue.push_back((key, value));
        }
        self.move_to_overflow_while(|other| other <= key);
        self.overflow_map.insert(key, value);
    }

    pub(crate) fn remove(&mut self, key: K) -> Option<V> {
        self.move_to_overflow_while(|other| other < key);
        let Some((_, value)) = self.queue.pop_front_if(|(first, _)| *first == key) else {
            return self.overflow_map.remove(&key);
        };
        if self.queue.is_empty() {
            self.queue.shrink_to(RETAINED_CAPACITY);
        }
        Some(value)
    }

    pub(crate) fn get_mut(&mut self, key: K) -> Option<&mut V> {
        match self.queue.binary_search_by_key(&key, |(key, _)| *key) {
            Ok(index) => self.queue.get_mut(index).map(|(_, value)| value),
            Err(_) => self.overflow_map.get_mut(&key),
        }
    }

    /// All elements, in the order of their keys.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.overflow_map.iter().chain(self.queue.iter().map(|(key, value)| (key, value)))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        self.overflow_map.iter_mut().chain(self.queue.iter_mut().map(|(key, value)| (&*key, value)))
    }

    /// The elements whose keys are at least `from`, in order.
    pub(crate) fn range_from(&self, from: K) -> impl Iterator<Item = (&K, &V)> {
        let queued = self.queue.range(self.index_of(from)..);
        self.overflow_map.range(from..).chain(queued.map(|(key, value)| (key, value)))
    }

    pub(crate) fn range_from_mut(&mut self, from: K) -> impl Iterator<Item = (&K, &mut V)> {
        let queued = self.queue.range_mut(self.index_of(from)..);
        self.overflow_map.range_mut(from..).chain(queued.map(|(key, value)| (&*key, value)))
    }

    /// Removes all elements, and returns them in the order of their keys.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = (K, V)> + use<K, V> {
        let Self { overflow_map: spilled, queue } = core::mem::replace(self, Self::new());
        spilled.into_iter().chain(queue)
    }

    fn index_of(&self, key: K) -> usize {
        match self.queue.back() {
            Some((last, _)) if *last >= key => self.queue.partition_point(|(it, _)| *it < key),
            _ => self.queue.len(),
        }
    }

    fn move_to_overflow_while(&mut self, should_spill: impl Fn(K) -> bool) {
        while let Some((key, value)) = self.queue.pop_front_if(|(key, _)| should_spill(*key)) {
            self.overflow_map.insert(key, value);
        }
    }
}

impl<K: Ord + Copy, V: PartialEq> PartialEq for QueueMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<K: Ord + Copy, V: Eq> Eq for QueueMap<K, V> {}

impl<K: Ord + Copy + Hash, V: Hash> Hash for QueueMap<K, V> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len().hash(state);
        self.iter().for_each(|element| element.hash(state));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn keys_in_order_stay_in_the_queue() {
        let mut map = QueueMap::new();
        for key in 0..10 * RETAINED_CAPACITY {
            map.insert(key, ());
        }
        for key in 0..10 * RETAINED_CAPACITY {
            assert_eq!(map.remove(key), Some(()));
            assert!(map.overflow_map.is_empty());
        }
        assert!(map.queue.capacity() < 2 * RETAINED_CAPACITY);
    }

    proptest! {
        #[test]
        fn behaves_like_btree_map(steps in prop::collection::vec((0..4u8, 0..8usize), 0..80)) {
            let (mut map, mut model) = (QueueMap::new(), BTreeMap::new());
            for (step, (kind, offset)) in steps.into_iter().enumerate() {
                let key = step / 2 + offset;
                match kind {
                    0 | 1 => {
                        map.insert(key, step);
                        model.insert(key, step);
                    }
                    2 => prop_assert_eq!(map.remove(key), model.remove(&key)),
                    _ => prop_assert_eq!(map.get_mut(key), model.get_mut(&key)),
                }
                prop_assert_eq!((map.len(), map.first_key()), (model.len(), model.keys().next().copied()));
                prop_assert!(map.iter().eq(&model) && map.iter_mut().eq(&mut model));
                prop_assert!(map.range_from(key).eq(model.range(key..)));
                prop_assert!(map.range_from_mut(key).eq(model.range_mut(key..)));
            }
            let mut ordered = QueueMap::new();
            model.iter().for_each(|(key, value)| ordered.insert(*key, *value));
            prop_assert_eq!(&map, &ordered);
            prop_assert!(map.take_all().eq(model));
        }
    }
}
