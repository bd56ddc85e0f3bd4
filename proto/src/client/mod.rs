//! Requests from clients and replies from nodes.

pub(crate) mod reply_kind;
pub(crate) mod sessions;
pub(crate) mod txn;
pub(crate) mod watches;

use crate::convert::{
    decode_repeated, decode_required, payload_from_wire, payload_to_wire, refuse_reason_from_wire,
    refuse_reason_to_wire, unknown_variant,
};
use crate::error::DecodeError;
use crate::fast_path::{replies, requests};
use crate::frame::{self, Frame, Kind};
use crate::wire;
use bytes::Bytes;
use prost::Message as _;
use txn::txn_result_to_wire;
use zabkeeper_core::api::{
    Command, CommandError, KeyValue, Op, Owner, Page, Path, Query, RequestResult, Response,
    SessionCommand, Stat, WriteResult,
};
use zabkeeper_core::types::{
    Micros, ReadLevel, Revision, SessionId, Version, VersionRange, WallTime,
};
use zabkeeper_core::zab::Status;

#[doc(hidden)]
pub use crate::v0_1::aliases::client::*;

/// The versions of requests and replies that this release supports. A node answers a request of any
/// other version with a list of the supported ones: see [`frame::write_supported_versions`].
pub const VERSIONS: VersionRange = VersionRange::upto(Version::FIRST);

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

/// The reply to a [`ClientRequest`]. A node answers the requests of a connection in order. Only a
/// watch gets more than one reply.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct ClientReply {
    pub id: u64,
    pub result: RequestResult<Response>,
}

/// Appends the request to `out` as a complete frame.
pub fn encode_request(request: &ClientRequest, out: &mut Vec<u8>) {
    frame::write(out, Kind::Request, &wire::ClientRequest::from(request));
}

/// Like [`encode_request`], for a status request that subscribes to the membership: the node sends
/// its status with the id `members_id` whenever the membership changes.
pub fn encode_subscription(request: &ClientRequest, members_id: u64, out: &mut Vec<u8>) {
    frame::write(out, Kind::Request, &wire::ClientRequest { members_id, ..request.into() });
}

/// The `subscription_id` of a request, if it has one. See [`encode_subscription`].
pub fn subscription_id(frame: &Frame<'_>) -> Option<u64> {
    let request = wire::ClientRequest::decode(frame.body()).ok()?;
    (request.members_id != 0).then_some(request.members_id)
}

/// Decodes the request in a frame.
///
/// If this fails, [`request_id`] may still return the request's id. The node can then reply with
/// [`End::Invalid`].
pub fn decode_request(frame: &Frame<'_>) -> Result<ClientRequest, DecodeError> {
    frame.check_version(VERSIONS)?;
    match requests::try_decode(frame.body()) {
        Some(request) => Ok(request),
        None => wire::ClientRequest::decode(frame.body())?.try_into(),
    }
}

/// Counts the checks and steps in a request's transaction without decoding them.
pub fn count_txn_elements(frame: &Frame<'_>) -> usize {
    count_txn_elements_up_to(frame, usize::MAX)
}

/// Like [`elements`], but stops counting at `limit`.
pub fn count_txn_elements_up_to(frame: &Frame<'_>, limit: usize) -> usize {
    crate::fast_path::txn_size::count_elements(frame.body(), limit)
}

/// Returns the id of a request, even if [`decode_request`] rejects it. Returns `None` if the
/// request is not valid protobuf.
pub fn request_id(frame: &Frame<'_>) -> Option<u64> {
    Some(wire::ClientRequest::decode(frame.body()).ok()?.id)
}

/// Reads the id of an encoded request. The first 11 bytes of the request are enough. Returns 0 if
/// the request does not begin with its id.
pub fn peek_request_id(body: &[u8]) -> u64 {
    crate::fast_path::fields::FieldReader(body).read_uint64(1).unwrap_or_default()
}

/// Appends the reply to `out` as a complete frame.
pub fn encode_reply(reply: &ClientReply, out: &mut Vec<u8>) {
    encode_result(reply.id, &reply.result, out);
}

/// Encodes the reply to the request with this id, and appends it to `out` as a complete frame.
pub fn encode_result(id: u64, result: &RequestResult<Response>, out: &mut Vec<u8>) {
    let frame_start = frame::begin(out, Kind::Reply, VERSIONS.newest());
    match result {
        RequestResult::Done { revision, response: Response::Written(Ok(stat)) } => {
            replies::encode_write_reply(id, *revision, stat, out);
        }
        RequestResult::Done { revision, response: Response::KeyValue(Some(key_value)) } => {
            replies::encode_get_reply(id, *revision, key_value, out);
        }
        _ => wire::append_message(&reply_to_wire(id, result), out),
    }
    frame::finish(out, frame_start);
}

/// Decodes the reply in a frame.
pub fn decode_reply(frame: &Frame<'_>) -> Result<ClientReply, DecodeError> {
    frame.check_version(VERSIONS)?;
    wire::ClientReply::decode(Bytes::copy_from_slice(frame.body()))?.try_into()
}

/// The kind of a reply, for programs that only count replies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ReplyKind {
    /// A command was executed.
    Written,
    /// A command was committed to the log, but failed, for example because its key already exists.
    Failed,
    /// A key was read.
    Found,
    /// The key does not exist.
    Missing,
    /// The request was not executed: see [`End::Refused`].
    Refused,
    /// The request may have been executed: see [`End::Unknown`].
    Unknown,
    /// Any other reply, such as a listing.
    Other,
}

/// Decodes the id and the kind of a reply. Only checks that the other fields are valid protobuf.
pub fn decode_reply_kind(frame: &Frame<'_>) -> Result<(u64, ReplyKind), DecodeError> {
    frame.check_version(VERSIONS)?;
    reply_kind::decode(frame.body())
}

impl From<&ClientRequest> for wire::ClientRequest {
    fn from(request: &ClientRequest) -> Self {
        use wire::client_request::Op as Wire;
        Self {
            id: request.id,
            timeout_ms: request.timeout_ms,
            members_id: 0,
            op: Some(match &request.op {
                Op::Write(command) => Wire::Write(command.into()),
                Op::Read { query, level } => Wire::Read(wire::Read {
                    level: Some((*level).into()),
                    query: Some(query.into()),
                }),
                Op::Status => Wire::Status(wire::Empty {}),
                Op::Operator(request) => {
                    Wire::Admin(wire::AdminRequest { request: Some((&**request).into()) })
                }
                _ => unknown_variant(),
            }),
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
        };
        Ok(Self { id: wire.id, timeout_ms: wire.timeout_ms, op })
    }
}

impl From<&Command> for wire::Write {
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
            Wire::OpenSession(open) => Self::Session(open.try_into()?),
            Wire::AttachSession(attach) => Self::Session(attach.try_into()?),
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

impl From<&Query> for wire::read::Query {
    fn from(query: &Query) -> Self {
        match query {
            Query::Get { path } => Self::Get(wire::Get { path: path.as_str().to_owned() }),
            Query::List { path, recursive, after, limit, with_values: values } => {
                Self::List(wire::List {
                    path: path.as_str().to_owned(),
                    recursive: *recursive,
                    after: after.as_ref().map(|path| path.as_str().to_owned()),
                    limit: *limit,
                    values: *values,
                })
            }
            Query::Watch { watch, after } => Self::Watch(watches::watch_to_wire(watch, *after)),
            Query::Session(attachment) => Self::Session((*attachment).into()),
            Query::Sessions { after, limit } => Self::Sessions(wire::Sessions {
                after: after.map_or(0, SessionId::get),
                limit: *limit,
            }),
            _ => unknown_variant(),
        }
    }
}

impl TryFrom<wire::read::Query> for Query {
    type Error = DecodeError;

    fn try_from(wire: wire::read::Query) -> Result<Self, DecodeError> {
        Ok(match wire {
            wire::read::Query::Get(get) => Self::Get { path: Path::parse(&get.path)? },
            wire::read::Query::List(list) => Self::List {
                path: Path::parse(&list.path)?,
                recursive: list.recursive,
                after: list.after.as_deref().map(Path::parse).transpose()?,
                limit: list.limit,
                with_values: list.values,
            },
            wire::read::Query::Watch(watch) => watch.try_into()?,
            wire::read::Query::Session(attachment) => Self::Session(attachment.try_into()?),
            wire::read::Query::Sessions(wire::Sessions { after, limit }) => {
                Self::Sessions { after: (after != 0).then(|| SessionId::new(after)), limit }
            }
        })
    }
}

impl From<&ClientReply> for wire::ClientReply {
    fn from(reply: &ClientReply) -> Self {
        reply_to_wire(reply.id, &reply.result)
    }
}

fn reply_to_wire(id: u64, result: &RequestResult<Response>) -> wire::ClientReply {
    use wire::client_reply::Result as Wire;
    wire::ClientReply {
        id,
        result: Some(match result {
            RequestResult::Done { revision, response: answer } => match answer {
                Response::Written(outcome) => Wire::Written(wire::Written {
                    revision: revision.get(),
                    outcome: Some(outcome.into()),
                }),
                Response::Txn(txn_result) => {
                    Wire::Transacted(txn_result_to_wire(*revision, txn_result))
                }
                Response::KeyValue(key_value) => {
                    Wire::Read(read_result_to_wire(*revision, get_answer_to_wire(key_value)))
                }
                Response::List(page) => {
                    Wire::Read(read_result_to_wire(*revision, list_answer_to_wire(page)))
                }
                Response::Status(status) => Wire::Status((&**status).into()),
                Response::Changes(changes) => {
                    Wire::Changes(watches::changes_to_wire(*revision, changes))
                }
                Response::Session(session) => {
                    Wire::Session(sessions::result_to_wire(*revision, session))
                }
                Response::Sessions { sessions, has_more: more } => {
                    Wire::Sessions(wire::SessionPage {
                        revision: revision.get(),
                        sessions: sessions.iter().map(wire::Session::from).collect(),
                        more: *more,
                    })
                }
                _ => unknown_variant(),
            },
            RequestResult::Refused(reason) => Wire::Refused(refuse_reason_to_wire(*reason)),
            RequestResult::Unknown => Wire::Unknown(wire::Empty {}),
            RequestResult::Invalid(reason) => Wire::Invalid(reason.clone()),
        }),
    }
}

impl TryFrom<wire::ClientReply> for ClientReply {
    type Error = DecodeError;

    fn try_from(wire: wire::ClientReply) -> Result<Self, DecodeError> {
        use wire::client_reply::Result as Wire;
        let result = match wire.result.ok_or(DecodeError::Missing("reply.result"))? {
            Wire::Written(written) => RequestResult::Done {
                revision: nonzero_revision(written.revision, "written.revision")?,
                response: Response::Written(outcome_from_wire(written.outcome)?),
            },
            Wire::Transacted(txn_result) => RequestResult::Done {
                revision: nonzero_revision(txn_result.revision, "transacted.revision")?,
                response: Response::Txn(txn_result.try_into()?),
            },
            Wire::Read(read) => RequestResult::Done {
                revision: Revision::new(read.revision),
                response: decode_required(read.answer, "read.answer")?,
            },
            Wire::Status(status) => {
                let status: Status = status.try_into()?;
                let revision = status.revision;
                RequestResult::Done { revision, response: Response::Status(Box::new(status)) }
            }
            Wire::Session(session) => RequestResult::Done {
                revision: Revision::new(session.revision),
                response: Response::Session(sessions::result_from_wire(session.result)?),
            },
            Wire::Changes(changes) => RequestResult::Done {
                revision: Revision::new(changes.revision),
                response: Response::Changes(changes.try_into()?),
            },
            Wire::Sessions(wire::SessionPage { revision, sessions, more }) => RequestResult::Done {
                revision: Revision::new(revision),
                response: Response::Sessions {
                    sessions: decode_repeated(sessions)?,
                    has_more: more,
                },
            },
            Wire::Refused(reason) => RequestResult::Refused(refuse_reason_from_wire(reason)?),
            Wire::Unknown(wire::Empty {}) => RequestResult::Unknown,
            Wire::Invalid(reason) => RequestResult::Invalid(reason),
        };
        Ok(Self { id: wire.id, result })
    }
}

/// Decodes the revision at which a command was executed. Fails if it is 0.
fn nonzero_revision(raw: u64, name: &'static str) -> Result<Revision, DecodeError> {
    match raw {
        0 => Err(DecodeError::Invalid(name)),
        raw => Ok(Revision::new(raw)),
    }
}

impl From<&WriteResult> for wire::written::Outcome {
    fn from(outcome: &WriteResult) -> Self {
        match outcome {
            Ok(stat) => Self::Stat((*stat).into()),
            Err(error) => Self::Error(command_error_to_wire(*error)),
        }
    }
}

fn outcome_from_wire(wire: Option<wire::written::Outcome>) -> Result<WriteResult, DecodeError> {
    Ok(match wire.ok_or(DecodeError::Missing("written.outcome"))? {
        wire::written::Outcome::Stat(stat) => Ok(stat.try_into()?),
        wire::written::Outcome::Error(value) => Err(command_error_from_wire(value)?),
    })
}

/// The protobuf value of an error. The match has no default case, so that the compiler reports
/// every error that has no protobuf value.
pub(crate) fn command_error_to_wire(error: CommandError) -> i32 {
    use wire::CommandError as Wire;
    i32::from(match error {
        CommandError::Exists => Wire::Exists,
        CommandError::NotFound => Wire::NotFound,
        CommandError::HasChildren => Wire::HasChildren,
        CommandError::RootNotDeletable => Wire::Root,
        CommandError::TooManyKeys => Wire::TooMany,
        CommandError::PartiallyDeleted => Wire::Unfinished,
        CommandError::Reserved => Wire::Reserved,
        CommandError::CheckFailed => Wire::Unmet,
        CommandError::NoParent => Wire::NoParent,
        CommandError::TooLarge => Wire::TooLarge,
        CommandError::EphemeralParent => Wire::Ephemeral,
        CommandError::NoSession => Wire::NoSession,
        CommandError::PathTooLong => Wire::TooLong,
        CommandError::Other => Wire::Other,
        _ => unknown_variant(),
    })
}

pub(crate) fn command_error_from_wire(value: i32) -> Result<CommandError, DecodeError> {
    use wire::CommandError as Wire;
    match Wire::try_from(value) {
        Ok(Wire::Exists) => Ok(CommandError::Exists),
        Ok(Wire::NotFound) => Ok(CommandError::NotFound),
        Ok(Wire::HasChildren) => Ok(CommandError::HasChildren),
        Ok(Wire::Root) => Ok(CommandError::RootNotDeletable),
        Ok(Wire::TooMany) => Ok(CommandError::TooManyKeys),
        Ok(Wire::Unfinished) => Ok(CommandError::PartiallyDeleted),
        Ok(Wire::Reserved) => Ok(CommandError::Reserved),
        Ok(Wire::Unmet) => Ok(CommandError::CheckFailed),
        Ok(Wire::NoParent) => Ok(CommandError::NoParent),
        Ok(Wire::TooLarge) => Ok(CommandError::TooLarge),
        Ok(Wire::Ephemeral) => Ok(CommandError::EphemeralParent),
        Ok(Wire::NoSession) => Ok(CommandError::NoSession),
        Ok(Wire::TooLong) => Ok(CommandError::PathTooLong),
        Ok(Wire::Other) | Err(_) => Ok(CommandError::Other),
        Ok(Wire::Unspecified) => Err(DecodeError::Missing("command error")),
    }
}

impl From<Stat> for wire::Stat {
    fn from(stat: Stat) -> Self {
        Self {
            created: stat.created.get(),
            modified: stat.modified.get(),
            created_ms: stat.created_at.as_millis(),
            modified_ms: stat.modified_at.as_millis(),
            version: stat.version,
            children_version: stat.children_version,
            children_changed: stat.children_changed.get(),
            children: stat.children,
            owner: owner_to_wire(stat.owner),
        }
    }
}

impl TryFrom<wire::Stat> for Stat {
    type Error = DecodeError;

    fn try_from(wire: wire::Stat) -> Result<Self, DecodeError> {
        Ok(Self {
            created: Revision::new(wire.created),
            modified: Revision::new(wire.modified),
            created_at: WallTime::from_millis(wire.created_ms),
            modified_at: WallTime::from_millis(wire.modified_ms),
            version: wire.version,
            children_version: wire.children_version,
            children_changed: Revision::new(wire.children_changed),
            children: wire.children,
            owner: owner_from_wire(wire.owner)?,
            // Replies contain only those fields of a stat that clients need.
            ..Self::default()
        })
    }
}

fn owner_to_wire(owner: Owner) -> Option<wire::Owner> {
    use wire::owner::Owner as Wire;
    let owner = match owner {
        Owner::None => return None,
        Owner::Session(id) => Wire::Session(id.get()),
        Owner::Container { used } => Wire::Container(used),
        Owner::TimeToLive(millis) => Wire::TimeToLiveMs(millis),
    };
    Some(wire::Owner { owner: Some(owner) })
}

/// Decodes the condition under which a key is deleted automatically. If this release does not know
/// the condition, returns a time to live of 0, because the client must expect the key to disappear
/// at any time.
fn owner_from_wire(wire: Option<wire::Owner>) -> Result<Owner, DecodeError> {
    use wire::owner::Owner as Wire;
    let Some(wire) = wire else { return Ok(Owner::None) };
    Ok(match wire.owner {
        Some(Wire::Session(0)) => return Err(DecodeError::Invalid("stat.owner")),
        Some(Wire::Session(id)) => Owner::Session(SessionId::new(id)),
        Some(Wire::Container(used)) => Owner::Container { used },
        Some(Wire::TimeToLiveMs(millis)) => Owner::TimeToLive(millis),
        None => Owner::TimeToLive(0),
    })
}

fn read_result_to_wire(revision: Revision, answer: wire::read_result::Answer) -> wire::ReadResult {
    wire::ReadResult { revision: revision.get(), answer: Some(answer) }
}

fn get_answer_to_wire(key_value: &Option<KeyValue>) -> wire::read_result::Answer {
    use wire::read_result::Answer as Wire;
    key_value
        .as_ref()
        .map_or(Wire::NoNode(wire::Empty {}), |key_value| Wire::Node(key_value.into()))
}

fn list_answer_to_wire(page: &Option<Page>) -> wire::read_result::Answer {
    use wire::read_result::Answer as Wire;
    page.as_ref().map_or(Wire::NoParent(wire::Empty {}), |page| {
        let nodes = page.nodes.iter().map(wire::Node::from).collect();
        Wire::Page(wire::Page { nodes, more: page.more })
    })
}

impl TryFrom<wire::read_result::Answer> for Response {
    type Error = DecodeError;

    fn try_from(wire: wire::read_result::Answer) -> Result<Self, DecodeError> {
        use wire::read_result::Answer as Wire;
        Ok(match wire {
            Wire::Node(key_value) => Self::KeyValue(Some(key_value.try_into()?)),
            Wire::NoNode(wire::Empty {}) => Self::KeyValue(None),
            Wire::Page(page) => {
                Self::List(Some(Page { nodes: decode_repeated(page.nodes)?, more: page.more }))
            }
            Wire::NoParent(wire::Empty {}) => Self::List(None),
        })
    }
}

impl From<&KeyValue> for wire::Node {
    fn from(key_value: &KeyValue) -> Self {
        Self {
            path: key_value.path.as_str().to_owned(),
            value: key_value.value.as_ref().map(payload_to_wire),
            stat: Some(key_value.stat.into()),
        }
    }
}

impl TryFrom<wire::Node> for KeyValue {
    type Error = DecodeError;

    fn try_from(wire: wire::Node) -> Result<Self, DecodeError> {
        Ok(Self {
            path: Path::parse(&wire.path)?,
            value: wire.value.as_ref().map(payload_from_wire),
            stat: decode_required(wire.stat, "node.stat")?,
        })
    }
}
