//! The connections of a client. Opening a connection does not block. All connections make progress
//! only during [`Sockets::wait`].

mod admission;
mod probe;
mod replies;

pub(super) use probe::WakeGuard;

use super::endpoint::endpoint;
use super::endpoints::{Endpoints, Trouble};
use super::member_cache::MemberCache;
use super::names::Names;
use super::options::config;
use super::socket::Socket;
use super::trace::{Trace, Traced};
use super::{ClientError, ClientOptions, Tried, random};
use crate::conn::Conn;
use admission::{Admission, Candidate};
use mio::{Events, Poll, Token, Waker};
use rand::seq::SliceRandom;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use zabkeeper_core::client::{Event as MachineEvent, NodeEnsemble};
use zabkeeper_core::store::{Answer, Op};
use zabkeeper_core::words::ConnId;
use zabkeeper_proto::client::{ClientRequest, encode_request};

type Event = MachineEvent<Op, Answer>;

/// An event for the state machine.
#[derive(Debug)]
pub(super) enum News {
    /// A connection is open, and the node has described its ensemble.
    Connected(ConnId, NodeEnsemble),
    /// A part of an answer was received, or a part of the queued requests was sent.
    Progress(ConnId),
    /// The endpoints belong to different ensembles, so no request may be sent.
    MixedEnsembles(Tried),
    /// Any other event.
    Event(Event),
}

/// Interval at which the client repeats the status request on open connections, to learn of new
/// members from nodes before release 0.3.0, which send no notifications.
const GREET_AGAIN: Duration = Duration::from_secs(5);
/// The token of the waker, which interrupts the poll, for example after a lookup. The tokens of
/// connections start from 1.
const LOOKED_UP: Token = Token(0);

/// All connections of a client.
#[derive(Debug)]
pub(super) struct Sockets {
    poll: Poll,
    names: Names,
    ready: Events,
    endpoints: Endpoints,
    cache: MemberCache,
    admission: Admission,
    /// The connection whose node has answered, but has not been accepted yet. A client opens only
    /// one connection at a time.
    candidate: Option<(ConnId, Candidate)>,
    /// Time limit for opening a connection.
    patience: Duration,
    conns: BTreeMap<ConnId, Socket>,
    /// Events that [`Sockets::wait`] has not returned yet.
    news: Vec<News>,
    trace: Trace,
    /// Id of the process that has created the connections. A forked child process must not use
    /// them.
    process: u32,
    /// True while connection failures are not reported, because the client only looks for new
    /// members and no caller waits.
    pub(super) quiet: bool,
}

impl Sockets {
    /// Checks the endpoints, but does not connect to them yet.
    pub(super) fn open(options: &ClientOptions, cache: &MemberCache) -> Result<Self, ClientError> {
        let names = options.endpoints.iter().map(|name| endpoint(name));
        let mut names = names.collect::<Result<Vec<_>, _>>()?;
        if names.is_empty() {
            return Err(ClientError::Options("there is no endpoint".to_owned()));
        }
        if options.shuffle {
            names.shuffle(&mut random::generator());
        }
        let trace = Trace { hook: options.hook.clone(), ..Trace::default() };
        let patience = Duration::from_micros(config(options).connect_timeout.get());
        // With `fail_fast`, the caller wants to know whether these endpoints work. So the client
        // does not connect to other members.
        let endpoints = Endpoints::new(names, !options.fail_fast, cache.clone());
        let poll = Poll::new().map_err(ClientError::sockets)?;
        let waker = Waker::new(poll.registry(), LOOKED_UP).map_err(ClientError::sockets)?;
        Ok(Self {
            poll,
            names: Names::new(Arc::new(waker)),
            ready: Events::with_capacity(64),
            endpoints,
            cache: cache.clone(),
            admission: Admission::new(cache.clone(), options.timeout),
            candidate: None,
            patience,
            conns: BTreeMap::new(),
            news: Vec::new(),
            trace,
            process: std::process::id(),
            quiet: false,
        })
    }

    pub(super) const fn endpoints(&self) -> &Endpoints {
        &self.endpoints
    }

    /// The hook and the counters of this client.
    pub(super) const fn trace(&self) -> &Trace {
        &self.trace
    }

    /// Makes the client ignore panics of the hook. See [`Trace::catch_panics`].
    pub(super) fn catch_panics(&mut self) {
        self.trace.catch_panics();
    }

    /// True if a connection is open, and the node has answered on it.
    pub(super) fn is_open(&self) -> bool {
        self.conns.values().any(Socket::is_open)
    }

    /// Returns a waker with which another thread can interrupt [`Sockets::wait`].
    pub(super) fn waker(&self) -> Arc<Waker> {
        self.names.waker()
    }

    /// Starts to open a connection. [`Sockets::wait`] reports the result.
    pub(super) fn connect(&mut self, conn: ConnId, endpoint: usize) {
        let Some(name) = self.endpoints.next(endpoint) else {
            return;
        };
        match self.names.find(&name, conn, endpoint) {
            Some(Ok(addrs)) => self.connect_any(conn, endpoint, addrs),
            Some(Err(error)) => self.connect_next(conn, endpoint, VecDeque::new(), Some(error)),
            // The lookup is in progress. `wait` begins to connect once the addresses are known.
            None => {}
        }
    }

    fn connect_any(&mut self, conn: ConnId, endpoint: usize, mut addrs: VecDeque<SocketAddr>) {
        self.endpoints.sort(endpoint, &mut addrs);
        self.connect_next(conn, endpoint, addrs, None);
    }

    fn connect_next(
        &mut self,
        conn: ConnId,
        endpoint: usize,
        mut others: VecDeque<SocketAddr>,
        mut error: Option<io::Error>,
    ) {
        while let Some(addr) = others.pop_front() {
            match Conn::dial(addr, token(conn), self.poll.registry()) {
                Ok(opening) => {
                    let socket = Socket::new(endpoint, opening, others, self.patience);
                    self.conns.insert(conn, socket);
                    return;
                }
                Err(failed) => error = Some(failed),
            }
        }
        let why = error.map_or_else(|| "it has no address".to_owned(), |e| e.to_string());
        self.trouble(endpoint, Trouble::Connect(why));
        self.news.push(News::Event(Event::ConnectFailed(conn)));
    }

    /// Closes a connection, or cancels the attempt to open it.
    pub(super) fn close(&mut self, conn: ConnId) {
        if let Some(endpoint) = self.names.forget(conn) {
            let why = "its name was not resolved in time".to_owned();
            self.trouble(endpoint, Trouble::Connect(why));
        }
        self.candidate.take_if(|(candidate, _)| *candidate == conn);
        let Some(socket) = self.conns.remove(&conn) else {
            return;
        };
        let why = match &socket.talk {
            None => "no answer to the attempt to connect",
            Some(talk) if !talk.is_open() => "it accepts connections and says nothing",
            Some(talk) => {
                // After a normal close, the node would still execute the abandoned requests,
                // because the client might only have stopped sending. If the reset cannot be set
                // up, that is the only harm.
                if talk.is_waiting() {
                    let _ = socket.conn.reset_on_drop();
                }
                if talk.is_waiting() || !socket.is_serving {
                    self.endpoints.rotate(socket.endpoint);
                }
                return;
            }
        };
        self.trouble(socket.endpoint, Trouble::Connect(why.to_owned()));
        let name = self.endpoints.used(socket.endpoint);
        self.names.keep(socket.endpoint, name, socket.others);
    }

    /// Queues a request. The next [`Sockets::wait`] sends it.
    pub(super) fn send(&mut self, conn: ConnId, request: &ClientRequest) {
        if let Some(socket) = self.conns.get_mut(&conn)
            && let Some(talk) = &mut socket.talk
        {
            talk.ask(request.id, &request.op);
            let output = socket.conn.output();
            let before = output.len();
            encode_request(request, output);
            self.trace.counters.bytes_sent.add(output.len() - before);
        }
    }

    /// Writes queued data, waits for events or the timeout, and returns the events.
    pub(super) fn wait(&mut self, timeout: Option<Duration>) -> io::Result<Vec<News>> {
        // After a fork, both processes would read from the same connections, and get each other's
        // answers.
        check_process(self.process)?;
        self.greet_again();
        let unsent = |(conn, socket): (&ConnId, &Socket)| {
            (socket.talk.is_some() && socket.conn.backlog() > 0).then_some(*conn)
        };
        let writers: Vec<_> = self.conns.iter().filter_map(unsent).collect();
        for conn in writers {
            self.drive(conn, Socket::write);
        }
        let timeout = match self.news.is_empty() {
            true => {
                let attempts = self.conns.values().filter_map(Socket::next_attempt);
                let probe = self.candidate.as_ref().and_then(|_| self.admission.remaining_time());
                attempts.chain(self.names.next_fallback()).chain(probe).chain(timeout).min()
            }
            false => Some(Duration::ZERO),
        };
        match self.poll.poll(&mut self.ready, timeout) {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            result => result?,
        }
        let report = |event: &mio::event::Event| {
            if let Some(socket) = self.conns.get_mut(&conn_id(event.token())) {
                socket.reported(event);
            }
            event.token()
        };
        let ready: Vec<_> = self.ready.iter().map(report).collect();
        for token in ready.into_iter().filter(|token| *token != LOOKED_UP) {
            self.progress(conn_id(token));
        }
        self.admit();
        self.take_addresses();
        self.try_other_addresses();
        for (conn, socket) in &mut self.conns {
            if socket.has_progress() {
                self.news.push(News::Progress(*conn));
            }
        }
        Ok(std::mem::take(&mut self.news))
    }

    fn greet_again(&mut self) {
        let due = |socket: &&mut Socket| socket.is_open() && socket.greeted.elapsed() > GREET_AGAIN;
        self.conns.values_mut().filter(due).for_each(Socket::greet);
    }

    /// Forgets earlier failures, so that [`Endpoints::early_failure`] considers only later attempts.
    pub(super) fn forget_failures(&mut self) {
        self.endpoints.forget_failures();
    }

    fn take_addresses(&mut self) {
        for (conn, endpoint, found) in self.names.found() {
            match found {
                Ok(addrs) => self.connect_any(conn, endpoint, addrs),
                Err(error) => self.connect_next(conn, endpoint, VecDeque::new(), Some(error)),
            }
        }
    }

    /// For each connection on which no node has answered yet, tries the next address if it is due.
    fn try_other_addresses(&mut self) {
        for (conn, socket) in &mut self.conns {
            let addr = socket.take_address();
            let dialled = addr.map(|addr| Conn::dial(addr, token(*conn), self.poll.registry()));
            // Ignore errors: an address to which no attempt can start is treated like one that does
            // not answer.
            if let Some(Ok(attempt)) = dialled {
                socket.add_attempt(attempt);
            }
        }
    }

    fn progress(&mut self, conn: ConnId) {
        for _ in 0..self.conns.get(&conn).map_or(0, Socket::attempts) {
            self.progress_attempt(conn);
            if let Some(socket) = self.conns.get_mut(&conn) {
                socket.turn();
            }
        }
    }

    fn progress_attempt(&mut self, conn: ConnId) {
        match self.conns.get(&conn).map(|socket| socket.talk.is_some()) {
            Some(false) => self.finish_connect(conn),
            Some(true) => {}
            None => return,
        }
        self.drive(conn, Socket::write);
        self.drive(conn, Socket::read);
        self.take_replies(conn);
    }

    fn finish_connect(&mut self, conn: ConnId) {
        let Some(socket) = self.conns.get_mut(&conn) else {
            return;
        };
        let failed = match socket.conn.connected() {
            Ok(Some(())) => {
                socket.tune();
                socket.greet();
                return;
            }
            // The attempt to connect is still in progress.
            Ok(None) => return,
            Err(error) => error,
        };
        if let Some(socket) = self.conns.remove(&conn) {
            self.fall_back(conn, socket, failed);
        }
    }

    /// Reads from or writes to a connection, if it is connected.
    fn drive(&mut self, conn: ConnId, step: fn(&mut Socket) -> io::Result<()>) {
        let connected = |socket: &&mut Socket| socket.talk.is_some();
        let Some(socket) = self.conns.get_mut(&conn).filter(connected) else {
            return;
        };
        if let Err(error) = step(socket) {
            // Replies that arrived before the error are valid, so process them first. If a write
            // has failed, they may not have been read yet.
            let _ = socket.read();
            if self.take_replies(conn) {
                self.end(conn, Trouble::Lost(error.to_string()));
            }
        }
    }

    fn end(&mut self, conn: ConnId, why: Trouble) {
        let Some(socket) = self.conns.remove(&conn) else {
            return;
        };
        if !socket.is_open() && (socket.attempts() > 1 || !socket.others.is_empty()) {
            return self.fall_back(conn, socket, io::Error::other(why.text().to_owned()));
        }
        self.trouble(socket.endpoint, why);
        // If the state machine has not been told yet that the connection is open, tell it that the
        // attempt to connect has failed. No request was sent on this connection.
        let unheard = self
            .news
            .iter()
            .position(|news| matches!(news, News::Connected(connected, _) if *connected == conn));
        unheard.map(|index| self.news.remove(index));
        let candidate = self.candidate.take_if(|(candidate, _)| *candidate == conn);
        match socket.is_open() && unheard.is_none() && candidate.is_none() {
            true => self.news.push(News::Event(Event::Closed(conn))),
            false => self.news.push(News::Event(Event::ConnectFailed(conn))),
        }
    }

    /// Continues with the remaining attempts and addresses after an attempt has failed.
    fn fall_back(&mut self, conn: ConnId, mut socket: Socket, failed: io::Error) {
        match socket.drop_attempt() {
            true => drop(self.conns.insert(conn, socket)),
            false => self.connect_next(conn, socket.endpoint, socket.others, Some(failed)),
        }
    }

    fn trouble(&mut self, endpoint: usize, why: Trouble) {
        if !self.quiet {
            let tried = self.endpoints.used(endpoint);
            self.trace.tell(Traced::Trouble { endpoint: tried, why: why.text() });
        }
        self.endpoints.failed(endpoint, why);
    }
}

/// Returns an error if this process is not `creator`, the process that has created the client.
pub(super) fn check_process(creator: u32) -> io::Result<()> {
    if creator == std::process::id() {
        return Ok(());
    }
    let why = "this client belongs to the parent process; create a new one after a fork";
    Err(io::Error::other(why))
}

/// Converts a connection's number to a token. The numbers start from 1 in each client, and never
/// reach the limit of `usize`.
#[allow(clippy::cast_possible_truncation)]
fn token(conn: ConnId) -> Token {
    Token(conn.get() as usize)
}

fn conn_id(token: Token) -> ConnId {
    ConnId::new(token.0 as u64)
}

#[cfg(test)]
pub(super) mod tests;
