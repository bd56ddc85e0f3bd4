//! A non-blocking TCP connection with a receive buffer and a send buffer. The send buffer can grow
//! without limit, so callers must check its size with [`Conn::backlog`].

use mio::event::Event;
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::time::Duration;

// `Conn::read` stops after a short read. mio's poll(2) backend would then never report new data,
// because it first waits for a read that returns `WouldBlock`. So refuse to compile with that
// backend.
#[cfg(any(
    mio_unsupported_force_poll_poll,
    not(any(
        target_os = "android",
        target_os = "dragonfly",
        target_os = "freebsd",
        target_os = "illumos",
        target_os = "linux",
        target_os = "netbsd",
        target_os = "openbsd",
        target_vendor = "apple",
    ))
))]
compile_error!("Zabkeeper needs mio with epoll or kqueue: build it without mio's poll backend");

/// Buffer space for the first read of a connection, in bytes. It doubles whenever a read fills it.
const READ_MIN: usize = 1 << 10;
/// Maximum buffer space for one read, in bytes.
const READ_MAX: usize = 64 << 10;
/// Capacity in bytes above which an empty buffer is freed.
const KEEP: usize = 1 << 20;
/// If a connection is idle for this time, the kernel checks whether the other side still exists: it
/// sends up to `PROBES` probes at intervals of `PROBE`.
const KEEPALIVE: Duration = Duration::from_secs(30);
const PROBE: Duration = Duration::from_secs(10);
const PROBES: u32 = 3;
/// The connection ends if sent data is not acknowledged within this time.
#[cfg(any(target_os = "linux", target_os = "android"))]
const UNACKNOWLEDGED: Duration = Duration::from_secs(60);

/// A non-blocking TCP connection with a receive buffer and a send buffer.
#[derive(Debug)]
pub struct Conn {
    stream: TcpStream,
    peer: SocketAddr,
    input: Input,
    output: Output,
}

/// The result of reading from a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Drained {
    /// All available data was read. An event will report new data.
    Dry,
    /// The limit of this call was reached, or an expected large message is complete. The socket may
    /// have more data.
    More,
    /// The other side has closed its sending direction, and all its data was read.
    Ended,
}

#[derive(Debug)]
struct Input {
    bytes: Vec<u8>,
    /// The unread bytes are at `start..end` in `bytes`.
    start: usize,
    end: usize,
    /// Buffer space to provide for the next read, in bytes.
    offer: usize,
    /// Size in bytes of the next message, if it is known to be large. Zero otherwise.
    expected: usize,
    /// True if reads must continue until the socket reports that it is empty. See
    /// [`Conn::reported`].
    exhaust: bool,
}

#[derive(Debug)]
struct Output {
    bytes: Vec<u8>,
    start: usize,
    /// Number of bytes that the socket has accepted for sending since the connection began.
    taken: u64,
}

impl Conn {
    /// Creates a connection from a connected or connecting socket, and registers it for events with
    /// `token`.
    pub fn new(
        mut stream: TcpStream,
        peer: SocketAddr,
        token: Token,
        registry: &Registry,
    ) -> io::Result<Self> {
        let interest = Interest::READABLE | Interest::WRITABLE;
        #[cfg(any(target_os = "linux", target_os = "android"))]
        let interest = interest | Interest::PRIORITY;
        registry.register(&mut stream, token, interest)?;
        Ok(Self {
            stream,
            peer,
            input: Input {
                bytes: Vec::new(),
                start: 0,
                end: 0,
                offer: READ_MIN,
                expected: 0,
                exhaust: false,
            },
            output: Output { bytes: Vec::new(), start: 0, taken: 0 },
        })
    }

    /// Starts to connect to an address. [`Conn::connected`] returns the result.
    pub fn dial(addr: SocketAddr, token: Token, registry: &Registry) -> io::Result<Self> {
        Self::new(TcpStream::connect(addr)?, addr, token, registry)
    }

    /// Sets the options that only a connected socket accepts.
    pub fn tune(&self) -> io::Result<()> {
        self.stream.set_nodelay(true)?;
        let keepalive = socket2::TcpKeepalive::new()
            .with_time(KEEPALIVE)
            .with_interval(PROBE)
            .with_retries(PROBES);
        let socket = socket2::SockRef::from(&self.stream);
        // The protocol does not use urgent data. If a peer sends some, it is read like any other
        // data.
        socket.set_out_of_band_inline(true)?;
        #[cfg(any(target_os = "linux", target_os = "android"))]
        socket.set_tcp_user_timeout(Some(UNACKNOWLEDGED))?;
        socket.set_tcp_keepalive(&keepalive)
    }

    /// Limits the unsent data in the kernel's send buffer to about `bytes` bytes. This data delays
    /// all later messages, even those with a higher priority.
    #[cfg(any(target_os = "linux", target_os = "android"))]
    pub fn hold_back(&self, bytes: usize) -> io::Result<()> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        socket2::SockRef::from(&self.stream).set_tcp_notsent_lowat(bytes)
    }

    /// Does nothing, because `socket2` cannot limit the unsent data on this system.
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    pub fn hold_back(&self, _bytes: usize) -> io::Result<()> {
        Ok(())
    }

    /// The other side's address.
    pub fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// The result of an attempt to connect. `None` while the attempt is in progress.
    pub fn connected(&self) -> io::Result<Option<()>> {
        if let Some(error) = self.stream.take_error()? {
            return Err(error);
        }
        match self.stream.peer_addr() {
            Ok(_) => Ok(Some(())),
            Err(error) if error.kind() == ErrorKind::NotConnected => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Processes an event of the socket. Normally, a short read means that the socket is empty.
    /// This is not certain after an error, after urgent data, or when the peer has stopped sending.
    /// Later reads then continue until the socket reports that it is empty.
    pub fn reported(&mut self, event: &Event) {
        self.input.exhaust |= event.is_read_closed() || event.is_error() || event.is_priority();
    }

    /// Reads until the socket is empty, about `share` bytes were read, or an expected large message
    /// is complete.
    pub fn read(&mut self, share: usize) -> io::Result<Drained> {
        let mut taken = 0;
        loop {
            let room = self.input.room(share.saturating_sub(taken).max(READ_MIN));
            let offered = room.len();
            match self.stream.read(room) {
                Ok(0) => return Ok(Drained::Ended),
                Ok(count) => {
                    self.input.end += count;
                    taken += count;
                    if self.input.is_expected() {
                        return Ok(Drained::More);
                    }
                    if count == offered {
                        self.input.offer = (self.input.offer * 2).min(READ_MAX);
                    } else if !self.input.exhaust {
                        // A short read means that the socket is empty. When new data arrives or the
                        // peer stops sending, the socket reports another event (see epoll(7) about
                        // edge-triggered streams).
                        return Ok(Drained::Dry);
                    }
                    if taken >= share {
                        return Ok(Drained::More);
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(Drained::Dry),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Bytes that were received but not consumed yet.
    pub fn unread(&self) -> &[u8] {
        self.input.bytes.get(self.input.start..self.input.end).unwrap_or_default()
    }

    /// Removes the first `count` unread bytes.
    pub fn consume(&mut self, count: usize) {
        self.input.start = self.input.start.saturating_add(count).min(self.input.end);
        self.input.expected = 0;
        if self.input.start == self.input.end {
            self.input.start = 0;
            self.input.end = 0;
            if self.input.bytes.len() > KEEP {
                self.input.bytes = Vec::new();
            }
        }
    }

    /// The send buffer, to which callers append.
    pub fn output(&mut self) -> &mut Vec<u8> {
        &mut self.output.bytes
    }

    /// Number of bytes in the send buffer that the socket has not accepted yet.
    pub fn backlog(&self) -> usize {
        self.output.bytes.len() - self.output.start
    }

    /// Number of bytes that the socket has accepted for sending since the connection began.
    pub fn taken(&self) -> u64 {
        self.output.taken
    }

    /// Memory that both buffers occupy, in bytes.
    pub fn memory(&self) -> usize {
        self.input.bytes.len() + self.output.bytes.capacity()
    }

    /// Sets the size of the next message to receive, in bytes. The receive buffer then grows to
    /// exactly this size.
    pub fn expect(&mut self, bytes: usize) {
        self.input.expected = bytes;
    }

    /// Frees the memory of empty buffers.
    pub fn trim(&mut self) {
        self.input.offer = READ_MIN;
        if self.input.start == self.input.end {
            self.input.bytes = Vec::new();
        }
        if self.backlog() == 0 {
            self.output.bytes = Vec::new();
        }
    }

    /// Writes as much of the send buffer as the socket accepts.
    pub fn write(&mut self) -> io::Result<()> {
        let output = &mut self.output;
        while let Some(waiting) = output.bytes.get(output.start..).filter(|w| !w.is_empty()) {
            match self.stream.write(waiting) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => {
                    output.start += count;
                    output.taken += count as u64;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    output.compact();
                    return Ok(());
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        output.start = 0;
        output.bytes.clear();
        if output.bytes.capacity() > KEEP {
            output.bytes = Vec::new();
        }
        Ok(())
    }

    /// Makes dropping the connection reset it, which discards the data that is still in transit.
    pub(crate) fn reset_on_drop(&self) -> io::Result<()> {
        socket2::SockRef::from(&self.stream).set_linger(Some(Duration::ZERO))
    }

    /// Removes the socket from the poll. Dropping the connection closes the socket.
    pub fn deregister(&mut self, registry: &Registry) {
        // The socket is closed immediately afterwards, so errors do not matter.
        let _ = registry.deregister(&mut self.stream);
    }
}

impl Input {
    /// True if the message whose size was set with `Conn::expect` has arrived completely.
    fn is_expected(&self) -> bool {
        self.expected > 0 && self.end - self.start >= self.expected
    }

    /// Returns free buffer space for the next read. Its size is at most `most` bytes, unless a
    /// large message is expected.
    fn room(&mut self, most: usize) -> &mut [u8] {
        let lacks = self.expected.saturating_sub(self.end - self.start);
        let offer = if lacks > 0 { self.offer.min(lacks) } else { self.offer.min(most) };
        if self.bytes.len() - self.end < offer {
            self.bytes.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
            if self.bytes.len() - self.end < offer {
                let wanted = match lacks {
                    0 => (self.end + offer).next_power_of_two(),
                    _ => self.expected,
                };
                self.bytes.reserve_exact(wanted - self.bytes.len());
                self.bytes.resize(wanted, 0);
            }
        }
        let free = self.bytes.get_mut(self.end..).unwrap_or_default();
        let most = if lacks > 0 { free.len() } else { free.len().min(most) };
        free.get_mut(..most).unwrap_or_default()
    }
}

impl Output {
    /// Removes the sent data from the buffer if this data occupies more than half of the buffer.
    fn compact(&mut self) {
        if self.start > self.bytes.len() / 2 {
            self.bytes.drain(..self.start);
            self.start = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mio::{Events, Poll};
    use std::net::{TcpListener, TcpStream as Peer};

    /// Creates a connection. Also returns its poll and the socket of the other side.
    fn connection() -> (Conn, Poll, Peer) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let peer = Peer::connect(listener.local_addr().unwrap()).unwrap();
        let (stream, addr) = listener.accept().unwrap();
        stream.set_nonblocking(true).unwrap();
        let poll = Poll::new().unwrap();
        let stream = TcpStream::from_std(stream);
        let conn = Conn::new(stream, addr, Token(1), poll.registry()).unwrap();
        conn.tune().unwrap();
        (conn, poll, peer)
    }

    /// Reads like the event loop of a node, until `count` bytes have arrived.
    fn read(conn: &mut Conn, poll: &mut Poll, count: usize) -> Vec<u8> {
        let mut events = Events::with_capacity(8);
        while conn.unread().len() < count {
            poll.poll(&mut events, Some(Duration::from_secs(5))).unwrap();
            assert!(!events.is_empty(), "only {:?} was read", conn.unread());
            events.iter().for_each(|event| conn.reported(event));
            while conn.read(KEEP).unwrap() == Drained::More {}
        }
        conn.unread().to_vec()
    }

    #[test]
    fn urgent_bytes_are_read_in_order() {
        let (mut conn, mut poll, mut peer) = connection();
        peer.write_all(b"before").unwrap();
        socket2::SockRef::from(&peer).send_out_of_band(b"!").unwrap();
        peer.write_all(b"after").unwrap();
        assert_eq!(read(&mut conn, &mut poll, 12), b"before!after");
    }

    #[test]
    #[cfg(any(target_os = "linux", target_os = "android"))]
    fn dead_connections_end_within_two_minutes() {
        let (conn, _poll, _peer) = connection();
        let socket = socket2::SockRef::from(&conn.stream);
        assert!(socket.keepalive().unwrap());
        let probes =
            socket.tcp_keepalive_interval().unwrap() * socket.tcp_keepalive_retries().unwrap();
        let silent = socket.tcp_keepalive_time().unwrap() + probes;
        let unacknowledged = socket.tcp_user_timeout().unwrap().unwrap();
        assert!(silent.max(unacknowledged) < Duration::from_secs(120));
        // The connection must survive a short time in which the peer does not respond.
        assert!(silent.min(unacknowledged) >= Duration::from_secs(30));
    }

    #[test]
    fn the_buffer_grows_to_the_size_of_an_expected_message() {
        let (mut conn, mut poll, mut peer) = connection();
        let bytes = vec![7; 300_000];
        conn.expect(bytes.len());
        let writer = std::thread::spawn(move || peer.write_all(&bytes).map(|()| peer));
        let mut events = Events::with_capacity(8);
        while conn.unread().len() < 300_000 {
            poll.poll(&mut events, Some(Duration::from_secs(5))).unwrap();
            while conn.unread().len() < 300_000 && conn.read(KEEP).unwrap() == Drained::More {}
        }
        assert_eq!(conn.memory(), 300_000);
        conn.consume(300_000);
        conn.trim();
        assert_eq!(conn.memory(), 0);
        drop(writer.join().unwrap().unwrap());
    }
}
