//! Metadata of keys, and reasons why a command fails.

use super::path::Path;
use crate::types::{Payload, Revision, SessionId, WallTime};
use core::fmt;

/// Condition under which a key is deleted automatically.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum Owner {
    /// The key exists until a command deletes it.
    #[default]
    None,
    /// The key is ephemeral: it is deleted when this session ends. It cannot have children.
    Session(SessionId),
    /// The key is a container: it is deleted once its last child is deleted. If it never has a
    /// child, it is deleted after five minutes.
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
    /// Number of additions and deletions of children. If [`Step::Next`](super::Step::Next) skips
    /// numbers when it generates a name, each skipped number counts as one addition and one
    /// deletion.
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

/// Reason why a command failed. A failed command has no effect, unless the reason is
/// [`CommandError::Unfinished`].
///
/// A failure is a regular result of a logged command, and is the same on all replicas. Stored
/// results contain the numbers of the errors, so a number must never be reused.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub enum CommandError {
    /// The key to create exists already.
    Exists = 1,
    /// The key to delete does not exist.
    NotFound = 2,
    /// The key to delete has children, and the command is not recursive.
    HasChildren = 3,
    /// The root cannot be deleted.
    Root = 4,
    /// `/zookeeper` and all keys below it are reserved.
    Reserved = 5,
    /// The command would delete too many keys, or the session has too many ephemeral keys.
    TooMany = 6,
    /// Only a part of the subtree was deleted. The client must repeat the command.
    Unfinished = 7,
    /// A [`Step::Check`](super::Step::Check) failed because its condition does not hold, or a
    /// [`Reap`](super::Command::Reap) failed because the key has not expired or was created again.
    Unmet = 8,
    /// The parent of a new key does not exist, and was not created. Either the transaction requires
    /// an existing parent, or too many parents are missing.
    NoParent = 9,
    /// The transaction would change too many keys, or its result would be too large.
    TooLarge = 10,
    /// An ephemeral key cannot have children.
    Ephemeral = 11,
    /// Only a session can create an ephemeral key.
    NoSession = 12,
    /// The path of a new key would be too long with the generated number at its end.
    TooLong = 13,
    /// A reason that this release does not recognize. This release itself never returns it.
    Other = 0,
}

impl CommandError {
    const ALL: [Self; 13] = [
        Self::Exists,
        Self::NotFound,
        Self::HasChildren,
        Self::Root,
        Self::Reserved,
        Self::TooMany,
        Self::Unfinished,
        Self::Unmet,
        Self::NoParent,
        Self::TooLarge,
        Self::Ephemeral,
        Self::NoSession,
        Self::TooLong,
    ];

    /// The number that represents the error in stored results.
    pub(crate) const fn code(self) -> u8 {
        self as u8
    }

    pub(crate) fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|error| error.code() == code)
    }
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Exists => "the key exists already",
            Self::NotFound => "the key does not exist",
            Self::HasChildren => "the key has children",
            Self::Root => "the root cannot be deleted",
            Self::Reserved => "keys at and below /zookeeper are reserved",
            Self::TooMany => {
                "there are more keys below it, or keys of this session, than can be deleted at once"
            }
            Self::Unfinished => "some of the keys below it are deleted, and some are left",
            Self::Unmet => "the key is not what it was expected to be",
            Self::NoParent => "the key above it does not exist",
            Self::TooLarge => "the transaction, or its result, is too large",
            Self::Ephemeral => "the key above it ends with a session, and can have no children",
            Self::NoSession => "only a session can create a key that ends with it",
            Self::TooLong => "the key would be too long with its number",
            Self::Other => "for a reason that only a newer release of this program knows",
        })
    }
}

impl core::error::Error for CommandError {}

/// Result of a command on one key: the key's new stat, or its last stat if the command deleted it.
/// For a failure, the reason.
pub type WriteResult = Result<Stat, CommandError>;
