//! The connections of a client. Opening a connection does not block. All connections make progress
//! only during [`SocketSet::wait`].

mod admission;
pub(crate) mod endpoints;
mod failures;
pub(crate) mod node_socket;
pub(crate) mod own_node;
mod probe;
mod replies;

use crate::endpoint_list::parse_endpoint;
use crate::error::{ClientError, FailedEndpoints};
use crate::fork::check_not_forked;
use crate::member_cache::MemberCache;
use crate::net::connector::Connector;
use crate::net::resolver::Resolver;
use crate::options::Options;
use crate::random;
use crate::trace::Tracer;
use admission::{CandidateNode, NodeAdmission};
use endpoints::{EndpointFailure, Endpoints};
use mio::{Events, Poll, Token, Waker};
use node_socket::NodeSocket;
use own_node::OwnNode;
use rand::seq::SliceRandom;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use zabkeeper_core::types::{ConnId, Micros, RequestId};
use zabkeeper_proto::StatusDetails;
use zabkeeper_proto::client::{ClientRequest, encode_request};
use zabkeeper_tree::api::{Op, Refusal, Response};
use zabkeeper_tree::client::{Event as MachineEvent, NodeEnsemble};

type Event = MachineEvent<Op, Response>;

/// An event for the state machine.
#[derive(Debug)]
pub(super) enum SocketEvent {
    /// A connection is open, and the node has described its ensemble.
    Connected(ConnId, NodeEnsemble),
    /// A part of a reply was received, or a part of the queued requests was sent.
    Progress(ConnId),
    /// The endpoints belong to different ensembles, so no request may be sent.
    MixedEnsembles(FailedEndpoints),
    /// A connection could not be opened, because the node and the client do not accept each other.
    Denied(ConnId, Refusal),
    /// Any other event.
    Event(Event),
}

/// Interval at which the client repeats the status request on open connections, to learn whether
/// their nodes serve.
const STATUS_REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// The token of the waker, which interrupts the poll, for example after a lookup. The tokens of
/// connections start from 1.
const WAKER_TOKEN: Token = Token(0);

/// All connections of a client.
#[derive(Debug)]
pub(super) struct SocketSet {
    poll: Poll,
    connector: Connector,
    resolver: Resolver,
    poll_events: Events,
    endpoints: Endpoints,
    cache: MemberCache,
    admission: NodeAdmission,
    /// The connection whose node has answered, but has not been accepted yet. A client opens only
    /// one connection at a time.
    candidate: Option<CandidateNode>,
    /// A denial at one address of the connection that is being opened. If the other addresses fail,
    /// too, it explains more than their errors.
    pending_denial: Option<(ConnId, EndpointFailure)>,
    pub(super) own_node: OwnNode,
    /// Time limit for opening a connection.
    connect_timeout: Duration,
    conns: BTreeMap<ConnId, NodeSocket>,
    /// Events that [`SocketSet::wait`] has not returned yet.
    pending_events: Vec<SocketEvent>,
    tracer: Tracer,
    /// Id of the process that has created the connections. A forked child process must not use
    /// them.
    owner_pid: u32,
    /// True while connection failures are not reported, because the client only looks for new
    /// members and no caller waits.
    pub(super) suppress_failure_reports: bool,
    /// What accompanied the last status that a caller has requested.
    pub(super) status_details: StatusDetails,
}

impl SocketSet {
    /// Checks the endpoints, but does not connect to them yet.
    pub(super) fn open(options: &Options, cache: &MemberCache) -> Result<Self, ClientError> {
        let names = options.endpoints.iter().map(|name| parse_endpoint(name));
        let mut names = names.collect::<Result<Vec<_>, _>>()?;
        if names.is_empty() {
            return Err(ClientError::Options("there is no endpoint".to_owned()));
        }
        if options.shuffle {
            names.shuffle(&mut random::new_rng());
        }
        let tracer = Tracer { hook: options.hook.clone(), ..Tracer::default() };
        let connect_timeout =
            Duration::from_micros(options.state_machine_config().connect_timeout.get());
        // With `fail_fast`, the caller wants to know whether these endpoints work. So the client
        // does not connect to other members.
        let endpoints = Endpoints::new(names, !options.fail_fast, cache.clone());
        let poll = Poll::new().map_err(ClientError::from_poll_error)?;
        let waker =
            Waker::new(poll.registry(), WAKER_TOKEN).map_err(ClientError::from_poll_error)?;
        Ok(Self {
            poll,
            connector: options.connector.clone(),
            resolver: Resolver::new(Arc::new(waker)),
            poll_events: Events::with_capacity(64),
            endpoints,
            cache: cache.clone(),
            admission: NodeAdmission::new(
                cache.clone(),
                options.connector.clone(),
                options.timeout,
            ),
            candidate: None,
            pending_denial: None,
            own_node: OwnNode::Unusable,
            connect_timeout,
            conns: BTreeMap::new(),
            pending_events: Vec::new(),
            tracer,
            owner_pid: std::process::id(),
            suppress_failure_reports: false,
            status_details: StatusDetails::default(),
        })
    }

    pub(super) const fn endpoints(&self) -> &Endpoints {
        &self.endpoints
    }

    /// The hook and the counters of this client.
    pub(super) const fn tracer(&self) -> &Tracer {
        &self.tracer
    }

    /// Makes the client ignore panics of the hook. See [`Tracer::catch_hook_panics`].
    pub(super) fn catch_hook_panics(&mut self) {
        self.tracer.catch_hook_panics();
    }

    /// True if a connection is open, and the node has answered on it.
    pub(super) fn is_open(&self) -> bool {
        self.conns.values().any(NodeSocket::is_open)
    }

    /// Returns a waker with which another thread can interrupt [`SocketSet::wait`].
    pub(super) fn waker(&self) -> Arc<Waker> {
        self.resolver.waker()
    }

    /// Starts to open a connection. [`SocketSet::wait`] reports the result.
    pub(super) fn connect(&mut self, conn: ConnId, endpoint: usize) {
        let Some(name) = self.endpoints.next_target_address(endpoint) else {
            return;
        };
        match self.resolver.resolve(&name, conn, endpoint) {
            Some(Ok(addrs)) => self.connect_least_recently_tried(conn, endpoint, addrs),
            Some(Err(error)) => {
                self.connect_next_addr(conn, endpoint, VecDeque::new(), Some(error.to_string()))
            }
            // The lookup is in progress. `wait` begins to connect once the addresses are known.
            None => {}
        }
    }

    fn connect_least_recently_tried(
        &mut self,
        conn: ConnId,
        endpoint: usize,
        mut addrs: VecDeque<SocketAddr>,
    ) {
        self.endpoints.sort_by_least_recently_tried(endpoint, &mut addrs);
        self.connect_next_addr(conn, endpoint, addrs, None);
    }

    fn connect_next_addr(
        &mut self,
        conn: ConnId,
        endpoint: usize,
        mut untried_addrs: VecDeque<SocketAddr>,
        mut last_reason: Option<String>,
    ) {
        while let Some(addr) = untried_addrs.pop_front() {
            let name = self.endpoints.last_target_address(endpoint);
            match self.connector.dial(name, addr, conn_token(conn), self.poll.registry()) {
                Ok(attempt) => {
                    let socket =
                        NodeSocket::new(endpoint, attempt, untried_addrs, self.connect_timeout);
                    self.conns.insert(conn, socket);
                    return;
                }
                Err(error) => last_reason = Some(error.to_string()),
            }
        }
        let reason = last_reason.unwrap_or_else(|| "it has no address".to_owned());
        self.report_connect_failure(conn, endpoint, EndpointFailure::Connect(reason));
    }

    /// Closes a connection, or cancels the attempt to open it.
    pub(super) fn close(&mut self, conn: ConnId) {
        if let Some(endpoint) = self.resolver.cancel_wait(conn) {
            let reason = "its name was not resolved in time".to_owned();
            self.record_failure(endpoint, EndpointFailure::Connect(reason));
        }
        self.drop_candidate_node(conn);
        let Some(socket) = self.conns.remove(&conn) else {
            return;
        };
        let reason = match &socket.protocol {
            None => "no answer to the attempt to connect",
            Some(protocol) if !protocol.is_open() => "it accepts connections and says nothing",
            Some(protocol) => {
                // After a normal close, the node would still execute the abandoned requests,
                // because the client might only have stopped sending. If the reset cannot be set
                // up, that is the only harm.
                if protocol.has_unanswered_requests() {
                    let _ = socket.conn.reset_on_drop();
                }
                if protocol.has_unanswered_requests() || !socket.is_serving {
                    self.endpoints.rotate_target_address(socket.endpoint_index);
                }
                return;
            }
        };
        let failure = EndpointFailure::Connect(reason.to_owned());
        let failure = self.take_pending_denial(conn).unwrap_or(failure);
        self.record_failure(socket.endpoint_index, failure);
        let name = self.endpoints.last_target_address(socket.endpoint_index);
        self.resolver.save_untried_addrs(socket.endpoint_index, name, socket.untried_addrs);
    }

    /// Queues a request. The next [`SocketSet::wait`] sends it.
    pub(super) fn send(&mut self, conn: ConnId, id: RequestId, op: Op, node_timeout: Micros) {
        let timeout_ms = u32::try_from(node_timeout.get() / 1000).unwrap_or(u32::MAX);
        let request = ClientRequest { id: id.get(), timeout_ms, op };
        if let Some(socket) = self.conns.get_mut(&conn)
            && let Some(protocol) = &mut socket.protocol
        {
            protocol.register_request(request.id, &request.op);
            let output = socket.conn.output();
            let len_before = output.len();
            encode_request(&request, output);
            self.tracer.counters.bytes_sent.add(output.len() - len_before);
        }
    }

    /// Writes queued data, waits for events or the timeout, and returns the events.
    pub(super) fn wait(&mut self, timeout: Option<Duration>) -> io::Result<Vec<SocketEvent>> {
        // After a fork, both processes would read from the same connections, and get each other's
        // replies.
        check_not_forked(self.owner_pid)?;
        self.refresh_node_status();
        let with_unsent_data = |(conn, socket): (&ConnId, &NodeSocket)| {
            (socket.protocol.is_some() && socket.conn.unsent_len() > 0).then_some(*conn)
        };
        let writers: Vec<_> = self.conns.iter().filter_map(with_unsent_data).collect();
        for conn in writers {
            self.run_io(conn, NodeSocket::write);
        }
        let timeout = self.time_until_next_work().into_iter().chain(timeout).min();
        match self.poll.poll(&mut self.poll_events, timeout) {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            result => result?,
        }
        let mut ready_conns = Vec::new();
        for event in self.poll_events.iter().filter(|event| event.token() != WAKER_TOKEN) {
            let conn = conn_id(event.token());
            if let Some(socket) = self.conns.get_mut(&conn) {
                socket.on_event(event);
            }
            ready_conns.push(conn);
        }
        for conn in ready_conns {
            self.on_ready(conn);
        }
        self.decide_node_admission();
        self.connect_to_resolved_addrs();
        self.try_other_addresses();
        for (conn, socket) in &mut self.conns {
            if socket.take_transfer_progress() {
                self.pending_events.push(SocketEvent::Progress(*conn));
            }
        }
        Ok(std::mem::take(&mut self.pending_events))
    }

    /// The longest time for which [`SocketSet::wait`] may block. `None` if there is no limit.
    fn time_until_next_work(&self) -> Option<Duration> {
        if !self.pending_events.is_empty() {
            return Some(Duration::ZERO);
        }
        let attempts = self.conns.values().filter_map(NodeSocket::time_until_next_attempt);
        let probe_timeout =
            self.candidate.as_ref().and_then(|_| self.admission.remaining_probe_time());
        attempts.chain(self.resolver.time_until_fallback()).chain(probe_timeout).min()
    }

    fn refresh_node_status(&mut self) {
        for socket in self.conns.values_mut() {
            if socket.is_open() && socket.last_status_request_at.elapsed() > STATUS_REFRESH_INTERVAL
            {
                socket.send_status_request();
            }
        }
    }

    /// Forgets earlier failures, so that [`Endpoints::fail_fast_error`] considers only later
    /// attempts.
    pub(super) fn clear_endpoint_failures(&mut self) {
        self.endpoints.clear_failures();
    }

    fn connect_to_resolved_addrs(&mut self) {
        for (conn, endpoint, result) in self.resolver.take_results() {
            match result {
                Ok(addrs) => self.connect_least_recently_tried(conn, endpoint, addrs),
                Err(error) => {
                    self.connect_next_addr(conn, endpoint, VecDeque::new(), Some(error.to_string()))
                }
            }
        }
    }

    /// For each connection on which no node has answered yet, tries the next address if it is due.
    fn try_other_addresses(&mut self) {
        for (conn, socket) in &mut self.conns {
            let Some(addr) = socket.take_due_address() else { continue };
            let name = self.endpoints.last_target_address(socket.endpoint_index);
            // Ignore errors: an address to which no attempt can start is treated like one that does
            // not answer.
            if let Ok(attempt) =
                self.connector.dial(name, addr, conn_token(*conn), self.poll.registry())
            {
                socket.add_connect_attempt(attempt);
            }
        }
    }

    fn on_ready(&mut self, conn: ConnId) {
        for _ in 0..self.conns.get(&conn).map_or(0, NodeSocket::attempt_count) {
            self.poll_connect_attempt(conn);
            if let Some(socket) = self.conns.get_mut(&conn) {
                socket.rotate_connect_attempts();
            }
        }
    }

    fn poll_connect_attempt(&mut self, conn: ConnId) {
        match self.conns.get(&conn).map(|socket| socket.protocol.is_some()) {
            Some(false) => self.finish_connect(conn),
            Some(true) => {}
            None => return,
        }
        self.run_io(conn, NodeSocket::write);
        self.run_io(conn, NodeSocket::read);
        self.process_replies(conn);
    }

    fn finish_connect(&mut self, conn: ConnId) {
        let Some(socket) = self.conns.get_mut(&conn) else {
            return;
        };
        let error = match socket.conn.poll_connect() {
            Ok(Some(())) => {
                socket.set_socket_options();
                socket.send_status_request();
                // With TLS, the token is that of a user, which all nodes treat alike.
                if socket.has_token() && !self.connector.has_tls() {
                    self.own_node.on_token_sent(socket.endpoint_index);
                }
                return;
            }
            // The attempt to connect is still in progress.
            Ok(None) => return,
            Err(error) => error,
        };
        if let Some(socket) = self.conns.remove(&conn) {
            self.try_remaining_addrs(conn, socket, error.to_string());
        }
    }

    /// Reads from or writes to a connection, if it is connected.
    fn run_io(&mut self, conn: ConnId, io_fn: fn(&mut NodeSocket) -> io::Result<()>) {
        let is_connected = |socket: &&mut NodeSocket| socket.protocol.is_some();
        let Some(socket) = self.conns.get_mut(&conn).filter(is_connected) else {
            return;
        };
        if let Err(error) = io_fn(socket) {
            // Replies that arrived before the error are valid, so process them first. If a write
            // has failed, they may not have been read yet.
            let _ = socket.read();
            if self.process_replies(conn) {
                self.close_with_failure(conn, EndpointFailure::from_io_error(&error));
            }
        }
    }

    /// Returns true if the node of this connection was waiting to be accepted.
    fn drop_candidate_node(&mut self, conn: ConnId) -> bool {
        self.candidate.take_if(|candidate| candidate.conn == conn).is_some()
    }
}

/// Converts a connection's number to a token. The numbers start from 1 in each client, and never
/// reach the limit of `usize`.
#[allow(clippy::cast_possible_truncation)]
fn conn_token(conn: ConnId) -> Token {
    Token(conn.get() as usize)
}

fn conn_id(token: Token) -> ConnId {
    ConnId::new(token.0 as u64)
}

#[cfg(test)]
pub(super) mod tests;
#[cfg(test)]
#[cfg(feature = "tls")]
mod tls_tests;
