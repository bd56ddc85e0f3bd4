//! A connection for threads that wait for a single reply.

use super::conn::{Conn, ReadStatus};
use super::lookup::{no_address_error, resolve_with_timeout};
use mio::{Events, Poll, Registry, Token};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use zabkeeper_proto::frame::{self, Frame, Kind};

/// After this many bytes, the received data is examined before more is read.
const READ_BUDGET_BYTES: usize = 64 << 10;

/// Starts to open a connection, like [`Conn::dial`].
pub type DialFn = fn(SocketAddr, Token, &Registry) -> io::Result<Conn>;

/// A [`Conn`] with a poll of its own.
#[derive(Debug)]
pub struct BlockingConn {
    conn: Conn,
    poll: Poll,
}

impl BlockingConn {
    /// Connects to the first address of `name` (`host:port`) that accepts. `timeout` applies to the
    /// lookup, and to each address.
    pub fn connect(name: &str, timeout: Duration, dial: DialFn) -> io::Result<Self> {
        let mut last_error = no_address_error();
        for addr in resolve_with_timeout(name, timeout)? {
            match Self::connect_addr(addr, Instant::now() + timeout, dial) {
                Ok(conn) => return Ok(conn),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    pub(crate) fn connect_addr(
        addr: SocketAddr,
        deadline: Instant,
        dial: DialFn,
    ) -> io::Result<Self> {
        let poll = Poll::new()?;
        let conn = dial(addr, Token(0), poll.registry())?;
        let mut blocking = Self { conn, poll };
        while blocking.conn.poll_connect()?.is_none() {
            if Instant::now() >= deadline {
                return Err(io::Error::new(ErrorKind::TimedOut, "connection timed out"));
            }
            blocking.wait_for_event(deadline)?;
        }
        Ok(blocking)
    }

    /// Sends `request`, and passes the first frame of the reply to `decode`.
    pub fn exchange<T>(
        mut self,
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
                return decode(&frame).ok_or_else(|| ErrorKind::InvalidData.into());
            }
            match read_status? {
                ReadStatus::Eof => return Err(ErrorKind::UnexpectedEof.into()),
                _ if Instant::now() >= deadline => return Err(ErrorKind::TimedOut.into()),
                ReadStatus::Drained => self.wait_for_event(deadline)?,
                ReadStatus::MaybeMore => {}
            }
        }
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
