//! Finds the operations and paths in a request.
//!
//! The server's `Codec` does not fit: it depends on the connection's logins, and reports no path
//! for a sync, or for an operation that will fail.

use std::borrow::Cow;
use zabkeeper_zookeeper::Opcode;
use zabkeeper_zookeeper::jute::{MalformedRecord, Reader};

/// The values of the filter `op`.
pub(super) const OP_NAMES: [&str; 8] =
    ["create", "delete", "set", "get", "exists", "list", "sync", "multi"];

/// What rules can see of a request.
#[derive(Debug)]
pub(super) struct RequestSummary<'a> {
    pub(super) xid: i32,
    pub(super) op: &'static str,
    /// The operations of a multi, or else the request itself if it has a path.
    pub(super) operations: Vec<Operation<'a>>,
}

#[derive(Debug)]
pub(super) struct Operation<'a> {
    pub(super) op: &'static str,
    pub(super) path: Cow<'a, str>,
}

impl<'a> RequestSummary<'a> {
    /// Decodes a packet without its length. `None` if it never gets a fault, which includes
    /// malformed ones: the node decides on them.
    pub(super) fn decode(body: &'a [u8]) -> Option<Self> {
        let mut reader = Reader::new(body);
        let xid = reader.int().ok()?;
        let opcode = Opcode::from_code(reader.int().ok()?)?;
        let operations = match opcode {
            Opcode::Ping | Opcode::Auth | Opcode::Sasl | Opcode::CreateSession => return None,
            Opcode::SetWatches | Opcode::SetWatches2 => return None,
            Opcode::CloseSession | Opcode::WhoAmI | Opcode::Reconfig => Vec::new(),
            Opcode::Multi | Opcode::MultiRead => read_multi(&mut reader).ok()?,
            _ => vec![read_operation(opcode, &mut reader).ok()?],
        };
        Some(Self { xid, op: op_name(opcode), operations })
    }
}

fn op_name(opcode: Opcode) -> &'static str {
    match opcode {
        Opcode::Create2 | Opcode::CreateContainer | Opcode::CreateTtl => "create",
        Opcode::SetData => "set",
        Opcode::GetData => "get",
        Opcode::GetChildren | Opcode::GetChildren2 => "list",
        Opcode::MultiRead => "multi",
        _ => opcode.name(),
    }
}

fn read_operation<'a>(
    opcode: Opcode,
    reader: &mut Reader<'a>,
) -> Result<Operation<'a>, MalformedRecord> {
    Ok(Operation { op: op_name(opcode), path: String::from_utf8_lossy(reader.buffer_or_empty()?) })
}

fn read_multi<'a>(reader: &mut Reader<'a>) -> Result<Vec<Operation<'a>>, MalformedRecord> {
    let mut operations = Vec::new();
    loop {
        let (code, is_done, _error) = (reader.int()?, reader.bool()?, reader.int()?);
        if is_done {
            return Ok(operations);
        }
        let opcode = Opcode::from_code(code).ok_or(MalformedRecord)?;
        operations.push(read_operation(opcode, reader)?);
        skip_arguments(opcode, reader)?;
    }
}

/// Skips the fields that follow the path.
fn skip_arguments(opcode: Opcode, reader: &mut Reader<'_>) -> Result<(), MalformedRecord> {
    match opcode {
        Opcode::Create | Opcode::Create2 | Opcode::CreateContainer | Opcode::CreateTtl => {
            let _data = reader.buffer()?;
            for _ in 0..reader.count(1)? {
                let _acl_entry = (reader.int()?, reader.buffer()?, reader.buffer()?);
            }
            let _flags = reader.int()?;
            if opcode == Opcode::CreateTtl {
                let _ttl = reader.long()?;
            }
        }
        Opcode::SetData => {
            let (_data, _version) = (reader.buffer()?, reader.int()?);
        }
        Opcode::Delete | Opcode::Check => {
            let _version = reader.int()?;
        }
        Opcode::GetData | Opcode::GetChildren => {
            let _watch = reader.bool()?;
        }
        _ => return Err(MalformedRecord),
    }
    Ok(())
}
