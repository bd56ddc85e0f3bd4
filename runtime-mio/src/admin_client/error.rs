//! The errors of operators' requests.

use std::fmt;

/// The reason reason an operator's request failed.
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
}

impl fmt::Display for AdminError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoLeader(reason) => write!(f, "no leader answered: {reason}"),
            Self::Refused(reason) => write!(f, "{reason}"),
            Self::Unknown(reason) => {
                write!(f, "no answer to the request, which may have been executed: {reason}")
            }
        }
    }
}

impl std::error::Error for AdminError {}
