//! Encoding of ACLs and of the ids of a connection. An ACL has the same bytes in a command and as
//! the value of its element, so storing it needs no conversion.

use super::primitives::{
    DecodeError, MAX_VALUE_BYTES, Reader, put_bytes, put_varint, read_text, read_value,
};
use crate::api::{Acl, AclEntry, AclScheme, Permissions, ZkId, ZkIds};
use alloc::vec::Vec;

/// First byte of every encoded ACL, except the open one, which has no bytes.
const FORMAT_VERSION: u8 = 1;

/// An id that refers to the bytes of its command or element.
type IdRef<'a> = (AclScheme, &'a str);

/// An encoded ACL that is known to be valid.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EncodedAcl<'a>(&'a [u8]);

/// The encoded ids of a connection, which are known to be valid.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EncodedIds<'a> {
    count: u64,
    bytes: &'a [u8],
}

impl<'a> EncodedAcl<'a> {
    pub(crate) const OPEN: Self = Self(&[]);

    /// Reverses [`put_acl`].
    pub(super) fn read(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        Self::validate(read_value(reader)?)
    }

    pub(crate) fn validate(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let Some((format, entries)) = bytes.split_first() else { return Ok(Self::OPEN) };
        if *format != FORMAT_VERSION {
            return Err(DecodeError::Format(*format));
        }
        let mut reader = Reader(entries);
        let mut is_first = true;
        while !reader.0.is_empty() {
            let (permissions, (scheme, _)) = read_entry(&mut reader)?;
            let is_only_entry = is_first && reader.0.is_empty();
            if is_only_entry && permissions == Permissions::ALL && scheme == AclScheme::World {
                // This would be a second encoding of the open ACL.
                return Err(DecodeError::Number);
            }
            is_first = false;
        }
        Ok(Self(bytes))
    }

    pub(crate) const fn is_open(self) -> bool {
        self.0.is_empty()
    }

    pub(crate) const fn as_bytes(self) -> &'a [u8] {
        self.0
    }

    /// The permissions of `world:anyone`.
    pub(crate) fn public_permissions(self) -> Permissions {
        if self.is_open() {
            return Permissions::ALL;
        }
        let public = self.entries().filter(|(_, (scheme, _))| *scheme == AclScheme::World);
        public.fold(Permissions::NONE, |sum, (permissions, _)| sum | permissions)
    }

    pub(crate) fn decode(self) -> Acl {
        if self.is_open() {
            return Acl::OPEN;
        }
        let to_entry = |(permissions, id)| AclEntry { permissions, id: to_owned_id(id) };
        Acl::new(self.entries().map(to_entry).collect())
    }

    fn entries(self) -> impl Iterator<Item = (Permissions, IdRef<'a>)> {
        let mut reader = Reader(self.0.get(1..).unwrap_or_default());
        core::iter::from_fn(move || read_entry(&mut reader).ok())
    }
}

impl<'a> EncodedIds<'a> {
    /// Reverses [`put_ids`].
    pub(super) fn read(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let count = reader.varint()?;
        let bytes = reader.0;
        for _ in 0..count {
            read_id(reader)?;
        }
        Ok(Self { count, bytes })
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = IdRef<'a>> {
        let mut reader = Reader(self.bytes);
        (0..self.count).map(move |_| read_id(&mut reader).expect("the ids were validated"))
    }

    pub(super) fn decode(self) -> ZkIds {
        self.iter().map(to_owned_id).collect::<Vec<_>>().into()
    }
}

/// Appends the length of an encoded ACL, and its bytes.
pub(super) fn put_acl(out: &mut Vec<u8>, acl: &Acl) {
    put_bytes(out, &encode_acl(acl));
}

impl Acl {
    /// False if the ACL is too large for a command, whatever the limit for values is.
    pub fn is_storable(&self) -> bool {
        encode_acl(self).len() <= MAX_VALUE_BYTES
    }
}

pub(crate) fn encode_acl(acl: &Acl) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(entries) = acl.entries() {
        bytes.push(FORMAT_VERSION);
        for entry in entries {
            put_varint(&mut bytes, entry.permissions.0.into());
            put_id(&mut bytes, &entry.id);
        }
    }
    bytes
}

pub(super) fn put_ids(out: &mut Vec<u8>, ids: &ZkIds) {
    put_varint(out, ids.as_slice().len() as u64);
    ids.as_slice().iter().for_each(|id| put_id(out, id));
}

fn put_id(out: &mut Vec<u8>, id: &ZkId) {
    out.push(id.scheme as u8);
    put_bytes(out, id.id.as_bytes());
}

fn read_id<'a>(reader: &mut Reader<'a>) -> Result<IdRef<'a>, DecodeError> {
    let code = reader.byte()?;
    let scheme = AclScheme::ALL.into_iter().find(|scheme| *scheme as u8 == code);
    Ok((scheme.ok_or(DecodeError::Kind(code))?, read_text(reader)?))
}

fn read_entry<'a>(reader: &mut Reader<'a>) -> Result<(Permissions, IdRef<'a>), DecodeError> {
    Ok((Permissions(reader.varint_u32()?), read_id(reader)?))
}

fn to_owned_id((scheme, id): IdRef<'_>) -> ZkId {
    ZkId { scheme, id: id.into() }
}
