//! ZooKeeper's rules for the names of nodes, and lists of names.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::{fmt, iter};

/// True if ZooKeeper allows this segment in the path of a write. Its rules are stricter than those
/// of [`Path`](crate::api::Path).
pub fn is_valid_znode_name(name: &str) -> bool {
    let is_forbidden = |character: char| {
        matches!(character, '/' | '\0'..='\u{1f}' | '\u{7f}'..='\u{9f}' | '\u{e000}'..='\u{f8ff}')
            || character >= '\u{fff0}'
    };
    let is_plain = name.bytes().all(|byte| matches!(byte, b' '..=b'~') && byte != b'/');
    !matches!(name, "" | "." | "..") && (is_plain || !name.contains(is_forbidden))
}

/// A list of names or paths in a single allocation, since a node can have a million children.
/// Clones share it.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub struct NameList {
    /// As in a reply: each name follows its length, which has four bytes.
    bytes: Arc<Vec<u8>>,
    encoded_bytes: usize,
    len: usize,
}

/// Fills a [`NameList`] without checking for each name whether the list is shared.
#[derive(Default)]
pub(crate) struct NameListBuilder {
    bytes: Vec<u8>,
    len: usize,
}

impl NameListBuilder {
    pub(crate) fn reserve(&mut self, encoded_bytes: usize) {
        self.bytes.reserve_exact(encoded_bytes);
    }

    #[inline]
    pub(crate) fn push_utf8(&mut self, name: &[u8]) {
        append_name(&mut self.bytes, name);
        self.len += 1;
    }

    pub(crate) fn build(mut self) -> NameList {
        // A connection is charged only for the names.
        self.bytes.shrink_to_fit();
        NameList { encoded_bytes: self.bytes.len(), bytes: Arc::new(self.bytes), len: self.len }
    }
}

#[inline]
fn append_name(bytes: &mut Vec<u8>, name: &[u8]) {
    bytes.extend_from_slice(&(name.len() as u32).to_be_bytes());
    bytes.extend_from_slice(name);
}

impl NameList {
    /// Sharing a shorter list would cost more than building and copying it.
    const MIN_SHARED_BYTES: usize = 4 << 10;

    /// Appends a name, which must not contain a NUL.
    pub fn push(&mut self, name: &str) {
        append_name(Arc::make_mut(&mut self.bytes), name.as_bytes());
        self.encoded_bytes = self.bytes.len();
        self.len += 1;
    }

    /// Like [`Self::encoded`], if the list is long enough to be worth sharing.
    #[doc(hidden)]
    pub fn shared(&self) -> Option<&Arc<Vec<u8>>> {
        (self.encoded_bytes >= Self::MIN_SHARED_BYTES).then_some(&self.bytes)
    }

    /// Number of names.
    pub const fn len(&self) -> usize {
        self.len
    }

    /// True if the list has no names.
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Size of the names in a reply, in bytes.
    pub const fn encoded_bytes(&self) -> usize {
        self.encoded_bytes
    }

    /// The names as a reply contains them.
    #[doc(hidden)]
    pub fn encoded(&self) -> &[u8] {
        &self.bytes
    }

    /// The names, in the order in which they were added.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        let mut unread = self.encoded();
        iter::from_fn(move || {
            let (length, rest) = unread.split_first_chunk()?;
            let (name, rest) = rest.split_at(u32::from_be_bytes(*length) as usize);
            unread = rest;
            Some(str::from_utf8(name).expect("a name is a text"))
        })
    }
}

impl fmt::Debug for NameList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}
