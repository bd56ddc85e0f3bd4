//! The commands of ZooKeeper's clients.

use super::acl::{Acl, ZkIds};
use super::error::ZkError;
use crate::api::path::Path;
use crate::api::session::Secret;
use alloc::string::String;
use alloc::vec::Vec;
use zabkeeper_core::types::{ClusterId, Payload, Revision, SessionId, Version};

/// The feature level from which an ensemble accepts a [`ZkCommand`].
pub const ZOOKEEPER_FEATURE_LEVEL: Version = Version::new(4);

/// The feature level from which a [`ZkCommand`] may be larger than a native command.
pub const LARGE_VALUES_FEATURE_LEVEL: Version = Version::new(5);

/// Maximum size of the data in a [`ZkOp`], and so of any stored value, in bytes. Every node applies
/// and serves such values, whatever it accepts from its own clients.
pub const MAX_LARGE_VALUE_BYTES: usize = 16 << 20;

/// The version that matches every version of a node.
pub const ANY_VERSION: i32 = -1;

/// A command of a ZooKeeper client.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
#[non_exhaustive]
pub enum ZkCommand {
    /// Opens a session that stores no results. The response is
    /// [`Response::Session`](crate::api::Response::Session).
    Open { secret: Secret, timeout_millis: u64, cluster: ClusterId },
    /// Attaches a session to a new connection: the last resume wins. Fails if the session belongs
    /// to another cluster, because its data was restored from a backup. Also fails if the session
    /// was imported from files that end before `last_zxid_seen`. The response is
    /// [`Response::Session`](crate::api::Response::Session).
    Resume {
        session: SessionId,
        secret: Secret,
        timeout_millis: u64,
        cluster: ClusterId,
        last_zxid_seen: Revision,
    },
    /// Executes all operations or none, with the permissions of `ids`. Must be sequenced. The
    /// response is [`ZkResponse::Written`](crate::api::ZkResponse::Written).
    Write { ids: ZkIds, ops: Vec<ZkOp> },
    /// Like [`Self::Open`], but the secret is the [`session_password`](crate::api::session_password)
    /// of the new session, so that ZooKeeper can continue it.
    OpenWithDerivedPassword { timeout_millis: u64, cluster: ClusterId },
}

/// A write, or one operation of a multi. Data is `None` if it is null.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
#[non_exhaustive]
pub enum ZkOp {
    /// Creates a node. `name` is the text after the last `/`, without a NUL. It may be invalid,
    /// because ZooKeeper checks the parent first. If `parent` is the root and the name is empty,
    /// the node is the root itself.
    Create {
        parent: Path,
        name: String,
        data: Option<Payload>,
        acl: Acl,
        lifetime: ZkLifetime,
        is_sequential: bool,
    },
    /// Deletes a node. `name` may be invalid, as in [`Self::Create`].
    Delete { parent: Path, name: String, version: i32 },
    /// Sets a node's data.
    SetData { path: Path, data: Option<Payload>, version: i32 },
    /// Sets a node's ACL. `version` is compared with the version of the ACL.
    SetAcl { path: Path, acl: Acl, version: i32 },
    /// Checks a node's version.
    Check { path: Path, version: i32 },
    /// An operation that fails in every state. It keeps its place, because an earlier operation of
    /// the multi may fail first.
    Fail(ZkError),
}

/// The condition under which a new node is deleted automatically.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ZkLifetime {
    /// Never.
    Persistent,
    /// When its session ends.
    Ephemeral,
    /// A minute after its last child was deleted.
    Container,
    /// When it has no children, and was not set for this number of milliseconds.
    TimeToLive(u64),
}
