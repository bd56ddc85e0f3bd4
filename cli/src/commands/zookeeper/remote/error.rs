//! The reasons why a connection fails, with their remedies and exit codes.

use crate::exit::{Failure, INCOMPATIBLE, NOT_EXECUTED};
use std::fmt;
use std::io::{self, ErrorKind};
use zabkeeper_zookeeper::client::SaslClientError;
use zabkeeper_zookeeper::jute::MalformedRecord;

#[derive(Debug)]
pub(super) enum RemoteError {
    Io(io::Error),
    Timeout,
    ClosedInHandshake,
    Closed,
    Tls(rustls::Error),
    /// The server does not follow ZooKeeper's protocol.
    Malformed,
    OversizedReply {
        bytes: usize,
        max_bytes: usize,
    },
    /// The text names the cause and the remedy.
    Authentication(String),
    /// The server has answered `sync` with this error code.
    SyncRefused(i32),
}

impl RemoteError {
    pub(super) const fn exit_code(&self) -> u8 {
        match self {
            Self::Io(_)
            | Self::Timeout
            | Self::ClosedInHandshake
            | Self::Closed
            | Self::SyncRefused(_) => NOT_EXECUTED,
            Self::Tls(_)
            | Self::Malformed
            | Self::OversizedReply { .. }
            | Self::Authentication(_) => INCOMPATIBLE,
        }
    }

    pub(super) fn to_failure(&self, address: &str) -> Failure {
        Failure::new(self.exit_code(), format_args!("{address}: {self}"))
    }
}

impl fmt::Display for RemoteError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io(error) => write!(f, "{error}; check the address, and that the server runs"),
            Self::Timeout => {
                f.write_str("it did not answer in time; check the server, or raise --timeout")
            }
            Self::ClosedInHandshake => f.write_str(
                "it closed the connection without opening a session; check that this is a \
                 ZooKeeper port, that the server has a leader, and whether it needs TLS \
                 (--tls-ca) and a client certificate (--tls-cert)",
            ),
            Self::Closed => f.write_str(
                "it closed the connection; see its log, and try again. If this command was \
                 paused, for example by a pager, write its output to a file",
            ),
            Self::Tls(error) => write!(
                f,
                "TLS has failed: {error}; check that the port uses TLS, and check --tls-ca, \
                 --tls-server-name and --tls-cert"
            ),
            Self::Malformed => f.write_str(
                "its reply does not follow ZooKeeper's protocol; check that this is a ZooKeeper \
                 port, and whether it needs TLS (--tls-ca)",
            ),
            Self::OversizedReply { bytes, max_bytes } => write!(
                f,
                "its reply has {bytes} bytes, but the limit is {max_bytes}; shrink or delete the \
                 node"
            ),
            Self::Authentication(text) => f.write_str(text),
            Self::SyncRefused(code) => write!(
                f,
                "it refused sync with error {code}; check that it has a leader, and whether it \
                 requires credentials (--sasl-file or --digest-file)"
            ),
        }
    }
}

impl From<io::Error> for RemoteError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => Self::Timeout,
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                Self::Closed
            }
            _ => error.downcast().map_or_else(Self::Io, Self::Tls),
        }
    }
}

impl From<MalformedRecord> for RemoteError {
    fn from(_: MalformedRecord) -> Self {
        Self::Malformed
    }
}

impl From<SaslClientError> for RemoteError {
    fn from(error: SaslClientError) -> Self {
        Self::Authentication(error.to_string())
    }
}
