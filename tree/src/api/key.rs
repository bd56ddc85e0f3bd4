//! Keys of the map that stores the tree.
//!
//! Short keys are stored inline, so that a search in the map can compare them without following
//! pointers.

use alloc::sync::Arc;
use core::borrow::Borrow;
use core::cmp::Ordering;
use core::fmt;
use core::ops::Deref;

/// Character that replaces `/` in a key. NUL sorts before every character of a segment, so the byte
/// order of keys is the order of their paths.
pub(crate) const SEPARATOR: char = '\0';

/// Maximum length of an inline key in bytes. With its length and the enum's tag, an inline key
/// takes three machine words.
const MAX_INLINE_BYTES: usize = 22;

/// A path in the form that serves as a key of the map: NUL replaces `/`. Keys are compared by their
/// bytes.
#[derive(Clone)]
pub(crate) enum Key {
    Inline { len: u8, bytes: [u8; MAX_INLINE_BYTES] },
    Heap(Arc<str>),
}

impl Key {
    /// Creates the key for a path, which must have no leading `/`.
    pub(crate) fn from_path(path: &str) -> Self {
        let mut key = if path.len() <= MAX_INLINE_BYTES || !path.contains('/') {
            Self::from(path)
        } else {
            Self::Heap(path.replace('/', SEPARATOR.encode_utf8(&mut [0])).into())
        };
        if let Self::Inline { bytes, .. } = &mut key {
            *bytes = bytes.map(|byte| if byte == b'/' { SEPARATOR as u8 } else { byte });
        }
        key
    }

    /// Creates a key from the first `len` bytes, which must be ASCII. The others must be 0.
    pub(crate) fn from_ascii(bytes: [u8; MAX_INLINE_BYTES], len: usize) -> Self {
        debug_assert!(bytes.is_ascii() && bytes.iter().skip(len).all(|byte| *byte == 0));
        Self::Inline { len: len as u8, bytes }
    }

    /// Approximate heap memory of the key, in bytes.
    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            Self::Inline { .. } => 0,
            Self::Heap(text) => text.len() + 32,
        }
    }

    /// Not inlined, so that the comparison of short keys stays small enough to be inlined.
    #[inline(never)]
    fn cmp_bytes(&self, other: &Self) -> Ordering {
        self.as_bytes().cmp(other.as_bytes())
    }

    /// Unlike `str::len`, needs no `deref`, which validates the UTF-8 of an inline key.
    pub(crate) fn len(&self) -> usize {
        self.as_bytes().len()
    }

    #[inline]
    pub(crate) fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Inline { len, bytes } => bytes.get(..usize::from(*len)).unwrap_or_default(),
            Self::Heap(text) => text.as_bytes(),
        }
    }
}

impl From<&str> for Key {
    fn from(text: &str) -> Self {
        let mut bytes = [0; MAX_INLINE_BYTES];
        match bytes.get_mut(..text.len()) {
            Some(prefix) => {
                prefix.copy_from_slice(text.as_bytes());
                Self::Inline { len: text.len() as u8, bytes }
            }
            None => Self::Heap(text.into()),
        }
    }
}

impl Deref for Key {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Self::Inline { .. } => {
                core::str::from_utf8(self.as_bytes()).expect("a key is made of a text")
            }
            Self::Heap(text) => text,
        }
    }
}

impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl PartialEq for Key {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Inline { len, bytes }, Self::Inline { len: other_len, bytes: other_bytes }) => {
                (bytes, len) == (other_bytes, other_len)
            }
            _ => self.as_bytes() == other.as_bytes(),
        }
    }
}

impl Eq for Key {}

impl Ord for Key {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            // Short keys are padded with zeros, but a key can itself end with NULs. If the padded
            // bytes are equal, the longer key is the greater one.
            (Self::Inline { len, bytes }, Self::Inline { len: other_len, bytes: other_bytes }) => {
                let ([a, b, c], [x, y, z]) =
                    (to_sortable_words(bytes), to_sortable_words(other_bytes));
                (a, b, c, len).cmp(&(x, y, z, other_len))
            }
            _ => self.cmp_bytes(other),
        }
    }
}

/// Converts the bytes to three integers that sort in the same order. Comparing integers is faster
/// than a loop over bytes. The last two integers overlap.
#[inline]
fn to_sortable_words(bytes: &[u8; MAX_INLINE_BYTES]) -> [u64; 3] {
    let word = |offset: usize| bytes.get(offset..)?.first_chunk().copied().map(u64::from_be_bytes);
    [word(0).unwrap_or(0), word(8).unwrap_or(0), word(MAX_INLINE_BYTES - 8).unwrap_or(0)]
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn key_takes_24_bytes() {
        assert_eq!(size_of::<Key>(), 24);
    }

    proptest! {
        #[test]
        fn key_from_path_replaces_slashes_with_nul(text in "(a|bb|cccccccc){1,3}(/(a|bb|ccccc)){0,6}") {
            let path = crate::api::Path::parse(&text).unwrap();
            prop_assert_eq!(Key::from_path(&text), Key::from(&*path.as_str().replace('/', "\0")));
        }

        #[test]
        fn keys_compare_like_their_strings(a in "[ab\0é]{0,30}", b in "[ab\0é]{0,30}") {
            let x = Key::from(&*a);
            let y = Key::from(&*b);
            prop_assert_eq!(&*x, &*a);
            prop_assert_eq!(x.cmp(&y), a.cmp(&b));
            prop_assert_eq!(x == y, a == b);
        }

        #[test]
        fn keys_with_a_long_common_prefix_sort_correctly(
            common in "a{0,22}",
            a in "[ab\0]{0,3}",
            b in "[ab\0]{0,3}",
        ) {
            let a = alloc::format!("{common}{a}");
            let b = alloc::format!("{common}{b}");
            prop_assert_eq!(Key::from(&*a).cmp(&Key::from(&*b)), a.cmp(&b));
        }
    }
}
