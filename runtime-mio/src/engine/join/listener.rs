//! The ports of a node that waits to be added. One thread serves all connections without
//! blocking, so that idle ones do not delay an operator.

use super::words::WordListener;
use crate::config::ServerConfig;
use crate::engine::published::Published;
use crate::engine::sockets::Sockets;
use crate::engine::start_error::StartError;
use crate::event_log::LogRateLimiter;
use crate::host_filter::HostFilter;
use crate::metrics::Counter;
use crate::net::PortClass;
use crate::net::canonical_addr;
use crate::tls::{
    Established, Failure, Handshakes, LATE_CLIENT_HELLO, NodeTls, Outcome, PortTls,
    UNEXPECTED_CLIENT_HELLO, is_client_hello,
};
use log::Level;
use mio::net::TcpStream;
use rustls::StreamOwned;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;
use zabkeeper_client::parts::Clock;
use zabkeeper_core::api::{
    AccessResponse, Authentication, Op, OperatorRequest, Refusal, RequestResult, Response,
    VerifiedIdentity,
};
use zabkeeper_core::types::{Incarnation, Revision};
use zabkeeper_core::zab::Status;
use zabkeeper_proto::client::{self, ClientReply};
use zabkeeper_proto::{StatusDetails, encode_status, frame};

/// If more clients connect, the oldest connection is closed.
const MAX_CONNECTIONS: usize = 128;
/// Much less than [`MAX_CONNECTIONS`], so that a new client has several rounds to send its request.
const MAX_ACCEPTS_PER_ROUND: usize = 32;
const MAX_REQUEST_BYTES: usize = 4096;
const IDLE_PAUSE: Duration = Duration::from_millis(20);
/// The pause after a round that has left connections in the listener's queue.
const BUSY_PAUSE: Duration = Duration::from_millis(2);

/// A datagram that tests the election port of a waiting node, and its answer.
pub(crate) const PING: &[u8] = b"zabkeeper ping";
pub(crate) const PONG: &[u8] = b"zabkeeper pong";

pub(crate) struct JoinListener {
    listener: TcpListener,
    election: UdpSocket,
    words: Option<WordListener>,
    /// The answer to a request for the node's identity.
    status: Status,
    published: Published,
    host_filter: Option<HostFilter>,
    tls: Option<NodeTls>,
    handshakes: Option<Handshakes>,
    connections: VecDeque<Connection>,
    clock: Clock,
    rate_limiter: LogRateLimiter,
}

impl JoinListener {
    pub(super) fn new(sockets: &Sockets, status: Status) -> Result<Self, StartError> {
        Self::clone_sockets(sockets, status).map_err(StartError::socket_setup_failed)
    }

    /// Without the id of a data directory, no operator can add the node.
    pub(crate) fn without_identity(
        sockets: &Sockets,
        config: &ServerConfig,
    ) -> Result<Self, StartError> {
        let members = Arc::clone(&config.membership);
        Self::new(sockets, Status::initial(config.node, Incarnation::new(0), members))
    }

    fn clone_sockets(sockets: &Sockets, status: Status) -> io::Result<Self> {
        let listener = sockets.request_listener().ok_or(ErrorKind::NotFound)?.try_clone()?;
        listener.set_nonblocking(true)?;
        let election = sockets.clone_election_socket()?;
        election.set_nonblocking(true)?;
        let words = sockets.zookeeper.as_ref();
        let words = words.map(|it| WordListener::new(sockets.zookeeper_listeners(), &it.words));
        let handshakes = sockets.tls.as_ref().map(|_| Handshakes::spawn(MAX_CONNECTIONS, || ()));
        Ok(Self {
            listener,
            election,
            words: words.transpose()?,
            status,
            published: sockets.published.clone(),
            host_filter: sockets.host_filter.clone(),
            tls: sockets.tls.clone(),
            handshakes: handshakes.transpose()?,
            connections: VecDeque::new(),
            clock: Clock::start(),
            rate_limiter: LogRateLimiter::default(),
        })
    }

    /// Answers requests for the node's identity, and refuses all others, until `work` returns.
    pub(crate) fn serve_during<T>(self, work: impl FnOnce() -> T) -> T {
        thread::scope(|scope| {
            let (_working, done) = channel();
            scope.spawn(move || self.serve(&done));
            work()
        })
    }

    fn answer_pings(&self) {
        let mut datagram = [0; PING.len()];
        for _ in 0..MAX_ACCEPTS_PER_ROUND {
            let Ok((length, from)) = self.election.recv_from(&mut datagram) else { return };
            if length == PING.len() && datagram == PING {
                // The sender tries again.
                let _ = self.election.send_to(PONG, from);
            }
        }
    }

    fn serve(mut self, done: &Receiver<()>) {
        let mut pause = BUSY_PAUSE;
        while done.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            self.answer_pings();
            if let Some(words) = &mut self.words {
                words.serve(self.published.readiness());
            }
            let accepted = (0..MAX_ACCEPTS_PER_ROUND).take_while(|_| self.accept()).count();
            let taken = (0..MAX_ACCEPTS_PER_ROUND).take_while(|_| self.take_outcome()).count();
            let is_tls_required =
                self.tls.as_ref().is_some_and(|it| it.mode().requires_client_tls());
            for mut connection in std::mem::take(&mut self.connections) {
                if connection.serve(&self.status, &self.published, is_tls_required).is_ok() {
                    self.connections.push_back(connection);
                } else if is_client_hello(&connection.input) == Some(true) {
                    let reason = if self.tls.is_some() {
                        LATE_CLIENT_HELLO
                    } else {
                        UNEXPECTED_CLIENT_HELLO
                    };
                    let text = format!("closed a client's connection: {reason}");
                    self.warn(Counter::TlsRefusedProtocol, &text);
                }
            }
            let is_busy = accepted.max(taken) == MAX_ACCEPTS_PER_ROUND;
            pause = if is_busy { BUSY_PAUSE } else { IDLE_PAUSE };
        }
    }

    /// Returns false if no connection was accepted.
    fn accept(&mut self) -> bool {
        if self.handshakes.as_ref().is_some_and(|it| !it.has_capacity(PortClass::Clients)) {
            return false;
        }
        let Ok((stream, from)) = self.listener.accept() else { return false };
        let (from, to) = (canonical_addr(from), stream.local_addr().ok().map(|addr| addr.ip()));
        if let Some(filter) = &self.host_filter
            && let Err(text) = filter.check(from.ip(), to, &self.status.membership)
        {
            self.warn(Counter::ClientUnknownHost, &text);
        } else if stream.set_nonblocking(true).is_ok() {
            self.open(TcpStream::from_std(stream), from);
        }
        true
    }

    fn open(&mut self, stream: TcpStream, from: SocketAddr) {
        match self.handshakes.as_ref().zip(self.tls.clone()) {
            Some((handshakes, tls)) => handshakes.accept(PortTls::Requests(tls), stream, from),
            None => self.add(stream, Some(Refusal::TlsRequired)),
        }
    }

    /// Returns false if the handshake thread has no outcome.
    fn take_outcome(&mut self) -> bool {
        match self.handshakes.as_ref().and_then(|it| it.take_outcome(PortClass::Clients)) {
            None => return false,
            Some(Outcome::Plain(stream, _)) => self.add(stream, Some(Refusal::TlsRequired)),
            Some(Outcome::Accepted(Established { stream, session, .. })) => {
                // A token does not count, because the node does not have the users yet.
                let is_anonymous = session.identity == VerifiedIdentity::Anonymous;
                let refusal = is_anonymous.then_some(Refusal::AuthenticationRequired);
                if let rustls::Connection::Server(connection) = session.connection {
                    self.add(StreamOwned::new(connection, stream), refusal);
                }
            }
            Some(Outcome::Failed(Failure { counter, text, .. })) => self.warn(counter, &text),
            Some(Outcome::Dialed(..) | Outcome::PlainZooKeeper(..)) => {}
        }
        true
    }

    fn add(&mut self, stream: impl Stream + 'static, refusal: Option<Refusal>) {
        if self.connections.len() == MAX_CONNECTIONS {
            self.connections.pop_front();
        }
        let stream = Box::new(stream);
        self.connections.push_back(Connection { stream, input: Vec::new(), refusal });
    }

    fn warn(&mut self, counter: Counter, text: &str) {
        self.rate_limiter.log(counter, Level::Warn, self.clock.monotonic(), text);
    }
}

trait Stream: Read + Write + Send {}

impl<T: Read + Write + Send> Stream for T {}

struct Connection {
    stream: Box<dyn Stream>,
    input: Vec<u8>,
    /// The answer to all requests in the mode `require`, if the client has no certificate.
    refusal: Option<Refusal>,
}

impl Connection {
    /// Reads once, and answers the complete requests. After an error, the connection must be
    /// closed. That includes a client that does not read its replies.
    fn serve(
        &mut self,
        status: &Status,
        published: &Published,
        is_tls_required: bool,
    ) -> io::Result<()> {
        let mut chunk = [0; MAX_REQUEST_BYTES];
        match self.stream.read(&mut chunk) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(count) => self.input.extend_from_slice(chunk.get(..count).unwrap_or_default()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            Err(error) => return Err(error),
        }
        let mut output = Vec::new();
        while let Some(request) = frame::parse(&self.input, frame::Kind::Request, MAX_REQUEST_BYTES)
            .map_err(|_| ErrorKind::InvalidData)?
        {
            let result = match self.refusal {
                Some(refusal) if is_tls_required => RequestResult::Refused(refusal),
                _ => execute(&request, status),
            };
            let id = client::request_id(&request).unwrap_or_default();
            match result {
                RequestResult::Done { response: Response::Status(status), .. } => {
                    let mut details = StatusDetails::default();
                    details.takeover_report.clone_from(&published.lock().report);
                    encode_status(id, &status, &details, &mut output);
                }
                result => client::encode_reply(&ClientReply { id, result }, &mut output),
            }
            let consumed = request.encoded_len();
            self.input.drain(..consumed);
        }
        self.stream.write_all(&output)?;
        self.stream.flush()
    }
}

fn execute(request: &frame::Frame<'_>, status: &Status) -> RequestResult<Response> {
    let response = match client::decode_request(request).map(|request| request.op) {
        Ok(Op::Operator(operator)) if *operator == OperatorRequest::Identify => {
            Response::Status(Box::new(status.clone()))
        }
        // The client stays anonymous, and may go on to its request.
        Ok(Op::Authenticate(_)) => {
            Response::Access(Box::new(AccessResponse::Authenticated(Authentication::default())))
        }
        _ => return RequestResult::Refused(Refusal::NoLeader),
    };
    RequestResult::Done { revision: Revision::ZERO, response }
}
