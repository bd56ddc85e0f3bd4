//! Encoding of the commands of ZooKeeper's clients in the log.
//!
//! As with transactions, replicas execute a write from its encoded form, without copying it.

use super::acl::{EncodedAcl, EncodedIds, put_acl, put_ids};
use super::primitives::{
    DecodeError, PathDecoder, Reader, put_bytes, put_varint, read_flag, read_large_value,
    read_path, read_text,
};
use crate::api::{Path, Secret, ZkCommand, ZkError, ZkLifetime, ZkOp};
use crate::store::session::record::{read_secret, read_session_id, read_timeout};
use alloc::vec::Vec;
use zabkeeper_core::types::{ClusterId, Payload, Revision, SessionId};

pub(super) const COMMAND_OPEN: u8 = 1;
const COMMAND_RESUME: u8 = 2;
const COMMAND_WRITE: u8 = 3;
pub(super) const COMMAND_OPEN_WITH_DERIVED_PASSWORD: u8 = 4;

const OP_CREATE: u8 = 1;
const OP_DELETE: u8 = 2;
const OP_SET_DATA: u8 = 3;
const OP_SET_ACL: u8 = 4;
const OP_CHECK: u8 = 5;
const OP_FAIL: u8 = 6;

const LIFETIME_PERSISTENT: u8 = 0;
const LIFETIME_EPHEMERAL: u8 = 1;
const LIFETIME_CONTAINER: u8 = 2;
const LIFETIME_TTL: u8 = 3;

/// A decoded [`ZkCommand`].
pub(crate) enum ZkCommandRef<'a> {
    Handshake(Handshake),
    Write(ZkWriteRef<'a>),
}

/// A command that opens or resumes a session.
#[derive(Clone, Copy)]
pub(crate) struct Handshake {
    /// The session to resume. `None` opens a new one.
    pub(crate) session: Option<SessionId>,
    /// `None` if a new session gets the password that follows from its id.
    pub(crate) secret: Option<Secret>,
    pub(crate) timeout_millis: u64,
    pub(crate) cluster: ClusterId,
    /// Zero for a new session.
    pub(crate) last_zxid_seen: Revision,
}

/// An encoded [`ZkCommand::Write`] that is known to be valid.
pub(crate) struct ZkWriteRef<'a> {
    pub(crate) ids: EncodedIds<'a>,
    pub(crate) op_count: u32,
    op_bytes: &'a [u8],
}

/// A [`ZkOp`] with references into its command. Paths are valid, and have no leading `/`.
pub(crate) enum ZkOpRef<'a> {
    Create(CreateRef<'a>),
    Delete { parent: &'a str, name: &'a str, version: i32 },
    SetData { path: &'a str, data: Option<&'a [u8]>, version: i32 },
    SetAcl { path: &'a str, acl: EncodedAcl<'a>, version: i32 },
    Check { path: &'a str, version: i32 },
    Fail(ZkError),
}

/// The fields of a [`ZkOp::Create`].
pub(crate) struct CreateRef<'a> {
    pub(crate) parent: &'a str,
    pub(crate) name: &'a str,
    pub(crate) data: Option<&'a [u8]>,
    pub(crate) acl: EncodedAcl<'a>,
    pub(crate) lifetime: ZkLifetime,
    pub(crate) is_sequential: bool,
}

impl ZkCommand {
    pub(super) fn encode_into(&self, out: &mut Vec<u8>) {
        let (timeout_millis, cluster) = match self {
            Self::Open { secret, timeout_millis, cluster } => {
                out.push(COMMAND_OPEN);
                out.extend(secret.reveal());
                (timeout_millis, cluster)
            }
            Self::OpenWithDerivedPassword { timeout_millis, cluster } => {
                out.push(COMMAND_OPEN_WITH_DERIVED_PASSWORD);
                (timeout_millis, cluster)
            }
            Self::Resume { session, secret, timeout_millis, cluster, last_zxid_seen } => {
                out.push(COMMAND_RESUME);
                put_varint(out, session.get());
                put_varint(out, last_zxid_seen.get());
                out.extend(secret.reveal());
                (timeout_millis, cluster)
            }
            Self::Write { ids, ops } => {
                out.push(COMMAND_WRITE);
                put_ids(out, ids);
                put_varint(out, ops.len() as u64);
                ops.iter().for_each(|op| put_op(out, op));
                return;
            }
        };
        put_varint(out, *timeout_millis);
        put_varint(out, cluster.get());
    }
}

impl<'a> ZkCommandRef<'a> {
    /// Reads the command at the front of `reader`. The operations of a write are all the remaining
    /// bytes: see [`ZkWriteRef::validate_ops`].
    pub(super) fn read(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let (session, last_zxid_seen, secret) = match reader.byte()? {
            COMMAND_OPEN => (None, Revision::ZERO, Some(read_secret(reader)?)),
            COMMAND_OPEN_WITH_DERIVED_PASSWORD => (None, Revision::ZERO, None),
            COMMAND_RESUME => {
                (Some(read_session_id(reader)?), reader.revision()?, Some(read_secret(reader)?))
            }
            COMMAND_WRITE => return ZkWriteRef::read(reader).map(Self::Write),
            kind => return Err(DecodeError::Kind(kind)),
        };
        Ok(Self::Handshake(Handshake {
            session,
            secret,
            timeout_millis: read_timeout(reader)?,
            cluster: ClusterId::new(reader.varint()?),
            last_zxid_seen,
        }))
    }

    pub(super) fn decode(&self) -> ZkCommand {
        match *self {
            Self::Handshake(Handshake {
                session,
                secret,
                timeout_millis,
                cluster,
                last_zxid_seen,
            }) => match (session, secret) {
                (_, None) => ZkCommand::OpenWithDerivedPassword { timeout_millis, cluster },
                (None, Some(secret)) => ZkCommand::Open { secret, timeout_millis, cluster },
                (Some(session), Some(secret)) => {
                    ZkCommand::Resume { session, secret, timeout_millis, cluster, last_zxid_seen }
                }
            },
            Self::Write(ref write) => ZkCommand::Write {
                ids: write.ids.decode(),
                ops: write.ops().map(ZkOpRef::decode).collect(),
            },
        }
    }
}

impl<'a> ZkWriteRef<'a> {
    fn read(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let ids = EncodedIds::read(reader)?;
        let op_count = reader.varint_u32()?;
        Ok(Self { ids, op_count, op_bytes: core::mem::take(&mut reader.0) })
    }

    /// A separate step, because a command from the log has passed it already.
    pub(super) fn validate_ops(&self) -> Result<(), DecodeError> {
        let mut reader = Reader(self.op_bytes);
        for _ in 0..self.op_count {
            read_op(&mut reader, read_path)?;
        }
        reader.expect_end()
    }

    pub(crate) fn ops(&self) -> impl Iterator<Item = ZkOpRef<'a>> + use<'a> {
        let mut reader = Reader(self.op_bytes);
        (0..self.op_count)
            .map(move |_| read_op(&mut reader, read_text).expect("the operations were validated"))
    }
}

impl ZkOpRef<'_> {
    fn decode(self) -> ZkOp {
        let to_path = Path::from_validated;
        match self {
            Self::Create(create) => ZkOp::Create {
                parent: to_path(create.parent),
                name: create.name.into(),
                data: create.data.map(Payload::from),
                acl: create.acl.decode(),
                lifetime: create.lifetime,
                is_sequential: create.is_sequential,
            },
            Self::Delete { parent, name, version } => {
                ZkOp::Delete { parent: to_path(parent), name: name.into(), version }
            }
            Self::SetData { path, data, version } => {
                ZkOp::SetData { path: to_path(path), data: data.map(Payload::from), version }
            }
            Self::SetAcl { path, acl, version } => {
                ZkOp::SetAcl { path: to_path(path), acl: acl.decode(), version }
            }
            Self::Check { path, version } => ZkOp::Check { path: to_path(path), version },
            Self::Fail(error) => ZkOp::Fail(error),
        }
    }
}

fn put_op(out: &mut Vec<u8>, op: &ZkOp) {
    let mut begin = |kind, path: &Path| {
        out.push(kind);
        put_bytes(out, path.as_str().as_bytes());
    };
    match op {
        ZkOp::Create { parent, name, data, acl, lifetime, is_sequential } => {
            begin(OP_CREATE, parent);
            put_bytes(out, name.as_bytes());
            put_data(out, data.as_deref());
            put_acl(out, acl);
            put_lifetime(out, *lifetime);
            out.push(u8::from(*is_sequential));
        }
        ZkOp::Delete { parent, name, version } => {
            begin(OP_DELETE, parent);
            put_bytes(out, name.as_bytes());
            put_version(out, *version);
        }
        ZkOp::SetData { path, data, version } => {
            begin(OP_SET_DATA, path);
            put_data(out, data.as_deref());
            put_version(out, *version);
        }
        ZkOp::SetAcl { path, acl, version } => {
            begin(OP_SET_ACL, path);
            put_acl(out, acl);
            put_version(out, *version);
        }
        ZkOp::Check { path, version } => {
            begin(OP_CHECK, path);
            put_version(out, *version);
        }
        ZkOp::Fail(error) => {
            out.push(OP_FAIL);
            put_varint(out, error.code().unsigned_abs().into());
        }
    }
}

fn read_op<'a>(
    reader: &mut Reader<'a>,
    read_path: PathDecoder,
) -> Result<ZkOpRef<'a>, DecodeError> {
    Ok(match reader.byte()? {
        OP_CREATE => ZkOpRef::Create(CreateRef {
            parent: read_path(reader)?,
            name: read_text(reader)?,
            data: read_data(reader)?,
            acl: EncodedAcl::read(reader)?,
            lifetime: read_lifetime(reader)?,
            is_sequential: read_flag(reader)?,
        }),
        OP_DELETE => ZkOpRef::Delete {
            parent: read_path(reader)?,
            name: read_text(reader)?,
            version: read_version(reader)?,
        },
        OP_SET_DATA => ZkOpRef::SetData {
            path: read_path(reader)?,
            data: read_data(reader)?,
            version: read_version(reader)?,
        },
        OP_SET_ACL => ZkOpRef::SetAcl {
            path: read_path(reader)?,
            acl: EncodedAcl::read(reader)?,
            version: read_version(reader)?,
        },
        OP_CHECK => ZkOpRef::Check { path: read_path(reader)?, version: read_version(reader)? },
        OP_FAIL => {
            let code = i32::try_from(reader.varint()?).map_err(|_| DecodeError::Number)?;
            // Older releases cannot decode this error, and all nodes must treat an entry alike.
            let error = ZkError::from_code(-code).filter(|error| *error != ZkError::NotReadOnly);
            ZkOpRef::Fail(error.ok_or(DecodeError::Number)?)
        }
        kind => return Err(DecodeError::Kind(kind)),
    })
}

pub(super) fn put_data(out: &mut Vec<u8>, data: Option<&[u8]>) {
    out.push(u8::from(data.is_some()));
    if let Some(data) = data {
        put_bytes(out, data);
    }
}

pub(super) fn read_data<'a>(reader: &mut Reader<'a>) -> Result<Option<&'a [u8]>, DecodeError> {
    if read_flag(reader)? { read_large_value(reader).map(Some) } else { Ok(None) }
}

/// Adds 1, so that the most common version, -1, takes a single byte.
fn put_version(out: &mut Vec<u8>, version: i32) {
    put_varint(out, version.wrapping_add(1).cast_unsigned().into());
}

fn read_version(reader: &mut Reader<'_>) -> Result<i32, DecodeError> {
    Ok(reader.varint_u32()?.cast_signed().wrapping_sub(1))
}

fn put_lifetime(out: &mut Vec<u8>, lifetime: ZkLifetime) {
    match lifetime {
        ZkLifetime::Persistent => out.push(LIFETIME_PERSISTENT),
        ZkLifetime::Ephemeral => out.push(LIFETIME_EPHEMERAL),
        ZkLifetime::Container => out.push(LIFETIME_CONTAINER),
        ZkLifetime::TimeToLive(millis) => {
            out.push(LIFETIME_TTL);
            put_varint(out, millis);
        }
    }
}

fn read_lifetime(reader: &mut Reader<'_>) -> Result<ZkLifetime, DecodeError> {
    Ok(match reader.byte()? {
        LIFETIME_PERSISTENT => ZkLifetime::Persistent,
        LIFETIME_EPHEMERAL => ZkLifetime::Ephemeral,
        LIFETIME_CONTAINER => ZkLifetime::Container,
        LIFETIME_TTL => ZkLifetime::TimeToLive(reader.varint()?),
        kind => return Err(DecodeError::Kind(kind)),
    })
}
