//! The transactions in a log. They contain results, not requests: a path includes its sequence
//! number, and a version is the new one.

use super::error::Problem;
use crate::data_tree::{Owner, RawAclEntry};
use crate::jute::{MalformedRecord, Reader};
use crate::opcode::Opcode;
use crate::records::{FAILED_OP_TYPE, MIN_ACL_ENTRY_BYTES};

/// Size of a [`TxnHeader`] together with the cxid and the type.
pub(super) const TXN_HEADER_BYTES: usize = 32;

/// The leader's deletion of a container or TTL node. Clients cannot send it.
const DELETE_CONTAINER_TYPE: i32 = 20;

pub(super) const DIGEST_VERSION: i32 = 2;

/// The fields that all transactions have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TxnHeader {
    /// The session that has sent the request.
    pub session: i64,
    /// The position in the history.
    pub zxid: i64,
    /// The leader's clock, in milliseconds.
    pub time: i64,
}

/// The effect of a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "ZooKeeper defines the transactions")]
pub enum Txn<'a> {
    Create(CreateTxn<'a>),
    Delete { path: &'a str },
    SetData { path: &'a str, data: Option<&'a [u8]>, version: i32 },
    SetAcl { path: &'a str, acl: Vec<RawAclEntry>, version: i32 },
    Check { path: &'a str, version: i32 },
    Multi(Vec<Self>),
    CreateSession { timeout_ms: i32 },
    CloseSession { ephemeral_paths: Option<Vec<&'a str>> },
    Error { code: i32 },
}

/// The creation of a node of any type.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the fields are those of a node")]
pub struct CreateTxn<'a> {
    pub path: &'a str,
    pub data: Option<&'a [u8]>,
    pub acl: Vec<RawAclEntry>,
    pub owner: Owner,
    /// The parent's raw cversion afterwards. Releases before 3.4 omit it.
    pub parent_cversion: Option<i32>,
}

/// A transaction of which only the header has been decoded.
pub(super) struct RawTxn<'a> {
    pub(super) header: TxnHeader,
    pub(super) checksum: u64,
    type_code: i32,
    record: &'a [u8],
}

impl From<MalformedRecord> for Problem {
    fn from(_: MalformedRecord) -> Self {
        Self::Malformed("the transaction")
    }
}

impl<'a> RawTxn<'a> {
    pub(super) fn new(body: &'a [u8], checksum: u64) -> Result<Self, Problem> {
        let mut reader = Reader::new(body);
        let session = reader.long()?;
        let _cxid = reader.int()?;
        let header = TxnHeader { session, zxid: reader.long()?, time: reader.long()? };
        Ok(Self { header, checksum, type_code: reader.int()?, record: reader.rest() })
    }

    /// Returns the transaction, and the digest of the tree after it if the log has one.
    pub(super) fn decode(&self) -> Result<(Txn<'a>, Option<i64>), Problem> {
        let mut reader = Reader::new(self.record);
        let txn = match Opcode::from_code(self.type_code) {
            Some(Opcode::Multi) => read_multi(&mut reader, self.header.session)?,
            Some(Opcode::CreateSession) => Txn::CreateSession { timeout_ms: reader.int()? },
            Some(Opcode::CloseSession) => read_close_session(&mut reader)?,
            _ => read_operation(&mut reader, self.type_code, self.header.session)?,
        };
        Ok((txn, parse_digest(reader.rest())))
    }
}

fn parse_digest(bytes: &[u8]) -> Option<i64> {
    let digest = bytes.strip_prefix(&DIGEST_VERSION.to_be_bytes())?;
    digest.try_into().ok().map(i64::from_be_bytes)
}

fn read_multi<'a>(reader: &mut Reader<'a>, session: i64) -> Result<Txn<'a>, Problem> {
    let mut operations = Vec::new();
    for _ in 0..reader.count(2 * size_of::<i32>())? {
        let type_code = reader.int()?;
        let mut record = Reader::new(reader.buffer_or_empty()?);
        operations.push(read_operation(&mut record, type_code, session)?);
    }
    Ok(Txn::Multi(operations))
}

fn read_close_session<'a>(reader: &mut Reader<'a>) -> Result<Txn<'a>, Problem> {
    // A digest cannot be mistaken for a list, because its version would announce two empty paths.
    if reader.rest().is_empty() || parse_digest(reader.rest()).is_some() {
        return Ok(Txn::CloseSession { ephemeral_paths: None });
    }
    let paths = (0..reader.count(size_of::<i32>())?).map(|_| read_child_path(reader));
    Ok(Txn::CloseSession { ephemeral_paths: Some(paths.collect::<Result<_, _>>()?) })
}

/// Reads a transaction that can also be part of a multi.
fn read_operation<'a>(
    reader: &mut Reader<'a>,
    type_code: i32,
    session: i64,
) -> Result<Txn<'a>, Problem> {
    Ok(match (type_code, Opcode::from_code(type_code)) {
        (FAILED_OP_TYPE, _) => Txn::Error { code: reader.int()? },
        (_, Some(opcode)) if opcode.is_create() => {
            Txn::Create(read_create(reader, opcode, session)?)
        }
        (DELETE_CONTAINER_TYPE, _) | (_, Some(Opcode::Delete)) => {
            Txn::Delete { path: read_child_path(reader)? }
        }
        (_, Some(Opcode::SetData | Opcode::Reconfig)) => Txn::SetData {
            path: read_path(reader)?,
            data: reader.buffer()?,
            version: reader.int()?,
        },
        (_, Some(Opcode::SetAcl)) => {
            Txn::SetAcl { path: read_path(reader)?, acl: read_acl(reader)?, version: reader.int()? }
        }
        (_, Some(Opcode::Check)) => Txn::Check { path: read_path(reader)?, version: reader.int()? },
        _ => return Err(Problem::UnknownTxnType(type_code)),
    })
}

fn read_create<'a>(
    reader: &mut Reader<'a>,
    opcode: Opcode,
    session: i64,
) -> Result<CreateTxn<'a>, Problem> {
    let path = read_child_path(reader)?;
    let data = reader.buffer()?;
    let acl = read_acl(reader)?;
    let is_ephemeral = matches!(opcode, Opcode::Create | Opcode::Create2) && reader.bool()?;
    let is_old_format = opcode == Opcode::Create && reader.rest().is_empty();
    let parent_cversion = if is_old_format { None } else { Some(reader.int()?) };
    let owner = match opcode {
        Opcode::CreateContainer => Owner::Container,
        Opcode::CreateTtl => Owner::Ttl(reader.long()?),
        _ if is_ephemeral => Owner::Session(session),
        _ => Owner::Persistent,
    };
    // A server that passes on an old transaction writes -1.
    Ok(CreateTxn {
        path,
        data,
        acl,
        owner,
        parent_cversion: parent_cversion.filter(|it| *it != -1),
    })
}

fn read_acl(reader: &mut Reader<'_>) -> Result<Vec<RawAclEntry>, MalformedRecord> {
    let count = reader.count(MIN_ACL_ENTRY_BYTES)?;
    let read_entry = |_| {
        Ok(RawAclEntry {
            permissions: reader.int()?,
            scheme: decode_acl_text(reader.buffer_or_empty()?),
            id: decode_acl_text(reader.buffer_or_empty()?),
        })
    };
    (0..count).map(read_entry).collect()
}

/// Java's writer can produce invalid UTF-8, and its reader replaces it too.
pub(super) fn decode_acl_text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn read_path<'a>(reader: &mut Reader<'a>) -> Result<&'a str, Problem> {
    parse_path(reader.buffer_or_empty()?)
}

fn read_child_path<'a>(reader: &mut Reader<'a>) -> Result<&'a str, Problem> {
    match read_path(reader)? {
        "/" => Err(Problem::Malformed("a path")),
        path => Ok(path),
    }
}

/// Accepts an absolute path without empty names. The empty path is the root.
pub(super) fn parse_path(bytes: &[u8]) -> Result<&str, Problem> {
    match str::from_utf8(bytes) {
        Ok("" | "/") => Ok("/"),
        Ok(path) if path.starts_with('/') && !path.ends_with('/') && !path.contains("//") => {
            Ok(path)
        }
        _ => Err(Problem::Malformed("a path")),
    }
}
