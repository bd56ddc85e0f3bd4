//! The errors of operators' requests.

use std::fmt;
use zabkeeper_client::ClientError;
use zabkeeper_client::parts::StatusError;

/// The reason why an operator's request failed.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum AdminError {
    /// No leader answered in time. The text says what the nodes answered.
    NoLeader(String),
    /// The request changed nothing, for example because the leader refused it. The text gives the
    /// reason.
    Refused(String),
    /// The request was sent, but not answered in time. It may have been executed.
    Unknown(String),
    /// The request changed nothing, because the client's user lacks the permission. The text gives
    /// the remedy.
    PermissionDenied(String),
    /// The request changed nothing, because the TLS settings or credentials of the client do not
    /// fit those of the nodes. The text gives the cause and the remedy.
    Unauthenticated(String),
    /// The request changed nothing, because the leader or all nodes are out of reach. Unlike with
    /// [`Self::NoLeader`], no node has said that there is no leader. The text gives the remedy.
    Unreachable(String),
}

impl AdminError {
    /// `None` unless the node at `address` has refused the client, so that a retry cannot help.
    pub(super) fn from_status_error(address: &str, error: &StatusError) -> Option<Self> {
        let StatusError::Client(cause) = error else { return None };
        match cause {
            ClientError::PermissionDenied => Some(Self::PermissionDenied(
                "permission denied: only an admin can change members, the leader or the feature \
                 level, and only a user can see them; `zabkeeper access` shows who you are"
                    .to_owned(),
            )),
            ClientError::AuthenticationRequired
            | ClientError::TlsRequired
            | ClientError::Tls(_) => Some(Self::Unauthenticated(format!("{address}: {error}"))),
            _ => None,
        }
    }
}

impl fmt::Display for AdminError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoLeader(reason) => write!(f, "no leader answered: {reason}"),
            Self::Refused(reason)
            | Self::PermissionDenied(reason)
            | Self::Unreachable(reason)
            | Self::Unauthenticated(reason) => write!(f, "{reason}"),
            Self::Unknown(reason) => {
                write!(f, "no answer to the request, which may have been executed: {reason}")
            }
        }
    }
}

impl std::error::Error for AdminError {}
