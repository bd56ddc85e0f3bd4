//! A non-blocking TCP connection with a receive buffer and a send buffer. The send buffer can grow
//! without limit, so callers must check its size with [`Conn::unsent_len`].

use super::buffers::{ReceiveBuffer, SendBuffer};
use super::no_sigpipe::NoSigpipe;
#[cfg(feature = "tls")]
use super::tls::{failure::TlsFailure, layer::TlsLayer};
use mio::event::Event;
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use std::io::{self, ErrorKind, IoSlice, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub use super::buffers::ReadStatus;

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

/// If a connection is idle for this time, the kernel checks whether the other side still exists: it
/// sends up to `KEEPALIVE_RETRIES` probes at intervals of `KEEPALIVE_INTERVAL`.
const KEEPALIVE_IDLE_TIME: Duration = Duration::from_secs(30);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_RETRIES: u32 = 3;
/// The connection ends if sent data is not acknowledged within this time.
#[cfg(any(target_os = "linux", target_os = "android"))]
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(60);
/// The amount of data in which an alert is looked for after a failed write.
#[cfg(feature = "tls")]
const ALERT_SEARCH_BYTES: usize = 16 << 10;

/// A non-blocking TCP connection with a receive buffer and a send buffer, and optionally with TLS.
/// All sizes and counts refer to plain text.
#[derive(Debug)]
pub struct Conn {
    stream: NoSigpipe<TcpStream>,
    peer: SocketAddr,
    input: ReceiveBuffer,
    output: SendBuffer,
    /// False if reads must continue until the socket reports that it is empty. See
    /// [`Conn::on_event`].
    trusts_short_reads: bool,
    #[cfg(feature = "tls")]
    tls: Option<Box<TlsLayer>>,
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
            stream: NoSigpipe(stream),
            peer,
            input: ReceiveBuffer::new(),
            output: SendBuffer::default(),
            trusts_short_reads: true,
            #[cfg(feature = "tls")]
            tls: None,
        })
    }

    /// Starts to connect to an address. [`Conn::poll_connect`] returns the result.
    pub fn dial(addr: SocketAddr, token: Token, registry: &Registry) -> io::Result<Self> {
        Self::new(TcpStream::connect(addr)?, addr, token, registry)
    }

    /// Encrypts all further data, including what is in the send buffer. Call it before the first
    /// read or write.
    ///
    /// If the handshake is not finished, reads and writes continue it, and the send buffer is held
    /// until its end. If it is finished, rustls may already have received data that no event will
    /// announce, so read once without waiting.
    #[cfg(feature = "tls")]
    pub fn start_tls(&mut self, connection: rustls::Connection) {
        self.tls = Some(Box::new(TlsLayer::new(connection)));
    }

    /// Ends a TLS record after each packet, which must begin with its length in four bytes,
    /// big-endian. Kazoo reads one packet and then waits for its socket, so it would not notice a
    /// second packet in the same record.
    #[cfg(feature = "tls")]
    pub fn end_records_with_packets(&mut self) {
        if let Some(tls) = &mut self.tls {
            tls.end_records_with_packets();
        }
    }

    /// The state of TLS. `None` for a connection in plain text.
    #[cfg(feature = "tls")]
    pub fn tls(&self) -> Option<&rustls::Connection> {
        self.tls.as_deref().map(TlsLayer::connection)
    }

    /// Announces the end of TLS before the connection is dropped. Without this, OpenSSL reports a
    /// reply that ends with the connection as truncated.
    #[cfg(feature = "tls")]
    pub fn announce_close(&mut self) {
        let is_complete = self.unsent_len() == 0;
        if let Some(tls) = self.tls.as_mut().filter(|_| is_complete) {
            tls.announce_close(&mut self.stream);
        }
    }

    /// True while a TLS handshake is in progress.
    pub fn is_handshaking(&self) -> bool {
        #[cfg(feature = "tls")]
        if let Some(tls) = self.tls() {
            return tls.is_handshaking();
        }
        false
    }

    /// Sets the options that only a connected socket accepts.
    pub fn set_socket_options(&self) -> io::Result<()> {
        self.stream.0.set_nodelay(true)?;
        let keepalive = socket2::TcpKeepalive::new()
            .with_time(KEEPALIVE_IDLE_TIME)
            .with_interval(KEEPALIVE_INTERVAL)
            .with_retries(KEEPALIVE_RETRIES);
        let socket = socket2::SockRef::from(&self.stream.0);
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
        socket2::SockRef::from(&self.stream.0).set_tcp_notsent_lowat(bytes)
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

    /// True if the other side is on this machine.
    pub fn is_local(&self) -> bool {
        let peer = self.peer.ip().to_canonical();
        peer.is_loopback()
            || self.stream.0.local_addr().is_ok_and(|it| it.ip().to_canonical() == peer)
    }

    /// The result of an attempt to connect. `None` while the attempt is in progress.
    pub fn poll_connect(&self) -> io::Result<Option<()>> {
        if let Some(error) = self.stream.0.take_error()? {
            return Err(error);
        }
        match self.stream.0.peer_addr() {
            Ok(_) => Ok(Some(())),
            Err(error) if error.kind() == ErrorKind::NotConnected => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Processes an event of the socket. Normally, a short read means that the socket is empty.
    /// This is not certain after an error, after urgent data, or when the peer has stopped sending.
    /// Later reads then continue until the socket reports that it is empty.
    pub fn on_event(&mut self, event: &Event) {
        self.trusts_short_reads &=
            !(event.is_read_closed() || event.is_error() || event.is_priority());
    }

    /// Reads until the socket is empty, about `budget` bytes were read, or an expected large
    /// message is complete.
    pub fn read(&mut self, budget: usize) -> io::Result<ReadStatus> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &mut self.tls {
            let was_handshaking = tls.connection().is_handshaking();
            let status = read_decrypted(
                tls,
                &mut self.stream,
                &mut self.input,
                budget,
                self.trusts_short_reads,
            )?;
            // No event would announce that the held output may now be sent. After an error, the
            // socket reports another event, and the next call fails.
            if was_handshaking || tls.has_unsent_control_data() {
                let _ = write_encrypted(tls, &mut self.stream, &mut self.output);
            }
            return Ok(status);
        }
        self.input.fill(&mut self.stream, budget, self.trusts_short_reads)
    }

    /// Bytes that were received but not consumed yet.
    pub fn unread(&self) -> &[u8] {
        self.input.unread()
    }

    /// Removes the first `count` unread bytes.
    pub fn consume(&mut self, count: usize) {
        self.input.consume(count);
    }

    /// The send buffer, to which callers append.
    pub fn output(&mut self) -> &mut Vec<u8> {
        &mut self.output.bytes
    }

    /// Inserts `data` before the last `tail_len` bytes of [`Self::output`]. If the socket accepts
    /// it at once and there is no TLS, it is never copied.
    pub fn insert_shared(&mut self, data: &Arc<Vec<u8>>, tail_len: usize) {
        self.output.insert_shared(data, tail_len);
        #[cfg(feature = "tls")]
        if self.tls.is_some() {
            self.output.write_shared(|_| 0);
        }
    }

    /// Empties the send buffer, when the other side can no longer receive it.
    pub fn discard_output(&mut self) {
        self.output.clear();
    }

    /// Number of bytes in the send buffer that the socket has not accepted yet. At least one
    /// while a message of TLS itself waits for the socket.
    pub fn unsent_len(&self) -> usize {
        #[cfg(feature = "tls")]
        if self.tls.as_deref().is_some_and(TlsLayer::has_unsent_control_data) {
            return self.output.unsent_len().max(1);
        }
        self.output.unsent_len()
    }

    /// Number of bytes that the socket has accepted for sending since the connection began.
    pub fn total_written(&self) -> u64 {
        self.output.total_written_bytes
    }

    /// Memory that the buffers occupy, also those of TLS, in bytes.
    pub fn memory_bytes(&self) -> usize {
        let bytes =
            self.input.memory_bytes() + self.output.bytes.capacity() + self.output.shared_len();
        #[cfg(feature = "tls")]
        let bytes = bytes + self.tls.as_deref().map_or(0, TlsLayer::memory_bytes);
        bytes
    }

    /// Sets the size of the next message to receive, in bytes. The receive buffer then grows to
    /// exactly this size.
    pub fn expect_message(&mut self, bytes: usize) {
        self.input.expected_message_bytes = bytes;
    }

    /// Frees the memory of empty buffers.
    pub fn free_empty_buffers(&mut self) {
        #[cfg(feature = "tls")]
        if let Some(tls) = &mut self.tls {
            tls.free_empty_buffers();
        }
        self.input.free_if_empty();
        if self.output.bytes.is_empty() {
            self.output.bytes = Vec::new();
        }
    }

    /// Writes as much of the send buffer as the socket accepts.
    pub fn write(&mut self) -> io::Result<()> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &mut self.tls {
            return write_encrypted(tls, &mut self.stream, &mut self.output).map_err(|error| {
                // The other side may have sent an alert before it closed the connection.
                let last_read = read_decrypted(
                    tls,
                    &mut self.stream,
                    &mut self.input,
                    ALERT_SEARCH_BYTES,
                    false,
                );
                last_read.err().filter(|it| TlsFailure::of(it).is_some()).unwrap_or(error)
            });
        }
        // After an error, the next write fails too.
        self.output.write_shared(|parts| self.stream.write_vectored(parts).unwrap_or(0));
        self.output.drain(|unsent| self.stream.write(unsent))
    }

    /// Offers `parts` to the socket without copying them, and returns how many bytes it has taken.
    /// That is zero with TLS, if the send buffer is not empty, or after an error. The caller then
    /// continues with [`Self::output`] and [`Self::write`], which reports a broken connection.
    pub fn write_unbuffered(&mut self, parts: &[IoSlice<'_>]) -> usize {
        #[cfg(feature = "tls")]
        if self.tls.is_some() {
            return 0;
        }
        if self.output.unsent_len() > 0 {
            return 0;
        }
        let count = self.stream.write_vectored(parts).unwrap_or(0);
        self.output.total_written_bytes += count as u64;
        count
    }

    /// Makes dropping the connection reset it, which discards the data that is still in transit.
    pub fn reset_on_drop(&self) -> io::Result<()> {
        socket2::SockRef::from(&self.stream.0).set_linger(Some(Duration::ZERO))
    }

    /// Removes the socket from the poll. Dropping the connection closes the socket.
    pub fn deregister(&mut self, registry: &Registry) {
        // The socket is closed immediately afterwards, so errors do not matter.
        let _ = registry.deregister(&mut self.stream.0);
    }
}

#[cfg(feature = "tls")]
#[inline(never)]
fn read_decrypted(
    tls: &mut TlsLayer,
    stream: &mut NoSigpipe<TcpStream>,
    input: &mut ReceiveBuffer,
    budget: usize,
    trusts_short_reads: bool,
) -> io::Result<ReadStatus> {
    let mut reader = tls.reader(stream, budget, trusts_short_reads);
    Ok(match input.fill(&mut reader, budget, false)? {
        ReadStatus::Drained if !reader.is_socket_empty() => ReadStatus::MaybeMore,
        status => status,
    })
}

#[cfg(feature = "tls")]
#[inline(never)]
fn write_encrypted(
    tls: &mut TlsLayer,
    stream: &mut NoSigpipe<TcpStream>,
    output: &mut SendBuffer,
) -> io::Result<()> {
    let result = match tls.send_control_data(stream) {
        Ok(()) => output.drain(|unsent| tls.write(stream, unsent)),
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
        Err(error) => Err(error),
    };
    result.map_err(|error| tls.explain_socket_error(error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use mio::{Events, Poll};
    use std::net::{TcpListener, TcpStream as Peer};

    const READ_BUDGET_BYTES: usize = 1 << 20;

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
            while conn.read(READ_BUDGET_BYTES).unwrap() == ReadStatus::MaybeMore {}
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
        let socket = socket2::SockRef::from(&conn.stream.0);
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
                && conn.read(READ_BUDGET_BYTES).unwrap() == ReadStatus::MaybeMore
            {}
        }
        assert_eq!(conn.memory_bytes(), 300_000);
        conn.consume(300_000);
        conn.free_empty_buffers();
        assert_eq!(conn.memory_bytes(), 0);
        drop(writer.join().unwrap().unwrap());
    }

    #[test]
    fn unbuffered_write_does_not_overtake_the_send_buffer() {
        let (mut conn, _poll, peer) = connection();
        let parts = [IoSlice::new(b"b"), IoSlice::new(b"c")];
        conn.output().push(b'a');
        assert_eq!(conn.write_unbuffered(&parts), 0);
        conn.write().unwrap();
        assert_eq!(conn.write_unbuffered(&parts), 2);
        assert_eq!(conn.total_written(), 3);
        drop(conn);
        assert_eq!(io::read_to_string(peer).unwrap(), "abc");
    }
}
