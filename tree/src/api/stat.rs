//! Metadata of keys.

use super::path::Path;
use zabkeeper_core::types::{Payload, Revision, SessionId, WallTime};

/// Condition under which a key is deleted automatically.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum Owner {
    /// The key exists until a command deletes it.
    #[default]
    None,
    /// The key is ephemeral: it is deleted when this session ends. It cannot have children.
    Session(SessionId),
    /// The key is a container: it is deleted once its last child is deleted. If it never has a
    /// child, it is deleted after five minutes. The container of a ZooKeeper client is deleted a
    /// minute after its last child, and is kept if it never has one.
    Container {
        /// True once the key has had a child.
        used: bool,
    },
    /// The key is deleted once this number of milliseconds has passed since its value was last set.
    /// An expired key is kept as long as it has children.
    TimeToLive(u64),
}

/// Reference to the access list of a key. The lists are stored separately, since thousands of keys
/// may share a list. List 0 permits everything to everyone.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct AclRef {
    /// Id of the access list.
    pub list: u32,
    /// Number of times that the key's access list was set.
    pub version: u32,
}

/// Metadata of a key.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Stat {
    /// Revision at which the key was created.
    pub created: Revision,
    /// Revision at which the value was last set.
    pub modified: Revision,
    /// Time at which the key was created, by the leader's wall clock.
    pub created_at: WallTime,
    /// Time at which the value was last set, by the leader's wall clock.
    pub modified_at: WallTime,
    /// Number of times that the value was set since the key was created. 0 for a new key.
    pub version: u64,
    /// Number of additions and deletions of children. If
    /// [`Step::AddSequential`](super::Step::AddSequential) skips numbers when it generates a
    /// name, each skipped number counts as one addition and one deletion.
    pub children_version: u64,
    /// Revision of the last addition or deletion of a child. [`Revision::ZERO`] if there was none.
    pub children_changed: Revision,
    /// Current number of children. The number of children ever added is half the sum of `children`
    /// and `children_version`.
    pub children: u64,
    /// Condition under which the key is deleted automatically.
    pub owner: Owner,
    /// Access list of the key. By default, everything is permitted to everyone.
    pub access: AclRef,
    /// True if the key has no value. Some clients distinguish a missing value from an empty one.
    pub null: bool,
}

/// A key that a query or transaction has read.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct KeyValue {
    pub path: Path,
    /// The value, if it was requested.
    pub value: Option<Payload>,
    pub stat: Stat,
}

impl KeyValue {
    /// True for a listed key that an ACL forbids the caller to read. Only its path is known: it has
    /// no value, and its stat is empty.
    pub fn is_protected(&self) -> bool {
        self.value.is_none() && self.stat == Stat::default()
    }
}
