//! The command errors that the client library reports.

use super::error::CommandError;
use core::fmt;

/// A [`CommandError`], as the error types of the client library and of the simulator contain it.
///
/// Programs may match this type exhaustively, so it cannot grow. Command errors that it lacks
/// become [`RejectReason::Other`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub enum RejectReason {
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
    /// [`DeleteExpired`](super::Command::DeleteExpired) failed because the key has not expired or
    /// was created again.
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

impl From<CommandError> for RejectReason {
    fn from(error: CommandError) -> Self {
        match error {
            CommandError::Exists => Self::Exists,
            CommandError::NotFound => Self::NotFound,
            CommandError::HasChildren => Self::HasChildren,
            CommandError::RootNotDeletable => Self::Root,
            CommandError::Reserved => Self::Reserved,
            CommandError::TooManyKeys => Self::TooMany,
            CommandError::PartiallyDeleted => Self::Unfinished,
            CommandError::CheckFailed => Self::Unmet,
            CommandError::NoParent => Self::NoParent,
            CommandError::TooLarge => Self::TooLarge,
            CommandError::EphemeralParent => Self::Ephemeral,
            CommandError::NoSession => Self::NoSession,
            CommandError::PathTooLong => Self::TooLong,
            CommandError::PermissionDenied | CommandError::Other => Self::Other,
        }
    }
}

impl From<RejectReason> for CommandError {
    fn from(reason: RejectReason) -> Self {
        match reason {
            RejectReason::Exists => Self::Exists,
            RejectReason::NotFound => Self::NotFound,
            RejectReason::HasChildren => Self::HasChildren,
            RejectReason::Root => Self::RootNotDeletable,
            RejectReason::Reserved => Self::Reserved,
            RejectReason::TooMany => Self::TooManyKeys,
            RejectReason::Unfinished => Self::PartiallyDeleted,
            RejectReason::Unmet => Self::CheckFailed,
            RejectReason::NoParent => Self::NoParent,
            RejectReason::TooLarge => Self::TooLarge,
            RejectReason::Ephemeral => Self::EphemeralParent,
            RejectReason::NoSession => Self::NoSession,
            RejectReason::TooLong => Self::PathTooLong,
            RejectReason::Other => Self::Other,
        }
    }
}

impl fmt::Display for RejectReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        CommandError::from(*self).fmt(f)
    }
}

impl core::error::Error for RejectReason {}
