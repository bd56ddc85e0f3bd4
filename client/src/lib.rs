//! A client for Zabkeeper, a distributed key-value store for coordination.
//!
//! Most programs need [`kv::Client`]:
//!
//! ```no_run
//! use zabkeeper_client::kv::Client;
//!
//! let client = Client::connect("127.0.0.1:4213,127.0.0.1:4223")?;
//! client.set("answer", "42")?;
//! assert_eq!(client.get("answer")?.expect("it was just set").value(), b"42");
//! # Ok::<(), zabkeeper_client::kv::Error>(())
//! ```
//!
//! If a node fails, the client continues with another one. No write is executed twice: without a
//! session, the client repeats a write only if it was certainly not executed. With a session, the
//! nodes recognise repeated writes.
//!
//! The other clients of this crate offer sessions, transactions that read, and the metadata of
//! keys:
//!
//! - [`SharedClient`] is for any number of threads, and [`AsyncClient`] for async programs.
//! - [`Client`] belongs to one thread, and starts other threads only to look up host names and to
//!   compare its endpoints. With [`Client::send`] and [`Client::receive`], it can have many
//!   requests in progress at the same time.
#![cfg_attr(not(doctest), doc = "\n", doc = include_str!("../README.md"))]
//!

mod endpoint_list;
mod net;
#[macro_use]
mod v0_1;

mod async_client;
mod error;
pub mod kv;
mod lock;
mod member_cache;
mod operations;
mod options;
mod prefix;
mod random;
mod reply_slot;
mod shared_client;
mod sockets;
mod trace;
mod watch_stream;

pub use async_client::{AsyncClient, AsyncWatchStream, Reply};
pub use endpoint_list::endpoint_list;
pub use error::{ClientError, FailedEndpoints};
pub use lock::{BlockReason, Lock};
pub use member_cache::MemberCache;
pub use operations::page_cursor::ListIter;
pub use operations::{CasResult, Deleted, Listing, Operations, Read, Written};
pub use options::{ClientOptions, SessionOptions, SlowCallNotice};
pub use reply_slot::PendingReply;
pub use shared_client::SharedClient;
pub use trace::{Counter, Counters, Hook, TraceEvent};
pub use watch_stream::{Canceller, WatchStream};
pub use zabkeeper_core::client::{Position, PositionError, SessionState, WatchEvent};
pub use zabkeeper_core::zab::{
    FollowerStatus, HealthIssue, Membership, MisaddressedVotes, RoleStatus, Status,
};
pub use zabkeeper_core::{api, store, types};

use net::clock::Clock;
use options::{state_machine_config, to_micros};
use prefix::Prefix;
use rand::RngExt;
use sockets::{SocketEvent, SocketSet};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant as StdInstant};
use zabkeeper_core::api::{
    Attachment, Command, Op, Refusal, RequestResult, Response, SessionCommand, Step,
};
use zabkeeper_core::client::{Action, AnyClient, ENSEMBLE_REPLACED, Event, NodeEnsemble};
use zabkeeper_core::store::MAX_VALUE_BYTES;
use zabkeeper_core::types::{Instant, Micros, RequestId, Revision, SessionId};
use zabkeeper_proto::client::ClientRequest;

#[doc(hidden)]
pub use crate::v0_1::aliases::root::*;

/// Modules that the nodes also use. They are not part of the stable API.
#[doc(hidden)]
pub mod parts {
    pub use crate::net::blocking::{BlockingConn, DialFn};
    pub use crate::net::client_port::{request_once, request_release};
    pub use crate::net::clock::Clock;
    pub use crate::net::conn::{Conn, ReadStatus};
    pub use crate::net::lookup::{canonical_addr, resolve_blocking, resolve_with_timeout};
    pub use crate::net::name_cache::{NameCache, ResolveFn};
}

/// Maximum time to wait for events while a timer is running. While the machine is suspended, the
/// clock of the timers continues, but the timeout of the wait stands still. So without this limit,
/// a keepalive could be late.
const MAX_POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum time for which [`Client::send`] may queue requests without sending them.
const MAX_SEND_DELAY: Duration = Duration::from_millis(10);
/// Time limit of [`Client::refresh_members`].
const MEMBER_REFRESH_TIMEOUT: Micros = Micros::millis(10_000);

fn has_invalid_name_prefix(step: &Step) -> bool {
    matches!(step, Step::AddSequential { prefix, .. } if prefix.contains(['/', '\0']))
}

/// The result of an operation that was executed.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Completion {
    /// For a write, the revision of its log entry. For a read, the revision of the state that was
    /// read.
    pub revision: Revision,
    /// The answer. If a command was rejected, for example because its key already exists, this
    /// contains the reason.
    pub response: Response,
}

impl Completion {
    /// Creates a result, for example in a mock of [`Operations`].
    pub const fn new(revision: Revision, response: Response) -> Self {
        Self { revision, response }
    }
}

/// The id of a submitted operation, and its result.
pub type CompletedRequest = (RequestId, Result<Completion, ClientError>);

/// A client of an ensemble. The [crate documentation](self) has an example.
#[derive(Debug)]
pub struct Client {
    state_machine: AnyClient,
    sockets: SocketSet,
    prefix: Prefix,
    options: ClientOptions,
    clock: Clock,
    last_request_id: u64,
    in_flight: BTreeMap<RequestId, InFlightRequest>,
    results: BTreeMap<RequestId, Result<Completion, ClientError>>,
    actions: Vec<Action<Op, Response>>,
    /// The time of the last call of [`SocketSet::wait`], which sends requests and receives answers.
    last_poll_at: StdInstant,
}

/// A request in progress.
#[derive(Debug)]
struct InFlightRequest {
    started_at: StdInstant,
    timeout: Duration,
    /// Number of times that the request was sent.
    send_count: u32,
}

impl Operations for Client {
    fn execute(&mut self, op: Op) -> Result<Completion, ClientError> {
        self.submit_and_wait(op)
    }
}

impl Client {
    /// Creates a client. The first request opens the connection.
    pub fn connect(options: ClientOptions) -> Result<Self, ClientError> {
        Self::connect_with(options, &MemberCache::new())
    }

    /// Like [`Client::connect`], but shares what it learns about the ensemble with other clients.
    pub fn connect_with(options: ClientOptions, cache: &MemberCache) -> Result<Self, ClientError> {
        let sockets = SocketSet::open(&options, cache)?;
        let (seed, config, now) =
            (random::new_rng().random(), state_machine_config(&options), Instant::default());
        let session =
            options.session.as_ref().map(|session| session.to_session_config()).transpose()?;
        let state_machine = AnyClient::new(config, session, seed, now);
        Ok(Self {
            state_machine,
            sockets,
            prefix: Prefix::new(options.prefix.clone()),
            options,
            clock: Clock::start(),
            last_request_id: 0,
            in_flight: BTreeMap::new(),
            results: BTreeMap::new(),
            actions: Vec::new(),
            last_poll_at: StdInstant::now(),
        })
    }

    /// The state of the session. `None` if the client has no session.
    pub fn session(&self) -> Option<SessionState> {
        match &self.state_machine {
            AnyClient::Sessionless(_) => None,
            AnyClient::Session(session) => Some(session.state()),
        }
    }

    /// Sets the time limit for later requests.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.options.timeout = timeout;
    }

    /// The counters of this client, which any thread can read.
    pub fn counters(&self) -> Arc<Counters> {
        Arc::clone(&self.sockets.tracer().counters)
    }

    fn submit_and_wait(&mut self, op: Op) -> Result<Completion, ClientError> {
        let is_write = matches!(op, Op::Write(_));
        if self.options.fail_fast {
            // Forget the failures of earlier calls, because the nodes may work again. First process
            // the pending events: they may report that a connection was closed since the last call.
            self.handle_socket_events(Some(Duration::ZERO))?;
            self.sockets.clear_failures();
        }
        let request_id = self.send(op)?;
        let result = self.wait_for_result(request_id, is_write);
        // If the call has failed before its time limit, the node may still answer.
        // `record_completion` removes the request, so that the client ignores this answer.
        self.record_completion(request_id, &result);
        result
    }

    /// Reports to the hook and the counters that a request has ended. Returns false if this was
    /// already reported.
    fn record_completion(
        &mut self,
        request_id: RequestId,
        result: &Result<Completion, ClientError>,
    ) -> bool {
        let Some(in_flight) = self.in_flight.remove(&request_id) else { return false };
        let elapsed = in_flight.started_at.elapsed();
        self.sockets.tracer().emit(TraceEvent::Ended { request_id, elapsed, result });
        true
    }

    fn wait_for_result(
        &mut self,
        request_id: RequestId,
        is_write: bool,
    ) -> Result<Completion, ClientError> {
        let mut notice =
            self.options.notice.map(|it| (self.now().after(to_micros(it.after)), it.tell));
        loop {
            if let Some(result) = self.results.remove(&request_id) {
                return result;
            }
            if let Some((_, notify)) = notice.take_if(|(at, _)| *at <= self.now()) {
                notify(&self.sockets.endpoints().describe_wait(self.options.timeout));
            }
            // If waiting fails, the result of a write is unknown, because the write may already
            // have been sent.
            let polled = self.poll_once(notice.map(|(at, _)| at));
            polled.map_err(|error| if is_write { ClientError::Unknown } else { error })?;
            // Only reads can be given up early: a queued write cannot be cancelled, and might still
            // be executed.
            let may_fail_early = !is_write && !self.results.contains_key(&request_id);
            if may_fail_early
                && self.options.fail_fast
                && let Some(error) = self.sockets.endpoints().fail_fast_error()
            {
                return Err(error);
            }
        }
    }

    /// Submits an operation without waiting for its result, which [`Client::receive`] returns. With
    /// a session, writes take effect in the order in which they were submitted. A read may see
    /// writes that were submitted after it.
    pub fn send(&mut self, op: Op) -> Result<RequestId, ClientError> {
        self.submit_within(self.options.timeout, op)
    }

    fn submit_within(&mut self, timeout: Duration, mut op: Op) -> Result<RequestId, ClientError> {
        if let Op::Write(command) = &op
            && command.max_value_bytes() > MAX_VALUE_BYTES
        {
            return Err(ClientError::TooLarge { bytes: command.max_value_bytes() as u64 });
        }
        if let Op::Write(Command::Txn(txn)) = &op
            && txn.steps().any(has_invalid_name_prefix)
        {
            let reason = "the beginning of a numbered key's name must not contain `/` or NUL";
            return Err(ClientError::Options(reason.to_owned()));
        }
        // If no request is in progress, check whether the node has closed the connection. If the
        // caller submits many requests in quick succession, regularly send them and receive the
        // answers.
        if self.in_flight.is_empty() || self.last_poll_at.elapsed() >= MAX_SEND_DELAY {
            self.handle_socket_events(Some(Duration::ZERO))?;
        }
        let traced_op = self.options.hook.is_some().then(|| op.clone());
        self.prefix.add_to_op(&mut op)?;
        let (id, deadline) = self.register_request(timeout, traced_op.as_ref().unwrap_or(&op));
        self.handle(Event::Submit { id, op, deadline });
        Ok(id)
    }

    /// Submits the request to end the client's session. Does not wait for the result.
    fn submit_end_session(&mut self, timeout: Duration) -> RequestId {
        let no_attachment = Attachment { session: SessionId::new(0), since: Revision::ZERO };
        let attachment = match self.session() {
            Some(SessionState::Open(info, _)) => info.attachment,
            _ => no_attachment,
        };
        let op = Op::Write(Command::Session(SessionCommand::End(attachment)));
        let (id, deadline) = self.register_request(timeout, &op);
        self.run_state_machine(|state_machine, now, out| {
            state_machine.end_session(now, id, deadline, out)
        });
        id
    }

    /// Assigns a ticket and a deadline to a request, and reports its start to the hook.
    fn register_request(&mut self, timeout: Duration, op: &Op) -> (RequestId, Instant) {
        self.last_request_id += 1;
        self.sockets.suppress_failures = false;
        let request_id = RequestId::new(self.last_request_id);
        self.in_flight.insert(
            request_id,
            InFlightRequest { started_at: StdInstant::now(), timeout, send_count: 0 },
        );
        self.sockets.tracer().emit(TraceEvent::Started { request_id, op });
        (request_id, self.now().after(to_micros(timeout)))
    }

    /// Asks a node for its status if no request is in progress, so that an idle client learns the
    /// current members. No caller has submitted this request, so it is not reported to the hook.
    /// Connection failures during this request are reported only if a session is open.
    fn refresh_members(&mut self) {
        if self.state_machine.pending_count() > 0 {
            return;
        }
        self.last_request_id += 1;
        let (id, deadline) =
            (RequestId::new(self.last_request_id), self.now().after(MEMBER_REFRESH_TIMEOUT));
        // An open session needs a connection, so report connection failures even if no caller
        // waits.
        self.sockets.suppress_failures = !matches!(self.session(), Some(SessionState::Open(..)));
        self.handle(Event::Submit { id, op: Op::Status, deadline });
    }

    /// Waits until one of the submitted operations has ended, and returns its result. Returns
    /// `None` if all results were collected.
    pub fn receive(&mut self) -> Result<Option<CompletedRequest>, ClientError> {
        loop {
            if let Some(result) = self.results.pop_first() {
                return Ok(Some(result));
            }
            if self.in_flight.is_empty() {
                return Ok(None);
            }
            self.poll_once(None)?;
        }
    }

    /// Waits for the sockets or the next timer, but not longer than `deadline`. Then handles all
    /// events.
    fn poll_once(&mut self, deadline: Option<Instant>) -> Result<(), ClientError> {
        let now = self.now();
        let time_until = |at: Instant| Duration::from_micros(at.since(now).get());
        let timer = self.state_machine.deadline().map(|at| time_until(at).min(MAX_POLL_TIMEOUT));
        self.handle_socket_events(timer.into_iter().chain(deadline.map(time_until)).min())?;
        self.handle(Event::Tick);
        Ok(())
    }

    fn handle_socket_events(&mut self, timeout: Option<Duration>) -> Result<(), ClientError> {
        let events = self.sockets.wait(timeout);
        self.last_poll_at = StdInstant::now();
        for socket_event in events.map_err(ClientError::from_poll_error)? {
            match socket_event {
                SocketEvent::Event(event) => self.handle(event),
                SocketEvent::Progress(conn) => {
                    self.state_machine.on_transfer_progress(self.now(), conn)
                }
                SocketEvent::Connected(conn, ensemble) => {
                    let ensemble = self.ensemble_to_report(ensemble);
                    self.run_state_machine(|state_machine, now, out| {
                        state_machine.on_connected(now, conn, ensemble, out);
                    });
                }
                SocketEvent::MixedEnsembles(nodes) => {
                    self.fail_all(&ClientError::MixedEnsembles(nodes))
                }
            }
        }
        Ok(())
    }

    /// Ends all requests with this error, unless they may have been executed.
    fn fail_all(&mut self, error: &ClientError) {
        let mut actions = Vec::new();
        self.state_machine.expire_all(&mut actions);
        for action in actions {
            match action {
                Action::Done { id, result: RequestResult::Refused(_) } => {
                    self.store_result(id, Err(error.clone()))
                }
                action => self.execute_action(action),
            }
        }
    }

    /// Returns the ensemble to report to the state machine for a newly connected node. If the node
    /// belongs to another ensemble than before, and no request is in progress, returns
    /// [`NodeEnsemble::Unformed`]. The client then switches to the new ensemble only after the next
    /// request has begun. So it can detect whether that request contains a revision of the old
    /// ensemble.
    fn ensemble_to_report(&self, ensemble: NodeEnsemble) -> NodeEnsemble {
        let known = match &self.state_machine {
            AnyClient::Sessionless(client) if self.in_flight.is_empty() => client.ensemble(),
            _ => None,
        };
        match ensemble {
            NodeEnsemble::Serving(node_cluster)
                if known.is_some_and(|known| known != node_cluster) =>
            {
                NodeEnsemble::Unformed
            }
            _ => ensemble,
        }
    }

    fn handle(&mut self, event: Event<Op, Response>) {
        self.run_state_machine(|state_machine, now, out| state_machine.handle(now, event, out));
    }

    fn run_state_machine(
        &mut self,
        step: impl FnOnce(&mut AnyClient, Instant, &mut Vec<Action<Op, Response>>),
    ) {
        let now = self.now();
        let mut actions = std::mem::take(&mut self.actions);
        step(&mut self.state_machine, now, &mut actions);
        for action in actions.drain(..) {
            self.execute_action(action);
        }
        self.actions = actions;
    }

    fn execute_action(&mut self, action: Action<Op, Response>) {
        match action {
            Action::Connect { conn, endpoint } => self.sockets.connect(conn, endpoint),
            Action::Close(conn) => self.sockets.close(conn),
            Action::Send { conn, id, op, timeout: node_timeout } => {
                self.record_send(id);
                let timeout_ms = u32::try_from(node_timeout.get() / 1000).unwrap_or(u32::MAX);
                self.sockets.send(conn, &ClientRequest { id: id.get(), timeout_ms, op });
            }
            Action::Done { id, result } => {
                let Some(timeout) = self.in_flight.get(&id).map(|in_flight| in_flight.timeout)
                else {
                    // This may be the request of `refresh_members`. Once a node has answered it,
                    // report connection failures again.
                    self.sockets.suppress_failures &= !matches!(result, RequestResult::Done { .. });
                    return;
                };
                let result = self.to_client_result(result, timeout);
                self.store_result(id, result);
            }
        }
    }

    fn store_result(&mut self, id: RequestId, result: Result<Completion, ClientError>) {
        if self.record_completion(id, &result) {
            self.results.insert(id, result);
        }
    }

    /// Counts how often a request was sent, and reports each repetition to the hook.
    fn record_send(&mut self, id: RequestId) {
        // Do not count requests that only open the session or keep it alive, because no caller has
        // submitted them.
        let Some(request_id) = self.state_machine.caller_request_id(id) else { return };
        if let Some(in_flight) = self.in_flight.get_mut(&request_id) {
            in_flight.send_count += 1;
            if in_flight.send_count > 1 {
                self.sockets
                    .tracer()
                    .emit(TraceEvent::Retried { request_id, send_count: in_flight.send_count });
            }
        }
    }

    fn to_client_result(
        &self,
        result: RequestResult<Response>,
        timeout: Duration,
    ) -> Result<Completion, ClientError> {
        match result {
            RequestResult::Done { revision, response: mut answer } => {
                self.prefix.strip_from_answer(&mut answer);
                Ok(Completion { revision, response: answer })
            }
            RequestResult::Refused(Refusal::TimedOut) => {
                Err(self.sockets.endpoints().timeout_error(timeout))
            }
            RequestResult::Refused(reason) => Err(ClientError::Refused(reason.into())),
            RequestResult::Invalid(reason) if reason == ENSEMBLE_REPLACED => {
                Err(ClientError::EnsembleReplaced)
            }
            RequestResult::Invalid(reason) => Err(ClientError::Invalid(reason)),
            RequestResult::Unknown => Err(ClientError::Unknown),
        }
    }

    fn now(&self) -> Instant {
        self.clock.monotonic()
    }
}
