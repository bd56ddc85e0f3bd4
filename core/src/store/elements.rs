//! Elements of snapshots and checkpoints. The first byte of an element's name is its kind.
//!
//! One map stores all elements of the state. The key of a node is its path. The key of any other
//! element is a NUL followed by the element's name. No path begins with a NUL, so such a key is
//! never the path of a node.

use super::key::Key;
use super::node::Node;
use super::path::check_key;
use super::wire::DecodeError;
use crate::words::{Payload, SessionId};
use crate::zab::Item;
use alloc::string::String;
use alloc::sync::Arc;
use core::ops::RangeInclusive;

/// Kind of an element. The number of a kind is stored on disk, and must never be reused for another
/// kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// A node of the tree. After this byte, the element's name contains the node's key.
    Node = 1,
    /// A session. The rest of the element's name is the session's id.
    Session = 2,
    /// The stored result of a session's command. The rest of the element's name contains the
    /// session's id and the command's sequence number.
    Answer = 3,
    /// A part of the history of recent changes. Only checkpoints contain this kind: see
    /// `saving.rs`.
    Changes = 4,
}

/// First character in the map key of an element that is not a node.
const APART: char = '\0';

/// Lower bound on the keys of nodes below the root.
pub(super) const FIRST_CHILD: &[u8] = b"\x01";

impl Kind {
    /// Splits the name of an element into its kind and the remaining bytes.
    pub(super) fn of(name: &[u8]) -> Result<(Self, &[u8]), DecodeError> {
        let (kind, rest) = name.split_first().ok_or(DecodeError::Short)?;
        let kind = match kind {
            1 => Self::Node,
            2 => Self::Session,
            3 => Self::Answer,
            4 => Self::Changes,
            other => return Err(DecodeError::Kind(*other)),
        };
        Ok((kind, rest))
    }
}

/// True if the element with this key is not a node.
pub(super) fn is_apart(key: &Key) -> bool {
    key.as_bytes().first() == Some(&(APART as u8))
}

pub(super) fn name(key: &Key) -> Payload {
    match key.as_bytes().strip_prefix(&[APART as u8]) {
        Some(name) => name.into(),
        None => {
            let name = [Kind::Node as u8].into_iter().chain(key.as_bytes().iter().copied());
            name.collect::<Arc<[u8]>>().into()
        }
    }
}

/// Number of bytes that encode an integer in a key. Each byte holds seven bits of the integer, and
/// the most significant bits come first. So the key is valid UTF-8, and keys sort in numerical
/// order.
const DIGITS: u32 = 10;

fn put_digits(out: &mut String, number: u64) {
    for digit in (0..DIGITS).rev() {
        out.push(char::from((number >> (7 * digit) & 0x7f) as u8));
    }
}

fn read_digits(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (digits, rest) = bytes.split_at_checked(DIGITS as usize)?;
    let good = digits.iter().all(|digit| *digit < 0x80) && digits.first()? >> 1 == 0;
    let number = digits.iter().fold(0, |number, digit| number << 7 | u64::from(*digit));
    good.then_some((number, rest))
}

fn apart(kind: Kind, numbers: &[u64]) -> Key {
    let mut key = String::with_capacity(2 + DIGITS as usize * numbers.len());
    key.extend([APART, char::from(kind as u8)]);
    numbers.iter().for_each(|number| put_digits(&mut key, *number));
    Key::from(&*key)
}

pub(super) fn session_key(session: SessionId) -> Key {
    apart(Kind::Session, &[session.get()])
}

/// Key of the stored result of a session's command.
pub(super) fn answer_key(session: SessionId, sequence: u64) -> Key {
    apart(Kind::Answer, &[session.get(), sequence])
}

/// Range of the keys of all sessions with the id `first` or a higher one.
pub(super) fn sessions_from(first: SessionId) -> RangeInclusive<Key> {
    session_key(first)..=session_key(SessionId::new(u64::MAX))
}

/// The session that an element belongs to. If the element is the stored result of a command, also
/// the command's sequence number. `None` if the element belongs to no session.
pub(super) fn of_session(key: &Key) -> Option<(SessionId, Option<u64>)> {
    let (kind, rest) = Kind::of(key.as_bytes().strip_prefix(&[APART as u8])?).ok()?;
    let (id, rest) = read_digits(rest).filter(|(id, _)| *id != 0)?;
    let sequence = match kind {
        Kind::Node | Kind::Changes => return None,
        Kind::Session => None,
        Kind::Answer => Some(read_digits(rest)?),
    };
    let rest = sequence.map_or(rest, |(_, rest)| rest);
    rest.is_empty().then_some((SessionId::new(id), sequence.map(|(sequence, _)| sequence)))
}

/// Converts a node to an element of a snapshot.
pub(super) fn to_item(key: &Key, node: &Node) -> Item {
    Item { key: name(key), value: node.encode() }
}

/// Decodes an element from the network or the disk.
pub(super) fn from_item(name: &[u8], value: &[u8]) -> Result<(Key, Node), DecodeError> {
    let (kind, rest) = Kind::of(name)?;
    let text = |bytes| core::str::from_utf8(bytes).map_err(|_| DecodeError::Utf8);
    let key: Key = match kind {
        Kind::Node => {
            let key = text(rest)?;
            check_key(key).map_err(DecodeError::Path)?;
            key.into()
        }
        Kind::Session | Kind::Answer => {
            let mut key = String::from(APART);
            key.push_str(text(name)?);
            let key = Key::from(&*key);
            of_session(&key).ok_or(DecodeError::Number)?;
            key
        }
        Kind::Changes => return Err(DecodeError::Kind(kind as u8)),
    };
    let node = Node::decode(&key, value)?;
    Ok((key, node))
}

#[cfg(test)]
mod tests {
    use super::super::stat::Stat;
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn nodes_are_elements_with_their_key_in_the_name() {
        let node = Node::new("a\0b", b"value", Stat::default());
        let item = to_item(&"a\0b".into(), &node);
        assert_eq!(item.key.as_slice(), b"\x01a\0b", "state stores hold these bytes");
        assert_eq!(from_item(&item.key, &item.value), Ok(("a\0b".into(), node)));
        assert_eq!(Kind::of(b""), Err(DecodeError::Short));
        assert_eq!(Kind::of(b"\x00a"), Err(DecodeError::Kind(0)));
        assert_eq!(Kind::of(b"\xffa"), Err(DecodeError::Kind(255)));
    }

    #[test]
    fn keys_of_elements_are_checked() {
        let value = Node::new("a", b"", Stat::default()).encode();
        for (name, good) in [
            (b"\x01".as_slice(), true),
            (b"\x01a\0b", true),
            (b"\x01a/b", false),
            (b"\x01\0a", false),
            (b"\x01a\0", false),
            (b"\x01a\0..", false),
            (b"\x01\xff", false),
            (b"\x02\0\0\0\0\0\0\0\0\0\x07", true),
            (b"\x02\0\0\0\0\0\0\0\0\0\0", false),
            (b"\x02\0\0\0\0\0\0\0\0\0", false),
            (b"\x02\x02\0\0\0\0\0\0\0\0\x07", false),
            (b"\x03\0\0\0\0\0\0\0\0\0\x07", false),
            (b"\x03\0\0\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\0\x01\0", true),
        ] {
            assert_eq!(from_item(name, &value).is_ok(), good, "{name:?}");
        }
    }

    proptest! {
        #[test]
        fn other_elements_have_short_keys_in_numerical_order(
            a in (1..u64::MAX, any::<u64>()),
            b in (1..u64::MAX, any::<u64>()),
        ) {
            let key = |(id, sequence)| answer_key(SessionId::new(id), sequence);
            prop_assert_eq!(key(a).cmp(&key(b)), a.cmp(&b));
            prop_assert_eq!(of_session(&key(a)), Some((SessionId::new(a.0), Some(a.1))));
            prop_assert_eq!(key(a).footprint(), 0);
            let session = session_key(SessionId::new(a.0));
            prop_assert_eq!(of_session(&session), Some((SessionId::new(a.0), None)));
            prop_assert!(Key::from("") < session && session.as_bytes() < FIRST_CHILD);
        }
    }
}
