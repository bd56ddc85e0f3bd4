//! A client with a session. Its writes take effect exactly once and in order, even if connections,
//! nodes or leaders fail.
//!
//! The client numbers its writes, so that the ensemble recognizes copies. Each write also confirms
//! the answers that the client has received, so that the ensemble can delete the stored answers.
//!
//! A client opens a new session, or attaches an existing one. By attaching a session, it takes over
//! the session from the previous client.
//!
//! A session wraps a [`Client`](super::Client), which handles connections and retries. Both have
//! the same events and actions.
//!
//! - A write that was sent ends as [`End::Unknown`] if it times out, or if the session ends, before
//!   the answer arrives.
//! - A session that has ended is never replaced. All later writes end with a [`SessionError`].

use super::connection::is_watch;
use super::{Action, ActiveConn, Client, Config, Event};
use crate::api::{
    Attachment, Command, Op, Query, Refusal, RequestResult, Response, Secret, SessionCommand,
    SessionError, SessionInfo, Txn,
};
use crate::types::{Instant, Micros, Operation, ReadLevel, RequestId, Revision, SessionId};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

mod lifetime;
mod repeat;
mod writes;

/// Maximum number of writes in progress at a time. The ensemble must store their results, and has
/// limited space for them.
const MAX_WRITES_IN_FLIGHT: usize = 128;

/// Timeout of requests to the wrapped client. A write without an answer is submitted again after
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

/// A write that has no answer yet.
#[derive(Clone, Debug)]
struct PendingWrite {
    command: Command,
    /// The caller's request and its deadline. `None` once the caller has a result.
    caller: Option<(RequestId, Instant)>,
    send_state: SendState,
    /// Number of copies of this write that were sent and may have taken effect.
    unresolved_copies: u32,
    /// Reason for the last refusal of this write.
    last_refusal: Option<Refusal>,
    /// True if this write repeats an executed write, to get the values that the stored answer
    /// lacks.
    is_repeat: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SendState {
    /// No copy of the write was ever sent.
    NeverSent,
    /// The write must be sent again.
    NeedsResend,
    /// The wrapped client has the write, and has not reported a result.
    InFlight,
    /// The ensemble could not apply the write yet: an earlier write was missing, or there was no
    /// space for the result. The client sends the write again once an earlier write is answered.
    AwaitsEarlierWrite,
}

impl PendingWrite {
    /// Result for the caller if the session ends before the write is answered.
    fn result_on_session_end(&self, reason: SessionError) -> RequestResult<Response> {
        if self.unresolved_copies > 0 {
            RequestResult::Unknown
        } else {
            session_ended_result(reason)
        }
    }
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
    /// Ends the session. Contains the caller's request.
    EndSession(RequestId),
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
    deferred_requests: Vec<(RequestId, Op, Instant)>,
    next_sequence: u64,
    deadlines: BTreeSet<(Instant, u64)>,
    /// Current limit on the number of writes in progress. It falls when the ensemble has no space
    /// for more results, and then slowly grows again.
    write_window: usize,
    /// Number of writes that timed out before they were ever sent.
    expired_unsent_writes: usize,
    /// Beginning of the current lease: the time at which the last successful keepalive was sent.
    ///
    /// Answers to writes do not renew the lease, because the ensemble may have stored an answer
    /// long ago. Such an answer does not prove that the session still exists.
    lease_start: Instant,
    /// True while the client waits for an answer that it needs to open, attach or renew the
    /// session.
    awaits_session_reply: bool,
    /// Earliest time at which the client can next try to open, attach or renew the session.
    next_attempt_at: Instant,
    /// Time at which an idle client without a connection sends a keepalive, unless the next regular
    /// keepalive is due earlier.
    reconnect_at: Instant,
    /// Revision in the request to attach the session. The request fails if the session was attached
    /// after this revision, so a delayed copy has no effect. `None` until the client knows the
    /// newest revision.
    attach_revision: Option<Revision>,
    /// Requests to end the session. They are sent once the session is open.
    queued_end_requests: Vec<(RequestId, Instant)>,
    /// Number of unanswered requests to end the session.
    end_requests_in_flight: u32,
    /// True if the client does not use the session any more, because a request to end it was not
    /// answered.
    is_end_unconfirmed: bool,
    /// Reason for the last refusal of a request to open or attach the session. `None` once the
    /// session is open.
    last_open_refusal: Option<Refusal>,
}

impl Session {
    /// Creates a client. The client opens a session before its first write, or attaches the session
    /// in [`SessionConfig::resume`].
    pub fn new(config: Config, session: SessionConfig, seed: u64, now: Instant) -> Self {
        Self {
            client: Client { is_watch, ..Client::new(config, seed, now) },
            config: session,
            state: SessionState::Opening,
            now,
            last_request_id: 0,
            inner_requests: BTreeMap::new(),
            writes: BTreeMap::new(),
            deferred_requests: Vec::new(),
            next_sequence: 1,
            deadlines: BTreeSet::new(),
            write_window: MAX_WRITES_IN_FLIGHT,
            expired_unsent_writes: 0,
            lease_start: now,
            awaits_session_reply: false,
            next_attempt_at: now,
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
        let is_callers = |purpose: &&RequestPurpose| {
            matches!(purpose, RequestPurpose::Unsequenced(_) | RequestPurpose::EndSession(_))
        };
        let caller_requests = self.inner_requests.values().filter(is_callers).count();
        caller_requests
            + self.deferred_requests.len()
            + self.queued_end_requests.len()
            + self.deadlines.len()
    }

    /// Returns the caller's request to which the [`Action::Send`] with the id `sent_id` belongs.
    /// `None` if the client itself has created the request, for example as a keepalive.
    pub fn caller_request_id(&self, sent_id: RequestId) -> Option<RequestId> {
        match self.inner_requests.get(&sent_id)? {
            RequestPurpose::Write(sequence) => Some(self.writes.get(sequence)?.caller?.0),
            RequestPurpose::Unsequenced(caller_id) | RequestPurpose::EndSession(caller_id) => {
                Some(*caller_id)
            }
            RequestPurpose::FetchRevision
            | RequestPurpose::OpenSession(_)
            | RequestPurpose::Keepalive(_) => None,
        }
    }

    /// Time at which the runtime must pass the next [`Event::Tick`], unless another event comes
    /// first.
    pub fn deadline(&self) -> Option<Instant> {
        let deferred_deadlines = self.deferred_requests.iter().map(|(_, _, at)| *at);
        let deferred_deadlines =
            deferred_deadlines.chain(self.queued_end_requests.iter().map(|(_, at)| *at));
        let caller_deadline =
            self.deadlines.first().map(|(at, _)| *at).into_iter().chain(deferred_deadlines).min();
        let should_open = self.state == SessionState::Opening
            && !self.awaits_session_reply
            && self.needs_session();
        let session_timer =
            self.next_keepalive_at().or_else(|| should_open.then_some(self.next_attempt_at));
        self.client.deadline().into_iter().chain(caller_deadline).chain(session_timer).min()
    }

    /// Time of the next keepalive. `None` if the session is not open, or if a request about the
    /// session is in progress.
    ///
    /// An idle client that has lost its connection sends the keepalive early. So it soon notices if
    /// the session has ended because the ensemble was set up again.
    fn next_keepalive_at(&self) -> Option<Instant> {
        let is_open = matches!(self.state, SessionState::Open(..));
        let interval = Micros::new(self.config.timeout.get() / 3);
        let regular_at = self.lease_start.after(interval);
        let is_disconnected =
            self.client.active_conn == ActiveConn::None && self.client.pending_count() == 0;
        let next_at = if is_disconnected { regular_at.min(self.reconnect_at) } else { regular_at };
        (is_open && !self.awaits_session_reply).then(|| next_at.max(self.next_attempt_at))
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
        self.expire(self.now, out);
        self.maybe_open(out);
        if self.state != SessionState::Opening {
            for (id, op, deadline) in core::mem::take(&mut self.deferred_requests) {
                self.submit_inner(RequestPurpose::Unsequenced(id), op, deadline, out);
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
                let caller = Some((id, deadline));
                let (send_state, last_refusal, is_repeat) = (SendState::NeverSent, None, false);
                let write = PendingWrite {
                    command,
                    caller,
                    send_state,
                    unresolved_copies: 0,
                    last_refusal,
                    is_repeat,
                };
                self.writes.insert(self.next_sequence, write);
                self.deadlines.insert((deadline, self.next_sequence));
                self.next_sequence += 1;
            }
            (op, SessionState::Opening) if self.config.resume.is_some() && !op.is_about_node() => {
                self.deferred_requests.push((id, op, deadline));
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
                        write.unresolved_copies += 1;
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
            Some(RequestPurpose::EndSession(id)) => self.on_end_result(id, result, out),
            Some(RequestPurpose::FetchRevision) => {
                self.awaits_session_reply = false;
                match result {
                    RequestResult::Done { revision, .. } => self.attach_revision = Some(revision),
                    _ => self.next_attempt_at = self.now.after(RETRY_DELAY),
                }
            }
            Some(RequestPurpose::OpenSession(sent_at) | RequestPurpose::Keepalive(sent_at)) => {
                self.awaits_session_reply = false;
                match result {
                    // The session has already ended, so this answer does not matter.
                    _ if matches!(self.state, SessionState::Ended(_)) => {}
                    // The session was attached again, perhaps by an earlier copy of this request
                    // whose answer was lost. So the client tries again with a newer revision.
                    RequestResult::Done {
                        response: Response::Session(Err(SessionError::Moved)),
                        ..
                    } if self.state == SessionState::Opening => {
                        self.attach_revision = None;
                    }
                    RequestResult::Done { response: Response::Session(Ok(info)), .. } => {
                        if self.state == SessionState::Opening {
                            self.next_sequence = self.next_sequence.max(info.last + 1);
                            self.renumber(info.last);
                        }
                        self.lease_start = sent_at.max(self.lease_start);
                        let two_thirds = Micros::new(self.config.timeout.get() / 3 * 2);
                        self.client.adaptive_timeout.max_deadline =
                            self.lease_start.after(two_thirds);
                        self.state = SessionState::Open(info, sent_at);
                        self.last_open_refusal = None;
                    }
                    // An error that this release does not recognize is decoded as `Answered`. Such
                    // an error does not prove that the session has ended.
                    RequestResult::Done {
                        response: Response::Session(Err(SessionError::Answered)),
                        ..
                    } => {
                        self.next_attempt_at = self.now.after(RETRY_DELAY);
                    }
                    RequestResult::Done { response: Response::Session(Err(reason)), .. } => {
                        self.on_session_lost(reason, out)
                    }
                    _ => self.next_attempt_at = self.now.after(RETRY_DELAY),
                }
            }
            Some(RequestPurpose::Write(sequence)) => self.on_write_result(sequence, result, out),
            None => {}
        }
        if belongs_to_session {
            self.maybe_retire_session_conn();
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
        self.expire(Instant::from_micros(u64::MAX), out);
    }

    /// Ends requests whose deadline is not later than `now`.
    fn expire(&mut self, now: Instant, out: &mut Vec<Action<Op, Response>>) {
        let timeout_result =
            RequestResult::Refused(self.last_open_refusal.unwrap_or(Refusal::TimedOut));
        for (id, ..) in self.deferred_requests.extract_if(.., |(_, _, deadline)| *deadline <= now) {
            out.push(Action::Done { id, result: timeout_result.clone() });
        }
        for (id, _) in self.queued_end_requests.extract_if(.., |(_, deadline)| *deadline <= now) {
            out.push(Action::Done { id, result: timeout_result.clone() });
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
            let result = match write.unresolved_copies > 0 {
                true => RequestResult::Unknown,
                false => {
                    self.expired_unsent_writes +=
                        usize::from(write.send_state == SendState::NeverSent);
                    RequestResult::Refused(
                        write.last_refusal.or(self.last_open_refusal).unwrap_or(Refusal::TimedOut),
                    )
                }
            };
            self.report_result(sequence, result, out);
        }
        if self.expired_unsent_writes > MAX_WRITES_IN_FLIGHT
            && self.expired_unsent_writes > self.writes.len() / 2
        {
            self.drop_expired_unsent_writes();
        }
    }

    /// True if the client needs a session, because it has writes or must attach an existing
    /// session.
    fn needs_session(&self) -> bool {
        !self.writes.is_empty() || self.config.resume.is_some()
    }

    /// Opens or attaches the session, if it is needed and not open yet.
    fn maybe_open(&mut self, out: &mut Vec<Action<Op, Response>>) {
        let is_due = self.state == SessionState::Opening
            && !self.awaits_session_reply
            && self.next_attempt_at <= self.now;
        if !is_due || !self.needs_session() {
            return;
        }
        let SessionConfig { timeout, secret, resume } = self.config;
        let timeout = timeout.get() / 1000;
        let command = match resume.map(|session| (session, self.attach_revision)) {
            Some((_, None)) => {
                self.awaits_session_reply = true;
                let query = Query::Sessions { after: None, limit: 1 };
                let op = Op::Read { query, level: ReadLevel::Linearizable };
                return self.submit_inner(
                    RequestPurpose::FetchRevision,
                    op,
                    self.now.after(INNER_REQUEST_TIMEOUT),
                    out,
                );
            }
            Some((session, Some(attach_revision))) => SessionCommand::Attach {
                session,
                secret,
                timeout,
                max_attached_at: attach_revision,
            },
            None => SessionCommand::Open { secret, timeout, stores_results: true },
        };
        self.awaits_session_reply = true;
        let deadline = self.now.after(INNER_REQUEST_TIMEOUT);
        let op = Op::Write(Command::Session(command));
        self.submit_inner(RequestPurpose::OpenSession(self.now), op, deadline, out);
    }

    /// Sends a keepalive.
    fn send_keepalive(&mut self, out: &mut Vec<Action<Op, Response>>) {
        if let SessionState::Open(SessionInfo { attachment, .. }, _) = self.state {
            self.awaits_session_reply = true;
            let query = Query::Session(attachment);
            let op = Op::Read { query, level: ReadLevel::Linearizable };
            self.submit_inner(
                RequestPurpose::Keepalive(self.now),
                op,
                self.now.after(INNER_REQUEST_TIMEOUT),
                out,
            );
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

/// Empty command. It replaces a write that must not be executed, and keeps the number of the write,
/// because the numbers of a session's writes must be consecutive.
fn noop_command() -> Command {
    Command::Txn(Txn::default())
}

/// Creates the answer to a request whose session has ended.
pub(super) fn session_ended_result(reason: SessionError) -> RequestResult<Response> {
    RequestResult::Done { revision: Revision::ZERO, response: Response::Session(Err(reason)) }
}
