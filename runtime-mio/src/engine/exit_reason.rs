//! The reasons why a node ends, and their exit codes.

use crate::exit_code;
use crate::storage::StorageFailure;
use std::any::Any;
use std::fmt;
use zabkeeper_core::zab::HaltReason;

/// The reason why a node no longer runs.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ExitReason {
    /// A stop was requested.
    Stopped,
    /// The node halted, because the protocol forbids it to continue.
    Halted(HaltReason),
    /// The disk failed, or contains damaged data.
    StorageFailed(StorageFailure),
    /// An unexpected error, such as a bug.
    Failed(String),
}

impl ExitReason {
    pub(super) fn from_panic(panic: &(dyn Any + Send)) -> Self {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message");
        Self::Failed(format!("a bug in the node: {text}"))
    }

    /// The exit code for a process whose node ended for this reason.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Stopped => exit_code::SUCCESS,
            Self::Failed(_) => exit_code::OTHER_FAILURE,
            Self::StorageFailed(StorageFailure::Damaged(_)) => exit_code::DATA_DAMAGED,
            Self::StorageFailed(StorageFailure::Refused(_))
            | Self::Halted(HaltReason::Storage | HaltReason::StateStoreStalled) => {
                exit_code::DISK_FAILED
            }
            Self::Halted(
                HaltReason::WrongDisk { .. }
                | HaltReason::OldDisk
                | HaltReason::TwinOfMember { .. },
            ) => exit_code::WRONG_DISK,
            Self::Halted(HaltReason::ForeignPeer { .. }) => exit_code::DATA_DAMAGED,
            Self::Halted(HaltReason::NotMember) => exit_code::REMOVED,
            Self::Halted(HaltReason::Unsupported { .. }) => exit_code::NEWER_DATA,
            Self::Halted(_) => exit_code::HALTED,
        }
    }
}

impl fmt::Display for ExitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stopped => write!(f, "the node stopped because it was asked to"),
            Self::Halted(reason) => write!(f, "the node halted: {reason}"),
            Self::StorageFailed(failure) => write!(f, "{failure}"),
            Self::Failed(error) => write!(f, "the node failed: {error}"),
        }
    }
}
