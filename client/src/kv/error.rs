//! The errors of the simple interface.

use crate::error::ClientError;
#[cfg(feature = "tls")]
use crate::net::tls::file_error::TlsFileError;
use std::fmt;
use zabkeeper_core::types::RefuseReason;
use zabkeeper_tree::api::{CommandError, PathError, RejectReason};

/// The reason why a request failed. Only [`Error::Unknown`] and [`Error::AclRemoved`] mean that the
/// request may have been executed.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Error {
    /// The key exists already.
    Exists,
    /// The key does not exist.
    NotFound,
    /// The key has children, so it cannot be deleted without them.
    HasChildren,
    /// The key was changed or deleted after it was read, or another condition does not hold.
    Changed,
    /// The request is invalid, for example because its value is too large, or the endpoints belong
    /// to different ensembles. Another attempt would also fail.
    Invalid(String),
    /// The nodes did not accept the request within the time limit. Another attempt may succeed.
    Unavailable(String),
    /// The request was sent, but not answered. It may have been executed, or may still be executed
    /// later.
    Unknown,
    /// The roles of the client's user, or the ACL of the key, do not permit the request.
    PermissionDenied,
    /// The client and the nodes do not accept each other's certificates, token or TLS settings.
    /// Contains the cause and the remedy.
    Authentication(String),
    /// A write with a time to live **was executed**, and has removed the ACL that a ZooKeeper
    /// client set at the same moment.
    AclRemoved,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exists => CommandError::Exists.fmt(f),
            Self::NotFound => CommandError::NotFound.fmt(f),
            Self::HasChildren => CommandError::HasChildren.fmt(f),
            Self::Changed => f.write_str("the key has changed"),
            Self::Invalid(reason) | Self::Unavailable(reason) | Self::Authentication(reason) => {
                f.write_str(reason)
            }
            Self::Unknown => ClientError::Unknown.fmt(f),
            Self::AclRemoved => ClientError::AclRemoved.fmt(f),
            Self::PermissionDenied => ClientError::PermissionDenied.fmt(f),
        }
    }
}

impl std::error::Error for Error {}

impl From<CommandError> for Error {
    fn from(error: CommandError) -> Self {
        match error {
            CommandError::Exists => Self::Exists,
            CommandError::NotFound => Self::NotFound,
            CommandError::HasChildren => Self::HasChildren,
            CommandError::CheckFailed => Self::Changed,
            CommandError::PermissionDenied => Self::PermissionDenied,
            other => Self::Invalid(other.to_string()),
        }
    }
}

impl From<RejectReason> for Error {
    fn from(reason: RejectReason) -> Self {
        CommandError::from(reason).into()
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Rejected(reason) => reason.into(),
            ClientError::Unknown => Self::Unknown,
            ClientError::AclRemoved => Self::AclRemoved,
            ClientError::PermissionDenied => Self::PermissionDenied,
            ClientError::AuthenticationRequired
            | ClientError::TlsRequired
            | ClientError::Tls(_) => Self::Authentication(error.to_string()),
            ClientError::EnsembleReplaced => Self::Changed,
            ClientError::Session(_) | ClientError::Unreachable(_) | ClientError::Timeout(..) => {
                Self::Unavailable(error.to_string())
            }
            ClientError::Refused(reason) => match reason {
                RefuseReason::TooLarge | RefuseReason::Unsupported => {
                    Self::Invalid(error.to_string())
                }
                _ => Self::Unavailable(error.to_string()),
            },
            ClientError::Options(_)
            | ClientError::TooLarge { .. }
            | ClientError::Invalid(_)
            | ClientError::Access(_)
            | ClientError::HasAcl
            | ClientError::MixedEnsembles(_) => Self::Invalid(error.to_string()),
        }
    }
}

#[cfg(feature = "tls")]
impl From<TlsFileError> for Error {
    fn from(error: TlsFileError) -> Self {
        Self::Invalid(error.to_string())
    }
}

impl From<PathError> for Error {
    fn from(error: PathError) -> Self {
        Self::Invalid(error.to_string())
    }
}
