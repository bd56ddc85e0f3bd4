//! The loop of the handshake thread. Each iteration sorts all new connections into plain text and
//! TLS, but advances only a few handshakes, so plain text never waits long.

use super::admission::{Admission, EvictionPolicy};
use super::exchange::{ExchangeError, PendingHandshake};
use super::outcome::{DialError, Established, Failure, Outcome, PerPortClass, TlsSession};
use super::queues::{Job, Queues};
use crate::metrics::Counter;
use crate::net::PortClass;
use crate::tls::port::PortTls;
use crate::tls::sniff::{SNIFF_BYTES, is_client_hello};
use crate::tls::trust::is_certificate_error;
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};
use rustls::{ClientConnection, ServerConnection};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use zabkeeper_client::parts::tls::TlsFailure;
use zabkeeper_core::types::ConnId;

pub(super) const WAKER_TOKEN: Token = Token(usize::MAX);
pub(super) const MAX_NODE_CONNECTIONS: usize = 128;
const MAX_NODE_HANDSHAKES: usize = 64;
const MAX_CLIENT_HANDSHAKES: usize = 192;
/// Time limit for a handshake, and for the first bytes of a connection.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Time limit for waiting until a handshake may start.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(60);
/// A younger handshake is not evicted: it probably only waits for this thread.
const STALL_TIME: Duration = Duration::from_millis(250);
/// Clients get a step in each iteration, because strangers can also connect to the message port.
const STEPS_PER_ITERATION: [(PortClass, usize); 2] =
    [(PortClass::Nodes, 4), (PortClass::Clients, 1)];

pub(super) struct Worker {
    poll: Poll,
    queues: Arc<Queues>,
    connections: BTreeMap<usize, PendingConnection>,
    last_id: usize,
    deadlines: BTreeSet<(Instant, usize)>,
    admission: PerPortClass<Admission>,
    /// Handshakes whose sockets may be ready.
    ready: PerPortClass<VecDeque<usize>>,
    should_notify: bool,
}

struct PendingConnection {
    stream: TcpStream,
    addr: SocketAddr,
    tls: PortTls,
    /// The event loop's id of a connection that this node opens. Admission does not apply to those.
    dial_id: Option<ConnId>,
    stage: Stage,
    deadline: Instant,
    is_ready: bool,
}

enum Stage {
    Sniffing,
    Queued,
    Handshaking(Box<PendingHandshake>),
    /// The handshake has failed, and the failure is reported.
    Closing(Box<PendingHandshake>),
}

impl Worker {
    pub(super) fn new(poll: Poll, queues: Arc<Queues>, max_clients: usize) -> Self {
        Self {
            poll,
            queues,
            connections: BTreeMap::new(),
            last_id: 0,
            deadlines: BTreeSet::new(),
            admission: PerPortClass {
                nodes: Admission::new(
                    EvictionPolicy::OldestFirst,
                    MAX_NODE_CONNECTIONS,
                    MAX_NODE_HANDSHAKES,
                ),
                clients: Admission::new(
                    EvictionPolicy::FairShare,
                    max_clients,
                    MAX_CLIENT_HANDSHAKES,
                ),
            },
            ready: PerPortClass::default(),
            should_notify: false,
        }
    }

    pub(super) fn run(mut self, notify: impl Fn()) {
        let mut events = Events::with_capacity(1024);
        while !self.queues.is_stopped() {
            let (started_at, timeout) = (Instant::now(), self.poll_timeout());
            // With valid arguments, only a signal makes this fail.
            let _ = self.poll.poll(&mut events, timeout);
            for event in &events {
                self.on_event(event.token().0, event.is_read_closed());
            }
            for (class, steps) in STEPS_PER_ITERATION {
                for job in self.queues.take_jobs(class) {
                    self.begin_job(class, job);
                }
                self.start_queued(class);
                for _ in 0..steps {
                    let Some(id) = self.ready.get_mut(class).pop_front() else { break };
                    self.advance(id);
                }
            }
            if let Some(delay) = timeout.map(|timeout| started_at.elapsed().saturating_sub(timeout))
                && delay > STALL_TIME
            {
                self.postpone_deadlines(delay);
            }
            self.expire();
            self.start_queued(PortClass::Nodes);
            self.start_queued(PortClass::Clients);
            if std::mem::take(&mut self.should_notify) {
                notify();
            }
        }
    }

    fn poll_timeout(&self) -> Option<Duration> {
        if !self.ready.nodes.is_empty() || !self.ready.clients.is_empty() {
            return Some(Duration::ZERO);
        }
        let (deadline, _) = self.deadlines.first()?;
        let timeout = deadline.saturating_duration_since(Instant::now());
        let may_evict = self.admission.nodes.has_queued() || self.admission.clients.has_queued();
        Some(if may_evict { timeout.min(STALL_TIME / 4) } else { timeout.min(STALL_TIME) })
    }

    fn begin_job(&mut self, class: PortClass, job: Job) {
        self.should_notify = true;
        match job {
            Job::Accept(tls, stream, addr) => {
                let Ok(id) = self.insert(stream, addr, tls, None) else { return };
                let evicted = self.admission.get_mut(class).add(addr.ip(), id);
                self.sniff(id, false);
                // Plain text has left again, and needs no space.
                if let Some(evicted) = evicted
                    && self.connections.contains_key(&id)
                {
                    self.abort(evicted, "too many connections wait for a handshake");
                }
            }
            Job::Dial(tls, dial_id, addr) => {
                let tls = PortTls::Messages(tls);
                let stream = TcpStream::connect(addr);
                match stream.and_then(|stream| self.insert(stream, addr, tls, Some(dial_id))) {
                    Ok(id) => self.start(id),
                    Err(error) => {
                        self.emit(class, Outcome::Dialed(dial_id, Err(dial_error(&error))))
                    }
                }
            }
        }
    }

    fn insert(
        &mut self,
        mut stream: TcpStream,
        addr: SocketAddr,
        tls: PortTls,
        dial_id: Option<ConnId>,
    ) -> io::Result<usize> {
        self.last_id += 1;
        let id = self.last_id;
        let interest = Interest::READABLE | Interest::WRITABLE;
        self.poll.registry().register(&mut stream, Token(id), interest)?;
        // The handshake also works without this option, only more slowly.
        let _ = stream.set_nodelay(true);
        let deadline = Instant::now() + HANDSHAKE_TIMEOUT;
        let stage = Stage::Sniffing;
        let connection =
            PendingConnection { stream, addr, tls, dial_id, stage, deadline, is_ready: false };
        self.connections.insert(id, connection);
        self.deadlines.insert((deadline, id));
        Ok(id)
    }

    fn remove(&mut self, id: usize) -> Option<PendingConnection> {
        let mut connection = self.connections.remove(&id)?;
        self.deadlines.remove(&(connection.deadline, id));
        self.admission.get_mut(connection.tls.class()).remove(connection.addr.ip(), id);
        // If this fails, events with the old token are ignored.
        let _ = self.poll.registry().deregister(&mut connection.stream);
        Some(connection)
    }

    fn set_stage(&mut self, id: usize, stage: Stage, timeout: Duration) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        self.deadlines.remove(&(connection.deadline, id));
        connection.stage = stage;
        connection.deadline = Instant::now() + timeout;
        self.deadlines.insert((connection.deadline, id));
    }

    fn on_event(&mut self, id: usize, is_closed: bool) {
        let Some(connection) = self.connections.get(&id) else { return };
        match connection.stage {
            Stage::Sniffing => self.sniff(id, is_closed),
            Stage::Queued if is_closed => self.abort(id, "the other side has stopped waiting"),
            Stage::Queued => {}
            Stage::Handshaking(_) | Stage::Closing(_) => self.mark_ready(id),
        }
    }

    fn mark_ready(&mut self, id: usize) {
        let Some(connection) = self.connections.get_mut(&id).filter(|it| !it.is_ready) else {
            return;
        };
        connection.is_ready = true;
        let ready = self.ready.get_mut(connection.tls.class());
        if connection.dial_id.is_some() { ready.push_front(id) } else { ready.push_back(id) }
    }

    /// If `is_final`, no more bytes are awaited. What is not clearly TLS goes to the port's
    /// handler, which has limits and messages for silent and invalid connections. A port that
    /// requires TLS closes it instead, and does not log a health check that sends nothing.
    fn sniff(&mut self, id: usize, is_final: bool) {
        let Some(connection) = self.connections.get(&id) else { return };
        let mut first_bytes = [0; SNIFF_BYTES];
        let count = connection.stream.peek(&mut first_bytes).unwrap_or(0);
        match is_client_hello(first_bytes.get(..count).unwrap_or_default()) {
            Some(true) => {
                self.admission.get_mut(connection.tls.class()).enqueue(connection.addr.ip(), id);
                self.set_stage(id, Stage::Queued, QUEUE_TIMEOUT);
            }
            None if !is_final => {}
            Some(false) | None => {
                let Some(PendingConnection { stream, addr, tls, .. }) = self.remove(id) else {
                    return;
                };
                let frontend_port = tls.frontend_port();
                match (tls.plain_text_refusal(), frontend_port) {
                    (None, None) => self.emit(tls.class(), Outcome::Plain(stream, addr)),
                    (None, Some(index)) => {
                        self.emit(tls.class(), Outcome::PlainAtFrontend(index, stream, addr));
                    }
                    (Some(reason), _) if count > 0 => {
                        let text = format!("audit: refused the connection from {addr}: {reason}");
                        let counter = Counter::TlsRefusedProtocol;
                        self.report(tls.class(), None, Failure { counter, text, frontend_port });
                    }
                    (Some(_), _) => {}
                }
            }
        }
    }

    fn start_queued(&mut self, class: PortClass) {
        let stalled_deadline = Instant::now() + HANDSHAKE_TIMEOUT - STALL_TIME;
        loop {
            let is_stalled =
                |id| self.connections.get(&id).is_some_and(|it| it.deadline < stalled_deadline);
            let Some(turn) = self.admission.get_mut(class).next_turn(is_stalled) else { return };
            if let Some(evicted) = turn.evicted {
                self.abort(evicted, "its address has the most unfinished handshakes");
            }
            self.start(turn.id);
        }
    }

    fn start(&mut self, id: usize) {
        let Some(connection) = self.connections.get(&id) else { return };
        let created = match &connection.tls {
            PortTls::Messages(tls) if connection.dial_id.is_some() => {
                let (config, name) = tls.dial_config();
                ClientConnection::new(config, name).map(rustls::Connection::from)
            }
            tls => tls.accept_config().and_then(ServerConnection::new).map(Into::into),
        };
        match created {
            Ok(tls) => {
                let stage = Stage::Handshaking(Box::new(PendingHandshake::new(tls)));
                self.set_stage(id, stage, HANDSHAKE_TIMEOUT);
                self.mark_ready(id);
            }
            Err(error) => self.abort(id, &error.to_string()),
        }
    }

    fn advance(&mut self, id: usize) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.is_ready = false;
        let result = match &mut connection.stage {
            Stage::Handshaking(exchange) => exchange.advance(&mut connection.stream),
            Stage::Closing(exchange) => {
                if exchange.discard_input(&mut connection.stream) {
                    self.remove(id);
                }
                return;
            }
            Stage::Sniffing | Stage::Queued => return,
        };
        match result {
            Ok(false) => {}
            Ok(true) => self.finish(id),
            Err(ExchangeError::Tls(error)) => self.refuse(id, &error),
            Err(ExchangeError::Socket(error)) => self.on_socket_error(id, &error),
        }
    }

    fn finish(&mut self, id: usize) {
        let Some(connection) = self.remove(id) else { return };
        let PendingConnection { stream, addr, tls, dial_id, stage, .. } = connection;
        let class = tls.class();
        let Stage::Handshaking(exchange) = stage else { return };
        match TlsSession::verify(exchange.connection, &tls) {
            Ok(session) => {
                let established =
                    Established { stream, addr, session, frontend_port: tls.frontend_port() };
                let outcome = match dial_id {
                    Some(dial_id) => Outcome::Dialed(dial_id, Ok(established)),
                    None => Outcome::Accepted(established),
                };
                self.emit(class, outcome);
            }
            Err(error) => {
                self.report(class, dial_id, refusal(&tls, addr, dial_id.is_some(), &error))
            }
        }
    }

    fn refuse(&mut self, id: usize, error: &rustls::Error) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if let Some(dial_id) = connection.dial_id
            && TlsFailure::Protocol(error.clone()).suggests_plain_text()
        {
            self.remove(id);
            self.emit(PortClass::Nodes, Outcome::Dialed(dial_id, Err(DialError::NoTls)));
            return;
        }
        if let Stage::Handshaking(exchange) =
            std::mem::replace(&mut connection.stage, Stage::Queued)
        {
            connection.stage = Stage::Closing(exchange);
        }
        let PendingConnection { addr, ref tls, dial_id, .. } = *connection;
        let (class, failure) = (tls.class(), refusal(tls, addr, dial_id.is_some(), error));
        self.report(class, dial_id, failure);
        self.mark_ready(id);
    }

    fn on_socket_error(&mut self, id: usize, error: &io::Error) {
        let Some(connection) = self.connections.get(&id) else { return };
        let is_silent =
            matches!(&connection.stage, Stage::Handshaking(it) if it.received_bytes == 0);
        match connection.dial_id {
            // Elections dial nodes that are down all the time, so this is not logged.
            Some(dial_id) if is_silent => {
                self.remove(id);
                self.emit(PortClass::Nodes, Outcome::Dialed(dial_id, Err(dial_error(error))));
            }
            _ => self.abort(id, &error.to_string()),
        }
    }

    /// The time for which this thread could not run does not count against the other side.
    fn postpone_deadlines(&mut self, delay: Duration) {
        self.connections.values_mut().for_each(|connection| connection.deadline += delay);
        self.deadlines = self.connections.iter().map(|(id, it)| (it.deadline, *id)).collect();
    }

    fn expire(&mut self) {
        let now = Instant::now();
        while let Some(&(_, id)) = self.deadlines.first().filter(|(at, _)| *at <= now) {
            let may_be_plain = |connection: &PendingConnection| {
                matches!(connection.stage, Stage::Sniffing)
                    && connection.tls.plain_text_refusal().is_none()
            };
            if self.connections.get(&id).is_some_and(may_be_plain) {
                self.sniff(id, true);
            } else if let Some(connection) = self.connections.get_mut(&id).filter(|it| it.is_ready)
            {
                // The other side has done its part, and waits for this thread.
                self.deadlines.remove(&(connection.deadline, id));
                connection.deadline = now + STALL_TIME;
                self.deadlines.insert((connection.deadline, id));
            } else {
                self.abort(id, "it took too long");
            }
        }
    }

    fn abort(&mut self, id: usize, reason: &str) {
        let Some(PendingConnection { addr, tls, dial_id, stage, .. }) = self.remove(id) else {
            return;
        };
        if !matches!(stage, Stage::Closing(_)) {
            let text = format!("the TLS handshake with {addr} was not completed: {reason}");
            let counter = Counter::TlsHandshakeDropped;
            self.report(
                tls.class(),
                dial_id,
                Failure { counter, text, frontend_port: tls.frontend_port() },
            );
        }
    }

    fn report(&mut self, class: PortClass, dial_id: Option<ConnId>, failure: Failure) {
        self.emit(class, Outcome::Failed(failure));
        if let Some(dial_id) = dial_id {
            self.emit(class, Outcome::Dialed(dial_id, Err(DialError::Failed)));
        }
    }

    fn emit(&mut self, class: PortClass, outcome: Outcome) {
        self.queues.push_outcome(class, outcome);
        self.should_notify = true;
    }
}

fn dial_error(error: &io::Error) -> DialError {
    match error.kind() {
        ErrorKind::ConnectionRefused => DialError::Refused,
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => DialError::NoTls,
        _ => DialError::Failed,
    }
}

fn refusal(tls: &PortTls, addr: SocketAddr, is_outgoing: bool, error: &rustls::Error) -> Failure {
    let counter = if is_certificate_error(error) {
        Counter::TlsRefusedCertificate
    } else {
        Counter::TlsRefusedProtocol
    };
    let direction = if is_outgoing { "to" } else { "from" };
    let reason = tls.describe_refusal(error);
    let text = format!("audit: refused the connection {direction} {addr}: {reason}");
    Failure { counter, text, frontend_port: tls.frontend_port() }
}
