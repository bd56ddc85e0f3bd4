//! The socket of a connection, in plain text or with TLS.

use crate::driver::ConnError;
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use rustix::net::sockopt::set_socket_linger;
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::time::Duration;
use zabkeeper_client::ClientError;
use zabkeeper_client::parts::{Conn, Connector, DialedConn, ReadStatus, is_misconfiguration};
use zabkeeper_proto::client::{ClientRequest, decode_reply, encode_request};
use zabkeeper_proto::frame;
use zabkeeper_tree::api::{Op, Refusal, RequestResult};

/// Makes a load use TLS, and authenticate like the client library. Only for the native protocol.
#[derive(Clone, Debug)]
pub struct LoadTls {
    /// Provides the certificates and the token.
    pub connector: Connector,
    /// The `host:port` of each address in [`LoadPlan::endpoints`](crate::LoadPlan::endpoints).
    pub endpoint_names: Vec<String>,
}

#[derive(Debug)]
pub(crate) enum Socket {
    Plain(TcpStream),
    Tls(Box<TlsSocket>),
}

#[derive(Debug)]
pub(crate) struct TlsSocket {
    conn: Conn,
    is_connected: bool,
    awaits_token_reply: bool,
}

impl Socket {
    pub(crate) fn dial(addr: SocketAddr, token: Token, registry: &Registry) -> io::Result<Self> {
        let mut stream = TcpStream::connect(addr)?;
        registry.register(&mut stream, token, Interest::READABLE | Interest::WRITABLE)?;
        Ok(Self::Plain(stream))
    }

    pub(crate) fn from_dialed(DialedConn { mut conn, token, .. }: DialedConn) -> Self {
        if token.is_some() {
            let request = ClientRequest { id: 0, timeout_ms: 0, op: Op::Authenticate(token) };
            encode_request(&request, conn.output());
        }
        let awaits_token_reply = token.is_some();
        Self::Tls(Box::new(TlsSocket { conn, is_connected: false, awaits_token_reply }))
    }

    /// Returns true once the socket is connected, encrypted and authenticated.
    pub(crate) fn poll_connect(&mut self) -> Result<bool, ConnError> {
        match self {
            Self::Plain(stream) => Ok(poll_plain_connect(stream)?),
            Self::Tls(socket) => socket.poll_connect(),
        }
    }

    /// Makes dropping the socket reset the connection.
    pub(crate) fn reset_on_drop(&self) -> io::Result<()> {
        match self {
            Self::Plain(stream) => Ok(set_socket_linger(stream, Some(Duration::ZERO))?),
            Self::Tls(socket) => socket.conn.reset_on_drop(),
        }
    }
}

fn poll_plain_connect(stream: &TcpStream) -> io::Result<bool> {
    if let Some(error) = stream.take_error()? {
        return Err(error);
    }
    match stream.peer_addr() {
        Ok(_) => stream.set_nodelay(true).map(|()| true),
        Err(error) if error.kind() == ErrorKind::NotConnected => Ok(false),
        Err(error) => Err(error),
    }
}

impl Read for Socket {
    /// A short read means that no more data is available.
    fn read(&mut self, space: &mut [u8]) -> io::Result<usize> {
        let conn = match self {
            Self::Plain(stream) => return stream.read(space),
            Self::Tls(socket) => &mut socket.conn,
        };
        let status = conn.read(usize::MAX)?;
        let count = conn.unread().read(space)?;
        conn.consume(count);
        if count == 0 && status != ReadStatus::Eof {
            return Err(ErrorKind::WouldBlock.into());
        }
        Ok(count)
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.write(bytes),
            Self::Tls(socket) => socket.conn.output().write(bytes),
        }
    }

    /// Sends as much as the socket accepts. Call it again when the socket becomes writable.
    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(_) => Ok(()),
            Self::Tls(socket) => socket.conn.write(),
        }
    }
}

impl TlsSocket {
    fn poll_connect(&mut self) -> Result<bool, ConnError> {
        if !self.is_connected {
            if self.conn.poll_connect()?.is_none() {
                return Ok(false);
            }
            self.conn.set_socket_options()?;
            self.is_connected = true;
        }
        self.conn.write()?;
        let status = self.conn.read(usize::MAX)?;
        if self.awaits_token_reply {
            self.check_token_reply()?;
        }
        if status == ReadStatus::Eof {
            return Err(ConnError::Closed);
        }
        Ok(!self.conn.is_handshaking() && !self.awaits_token_reply)
    }

    fn check_token_reply(&mut self) -> Result<(), ConnError> {
        let parsed = frame::parse(self.conn.unread(), frame::Kind::Reply, frame::MAX_REPLY_BODY);
        let Some(frame) = parsed.map_err(ConnError::violation)? else { return Ok(()) };
        match decode_reply(&frame).map_err(ConnError::violation)?.result {
            RequestResult::Done { .. } => {}
            RequestResult::Refused(reason) => {
                return Err(denial_error(reason).unwrap_or(ConnError::Closed));
            }
            RequestResult::Unknown => return Err(ConnError::Closed),
            RequestResult::Invalid(reason) => return Err(ConnError::SetupRejected(reason)),
        }
        self.conn.consume(frame.encoded_len());
        self.awaits_token_reply = false;
        Ok(())
    }
}

/// The error that ends the load, if a node refuses the credentials of a connection.
pub(crate) fn denial_error(reason: Refusal) -> Option<ConnError> {
    let error = ClientError::from(reason);
    error.is_denial().then(|| ConnError::SetupRejected(error.to_string()))
}

impl From<io::Error> for ConnError {
    fn from(error: io::Error) -> Self {
        if is_misconfiguration(&error) {
            return Self::SetupRejected(format!("no TLS connection to a node: {error}"));
        }
        Self::Closed
    }
}
