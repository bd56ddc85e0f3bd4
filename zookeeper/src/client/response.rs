//! The records of replies and events.

use super::request::AclItem;
use crate::jute::{LENGTH_BYTES, MalformedRecord, Reader};
use crate::opcode::Opcode;
use crate::records::{
    CONNECTED_STATE, FAILED_OP_TYPE, MIN_ACL_ENTRY_BYTES, ReplyHeader, read_op_header, read_stat,
};
use zabkeeper_tree::api::{Permissions, ZkEventKind, ZkStat};

/// The result of a request, or of an operation in a multi or multiRead.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Response {
    /// Success, without a result.
    Empty,
    /// An error code. In a failed multi, the operations before the failure have the code 0.
    Error(i32),
    /// The path of a new node, and its Stat if the opcode returns one.
    Created(String, Option<ZkStat>),
    /// The result of exists, setData or setACL.
    Stat(ZkStat),
    /// A node's data, which is `None` if it is null.
    Data(Option<Vec<u8>>, ZkStat),
    /// The names of a node's children, and for getChildren2 the node's Stat.
    Children(Vec<String>, Option<ZkStat>),
    /// The result of getACL.
    Acl(Vec<AclItem>, ZkStat),
    /// The path that sync echoes.
    Synced(String),
    /// The result of getEphemerals.
    Paths(Vec<String>),
    /// The result of getAllChildrenNumber.
    Count(i32),
    /// The scheme and the user of each id that whoAmI lists.
    Ids(Vec<(String, String)>),
    /// The server's SASL token.
    Token(Option<Vec<u8>>),
    /// One result for each operation.
    Multi(Vec<Self>),
}

impl Response {
    /// Decodes the reply to a request with this opcode, from the results of
    /// [`ReplyHeader::decode`].
    pub fn decode(
        opcode: Opcode,
        header: ReplyHeader,
        record: &[u8],
    ) -> Result<Self, MalformedRecord> {
        if header.error != 0 {
            return Ok(Self::Error(header.error));
        }
        let mut reader = Reader::new(record);
        let response = match opcode {
            Opcode::Multi | Opcode::MultiRead => Self::Multi(read_multi(&mut reader)?),
            _ => Self::read(opcode, &mut reader)?,
        };
        if !reader.rest().is_empty() {
            return Err(MalformedRecord);
        }
        Ok(response)
    }

    fn read(opcode: Opcode, reader: &mut Reader<'_>) -> Result<Self, MalformedRecord> {
        Ok(match opcode {
            Opcode::Create => Self::Created(reader.string()?.into(), None),
            Opcode::Create2 | Opcode::CreateContainer | Opcode::CreateTtl => {
                Self::Created(reader.string()?.into(), Some(read_stat(reader)?))
            }
            Opcode::Exists | Opcode::SetData | Opcode::SetAcl => Self::Stat(read_stat(reader)?),
            Opcode::GetData | Opcode::Reconfig => {
                Self::Data(reader.buffer()?.map(Vec::from), read_stat(reader)?)
            }
            Opcode::GetChildren => Self::Children(read_strings(reader)?, None),
            Opcode::GetChildren2 => Self::Children(read_strings(reader)?, Some(read_stat(reader)?)),
            Opcode::GetAcl => Self::Acl(read_acl(reader)?, read_stat(reader)?),
            Opcode::Sync => Self::Synced(reader.string()?.into()),
            Opcode::GetEphemerals => Self::Paths(read_strings(reader)?),
            Opcode::GetAllChildrenNumber => Self::Count(reader.int()?),
            Opcode::WhoAmI => Self::Ids(read_client_info(reader)?),
            Opcode::Sasl => Self::Token(reader.buffer()?.map(Vec::from)),
            Opcode::AddWatch => match reader.int()? {
                0 => Self::Empty,
                code => Self::Error(code),
            },
            _ => Self::Empty,
        })
    }
}

/// The notification of a watch.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct Event {
    pub kind: ZkEventKind,
    pub path: String,
}

impl Event {
    /// Decodes the record after a header with [`EVENT_XID`](crate::EVENT_XID).
    pub fn decode(record: &[u8]) -> Result<Self, MalformedRecord> {
        let mut reader = Reader::new(record);
        let kind = match reader.int()? {
            1 => ZkEventKind::Created,
            2 => ZkEventKind::Deleted,
            3 => ZkEventKind::DataChanged,
            4 => ZkEventKind::ChildrenChanged,
            _ => return Err(MalformedRecord),
        };
        let state = reader.int()?;
        let path = reader.string()?.into();
        if state != CONNECTED_STATE || !reader.rest().is_empty() {
            return Err(MalformedRecord);
        }
        Ok(Self { kind, path })
    }
}

fn read_multi(reader: &mut Reader<'_>) -> Result<Vec<Response>, MalformedRecord> {
    let mut results = Vec::new();
    while let Some(op_type) = read_op_header(reader)? {
        results.push(match op_type {
            FAILED_OP_TYPE => Response::Error(reader.int()?),
            _ => Response::read(Opcode::from_code(op_type).ok_or(MalformedRecord)?, reader)?,
        });
    }
    Ok(results)
}

fn read_strings(reader: &mut Reader<'_>) -> Result<Vec<String>, MalformedRecord> {
    (0..reader.count(LENGTH_BYTES)?).map(|_| reader.string().map(String::from)).collect()
}

fn read_acl(reader: &mut Reader<'_>) -> Result<Vec<AclItem>, MalformedRecord> {
    (0..reader.count(MIN_ACL_ENTRY_BYTES)?)
        .map(|_| {
            let permissions = Permissions(reader.int()?.cast_unsigned());
            Ok(AclItem::new(permissions, reader.string()?, reader.string()?))
        })
        .collect()
}

fn read_client_info(reader: &mut Reader<'_>) -> Result<Vec<(String, String)>, MalformedRecord> {
    (0..reader.count(2 * LENGTH_BYTES)?)
        .map(|_| Ok((reader.string()?.into(), reader.string()?.into())))
        .collect()
}
