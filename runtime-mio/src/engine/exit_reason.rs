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
        Self::Failed(format!("a bug in the node: {}", panic_message(panic)))
    }

    /// For a node that runs a user's code, where the bug may be in either.
    pub(super) fn from_user_panic(panic: &(dyn Any + Send)) -> Self {
        Self::Failed(panic_message(panic).to_owned())
    }

    /// The reason as text for a node that runs from `zoo.cfg`, with the remedies that it has.
    #[doc(hidden)]
    pub fn describe_for_zoo_cfg(&self) -> String {
        match self {
            Self::Halted(reason) => {
                format!("the node halted: {}", describe_halt_for_zoo_cfg(reason))
            }
            reason => reason.to_string(),
        }
    }

    /// True if the node is no longer a member of its ensemble, so that a restart does not help.
    pub const fn is_removed(&self) -> bool {
        matches!(self, Self::Halted(HaltReason::NotMember))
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
            Self::Halted(HaltReason::Unsupported { .. } | HaltReason::UndecodableState { .. }) => {
                exit_code::NEWER_DATA
            }
            Self::Halted(_) => exit_code::HALTED,
        }
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic without a message")
}

/// The core's own texts name keys of the configuration in JSON.
pub(super) fn describe_halt_for_zoo_cfg(reason: &HaltReason) -> String {
    match reason {
        HaltReason::NotMember => {
            "this node is not a member of the ensemble. If the lines server.N \
            have removed it, it joins again when it starts while they list it. If a command has \
            removed it, start it with an empty data directory, and run `zabkeeper member add`"
                .to_owned()
        }
        HaltReason::WrongDisk { .. } | HaltReason::OldDisk => "the ensemble knows this node by \
            another data directory, or by a later state of this one. If a copy of it runs \
            elsewhere, stop one of them. A server that the lines server.N list joins again when it \
            starts"
            .to_owned(),
        HaltReason::TwinOfMember { peer } | HaltReason::ForeignPeer { peer } => format!(
            "the node at {peer} belongs to another ensemble, which has a member at this node's \
             address. If this server belongs to it, give it the lines server.N of that ensemble. \
             Otherwise, remove this address from that ensemble's lines"
        ),
        reason => reason.to_string(),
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
