//! The packets of a ZooKeeper connection, as its codec passes them to the service.

use super::acl::ZkIds;
use super::read::ZkRead;
use super::watch::{ZkWatch, ZkWatchFilter};
use super::write::ZkOp;
use crate::api::path::Path;
use crate::api::session::Secret;
use alloc::vec::Vec;
use zabkeeper_core::types::{Revision, SessionId};

/// A packet of a ZooKeeper client. Each gets exactly one [`ZkResponse`](crate::api::ZkResponse), in
/// order, unless the connection is closed first.
///
/// Every request with a session can also get `Error(SessionExpired)`, which is the connection's
/// last reply.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ZkRequest {
    /// The handshake: `Connected`, `ConnectedReadOnly`, or `Error(SessionExpired)` as the last
    /// reply.
    Connect(ZkConnect),
    /// A four-letter word instead of the handshake: `Text`, as the last reply.
    FourLetterWord([u8; 4]),
    /// A write or multi: `Written`.
    Write(Vec<ZkOp>),
    /// A read. For `SetWatches`, the response is `Empty`, and follows the missed events.
    Read {
        /// What to read.
        read: ZkRead,
        /// True if `Exists`, `GetData` or `GetChildren` also sets a watch.
        watch: bool,
    },
    /// Waits until this node has applied everything that is committed: `Empty`.
    Sync,
    /// Replaces the connection's ids for all later requests and events: `Empty`.
    SetIds(ZkIds),
    /// Sets a persistent or recursive watch: `Empty`.
    AddWatch(ZkWatch),
    /// `Empty`, or `Error(NoWatcher)`.
    CheckWatches(Path, ZkWatchFilter),
    /// `Empty`, or `Error(NoWatcher)`.
    RemoveWatches(Path, ZkWatchFilter),
    /// Ends the session: `Empty`, as the last reply.
    CloseSession,
    /// Closes the connection but keeps its session, for example after an unknown opcode: `Empty`,
    /// as the last reply.
    Disconnect,
}

/// The handshake of a ZooKeeper client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ZkConnect {
    /// The last zxid that the client has seen.
    pub last_zxid_seen: Revision,
    /// The session timeout, within the configured range.
    pub timeout_millis: u64,
    /// The session to resume. `None` opens a new one.
    pub session: Option<SessionId>,
    /// The password of the session to resume, or random bytes for a new session.
    pub secret: Secret,
    /// The ids with which the connection begins.
    pub ids: ZkIds,
    /// True if the client accepts a server in read-only mode.
    pub accepts_read_only: bool,
}
