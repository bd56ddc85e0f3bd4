//! The reads of ZooKeeper's clients.

use super::acl::ZkIds;
use super::error::ZkError;
use super::watch::ZkWatch;
use crate::api::path::Path;
use crate::api::session::Attachment;
use alloc::string::String;
use alloc::vec::Vec;
use zabkeeper_core::types::{Revision, SessionId};

/// A read that keeps its place among the writes of its connection, and counts as a keepalive.
///
/// If the session has ended or moved, the response is an error in
/// [`Response::Session`](crate::api::Response::Session).
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ZkQuery {
    /// The connection's session. `None` if the connection is read-only.
    pub attachment: Option<Attachment>,
    /// Sequence number of the session's last write before this read.
    pub after_sequence: u64,
    /// The ids whose permissions apply.
    pub ids: ZkIds,
    /// A larger list is replaced by [`ZkResponse::TooLarge`](crate::api::ZkResponse::TooLarge).
    pub max_reply_bytes: usize,
    /// What to read.
    pub read: ZkRead,
}

impl ZkQuery {
    pub(crate) fn session(&self) -> Option<SessionId> {
        self.attachment.map(|attachment| attachment.session)
    }
}

/// A read. Each variant names its successful [`ZkResponse`](crate::api::ZkResponse).
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum ZkRead {
    /// Only checks the session: `Empty`. Pings, and the requests that a codec answers itself, are
    /// such reads.
    Nothing,
    /// `Stat`.
    Exists(Path),
    /// `Data`.
    GetData(Path),
    /// `Children`.
    GetChildren(Path),
    /// `Acl`.
    GetAcl(Path),
    /// The number of descendants: `Count`.
    GetAllChildrenNumber(Path),
    /// The session's ephemeral nodes whose paths, with their leading `/`, begin with this text:
    /// `Paths`.
    GetEphemerals(String),
    /// A multiRead of `GetData`, `GetChildren` and `Fail`: `Multi`.
    Multi(Vec<Self>),
    /// Finds out which of a reconnected client's watches have missed a change: `WatchesRestored`.
    SetWatches {
        /// The last zxid that the client has seen.
        since: Revision,
        /// The watches, in the order of the request.
        watches: Vec<ZkWatch>,
    },
    /// A read that fails in every state: `Error`.
    Fail(ZkError),
}
