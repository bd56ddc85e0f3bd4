//! Opaque bytes, such as commands and values.

use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt;
use core::hash::{Hash, Hasher};
use core::iter;
use core::ops::Deref;

/// Bytes that the core transports without interpreting them. A payload is smaller than 4 GiB.
/// Clones share the same memory.
#[derive(Clone)]
pub struct Payload {
    bytes: Arc<[u8]>,
    /// Index in `bytes` of the first byte of the payload.
    start: u32,
    /// Index in `bytes` of the first byte after the payload.
    end: u32,
}

impl Payload {
    /// Joins two slices. A `Vec` would copy them a second time when it becomes a payload.
    pub fn concat(head: &[u8], tail: &[u8]) -> Self {
        let mut bytes = zeroed_buffer(head.len() + tail.len());
        let (head_space, tail_space) = Arc::make_mut(&mut bytes).split_at_mut(head.len());
        head_space.copy_from_slice(head);
        tail_space.copy_from_slice(tail);
        bytes.into()
    }

    /// The content of the payload.
    pub fn as_slice(&self) -> &[u8] {
        self.bytes.get(self.start as usize..self.end as usize).unwrap_or_default()
    }

    /// Returns `part` as a payload that shares this payload's memory. `None` if `part` is not a
    /// slice of this payload, even if the content is equal.
    pub fn subslice(&self, part: &[u8]) -> Option<Self> {
        let start = part.as_ptr().addr().checked_sub(self.bytes.as_ptr().addr())?;
        let end = start.checked_add(part.len()).filter(|end| *end <= self.end as usize)?;
        let start = u32::try_from(start).ok()?;
        let end = u32::try_from(end).ok()?;
        (start >= self.start).then(|| Self { bytes: self.bytes.clone(), start, end })
    }

    /// Returns a payload with the same content. Copies the content if the shared buffer is much
    /// larger, so that the result does not keep the whole buffer in memory. Use this for payloads
    /// that are kept for a long time.
    #[must_use]
    pub fn compacted(&self) -> Self {
        if self.bytes.len() > 2 * self.len() { self.as_slice().into() } else { self.clone() }
    }
}

/// Allocates `len` zeros.
#[inline]
pub fn zeroed_buffer(len: usize) -> Arc<[u8]> {
    // The iterator saves a copy, but without optimisation it takes 30 ms per MiB, which would stall
    // a node in tests.
    if cfg!(debug_assertions) { vec![0; len].into() } else { iter::repeat_n(0, len).collect() }
}

impl From<Arc<[u8]>> for Payload {
    fn from(bytes: Arc<[u8]>) -> Self {
        let end = u32::try_from(bytes.len()).expect("a payload has less than 4 GiB");
        Self { bytes, start: 0, end }
    }
}

impl Deref for Payload {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.as_slice()
    }
}

impl From<Vec<u8>> for Payload {
    fn from(bytes: Vec<u8>) -> Self {
        Arc::<[u8]>::from(bytes).into()
    }
}

impl From<&[u8]> for Payload {
    fn from(bytes: &[u8]) -> Self {
        Arc::<[u8]>::from(bytes).into()
    }
}

impl PartialEq for Payload {
    fn eq(&self, other: &Self) -> bool {
        self.as_slice() == other.as_slice()
    }
}

impl Eq for Payload {}

impl PartialOrd for Payload {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Payload {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_slice().cmp(other.as_slice())
    }
}

impl Hash for Payload {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_slice().hash(state);
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.as_slice().escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subslice_shares_buffer_and_rejects_foreign_slices() {
        let whole = Payload::from(b"a long text".as_slice());
        let slice = whole.subslice(&whole[2..6]).unwrap();
        assert_eq!((&*slice, slice.bytes.len()), (b"long".as_slice(), whole.len()));
        assert_eq!(slice.subslice(&slice[1..]).as_deref(), Some(b"ong".as_slice()));
        assert_eq!(slice.subslice(&whole), None, "more than itself");
        assert_eq!(slice.subslice(&whole[7..]), None, "what is beside it");
        assert_eq!(whole.subslice(b"long"), None, "the same bytes elsewhere");
        assert_eq!(slice.compacted().bytes.len(), slice.len());
        assert_eq!(whole.subslice(&whole[1..]).unwrap().compacted().bytes.len(), whole.len());
    }

    #[test]
    fn concat_joins_slices_of_any_length() {
        for (head, tail) in [("", ""), ("a", ""), ("", "b"), ("ab", "cde")] {
            let joined = Payload::concat(head.as_bytes(), tail.as_bytes());
            assert_eq!(joined.as_slice(), [head, tail].concat().as_bytes());
        }
    }
}
