//! The requests of release 0.1.0, and their conversion to and from those of [`crate::api`].

use crate::api::{self, Attachment, Check, ExpectedState, ParentPolicy, Path, Secret, Watch};
use crate::store::DecodeError;
use crate::types::{Operation, Payload, ReadLevel, Revision, SessionId};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

/// The kind of the only encoded commands that [`Command`] cannot represent.
const ZOOKEEPER_COMMAND_KIND: u8 = 11;

#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub enum Op {
    Write(Command),
    Read { query: Query, level: ReadLevel },
    Status,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[doc(hidden)]
pub enum Command {
    Add { path: Path, value: Payload },
    Set { path: Path, value: Payload },
    Delete { path: Path, recursive: bool },
    Clear { path: Path },
    Transact(Txn),
    Reap { path: Path, created: Revision },
    Session(SessionCommand),
    Numbered(Number, Box<Self>),
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[doc(hidden)]
pub enum Query {
    Get { path: Path },
    List { path: Path, recursive: bool, after: Option<Path>, limit: u32, values: bool },
    Session(Attachment),
    Sessions { after: Option<SessionId>, limit: u32 },
    Watch { watch: Watch, after: Option<Revision> },
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
#[doc(hidden)]
pub struct Txn {
    pub checks: Vec<Check>,
    pub then: Vec<Step>,
    pub otherwise: Vec<Step>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[doc(hidden)]
pub enum Step {
    Check(Check),
    Get(Path),
    Add { path: Path, value: Payload, parents: ParentPolicy, lasts: Lasts },
    Next { above: Path, prefix: String, value: Payload, parents: ParentPolicy, lasts: Lasts },
    Set { path: Path, value: Payload, parents: ParentPolicy },
    Delete { path: Path, recursive: bool },
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[doc(hidden)]
pub enum Lasts {
    #[default]
    Always,
    Session,
    Container,
    Millis(u64),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[doc(hidden)]
pub struct Number {
    pub by: Attachment,
    pub sequence: u64,
    pub awaits: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[doc(hidden)]
pub enum SessionCommand {
    Open { secret: Secret, timeout: u64, keeps: bool },
    Attach { session: SessionId, secret: Secret, timeout: u64, upto: Revision },
    End(Attachment),
}

impl Operation for Op {
    fn is_write(&self) -> bool {
        api::Op::from(self.clone()).is_write()
    }

    fn has_effect(&self) -> bool {
        matches!(self, Self::Write(_))
    }

    fn is_bound_to_ensemble(&self) -> bool {
        api::Op::from(self.clone()).is_bound_to_ensemble()
    }

    fn is_about_node(&self) -> bool {
        *self == Self::Status
    }

    fn is_local(&self) -> bool {
        matches!(self, Self::Read { level: ReadLevel::Local(_), .. })
    }

    fn see(&mut self, seen: Revision) {
        if let Self::Read { level, .. } = self {
            *level = level.not_older_than(seen);
        }
    }
}

impl Command {
    pub fn paths(&self) -> Vec<&Path> {
        match self {
            Self::Add { path, .. }
            | Self::Set { path, .. }
            | Self::Delete { path, .. }
            | Self::Clear { path }
            | Self::Reap { path, .. } => alloc::vec![path],
            Self::Transact(txn) => txn.steps().map(Step::path).collect(),
            Self::Session(_) => Vec::new(),
            Self::Numbered(_, command) => command.paths(),
        }
    }

    pub fn value_bytes(&self) -> usize {
        api::Command::from(self.clone()).max_value_bytes()
    }

    pub fn encode(&self) -> Payload {
        api::Command::from(self.clone()).encode()
    }

    pub fn put(&self, out: &mut Vec<u8>) {
        api::Command::from(self.clone()).encode_into(out);
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let command = api::Command::decode(bytes)?;
        Self::try_from(command).map_err(|_| DecodeError::Kind(ZOOKEEPER_COMMAND_KIND))
    }
}

impl Txn {
    pub fn compare(path: Path, expected: ExpectedState, then: Step) -> Self {
        api::Txn::compare_or_get(path, expected, then.into()).into()
    }

    pub fn steps(&self) -> impl Iterator<Item = &Step> {
        self.then.iter().chain(&self.otherwise)
    }
}

impl Step {
    pub const fn path(&self) -> &Path {
        match self {
            Self::Check(Check { path, .. })
            | Self::Next { above: path, .. }
            | Self::Get(path)
            | Self::Add { path, .. }
            | Self::Set { path, .. }
            | Self::Delete { path, .. } => path,
        }
    }

    pub const fn value(&self) -> Option<&Payload> {
        match self {
            Self::Add { value, .. } | Self::Next { value, .. } | Self::Set { value, .. } => {
                Some(value)
            }
            Self::Check(_) | Self::Get(_) | Self::Delete { .. } => None,
        }
    }
}

impl From<Op> for api::Op {
    fn from(op: Op) -> Self {
        match op {
            Op::Write(command) => Self::Write(command.into()),
            Op::Read { query, level } => Self::Read { query: query.into(), level },
            Op::Status => Self::Status,
        }
    }
}

/// Fails, and returns the operation, if release 0.1.0 had no such operation.
impl TryFrom<api::Op> for Op {
    type Error = api::Op;

    fn try_from(op: api::Op) -> Result<Self, api::Op> {
        match op {
            api::Op::Write(command) => command.try_into().map(Self::Write).map_err(api::Op::Write),
            api::Op::Read { query, level } => match query.try_into() {
                Ok(query) => Ok(Self::Read { query, level }),
                Err(query) => Err(api::Op::Read { query, level }),
            },
            api::Op::Status => Ok(Self::Status),
            api::Op::Operator(_)
            | api::Op::ZooKeeper(_)
            | api::Op::Authenticate(_)
            | api::Op::SessionClients(_) => Err(op),
        }
    }
}

impl From<Command> for api::Command {
    fn from(command: Command) -> Self {
        match command {
            Command::Add { path, value } => Self::Add { path, value },
            Command::Set { path, value } => Self::Set { path, value },
            Command::Delete { path, recursive } => Self::Delete { path, recursive },
            Command::Clear { path } => Self::Clear { path },
            Command::Transact(txn) => Self::Txn(txn.into()),
            Command::Reap { path, created } => Self::DeleteExpired { path, created },
            Command::Session(command) => Self::Session(command.into()),
            Command::Numbered(seq, command) => {
                Self::Sequenced(seq.into(), Box::new((*command).into()))
            }
        }
    }
}

/// Fails, and returns the command, if it belongs to a ZooKeeper client.
impl TryFrom<api::Command> for Command {
    type Error = api::Command;

    fn try_from(command: api::Command) -> Result<Self, api::Command> {
        Ok(match command {
            api::Command::Add { path, value } => Self::Add { path, value },
            api::Command::Set { path, value } => Self::Set { path, value },
            api::Command::Delete { path, recursive } => Self::Delete { path, recursive },
            api::Command::Clear { path } => Self::Clear { path },
            api::Command::ZooKeeper(_)
            | api::Command::Undelete(_)
            | api::Command::Access(_)
            | api::Command::AsCaller(..)
            | api::Command::WithCredential(..) => {
                return Err(command);
            }
            api::Command::Txn(txn) | api::Command::Expiry(txn) => Self::Transact(txn.into()),
            api::Command::DeleteExpired { path, created } => Self::Reap { path, created },
            api::Command::Session(command) => {
                Self::Session(command.try_into().map_err(api::Command::Session)?)
            }
            api::Command::Sequenced(seq, command) => match Self::try_from(*command) {
                Ok(command) => Self::Numbered(seq.into(), Box::new(command)),
                Err(command) => return Err(api::Command::Sequenced(seq, Box::new(command))),
            },
        })
    }
}

impl From<Query> for api::Query {
    fn from(query: Query) -> Self {
        match query {
            Query::Get { path } => Self::Get { path },
            Query::List { path, recursive, after, limit, values } => {
                Self::List { path, recursive, after, limit, with_values: values }
            }
            Query::Session(attachment) => Self::Session(attachment),
            Query::Sessions { after, limit } => Self::Sessions { after, limit },
            Query::Watch { watch, after } => Self::Watch { watch, after },
        }
    }
}

/// Fails, and returns the query, if release 0.1.0 cannot express it.
impl TryFrom<api::Query> for Query {
    type Error = api::Query;

    fn try_from(query: api::Query) -> Result<Self, api::Query> {
        Ok(match query {
            api::Query::ZooKeeper(_)
            | api::Query::Access(_)
            | api::Query::SessionKeys { .. }
            | api::Query::Acl { .. }
            | api::Query::AsCaller(..)
            | api::Query::WithCredential(..) => {
                return Err(query);
            }
            api::Query::Get { path } => Self::Get { path },
            // A node before release 0.4.0 treats these two alike, too.
            api::Query::List { path, recursive, after, limit, with_values: values }
            | api::Query::PartialList { path, recursive, after, limit, with_values: values } => {
                Self::List { path, recursive, after, limit, values }
            }
            api::Query::Session(attachment) => Self::Session(attachment),
            api::Query::Sessions { after, limit } => Self::Sessions { after, limit },
            api::Query::Watch { watch, after } => Self::Watch { watch, after },
        })
    }
}

impl From<Txn> for api::Txn {
    fn from(txn: Txn) -> Self {
        let Txn { checks, then, otherwise } = txn;
        Self {
            checks,
            then: then.into_iter().map(Into::into).collect(),
            otherwise: otherwise.into_iter().map(Into::into).collect(),
        }
    }
}

impl From<api::Txn> for Txn {
    fn from(txn: api::Txn) -> Self {
        let api::Txn { checks, then, otherwise } = txn;
        Self {
            checks,
            then: then.into_iter().map(Into::into).collect(),
            otherwise: otherwise.into_iter().map(Into::into).collect(),
        }
    }
}

impl From<Step> for api::Step {
    fn from(step: Step) -> Self {
        match step {
            Step::Check(check) => Self::Check(check),
            Step::Get(path) => Self::Get(path),
            Step::Add { path, value, parents, lasts: mode } => {
                Self::Add { path, value, parents, mode: mode.into() }
            }
            Step::Next { above: parent, prefix, value, parents, lasts: mode } => {
                Self::AddSequential { parent, prefix, value, parents, mode: mode.into() }
            }
            Step::Set { path, value, parents } => Self::Set { path, value, parents },
            Step::Delete { path, recursive } => Self::Delete { path, recursive },
        }
    }
}

impl From<api::Step> for Step {
    fn from(step: api::Step) -> Self {
        match step {
            api::Step::Check(check) => Self::Check(check),
            api::Step::Get(path) => Self::Get(path),
            api::Step::Add { path, value, parents, mode } => {
                Self::Add { path, value, parents, lasts: mode.into() }
            }
            api::Step::AddSequential { parent, prefix, value, parents, mode } => {
                Self::Next { above: parent, prefix, value, parents, lasts: mode.into() }
            }
            api::Step::Set { path, value, parents } => Self::Set { path, value, parents },
            api::Step::Delete { path, recursive } => Self::Delete { path, recursive },
        }
    }
}

impl From<Lasts> for api::CreateMode {
    fn from(mode: Lasts) -> Self {
        match mode {
            Lasts::Always => Self::Persistent,
            Lasts::Session => Self::Ephemeral,
            Lasts::Container => Self::Container,
            Lasts::Millis(ttl) => Self::TtlMillis(ttl),
        }
    }
}

impl From<api::CreateMode> for Lasts {
    fn from(mode: api::CreateMode) -> Self {
        match mode {
            api::CreateMode::Persistent => Self::Always,
            api::CreateMode::Ephemeral => Self::Session,
            api::CreateMode::Container => Self::Container,
            api::CreateMode::TtlMillis(ttl) => Self::Millis(ttl),
        }
    }
}

impl From<Number> for api::SessionSeq {
    fn from(seq: Number) -> Self {
        let Number { by: attachment, sequence, awaits: first_unacked } = seq;
        Self { attachment, sequence, first_unacked }
    }
}

impl From<api::SessionSeq> for Number {
    fn from(seq: api::SessionSeq) -> Self {
        let api::SessionSeq { attachment, sequence, first_unacked } = seq;
        Self { by: attachment, sequence, awaits: first_unacked }
    }
}

impl From<SessionCommand> for api::SessionCommand {
    fn from(command: SessionCommand) -> Self {
        match command {
            SessionCommand::Open { secret, timeout, keeps } => {
                Self::Open { secret, timeout, stores_results: keeps }
            }
            SessionCommand::Attach { session, secret, timeout, upto } => {
                Self::Attach { session, secret, timeout, max_attached_at: upto }
            }
            SessionCommand::End(attachment) => Self::End(attachment),
        }
    }
}

impl TryFrom<api::SessionCommand> for SessionCommand {
    type Error = api::SessionCommand;

    fn try_from(command: api::SessionCommand) -> Result<Self, api::SessionCommand> {
        Ok(match command {
            api::SessionCommand::Open { secret, timeout, stores_results: keeps } => {
                Self::Open { secret, timeout, keeps }
            }
            api::SessionCommand::Attach { session, secret, timeout, max_attached_at: upto } => {
                Self::Attach { session, secret, timeout, upto }
            }
            api::SessionCommand::End(attachment) => Self::End(attachment),
            api::SessionCommand::Claim { .. } => return Err(command),
        })
    }
}
