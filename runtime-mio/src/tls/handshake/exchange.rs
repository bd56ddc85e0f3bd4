//! Moves the bytes of one handshake between its socket and rustls.

use mio::net::TcpStream;
use std::io::{self, ErrorKind, Read};
use std::net::Shutdown;
use zabkeeper_client::parts::NoSigpipe;

/// Enough for a chain of several large certificates. It bounds the memory of a handshake.
const MAX_RECEIVED_BYTES: usize = 64 << 10;

/// A handshake in progress.
#[derive(Debug)]
pub struct PendingHandshake {
    /// The state of the protocol.
    pub connection: rustls::Connection,
    /// Number of bytes read from the socket so far.
    pub received_bytes: usize,
}

/// The reason why a handshake has failed.
#[derive(Debug)]
pub enum ExchangeError {
    /// One side has refused the other, or has broken the protocol.
    Tls(rustls::Error),
    /// The socket has failed, or the handshake is too long.
    Socket(io::Error),
}

impl PendingHandshake {
    /// Begins a handshake.
    pub const fn new(connection: rustls::Connection) -> Self {
        Self { connection, received_bytes: 0 }
    }

    /// Returns true if the handshake is complete, and false if it waits for the socket.
    pub fn advance(&mut self, stream: &mut TcpStream) -> Result<bool, ExchangeError> {
        loop {
            let result = if self.connection.wants_write() {
                self.connection.write_tls(&mut NoSigpipe(&*stream)).map(drop)
            } else if self.connection.is_handshaking() {
                self.read(stream)
            } else {
                return Ok(true);
            };
            match result {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(ExchangeError::Socket(error)),
            }
            if let Err(error) = self.connection.process_new_packets() {
                // The alert is lost if the socket does not take it now.
                let _ = self.connection.write_tls(&mut NoSigpipe(&*stream));
                let _ = stream.shutdown(Shutdown::Write);
                return Err(ExchangeError::Tls(error));
            }
        }
    }

    fn read(&mut self, stream: &mut TcpStream) -> io::Result<()> {
        if self.received_bytes > MAX_RECEIVED_BYTES {
            return Err(io::Error::other(format!("it is longer than {MAX_RECEIVED_BYTES} bytes")));
        }
        match self.connection.read_tls(stream)? {
            0 => Err(io::Error::new(ErrorKind::UnexpectedEof, "the other side has disconnected")),
            count => {
                self.received_bytes += count;
                Ok(())
            }
        }
    }

    /// Drops input after an alert, and returns true if the socket may be closed. Closing it earlier
    /// would reset the connection, and the other side might report that in place of the alert.
    pub(super) fn discard_input(&mut self, stream: &mut TcpStream) -> bool {
        let mut buffer = [0; 4096];
        while self.received_bytes <= MAX_RECEIVED_BYTES {
            match stream.read(&mut buffer) {
                Ok(0) => break,
                Ok(count) => self.received_bytes += count,
                Err(error) => return error.kind() != ErrorKind::WouldBlock,
            }
        }
        true
    }
}
