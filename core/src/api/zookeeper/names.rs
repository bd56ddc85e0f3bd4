//! ZooKeeper's rules for the names of nodes, and lists of names.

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
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub struct NameList {
    /// As in a reply: each name follows its length, which has four bytes.
    bytes: Vec<u8>,
    len: usize,
}

impl NameList {
    pub(crate) fn reserve(&mut self, encoded_bytes: usize) {
        self.bytes.reserve_exact(encoded_bytes);
    }

    pub(crate) fn shrink_to_fit(&mut self) {
        self.bytes.shrink_to_fit();
    }

    /// Appends a name, which must not contain a NUL.
    pub fn push(&mut self, name: &str) {
        self.push_utf8(name.as_bytes());
    }

    #[inline]
    pub(crate) fn push_utf8(&mut self, name: &[u8]) {
        self.bytes.extend_from_slice(&(name.len() as u32).to_be_bytes());
        self.bytes.extend_from_slice(name);
        self.len += 1;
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
        self.bytes.len()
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
