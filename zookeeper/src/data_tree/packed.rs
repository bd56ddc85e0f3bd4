//! A node in a single allocation, because the tree must fit into memory next to its conversion.

use super::node::{Owner, PersistedStat};
use crate::jute::{MalformedRecord, Reader, Writer};

const STAT_BYTES: usize = 61;
const ACL_END: usize = STAT_BYTES + size_of::<AclIndex>();
const DATA_START: usize = ACL_END + 1;

/// The position of an ACL in the table of its tree.
pub(crate) type AclIndex = u32;

/// The Stat, the ACL's index, a byte that is 0 for null data, and the data.
#[derive(Clone)]
pub(crate) struct PackedNode(Box<[u8]>);

impl PackedNode {
    pub(crate) fn new(data: Option<&[u8]>, acl: AclIndex, stat: &PersistedStat) -> Self {
        let value = data.unwrap_or_default();
        let mut bytes = Vec::with_capacity(DATA_START + value.len());
        let mut writer = Writer::new(&mut bytes);
        write_stat(&mut writer, stat);
        writer.raw(&acl.to_be_bytes()).bool(data.is_some()).raw(value);
        Self(bytes.into())
    }

    pub(crate) fn stat(&self) -> PersistedStat {
        read_stat(&mut Reader::new(&self.0)).expect("a packed node begins with its Stat")
    }

    pub(crate) fn update_stat(&mut self, update: impl FnOnce(&mut PersistedStat)) {
        let mut stat = self.stat();
        update(&mut stat);
        let mut bytes = Vec::with_capacity(STAT_BYTES);
        write_stat(&mut Writer::new(&mut bytes), &stat);
        self.0[..STAT_BYTES].copy_from_slice(&bytes);
    }

    pub(crate) fn acl(&self) -> AclIndex {
        let bytes = self.0[STAT_BYTES..].first_chunk().expect("the index follows the Stat");
        AclIndex::from_be_bytes(*bytes)
    }

    pub(crate) fn set_acl(&mut self, acl: AclIndex) {
        self.0[STAT_BYTES..ACL_END].copy_from_slice(&acl.to_be_bytes());
    }

    pub(crate) fn data(&self) -> Option<&[u8]> {
        (self.0[ACL_END] != 0).then(|| &self.0[DATA_START..])
    }
}

fn write_stat(writer: &mut Writer<'_>, stat: &PersistedStat) {
    let (owner_tag, owner_value) = match stat.owner {
        Owner::Persistent => (b'p', 0),
        Owner::Session(id) => (b's', id),
        Owner::Container => (b'c', 0),
        Owner::Ttl(ttl_ms) => (b't', ttl_ms),
    };
    writer.long(stat.czxid).long(stat.mzxid).long(stat.ctime).long(stat.mtime).long(stat.pzxid);
    writer.int(stat.version).int(stat.raw_cversion).int(stat.aversion);
    writer.long(owner_value).raw(&[owner_tag]);
}

fn read_stat(reader: &mut Reader<'_>) -> Result<PersistedStat, MalformedRecord> {
    Ok(PersistedStat {
        czxid: reader.long()?,
        mzxid: reader.long()?,
        ctime: reader.long()?,
        mtime: reader.long()?,
        pzxid: reader.long()?,
        version: reader.int()?,
        raw_cversion: reader.int()?,
        aversion: reader.int()?,
        owner: match (reader.long()?, reader.rest().first()) {
            (id, Some(b's')) => Owner::Session(id),
            (_, Some(b'c')) => Owner::Container,
            (ttl_ms, Some(b't')) => Owner::Ttl(ttl_ms),
            _ => Owner::Persistent,
        },
    })
}
