//! Compares the map with `BTreeMap`, and checks its structure.

use super::leaf::{LEAF_CAPACITY, fingerprint};
use super::separators::head;
use super::subtree::Subtree;
use super::{BATCH_LEN, NodeMap};
use crate::api::Key;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};
use core::ops::{Bound, RangeBounds};
use proptest::prelude::*;

/// Enough keys for a tree of four levels.
const KEY_COUNT: usize = 3_000;

/// Families of keys, each of which is hard for another part of the search.
const KEY_FAMILIES: [fn(usize) -> String; 5] = [
    |n| format!("bench\0{n}"),
    // Long prefixes, and equal heads.
    |n| {
        format!("tables\0events_{}\0replicas\0replica-{}\0parts\0{}", n / 600, n / 200 % 3, n % 200)
    },
    // Keys that differ only in trailing NULs, which look like the padding of a head.
    |n| format!("{}{}", n / 100, "\0".repeat(n % 100)),
    // The empty key, keys that are prefixes of others, and prefixes that end within a character.
    |n| format!("{:b}", n + 1)[1..].replace('0', "è").replace('1', "é"),
    // A prefix that changes whenever a key is added at either end.
    |n| format!("{}{}", "a".repeat(n / 40), n % 40),
];

struct Shape {
    depth: usize,
    leaves: usize,
}

/// Checks all invariants of a subtree whose keys must be within `bounds`.
fn check_subtree(subtree: &Subtree<usize>, bounds: (Bound<&[u8]>, Bound<&[u8]>)) -> Shape {
    assert!(!subtree.is_full());
    let branch = match subtree {
        Subtree::Leaf(leaf) => {
            assert!(leaf.entries().is_sorted_by(|a, b| a.0 < b.0));
            for (key, value) in leaf.entries() {
                assert!(RangeBounds::<[u8]>::contains(&bounds, key.as_bytes()));
                assert_eq!(leaf.get(key.as_bytes()), Some(value), "the fingerprint of {key:?}");
            }
            return Shape { depth: 1, leaves: 1 };
        }
        Subtree::Branch(branch) => branch,
    };
    let separators: Vec<&[u8]> = branch.separators.iter().collect();
    assert!(!separators.is_empty() && separators.is_sorted_by(|a, b| a < b));
    assert!(separators.iter().all(|key| RangeBounds::<[u8]>::contains(&bounds, *key)));
    assert_eq!(branch.children.len(), separators.len() + 1);
    let mut shapes = Vec::new();
    for (index, child) in branch.children.iter().enumerate() {
        assert!(!child.is_sparse());
        let start = index.checked_sub(1).map_or(bounds.0, |it| Bound::Included(separators[it]));
        let end = separators.get(index).map_or(bounds.1, |key| Bound::Excluded(*key));
        if let Bound::Excluded(key) = end
            && index < separators.len()
        {
            assert_eq!(branch.separators.child_index(key), index + 1, "the head of {key:?}");
        }
        shapes.push(check_subtree(child, (start, end)));
    }
    assert!(shapes.iter().all(|shape| shape.depth == shapes[0].depth));
    Shape { depth: shapes[0].depth + 1, leaves: shapes.iter().map(|shape| shape.leaves).sum() }
}

/// The map, and a `BTreeMap` that gets the same operations.
struct Maps {
    map: NodeMap<usize>,
    reference: BTreeMap<Key, usize>,
    next_value: usize,
}

impl Maps {
    fn new(keys: &[Key]) -> Self {
        let entries: Vec<(Key, usize)> = keys.iter().cloned().zip(0..).collect();
        let reference = entries.iter().cloned().collect();
        Self { map: entries.into(), reference, next_value: keys.len() }
    }

    fn insert(&mut self, key: &Key) {
        self.next_value += 1;
        let expected = self.reference.insert(key.clone(), self.next_value);
        assert_eq!(self.map.insert(key.clone(), self.next_value), expected);
    }

    fn update(&mut self, key: &Key) {
        self.next_value += 1;
        assert_eq!(self.map.get(key), self.reference.get(key));
        for value in self.map.get_mut(key).into_iter().chain(self.reference.get_mut(key)) {
            *value = self.next_value;
        }
    }

    fn remove(&mut self, key: &Key) {
        assert_eq!(self.map.remove(key), self.reference.remove(key));
    }

    /// Takes all entries of a range. The bits of `directions` choose the end for each step.
    fn check_range(&self, bounds: (Bound<&Key>, Bound<&Key>), mut directions: u64) {
        let mut actual = self.map.range::<Key, _>(bounds);
        let mut expected = self.reference.iter().filter(|(key, _)| bounds.contains(*key));
        assert_eq!(self.map.range::<Key, _>(bounds).count(), expected.clone().count());
        loop {
            directions = directions.rotate_left(1);
            let (entry, expected_entry) = if directions & 1 == 0 {
                (actual.next(), expected.next())
            } else {
                (actual.next_back(), expected.next_back())
            };
            assert_eq!(entry, expected_entry, "{bounds:?}");
            if entry.is_none() {
                assert_eq!((actual.next(), actual.next_back()), (None, None));
                return;
            }
        }
    }

    fn check(&self) -> Shape {
        assert_eq!(self.map.len(), self.reference.len());
        assert!(self.map.iter().eq(&self.reference));
        check_subtree(&self.map.root, (Bound::Unbounded, Bound::Unbounded))
    }
}

fn sorted_keys(family: usize) -> Vec<Key> {
    let mut keys: Vec<Key> = (0..KEY_COUNT).map(|n| Key::from(&*KEY_FAMILIES[family](n))).collect();
    keys.sort();
    keys
}

/// Indexes of keys: `count` of them, at a distance of `stride`.
#[derive(Clone, Debug)]
struct KeyRun {
    start: usize,
    stride: usize,
    count: usize,
}

#[derive(Clone, Debug)]
enum Step {
    Insert(KeyRun),
    Update(KeyRun),
    Remove(KeyRun),
    Range { start: Bound<usize>, end: Bound<usize>, directions: u64 },
    Clone,
}

fn step() -> impl Strategy<Value = Step> {
    let run = || {
        let stride = prop_oneof![Just(1), Just(KEY_COUNT - 1), 1..KEY_COUNT];
        (0..KEY_COUNT, stride, prop_oneof![1..40_usize, 1..KEY_COUNT])
            .prop_map(|(start, stride, count)| KeyRun { start, stride, count })
    };
    let bound = || {
        let index = || 0..KEY_COUNT;
        prop_oneof![
            3 => index().prop_map(Bound::Included),
            3 => index().prop_map(Bound::Excluded),
            1 => Just(Bound::Unbounded),
        ]
    };
    let directions = prop_oneof![Just(0), Just(u64::MAX), any::<u64>()];
    prop_oneof![
        3 => run().prop_map(Step::Insert),
        1 => run().prop_map(Step::Update),
        3 => run().prop_map(Step::Remove),
        3 => (bound(), bound(), directions)
            .prop_map(|(start, end, directions)| Step::Range { start, end, directions }),
        1 => Just(Step::Clone),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn map_behaves_like_a_btree_map(
        family in 0..KEY_FAMILIES.len(),
        loaded_count in prop_oneof![Just(0), 0..KEY_COUNT],
        steps in prop::collection::vec(step(), 1..16),
    ) {
        let keys = sorted_keys(family);
        let keys_of = |run: KeyRun| {
            let keys = &keys;
            (0..run.count).map(move |n| &keys[(run.start + n * run.stride) % KEY_COUNT])
        };
        let mut maps = Maps::new(&keys[..loaded_count]);
        for step in steps {
            match step {
                Step::Insert(run) => keys_of(run).for_each(|key| maps.insert(key)),
                Step::Update(run) => keys_of(run).for_each(|key| maps.update(key)),
                Step::Remove(run) => keys_of(run).for_each(|key| maps.remove(key)),
                Step::Range { start, end, directions } => {
                    maps.check_range((start.map(|it| &keys[it]), end.map(|it| &keys[it])), directions);
                }
                Step::Clone => maps.map = maps.map.clone(),
            }
            maps.check();
        }
    }
}

proptest! {
    #[test]
    fn head_is_the_padded_bytes_at_the_offset(
        key in prop::collection::vec(any::<u8>(), 0..20),
        offset in 0..24_usize,
    ) {
        let padded = core::array::from_fn(|index| key.get(offset + index).copied().unwrap_or(0));
        prop_assert_eq!(head(&key, offset), u64::from_be_bytes(padded));
    }
}

#[test]
fn ranges_begin_and_end_at_every_position() {
    let keys = &sorted_keys(0)[..5 * LEAF_CAPACITY];
    let mut maps = Maps::new(keys);
    // Also removes keys that remain as separators.
    keys.iter().step_by(3).for_each(|key| maps.remove(key));
    let kinds = [Bound::Included, Bound::Excluded];
    for (index, start) in keys.iter().enumerate() {
        for distance in [-40, -1, 0, 1, 70] {
            let Some(end) = keys.get(index.wrapping_add_signed(distance)) else { continue };
            for (start_kind, end_kind) in kinds.iter().flat_map(|a| kinds.map(|b| (a, b))) {
                maps.check_range((start_kind(start), end_kind(end)), 0);
                maps.check_range((start_kind(start), end_kind(end)), u64::MAX);
            }
        }
    }
}

#[test]
fn keys_in_order_fill_the_leaves_and_removals_free_them() {
    let ascending = sorted_keys(1);
    let descending: Vec<Key> = ascending.iter().rev().cloned().collect();
    for keys in [&ascending, &descending] {
        // The keys are added between others, as in a directory of a larger tree.
        let mut maps = Maps::new(&["", "z"].map(Key::from));
        keys.iter().for_each(|key| maps.insert(key));
        let shape = maps.check();
        assert_eq!(shape.depth, 4);
        assert!(KEY_COUNT * 100 / (shape.leaves * LEAF_CAPACITY) >= 85, "{} leaves", shape.leaves);
        keys.iter().for_each(|key| maps.remove(key));
        assert_eq!(maps.check().depth, 1);
    }
}

#[test]
fn loading_uses_as_few_leaves_as_possible() {
    let keys = sorted_keys(0);
    for count in (0..300).chain([KEY_COUNT]) {
        let leaves = Maps::new(&keys[..count]).check().leaves;
        assert_eq!(leaves, count.div_ceil(LEAF_CAPACITY - 1).max(1));
    }
}

#[test]
fn loading_accepts_unsorted_and_repeated_keys() {
    Maps::new(&["b", "a", "c"].map(Key::from)).check();
    Maps::new(&["a", "b", "b"].map(Key::from)).check();
}

#[test]
fn keys_with_the_same_fingerprint_are_told_apart() {
    let keys = (0..).map(|n| Key::from(&*format!("k{n}")));
    let keys: Vec<Key> = keys.filter(|key| fingerprint(key.as_bytes()) == 0).take(100).collect();
    let mut maps = Maps::new(&[]);
    keys.iter().step_by(2).for_each(|key| maps.insert(key));
    keys.iter().for_each(|key| maps.update(key));
    keys.iter().step_by(3).for_each(|key| maps.remove(key));
    maps.check();
}

#[test]
fn batches_find_what_single_searches_find() {
    for family in 0..KEY_FAMILIES.len() {
        let keys = sorted_keys(family);
        let map = NodeMap::from(keys.iter().cloned().zip(0..).step_by(2).collect::<Vec<_>>());
        let shuffled: Vec<Key> =
            (0..keys.len()).map(|n| keys[n * 7 % keys.len()].clone()).collect();
        for batch in [1, 5, BATCH_LEN].into_iter().flat_map(|len| shuffled.chunks(len)) {
            assert!(map.get_batch(batch).eq(batch.iter().map(|key| map.get(key))), "{batch:?}");
        }
        assert_eq!(map.get_batch(&[]).count(), 0);
    }
}

#[test]
fn similar_keys_have_different_fingerprints() {
    for family in [0, 1] {
        let fingerprints: Vec<u8> =
            sorted_keys(family).iter().map(|key| fingerprint(key.as_bytes())).collect();
        let collides = |it: &&[u8]| it[1..].contains(&it[0]);
        let collisions = fingerprints.windows(LEAF_CAPACITY).filter(collides).count();
        // Random fingerprints would collide in 11 % of the cases.
        assert!(collisions < KEY_COUNT / 5, "{collisions} collisions");
    }
}

#[test]
fn equality_depends_on_the_entries_only() {
    let entries: Vec<(Key, usize)> = sorted_keys(0).into_iter().zip(0..).collect();
    let loaded = NodeMap::from(entries.clone());
    let mut inserted = NodeMap::from(vec![]);
    for (key, value) in entries.iter().rev() {
        inserted.insert(key.clone(), *value);
    }
    assert_eq!(loaded, inserted);
    inserted.insert(entries[7].0.clone(), 0);
    assert_ne!(loaded, inserted);
}
