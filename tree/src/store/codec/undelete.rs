//! Encoding of the command that undeletes keys.

use super::acl::{EncodedAcl, put_acl};
use super::primitives::{DecodeError, PathDecoder, Reader, put_bytes, put_varint, read_text};
use super::zookeeper::{put_data, read_data};
use crate::api::{MAX_KEYS_PER_UNDELETE, Path, UndeleteAction, UndeleteKey, UndeleteLifetime};
use alloc::vec::Vec;
use zabkeeper_core::types::{Payload, Revision};

const ACTION_CREATE: u8 = 1;
const ACTION_OVERWRITE: u8 = 2;
const ACTION_KEEP: u8 = 3;

const LIFETIME_PERSISTENT: u8 = 0;
const LIFETIME_CONTAINER: u8 = 1;
const LIFETIME_ZOOKEEPER_CONTAINER: u8 = 2;
const LIFETIME_TTL: u8 = 3;

/// A stat stores twice the sequence counter, and must have room to count on.
const MAX_COUNTER: u64 = 1 << 62;

/// An encoded list of keys that is known to be valid.
pub(crate) struct UndeleteRef<'a> {
    key_count: usize,
    key_bytes: &'a [u8],
}

/// An [`UndeleteKey`] with references into its command.
pub(crate) struct UndeleteKeyRef<'a> {
    pub(crate) path: &'a str,
    pub(crate) next_sequence: u64,
    pub(crate) action: UndeleteActionRef<'a>,
}

pub(crate) enum UndeleteActionRef<'a> {
    Create(OldNodeRef<'a>),
    Overwrite { data: Option<&'a [u8]>, acl: EncodedAcl<'a>, expected: Revision },
    Keep,
}

/// The fields of an [`UndeleteAction::Create`].
pub(crate) struct OldNodeRef<'a> {
    pub(crate) data: Option<&'a [u8]>,
    pub(crate) acl: EncodedAcl<'a>,
    pub(crate) version: u64,
    pub(crate) acl_version: u32,
    pub(crate) lifetime: UndeleteLifetime,
}

impl<'a> UndeleteRef<'a> {
    /// Reverses [`put_keys`]. The order ensures that a key has its ACL before watches learn of its
    /// children.
    pub(super) fn read(
        reader: &mut Reader<'a>,
        read_path: PathDecoder,
    ) -> Result<Self, DecodeError> {
        let key_count = reader.varint_u32()? as usize;
        if key_count > MAX_KEYS_PER_UNDELETE {
            return Err(DecodeError::Number);
        }
        let key_bytes = reader.0;
        let mut previous = None;
        for _ in 0..key_count {
            let path = read_key(reader, read_path)?.path;
            if previous.replace(path).is_some_and(|it| it.split('/').ge(path.split('/'))) {
                return Err(DecodeError::Order);
            }
        }
        Ok(Self { key_count, key_bytes })
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = UndeleteKeyRef<'a>> + use<'a> {
        let mut reader = Reader(self.key_bytes);
        (0..self.key_count)
            .map(move |_| read_key(&mut reader, read_text).expect("the keys were validated"))
    }

    pub(super) fn decode(&self) -> Vec<UndeleteKey> {
        self.keys().map(UndeleteKeyRef::decode).collect()
    }
}

impl UndeleteKeyRef<'_> {
    fn decode(self) -> UndeleteKey {
        let action = match self.action {
            UndeleteActionRef::Create(old) => UndeleteAction::Create {
                data: old.data.map(Payload::from),
                acl: old.acl.decode(),
                version: old.version,
                acl_version: old.acl_version,
                lifetime: old.lifetime,
            },
            UndeleteActionRef::Overwrite { data, acl, expected } => {
                let data = data.map(Payload::from);
                UndeleteAction::Overwrite { data, acl: acl.decode(), expected }
            }
            UndeleteActionRef::Keep => UndeleteAction::Keep,
        };
        let path = Path::from_validated(self.path);
        UndeleteKey { path, next_sequence: self.next_sequence, action }
    }
}

impl UndeleteKey {
    /// Number of bytes that this key adds to a command.
    pub fn encoded_bytes(&self) -> usize {
        let mut out = Vec::new();
        put_key(&mut out, self);
        out.len()
    }
}

pub(super) fn put_keys(out: &mut Vec<u8>, keys: &[UndeleteKey]) {
    put_varint(out, keys.len() as u64);
    keys.iter().for_each(|key| put_key(out, key));
}

fn put_key(out: &mut Vec<u8>, key: &UndeleteKey) {
    put_bytes(out, key.path.as_str().as_bytes());
    put_varint(out, key.next_sequence);
    match &key.action {
        UndeleteAction::Create { data, acl, version, acl_version, lifetime } => {
            out.push(ACTION_CREATE);
            put_data(out, data.as_deref());
            put_acl(out, acl);
            put_varint(out, *version);
            put_varint(out, (*acl_version).into());
            put_lifetime(out, *lifetime);
        }
        UndeleteAction::Overwrite { data, acl, expected } => {
            out.push(ACTION_OVERWRITE);
            put_data(out, data.as_deref());
            put_acl(out, acl);
            put_varint(out, expected.get());
        }
        UndeleteAction::Keep => out.push(ACTION_KEEP),
    }
}

fn read_key<'a>(
    reader: &mut Reader<'a>,
    read_path: PathDecoder,
) -> Result<UndeleteKeyRef<'a>, DecodeError> {
    let path = read_path(reader)?;
    let next_sequence = read_counter(reader)?;
    let action = match reader.byte()? {
        ACTION_CREATE => UndeleteActionRef::Create(OldNodeRef {
            data: read_data(reader)?,
            acl: EncodedAcl::read(reader)?,
            version: read_counter(reader)?,
            acl_version: reader.varint_u32()?,
            lifetime: read_lifetime(reader)?,
        }),
        ACTION_OVERWRITE => UndeleteActionRef::Overwrite {
            data: read_data(reader)?,
            acl: EncodedAcl::read(reader)?,
            expected: reader.revision()?,
        },
        ACTION_KEEP => UndeleteActionRef::Keep,
        kind => return Err(DecodeError::Kind(kind)),
    };
    Ok(UndeleteKeyRef { path, next_sequence, action })
}

fn read_counter(reader: &mut Reader<'_>) -> Result<u64, DecodeError> {
    Some(reader.varint()?).filter(|counter| *counter <= MAX_COUNTER).ok_or(DecodeError::Number)
}

fn put_lifetime(out: &mut Vec<u8>, lifetime: UndeleteLifetime) {
    match lifetime {
        UndeleteLifetime::Persistent => out.push(LIFETIME_PERSISTENT),
        UndeleteLifetime::Container => out.push(LIFETIME_CONTAINER),
        UndeleteLifetime::ZooKeeperContainer => out.push(LIFETIME_ZOOKEEPER_CONTAINER),
        UndeleteLifetime::TimeToLive(millis) => {
            out.push(LIFETIME_TTL);
            put_varint(out, millis);
        }
    }
}

fn read_lifetime(reader: &mut Reader<'_>) -> Result<UndeleteLifetime, DecodeError> {
    Ok(match reader.byte()? {
        LIFETIME_PERSISTENT => UndeleteLifetime::Persistent,
        LIFETIME_CONTAINER => UndeleteLifetime::Container,
        LIFETIME_ZOOKEEPER_CONTAINER => UndeleteLifetime::ZooKeeperContainer,
        LIFETIME_TTL => UndeleteLifetime::TimeToLive(reader.varint()?),
        kind => return Err(DecodeError::Kind(kind)),
    })
}
