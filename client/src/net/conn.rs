//! A non-blocking TCP connection with a receive buffer and a send buffer. The send buffer can grow
//! without limit, so callers must check its size with [`Conn::unsent_len`].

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
const MIN_READ_BYTES: usize = 1 << 10;
/// Maximum buffer space for one read, in bytes.
const MAX_READ_BYTES: usize = 64 << 10;
/// Capacity in bytes above which an empty buffer is freed.
const MAX_IDLE_BUFFER_BYTES: usize = 1 << 20;
/// If a connection is idle for this time, the kernel checks whether the other side still exists: it
/// sends up to `KEEPALIVE_RETRIES` probes at intervals of `KEEPALIVE_INTERVAL`.
const KEEPALIVE_IDLE_TIME: Duration = Duration::from_secs(30);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_RETRIES: u32 = 3;
/// The connection ends if sent data is not acknowledged within this time.
#[cfg(any(target_os = "linux", target_os = "android"))]
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(60);

/// A non-blocking TCP connection with a receive buffer and a send buffer.
#[derive(Debug)]
pub struct Conn {
    stream: TcpStream,
    peer: SocketAddr,
    input: ReceiveBuffer,
    output: SendBuffer,
}

/// The result of reading from a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadStatus {
    /// All available data was read. An event will report new data.
    Drained,
    /// The limit of this call was reached, or an expected large message is complete. The socket may
    /// have more data.
    MaybeMore,
    /// The other side has closed its sending direction, and all its data was read.
    Eof,
}

#[derive(Debug)]
struct ReceiveBuffer {
    bytes: Vec<u8>,
    /// The unread bytes are at `start_offset..end_offset` in `bytes`.
    start_offset: usize,
    end_offset: usize,
    /// Buffer space to provide for the next read, in bytes.
    next_read_bytes: usize,
    /// Size in bytes of the next message, if it is known to be large. Zero otherwise.
    expected_message_bytes: usize,
    /// True if reads must continue until the socket reports that it is empty. See
    /// [`Conn::on_event`].
    read_until_would_block: bool,
}

#[derive(Debug)]
struct SendBuffer {
    bytes: Vec<u8>,
    unsent_offset: usize,
    /// Number of bytes that the socket has accepted for sending since the connection began.
    total_written_bytes: u64,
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
            input: ReceiveBuffer {
                bytes: Vec::new(),
                start_offset: 0,
                end_offset: 0,
                next_read_bytes: MIN_READ_BYTES,
                expected_message_bytes: 0,
                read_until_would_block: false,
            },
            output: SendBuffer { bytes: Vec::new(), unsent_offset: 0, total_written_bytes: 0 },
        })
    }

    /// Starts to connect to an address. [`Conn::poll_connect`] returns the result.
    pub fn dial(addr: SocketAddr, token: Token, registry: &Registry) -> io::Result<Self> {
        Self::new(TcpStream::connect(addr)?, addr, token, registry)
    }

    /// Sets the options that only a connected socket accepts.
    pub fn set_socket_options(&self) -> io::Result<()> {
        self.stream.set_nodelay(true)?;
        let keepalive = socket2::TcpKeepalive::new()
            .with_time(KEEPALIVE_IDLE_TIME)
            .with_interval(KEEPALIVE_INTERVAL)
            .with_retries(KEEPALIVE_RETRIES);
        let socket = socket2::SockRef::from(&self.stream);
        // The protocol does not use urgent data. If a peer sends some, it is read like any other
        // data.
        socket.set_out_of_band_inline(true)?;
        #[cfg(any(target_os = "linux", target_os = "android"))]
        socket.set_tcp_user_timeout(Some(TCP_USER_TIMEOUT))?;
        socket.set_tcp_keepalive(&keepalive)
    }

    /// Limits the unsent data in the kernel's send buffer to about `bytes` bytes. This data delays
    /// all later messages, even those with a higher priority.
    #[cfg(any(target_os = "linux", target_os = "android"))]
    pub fn limit_kernel_backlog(&self, bytes: usize) -> io::Result<()> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        socket2::SockRef::from(&self.stream).set_tcp_notsent_lowat(bytes)
    }

    /// Does nothing, because `socket2` cannot limit the unsent data on this system.
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    pub fn limit_kernel_backlog(&self, _bytes: usize) -> io::Result<()> {
        Ok(())
    }

    /// The other side's address.
    pub fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// The result of an attempt to connect. `None` while the attempt is in progress.
    pub fn poll_connect(&self) -> io::Result<Option<()>> {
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
    pub fn on_event(&mut self, event: &Event) {
        self.input.read_until_would_block |=
            event.is_read_closed() || event.is_error() || event.is_priority();
    }

    /// Reads until the socket is empty, about `budget` bytes were read, or an expected large
    /// message is complete.
    pub fn read(&mut self, budget: usize) -> io::Result<ReadStatus> {
        let mut bytes_read = 0;
        loop {
            let space =
                self.input.spare_space(budget.saturating_sub(bytes_read).max(MIN_READ_BYTES));
            let space_len = space.len();
            match self.stream.read(space) {
                Ok(0) => return Ok(ReadStatus::Eof),
                Ok(count) => {
                    self.input.end_offset += count;
                    bytes_read += count;
                    if self.input.has_expected_message() {
                        return Ok(ReadStatus::MaybeMore);
                    }
                    if count == space_len {
                        self.input.next_read_bytes =
                            (self.input.next_read_bytes * 2).min(MAX_READ_BYTES);
                    } else if !self.input.read_until_would_block {
                        // A short read means that the socket is empty. When new data arrives or the
                        // peer stops sending, the socket reports another event (see epoll(7) about
                        // edge-triggered streams).
                        return Ok(ReadStatus::Drained);
                    }
                    if bytes_read >= budget {
                        return Ok(ReadStatus::MaybeMore);
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    return Ok(ReadStatus::Drained);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Bytes that were received but not consumed yet.
    pub fn unread(&self) -> &[u8] {
        self.input.bytes.get(self.input.start_offset..self.input.end_offset).unwrap_or_default()
    }

    /// Removes the first `count` unread bytes.
    pub fn consume(&mut self, count: usize) {
        self.input.start_offset =
            self.input.start_offset.saturating_add(count).min(self.input.end_offset);
        self.input.expected_message_bytes = 0;
        if self.input.start_offset == self.input.end_offset {
            self.input.start_offset = 0;
            self.input.end_offset = 0;
            if self.input.bytes.len() > MAX_IDLE_BUFFER_BYTES {
                self.input.bytes = Vec::new();
            }
        }
    }

    /// The send buffer, to which callers append.
    pub fn output(&mut self) -> &mut Vec<u8> {
        &mut self.output.bytes
    }

    /// Number of bytes in the send buffer that the socket has not accepted yet.
    pub fn unsent_len(&self) -> usize {
        self.output.bytes.len() - self.output.unsent_offset
    }

    /// Number of bytes that the socket has accepted for sending since the connection began.
    pub fn total_written(&self) -> u64 {
        self.output.total_written_bytes
    }

    /// Memory that both buffers occupy, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.input.bytes.len() + self.output.bytes.capacity()
    }

    /// Sets the size of the next message to receive, in bytes. The receive buffer then grows to
    /// exactly this size.
    pub fn expect_message(&mut self, bytes: usize) {
        self.input.expected_message_bytes = bytes;
    }

    /// Frees the memory of empty buffers.
    pub fn free_empty_buffers(&mut self) {
        self.input.next_read_bytes = MIN_READ_BYTES;
        if self.input.start_offset == self.input.end_offset {
            self.input.bytes = Vec::new();
        }
        if self.unsent_len() == 0 {
            self.output.bytes = Vec::new();
        }
    }

    /// Writes as much of the send buffer as the socket accepts.
    pub fn write(&mut self) -> io::Result<()> {
        let output = &mut self.output;
        while let Some(unsent) =
            output.bytes.get(output.unsent_offset..).filter(|rest| !rest.is_empty())
        {
            match self.stream.write(unsent) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => {
                    output.unsent_offset += count;
                    output.total_written_bytes += count as u64;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    output.compact();
                    return Ok(());
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        output.unsent_offset = 0;
        output.bytes.clear();
        if output.bytes.capacity() > MAX_IDLE_BUFFER_BYTES {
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

impl ReceiveBuffer {
    /// True if the message whose size was set with `Conn::expect_message` has arrived completely.
    fn has_expected_message(&self) -> bool {
        self.expected_message_bytes > 0
            && self.end_offset - self.start_offset >= self.expected_message_bytes
    }

    /// Returns free buffer space for the next read. Its size is at most `max_len` bytes, unless a
    /// large message is expected.
    fn spare_space(&mut self, max_len: usize) -> &mut [u8] {
        let missing_len =
            self.expected_message_bytes.saturating_sub(self.end_offset - self.start_offset);
        let read_size = if missing_len > 0 {
            self.next_read_bytes.min(missing_len)
        } else {
            self.next_read_bytes.min(max_len)
        };
        if self.bytes.len() - self.end_offset < read_size {
            self.bytes.copy_within(self.start_offset..self.end_offset, 0);
            self.end_offset -= self.start_offset;
            self.start_offset = 0;
            if self.bytes.len() - self.end_offset < read_size {
                let new_len = match missing_len {
                    0 => (self.end_offset + read_size).next_power_of_two(),
                    _ => self.expected_message_bytes,
                };
                self.bytes.reserve_exact(new_len - self.bytes.len());
                self.bytes.resize(new_len, 0);
            }
        }
        let free = self.bytes.get_mut(self.end_offset..).unwrap_or_default();
        let max_len = if missing_len > 0 { free.len() } else { free.len().min(max_len) };
        free.get_mut(..max_len).unwrap_or_default()
    }
}

impl SendBuffer {
    /// Removes the sent data from the buffer if this data occupies more than half of the buffer.
    fn compact(&mut self) {
        if self.unsent_offset > self.bytes.len() / 2 {
            self.bytes.drain(..self.unsent_offset);
            self.unsent_offset = 0;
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
        conn.set_socket_options().unwrap();
        (conn, poll, peer)
    }

    /// Reads like the event loop of a node, until `count` bytes have arrived.
    fn read_until_len(conn: &mut Conn, poll: &mut Poll, count: usize) -> Vec<u8> {
        let mut events = Events::with_capacity(8);
        while conn.unread().len() < count {
            poll.poll(&mut events, Some(Duration::from_secs(5))).unwrap();
            assert!(!events.is_empty(), "only {:?} was read", conn.unread());
            events.iter().for_each(|event| conn.on_event(event));
            while conn.read(MAX_IDLE_BUFFER_BYTES).unwrap() == ReadStatus::MaybeMore {}
        }
        conn.unread().to_vec()
    }

    #[test]
    fn urgent_bytes_are_read_in_order() {
        let (mut conn, mut poll, mut peer) = connection();
        peer.write_all(b"before").unwrap();
        socket2::SockRef::from(&peer).send_out_of_band(b"!").unwrap();
        peer.write_all(b"after").unwrap();
        assert_eq!(read_until_len(&mut conn, &mut poll, 12), b"before!after");
    }

    #[test]
    #[cfg(any(target_os = "linux", target_os = "android"))]
    fn dead_connections_end_within_two_minutes() {
        let (conn, _poll, _peer) = connection();
        let socket = socket2::SockRef::from(&conn.stream);
        assert!(socket.keepalive().unwrap());
        let probe_time =
            socket.tcp_keepalive_interval().unwrap() * socket.tcp_keepalive_retries().unwrap();
        let keepalive_timeout = socket.tcp_keepalive_time().unwrap() + probe_time;
        let user_timeout = socket.tcp_user_timeout().unwrap().unwrap();
        assert!(keepalive_timeout.max(user_timeout) < Duration::from_secs(120));
        // The connection must survive a short time in which the peer does not respond.
        assert!(keepalive_timeout.min(user_timeout) >= Duration::from_secs(30));
    }

    #[test]
    fn the_buffer_grows_to_the_size_of_an_expected_message() {
        let (mut conn, mut poll, mut peer) = connection();
        let bytes = vec![7; 300_000];
        conn.expect_message(bytes.len());
        let writer = std::thread::spawn(move || peer.write_all(&bytes).map(|()| peer));
        let mut events = Events::with_capacity(8);
        while conn.unread().len() < 300_000 {
            poll.poll(&mut events, Some(Duration::from_secs(5))).unwrap();
            while conn.unread().len() < 300_000
                && conn.read(MAX_IDLE_BUFFER_BYTES).unwrap() == ReadStatus::MaybeMore
            {}
        }
        assert_eq!(conn.memory_bytes(), 300_000);
        conn.consume(300_000);
        conn.free_empty_buffers();
        assert_eq!(conn.memory_bytes(), 0);
        drop(writer.join().unwrap().unwrap());
    }
}
