//! Decoding errors.

use crate::frame_kind::Kind;
use std::fmt;
use zabkeeper_core::types::{Version, VersionRange};
use zabkeeper_tree::api::PathError;

/// The reason why data cannot be decoded.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum DecodeError {
    /// A datagram is too short for its header. Contains the size of the datagram in bytes.
    TooShort(usize),
    /// The data is too long.
    TooLong {
        /// The size of the data in bytes.
        len: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The datagram belongs to another protocol.
    BadMagic,
    /// The data has an unsupported version.
    Version {
        /// The version of the data. For a datagram, this is the newest version that its header
        /// lists.
        got: Version,
        /// The versions that this release supports.
        supported: VersionRange,
    },
    /// The other side has rejected a message because it does not support the message's version.
    /// Contains the versions that the other side supports.
    VersionRejected(VersionRange),
    /// The checksum of a datagram does not match its content.
    Checksum,
    /// The data is not valid protobuf for this message.
    Protobuf(prost::DecodeError),
    /// A required field is missing.
    Missing(&'static str),
    /// An enum has a value that this release does not know.
    #[allow(missing_docs, reason = "the names describe the fields")]
    Unknown { field: &'static str, value: i32 },
    /// A field has an impossible value, or contradicts another field.
    Invalid(&'static str),
    /// The data has fields that only a newer release knows.
    UnknownFields,
    /// A text is not a valid key.
    Path(PathError),
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooShort(len) => write!(f, "a datagram of only {len} bytes"),
            Self::TooLong { len, limit } => {
                write!(f, "{len} bytes, more than the {limit} allowed")
            }
            Self::BadMagic => f.write_str("a datagram of some other protocol"),
            Self::Version { got, supported } => write!(
                f,
                "version {got} of the protocol, but only {supported} is spoken here: another release"
            ),
            Self::VersionRejected(peer_versions) => write!(
                f,
                "the other side speaks version {peer_versions} of the protocol, and this program does not: \
                 use the same release"
            ),
            Self::Checksum => f.write_str("the checksum does not match: damaged on the way"),
            Self::Protobuf(error) => write!(f, "{error}"),
            Self::Missing(field) => write!(f, "{field} is missing"),
            Self::Unknown { field, value } => write!(f, "{field} has the unknown value {value}"),
            Self::Invalid(field) => write!(f, "{field} has a value that it cannot have"),
            Self::UnknownFields => f.write_str("it has fields that only a newer release knows"),
            Self::Path(error) => write!(f, "{error}"),
        }
    }
}

impl std::error::Error for DecodeError {}

impl From<prost::DecodeError> for DecodeError {
    fn from(error: prost::DecodeError) -> Self {
        Self::Protobuf(error)
    }
}

impl From<PathError> for DecodeError {
    fn from(error: PathError) -> Self {
        Self::Path(error)
    }
}

/// The reason why a stream contains no valid frame. The start of the next frame is then unknown, so
/// the connection must be closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum FrameError {
    /// The frame has a different kind than the connection expects. The usual reason is a wrong port
    /// number.
    #[allow(missing_docs, reason = "the names describe the fields")]
    Kind { got: u8, expected: Kind },
    /// The frame is longer than allowed.
    TooLong {
        /// The length of the body in bytes.
        len: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The checksum does not match the content.
    Checksum,
}

impl fmt::Display for FrameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kind { got, expected } => write!(
                f,
                "the other side speaks another protocol (frame kind {got} instead of a \
                 {expected}): is this the right port?"
            ),
            Self::TooLong { len, limit } => {
                write!(f, "a frame of {len} bytes, more than the {limit} allowed")
            }
            Self::Checksum => f.write_str("the checksum of a frame does not match its content"),
        }
    }
}

impl std::error::Error for FrameError {}
