//! A leaf of the map: entries in the order of their keys.
//!
//! A leaf has a *fingerprint* of each key, which is a hash of one byte. The fingerprints are stored
//! in the parent, beside the pointer to the entries. A search reads only the entries that have the
//! right fingerprint: usually one, and all of the leaf if a client has chosen its keys to collide.

use super::separators::head;
use super::slices::{move_boundary, partition_point, reserve};
use crate::api::Key;
use alloc::vec::Vec;
use core::{iter, mem};

/// Number of entries at which a leaf is full.
pub(super) const LEAF_CAPACITY: usize = 32;

#[derive(Clone)]
pub(super) struct Leaf<V> {
    /// The fingerprint of each entry. The bytes after the last one have no meaning.
    fingerprints: [u8; LEAF_CAPACITY],
    entries: Vec<(Key, V)>,
}

impl<V> Leaf<V> {
    /// The keys of `entries` must ascend, and fit into a leaf.
    pub(super) fn new(entries: Vec<(Key, V)>) -> Self {
        let mut fingerprints = [0; LEAF_CAPACITY];
        for (slot, (key, _)) in fingerprints.iter_mut().zip(&entries) {
            *slot = fingerprint(key.as_bytes());
        }
        Self { fingerprints, entries }
    }

    pub(super) fn entries(&self) -> &[(Key, V)] {
        &self.entries
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&V> {
        self.entries.get(self.position(key)?).map(|(_, value)| value)
    }

    pub(super) fn get_mut(&mut self, key: &[u8]) -> Option<&mut V> {
        let index = self.position(key)?;
        self.entries.get_mut(index).map(|(_, value)| value)
    }

    /// The first entry with the fingerprint of this key. Finding it reads no entry.
    #[inline]
    pub(super) fn likely_entry(&self, key: &[u8]) -> Option<&(Key, V)> {
        candidates(&self.fingerprints, fingerprint(key)).find_map(|index| self.entries.get(index))
    }

    #[inline]
    fn position(&self, key: &[u8]) -> Option<usize> {
        let has_key =
            |index: &usize| self.entries.get(*index).is_some_and(|it| it.0.as_bytes() == key);
        candidates(&self.fingerprints, fingerprint(key)).find(has_key)
    }

    /// Returns the previous value of the key. The leaf must not be full.
    pub(super) fn insert(&mut self, key: Key, value: V) -> Option<V> {
        let index = partition_point(&self.entries, |(other, _)| *other < key);
        if let Some((other, previous)) = self.entries.get_mut(index)
            && *other == key
        {
            return Some(mem::replace(previous, value));
        }
        self.fingerprints.copy_within(index..LEAF_CAPACITY - 1, index + 1);
        *self.fingerprints.get_mut(index).expect("the leaf is not full") =
            fingerprint(key.as_bytes());
        reserve(&mut self.entries, LEAF_CAPACITY);
        self.entries.insert(index, (key, value));
        None
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<V> {
        let index = self.position(key)?;
        self.fingerprints.copy_within(index + 1.., index);
        Some(self.entries.remove(index).1)
    }

    /// Moves entries to or from the next leaf, until this leaf has `len` entries.
    pub(super) fn redistribute(&mut self, next: &mut Self, len: usize) {
        let mut fingerprints = [0; 2 * LEAF_CAPACITY];
        *chunk_at(&mut fingerprints, 0) = self.fingerprints;
        *chunk_at(&mut fingerprints, self.entries.len()) = next.fingerprints;
        self.fingerprints = *chunk_at(&mut fingerprints, 0);
        next.fingerprints = *chunk_at(&mut fingerprints, len);
        move_boundary(&mut self.entries, &mut next.entries, len, LEAF_CAPACITY);
    }
}

/// The indexes of the fingerprints that equal `wanted`, in no particular order. Compares eight at a
/// time. Rarely, it also returns another index.
#[inline]
fn candidates(fingerprints: &[u8; LEAF_CAPACITY], wanted: u8) -> impl Iterator<Item = usize> {
    const LOW_BITS: u64 = u64::from_ne_bytes([1; 8]);
    // Bit `8 * byte + word` stands for the fingerprint `8 * word + byte`.
    let mut matches = 0_u64;
    for (word, bytes) in fingerprints.as_chunks().0.iter().enumerate() {
        let differences = u64::from_le_bytes(*bytes) ^ u64::from_ne_bytes([wanted; 8]);
        let zero_bytes = (differences.wrapping_sub(LOW_BITS) & !differences) >> 7 & LOW_BITS;
        matches |= zero_bytes << word;
    }
    iter::from_fn(move || {
        let bit = matches.trailing_zeros() as usize;
        matches &= matches.checked_sub(1)?;
        Some(bit % 8 * 8 + bit / 8)
    })
}

fn chunk_at(fingerprints: &mut [u8], start: usize) -> &mut [u8; LEAF_CAPACITY] {
    let chunk = fingerprints.get_mut(start..).and_then(<[u8]>::first_chunk_mut);
    chunk.expect("a leaf has at most `LEAF_CAPACITY` entries")
}

/// A multiplicative hash of the whole key. Keys in one leaf can differ at any position.
#[inline]
pub(super) fn fingerprint(key: &[u8]) -> u8 {
    /// 2^64 divided by the golden ratio.
    const HASH_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
    let mix = |hash: u64, word: u64| (hash.rotate_left(32) ^ word).wrapping_mul(HASH_MULTIPLIER);
    let (words, rest) = key.as_chunks();
    let hash = words.iter().map(|word| u64::from_le_bytes(*word)).fold(0, mix);
    (mix(hash, head(key, key.len() - rest.len()).swap_bytes()) >> 56) as u8
}
