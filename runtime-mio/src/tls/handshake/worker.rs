//! The loop of the handshake thread. Each iteration sorts all new connections into plain text and
//! TLS, but advances only a few handshakes, so plain text never waits long.

use super::admission::{Admission, EvictionPolicy};
use super::exchange::{ExchangeError, PendingHandshake};
use super::outcome::{DialError, Established, Failure, Outcome, PerPortClass, TlsSession};
use super::queues::{Job, Queues};
use crate::metrics::Counter;
use crate::net::PortClass;
use crate::tls::node::NodeTls;
use crate::tls::sniff::{SNIFF_BYTES, is_client_hello};
use crate::tls::trust::{chain_expires_at, describe_refusal, is_certificate_error};
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};
use rustls::pki_types::UnixTime;
use rustls::{ClientConnection, ServerConnection};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use zabkeeper_client::parts::tls::TlsFailure;
use zabkeeper_core::api::VerifiedIdentity;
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
    tls: NodeTls,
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
    class: PortClass,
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
    pub(super) fn new(tls: NodeTls, poll: Poll, queues: Arc<Queues>, max_clients: usize) -> Self {
        Self {
            tls,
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
            // With valid arguments, only a signal makes this fail.
            let _ = self.poll.poll(&mut events, self.poll_timeout());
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
        Some(if may_evict { timeout.min(STALL_TIME / 4) } else { timeout })
    }

    fn begin_job(&mut self, class: PortClass, job: Job) {
        self.should_notify = true;
        match job {
            Job::Accept(stream, addr) => {
                let Ok(id) = self.insert(stream, addr, class, None) else { return };
                let evicted = self.admission.get_mut(class).add(addr.ip(), id);
                self.sniff(id, false);
                // Plain text has left again, and needs no space.
                if let Some(evicted) = evicted
                    && self.connections.contains_key(&id)
                {
                    self.abort(evicted, "too many connections wait for a handshake");
                }
            }
            Job::Dial(dial_id, addr) => {
                let stream = TcpStream::connect(addr);
                match stream.and_then(|stream| self.insert(stream, addr, class, Some(dial_id))) {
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
        class: PortClass,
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
            PendingConnection { stream, addr, class, dial_id, stage, deadline, is_ready: false };
        self.connections.insert(id, connection);
        self.deadlines.insert((deadline, id));
        Ok(id)
    }

    fn remove(&mut self, id: usize) -> Option<PendingConnection> {
        let mut connection = self.connections.remove(&id)?;
        self.deadlines.remove(&(connection.deadline, id));
        self.admission.get_mut(connection.class).remove(connection.addr.ip(), id);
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
        let ready = self.ready.get_mut(connection.class);
        if connection.dial_id.is_some() { ready.push_front(id) } else { ready.push_back(id) }
    }

    /// If `is_final`, no more bytes are awaited. What is not clearly TLS goes to the port's
    /// handler, which has limits and messages for silent and invalid connections.
    fn sniff(&mut self, id: usize, is_final: bool) {
        let Some(connection) = self.connections.get(&id) else { return };
        let mut first_bytes = [0; SNIFF_BYTES];
        let count = connection.stream.peek(&mut first_bytes).unwrap_or(0);
        match is_client_hello(first_bytes.get(..count).unwrap_or_default()) {
            Some(true) => {
                self.admission.get_mut(connection.class).enqueue(connection.addr.ip(), id);
                self.set_stage(id, Stage::Queued, QUEUE_TIMEOUT);
            }
            None if !is_final => {}
            Some(false) | None => {
                if let Some(PendingConnection { stream, addr, class, .. }) = self.remove(id) {
                    self.emit(class, Outcome::Plain(stream, addr));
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
        let created = match (connection.dial_id, connection.class) {
            (Some(_), _) => {
                let (config, name) = self.tls.dial_config();
                ClientConnection::new(config, name).map(rustls::Connection::from)
            }
            (None, PortClass::Nodes) => {
                ServerConnection::new(self.tls.accept_nodes_config()).map(Into::into)
            }
            (None, PortClass::Clients) => {
                ServerConnection::new(self.tls.accept_clients_config()).map(Into::into)
            }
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
        let PendingConnection { stream, addr, class, dial_id, stage, .. } = connection;
        let Stage::Handshaking(exchange) = stage else { return };
        match self.verify_session(exchange.connection, class) {
            Ok(session) => {
                let established = Established { stream, addr, session };
                let outcome = match dial_id {
                    Some(dial_id) => Outcome::Dialed(dial_id, Ok(established)),
                    None => Outcome::Accepted(established),
                };
                self.emit(class, outcome);
            }
            Err(error) => self.report(class, dial_id, refusal(addr, dial_id.is_some(), &error)),
        }
    }

    /// Verifies the certificate again, because a resumed session skips that, and because the CA may
    /// have changed during the handshake.
    fn verify_session(
        &self,
        connection: rustls::Connection,
        class: PortClass,
    ) -> Result<Box<TlsSession>, rustls::Error> {
        let generation = self.tls.generation();
        let trust = &self.tls.credentials().trust;
        let chain = connection.peer_certificates().unwrap_or_default();
        let identity = match class {
            PortClass::Nodes => trust.identify_node(chain, UnixTime::now())?,
            PortClass::Clients if chain.is_empty() => VerifiedIdentity::Anonymous,
            PortClass::Clients => trust.identify(chain, UnixTime::now())?,
        };
        let expires_at = chain_expires_at(chain);
        Ok(Box::new(TlsSession { connection, identity, generation, expires_at }))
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
        let PendingConnection { addr, class, dial_id, .. } = *connection;
        self.report(class, dial_id, refusal(addr, dial_id.is_some(), error));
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

    fn expire(&mut self) {
        let now = Instant::now();
        while let Some(&(_, id)) = self.deadlines.first().filter(|(at, _)| *at <= now) {
            if self.connections.get(&id).is_some_and(|it| matches!(it.stage, Stage::Sniffing)) {
                self.sniff(id, true);
            } else {
                self.abort(id, "it took too long");
            }
        }
    }

    fn abort(&mut self, id: usize, reason: &str) {
        let Some(PendingConnection { addr, class, dial_id, stage, .. }) = self.remove(id) else {
            return;
        };
        if !matches!(stage, Stage::Closing(_)) {
            let text = format!("the TLS handshake with {addr} was not completed: {reason}");
            self.report(class, dial_id, Failure { counter: Counter::TlsHandshakeDropped, text });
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

fn refusal(addr: SocketAddr, is_outgoing: bool, error: &rustls::Error) -> Failure {
    let counter = if is_certificate_error(error) {
        Counter::TlsRefusedCertificate
    } else {
        Counter::TlsRefusedProtocol
    };
    let direction = if is_outgoing { "to" } else { "from" };
    let reason = describe_refusal(error);
    Failure { counter, text: format!("audit: refused the connection {direction} {addr}: {reason}") }
}
