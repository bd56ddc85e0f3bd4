//! The keys that separate the children of a branch.
//!
//! Neighbouring paths have a long prefix in common. A search compares this prefix once, and then
//! only the *heads* of the keys: their next eight bytes, as integers in one small array. It reads
//! whole keys only where the heads are equal, and finds them side by side in one buffer.

use alloc::vec::Vec;
use core::cmp::Ordering;

/// Number of children at which a branch is full. It is small in tests, so that they reach deep
/// trees with few keys.
pub(super) const BRANCH_CAPACITY: usize = if cfg!(test) { 9 } else { 64 };

/// The square root of [`BRANCH_CAPACITY`], which minimises the comparisons of a search.
const HEADS_PER_GROUP: usize = BRANCH_CAPACITY.isqrt();

/// Fewer than [`BRANCH_CAPACITY`] keys, in ascending order.
#[derive(Clone)]
pub(super) struct Separators {
    len: usize,
    /// Length of the longest prefix that all keys have in common.
    prefix_bytes: usize,
    /// The keys, one after the other.
    bytes: Vec<u8>,
    /// Key `i` is `bytes[offsets[i]..offsets[i + 1]]`.
    offsets: [u32; BRANCH_CAPACITY],
    /// For each key, its head after the prefix. The rest of the array is `u64::MAX`.
    heads: [u64; BRANCH_CAPACITY],
}

#[expect(
    clippy::indexing_slicing,
    reason = "indexes are at most `len`, and offsets are in `bytes`"
)]
impl Separators {
    pub(super) fn new<'a>(keys: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let mut separators = Self {
            len: 0,
            prefix_bytes: 0,
            bytes: Vec::new(),
            offsets: [0; BRANCH_CAPACITY],
            heads: [u64::MAX; BRANCH_CAPACITY],
        };
        for key in keys {
            separators.insert(separators.len, key);
        }
        separators
    }

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub(super) fn get(&self, index: usize) -> Option<&[u8]> {
        (index < self.len).then(|| self.key(index))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.len).map(|index| self.key(index))
    }

    #[inline]
    fn key(&self, index: usize) -> &[u8] {
        &self.bytes[self.offsets[index] as usize..self.offsets[index + 1] as usize]
    }

    /// The index of the child that `key` belongs to: the number of separators up to and including
    /// `key`.
    #[inline]
    pub(super) fn child_index(&self, key: &[u8]) -> usize {
        match key.get(..self.prefix_bytes).unwrap_or(key).cmp(&self.bytes[..self.prefix_bytes]) {
            Ordering::Less => return 0,
            Ordering::Greater => return self.len,
            Ordering::Equal => {}
        }
        let key_head = head(key, self.prefix_bytes);
        let mut end = self.count_heads(|other| other <= key_head);
        if self.heads[..end].last() != Some(&key_head) {
            return end;
        }
        let mut start = self.count_heads(|other| other < key_head);
        while start < end {
            let middle = start.midpoint(end);
            if self.key(middle) <= key {
                start = middle + 1;
            } else {
                end = middle;
            }
        }
        end
    }

    /// Number of heads for which `is_before` is true. They must precede the others.
    ///
    /// Finds the right group of heads, and then the position in it. Unlike in a binary search, the
    /// loads of a step do not depend on each other, so their cache misses overlap.
    #[inline]
    fn count_heads(&self, is_before: impl Fn(u64) -> bool) -> usize {
        let (groups, _) = self.heads.as_chunks::<HEADS_PER_GROUP>();
        let group = groups[1..].iter().filter(|heads| is_before(heads[0])).count();
        let in_group = groups[group].iter().filter(|head| is_before(**head)).count();
        self.len.min(group * HEADS_PER_GROUP + in_group)
    }

    pub(super) fn insert(&mut self, index: usize, key: &[u8]) {
        self.heads.copy_within(index..self.len, index + 1);
        self.offsets.copy_within(index..=self.len, index + 1);
        self.len += 1;
        self.replace(index, key);
    }

    pub(super) fn remove(&mut self, index: usize) {
        self.replace_bytes(index, &[]);
        self.heads.copy_within(index + 1..=self.len, index);
        self.offsets.copy_within(index + 1..=self.len, index);
        self.len -= 1;
        self.update_prefix();
    }

    pub(super) fn replace(&mut self, index: usize, key: &[u8]) {
        self.replace_bytes(index, key);
        self.heads[index] = head(key, self.prefix_bytes);
        self.update_prefix();
    }

    fn replace_bytes(&mut self, index: usize, key: &[u8]) {
        let (start, end) = (self.offsets[index], self.offsets[index + 1]);
        self.bytes.splice(start as usize..end as usize, key.iter().copied());
        let growth = (key.len() as u32).wrapping_sub(end - start);
        for offset in &mut self.offsets[index + 1..=self.len] {
            *offset = offset.wrapping_add(growth);
        }
    }

    fn update_prefix(&mut self) {
        // The keys are sorted, so the first and the last one have the least in common.
        let first = self.get(0).unwrap_or_default();
        let last = self.get(self.len.saturating_sub(1)).unwrap_or_default();
        let prefix_bytes = first.iter().zip(last).take_while(|(a, b)| a == b).count();
        if prefix_bytes != self.prefix_bytes {
            self.prefix_bytes = prefix_bytes;
            for index in 0..self.len {
                self.heads[index] = head(self.key(index), prefix_bytes);
            }
        }
    }
}

/// The eight bytes of `key` from `offset` on, padded with zeros. Of two keys that are equal before
/// `offset`, the smaller one never has the greater head.
#[inline]
pub(super) fn head(key: &[u8], offset: usize) -> u64 {
    let rest = key.get(offset..).unwrap_or_default();
    if let Some(bytes) = rest.first_chunk() {
        return u64::from_be_bytes(*bytes);
    }
    // A copy of variable length would cost a call, so the end of the key is shifted into place.
    let last_bytes = match key.last_chunk() {
        Some(bytes) => u64::from_be_bytes(*bytes),
        None => rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)),
    };
    last_bytes.unbounded_shl(u64::BITS - 8 * rest.len() as u32)
}
