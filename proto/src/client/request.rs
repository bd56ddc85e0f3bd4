//! Requests, and their conversion to and from protobuf.

use crate::client::{access, sessions, watches};
use crate::convert::{decode_required, payload_from_wire, payload_to_wire, unknown_variant};
use crate::error::DecodeError;
use crate::wire;
use zabkeeper_core::types::{Micros, ReadLevel, Revision, SessionId};
use zabkeeper_tree::api::{Command, Op, Path, Query, SessionCommand};

/// A client's request.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct ClientRequest {
    /// Id chosen by the client. The reply has the same id.
    pub id: u64,
    /// Time for which the client waits for the reply, in milliseconds.
    pub timeout_ms: u32,
    pub op: Op,
}

impl From<&ClientRequest> for wire::ClientRequest {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn from(request: &ClientRequest) -> Self {
        use wire::client_request::Op as Wire;
        Self {
            id: request.id,
            timeout_ms: request.timeout_ms,
            members_id: 0,
            accepts_large_replies: false,
            // A request that this protocol cannot express stays empty, so the node replies that it
            // is invalid.
            op: match &request.op {
                Op::Write(command) => Some(Wire::Write(command.into())),
                Op::Read { query, level } => Some(Wire::Read(wire::Read {
                    level: Some((*level).into()),
                    query: query_to_wire(query),
                })),
                Op::Status => Some(Wire::Status(wire::Empty {})),
                Op::Operator(request) => {
                    Some(Wire::Admin(wire::AdminRequest { request: Some((&**request).into()) }))
                }
                Op::Authenticate(token) => {
                    Some(Wire::Authenticate(access::requests::token_to_wire(token.as_ref())))
                }
                Op::SessionClients(sessions) => {
                    let sessions = sessions.iter().map(|session| session.get()).collect();
                    Some(Wire::SessionClients(wire::FindSessionClients { sessions }))
                }
                Op::ZooKeeper(_) => None,
                _ => unknown_variant(),
            },
        }
    }
}

impl TryFrom<wire::ClientRequest> for ClientRequest {
    type Error = DecodeError;

    fn try_from(wire: wire::ClientRequest) -> Result<Self, DecodeError> {
        use wire::client_request::Op as Wire;
        let op = match wire.op.ok_or(DecodeError::Missing("request.op"))? {
            Wire::Write(write) => Op::Write(write.try_into()?),
            Wire::Read(read) => Op::Read {
                query: decode_required(read.query, "read.query")?,
                level: decode_required(read.level, "read.level")?,
            },
            Wire::Status(wire::Empty {}) => Op::Status,
            Wire::Admin(request) => Op::Operator(Box::new(request.try_into()?)),
            Wire::SessionClients(lookup) => Op::SessionClients(sessions::lookup_from_wire(lookup)?),
            Wire::Authenticate(request) => {
                Op::Authenticate(access::requests::token_from_wire(&request)?)
            }
        };
        Ok(Self { id: wire.id, timeout_ms: wire.timeout_ms, op })
    }
}

impl From<&Command> for wire::Write {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn from(command: &Command) -> Self {
        use wire::write::Command as Wire;
        Self {
            command: Some(match command {
                Command::Add { path, value } => Wire::Add(wire::Add {
                    path: path.as_str().to_owned(),
                    value: payload_to_wire(value),
                }),
                Command::Set { path, value } => Wire::Set(wire::Set {
                    path: path.as_str().to_owned(),
                    value: payload_to_wire(value),
                }),
                Command::Delete { path, recursive } => Wire::Delete(wire::Delete {
                    path: path.as_str().to_owned(),
                    recursive: *recursive,
                }),
                Command::Clear { path } => {
                    Wire::Clear(wire::Clear { path: path.as_str().to_owned() })
                }
                Command::Txn(txn) => Wire::Transact(txn.into()),
                Command::DeleteExpired { path, created } => Wire::Reap(wire::Reap {
                    path: path.as_str().to_owned(),
                    created: created.get(),
                }),
                Command::Session(session) => sessions::command_to_wire(*session),
                Command::Sequenced(seq, command) => {
                    let command = Self::from(&**command).command;
                    return Self { command, number: Some((*seq).into()) };
                }
                Command::Access(command) => Wire::Access((&**command).into()),
                Command::ZooKeeper(_)
                | Command::Expiry(_)
                | Command::Undelete(_)
                | Command::AsCaller(..)
                | Command::WithCredential(..) => {
                    return Self::default();
                }
                _ => unknown_variant(),
            }),
            number: None,
        }
    }
}

impl TryFrom<wire::Write> for Command {
    type Error = DecodeError;

    fn try_from(wire: wire::Write) -> Result<Self, DecodeError> {
        use wire::write::Command as Wire;
        let command = match wire.command.ok_or(DecodeError::Missing("write.command"))? {
            Wire::Add(add) => {
                Self::Add { path: Path::parse(&add.path)?, value: payload_from_wire(&add.value) }
            }
            Wire::Set(set) => {
                Self::Set { path: Path::parse(&set.path)?, value: payload_from_wire(&set.value) }
            }
            Wire::Delete(delete) => {
                Self::Delete { path: Path::parse(&delete.path)?, recursive: delete.recursive }
            }
            Wire::Clear(clear) => Self::Clear { path: Path::parse(&clear.path)? },
            Wire::Transact(txn) => Self::Txn(txn.try_into()?),
            // Clients cannot send this command, because only leaders delete expired keys.
            Wire::Reap(_) => return Err(DecodeError::Invalid("write.reap")),
            Wire::Access(change) => Self::Access(Box::new(change.try_into()?)),
            Wire::OpenSession(open) => Self::Session(open.try_into()?),
            Wire::AttachSession(attach) => Self::Session(attach.try_into()?),
            Wire::ClaimSession(claim) => Self::Session(claim.try_into()?),
            Wire::EndSession(attachment) => {
                Self::Session(SessionCommand::End(attachment.try_into()?))
            }
        };
        match (wire.number, command) {
            (None, command) => Ok(command),
            (Some(_), Self::Session(_)) => Err(DecodeError::Invalid("write.number")),
            (Some(seq), command) => Ok(Self::Sequenced(seq.try_into()?, Box::new(command))),
        }
    }
}

impl From<ReadLevel> for wire::read::Level {
    fn from(level: ReadLevel) -> Self {
        match level {
            ReadLevel::Linearizable => Self::Linearizable(wire::Empty {}),
            ReadLevel::Local(min_revision) => Self::Local(min_revision.get()),
            ReadLevel::Recent { within, seen: min_revision } => {
                Self::Recent(wire::Recent { within_us: within.get(), seen: min_revision.get() })
            }
        }
    }
}

impl TryFrom<wire::read::Level> for ReadLevel {
    type Error = DecodeError;

    fn try_from(wire: wire::read::Level) -> Result<Self, DecodeError> {
        Ok(match wire {
            wire::read::Level::Linearizable(wire::Empty {}) => Self::Linearizable,
            wire::read::Level::Local(min_revision) => Self::Local(Revision::new(min_revision)),
            wire::read::Level::Recent(wire::Recent { within_us, seen: min_revision }) => {
                Self::Recent { within: Micros::new(within_us), seen: Revision::new(min_revision) }
            }
        })
    }
}

#[deny(clippy::wildcard_enum_match_arm)]
fn query_to_wire(query: &Query) -> Option<wire::read::Query> {
    use wire::read::Query as Wire;
    Some(match query {
        Query::Get { path } => Wire::Get(wire::Get { path: path.as_str().to_owned() }),
        Query::Acl { path } => Wire::Acl(wire::Get { path: path.as_str().to_owned() }),
        Query::List { path, recursive, after, limit, with_values: values }
        | Query::PartialList { path, recursive, after, limit, with_values: values } => {
            Wire::List(wire::List {
                path: path.as_str().to_owned(),
                recursive: *recursive,
                after: after.as_ref().map(|path| path.as_str().to_owned()),
                limit: *limit,
                values: *values,
                partial: matches!(query, Query::PartialList { .. }),
            })
        }
        Query::SessionKeys { session, path, after, limit } => {
            Wire::SessionKeys(wire::SessionKeys {
                session: session.get(),
                path: path.as_str().to_owned(),
                after: after.as_ref().map(|path| path.as_str().to_owned()),
                limit: *limit,
            })
        }
        Query::Watch { watch, after } => Wire::Watch(watches::watch_to_wire(watch, *after)),
        Query::Session(attachment) => Wire::Session((*attachment).into()),
        Query::Sessions { after, limit } => {
            Wire::Sessions(wire::Sessions { after: after.map_or(0, SessionId::get), limit: *limit })
        }
        Query::Access(query) => Wire::Access(access::requests::query_to_wire(query)?),
        Query::ZooKeeper(_) | Query::AsCaller(..) | Query::WithCredential(..) => return None,
        _ => unknown_variant(),
    })
}

impl TryFrom<wire::read::Query> for Query {
    type Error = DecodeError;

    fn try_from(wire: wire::read::Query) -> Result<Self, DecodeError> {
        Ok(match wire {
            wire::read::Query::Get(get) => Self::Get { path: Path::parse(&get.path)? },
            wire::read::Query::Acl(get) => Self::Acl { path: Path::parse(&get.path)? },
            wire::read::Query::List(list) => {
                let wire::List { path, recursive, after, limit, values: with_values, partial } =
                    list;
                let path = Path::parse(&path)?;
                let after = after.as_deref().map(Path::parse).transpose()?;
                if partial {
                    Self::PartialList { path, recursive, after, limit, with_values }
                } else {
                    Self::List { path, recursive, after, limit, with_values }
                }
            }
            wire::read::Query::SessionKeys(keys) => Self::SessionKeys {
                session: sessions::session_id_from_wire(keys.session)?,
                path: Path::parse(&keys.path)?,
                after: keys.after.as_deref().map(Path::parse).transpose()?,
                limit: keys.limit,
            },
            wire::read::Query::Access(read) => Self::Access(Box::new(read.try_into()?)),
            wire::read::Query::Watch(watch) => watch.try_into()?,
            wire::read::Query::Session(attachment) => Self::Session(attachment.try_into()?),
            wire::read::Query::Sessions(wire::Sessions { after, limit }) => {
                Self::Sessions { after: (after != 0).then(|| SessionId::new(after)), limit }
            }
        })
    }
}
