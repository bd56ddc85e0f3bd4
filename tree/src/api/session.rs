//! Sessions. A session identifies a client across connections. Its state is replicated.

use super::access::name::AccessName;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::net::SocketAddr;
use zabkeeper_core::types::{Micros, NodeId, Revision, SessionId, WallTime};

/// Shortest timeout of a session, in milliseconds. With a shorter timeout, a session could expire
/// before a node notices that it has lost contact with the leader.
pub const MIN_SESSION_MILLIS: u64 = 1_000;

/// Longest timeout of a session, in milliseconds: a day.
pub const MAX_SESSION_MILLIS: u64 = 24 * 60 * 60 * 1000;

/// Maximum number of sessions in one [`Op::SessionClients`](super::Op::SessionClients).
pub const MAX_SESSIONS_PER_LOOKUP: usize = 1_000;

/// A connection that uses a session. Only its node knows it: it is not replicated.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct SessionClient {
    /// The session that the connection has used last.
    pub session: SessionId,
    /// The node to which the client is connected.
    pub node: NodeId,
    /// The client's end of the connection.
    pub address: SocketAddr,
    /// The user whose roles apply.
    pub user: Option<AccessName>,
    /// The logins of a ZooKeeper client, such as `digest:ann`.
    pub logins: Vec<String>,
    /// Time since the connection last used the session. After a client has reconnected, a node may
    /// still have its old connection.
    pub idle: Micros,
}

impl SessionClient {
    /// An anonymous client that has just used its session.
    pub const fn new(session: SessionId, node: NodeId, address: SocketAddr) -> Self {
        Self { session, node, address, user: None, logins: Vec::new(), idle: Micros::new(0) }
    }
}

/// Random bytes that prove ownership of a session. The client generates the secret. It must never
/// be displayed.
#[derive(Clone, Copy)]
pub struct Secret([u8; Self::BYTES]);

impl Secret {
    /// Size of a secret in bytes.
    pub const BYTES: usize = 16;

    /// Creates a secret from random bytes.
    pub const fn new(bytes: [u8; Self::BYTES]) -> Self {
        Self(bytes)
    }

    /// Returns the bytes of the secret, to send or store them.
    pub const fn reveal(&self) -> &[u8; Self::BYTES] {
        &self.0
    }
}

impl PartialEq for Secret {
    /// Compares two secrets in constant time. Otherwise, the duration of the comparison would
    /// reveal to an attacker how many leading bytes of a guess are correct.
    fn eq(&self, other: &Self) -> bool {
        let differences = self.0.iter().zip(other.0).fold(0, |sum, (a, b)| sum | (a ^ b));
        core::hint::black_box(differences) == 0
    }
}

impl Eq for Secret {}

impl core::hash::Hash for Secret {
    fn hash<H: core::hash::Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// A client's right to use a session. It becomes invalid when the session is attached again.
/// Commands with an invalid attachment are refused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Attachment {
    /// Id of the session.
    pub session: SessionId,
    /// Fencing token: the revision at which the session was opened or last attached.
    pub since: Revision,
}

/// Sequence number of a command, by which the ensemble recognizes duplicates.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct SessionSeq {
    /// The session, with its fencing token.
    pub attachment: Attachment,
    /// Number of the command. A session's commands are numbered from 1, and applied in the order of
    /// their numbers.
    pub sequence: u64,
    /// Number of the first command whose result the client has not received. The ensemble deletes
    /// the results of all earlier commands.
    pub first_unacked: u64,
}

/// A command that opens, attaches or ends a session.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum SessionCommand {
    /// Opens a session. The session's id is the revision of this command, unless a session that was
    /// imported from ZooKeeper has this id.
    Open {
        /// Secret that later proves ownership of the session.
        secret: Secret,
        /// Timeout of the session, in milliseconds.
        timeout: u64,
        /// True if the ensemble stores the results of the session's commands. A repeated command
        /// then gets its original result.
        stores_results: bool,
    },
    /// Attaches an existing session to this client. Commands of the previous client that are still
    /// in progress will have no effect.
    Attach {
        /// The session to attach.
        session: SessionId,
        /// The secret with which the session was opened.
        secret: Secret,
        /// New timeout of the session, in milliseconds.
        timeout: u64,
        /// The command fails if the session was attached after this revision. So a delayed copy of
        /// the command cannot take the session away from another client.
        max_attached_at: Revision,
    },
    /// Ends a session and deletes its ephemeral keys. Fails if the session was attached again after
    /// this attachment.
    ///
    /// Clients send this command to close their sessions. The leader proposes it for sessions that
    /// have timed out.
    End(Attachment),
    /// Makes the sender the user of a session, and changes nothing else. A client needs this if it
    /// opened its session before it became a user, and access is then turned on.
    Claim {
        /// The session, with its current fencing token.
        attachment: Attachment,
        /// The secret with which the session was opened.
        secret: Secret,
    },
}

/// Reason why a session refused a request. The request changed nothing.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum SessionError {
    /// The session has ended, and its ephemeral keys are deleted.
    Gone,
    /// Another client has attached the session.
    Moved,
    /// The secret is wrong, or access is `on` and the sender is not the session's user.
    Denied,
    /// An earlier command of the session has not been applied.
    Gap,
    /// The command was applied before, and its result is no longer stored.
    Answered,
    /// The ensemble stores too many results for the session. The client must confirm some of them
    /// first.
    Full,
}

impl fmt::Display for SessionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Gone => "the session has ended",
            Self::Moved => "the session was continued elsewhere",
            Self::Denied => "the secret is not the session's",
            Self::Gap => "a command of the session is missing before this one",
            Self::Answered => "the command was done before, and its answer is forgotten",
            Self::Full => "too many answers of the session wait for its client",
        })
    }
}

impl core::error::Error for SessionError {}

/// Public information about a session.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct SessionInfo {
    /// Current attachment of the session.
    pub attachment: Attachment,
    /// Time at which the session was opened, by the leader's wall clock.
    pub opened_at: WallTime,
    /// Timeout of the session, in milliseconds.
    pub timeout: u64,
    /// Sequence number of the last applied command of the session.
    pub last: u64,
    /// Number of the session's ephemeral keys.
    pub keys: u64,
}
