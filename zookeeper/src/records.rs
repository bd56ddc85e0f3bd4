//! The constants and records that both sides of a connection use.

use crate::jute::{MalformedRecord, Reader, Writer};
use zabkeeper_tree::api::ZkStat;

/// Maximum size of a request without its length, in bytes: ZooKeeper's default `jute.maxbuffer`.
pub const MAX_PACKET_BYTES: usize = 0xf_ffff;

/// The xid of a watch's event.
pub const EVENT_XID: i32 = -1;

/// The xid that clients give a ping.
pub const PING_XID: i32 = -2;

/// The xid that clients give an auth packet.
pub const AUTH_XID: i32 = -4;

/// The xid that clients give setWatches.
pub const SET_WATCHES_XID: i32 = -8;

/// The version in the handshake. ClickHouse uses higher ones for its extensions.
pub(crate) const PROTOCOL_VERSION: i32 = 0;

/// The state in every event that a server sends.
pub(crate) const CONNECTED_STATE: i32 = 3;

pub(crate) const STAT_BYTES: usize = 68;

/// Size of an entry of an ACL whose scheme and id are empty.
pub(crate) const MIN_ACL_ENTRY_BYTES: usize = 12;

/// The type of a failed operation in the reply to a multi.
pub(crate) const FAILED_OP_TYPE: i32 = -1;

/// The start of a reply or event. A record follows only if `error` is 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplyHeader {
    /// The xid of the request, or [`EVENT_XID`].
    pub xid: i32,
    /// The last zxid that the server had applied.
    pub zxid: i64,
    /// 0, or an error code.
    pub error: i32,
}

impl ReplyHeader {
    /// Splits a packet without its length into the header and the record.
    pub fn decode(packet: &[u8]) -> Result<(Self, &[u8]), MalformedRecord> {
        let mut reader = Reader::new(packet);
        let header = Self { xid: reader.int()?, zxid: reader.long()?, error: reader.int()? };
        Ok((header, reader.rest()))
    }

    pub(crate) fn write(self, writer: &mut Writer<'_>) {
        writer.int(self.xid).long(self.zxid).int(self.error);
    }
}

/// Reads the header of an operation in a multi, and returns its type. `None` ends the list.
pub(crate) fn read_op_header(reader: &mut Reader<'_>) -> Result<Option<i32>, MalformedRecord> {
    let op_type = reader.int()?;
    let is_done = reader.bool()?;
    let _error = reader.int()?;
    Ok((!is_done).then_some(op_type))
}

pub(crate) fn write_op_header(writer: &mut Writer<'_>, op_type: i32, error: i32) {
    writer.int(op_type).bool(false).int(error);
}

pub(crate) fn write_end_of_multi(writer: &mut Writer<'_>) {
    writer.int(-1).bool(true).int(-1);
}

pub(crate) fn read_stat(reader: &mut Reader<'_>) -> Result<ZkStat, MalformedRecord> {
    Ok(ZkStat {
        czxid: reader.long()?,
        mzxid: reader.long()?,
        ctime: reader.long()?,
        mtime: reader.long()?,
        version: reader.int()?,
        cversion: reader.int()?,
        aversion: reader.int()?,
        ephemeral_owner: reader.long()?,
        data_length: reader.int()?,
        num_children: reader.int()?,
        pzxid: reader.long()?,
    })
}

pub(crate) fn write_stat(writer: &mut Writer<'_>, stat: &ZkStat) {
    writer.long(stat.czxid).long(stat.mzxid).long(stat.ctime).long(stat.mtime);
    writer.int(stat.version).int(stat.cversion).int(stat.aversion);
    writer.long(stat.ephemeral_owner).int(stat.data_length).int(stat.num_children);
    writer.long(stat.pzxid);
}

/// The flags of a create.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "ZooKeeper defines the modes")]
pub enum CreateFlags {
    Persistent = 0,
    Ephemeral = 1,
    PersistentSequential = 2,
    EphemeralSequential = 3,
    Container = 4,
    Ttl = 5,
    TtlSequential = 6,
}

impl CreateFlags {
    /// The flags with this number.
    pub const fn from_code(code: i32) -> Option<Self> {
        Some(match code {
            0 => Self::Persistent,
            1 => Self::Ephemeral,
            2 => Self::PersistentSequential,
            3 => Self::EphemeralSequential,
            4 => Self::Container,
            5 => Self::Ttl,
            6 => Self::TtlSequential,
            _ => return None,
        })
    }

    /// The number in a request.
    pub const fn code(self) -> i32 {
        self as i32
    }

    /// True if the server appends a sequence number to the name.
    pub const fn is_sequential(self) -> bool {
        matches!(self, Self::PersistentSequential | Self::EphemeralSequential | Self::TtlSequential)
    }

    /// True if the node has a time to live.
    pub const fn has_ttl(self) -> bool {
        matches!(self, Self::Ttl | Self::TtlSequential)
    }
}
