//! Turns each opcode into a request for the service, and chooses the format of its reply.

use super::acl::AclParser;
use super::config::CodecConfig;
use super::identity::{AuthFailure, AuthResult, Identity};
use super::reads::{self, unwatched};
use super::reply::ReplyFormat;
use super::writes;
use crate::jute::{MalformedRecord, Reader};
use crate::opcode::Opcode;
use zabkeeper_tree::api::{ZkError, ZkRead, ZkRequest};

pub(super) struct ParsedRequest {
    pub(super) request: ZkRequest,
    pub(super) format: ReplyFormat,
    /// Size of the ids that the request holds although its packet did not.
    pub(super) added_bytes: usize,
}

impl ParsedRequest {
    pub(super) const fn new(request: ZkRequest, format: ReplyFormat) -> Self {
        Self { request, format, added_bytes: 0 }
    }

    const fn plain(request: ZkRequest) -> Self {
        Self::new(request, ReplyFormat::Plain)
    }

    /// A request whose reply does not depend on the tree.
    const fn stateless(format: ReplyFormat) -> Self {
        Self::new(unwatched(ZkRead::Nothing), format)
    }

    const fn failure(error: ZkError) -> Self {
        Self::plain(unwatched(ZkRead::Fail(error)))
    }

    fn after_authentication(result: AuthResult, format: ReplyFormat, identity: &Identity) -> Self {
        match result {
            AuthResult::IdsAdded => Self {
                request: ZkRequest::SetIds(identity.ids().clone()),
                format,
                added_bytes: identity.encoded_bytes(),
            },
            AuthResult::Unchanged => Self::stateless(format),
            AuthResult::Failed => Self::new(ZkRequest::Disconnect, format),
        }
    }

    /// True if the connection is closed after the reply.
    pub(super) const fn is_last(&self) -> bool {
        matches!(
            self.request,
            ZkRequest::FourLetterWord(_) | ZkRequest::CloseSession | ZkRequest::Disconnect
        )
    }

    /// Number of operations of a multi or multiRead, or of watches to restore.
    pub(super) fn element_count(&self) -> usize {
        match (&self.request, &self.format) {
            (_, ReplyFormat::Multi(result_types)) => result_types.len(),
            (ZkRequest::Read { read: ZkRead::Multi(reads), .. }, _) => reads.len(),
            (ZkRequest::Read { read: ZkRead::SetWatches { watches, .. }, .. }, _) => watches.len(),
            _ => 0,
        }
    }
}

/// Reads the record of a request. `opcode` is `None` if it is unknown.
pub(super) fn parse(
    opcode: Option<Opcode>,
    reader: &mut Reader<'_>,
    identity: &mut Identity,
    config: &CodecConfig,
) -> ParsedRequest {
    let parsed = match opcode {
        Some(Opcode::Auth) => parse_auth(reader, identity, config),
        Some(Opcode::Sasl) => parse_sasl(reader, identity, config),
        // As in ZooKeeper, the session is left to expire.
        _ if identity.lacks_required_login(config) => {
            let result = identity.fail(AuthFailure::LoginRequired);
            Ok(ParsedRequest::after_authentication(result, ReplyFormat::LoginRequired, identity))
        }
        None | Some(Opcode::Check) => {
            Ok(ParsedRequest::new(ZkRequest::Disconnect, ReplyFormat::Unimplemented))
        }
        Some(Opcode::CloseSession) => Ok(ParsedRequest::plain(ZkRequest::CloseSession)),
        Some(opcode) if opcode.is_write() => parse_write(opcode, reader, identity, config),
        Some(opcode) => parse_read(opcode, reader, identity),
    };
    parsed.unwrap_or_else(|MalformedRecord| ParsedRequest::failure(ZkError::Marshalling))
}

fn parse_auth(
    reader: &mut Reader<'_>,
    identity: &mut Identity,
    config: &CodecConfig,
) -> Result<ParsedRequest, MalformedRecord> {
    let _auth_type = reader.int()?;
    let scheme = reader.buffer_or_empty()?;
    let credentials = reader.buffer_or_empty()?;
    let result = identity.authenticate(scheme, credentials, config);
    let format = match result {
        AuthResult::Failed => ReplyFormat::AuthFailed,
        AuthResult::IdsAdded | AuthResult::Unchanged => ReplyFormat::Auth,
    };
    Ok(ParsedRequest::after_authentication(result, format, identity))
}

fn parse_sasl(
    reader: &mut Reader<'_>,
    identity: &mut Identity,
    config: &CodecConfig,
) -> Result<ParsedRequest, MalformedRecord> {
    let (result, reply_token) = identity.step_sasl(reader.buffer_or_empty()?, config);
    let format = match result {
        AuthResult::Failed => ReplyFormat::SaslFailed,
        AuthResult::IdsAdded | AuthResult::Unchanged => {
            ReplyFormat::Sasl(reply_token.map(Vec::into_boxed_slice))
        }
    };
    Ok(ParsedRequest::after_authentication(result, format, identity))
}

fn parse_write(
    opcode: Opcode,
    reader: &mut Reader<'_>,
    identity: &Identity,
    config: &CodecConfig,
) -> Result<ParsedRequest, MalformedRecord> {
    let mut acls = AclParser::new(identity, config, reader.rest().len());
    let (ops, format) = if opcode == Opcode::Multi {
        let (ops, result_types) = writes::parse_multi(reader, &mut acls)?;
        (ops, ReplyFormat::Multi(result_types))
    } else {
        let op = writes::parse_single(opcode, reader, &mut acls)?;
        let format =
            if opcode == Opcode::Create { ReplyFormat::WithoutStat } else { ReplyFormat::Plain };
        (vec![op], format)
    };
    Ok(ParsedRequest {
        request: ZkRequest::Write(ops),
        format,
        added_bytes: acls.expansion_bytes(),
    })
}

fn parse_read(
    opcode: Opcode,
    reader: &mut Reader<'_>,
    identity: &Identity,
) -> Result<ParsedRequest, MalformedRecord> {
    let request = match opcode {
        Opcode::Ping => unwatched(ZkRead::Nothing),
        Opcode::Exists | Opcode::GetData | Opcode::GetChildren2 => {
            reads::parse_watchable(opcode, reader)?
        }
        Opcode::GetChildren => {
            let request = reads::parse_watchable(opcode, reader)?;
            return Ok(ParsedRequest::new(request, ReplyFormat::WithoutStat));
        }
        Opcode::GetAcl => reads::parse_path(reader, ZkRead::GetAcl)?,
        Opcode::GetAllChildrenNumber => reads::parse_path(reader, ZkRead::GetAllChildrenNumber)?,
        Opcode::GetEphemerals => reads::parse_get_ephemerals(reader)?,
        Opcode::MultiRead => reads::parse_multi_read(reader)?,
        Opcode::SetWatches | Opcode::SetWatches2 => reads::parse_set_watches(opcode, reader)?,
        Opcode::CheckWatches => reads::parse_watch_filter(reader, ZkRequest::CheckWatches)?,
        Opcode::RemoveWatches => reads::parse_watch_filter(reader, ZkRequest::RemoveWatches)?,
        Opcode::AddWatch => {
            return Ok(ParsedRequest::new(reads::parse_add_watch(reader)?, ReplyFormat::AddWatch));
        }
        Opcode::Sync => {
            let path = reader.buffer_or_empty()?.into();
            return Ok(ParsedRequest::new(ZkRequest::Sync, ReplyFormat::Sync(path)));
        }
        Opcode::WhoAmI => {
            let id_count = identity.ids().as_slice().len();
            return Ok(ParsedRequest::stateless(ReplyFormat::WhoAmI { id_count }));
        }
        Opcode::Reconfig => return Ok(ParsedRequest::failure(ZkError::ReconfigDisabled)),
        _ => return Err(MalformedRecord),
    };
    Ok(ParsedRequest::plain(request))
}
