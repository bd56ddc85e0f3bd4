//! The side of a key exchange that connects. It blocks.

use crate::tls::NodeTls;
use crate::vote_keys::{Side, VoteKey};
use std::fmt;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;
use zabkeeper_client::parts::BlockingConn;
use zabkeeper_client::parts::tls::{TlsFailure, describe_error};
use zabkeeper_core::types::NodeId;
use zabkeeper_proto::authenticated::{decode_key_exchange, encode_key_exchange};
use zabkeeper_proto::frame::Kind;

/// Time limit for the handshake, and again for the reply.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(3);

/// The reason why a key exchange has failed.
#[derive(Debug)]
pub(crate) enum ExchangeError {
    /// The other side has closed the connection in the handshake, like a node without TLS.
    NoTls,
    Tls(rustls::Error),
    Io(io::Error),
    /// The other side does not follow the protocol.
    Unexpected,
    /// This node has read new certificates during the exchange.
    Reloaded,
}

/// An exchange that lacks only this node's confirmation.
pub(super) struct KeyExchange {
    conn: BlockingConn,
    own_message: Vec<u8>,
}

impl KeyExchange {
    /// Connects to a message port, and derives a key for the node that answers there.
    pub(super) fn begin(
        tls: &NodeTls,
        node: NodeId,
        addr: SocketAddr,
    ) -> Result<(Self, VoteKey), ExchangeError> {
        let mut conn = tls.strict_connector().connect(&addr.to_string(), EXCHANGE_TIMEOUT)?;
        let mut own_message = Vec::new();
        encode_key_exchange(node, &mut own_message);
        let owner =
            conn.exchange(&own_message, Kind::Peer, EXCHANGE_TIMEOUT, decode_key_exchange)?;
        let connection = conn.conn().tls().ok_or(ExchangeError::Unexpected)?;
        let key = VoteKey::export(connection, Side::Dialer, node, owner)?;
        Ok((Self { conn, own_message }, key))
    }

    /// Tells the other node that it may use the key.
    pub(super) fn confirm(self) -> Result<(), ExchangeError> {
        Ok(self.conn.send_and_close(&self.own_message)?)
    }
}

impl From<io::Error> for ExchangeError {
    fn from(error: io::Error) -> Self {
        match TlsFailure::of(&error) {
            Some(TlsFailure::ClosedInHandshake) => Self::NoTls,
            Some(TlsFailure::Protocol(error)) => Self::Tls(error.clone()),
            None => Self::Io(error),
        }
    }
}

impl From<rustls::Error> for ExchangeError {
    fn from(error: rustls::Error) -> Self {
        Self::Tls(error)
    }
}

impl fmt::Display for ExchangeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoTls => f.write_str(
                "it closed the connection without a TLS handshake; if it has no Tls settings, add \
                 them, or set this node's Tls.Mode to allow",
            ),
            Self::Tls(error) => f.write_str(&describe_error(error)),
            Self::Io(error) if error.kind() == ErrorKind::UnexpectedEof => {
                f.write_str("it closed the connection; its log may say why")
            }
            Self::Io(error) => write!(f, "{error}; check the address and the firewalls"),
            Self::Unexpected => f.write_str("that is not the message port of a node"),
            Self::Reloaded => f.write_str("this node has just reloaded its certificates"),
        }
    }
}
