//! Elements of snapshots and checkpoints. The first byte of an element's name is its kind.
//!
//! One map stores all elements of the state. The key of a node is its path. The key of any other
//! element is a NUL followed by the element's name. No path begins with a NUL, so such a key is
//! never the path of a node.

use crate::api::{AccessName, Key, UserId, check_key};
use crate::store::codec::primitives::DecodeError;
use crate::store::tree::node::Node;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use core::ops::RangeInclusive;
use zabkeeper_core::types::{Revision, SessionId};
use zabkeeper_core::zab::SnapshotItem;

/// Kind of an element. The number of a kind is stored on disk, and must never be reused for another
/// kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ElementKind {
    /// A node of the tree. After this byte, the element's name contains the node's key.
    Node = 1,
    /// A session. The rest of the element's name is the session's id.
    Session = 2,
    /// The stored result of a session's command. The rest of the element's name contains the
    /// session's id and the command's sequence number.
    StoredResult = 3,
    /// A block of the history of recent changes. Only checkpoints contain this kind: see
    /// `history_checkpoint.rs`.
    HistoryBlock = 4,
    /// A user, from feature level 4 on. The rest of the element's name is the user's id.
    User = 5,
    /// A role, from feature level 4 on. The rest of the element's name is the role's name.
    Role = 6,
    /// The access mode, from feature level 4 on. The element's name has no further bytes.
    AccessMode = 7,
    /// An ACL, from feature level 4 on. The rest of the element's name is the id of the list.
    Acl = 8,
}

/// First character in the map key of an element that is not a node.
const INTERNAL_KEY_PREFIX: char = '\0';

/// Lower bound on the keys of nodes below the root.
pub(crate) const FIRST_CHILD_KEY: &[u8] = b"\x01";

impl ElementKind {
    /// Splits the name of an element into its kind and the remaining bytes.
    pub(crate) fn split_name(name: &[u8]) -> Result<(Self, &[u8]), DecodeError> {
        let (kind, rest) = name.split_first().ok_or(DecodeError::Short)?;
        let kind = match kind {
            1 => Self::Node,
            2 => Self::Session,
            3 => Self::StoredResult,
            4 => Self::HistoryBlock,
            5 => Self::User,
            6 => Self::Role,
            7 => Self::AccessMode,
            8 => Self::Acl,
            other => return Err(DecodeError::Kind(*other)),
        };
        Ok((kind, rest))
    }
}

/// True if the element with this key is not a node.
pub(crate) fn is_internal_key(key: &Key) -> bool {
    key.as_bytes().first() == Some(&(INTERNAL_KEY_PREFIX as u8))
}

/// The bytes of the name under which the element with this key is stored.
pub(super) fn element_name(key: &Key) -> impl Iterator<Item = u8> {
    let (kind, rest) = match key.as_bytes().strip_prefix(&[INTERNAL_KEY_PREFIX as u8]) {
        Some(name) => (None, name),
        None => (Some(ElementKind::Node as u8), key.as_bytes()),
    };
    kind.into_iter().chain(rest.iter().copied())
}

/// Number of bytes that encode an integer in a key. Each byte holds seven bits of the integer, and
/// the most significant bits come first. So the key is valid UTF-8, and keys sort in numerical
/// order.
const DIGITS_PER_NUMBER: usize = 10;

fn read_digits(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (digits, rest) = bytes.split_at_checked(DIGITS_PER_NUMBER)?;
    let is_valid = digits.iter().all(|digit| *digit < 0x80) && digits.first()? >> 1 == 0;
    let number = digits.iter().fold(0, |number, digit| number << 7 | u64::from(*digit));
    is_valid.then_some((number, rest))
}

/// Takes at most two numbers. Needs no allocation, since every sequenced command calls it.
#[inline]
fn internal_key(kind: ElementKind, numbers: &[u64]) -> Key {
    let mut bytes = [0; 2 + 2 * DIGITS_PER_NUMBER];
    let [prefix, kind_byte, digits @ ..] = &mut bytes;
    *prefix = INTERNAL_KEY_PREFIX as u8;
    *kind_byte = kind as u8;
    for (digits, number) in digits.as_chunks_mut::<DIGITS_PER_NUMBER>().0.iter_mut().zip(numbers) {
        for (position, digit) in digits.iter_mut().rev().enumerate() {
            *digit = (number >> (7 * position) & 0x7f) as u8;
        }
    }
    Key::from_ascii(bytes, 2 + DIGITS_PER_NUMBER * numbers.len())
}

pub(crate) fn acl_key(id: u32) -> Key {
    internal_key(ElementKind::Acl, &[id.into()])
}

/// The id of an ACL. `None` if the element is not an ACL.
pub(crate) fn parse_acl_key(key: &Key) -> Option<u32> {
    let digits =
        key.as_bytes().strip_prefix(&[INTERNAL_KEY_PREFIX as u8, ElementKind::Acl as u8])?;
    let (id, rest) = read_digits(digits)?;
    u32::try_from(id).ok().filter(|id| *id != 0 && rest.is_empty())
}

/// The parsed key of a user, of a role, or of the access mode.
pub(crate) enum AccessKey {
    User(UserId),
    Role(AccessName),
    Mode,
}

impl AccessKey {
    pub(crate) fn to_key(&self) -> Key {
        match self {
            Self::User(UserId(id)) => internal_key(ElementKind::User, &[id.get()]),
            Self::Role(name) => {
                let kind = char::from(ElementKind::Role as u8);
                Key::from(&*format!("{INTERNAL_KEY_PREFIX}{kind}{name}"))
            }
            Self::Mode => internal_key(ElementKind::AccessMode, &[]),
        }
    }

    /// `None` for all other elements.
    pub(super) fn parse(key: &Key) -> Option<Self> {
        let name = key.as_bytes().strip_prefix(&[INTERNAL_KEY_PREFIX as u8])?;
        match ElementKind::split_name(name).ok()? {
            (ElementKind::User, digits) => match read_digits(digits)? {
                (id @ 1.., []) => Some(Self::User(UserId(Revision::new(id)))),
                _ => None,
            },
            (ElementKind::Role, name) => {
                AccessName::parse(core::str::from_utf8(name).ok()?).ok().map(Self::Role)
            }
            (ElementKind::AccessMode, []) => Some(Self::Mode),
            _ => None,
        }
    }
}

pub(crate) fn session_key(session: SessionId) -> Key {
    internal_key(ElementKind::Session, &[session.get()])
}

/// Key of the stored result of a session's command.
pub(crate) fn result_key(session: SessionId, sequence: u64) -> Key {
    internal_key(ElementKind::StoredResult, &[session.get(), sequence])
}

/// Range of the keys of all sessions with the id `first` or a higher one.
pub(crate) fn session_key_range(first: SessionId) -> RangeInclusive<Key> {
    session_key(first)..=session_key(SessionId::new(u64::MAX))
}

/// The parsed key of a session or of a stored result.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct SessionKey {
    pub(crate) session: SessionId,
    /// For a stored result, the sequence number of its command.
    pub(crate) sequence: Option<u64>,
}

/// `None` if the element belongs to no session.
pub(crate) fn parse_session_key(key: &Key) -> Option<SessionKey> {
    let (kind, rest) =
        ElementKind::split_name(key.as_bytes().strip_prefix(&[INTERNAL_KEY_PREFIX as u8])?).ok()?;
    let (id, rest) = read_digits(rest).filter(|(id, _)| *id != 0)?;
    let sequence = match kind {
        ElementKind::Session => None,
        ElementKind::StoredResult => Some(read_digits(rest)?),
        _ => return None,
    };
    let rest = sequence.map_or(rest, |(_, rest)| rest);
    rest.is_empty().then_some(SessionKey {
        session: SessionId::new(id),
        sequence: sequence.map(|(sequence, _)| sequence),
    })
}

/// Converts a node to an element of a snapshot.
pub(crate) fn to_item(key: &Key, node: &Node) -> SnapshotItem {
    SnapshotItem { key: element_name(key).collect::<Arc<[u8]>>().into(), value: node.encode() }
}

/// Decodes an element from the network or the disk.
pub(crate) fn from_item(name: &[u8], value: &[u8]) -> Result<(Key, Node), DecodeError> {
    let (kind, rest) = ElementKind::split_name(name)?;
    let to_str = |bytes| core::str::from_utf8(bytes).map_err(|_| DecodeError::Utf8);
    let key: Key = match kind {
        ElementKind::Node => {
            let key = to_str(rest)?;
            check_key(key).map_err(DecodeError::Path)?;
            key.into()
        }
        ElementKind::Session
        | ElementKind::StoredResult
        | ElementKind::User
        | ElementKind::Role
        | ElementKind::AccessMode
        | ElementKind::Acl => {
            let mut key = String::from(INTERNAL_KEY_PREFIX);
            key.push_str(to_str(name)?);
            let key = Key::from(&*key);
            if parse_session_key(&key).is_none()
                && parse_acl_key(&key).is_none()
                && AccessKey::parse(&key).is_none()
            {
                return Err(DecodeError::Number);
            }
            key
        }
        ElementKind::HistoryBlock => return Err(DecodeError::Kind(kind as u8)),
    };
    let node = Node::decode(&key, value)?;
    Ok((key, node))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Stat;
    use proptest::prelude::*;

    #[test]
    fn element_name_of_a_node_contains_its_key() {
        let node = Node::new("a\0b", b"value", Stat::default());
        let item = to_item(&"a\0b".into(), &node);
        assert_eq!(item.key.as_slice(), b"\x01a\0b", "state stores hold these bytes");
        assert_eq!(from_item(&item.key, &item.value), Ok(("a\0b".into(), node)));
        assert_eq!(ElementKind::split_name(b""), Err(DecodeError::Short));
        assert_eq!(ElementKind::split_name(b"\x00a"), Err(DecodeError::Kind(0)));
        assert_eq!(ElementKind::split_name(b"\xffa"), Err(DecodeError::Kind(255)));
    }

    #[test]
    fn keys_of_elements_are_checked() {
        let value = Node::new("a", b"", Stat::default()).encode();
        for (name, is_valid) in [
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
            assert_eq!(from_item(name, &value).is_ok(), is_valid, "{name:?}");
        }
    }

    proptest! {
        #[test]
        fn internal_keys_are_inline_and_sort_numerically(
            a in (1..u64::MAX, any::<u64>()),
            b in (1..u64::MAX, any::<u64>()),
        ) {
            let key = |(id, sequence)| result_key(SessionId::new(id), sequence);
            prop_assert_eq!(key(a).cmp(&key(b)), a.cmp(&b));
            let parsed = |sequence| Some(SessionKey { session: SessionId::new(a.0), sequence });
            prop_assert_eq!(parse_session_key(&key(a)), parsed(Some(a.1)));
            prop_assert_eq!(key(a).heap_bytes(), 0);
            let session = session_key(SessionId::new(a.0));
            prop_assert_eq!(parse_session_key(&session), parsed(None));
            prop_assert!(Key::from("") < session && session.as_bytes() < FIRST_CHILD_KEY);
        }
    }
}
