//! Reasons why a command fails.

use super::stat::Stat;
use core::fmt;

/// Reason why a command failed. A failed command has no effect, unless the reason is
/// [`CommandError::PartiallyDeleted`].
///
/// A failure is a regular result of a logged command, and is the same on all replicas. Stored
/// results contain the numbers of the errors, so a number must never be reused.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
#[non_exhaustive]
pub enum CommandError {
    /// The key to create exists already.
    Exists = 1,
    /// The key to delete does not exist.
    NotFound = 2,
    /// The key to delete has children, and the command is not recursive.
    HasChildren = 3,
    /// The root cannot be deleted.
    RootNotDeletable = 4,
    /// `/zookeeper` and all keys below it are reserved.
    Reserved = 5,
    /// The command would delete too many keys, or the session has too many ephemeral keys.
    TooManyKeys = 6,
    /// Only a part of the subtree was deleted. The client must repeat the command.
    PartiallyDeleted = 7,
    /// A [`Step::Check`](super::Step::Check) failed because its condition does not hold, or
    /// a [`DeleteExpired`](super::Command::DeleteExpired) failed because the key has not expired or
    /// was created again.
    CheckFailed = 8,
    /// The parent of a new key does not exist, and was not created. Either the transaction requires
    /// an existing parent, or too many parents are missing.
    NoParent = 9,
    /// The transaction would change too many keys, or its result would be too large.
    TooLarge = 10,
    /// An ephemeral key cannot have children.
    EphemeralParent = 11,
    /// Only a session can create an ephemeral key.
    NoSession = 12,
    /// The path of a new key would be too long with the generated number at its end.
    PathTooLong = 13,
    /// The caller's roles lack a permission, or the ACL of a key does not give it to `world:anyone`.
    PermissionDenied = 15,
    /// A reason that this release does not recognize. This release itself never returns it.
    Other = 0,
}

impl CommandError {
    const ALL: [Self; 14] = [
        Self::Exists,
        Self::NotFound,
        Self::HasChildren,
        Self::RootNotDeletable,
        Self::Reserved,
        Self::TooManyKeys,
        Self::PartiallyDeleted,
        Self::CheckFailed,
        Self::NoParent,
        Self::TooLarge,
        Self::EphemeralParent,
        Self::NoSession,
        Self::PathTooLong,
        Self::PermissionDenied,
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
            Self::RootNotDeletable => "the root cannot be deleted",
            Self::Reserved => "keys at and below /zookeeper are reserved",
            Self::TooManyKeys => {
                "there are more keys below it, or keys of this session, than can be deleted at once"
            }
            Self::PartiallyDeleted => "some of the keys below it are deleted, and some are left",
            Self::CheckFailed => "the key is not what it was expected to be",
            Self::NoParent => "the key above it does not exist",
            Self::TooLarge => "the transaction, or its result, is too large",
            Self::EphemeralParent => {
                "the key above it ends with a session, and can have no children"
            }
            Self::NoSession => "only a session can create a key that ends with it",
            Self::PathTooLong => "the key would be too long with its number",
            Self::PermissionDenied => {
                "a role or an ACL forbids this: check the roles with `zabkeeper access explain`"
            }
            Self::Other => "for a reason that only a newer release of this program knows",
        })
    }
}

impl core::error::Error for CommandError {}

/// Result of a command on one key: the key's new stat, or its last stat if the command deleted it.
/// For a failure, the reason.
pub type WriteResult = Result<Stat, CommandError>;
