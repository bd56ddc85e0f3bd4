//! A client with a session. Its writes take effect exactly once and in order, even if connections,
//! nodes or leaders fail.
//!
//! The client numbers its writes, so that the ensemble recognizes copies. Each write also confirms
//! the responses that the client has received, so that the ensemble can delete the stored
//! responses.
//!
//! A client opens a new session, or attaches an existing one. By attaching a session, it takes over
//! the session from the previous client.
//!
//! A session wraps a [`Client`](super::Client), which handles connections and retries. Both have
//! the same events and actions.
//!
//! - A write that was sent ends as [`RequestResult::Unknown`] if it times out, or if the session
//!   ends, before the response arrives.
//! - A session that has ended is never replaced. All later writes end with a [`SessionError`].

use super::sessionless::Client;
use super::types::{Action, Config, Event};
use crate::api::{
    Attachment, Command, Op, Refusal, RequestResult, Response, Secret, SessionCommand,
    SessionError, SessionInfo,
};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
pub(super) use pending_write::session_ended_result;
use pending_write::{CallerRequest, PendingWrite, SendState, noop_command};
use zabkeeper_core::types::{Instant, Micros, Operation, RequestId, Revision, SessionId};

mod lifetime;
mod pending_write;
mod renewal;
mod writes;

/// Maximum number of writes in progress at a time. The ensemble must store their results, and has
/// limited space for them.
const MAX_WRITES_IN_FLIGHT: usize = 128;

/// Timeout of requests to the wrapped client. A write without a response is submitted again after
/// this time.
const INNER_REQUEST_TIMEOUT: Micros = Micros::millis(60_000);

/// Pause after a failed attempt to open or attach the session, or after a failed keepalive.
const RETRY_DELAY: Micros = Micros::millis(100);

/// Maximum time until an idle client reconnects after the loss of its connection. The time is
/// random, so that the clients of a failed node do not all reconnect at the same time.
const MAX_RECONNECT_JITTER: Micros = Micros::millis(1_000);

/// Parameters of a session.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct SessionConfig {
    /// Time without a keepalive after which the session ends.
    pub timeout: Micros,
    /// Random bytes that prove ownership of the session.
    pub secret: Secret,
    /// Existing session to take over, instead of opening a new one. The session must have been
    /// opened with the same secret.
    pub resume: Option<SessionId>,
}

/// State of a session, as far as its client can know.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SessionState {
    /// The session is being opened or attached.
    Opening,
    /// The session is open. The client's lease lasts until the given time: the session cannot
    /// expire earlier.
    Open(SessionInfo, Instant),
    /// The session has ended, or another client has attached it.
    Ended(SessionError),
}

/// Purpose of a request to the wrapped client.
#[derive(Clone, Copy, Debug)]
enum RequestPurpose {
    /// Asks for the newest revision, before the session is attached.
    FetchRevision,
    /// Opens or attaches the session. Contains the time of the request.
    OpenSession(Instant),
    /// Keepalive. Contains the time of the request.
    Keepalive(Instant),
    /// Proves the secret of an open session.
    Claim,
    /// Ends the session.
    EndSession(CallerRequest),
    /// Sends a write. Contains its sequence number.
    Write(u64),
    /// Sends a request that needs no sequence number. Contains the caller's request.
    Unsequenced(RequestId),
}

impl RequestPurpose {
    /// True if the request opens, uses or ends the session.
    const fn belongs_to_session(self) -> bool {
        !matches!(self, Self::FetchRevision | Self::Unsequenced(_))
    }
}

/// A client with a session. See the module's documentation.
#[derive(Clone, Debug)]
pub struct Session {
    client: Client<Op>,
    config: SessionConfig,
    state: SessionState,
    now: Instant,
    last_request_id: u64,
    inner_requests: BTreeMap<RequestId, RequestPurpose>,
    writes: BTreeMap<u64, PendingWrite>,
    /// Requests without a sequence number that wait until an existing session is attached. If they
    /// were sent earlier, they could read an older state than the session's previous client has
    /// seen.
    deferred_requests: Vec<(CallerRequest, Op)>,
    next_sequence: u64,
    deadlines: BTreeSet<(Instant, u64)>,
    /// Current limit on the number of writes in progress. It falls when the ensemble has no space
    /// for more results, and then slowly grows again.
    in_flight_write_limit: usize,
    /// Number of writes that timed out before they were ever sent.
    expired_unsent_write_count: usize,
    /// Beginning of the current lease: the time at which the last successful keepalive was sent.
    ///
    /// Responses to writes do not renew the lease, because the ensemble may have stored a response
    /// long ago. Such a response does not prove that the session still exists.
    lease_start: Instant,
    /// True while the client waits for a response that it needs to open, attach or renew the
    /// session.
    awaits_session_reply: bool,
    /// True after a request was denied, because the session has no user yet. The client claims the
    /// session, and then repeats its requests.
    needs_claim: bool,
    /// Earliest time at which the client can next try to open, attach or renew the session.
    session_retry_at: Instant,
    /// Time at which an idle client without a connection sends a keepalive, unless the next regular
    /// keepalive is due earlier.
    reconnect_at: Instant,
    /// Revision in the request to attach the session. The request fails if the session was attached
    /// after this revision, so a delayed copy has no effect. `None` until the client knows the
    /// newest revision.
    attach_revision: Option<Revision>,
    /// Requests to end the session. They are sent once the session is open.
    queued_end_requests: Vec<CallerRequest>,
    /// Number of unanswered requests to end the session.
    end_requests_in_flight: u32,
    /// True if the client does not use the session any more, because a request to end it was not
    /// answered.
    is_end_unconfirmed: bool,
    /// Reason for the last refusal of a request to open or attach the session, or of the client's
    /// credentials. `None` once the session is opened or renewed.
    last_open_refusal: Option<Refusal>,
}

impl Session {
    /// Creates a client. The client opens a session before its first write, or attaches the session
    /// in [`SessionConfig::resume`].
    pub fn new(config: Config, session: SessionConfig, seed: u64, now: Instant) -> Self {
        Self {
            client: Client::with_watches(config, seed, now),
            config: session,
            state: SessionState::Opening,
            now,
            last_request_id: 0,
            inner_requests: BTreeMap::new(),
            writes: BTreeMap::new(),
            deferred_requests: Vec::new(),
            next_sequence: 1,
            deadlines: BTreeSet::new(),
            in_flight_write_limit: MAX_WRITES_IN_FLIGHT,
            expired_unsent_write_count: 0,
            lease_start: now,
            awaits_session_reply: false,
            needs_claim: false,
            session_retry_at: now,
            reconnect_at: now,
            attach_revision: None,
            queued_end_requests: Vec::new(),
            end_requests_in_flight: 0,
            is_end_unconfirmed: false,
            last_open_refusal: None,
        }
    }

    /// Newest revision that this client has seen.
    pub const fn last_seen_revision(&self) -> Revision {
        self.client.last_seen_revision()
    }

    /// Number of writes in memory, including those that have timed out.
    #[cfg(test)]
    pub(super) fn stored_write_count(&self) -> usize {
        self.writes.len()
    }

    /// Number of requests that have not ended.
    pub fn pending_count(&self) -> usize {
        let is_from_caller = |purpose: &&RequestPurpose| {
            matches!(purpose, RequestPurpose::Unsequenced(_) | RequestPurpose::EndSession(_))
        };
        let caller_requests = self.inner_requests.values().filter(is_from_caller).count();
        caller_requests
            + self.deferred_requests.len()
            + self.queued_end_requests.len()
            + self.deadlines.len()
    }

    /// Returns the caller's request to which the [`Action::Send`] with the id `sent_id` belongs.
    /// `None` if the client itself has created the request, for example as a keepalive.
    pub fn caller_request_id(&self, sent_id: RequestId) -> Option<RequestId> {
        match self.inner_requests.get(&sent_id)? {
            RequestPurpose::Write(sequence) => Some(self.writes.get(sequence)?.caller?.id),
            RequestPurpose::Unsequenced(caller_id) => Some(*caller_id),
            RequestPurpose::EndSession(caller) => Some(caller.id),
            RequestPurpose::FetchRevision
            | RequestPurpose::OpenSession(_)
            | RequestPurpose::Claim
            | RequestPurpose::Keepalive(_) => None,
        }
    }

    /// Time at which the runtime must pass the next [`Event::Tick`], unless another event comes
    /// first.
    pub fn deadline(&self) -> Option<Instant> {
        let deferred = self.deferred_requests.iter().map(|(caller, _)| caller);
        let unsent_deadlines = deferred.chain(&self.queued_end_requests).map(|it| it.deadline);
        let write_deadline = self.deadlines.first().map(|(deadline, _)| *deadline);
        let timers = [
            self.client.deadline(),
            write_deadline,
            self.next_keepalive_at(),
            self.next_open_attempt_at(),
        ];
        timers.into_iter().flatten().chain(unsent_deadlines).min()
    }

    /// Handles one event, and appends the resulting actions to `out`, in order.
    pub fn handle(
        &mut self,
        now: Instant,
        event: Event<Op, Response>,
        out: &mut Vec<Action<Op, Response>>,
    ) {
        self.now = self.now.max(now);
        match event {
            Event::Submit { id, op, deadline } => self.submit(id, op, deadline, out),
            event => {
                match &event {
                    Event::Received { conn, result } => self.record_refusal(*conn, result),
                    Event::Connected(conn) => self.prioritize_keepalive(*conn, out),
                    Event::Closed(_) => {
                        let pause = Micros::new(self.client.rng.below(MAX_RECONNECT_JITTER.get()));
                        self.reconnect_at = self.now.after(pause);
                    }
                    _ => {}
                }
                self.forward_event(event, out);
            }
        }
        self.run_due_work(out);
    }

    /// Ends expired requests, and sends all requests that are due.
    fn run_due_work(&mut self, out: &mut Vec<Action<Op, Response>>) {
        self.expire_overdue_requests(self.now, out);
        self.maybe_open(out);
        if self.state != SessionState::Opening {
            for (caller, op) in core::mem::take(&mut self.deferred_requests) {
                self.submit_inner(RequestPurpose::Unsequenced(caller.id), op, caller.deadline, out);
            }
        }
        self.send_writes(out);
        self.send_queued_end_requests(out);
        if self.next_keepalive_at().is_some_and(|at| at <= self.now) {
            self.send_keepalive(out);
        }
    }

    fn submit(
        &mut self,
        id: RequestId,
        op: Op,
        deadline: Instant,
        out: &mut Vec<Action<Op, Response>>,
    ) {
        match (op, self.state) {
            (Op::Write(Command::Session(SessionCommand::End(_))), SessionState::Ended(reason)) => {
                out.push(Action::Done { id, result: self.repeated_end_result(reason) })
            }
            (Op::Write(_), SessionState::Ended(reason)) => {
                out.push(Action::Done { id, result: session_ended_result(reason) })
            }
            (Op::Write(command), _) if !matches!(command, Command::Session(_)) => {
                self.queue_write(PendingWrite::new(command, CallerRequest { id, deadline }));
            }
            (op, SessionState::Opening) if self.config.resume.is_some() && !op.is_about_node() => {
                self.deferred_requests.push((CallerRequest { id, deadline }, op));
            }
            (
                Op::Write(Command::Session(SessionCommand::End(attachment))),
                SessionState::Open(info, _),
            ) if attachment == info.attachment => {
                self.send_end_request(attachment, id, deadline, out);
            }
            (op, _) => self.submit_inner(RequestPurpose::Unsequenced(id), op, deadline, out),
        }
    }

    /// Submits a request to the wrapped client.
    fn submit_inner(
        &mut self,
        purpose: RequestPurpose,
        op: Op,
        deadline: Instant,
        out: &mut Vec<Action<Op, Response>>,
    ) {
        self.last_request_id += 1;
        let id = RequestId::new(self.last_request_id);
        self.inner_requests.insert(id, purpose);
        self.forward_event(Event::Submit { id, op, deadline }, out);
    }

    /// Passes an event to the wrapped client, and handles the resulting actions.
    fn forward_event(&mut self, event: Event<Op, Response>, out: &mut Vec<Action<Op, Response>>) {
        let mut actions = Vec::new();
        self.client.handle(self.now, event, &mut actions);
        self.handle_inner_actions(actions, out);
    }

    fn handle_inner_actions(
        &mut self,
        actions: Vec<Action<Op, Response>>,
        out: &mut Vec<Action<Op, Response>>,
    ) {
        for action in actions {
            match action {
                Action::Done { id, result } => self.on_inner_result(id, result, out),
                action => {
                    if let Action::Send { id, .. } = &action
                        && let Some(RequestPurpose::Write(sequence)) = self.inner_requests.get(id)
                        && let Some(write) = self.writes.get_mut(sequence)
                    {
                        write.unresolved_attempt_count += 1;
                    }
                    out.push(action);
                }
            }
        }
    }

    /// Handles the result of a request to the wrapped client.
    fn on_inner_result(
        &mut self,
        id: RequestId,
        result: RequestResult<Response>,
        out: &mut Vec<Action<Op, Response>>,
    ) {
        let purpose = self.inner_requests.remove(&id);
        let belongs_to_session = purpose.is_some_and(RequestPurpose::belongs_to_session);
        match purpose {
            Some(RequestPurpose::Unsequenced(id)) => out.push(Action::Done { id, result }),
            Some(RequestPurpose::EndSession(caller)) => self.on_end_result(caller, result, out),
            Some(RequestPurpose::Claim) => self.on_claim_result(result, out),
            Some(RequestPurpose::FetchRevision) => {
                self.awaits_session_reply = false;
                match result {
                    RequestResult::Done { revision, .. } => self.attach_revision = Some(revision),
                    result => self.on_open_failed(&result, out),
                }
            }
            Some(RequestPurpose::OpenSession(sent_at) | RequestPurpose::Keepalive(sent_at)) => {
                self.on_renewal_result(sent_at, result, out);
            }
            Some(RequestPurpose::Write(sequence)) => self.on_write_result(sequence, result, out),
            None => {}
        }
        if belongs_to_session {
            self.maybe_retire_ended_session_conn();
        }
    }

    /// Handles the end of the session. Writes in progress end when the wrapped client reports their
    /// results. All other writes end immediately.
    fn on_session_lost(&mut self, reason: SessionError, out: &mut Vec<Action<Op, Response>>) {
        self.state = SessionState::Ended(reason);
        let unsent_result = |(sequence, write): (&u64, &PendingWrite)| {
            (write.send_state != SendState::InFlight)
                .then(|| (*sequence, write.result_on_session_end(reason)))
        };
        let unsent_results: Vec<_> = self.writes.iter().filter_map(unsent_result).collect();
        for (sequence, result) in unsent_results {
            self.finish_write(sequence, result, out);
        }
    }

    /// Ends all requests as if their deadlines had passed. The session itself continues.
    pub(super) fn expire_all(&mut self, out: &mut Vec<Action<Op, Response>>) {
        let mut actions = Vec::new();
        self.client.expire_all(&mut actions);
        self.handle_inner_actions(actions, out);
        self.expire_overdue_requests(Instant::from_micros(u64::MAX), out);
    }

    /// Ends requests whose deadline is not later than `now`.
    fn expire_overdue_requests(&mut self, now: Instant, out: &mut Vec<Action<Op, Response>>) {
        let timeout_result =
            RequestResult::Refused(self.last_open_refusal.unwrap_or(Refusal::TimedOut));
        for (caller, _) in self.deferred_requests.extract_if(.., |(it, _)| it.deadline <= now) {
            out.push(Action::Done { id: caller.id, result: timeout_result.clone() });
        }
        for caller in self.queued_end_requests.extract_if(.., |it| it.deadline <= now) {
            out.push(Action::Done { id: caller.id, result: timeout_result.clone() });
        }
        if self.deadlines.first().is_some_and(|(deadline, _)| *deadline <= now) {
            // The tick lets the wrapped client end its requests for the expired writes, so that it
            // does not send them again.
            self.forward_event(Event::Tick, out);
        }
        while let Some((deadline, sequence)) = self.deadlines.first().copied()
            && deadline <= now
        {
            let Some(write) = self.writes.get_mut(&sequence) else { return };
            // The caller gets the result of the write now, so the command must not be sent again.
            // An empty command replaces it, and keeps the number of the write.
            write.command = noop_command();
            let result = if write.unresolved_attempt_count > 0 {
                RequestResult::Unknown
            } else {
                if write.send_state == SendState::NeverSent {
                    self.expired_unsent_write_count += 1;
                }
                RequestResult::Refused(
                    write.last_refusal.or(self.last_open_refusal).unwrap_or(Refusal::TimedOut),
                )
            };
            self.report_result(sequence, result, out);
        }
        if self.expired_unsent_write_count > MAX_WRITES_IN_FLIGHT
            && self.expired_unsent_write_count > self.writes.len() / 2
        {
            self.drop_expired_unsent_writes();
        }
    }

    /// Identifies the client's current attachment to the session, as [`SessionCommand::End`]
    /// requires. `None` unless the session is open.
    pub fn attachment(&self) -> Option<Attachment> {
        match self.state {
            SessionState::Open(info, _) => Some(info.attachment),
            SessionState::Opening | SessionState::Ended(_) => None,
        }
    }
}
