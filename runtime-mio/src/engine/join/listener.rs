//! The ports of a node that waits to be added. One thread serves all connections without
//! blocking, so that idle ones do not delay an operator.

use crate::config::ServerConfig;
use crate::engine::bound_node::BoundNode;
use crate::engine::operator_conn::{MAX_CONNECTIONS, OperatorConn, add_connection};
use crate::engine::start_error::StartError;
use crate::event_log::LogRateLimiter;
use crate::host_filter::HostFilter;
use crate::metrics::Counter;
use crate::net::PortClass;
use crate::net::canonical_addr;
use crate::tls::{
    Failure, Handshakes, LATE_CLIENT_HELLO, NodeTls, Outcome, PortTls, UNEXPECTED_CLIENT_HELLO,
};
use log::Level;
use mio::net::TcpStream;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;
use zabkeeper_client::parts::Clock;
use zabkeeper_core::types::{Incarnation, Revision};
use zabkeeper_core::zab::Status;
use zabkeeper_proto::StatusDetails;
use zabkeeper_tree::api::{Op, OperatorRequest, Refusal, RequestResult, Response};

/// Much less than [`MAX_CONNECTIONS`], so that a new client has several rounds to send its request.
const MAX_ACCEPTS_PER_ROUND: usize = 32;
const IDLE_PAUSE: Duration = Duration::from_millis(20);
/// The pause after a round that has left connections in the listener's queue.
const BUSY_PAUSE: Duration = Duration::from_millis(2);

/// A datagram that tests the election port of a waiting node, and its answer.
pub const PING: &[u8] = b"zabkeeper ping";
pub const PONG: &[u8] = b"zabkeeper pong";

/// What a frontend does while its node does not run yet.
pub trait Standby: Send {
    /// Serves the frontend's ports, without blocking. It is called every few milliseconds.
    fn serve(&mut self);

    /// Adds to what the node tells operators and other nodes.
    fn describe(&self, details: &mut StatusDetails);
}

pub struct JoinListener {
    listener: TcpListener,
    election: UdpSocket,
    standby: Option<Box<dyn Standby>>,
    /// The answer to a request for the node's identity.
    status: Status,
    host_filter: Option<HostFilter>,
    tls: Option<NodeTls>,
    handshakes: Option<Handshakes>,
    connections: VecDeque<OperatorConn>,
    clock: Clock,
    rate_limiter: LogRateLimiter,
}

impl JoinListener {
    pub(super) fn new(bound: &BoundNode, status: Status) -> Result<Self, StartError> {
        Self::clone_sockets(bound, status).map_err(StartError::socket_setup_failed)
    }

    /// Without the id of a data directory, no operator can add the node.
    pub fn without_identity(bound: &BoundNode, config: &ServerConfig) -> Result<Self, StartError> {
        let members = Arc::clone(&config.membership);
        Self::new(bound, Status::initial(config.node, Incarnation::new(0), members))
    }

    #[must_use]
    pub fn with_standby(self, standby: impl Standby + 'static) -> Self {
        Self { standby: Some(Box::new(standby)), ..self }
    }

    fn clone_sockets(bound: &BoundNode, status: Status) -> io::Result<Self> {
        let sockets = &bound.sockets;
        let listener = sockets.request_listener().ok_or(ErrorKind::NotFound)?.try_clone()?;
        listener.set_nonblocking(true)?;
        let election = sockets.clone_election_socket()?;
        election.set_nonblocking(true)?;
        let handshakes = bound.tls.as_ref().map(|_| Handshakes::spawn(MAX_CONNECTIONS, || ()));
        Ok(Self {
            listener,
            election,
            standby: None,
            status,
            host_filter: bound.host_filter.clone(),
            tls: bound.tls.clone(),
            handshakes: handshakes.transpose()?,
            connections: VecDeque::new(),
            clock: Clock::start(),
            rate_limiter: LogRateLimiter::default(),
        })
    }

    /// Answers requests for the node's identity, and refuses all others, until `work` returns.
    pub fn serve_during<T>(self, work: impl FnOnce() -> T) -> T {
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
            if let Some(standby) = &mut self.standby {
                standby.serve();
            }
            let accepted = (0..MAX_ACCEPTS_PER_ROUND).take_while(|_| self.accept()).count();
            let taken = (0..MAX_ACCEPTS_PER_ROUND).take_while(|_| self.take_outcome()).count();
            for mut connection in std::mem::take(&mut self.connections) {
                let execute = |op| execute(op, &self.status);
                if connection.serve(self.tls.as_ref(), || self.details(), execute).is_ok() {
                    self.connections.push_back(connection);
                } else if connection.has_client_hello() {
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
            None => self.add(OperatorConn::plain(stream)),
        }
    }

    /// Returns false if the handshake thread has no outcome.
    fn take_outcome(&mut self) -> bool {
        match self.handshakes.as_ref().and_then(|it| it.take_outcome(PortClass::Clients)) {
            None => return false,
            Some(Outcome::Plain(stream, _)) => self.add(OperatorConn::plain(stream)),
            Some(Outcome::Accepted(established)) => {
                OperatorConn::with_tls(established, |_| true)
                    .into_iter()
                    .for_each(|it| self.add(it));
            }
            Some(Outcome::Failed(Failure { counter, text, .. })) => self.warn(counter, &text),
            Some(Outcome::Dialed(..) | Outcome::PlainAtFrontend(..)) => {}
        }
        true
    }

    fn add(&mut self, connection: OperatorConn) {
        add_connection(&mut self.connections, connection);
    }

    fn details(&self) -> StatusDetails {
        let mut details = StatusDetails::default();
        crate::build_info::VERSION.clone_into(&mut details.release);
        self.standby.iter().for_each(|standby| standby.describe(&mut details));
        details
    }

    fn warn(&mut self, counter: Counter, text: &str) {
        self.rate_limiter.log(counter, Level::Warn, self.clock.monotonic(), text);
    }
}

fn execute(op: Op, status: &Status) -> RequestResult<Response> {
    match op {
        Op::Operator(operator) if *operator == OperatorRequest::Identify => {
            let response = Response::Status(Box::new(status.clone()));
            RequestResult::Done { revision: Revision::ZERO, response }
        }
        _ => RequestResult::Refused(Refusal::NoLeader),
    }
}
