//! Keys of the map that stores the tree.
//!
//! Short keys are stored inline, so that a search in the map can compare them without following
//! pointers.

use crate::words::{Digest, Digester};
use alloc::sync::Arc;
use core::borrow::Borrow;
use core::cmp::Ordering;
use core::fmt;
use core::ops::Deref;

/// Character that replaces `/` in a key. NUL sorts before every character of a segment, so the byte
/// order of keys is the order of their paths.
pub(super) const SEPARATOR: char = '\0';

/// Maximum length of an inline key in bytes. With its length and the enum's tag, an inline key
/// takes three machine words.
const ROOM: usize = 22;

/// A path in the form that serves as a key of the map: NUL replaces `/`. Keys are compared by their
/// bytes.
#[derive(Clone)]
pub(super) enum Key {
    Short { len: u8, bytes: [u8; ROOM] },
    Long(Arc<str>),
}

impl Key {
    /// Creates the key for a path, which must have no leading `/`.
    pub(super) fn of(path: &str) -> Self {
        let mut key = match path.len() <= ROOM || !path.contains('/') {
            true => Self::from(path),
            false => Self::Long(path.replace('/', SEPARATOR.encode_utf8(&mut [0])).into()),
        };
        if let Self::Short { bytes, .. } = &mut key {
            *bytes = bytes.map(|byte| if byte == b'/' { SEPARATOR as u8 } else { byte });
        }
        key
    }

    /// Approximate heap memory of the key, in bytes.
    pub(super) fn footprint(&self) -> usize {
        match self {
            Self::Short { .. } => 0,
            Self::Long(text) => text.len() + 32,
        }
    }

    /// A hash for caches. It does not resist deliberate collisions.
    pub(super) fn hash(&self) -> usize {
        let digester = Digester::after(Digest::ZERO);
        let digester = match self {
            Self::Short { bytes, .. } => {
                let [first, second, last] = words(bytes);
                digester.number(first).number(second).number(last)
            }
            Self::Long(text) => digester.bytes(text.as_bytes()),
        };
        digester.finish().get() as usize
    }

    /// Not inlined, so that the comparison of short keys stays small enough to be inlined.
    #[inline(never)]
    fn cmp_bytes(&self, other: &Self) -> Ordering {
        self.as_bytes().cmp(other.as_bytes())
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Short { len, bytes } => bytes.get(..usize::from(*len)).unwrap_or_default(),
            Self::Long(text) => text.as_bytes(),
        }
    }
}

impl From<&str> for Key {
    fn from(text: &str) -> Self {
        let mut bytes = [0; ROOM];
        match bytes.get_mut(..text.len()) {
            Some(room) => {
                room.copy_from_slice(text.as_bytes());
                Self::Short { len: text.len() as u8, bytes }
            }
            None => Self::Long(text.into()),
        }
    }
}

impl Deref for Key {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Self::Short { .. } => {
                core::str::from_utf8(self.as_bytes()).expect("a key is made of a text")
            }
            Self::Long(text) => text,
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
            (Self::Short { len, bytes }, Self::Short { len: other_len, bytes: others }) => {
                (bytes, len) == (others, other_len)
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
            (Self::Short { len, bytes }, Self::Short { len: other_len, bytes: others }) => {
                let ([a, b, c], [x, y, z]) = (words(bytes), words(others));
                (a, b, c, len).cmp(&(x, y, z, other_len))
            }
            _ => self.cmp_bytes(other),
        }
    }
}

/// Converts the bytes to three integers that sort in the same order. Comparing integers is faster
/// than a loop over bytes. The last two integers overlap.
#[inline]
fn words(bytes: &[u8; ROOM]) -> [u64; 3] {
    let word = |at: usize| bytes.get(at..)?.first_chunk().copied().map(u64::from_be_bytes);
    [word(0).unwrap_or(0), word(8).unwrap_or(0), word(ROOM - 8).unwrap_or(0)]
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
    fn keys_are_lean() {
        assert_eq!(size_of::<Key>(), 24);
    }

    proptest! {
        #[test]
        fn keys_of_paths_are_those_of_their_texts(text in "(a|bb|cccccccc){1,3}(/(a|bb|ccccc)){0,6}") {
            let path = super::super::Path::parse(&text).unwrap();
            prop_assert_eq!(Key::of(&text), Key::from(&*path.as_str().replace('/', "\0")));
        }

        #[test]
        fn keys_are_their_texts_in_their_order(a in "[ab\0é]{0,30}", b in "[ab\0é]{0,30}") {
            let (x, y) = (Key::from(&*a), Key::from(&*b));
            prop_assert_eq!(&*x, &*a);
            prop_assert_eq!(x.cmp(&y), a.cmp(&b));
            prop_assert_eq!(x == y, a == b);
        }

        #[test]
        fn keys_that_differ_late_are_in_order(
            common in "a{0,22}",
            a in "[ab\0]{0,3}",
            b in "[ab\0]{0,3}",
        ) {
            let (a, b) = (alloc::format!("{common}{a}"), alloc::format!("{common}{b}"));
            prop_assert_eq!(Key::from(&*a).cmp(&Key::from(&*b)), a.cmp(&b));
        }
    }
}
