//! Encoding of a stat, as part of a node or of a stored result.

use super::primitives::{DecodeError, Reader, put_varint};
use crate::api::{AclRef, Owner, Stat};
use alloc::vec::Vec;
use zabkeeper_core::types::SessionId;

/// Flags of an encoded stat. Most flags show that optional numbers follow. These numbers are in the
/// order of the flags. An encoded node uses two more bits of the same byte: see `tree/metadata.rs`.
mod flag {
    /// The node has or had children. Followed by `children_version`, `children_changed` and
    /// `children`.
    pub(super) const HAS_CHILDREN: u8 = 1;
    /// The node has a limited lifetime. Followed by the kind of lifetime and its parameter, such as
    /// the id of the session.
    pub(super) const HAS_OWNER: u8 = 2;
    /// The node has an access list. Followed by the fields of `AclRef`.
    pub(super) const HAS_ACL: u8 = 4;
    /// The node has no value. No numbers follow for this flag.
    pub(super) const IS_NULL: u8 = 8;
}

/// Encoded kinds of limited lifetimes.
mod owner {
    pub(super) const KIND_SESSION: u64 = 1;
    pub(super) const KIND_CONTAINER: u64 = 2;
    pub(super) const KIND_TTL: u64 = 3;
}

/// Encodes a stat: flags, then numbers.
pub(crate) fn put_stat(out: &mut Vec<u8>, stat: &Stat) {
    out.push(stat.flags());
    stat.encoded_fields().for_each(|number| put_varint(out, number));
}

/// Reverses [`put_stat`].
pub(crate) fn read_stat(reader: &mut Reader<'_>) -> Result<Stat, DecodeError> {
    let flags = reader.byte()?;
    read_stat_fields(reader, flags)
}

/// Reads the numbers of a stat with these flags.
pub(crate) fn read_stat_fields(reader: &mut Reader<'_>, flags: u8) -> Result<Stat, DecodeError> {
    let mut stat = Stat {
        created: reader.revision()?,
        modified: reader.revision()?,
        created_at: reader.time()?,
        modified_at: reader.time()?,
        version: reader.varint()?,
        null: flags & flag::IS_NULL != 0,
        ..Stat::default()
    };
    if flags & flag::HAS_CHILDREN != 0 {
        stat.children_version = reader.varint()?;
        stat.children_changed = reader.revision()?;
        stat.children = reader.varint()?;
    }
    if flags & flag::HAS_OWNER != 0 {
        stat.owner = match (reader.varint()?, reader.varint()?) {
            (owner::KIND_SESSION, id) if id != 0 => Owner::Session(SessionId::new(id)),
            (owner::KIND_CONTAINER, used @ 0..=1) => Owner::Container { used: used == 1 },
            (owner::KIND_TTL, millis) => Owner::TimeToLive(millis),
            _ => return Err(DecodeError::Number),
        };
    }
    if flags & flag::HAS_ACL != 0 {
        stat.access = AclRef { list: reader.varint_u32()?, version: reader.varint_u32()? };
    }
    // Refuses unknown flags, and flags whose numbers are all defaults.
    if stat.flags() == flags { Ok(stat) } else { Err(DecodeError::Kind(flags)) }
}

impl Stat {
    /// Flags of the encoded stat. Optional numbers get a flag only if they differ from their
    /// defaults.
    pub(crate) fn flags(&self) -> u8 {
        let children = (self.children_version, self.children_changed.get(), self.children);
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        flag(children != (0, 0, 0), flag::HAS_CHILDREN)
            | flag(self.owner != Owner::None, flag::HAS_OWNER)
            | flag(self.access != AclRef::default(), flag::HAS_ACL)
            | flag(self.null, flag::IS_NULL)
    }

    /// Numbers of the encoded stat, in order. Optional numbers are present only if their flag is
    /// set.
    pub(crate) fn encoded_fields(&self) -> impl Iterator<Item = u64> {
        let flags = self.flags();
        let required = [
            self.created.get(),
            self.modified.get(),
            self.created_at.as_millis(),
            self.modified_at.as_millis(),
            self.version,
        ];
        let children = [self.children_version, self.children_changed.get(), self.children];
        let owner = match self.owner {
            Owner::None => [0, 0],
            Owner::Session(id) => [owner::KIND_SESSION, id.get()],
            Owner::Container { used } => [owner::KIND_CONTAINER, used.into()],
            Owner::TimeToLive(millis) => [owner::KIND_TTL, millis],
        };
        let access = [self.access.list.into(), self.access.version.into()];
        let has_flag = move |flag: u8| flags & flag != 0;
        let children = has_flag(flag::HAS_CHILDREN).then_some(children);
        let owner = has_flag(flag::HAS_OWNER).then_some(owner);
        let access = has_flag(flag::HAS_ACL).then_some(access);
        let optional = children.into_iter().flatten().chain(owner.into_iter().flatten());
        required.into_iter().chain(optional).chain(access.into_iter().flatten())
    }
}
