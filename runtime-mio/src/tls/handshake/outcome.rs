//! What the handshake thread returns.

use crate::metrics::Counter;
use crate::net::PortClass;
use crate::tls::port::PortTls;
use crate::tls::trust::chain_expires_at;
use mio::net::TcpStream;
use std::net::SocketAddr;
use zabkeeper_core::types::ConnId;
use zabkeeper_tree::api::VerifiedIdentity;

/// One value for each [`PortClass`].
#[derive(Default)]
pub(super) struct PerPortClass<T> {
    pub(super) nodes: T,
    pub(super) clients: T,
}

impl<T> PerPortClass<T> {
    pub(super) const fn get_mut(&mut self, class: PortClass) -> &mut T {
        match class {
            PortClass::Nodes => &mut self.nodes,
            PortClass::Clients => &mut self.clients,
        }
    }
}

pub(crate) enum Outcome {
    /// An accepted connection that has not begun a handshake. None of its bytes were read.
    Plain(TcpStream, SocketAddr),
    /// The same, on the frontend's port with this index.
    PlainAtFrontend(u8, TcpStream, SocketAddr),
    Accepted(Established),
    Dialed(ConnId, Result<Established, DialError>),
    Failed(Failure),
}

/// A connection whose handshake is complete. Its socket is not registered with any poll.
pub struct Established {
    pub(crate) stream: TcpStream,
    pub(crate) addr: SocketAddr,
    pub(crate) session: Box<TlsSession>,
    pub(super) frontend_port: Option<u8>,
}

impl Established {
    /// The index of the frontend's port that has accepted the connection, if it is one of those.
    pub const fn frontend_port(&self) -> Option<u8> {
        self.frontend_port
    }

    pub fn into_parts(self) -> (TcpStream, SocketAddr, Box<TlsSession>) {
        (self.stream, self.addr, self.session)
    }
}

pub struct TlsSession {
    /// May already contain data that the other side has sent after the handshake.
    pub connection: rustls::Connection,
    pub identity: VerifiedIdentity,
    /// The generation of the credentials with which the identity was verified, or an earlier one.
    pub generation: u64,
    /// The Unix time after which the other side's certificate is invalid.
    pub expires_at: Option<u64>,
    /// The subject of a certificate on a frontend's port, or the reason why it names no client.
    pub subject: Option<Result<String, &'static str>>,
}

impl TlsSession {
    /// Verifies the certificate again, because a resumed session skips that, and because the CA may
    /// have changed during the handshake.
    pub(super) fn verify(
        connection: rustls::Connection,
        tls: &PortTls,
    ) -> Result<Box<Self>, rustls::Error> {
        let generation = tls.generation();
        let chain = connection.peer_certificates().unwrap_or_default();
        let identity = tls.identify(chain)?;
        let expires_at = chain_expires_at(chain);
        let subject = chain.first().and_then(|der| tls.subject(der));
        Ok(Box::new(Self { connection, identity, generation, expires_at, subject }))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DialError {
    /// Nothing listens at the address.
    Refused,
    /// The other side has answered in plain text, or has closed the connection without sending a
    /// byte, as a node without TLS does.
    NoTls,
    Failed,
}

/// A handshake that has failed, to be counted and logged.
pub(crate) struct Failure {
    pub(crate) counter: Counter,
    pub(crate) text: String,
    pub(crate) frontend_port: Option<u8>,
}
