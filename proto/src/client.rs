//! Requests from clients and replies from nodes.

use crate::convert::{all, need, payload, refuse_reason, share, to_refuse_reason};
use crate::error::DecodeError;
use crate::frame::{self, Frame, Kind};
use crate::hot::{replies, requests};
use crate::txn::transacted;
use crate::{outline, sessions, watches, wire};
use bytes::Bytes;
use prost::Message as _;
use zabkeeper_core::store::{
    Answer, Command, CommandError, Found, Op, Outcome, Owner, Page, Path, Query, SessionCommand,
    Stat,
};
use zabkeeper_core::words::{
    End, Micros, ReadLevel, Revision, SessionId, Version, Versions, WallTime,
};
use zabkeeper_core::zab::Status;

/// The versions of requests and replies that this release supports. A node answers a request of any
/// other version with a list of the supported ones: see [`frame::put_versions`].
pub const VERSIONS: Versions = Versions::upto(Version::FIRST);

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
    pub end: End<Answer>,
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

/// The `members_id` of a request, if it has one. See [`encode_subscription`].
pub fn members_id(frame: &Frame<'_>) -> Option<u64> {
    let request = wire::ClientRequest::decode(frame.body()).ok()?;
    (request.members_id != 0).then_some(request.members_id)
}

/// Decodes the request in a frame.
///
/// If this fails, [`request_id`] may still return the request's id. The node can then reply with
/// [`End::Invalid`].
pub fn decode_request(frame: &Frame<'_>) -> Result<ClientRequest, DecodeError> {
    frame.is_of(VERSIONS)?;
    match requests::read(frame.body()) {
        Some(request) => Ok(request),
        None => wire::ClientRequest::decode(frame.body())?.try_into(),
    }
}

/// Counts the checks and steps in a request's transaction without decoding them.
pub fn elements(frame: &Frame<'_>) -> usize {
    elements_up_to(frame, usize::MAX)
}

/// Like [`elements`], but stops counting at `most`.
pub fn elements_up_to(frame: &Frame<'_>, most: usize) -> usize {
    crate::hot::elements::count(frame.body(), most)
}

/// Returns the id of a request, even if [`decode_request`] rejects it. Returns `None` if the
/// request is not valid protobuf.
pub fn request_id(frame: &Frame<'_>) -> Option<u64> {
    Some(wire::ClientRequest::decode(frame.body()).ok()?.id)
}

/// Reads the id of an encoded request. The first 11 bytes of the request are enough. Returns 0 if
/// the request does not begin with its id.
pub fn id_at_start(body: &[u8]) -> u64 {
    crate::hot::fields::Fields(body).number(1).unwrap_or_default()
}

/// Appends the reply to `out` as a complete frame.
pub fn encode_reply(reply: &ClientReply, out: &mut Vec<u8>) {
    encode_end(reply.id, &reply.end, out);
}

/// Encodes the reply to the request with this id, and appends it to `out` as a complete frame.
pub fn encode_end(id: u64, end: &End<Answer>, out: &mut Vec<u8>) {
    let begun = frame::begin(out, Kind::Reply, VERSIONS.newest());
    match end {
        End::Done { revision, answer: Answer::Written(Ok(stat)) } => {
            replies::put_written(id, *revision, stat, out);
        }
        End::Done { revision, answer: Answer::Node(Some(found)) } => {
            replies::put_found(id, *revision, found, out);
        }
        _ => wire::put(&reply_with(id, end), out),
    }
    frame::finish(out, begun);
}

/// Decodes the reply in a frame.
pub fn decode_reply(frame: &Frame<'_>) -> Result<ClientReply, DecodeError> {
    frame.is_of(VERSIONS)?;
    wire::ClientReply::decode(Bytes::copy_from_slice(frame.body()))?.try_into()
}

/// The kind of a reply, for programs that only count replies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Outline {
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
pub fn decode_outline(frame: &Frame<'_>) -> Result<(u64, Outline), DecodeError> {
    frame.is_of(VERSIONS)?;
    outline::read(frame.body())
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
                query: need(read.query, "read.query")?,
                level: need(read.level, "read.level")?,
            },
            Wire::Status(wire::Empty {}) => Op::Status,
            // Reject operators' requests, because only `decode_admin` decodes them.
            Wire::Admin(_) => return Err(DecodeError::Invalid("request.admin")),
        };
        Ok(Self { id: wire.id, timeout_ms: wire.timeout_ms, op })
    }
}

impl From<&Command> for wire::Write {
    fn from(command: &Command) -> Self {
        use wire::write::Command as Wire;
        Self {
            command: Some(match command {
                Command::Add { path, value } => {
                    Wire::Add(wire::Add { path: path.as_str().to_owned(), value: share(value) })
                }
                Command::Set { path, value } => {
                    Wire::Set(wire::Set { path: path.as_str().to_owned(), value: share(value) })
                }
                Command::Delete { path, recursive } => Wire::Delete(wire::Delete {
                    path: path.as_str().to_owned(),
                    recursive: *recursive,
                }),
                Command::Clear { path } => {
                    Wire::Clear(wire::Clear { path: path.as_str().to_owned() })
                }
                Command::Transact(txn) => Wire::Transact(txn.into()),
                Command::Reap { path, created } => Wire::Reap(wire::Reap {
                    path: path.as_str().to_owned(),
                    created: created.get(),
                }),
                Command::Session(session) => sessions::command(*session),
                Command::Numbered(number, command) => {
                    let command = Self::from(&**command).command;
                    return Self { command, number: Some((*number).into()) };
                }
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
                Self::Add { path: Path::parse(&add.path)?, value: payload(&add.value) }
            }
            Wire::Set(set) => {
                Self::Set { path: Path::parse(&set.path)?, value: payload(&set.value) }
            }
            Wire::Delete(delete) => {
                Self::Delete { path: Path::parse(&delete.path)?, recursive: delete.recursive }
            }
            Wire::Clear(clear) => Self::Clear { path: Path::parse(&clear.path)? },
            Wire::Transact(txn) => Self::Transact(txn.try_into()?),
            // Clients cannot send this command, because only leaders delete expired keys.
            Wire::Reap(_) => return Err(DecodeError::Invalid("write.reap")),
            Wire::OpenSession(open) => Self::Session(open.try_into()?),
            Wire::AttachSession(attach) => Self::Session(attach.try_into()?),
            Wire::EndSession(by) => Self::Session(SessionCommand::End(by.try_into()?)),
        };
        match (wire.number, command) {
            (None, command) => Ok(command),
            (Some(_), Self::Session(_)) => Err(DecodeError::Invalid("write.number")),
            (Some(number), command) => Ok(Self::Numbered(number.try_into()?, Box::new(command))),
        }
    }
}

impl From<ReadLevel> for wire::read::Level {
    fn from(level: ReadLevel) -> Self {
        match level {
            ReadLevel::Linearizable => Self::Linearizable(wire::Empty {}),
            ReadLevel::Local(seen) => Self::Local(seen.get()),
            ReadLevel::Recent { within, seen } => {
                Self::Recent(wire::Recent { within_us: within.get(), seen: seen.get() })
            }
        }
    }
}

impl TryFrom<wire::read::Level> for ReadLevel {
    type Error = DecodeError;

    fn try_from(wire: wire::read::Level) -> Result<Self, DecodeError> {
        Ok(match wire {
            wire::read::Level::Linearizable(wire::Empty {}) => Self::Linearizable,
            wire::read::Level::Local(seen) => Self::Local(Revision::new(seen)),
            wire::read::Level::Recent(wire::Recent { within_us, seen }) => {
                Self::Recent { within: Micros::new(within_us), seen: Revision::new(seen) }
            }
        })
    }
}

impl From<&Query> for wire::read::Query {
    fn from(query: &Query) -> Self {
        match query {
            Query::Get { path } => Self::Get(wire::Get { path: path.as_str().to_owned() }),
            Query::List { path, recursive, after, limit, values } => Self::List(wire::List {
                path: path.as_str().to_owned(),
                recursive: *recursive,
                after: after.as_ref().map(|path| path.as_str().to_owned()),
                limit: *limit,
                values: *values,
            }),
            Query::Watch { watch, after } => Self::Watch(watches::query(watch, *after)),
            Query::Session(by) => Self::Session((*by).into()),
            Query::Sessions { after, limit } => Self::Sessions(wire::Sessions {
                after: after.map_or(0, SessionId::get),
                limit: *limit,
            }),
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
                values: list.values,
            },
            wire::read::Query::Watch(watch) => watch.try_into()?,
            wire::read::Query::Session(by) => Self::Session(by.try_into()?),
            wire::read::Query::Sessions(wire::Sessions { after, limit }) => {
                Self::Sessions { after: (after != 0).then(|| SessionId::new(after)), limit }
            }
        })
    }
}

impl From<&ClientReply> for wire::ClientReply {
    fn from(reply: &ClientReply) -> Self {
        reply_with(reply.id, &reply.end)
    }
}

fn reply_with(id: u64, end: &End<Answer>) -> wire::ClientReply {
    use wire::client_reply::Result as Wire;
    wire::ClientReply {
        id,
        result: Some(match end {
            End::Done { revision, answer } => match answer {
                Answer::Written(outcome) => Wire::Written(wire::Written {
                    revision: revision.get(),
                    outcome: Some(outcome.into()),
                }),
                Answer::Transacted(done) => Wire::Transacted(transacted(*revision, done)),
                Answer::Node(found) => Wire::Read(read_result(*revision, found_or_not(found))),
                Answer::List(page) => Wire::Read(read_result(*revision, page_or_not(page))),
                Answer::Status(status) => Wire::Status((&**status).into()),
                Answer::Changes(changes) => Wire::Changes(watches::changes(*revision, changes)),
                Answer::Session(result) => Wire::Session(sessions::result(*revision, result)),
                Answer::Sessions { sessions, more } => Wire::Sessions(wire::SessionPage {
                    revision: revision.get(),
                    sessions: sessions.iter().map(wire::Session::from).collect(),
                    more: *more,
                }),
            },
            End::Refused(why) => Wire::Refused(refuse_reason(*why)),
            End::Unknown => Wire::Unknown(wire::Empty {}),
            End::Invalid(why) => Wire::Invalid(why.clone()),
        }),
    }
}

impl TryFrom<wire::ClientReply> for ClientReply {
    type Error = DecodeError;

    fn try_from(wire: wire::ClientReply) -> Result<Self, DecodeError> {
        use wire::client_reply::Result as Wire;
        let end = match wire.result.ok_or(DecodeError::Missing("reply.result"))? {
            Wire::Written(written) => End::Done {
                revision: written_at(written.revision, "written.revision")?,
                answer: Answer::Written(to_outcome(written.outcome)?),
            },
            Wire::Transacted(done) => End::Done {
                revision: written_at(done.revision, "transacted.revision")?,
                answer: Answer::Transacted(done.try_into()?),
            },
            Wire::Read(read) => End::Done {
                revision: Revision::new(read.revision),
                answer: need(read.answer, "read.answer")?,
            },
            Wire::Status(status) => {
                let status: Status = status.try_into()?;
                let revision = status.revision;
                End::Done { revision, answer: Answer::Status(Box::new(status)) }
            }
            Wire::Session(result) => End::Done {
                revision: Revision::new(result.revision),
                answer: Answer::Session(sessions::to_result(result.result)?),
            },
            Wire::Changes(changes) => End::Done {
                revision: Revision::new(changes.revision),
                answer: Answer::Changes(changes.try_into()?),
            },
            Wire::Sessions(wire::SessionPage { revision, sessions, more }) => End::Done {
                revision: Revision::new(revision),
                answer: Answer::Sessions { sessions: all(sessions)?, more },
            },
            Wire::Refused(why) => End::Refused(to_refuse_reason(why)?),
            Wire::Unknown(wire::Empty {}) => End::Unknown,
            Wire::Invalid(why) => End::Invalid(why),
        };
        Ok(Self { id: wire.id, end })
    }
}

/// Decodes the revision at which a command was executed. Fails if it is 0.
fn written_at(raw: u64, name: &'static str) -> Result<Revision, DecodeError> {
    match raw {
        0 => Err(DecodeError::Invalid(name)),
        raw => Ok(Revision::new(raw)),
    }
}

impl From<&Outcome> for wire::written::Outcome {
    fn from(outcome: &Outcome) -> Self {
        match outcome {
            Ok(stat) => Self::Stat((*stat).into()),
            Err(error) => Self::Error(command_error(*error)),
        }
    }
}

fn to_outcome(wire: Option<wire::written::Outcome>) -> Result<Outcome, DecodeError> {
    Ok(match wire.ok_or(DecodeError::Missing("written.outcome"))? {
        wire::written::Outcome::Stat(stat) => Ok(stat.try_into()?),
        wire::written::Outcome::Error(value) => Err(to_command_error(value)?),
    })
}

/// The protobuf value of an error. The match has no default case, so that the compiler reports
/// every error that has no protobuf value.
pub(crate) fn command_error(error: CommandError) -> i32 {
    use wire::CommandError as Wire;
    i32::from(match error {
        CommandError::Exists => Wire::Exists,
        CommandError::NotFound => Wire::NotFound,
        CommandError::HasChildren => Wire::HasChildren,
        CommandError::Root => Wire::Root,
        CommandError::TooMany => Wire::TooMany,
        CommandError::Unfinished => Wire::Unfinished,
        CommandError::Reserved => Wire::Reserved,
        CommandError::Unmet => Wire::Unmet,
        CommandError::NoParent => Wire::NoParent,
        CommandError::TooLarge => Wire::TooLarge,
        CommandError::Ephemeral => Wire::Ephemeral,
        CommandError::NoSession => Wire::NoSession,
        CommandError::TooLong => Wire::TooLong,
        CommandError::Other => Wire::Other,
    })
}

pub(crate) fn to_command_error(value: i32) -> Result<CommandError, DecodeError> {
    use wire::CommandError as Wire;
    match Wire::try_from(value) {
        Ok(Wire::Exists) => Ok(CommandError::Exists),
        Ok(Wire::NotFound) => Ok(CommandError::NotFound),
        Ok(Wire::HasChildren) => Ok(CommandError::HasChildren),
        Ok(Wire::Root) => Ok(CommandError::Root),
        Ok(Wire::TooMany) => Ok(CommandError::TooMany),
        Ok(Wire::Unfinished) => Ok(CommandError::Unfinished),
        Ok(Wire::Reserved) => Ok(CommandError::Reserved),
        Ok(Wire::Unmet) => Ok(CommandError::Unmet),
        Ok(Wire::NoParent) => Ok(CommandError::NoParent),
        Ok(Wire::TooLarge) => Ok(CommandError::TooLarge),
        Ok(Wire::Ephemeral) => Ok(CommandError::Ephemeral),
        Ok(Wire::NoSession) => Ok(CommandError::NoSession),
        Ok(Wire::TooLong) => Ok(CommandError::TooLong),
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
            owner: owner(stat.owner),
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
            owner: to_owner(wire.owner)?,
            // Replies contain only those fields of a stat that clients need.
            ..Self::default()
        })
    }
}

fn owner(owner: Owner) -> Option<wire::Owner> {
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
fn to_owner(wire: Option<wire::Owner>) -> Result<Owner, DecodeError> {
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

fn read_result(revision: Revision, answer: wire::read_result::Answer) -> wire::ReadResult {
    wire::ReadResult { revision: revision.get(), answer: Some(answer) }
}

fn found_or_not(found: &Option<Found>) -> wire::read_result::Answer {
    use wire::read_result::Answer as Wire;
    found.as_ref().map_or(Wire::NoNode(wire::Empty {}), |found| Wire::Node(found.into()))
}

fn page_or_not(page: &Option<Page>) -> wire::read_result::Answer {
    use wire::read_result::Answer as Wire;
    page.as_ref().map_or(Wire::NoParent(wire::Empty {}), |page| {
        let nodes = page.nodes.iter().map(wire::Node::from).collect();
        Wire::Page(wire::Page { nodes, more: page.more })
    })
}

impl TryFrom<wire::read_result::Answer> for Answer {
    type Error = DecodeError;

    fn try_from(wire: wire::read_result::Answer) -> Result<Self, DecodeError> {
        use wire::read_result::Answer as Wire;
        Ok(match wire {
            Wire::Node(found) => Self::Node(Some(found.try_into()?)),
            Wire::NoNode(wire::Empty {}) => Self::Node(None),
            Wire::Page(page) => Self::List(Some(Page { nodes: all(page.nodes)?, more: page.more })),
            Wire::NoParent(wire::Empty {}) => Self::List(None),
        })
    }
}

impl From<&Found> for wire::Node {
    fn from(found: &Found) -> Self {
        Self {
            path: found.path.as_str().to_owned(),
            value: found.value.as_ref().map(share),
            stat: Some(found.stat.into()),
        }
    }
}

impl TryFrom<wire::Node> for Found {
    type Error = DecodeError;

    fn try_from(wire: wire::Node) -> Result<Self, DecodeError> {
        Ok(Self {
            path: Path::parse(&wire.path)?,
            value: wire.value.as_ref().map(payload),
            stat: need(wire.stat, "node.stat")?,
        })
    }
}
