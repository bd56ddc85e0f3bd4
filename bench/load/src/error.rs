//! The error of a load.

use crate::stats::ErrorCounts;
use std::time::Duration;
use std::{fmt, io};

/// The reason why a load ended early.
#[derive(Debug)]
pub enum Error {
    /// The operating system has reported an error while the generator waited for sockets or timers.
    Poll(io::Error),
    /// An answer does not match the driver's protocol. The text describes the problem.
    ProtocolViolation(String),
    /// A server has rejected a request that prepares the load. The text describes the problem.
    SetupRejected(String),
    /// Connections did not open, or sessions did not close, within this time.
    ConnTimeout(Duration),
    /// A stop was requested before the keys and connections were ready.
    Stopped,
    /// No key could be written within this time, because of these errors.
    NoProgress(Duration, ErrorCounts),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Poll(error) => write!(f, "cannot wait for sockets: {error}"),
            Self::ProtocolViolation(reason) => {
                write!(f, "an answer of a node makes no sense: {reason}")
            }
            Self::SetupRejected(reason) => f.write_str(reason),
            Self::ConnTimeout(duration) => {
                write!(f, "a session could not be opened or closed within {duration:?}")
            }
            Self::Stopped => f.write_str("stopped before the measurement began"),
            Self::NoProgress(duration, errors) => {
                write!(f, "no key could be written for {duration:?} ({})", errors.summary())
            }
        }
    }
}

impl std::error::Error for Error {}
