//! The replies and events for ZooKeeper's clients.

use super::acl::Acl;
use super::error::ZkError;
use super::names::NameList;
use super::watch::{ZkEvent, ZkWatch};
use crate::api::path::Path;
use crate::api::session::Secret;
use alloc::vec::Vec;
use zabkeeper_core::types::{Payload, SessionId};

/// The metadata of a node, with ZooKeeper's fields.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[allow(missing_docs, reason = "ZooKeeper defines the fields")]
pub struct ZkStat {
    pub czxid: i64,
    pub mzxid: i64,
    pub ctime: i64,
    pub mtime: i64,
    pub version: i32,
    pub cversion: i32,
    pub aversion: i32,
    pub ephemeral_owner: i64,
    pub data_length: i32,
    pub num_children: i32,
    pub pzxid: i64,
}

/// The result of a successful [`ZkOp`](crate::api::ZkOp).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ZkOpResult {
    /// The path of the new node, including any sequence number, and its Stat.
    Created(Path, ZkStat),
    /// The Stat after setData or setACL.
    Updated(ZkStat),
    /// The result of a delete or check.
    Done,
}

/// The operation that made a write fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct ZkOpFailure {
    pub index: u32,
    pub error: ZkError,
}

/// A reply or event. The zxid of a reply is the revision of its
/// [`RequestResult`](crate::api::RequestResult).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ZkResponse {
    /// Success, without a result.
    Empty,
    /// The request has failed as a whole.
    Error(ZkError),
    /// The reply would exceed the limit of its query. The client gets [`ZkError::Marshalling`].
    TooLarge,
    /// The handshake has opened or resumed a session.
    Connected {
        /// The id of the session.
        session: SessionId,
        /// The session's password, if that is not the one in the request.
        password: Option<Secret>,
    },
    /// One result for each operation of a write, or the first failure.
    Written(Result<Vec<ZkOpResult>, ZkOpFailure>),
    /// The Stat of an existing node.
    Stat(ZkStat),
    /// A node's data, which is `None` if it is null.
    Data(Option<Payload>, ZkStat),
    /// The names of a node's children, and the node's Stat.
    Children(NameList, ZkStat),
    /// A node's ACL. Digests are masked unless the client has the permission ADMIN.
    Acl(Acl, ZkStat),
    /// A number of nodes.
    Count(u64),
    /// Paths, each with its leading `/`.
    Paths(NameList),
    /// For each read of a multiRead: `Data`, `Children` or `Error`.
    Multi(Vec<Self>),
    /// The store's response to setWatches. The service consumes it.
    WatchesRestored {
        /// Events for the changes that the client has missed, and may see.
        missed: Vec<ZkEvent>,
        /// The watches to set.
        watches: Vec<ZkWatch>,
    },
    /// The notification of a watch. It is not the reply to any request.
    Event(ZkEvent),
    /// The reply to a four-letter word.
    Text(Payload),
    /// The handshake has opened a read-only connection, which has no session.
    ConnectedReadOnly,
}

impl ZkResponse {
    /// Approximate memory of the contents in bytes. Each operation or entry counts as
    /// `element_bytes` bytes plus its text or data.
    pub(crate) fn memory_bytes(&self, element_bytes: usize) -> usize {
        match self {
            Self::Written(Ok(results)) => {
                let path_bytes = |result: &ZkOpResult| match result {
                    ZkOpResult::Created(path, _) => path.as_str().len(),
                    ZkOpResult::Updated(_) | ZkOpResult::Done => 0,
                };
                results.iter().map(|result| element_bytes + path_bytes(result)).sum()
            }
            Self::Data(Some(data), _) | Self::Text(data) => data.len(),
            Self::Children(names, _) | Self::Paths(names) => names.encoded_bytes(),
            Self::Acl(acl, _) => {
                let entries = acl.entries().unwrap_or_default();
                entries.iter().map(|entry| element_bytes + entry.id.id.len()).sum()
            }
            Self::Multi(responses) => {
                responses.iter().map(|it| element_bytes + it.memory_bytes(element_bytes)).sum()
            }
            _ => 0,
        }
    }
}
