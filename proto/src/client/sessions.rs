//! Converts sessions between the core's types and the wire types.

use crate::convert::{decode_node_id, decode_required, unknown_variant};
use crate::error::DecodeError;
use crate::wire;
use zabkeeper_core::types::{Micros, Revision, SessionId, WallTime};
use zabkeeper_tree::api::{
    AccessName, Attachment, MAX_SESSION_MILLIS, MAX_SESSIONS_PER_LOOKUP, MIN_SESSION_MILLIS,
    Secret, SessionClient, SessionCommand, SessionError, SessionInfo, SessionSeq,
};

/// Converts a session command to its protobuf form, which is part of a write request.
#[deny(clippy::wildcard_enum_match_arm)]
pub(crate) fn command_to_wire(command: SessionCommand) -> wire::write::Command {
    use wire::write::Command as Wire;
    let secret_bytes = |secret: Secret| secret.reveal().to_vec().into();
    match command {
        SessionCommand::Open { secret, timeout, stores_results: keeps_results } => {
            Wire::OpenSession(wire::OpenSession {
                secret: secret_bytes(secret),
                timeout_ms: timeout,
                forgets: !keeps_results,
            })
        }
        SessionCommand::Attach { session, secret, timeout, max_attached_at: upto } => {
            Wire::AttachSession(wire::AttachSession {
                session: session.get(),
                secret: secret_bytes(secret),
                timeout_ms: timeout,
                upto: upto.get(),
            })
        }
        SessionCommand::End(attachment) => Wire::EndSession(attachment.into()),
        SessionCommand::Claim { attachment, secret } => Wire::ClaimSession(wire::ClaimSession {
            attachment: Some(attachment.into()),
            secret: secret_bytes(secret),
        }),
        _ => unknown_variant(),
    }
}

fn secret_from_wire(bytes: &[u8]) -> Result<Secret, DecodeError> {
    bytes.try_into().map(Secret::new).map_err(|_| DecodeError::Invalid("session.secret"))
}

pub(super) fn session_id_from_wire(id: u64) -> Result<SessionId, DecodeError> {
    (id != 0).then(|| SessionId::new(id)).ok_or(DecodeError::Invalid("session"))
}

fn timeout_from_wire(millis: u64) -> Result<u64, DecodeError> {
    let is_valid = (MIN_SESSION_MILLIS..=MAX_SESSION_MILLIS).contains(&millis);
    is_valid.then_some(millis).ok_or(DecodeError::Invalid("session.timeout_ms"))
}

impl TryFrom<wire::OpenSession> for SessionCommand {
    type Error = DecodeError;

    fn try_from(wire: wire::OpenSession) -> Result<Self, DecodeError> {
        Ok(Self::Open {
            secret: secret_from_wire(&wire.secret)?,
            timeout: timeout_from_wire(wire.timeout_ms)?,
            stores_results: !wire.forgets,
        })
    }
}

impl TryFrom<wire::AttachSession> for SessionCommand {
    type Error = DecodeError;

    fn try_from(wire: wire::AttachSession) -> Result<Self, DecodeError> {
        Ok(Self::Attach {
            session: session_id_from_wire(wire.session)?,
            secret: secret_from_wire(&wire.secret)?,
            timeout: timeout_from_wire(wire.timeout_ms)?,
            max_attached_at: Revision::new(wire.upto),
        })
    }
}

impl TryFrom<wire::ClaimSession> for SessionCommand {
    type Error = DecodeError;

    fn try_from(wire: wire::ClaimSession) -> Result<Self, DecodeError> {
        Ok(Self::Claim {
            attachment: decode_required(wire.attachment, "claim_session.attachment")?,
            secret: secret_from_wire(&wire.secret)?,
        })
    }
}

impl From<Attachment> for wire::Attachment {
    fn from(attachment: Attachment) -> Self {
        Self { session: attachment.session.get(), since: attachment.since.get() }
    }
}

impl TryFrom<wire::Attachment> for Attachment {
    type Error = DecodeError;

    fn try_from(wire: wire::Attachment) -> Result<Self, DecodeError> {
        Ok(Self { session: session_id_from_wire(wire.session)?, since: Revision::new(wire.since) })
    }
}

impl From<SessionSeq> for wire::Number {
    fn from(seq: SessionSeq) -> Self {
        Self { by: Some(seq.attachment.into()), sequence: seq.sequence, awaits: seq.first_unacked }
    }
}

impl TryFrom<wire::Number> for SessionSeq {
    type Error = DecodeError;

    fn try_from(wire: wire::Number) -> Result<Self, DecodeError> {
        let wire::Number { by: attachment, sequence, awaits } = wire;
        if awaits == 0 || awaits > sequence {
            return Err(DecodeError::Invalid("number.awaits"));
        }
        Ok(Self {
            attachment: decode_required(attachment, "number.by")?,
            sequence,
            first_unacked: awaits,
        })
    }
}

impl From<&SessionInfo> for wire::Session {
    fn from(info: &SessionInfo) -> Self {
        Self {
            attachment: Some(info.attachment.into()),
            opened_ms: info.opened_at.as_millis(),
            timeout_ms: info.timeout,
            last: info.last,
            keys: info.keys,
        }
    }
}

impl TryFrom<wire::Session> for SessionInfo {
    type Error = DecodeError;

    fn try_from(wire: wire::Session) -> Result<Self, DecodeError> {
        Ok(Self {
            attachment: decode_required(wire.attachment, "session.attachment")?,
            opened_at: WallTime::from_millis(wire.opened_ms),
            timeout: wire.timeout_ms,
            last: wire.last,
            keys: wire.keys,
        })
    }
}

pub(super) fn lookup_from_wire(
    wire: wire::FindSessionClients,
) -> Result<Box<[SessionId]>, DecodeError> {
    if wire.sessions.len() > MAX_SESSIONS_PER_LOOKUP {
        return Err(DecodeError::Invalid("session_clients.sessions"));
    }
    wire.sessions.into_iter().map(session_id_from_wire).collect()
}

impl From<&SessionClient> for wire::SessionClient {
    fn from(client: &SessionClient) -> Self {
        Self {
            session: client.session.get(),
            node: client.node.get(),
            address: client.address.to_string(),
            user: client.user.as_ref().map(ToString::to_string),
            logins: client.logins.clone(),
            idle_us: client.idle.get(),
        }
    }
}

impl TryFrom<wire::SessionClient> for SessionClient {
    type Error = DecodeError;

    fn try_from(wire: wire::SessionClient) -> Result<Self, DecodeError> {
        let mut client = Self::new(
            session_id_from_wire(wire.session)?,
            decode_node_id(wire.node, "session_client.node")?,
            wire.address.parse().map_err(|_| DecodeError::Invalid("session_client.address"))?,
        );
        let user = wire.user.as_deref().map(AccessName::parse).transpose();
        client.user = user.map_err(|_| DecodeError::Invalid("session_client.user"))?;
        client.logins = wire.logins;
        client.idle = Micros::new(wire.idle_us);
        Ok(client)
    }
}

/// Converts the result of a command or query about a session to its protobuf form.
pub(crate) fn result_to_wire(
    revision: Revision,
    result: &Result<SessionInfo, SessionError>,
) -> wire::SessionResult {
    use wire::session_result::Result as Wire;
    let result = match result {
        Ok(info) => Wire::Session(info.into()),
        Err(error) => Wire::Error(i32::from(error_to_wire(*error))),
    };
    wire::SessionResult { revision: revision.get(), result: Some(result) }
}

/// Converts the result of a command or query about a session from its protobuf form.
pub(crate) fn result_from_wire(
    wire: Option<wire::session_result::Result>,
) -> Result<Result<SessionInfo, SessionError>, DecodeError> {
    use wire::session_result::Result as Wire;
    Ok(match wire.ok_or(DecodeError::Missing("session.result"))? {
        Wire::Session(info) => Ok(info.try_into()?),
        Wire::Error(value) => Err(error_from_wire(value)?),
    })
}

fn error_to_wire(error: SessionError) -> wire::SessionError {
    match error {
        SessionError::Gone => wire::SessionError::Gone,
        SessionError::Moved => wire::SessionError::Moved,
        SessionError::Denied => wire::SessionError::Denied,
        SessionError::Gap => wire::SessionError::Gap,
        SessionError::Answered => wire::SessionError::Answered,
        SessionError::Full => wire::SessionError::Full,
    }
}

/// Converts an error from its protobuf value. An unknown error becomes [`SessionError::Answered`],
/// because clients then regard the result of the command as unknown, and do not assume that the
/// session has ended.
fn error_from_wire(value: i32) -> Result<SessionError, DecodeError> {
    use wire::SessionError as Wire;
    match Wire::try_from(value) {
        Ok(Wire::Gone) => Ok(SessionError::Gone),
        Ok(Wire::Moved) => Ok(SessionError::Moved),
        Ok(Wire::Denied) => Ok(SessionError::Denied),
        Ok(Wire::Gap) => Ok(SessionError::Gap),
        Ok(Wire::Answered) | Err(_) => Ok(SessionError::Answered),
        Ok(Wire::Full) => Ok(SessionError::Full),
        Ok(Wire::Unspecified) => Err(DecodeError::Missing("session error")),
    }
}
