//! The keys of [`Command::Undelete`](super::Command::Undelete).

use super::path::Path;
use super::zookeeper::acl::Acl;
use zabkeeper_core::types::{Payload, Revision, Version};

/// First feature level at which keys can be undeleted.
pub const UNDELETE_FEATURE_LEVEL: Version = Version::new(5);

/// Maximum number of keys in one command.
pub const MAX_KEYS_PER_UNDELETE: usize = 1_000;

/// A key as it was in an earlier state.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct UndeleteKey {
    /// Its path.
    pub path: Path,
    /// The key's sequence counter rises to at least this number. It does so even after a conflict,
    /// because the key's children still return, and their names must not be generated again.
    pub next_sequence: u64,
    /// What happens to the value and the ACL.
    pub action: UndeleteAction,
}

/// What happens to the value and the ACL of a key. `None` stands for null data.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub enum UndeleteAction {
    /// Creates the key, if it is absent and its parent exists.
    Create {
        data: Option<Payload>,
        acl: Acl,
        version: u64,
        acl_version: u32,
        lifetime: UndeleteLifetime,
    },
    /// Sets the value and the ACL where they differ, if the later of their last changes was at the
    /// revision `expected`.
    Overwrite { data: Option<Payload>, acl: Acl, expected: Revision },
    /// Leaves both as they are.
    Keep,
}

/// The condition under which an undeleted key is deleted automatically.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum UndeleteLifetime {
    /// Never.
    Persistent,
    /// Like a new container of a native client.
    Container,
    /// Like a new container of a ZooKeeper client.
    ZooKeeperContainer,
    /// When it has no children, and was not set for this number of milliseconds.
    TimeToLive(u64),
}

impl UndeleteKey {
    pub(crate) fn data_bytes(&self) -> usize {
        match &self.action {
            UndeleteAction::Create { data, .. } | UndeleteAction::Overwrite { data, .. } => {
                data.as_ref().map_or(0, |data| data.len())
            }
            UndeleteAction::Keep => 0,
        }
    }
}
