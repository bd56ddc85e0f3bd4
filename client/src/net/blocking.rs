//! A connection for threads that wait for a single reply.

use super::conn::{Conn, ReadStatus};
use mio::{Events, Poll};
use std::io::{self, ErrorKind};
use std::time::{Duration, Instant};
use zabkeeper_proto::frame::{self, Frame, Kind};

/// After this many bytes, the received data is examined before more is read.
const READ_BUDGET_BYTES: usize = 64 << 10;

/// A [`Conn`] with a poll of its own.
#[derive(Debug)]
pub struct BlockingConn {
    conn: Conn,
    poll: Poll,
}

impl BlockingConn {
    /// Waits until `conn`, which is registered with `poll`, is connected and has finished its TLS
    /// handshake.
    pub(super) fn establish(conn: Conn, poll: Poll, deadline: Instant) -> io::Result<Self> {
        let mut blocking = Self { conn, poll };
        while blocking.conn.poll_connect()?.is_none() {
            if Instant::now() >= deadline {
                return Err(io::Error::new(ErrorKind::TimedOut, "connection timed out"));
            }
            blocking.wait_for_event(deadline)?;
        }
        blocking.finish_handshake(deadline)?;
        Ok(blocking)
    }

    fn finish_handshake(&mut self, deadline: Instant) -> io::Result<()> {
        if self.conn.is_handshaking() {
            // Without `TCP_NODELAY`, the first request would wait for the acknowledgement of the
            // handshake. The connection works even if this fails.
            let _ = self.conn.set_socket_options();
        }
        while self.conn.is_handshaking() {
            if Instant::now() >= deadline {
                return Err(io::Error::new(ErrorKind::TimedOut, "the TLS handshake timed out"));
            }
            self.conn.write()?;
            let read_status = self.conn.read(READ_BUDGET_BYTES)?;
            if read_status == ReadStatus::Drained && self.conn.is_handshaking() {
                self.wait_for_event(deadline)?;
            }
        }
        Ok(())
    }

    /// The connection, for example to examine its TLS state.
    pub const fn conn(&self) -> &Conn {
        &self.conn
    }

    /// Sends `request`, and passes the first frame of the reply to `decode`.
    pub fn exchange<T>(
        &mut self,
        request: &[u8],
        reply_kind: Kind,
        timeout: Duration,
        decode: impl FnOnce(&Frame<'_>) -> Option<T>,
    ) -> io::Result<T> {
        let deadline = Instant::now() + timeout;
        self.conn.output().extend_from_slice(request);
        loop {
            self.conn.write()?;
            // A reply that has arrived before an error is valid, so examine the data first.
            let read_status = self.conn.read(READ_BUDGET_BYTES);
            let parsed = frame::parse(self.conn.unread(), reply_kind, frame::MAX_REPLY_BODY);
            if let Some(frame) = parsed.map_err(io::Error::other)? {
                let reply_bytes = frame.encoded_len();
                let reply = decode(&frame);
                self.conn.consume(reply_bytes);
                return reply.ok_or_else(|| ErrorKind::InvalidData.into());
            }
            match read_status? {
                ReadStatus::Eof => return Err(ErrorKind::UnexpectedEof.into()),
                _ if Instant::now() >= deadline => return Err(ErrorKind::TimedOut.into()),
                ReadStatus::Drained => self.wait_for_event(deadline)?,
                ReadStatus::MaybeMore => {}
            }
        }
    }

    /// Sends a last, short message. It is lost if the socket does not accept it at once.
    pub fn send_and_close(mut self, message: &[u8]) -> io::Result<()> {
        self.conn.output().extend_from_slice(message);
        self.conn.write()
    }

    fn wait_for_event(&mut self, deadline: Instant) -> io::Result<()> {
        let mut events = Events::with_capacity(2);
        let timeout = deadline.saturating_duration_since(Instant::now());
        match self.poll.poll(&mut events, Some(timeout)) {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            result => result?,
        }
        for event in &events {
            self.conn.on_event(event);
        }
        Ok(())
    }
}
