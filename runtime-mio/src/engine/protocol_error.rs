//! Invalid input in the native framing, which both the message port and the request port use.

use crate::metrics::Counter;
use std::fmt;
use zabkeeper_proto::{DecodeError, FrameError};

/// The reason why received bytes are not a valid message.
#[derive(Debug)]
pub enum ProtocolError {
    Frame(FrameError),
    Body(DecodeError),
}

impl ProtocolError {
    /// The counter for this error on a peer's connection.
    pub(crate) const fn peer_counter(&self) -> Counter {
        match self {
            Self::Body(DecodeError::Version { .. } | DecodeError::VersionRejected(_)) => {
                Counter::PeerVersion
            }
            Self::Frame(FrameError::Kind { .. }) => Counter::PeerWrongPort,
            Self::Frame(FrameError::TooLong { .. }) => Counter::PeerTooLong,
            Self::Frame(FrameError::Checksum) => Counter::PeerChecksum,
            Self::Frame(_) | Self::Body(_) => Counter::PeerMalformed,
        }
    }

    /// The counter for this error on a client's connection.
    pub const fn client_counter(&self) -> Counter {
        match self {
            Self::Body(DecodeError::Version { .. } | DecodeError::VersionRejected(_)) => {
                Counter::ClientVersion
            }
            Self::Frame(FrameError::Kind { .. }) => Counter::ClientWrongPort,
            Self::Frame(FrameError::TooLong { .. }) => Counter::ClientTooLong,
            Self::Frame(FrameError::Checksum) => Counter::ClientChecksum,
            Self::Frame(_) | Self::Body(_) => Counter::ClientMalformed,
        }
    }
}

impl From<FrameError> for ProtocolError {
    fn from(error: FrameError) -> Self {
        Self::Frame(error)
    }
}

impl From<DecodeError> for ProtocolError {
    fn from(error: DecodeError) -> Self {
        Self::Body(error)
    }
}

impl fmt::Display for ProtocolError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Frame(error) => write!(f, "{error}"),
            Self::Body(error) => write!(f, "{error}"),
        }
    }
}
