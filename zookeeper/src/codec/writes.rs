//! The records of writes. Each function reads its whole record first, and then makes ZooKeeper's
//! checks in ZooKeeper's order.

use super::acl::AclParser;
use super::limits::MAX_OPERATIONS;
use super::paths::{ChildPath, RawPath};
use crate::jute::{MalformedRecord, Reader};
use crate::opcode::Opcode;
use crate::records::{CreateFlags, read_op_header};
use zabkeeper_core::types::Payload;
use zabkeeper_tree::api::{Acl, ZkError, ZkLifetime, ZkOp};

/// ZooKeeper stores a time to live in 40 bits.
const MAX_TTL_MILLIS: u64 = (1 << 40) - 1;

/// Reads a write that is not part of a multi.
pub(super) fn parse_single(
    opcode: Opcode,
    reader: &mut Reader<'_>,
    acls: &mut AclParser<'_>,
) -> Result<ZkOp, MalformedRecord> {
    if !opcode.is_create() {
        return parse_update(opcode, reader, acls);
    }
    let create = CreateRecord::read(opcode, reader, acls)?;
    let lifetime = create.lifetime().and_then(|lifetime| match (opcode, lifetime) {
        (Opcode::CreateTtl, ZkLifetime::TimeToLive(_)) => Ok(lifetime),
        (Opcode::CreateTtl, _) => Err(ZkError::BadArguments),
        (Opcode::CreateContainer, _) => Ok(ZkLifetime::Container),
        (_, ZkLifetime::Container) => Ok(ZkLifetime::Persistent),
        _ => Ok(lifetime),
    });
    Ok(create.into_op(lifetime).unwrap_or_else(ZkOp::Fail))
}

/// Reads the operations of a multi, and returns them with the types of their results.
pub(super) fn parse_multi(
    reader: &mut Reader<'_>,
    acls: &mut AclParser<'_>,
) -> Result<(Vec<ZkOp>, Box<[Opcode]>), MalformedRecord> {
    let mut ops = Vec::new();
    let mut result_types = Vec::new();
    while let Some(op_type) = read_op_header(reader)? {
        if result_types.len() == MAX_OPERATIONS {
            return Err(MalformedRecord);
        }
        let (op, result_type) = match Opcode::from_code(op_type) {
            Some(opcode) if opcode.is_create() => parse_create_in_multi(opcode, reader, acls)?,
            Some(opcode @ (Opcode::Delete | Opcode::SetData | Opcode::Check)) => {
                (parse_update(opcode, reader, acls)?, opcode)
            }
            _ => return Err(MalformedRecord),
        };
        // No operation after a certain failure is executed, so the log does not need them.
        if !matches!(ops.last(), Some(ZkOp::Fail(_))) {
            ops.push(op);
        }
        result_types.push(result_type);
    }
    Ok((ops, result_types.into()))
}

/// In a multi, only the flags decide on the kind of node.
fn parse_create_in_multi(
    opcode: Opcode,
    reader: &mut Reader<'_>,
    acls: &mut AclParser<'_>,
) -> Result<(ZkOp, Opcode), MalformedRecord> {
    let create = CreateRecord::read(opcode, reader, acls)?;
    if create.flags.is_some_and(CreateFlags::has_ttl) && opcode != Opcode::CreateTtl {
        // This fails the whole request, but only if no earlier operation fails.
        return Ok((ZkOp::Fail(ZkError::Marshalling), Opcode::Create));
    }
    let lifetime = create.lifetime();
    let result_type = match lifetime {
        Ok(ZkLifetime::Container | ZkLifetime::TimeToLive(_)) => Opcode::Create2,
        // As in ZooKeeper 3.9. Earlier releases omit the Stat, and their clients accept both types.
        _ if opcode == Opcode::Create2 => Opcode::Create2,
        _ => Opcode::Create,
    };
    Ok((create.into_op(lifetime).unwrap_or_else(ZkOp::Fail), result_type))
}

/// Reads a delete, setData, setACL or check.
fn parse_update(
    opcode: Opcode,
    reader: &mut Reader<'_>,
    acls: &mut AclParser<'_>,
) -> Result<ZkOp, MalformedRecord> {
    let path = RawPath::read(reader)?;
    let op = match opcode {
        Opcode::Delete => {
            let version = reader.int()?;
            let child = path.split().and_then(|path| path.for_delete());
            child.map(|ChildPath { parent, name }| ZkOp::Delete { parent, name, version })
        }
        Opcode::SetData => {
            let data = reader.buffer()?;
            let version = reader.int()?;
            path.validate().map(|path| ZkOp::SetData {
                path,
                data: data.map(Payload::from),
                version,
            })
        }
        Opcode::SetAcl => {
            let acl = acls.parse(reader)?;
            let version = reader.int()?;
            path.validate().and_then(|path| Ok(ZkOp::SetAcl { path, acl: acl?, version }))
        }
        Opcode::Check => {
            let version = reader.int()?;
            path.validate().map(|path| ZkOp::Check { path, version })
        }
        _ => return Err(MalformedRecord),
    };
    Ok(op.unwrap_or_else(ZkOp::Fail))
}

struct CreateRecord<'a> {
    path: RawPath<'a>,
    data: Option<&'a [u8]>,
    acl: Result<Acl, ZkError>,
    /// `None` if the flags are unknown.
    flags: Option<CreateFlags>,
    /// `None` if the time to live is missing or out of range.
    ttl_millis: Option<u64>,
}

impl<'a> CreateRecord<'a> {
    fn read(
        opcode: Opcode,
        reader: &mut Reader<'a>,
        acls: &mut AclParser<'_>,
    ) -> Result<Self, MalformedRecord> {
        let path = RawPath::read(reader)?;
        let data = reader.buffer()?;
        let acl = acls.parse(reader)?;
        let flags = CreateFlags::from_code(reader.int()?);
        let ttl = if opcode == Opcode::CreateTtl { reader.long()? } else { 0 };
        let ttl_millis = u64::try_from(ttl).ok().filter(|ttl| (1..=MAX_TTL_MILLIS).contains(ttl));
        Ok(Self { path, data, acl, flags, ttl_millis })
    }

    /// The lifetime that the flags request.
    fn lifetime(&self) -> Result<ZkLifetime, ZkError> {
        Ok(match self.flags.ok_or(ZkError::BadArguments)? {
            CreateFlags::Persistent | CreateFlags::PersistentSequential => ZkLifetime::Persistent,
            CreateFlags::Ephemeral | CreateFlags::EphemeralSequential => ZkLifetime::Ephemeral,
            CreateFlags::Container => ZkLifetime::Container,
            CreateFlags::Ttl | CreateFlags::TtlSequential => {
                ZkLifetime::TimeToLive(self.ttl_millis.ok_or(ZkError::BadArguments)?)
            }
        })
    }

    fn into_op(self, lifetime: Result<ZkLifetime, ZkError>) -> Result<ZkOp, ZkError> {
        let lifetime = lifetime?;
        let path = self.path.split()?;
        let acl = self.acl?;
        let ChildPath { parent, name } = path.for_create()?;
        let data = self.data.map(Payload::from);
        let is_sequential = self.flags.is_some_and(CreateFlags::is_sequential);
        Ok(ZkOp::Create { parent, name, data, acl, lifetime, is_sequential })
    }
}
