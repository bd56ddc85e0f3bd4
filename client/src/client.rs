//! The blocking client: it runs the state machine of the core on the thread of its caller.

use crate::error::ClientError;
use crate::member_cache::MemberCache;
use crate::net::clock::Clock;
use crate::operations::Operations;
use crate::options::{ClientOptions, Options, SessionOptions, to_micros};
use crate::prefix::Prefix;
use crate::random;
use crate::results::{CompletedRequest, Completion};
use crate::sockets::own_node::OwnNode;
use crate::sockets::{SocketEvent, SocketSet};
use crate::trace::{Counters, TraceEvent};
use rand::RngExt;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant as StdInstant};
use zabkeeper_core::types::{Instant, Micros, RequestId, Revision, SessionId};
use zabkeeper_tree::api::{
    Attachment, Command, Op, Refusal, RequestResult, Response, SessionCommand, Step,
};
use zabkeeper_tree::client::{
    Action, AnyClient, ENSEMBLE_REPLACED_MESSAGE, Event, NodeEnsemble, SessionState,
};
use zabkeeper_tree::store::MAX_VALUE_BYTES;

/// Maximum time to wait for events while a timer is running. While the machine is suspended, the
/// clock of the timers continues, but the timeout of the wait stands still. So without this limit,
/// a keepalive could be late.
const MAX_POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum time for which [`Client::send`] may queue requests without sending them.
const MAX_SEND_DELAY: Duration = Duration::from_millis(10);
/// Time limit of [`Client::refresh_members`].
const MEMBER_REFRESH_TIMEOUT: Micros = Micros::millis(10_000);

/// Fails for a request that no node would accept.
fn validate(op: &Op) -> Result<(), ClientError> {
    let Op::Write(command) = op else { return Ok(()) };
    if command.max_value_bytes() > MAX_VALUE_BYTES {
        return Err(ClientError::TooLarge { bytes: command.max_value_bytes() as u64 });
    }
    if let Command::Txn(txn) = command
        && txn.steps().any(has_invalid_name_prefix)
    {
        let reason = "the beginning of a numbered key's name must not contain `/` or NUL";
        return Err(ClientError::Options(reason.to_owned()));
    }
    Ok(())
}

fn has_invalid_name_prefix(step: &Step) -> bool {
    matches!(step, Step::AddSequential { prefix, .. } if prefix.contains(['/', '\0']))
}

/// A client of an ensemble that belongs to one thread. [`Operations`] has its requests.
#[derive(Debug)]
pub struct Client {
    state_machine: AnyClient,
    pub(crate) sockets: SocketSet,
    prefix: Prefix,
    options: Options,
    pub(crate) clock: Clock,
    last_request_id: u64,
    in_flight: BTreeMap<RequestId, InFlightRequest>,
    pub(crate) results: BTreeMap<RequestId, Result<Completion, ClientError>>,
    actions: Vec<Action<Op, Response>>,
    /// The time of the last call of [`SocketSet::wait`], which sends requests and receives replies.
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
    pub fn open(options: Options) -> Result<Self, ClientError> {
        Self::connect_with(options, &MemberCache::new())
    }

    /// Like [`Client::open`], with [`ClientOptions`].
    pub fn connect(options: ClientOptions) -> Result<Self, ClientError> {
        Self::open(options.into())
    }

    /// Like [`Client::open`], but shares what it learns about the ensemble with other clients.
    pub fn connect_with(
        options: impl Into<Options>,
        cache: &MemberCache,
    ) -> Result<Self, ClientError> {
        let options = options.into();
        let sockets = SocketSet::open(&options, cache)?;
        let session =
            options.session.as_ref().map(SessionOptions::to_session_config).transpose()?;
        let seed = random::new_rng().random();
        Ok(Self {
            state_machine: AnyClient::new(
                options.state_machine_config(),
                session,
                seed,
                Instant::default(),
            ),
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
            self.sockets.clear_endpoint_failures();
        }
        let request_id = self.send(op)?;
        let result = self.wait_for_result(request_id, is_write);
        // If the call has failed before its time limit, the node may still answer.
        // `record_completion` removes the request, so that the client ignores this reply.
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
        let notice = self.options.slow_call_notice;
        let mut notify_at = notice.map(|it| self.now().after(to_micros(it.after)));
        loop {
            if let Some(result) = self.results.remove(&request_id) {
                return result;
            }
            if let Some(notice) = notice
                && notify_at.is_some_and(|at| at <= self.now())
            {
                notify_at = None;
                (notice.tell)(&self.sockets.endpoints().slow_call_message(self.options.timeout));
            }
            // If waiting fails, the result of a write is unknown, because the write may already
            // have been sent.
            let polled = self.poll_once(notify_at);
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

    pub(crate) fn submit_within(
        &mut self,
        timeout: Duration,
        mut op: Op,
    ) -> Result<RequestId, ClientError> {
        validate(&op)?;
        // If no request is in progress, check whether the node has closed the connection. If the
        // caller submits many requests in quick succession, regularly send them and receive the
        // replies.
        if self.in_flight.is_empty() || self.last_poll_at.elapsed() >= MAX_SEND_DELAY {
            self.handle_socket_events(Some(Duration::ZERO))?;
        }
        let traced_op = self.options.hook.is_some().then(|| op.clone());
        self.prefix.add_to_op(&mut op)?;
        let (id, deadline) = self.register_request(timeout, traced_op.as_ref().unwrap_or(&op));
        self.handle_event(Event::Submit { id, op, deadline });
        Ok(id)
    }

    /// Submits the request to end the client's session. Does not wait for the result.
    pub(crate) fn submit_end_session(&mut self, timeout: Duration) -> RequestId {
        let no_attachment = Attachment { session: SessionId::new(0), since: Revision::ZERO };
        let attachment = match self.session() {
            Some(SessionState::Open(info, _)) => info.attachment,
            _ => no_attachment,
        };
        let op = Op::Write(Command::Session(SessionCommand::End(attachment)));
        let (id, deadline) = self.register_request(timeout, &op);
        self.sockets.own_node = OwnNode::NotNeeded;
        self.run_state_machine(|state_machine, now, out| {
            state_machine.end_session(now, id, deadline, out)
        });
        id
    }

    /// Assigns an id and a deadline to a request, and reports its start to the hook.
    fn register_request(&mut self, timeout: Duration, op: &Op) -> (RequestId, Instant) {
        self.last_request_id += 1;
        self.sockets.suppress_failure_reports = false;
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
    pub(crate) fn refresh_members(&mut self) {
        if self.state_machine.pending_count() > 0 {
            return;
        }
        self.last_request_id += 1;
        let id = RequestId::new(self.last_request_id);
        let deadline = self.now().after(MEMBER_REFRESH_TIMEOUT);
        // An open session needs a connection, so report connection failures even if no caller
        // waits.
        self.sockets.suppress_failure_reports =
            !matches!(self.session(), Some(SessionState::Open(..)));
        self.handle_event(Event::Submit { id, op: Op::Status, deadline });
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
    pub(crate) fn poll_once(&mut self, deadline: Option<Instant>) -> Result<(), ClientError> {
        let now = self.now();
        let time_until = |at: Instant| Duration::from_micros(at.since(now).get());
        let timer = self.state_machine.deadline().map(|at| time_until(at).min(MAX_POLL_TIMEOUT));
        self.handle_socket_events(timer.into_iter().chain(deadline.map(time_until)).min())?;
        self.handle_event(Event::Tick);
        Ok(())
    }

    fn handle_socket_events(&mut self, timeout: Option<Duration>) -> Result<(), ClientError> {
        let events = self.sockets.wait(timeout);
        self.last_poll_at = StdInstant::now();
        for socket_event in events.map_err(ClientError::from_poll_error)? {
            match socket_event {
                SocketEvent::Event(event) => self.handle_event(event),
                SocketEvent::Progress(conn) => {
                    self.state_machine.on_transfer_progress(self.now(), conn)
                }
                SocketEvent::Connected(conn, ensemble) => {
                    let ensemble = self.ensemble_to_report(ensemble);
                    self.run_state_machine(|state_machine, now, out| {
                        state_machine.on_connected(now, conn, ensemble, out);
                    });
                }
                SocketEvent::Denied(conn, reason) => {
                    self.run_state_machine(|state_machine, now, out| {
                        state_machine.on_handshake_refused(now, conn, reason, out);
                    });
                }
                SocketEvent::MixedEnsembles(nodes) => {
                    self.fail_all_requests(&ClientError::MixedEnsembles(nodes))
                }
            }
        }
        Ok(())
    }

    /// Ends all requests with this error, unless they may have been executed.
    fn fail_all_requests(&mut self, error: &ClientError) {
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

    fn handle_event(&mut self, event: Event<Op, Response>) {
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
                self.sockets.send(conn, id, op, node_timeout);
            }
            Action::Done { id, result } => {
                let Some(timeout) = self.in_flight.get(&id).map(|in_flight| in_flight.timeout)
                else {
                    // This may be the request of `refresh_members`. Once a node has answered it,
                    // report connection failures again.
                    if matches!(result, RequestResult::Done { .. }) {
                        self.sockets.suppress_failure_reports = false;
                    }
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
            RequestResult::Done { revision, mut response } => {
                self.prefix.strip_from_response(&mut response);
                Ok(Completion { revision, response })
            }
            RequestResult::Refused(Refusal::TimedOut) => {
                Err(self.sockets.endpoints().timeout_error(timeout))
            }
            // The state machine knows a failed TLS handshake only as this refusal.
            RequestResult::Refused(reason @ Refusal::AuthenticationRequired) => {
                Err(self.sockets.endpoints().denial().unwrap_or(reason.into()))
            }
            RequestResult::Refused(reason) => Err(reason.into()),
            RequestResult::Invalid(reason) if reason == ENSEMBLE_REPLACED_MESSAGE => {
                Err(ClientError::EnsembleReplaced)
            }
            RequestResult::Invalid(reason) => Err(ClientError::Invalid(reason)),
            RequestResult::Unknown => Err(ClientError::Unknown),
        }
    }

    pub(crate) fn now(&self) -> Instant {
        self.clock.monotonic()
    }
}
