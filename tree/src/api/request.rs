//! The requests of clients.

use super::access::identity::{CallerId, Credential, Token};
use super::access::request::{AccessCommand, AccessQuery};
use super::operator::OperatorRequest;
use super::path::Path;
use super::session::{Attachment, SessionCommand, SessionSeq};
use super::txn::Txn;
use super::undelete::UndeleteKey;
use super::watch::Watch;
use super::zookeeper::read::ZkQuery;
use super::zookeeper::request::ZkRequest;
use super::zookeeper::write::ZkCommand;
use alloc::boxed::Box;
use alloc::vec::Vec;
use zabkeeper_core::types::{Operation, Payload, ReadLevel, Revision, SessionId};

/// A command that changes keys or sessions. `Add` and `Set` create missing parents with empty
/// values.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
#[non_exhaustive]
pub enum Command {
    /// Creates a key. Fails if the key exists.
    Add { path: Path, value: Payload },
    /// Sets the value of a key. Creates the key if it does not exist.
    Set { path: Path, value: Payload },
    /// Deletes a key. Fails if the key does not exist, or if it has children and `recursive` is
    /// false.
    Delete {
        path: Path,
        /// Also deletes all keys below `path`. The command fails if there are more than
        /// [`MAX_KEYS_PER_DELETE`](crate::store::MAX_KEYS_PER_DELETE) such keys.
        recursive: bool,
    },
    /// Deletes a large subtree in parts. Each command deletes the last
    /// [`MAX_KEYS_PER_CLEAR`](crate::store::MAX_KEYS_PER_CLEAR) keys of the subtree. Children sort
    /// after their parent, so no remaining key loses its parent.
    ///
    /// The client must repeat the command as long as its result is
    /// [`CommandError::PartiallyDeleted`](super::CommandError::PartiallyDeleted).
    Clear {
        /// Path of the subtree's topmost key, which is deleted last.
        path: Path,
    },
    /// Executes a transaction: either all of its steps take effect, or none does.
    Txn(Txn),
    /// Deletes the key if it has expired and was created at the revision `created`. Whether the key
    /// has expired depends on the wall-clock time of the log entry that contains this command.
    ///
    /// Only old logs contain this command. Leaders delete expired keys with transactions.
    DeleteExpired {
        path: Path,
        /// Revision at which the key was created.
        created: Revision,
    },
    /// Opens, attaches or ends a session.
    Session(SessionCommand),
    /// A command with its sequence number in a session. The command takes effect exactly once,
    /// however often the client sends it. Session commands cannot be sequenced.
    Sequenced(SessionSeq, Box<Self>),
    /// A command of a ZooKeeper client. The native protocol cannot express it.
    ZooKeeper(ZkCommand),
    /// A transaction with which the leader deletes expired keys, from feature level 4 on. ACLs do
    /// not apply to it, so no client protocol can express it.
    Expiry(Txn),
    /// Changes users, roles or the access mode.
    Access(Box<AccessCommand>),
    /// A command with its sender, which the node adds: no client protocol can express it. It is
    /// always the outermost command. All other commands come from [`CallerId::Anonymous`].
    AsCaller(CallerId, Box<Self>),
    /// Replaces [`Command::AsCaller`] if the sender's credential can be revoked. The command has no
    /// effect unless the credential is still valid when the command is applied.
    WithCredential(Credential, Box<Self>),
    /// Brings back keys of an earlier state, which must be in ascending order. Roles and ACLs do
    /// not apply, so no client protocol can express it.
    #[doc(hidden)]
    Undelete(Vec<UndeleteKey>),
}

impl Command {
    /// The sender, and the command without it.
    pub fn split_caller(&self) -> (CallerId, &Self) {
        match self {
            Self::AsCaller(caller, command) => (*caller, command),
            Self::WithCredential(credential, command) => (credential.caller(), command),
            command => (CallerId::Anonymous, command),
        }
    }

    /// The sender's credential, if it can be revoked.
    pub const fn credential(&self) -> Option<Credential> {
        if let Self::WithCredential(credential, _) = self { Some(*credential) } else { None }
    }

    /// True if only an ensemble at the [`ACCESS_FEATURE_LEVEL`](super::ACCESS_FEATURE_LEVEL) may
    /// log this command.
    pub fn needs_access_level(&self) -> bool {
        match self {
            Self::Access(_)
            | Self::AsCaller(..)
            | Self::WithCredential(..)
            | Self::Session(SessionCommand::Claim { .. }) => true,
            Self::Sequenced(_, command) => command.needs_access_level(),
            _ => false,
        }
    }
}

/// A read of the tree.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
#[non_exhaustive]
pub enum Query {
    /// Reads a key.
    Get { path: Path },
    /// Lists the keys below a path, in order.
    List {
        /// Path of the parent, which is not listed itself.
        path: Path,
        /// Whether to list the whole subtree, instead of only the children.
        recursive: bool,
        /// Last path of the previous page. The listing continues after it.
        after: Option<Path>,
        /// Maximum number of keys in the response.
        limit: u32,
        /// Whether the response includes the values of the keys.
        with_values: bool,
    },
    /// Reads the state of the client's own session. This query also counts as a keepalive.
    Session(Attachment),
    /// Lists all sessions, in the order in which they were opened.
    Sessions {
        /// Last session of the previous page. The listing continues after it.
        after: Option<SessionId>,
        /// Maximum number of sessions in the response.
        limit: u32,
    },
    /// Sets a watch, which reports changes until the watch or the connection ends.
    ///
    /// Each report is a separate response to this request. On the same connection, the report of a
    /// change arrives before any other response that reflects this change.
    Watch {
        watch: Watch,
        /// Revision up to which the client has received all changes. The watch begins with the
        /// changes after this revision. With `None`, it reports only future changes.
        after: Option<Revision>,
    },
    /// A read of a ZooKeeper client. The native protocol cannot express it.
    ZooKeeper(Box<ZkQuery>),
    /// Reads users or roles.
    Access(Box<AccessQuery>),
    /// A query with its sender, like [`Command::AsCaller`].
    AsCaller(CallerId, Box<Self>),
    /// A query with its sender's credential, like [`Command::WithCredential`].
    WithCredential(Credential, Box<Self>),
    /// Like [`Query::List`], but an ACL does not make it fail. A key that the caller may not read
    /// is listed as [protected](super::KeyValue::is_protected), and the keys below it are left out.
    /// If that key is `path`, it is the only one in the page.
    PartialList { path: Path, recursive: bool, after: Option<Path>, limit: u32, with_values: bool },
    /// Lists the ephemeral keys of a session, in order and without their values. Leaves out those
    /// whose parent the caller may not list. The response is a page, or `None` if
    /// [`Query::Sessions`] would not list the session.
    SessionKeys {
        session: SessionId,
        /// Only the keys below this path are listed.
        path: Path,
        /// Last path of the previous page. The listing continues after it.
        after: Option<Path>,
        /// Maximum number of keys in the response.
        limit: u32,
    },
    /// Reads the ACL of a key, with the permissions that ZooKeeper's getACL needs.
    Acl { path: Path },
}

impl Query {
    /// The sender, and the query without it.
    pub fn split_caller(&self) -> (CallerId, &Self) {
        match self {
            Self::AsCaller(caller, query) => (*caller, query),
            Self::WithCredential(credential, query) => (credential.caller(), query),
            query => (CallerId::Anonymous, query),
        }
    }

    /// The session that this query keeps alive.
    pub(crate) fn session(&self) -> Option<SessionId> {
        match self.split_caller().1 {
            Self::Session(attachment) => Some(attachment.session),
            Self::ZooKeeper(query) => query.session(),
            _ => None,
        }
    }

    /// True if the response is a page of keys or changes, or an ACL, which may be large.
    pub(crate) fn is_paged(&self) -> bool {
        matches!(
            self.split_caller().1,
            Self::List { .. }
                | Self::PartialList { .. }
                | Self::SessionKeys { .. }
                | Self::Acl { .. }
                | Self::Watch { after: Some(_), .. }
        )
    }

    /// The read level that this query needs if the client asks for `level`. For a resumed watch,
    /// the state must contain all changes that the client has seen: otherwise the node would report
    /// some of them again.
    pub(crate) fn effective_level(&self, level: ReadLevel) -> ReadLevel {
        match self.split_caller().1 {
            Self::Watch { after: Some(after), .. } => level.not_older_than(*after),
            _ => level,
        }
    }
}

/// A client's request.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Op {
    /// A command that changes keys or sessions.
    Write(Command),
    /// A read of the tree.
    #[allow(missing_docs, reason = "the names describe the fields")]
    Read { query: Query, level: ReadLevel },
    /// Reads the status of the replica that receives the request.
    Status,
    /// A request of an operator to the node that receives it.
    Operator(Box<OperatorRequest>),
    /// A packet on the ZooKeeper port. The native protocol cannot express it.
    ZooKeeper(ZkRequest),
    /// Authenticates the connection with a token. Without one, only asks who the connection's
    /// caller is.
    Authenticate(Option<Token>),
    /// Asks one node which of its connections use these sessions, of which there may be
    /// [`MAX_SESSIONS_PER_LOOKUP`](super::MAX_SESSIONS_PER_LOOKUP). Leaves out those that
    /// [`Query::Sessions`] would not list.
    SessionClients(Box<[SessionId]>),
}

impl Op {
    /// The session to which this request belongs.
    pub(crate) fn session(&self) -> Option<SessionId> {
        match self {
            Self::Write(command) => match command.split_caller().1 {
                Command::Sequenced(seq, _) => Some(seq.attachment.session),
                _ => None,
            },
            Self::Read { query, .. } => query.session(),
            _ => None,
        }
    }
}

impl Operation for Op {
    fn is_write(&self) -> bool {
        match self {
            // Sequenced commands and session commands can safely be sent twice. A sequenced command
            // takes effect only once. If a repeated session command opens a second session, the
            // unused session expires.
            Self::Write(command) => {
                !matches!(command.split_caller().1, Command::Sequenced(..) | Command::Session(_))
            }
            Self::Operator(request) => matches!(**request, OperatorRequest::Execute(_)),
            Self::ZooKeeper(request) => matches!(request, ZkRequest::Write(_)),
            Self::Read { .. } | Self::Status | Self::Authenticate(_) | Self::SessionClients(_) => {
                false
            }
        }
    }

    fn has_effect(&self) -> bool {
        matches!(self, Self::Write(_)) || self.is_write()
    }

    fn is_bound_to_ensemble(&self) -> bool {
        match self {
            Self::Write(Command::Session(command)) => {
                !matches!(command, SessionCommand::Open { .. })
            }
            Self::Write(Command::Txn(txn)) => txn.has_revision_check(),
            Self::Write(command) => matches!(command, Command::Sequenced(..)),
            Self::Read { query, .. } => {
                matches!(query, Query::Session(_) | Query::SessionKeys { .. })
            }
            Self::ZooKeeper(_) | Self::SessionClients(_) => true,
            Self::Status | Self::Operator(_) | Self::Authenticate(_) => false,
        }
    }

    fn is_about_node(&self) -> bool {
        matches!(
            self,
            Self::Status | Self::Operator(_) | Self::Authenticate(_) | Self::SessionClients(_)
        )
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
