//! A blocking connection that pipelines requests. It owns a session, and closes it when dropped.

use super::error::RemoteError;
use super::tls::TlsOptions;
use rustls::StreamOwned;
use std::collections::VecDeque;
use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};
use zabkeeper_zookeeper::client::{
    ConnectRequest, ConnectResponse, ReplyHeader, Request, Response,
};
use zabkeeper_zookeeper::jute::{LENGTH_BYTES, MalformedRecord, Reader};
use zabkeeper_zookeeper::{AUTH_XID, Opcode};

/// The client sends no pings, so the session must outlast a wait for another server.
const SESSION_TIMEOUT_MILLIS: i32 = 60_000;
const READ_BUFFER_BYTES: usize = 64 << 10;

/// Limit for data and lists of children. ZooKeeper sends both regardless of their size.
const MAX_LARGE_REPLY_BYTES: usize = 256 << 20;
/// Limit for all other replies, of which an ACL is the largest.
const MAX_SMALL_REPLY_BYTES: usize = 4 << 20;
/// A short name needs far more memory than its bytes in the reply.
const MAX_CHILDREN: usize = 10_000_000;

pub(super) struct Connection {
    stream: BufReader<Box<dyn Transport>>,
    timeout: Duration,
    output: Vec<u8>,
    /// Oldest first.
    pending_requests: VecDeque<PendingRequest>,
    last_xid: i32,
    last_zxid: i64,
    /// False before the handshake, and after an error.
    can_close_session: bool,
}

struct PendingRequest {
    xid: i32,
    opcode: Opcode,
}

/// The inner error concerns only one record, so the connection remains usable.
pub(super) type Reply = Result<Response, MalformedRecord>;

impl Connection {
    /// Opens a new session. `address` is the `HOST:PORT` that resolved to `socket_addr`.
    pub(super) fn open(
        address: &str,
        socket_addr: SocketAddr,
        tls: Option<&TlsOptions>,
        timeout: Duration,
    ) -> Result<Self, RemoteError> {
        let tcp = TcpStream::connect_timeout(&socket_addr, timeout)?;
        tcp.set_nodelay(true)?;
        let socket = DeadlineSocket { tcp, deadline: Instant::now() };
        let transport: Box<dyn Transport> = match tls {
            Some(tls) => Box::new(StreamOwned::new(tls.new_connection(address)?, socket)),
            None => Box::new(socket),
        };
        let mut connection = Self {
            stream: BufReader::with_capacity(READ_BUFFER_BYTES, transport),
            timeout,
            output: Vec::new(),
            pending_requests: VecDeque::new(),
            last_xid: 0,
            last_zxid: 0,
            can_close_session: false,
        };
        connection.handshake().map_err(|error| match error {
            RemoteError::Closed => RemoteError::ClosedInHandshake,
            RemoteError::OversizedReply { .. } => RemoteError::Malformed,
            error => error,
        })?;
        Ok(connection)
    }

    fn handshake(&mut self) -> Result<(), RemoteError> {
        ConnectRequest::new(SESSION_TIMEOUT_MILLIS).encode(&mut self.output);
        self.flush()?;
        if ConnectResponse::decode(&self.read_packet(MAX_SMALL_REPLY_BYTES)?)?.session_id == 0 {
            return Err(RemoteError::Closed);
        }
        self.can_close_session = true;
        Ok(())
    }

    /// The highest zxid in any reply.
    pub(super) const fn last_zxid(&self) -> i64 {
        self.last_zxid
    }

    /// Sends a request, and waits for its reply. No other request may be pending.
    pub(super) fn call(&mut self, request: &Request) -> Result<Response, RemoteError> {
        self.queue(request);
        self.flush()?;
        Ok(self.receive()??)
    }

    pub(super) fn queue(&mut self, request: &Request) {
        self.last_xid = self.last_xid.checked_add(1).unwrap_or(1);
        let opcode = request.opcode();
        let xid = if opcode == Opcode::Auth { AUTH_XID } else { self.last_xid };
        request.encode(xid, &mut self.output);
        self.pending_requests.push_back(PendingRequest { xid, opcode });
    }

    /// Sends the queued requests.
    pub(super) fn flush(&mut self) -> Result<(), RemoteError> {
        let transport = self.stream.get_mut();
        transport.set_deadline(Instant::now() + self.timeout);
        let sent = transport.write_all(&self.output).and_then(|()| transport.flush());
        self.output.clear();
        self.can_close_session &= sent.is_ok();
        Ok(sent?)
    }

    /// Waits for the reply to the oldest pending request.
    pub(super) fn receive(&mut self) -> Result<Reply, RemoteError> {
        let request = self.pending_requests.pop_front().expect("a request is pending");
        let received = self.read_reply(&request);
        self.can_close_session &= received.is_ok();
        received
    }

    fn read_reply(&mut self, request: &PendingRequest) -> Result<Reply, RemoteError> {
        let packet = self.read_packet(match request.opcode {
            Opcode::GetData | Opcode::GetChildren2 => MAX_LARGE_REPLY_BYTES,
            _ => MAX_SMALL_REPLY_BYTES,
        })?;
        let (header, record) = ReplyHeader::decode(&packet)?;
        if header.xid != request.xid {
            return Err(RemoteError::Malformed);
        }
        self.last_zxid = self.last_zxid.max(header.zxid);
        if request.opcode == Opcode::GetChildren2
            && Reader::new(record).count(LENGTH_BYTES).is_ok_and(|count| count > MAX_CHILDREN)
        {
            return Ok(Err(MalformedRecord));
        }
        Ok(Response::decode(request.opcode, header, record))
    }

    fn read_packet(&mut self, max_bytes: usize) -> Result<Vec<u8>, RemoteError> {
        self.stream.get_mut().set_deadline(Instant::now() + self.timeout);
        let mut prefix = [0; LENGTH_BYTES];
        self.stream.read_exact(&mut prefix)?;
        let bytes = usize::try_from(i32::from_be_bytes(prefix)).map_err(|_| MalformedRecord)?;
        if bytes > max_bytes {
            return Err(RemoteError::OversizedReply { bytes, max_bytes });
        }
        // The buffer grows with the bytes that arrive, not with the length that is announced.
        let mut packet = Vec::with_capacity(bytes.min(READ_BUFFER_BYTES));
        if self.stream.by_ref().take(bytes as u64).read_to_end(&mut packet)? < bytes {
            return Err(RemoteError::Closed);
        }
        Ok(packet)
    }

    fn close_session(&mut self) -> Result<(), RemoteError> {
        self.queue(&Request::CloseSession);
        self.flush()?;
        while !self.pending_requests.is_empty() {
            let _ = self.receive()?;
        }
        Ok(())
    }
}

impl Drop for Connection {
    /// The expiry of a session advances the zxid, which a later walk would take for a change.
    fn drop(&mut self) {
        if self.can_close_session {
            let _ = self.close_session();
        }
    }
}

trait Transport: Read + Write {
    fn set_deadline(&mut self, deadline: Instant);
}

impl Transport for DeadlineSocket {
    fn set_deadline(&mut self, deadline: Instant) {
        self.deadline = deadline;
    }
}

impl Transport for StreamOwned<rustls::ClientConnection, DeadlineSocket> {
    fn set_deadline(&mut self, deadline: Instant) {
        self.sock.deadline = deadline;
    }
}

/// Unlike the timeouts of a socket, a deadline also ends a reply that arrives byte by byte.
struct DeadlineSocket {
    tcp: TcpStream,
    deadline: Instant,
}

impl DeadlineSocket {
    fn remaining_time(&self) -> io::Result<Duration> {
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        if remaining.is_zero() { Err(ErrorKind::TimedOut.into()) } else { Ok(remaining) }
    }
}

impl Read for DeadlineSocket {
    fn read(&mut self, space: &mut [u8]) -> io::Result<usize> {
        self.tcp.set_read_timeout(Some(self.remaining_time()?))?;
        self.tcp.read(space)
    }
}

impl Write for DeadlineSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.tcp.set_write_timeout(Some(self.remaining_time()?))?;
        self.tcp.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.tcp.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;
    use std::net::TcpListener;
    use std::thread;
    use zabkeeper_zookeeper::jute::Writer;

    /// Calls `request` on a server that opens a session, sends `reply`, and then stays silent.
    fn call_with_reply(request: &Request, reply: &[u8]) -> Result<Response, RemoteError> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let mut script = Vec::new();
        Writer::new(&mut script).packet(|writer| {
            writer.int(0).int(4000).long(1).buffer(Some(&[0; 16]));
        });
        script.extend(reply);
        thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.write_all(&script).unwrap();
            let _ = io::copy(&mut stream, &mut io::sink());
        });
        let mut connection = Connection::open("mock:1", addr, None, Duration::from_secs(60))?;
        connection.timeout = Duration::from_millis(50);
        connection.call(request)
    }

    #[test]
    fn invalid_and_incomplete_replies_are_errors() {
        let list = Request::GetChildren2 { path: "/".into(), watch: false };
        let error = |reply: &[u8]| call_with_reply(&list, reply).unwrap_err();
        assert_matches!(error(&i32::MAX.to_be_bytes()), RemoteError::OversizedReply { .. });
        assert_matches!(error(&(-2_i32).to_be_bytes()), RemoteError::Malformed);
        assert_matches!(error(&(200_i32 << 20).to_be_bytes()), RemoteError::Timeout);
        assert_matches!(error(b""), RemoteError::Timeout);

        let no_node_with_xid = |xid| {
            let mut reply = Vec::new();
            Writer::new(&mut reply).packet(|writer| {
                writer.int(xid).long(7).int(-101);
            });
            reply
        };
        assert_eq!(call_with_reply(&list, &no_node_with_xid(1)).unwrap(), Response::Error(-101));
        assert_matches!(error(&no_node_with_xid(2)), RemoteError::Malformed);
    }
}
