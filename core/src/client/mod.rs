//! Client of an ensemble. Like a node, it is a pure state machine that turns events into actions.
//!
//! - On one connection, requests are sent in the order of their submission, and answered in the
//!   same order. There is no guarantee about the order of requests on different connections.
//! - A write that was sent and not answered ends as [`RequestResult::Unknown`]. The client does not
//!   send it again, because it could then take effect twice.
//! - Commands that can safely be repeated, such as the end of a session, are retried at other
//!   endpoints until their deadline. The same applies to reads, unsent writes and refused requests.
//! - After a refusal, the client opens a new connection even if it has a single endpoint, because
//!   several nodes may be behind that endpoint.
//! - A connection that is silent for [`Config::attempt_timeout`] gets no new requests. Its reads
//!   are retried on other connections, and its writes continue to wait for their answers. A slow
//!   transfer does not count as silence, because a retry would have to start it again. The only
//!   exception is the transfer of a write that is never retried. It counts as silence, so that
//!   later requests use another connection instead of waiting for the write.
//! - If a repeatable write was answered only after a long silence, the ensemble is slow. For a
//!   while, the client then waits longer before it sends such writes again.
//! - A connection that was unused for [`Config::idle_timeout`] is replaced before the next write
//!   that cannot be repeated. If the node hangs, the result of the write would otherwise be
//!   unknown.
//! - A request that sets a watch ends with its first answer. The client sends no other request
//!   after it on the same connection, and closes the connection after this answer. Otherwise, later
//!   reports of the watch would be mistaken for answers to other requests. To get all reports, use
//!   a [`Watcher`].
//! - Revisions are only valid within one ensemble. If another ensemble answers at the same
//!   endpoints, the client refuses requests that contain a revision of the earlier ensemble.
//!
//! Operations and replies are opaque to the client: the runtime encodes them, and owns the sockets.

use crate::api::{Refusal, RequestResult};
use crate::types::{ClusterId, ConnId, Instant, Micros, Operation, RequestId, Revision, Rng};
use adaptive_timeout::AdaptiveTimeout;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::mem;

mod adaptive_timeout;
mod any_client;
mod connection;
mod ensemble;
#[cfg(feature = "mutants")]
mod mutant;
mod position;
mod session;
mod types;
mod watch;

pub use any_client::AnyClient;
pub use connection::{ClientConnection, HANDSHAKE_TIMEOUT, NodeEnsemble, ReplyAction};
pub use ensemble::ENSEMBLE_REPLACED;
pub use position::{Position, PositionError};
pub use session::{Session, SessionConfig, SessionState};
pub use types::{Action, Config, Event};
pub use watch::{WatchEvent, Watcher};

#[doc(hidden)]
pub use crate::v0_1::aliases::client::*;

/// Minimum timeout that is sent to a node if there may be other nodes to try, in microseconds.
/// Normally, the timeout is half of the remaining time, so that the client can then try another
/// node. If less time remains than this minimum, the timeout is the whole remaining time.
const MIN_HALVED_TIMEOUT_MICROS: u64 = 1_000_000;
/// Time for which the client remembers that a node had no space for a write.
const NO_SPACE_MEMORY_TIME: Micros = Micros::millis(5_000);
/// Maximum number of times that [`Config::attempt_timeout`] is doubled for a request.
const MAX_TIMEOUT_DOUBLINGS: usize = 6;
/// Minimum timeout sent to any node, in microseconds. It applies even if less time remains for the
/// request.
const MIN_NODE_TIMEOUT_MICROS: u64 = 1_000;

/// A request that has not ended.
#[derive(Clone, Debug)]
struct PendingRequest<O> {
    id: RequestId,
    /// Requests are queued in the order of this number. It follows the order of submission, except
    /// that a retried watch moves to the end.
    queue_order: u64,
    op: O,
    deadline: Instant,
    last_refusal: Option<Refusal>,
    /// Number of attempts that timed out. Later attempts get a longer timeout, since the answer may
    /// take long to compute or to transfer.
    timed_out_attempts: u32,
    /// Number of copies of this request that were sent and may have taken effect.
    unresolved_copies: u32,
    /// The client's ensemble when the request was submitted or last sent, if known.
    ensemble: Option<ClusterId>,
}

/// A request that was sent on a connection.
#[derive(Clone, Debug)]
struct SentRequest<O> {
    sent_at: Instant,
    /// The request. `None` if it has ended or is retried elsewhere. Even then, its place among the
    /// sent requests is kept, because answers are matched to requests by their order.
    request: Option<PendingRequest<O>>,
    /// True if the request can get more than one answer.
    is_watch: bool,
}

#[derive(Clone, Debug)]
struct ConnState<O> {
    sent: VecDeque<SentRequest<O>>,
    /// Number of requests at the front of `sent` that are known to have ended, so that
    /// [`ConnState::unfinished_requests`] need not examine them again.
    finished_prefix_len: usize,
    /// Time at which an answer last arrived, or a part of a request or answer was last transferred.
    last_progress_at: Instant,
    /// True if the node was silent for too long. The connection then gets no new requests.
    is_abandoned: bool,
    /// False if the node does not belong to an ensemble yet. Such a node cannot answer most
    /// requests.
    has_ensemble: bool,
    /// True if the node had no leader when the connection was opened, and has executed no request
    /// since.
    is_leaderless: bool,
}

impl<O> ConnState<O> {
    /// The sent requests, starting with the first one that has not ended.
    fn unfinished_requests(&mut self) -> impl Iterator<Item = &mut SentRequest<O>> {
        while self.sent.get(self.finished_prefix_len).is_some_and(|sent| sent.request.is_none()) {
            self.finished_prefix_len += 1;
        }
        self.sent.range_mut(self.finished_prefix_len..)
    }
}

/// True for a write that the client may send more than once.
fn is_repeatable(op: &impl Operation) -> bool {
    op.has_effect() && !op.is_write()
}

/// The connection on which new requests are sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ActiveConn {
    None,
    Connecting { conn: ConnId, deadline: Instant },
    Open(ConnId),
}

/// A client. See the module's documentation.
#[derive(Clone, Debug)]
pub struct Client<O> {
    config: Config,
    /// Returns true for a request that can get more than one answer.
    is_watch: fn(&O) -> bool,
    rng: Rng,
    now: Instant,
    /// Ensemble to which the revision `seen` belongs, if known.
    ensemble: Option<ClusterId>,
    last_seen_revision: Revision,
    active_conn: ActiveConn,
    /// Index of the endpoint that the client uses, or tries next.
    endpoint: usize,
    last_conn_id: u64,
    /// Number of requests submitted so far.
    submitted_count: u64,
    /// Open connections: the connection for new requests, and older connections with unanswered
    /// requests.
    conns: BTreeMap<ConnId, ConnState<O>>,
    /// Requests to send, in the order of their submission.
    queue: VecDeque<PendingRequest<O>>,
    /// Deadlines of all requests that have not ended.
    deadlines: BTreeSet<(Instant, RequestId)>,
    /// Endpoints that could not be reached, or have refused writes for lack of space, with the
    /// times of these failures.
    no_space_endpoints: BTreeMap<usize, Instant>,
    /// Number of times that the client has given up on an endpoint since the last answer.
    endpoint_failures: usize,
    /// Number of attempts to connect that have timed out since the last successful attempt.
    connect_timeouts: usize,
    adaptive_timeout: AdaptiveTimeout,
    backoff: Micros,
    /// End of the current pause. Until then, the client sends no requests and opens no connections.
    paused_until: Instant,
}

impl<O: Operation> Client<O> {
    /// Creates a client. Panics if there is no endpoint.
    pub fn new(config: Config, seed: u64, now: Instant) -> Self {
        assert!(config.endpoints > 0, "a client needs an endpoint");
        Self {
            backoff: config.backoff_min,
            config,
            is_watch: |_| false,
            rng: Rng::new(seed),
            now,
            ensemble: None,
            last_seen_revision: Revision::ZERO,
            active_conn: ActiveConn::None,
            endpoint: 0,
            last_conn_id: 0,
            submitted_count: 0,
            conns: BTreeMap::new(),
            queue: VecDeque::new(),
            deadlines: BTreeSet::new(),
            no_space_endpoints: BTreeMap::new(),
            endpoint_failures: 0,
            connect_timeouts: 0,
            adaptive_timeout: AdaptiveTimeout::default(),
            paused_until: now,
        }
    }

    /// Newest revision that this client has seen. Local reads of this client never return an older
    /// state.
    pub const fn last_seen_revision(&self) -> Revision {
        self.last_seen_revision
    }

    /// Number of requests that have not ended.
    pub fn pending_count(&self) -> usize {
        self.deadlines.len()
    }

    /// The request to which the next answer on a connection belongs.
    pub(super) fn oldest_unanswered_id(&self, conn: ConnId) -> Option<RequestId> {
        let sent = self.conns.get(&conn)?.sent.front()?;
        sent.request.as_ref().map(|pending| pending.id)
    }

    /// Time at which the runtime must pass the next [`Event::Tick`], unless another event comes
    /// first.
    pub fn deadline(&self) -> Option<Instant> {
        let expiry = self.deadlines.first().map(|(deadline, _)| *deadline);
        let connect_deadline = match self.active_conn {
            ActiveConn::Connecting { deadline, .. } => Some(deadline),
            ActiveConn::None | ActiveConn::Open(_) => None,
        };
        let pause_end =
            (!self.queue.is_empty() && self.paused_until > self.now).then_some(self.paused_until);
        let silence_deadlines = self.conns.values().filter_map(|conn| self.silence_deadline(conn));
        [expiry, connect_deadline, pause_end].into_iter().flatten().chain(silence_deadlines).min()
    }

    /// Handles one event, and appends the resulting actions to `out`, in order.
    pub fn handle<R>(&mut self, now: Instant, event: Event<O, R>, out: &mut Vec<Action<O, R>>) {
        self.now = self.now.max(now);
        match event {
            Event::Submit { id, op, deadline } => {
                self.deadlines.insert((deadline, id));
                self.submitted_count += 1;
                let queue_order = self.submitted_count;
                let ensemble = self.ensemble;
                let (last_refusal, timed_out_attempts, unresolved_copies) = (None, 0, 0);
                let pending = PendingRequest {
                    id,
                    queue_order,
                    op,
                    deadline,
                    last_refusal,
                    timed_out_attempts,
                    unresolved_copies,
                    ensemble,
                };
                self.queue.push_back(pending);
            }
            Event::Connected(conn) => self.mark_connected(conn, true, false),
            Event::ConnectFailed(conn) => self.on_connect_failed(conn),
            Event::Received { conn, result } => self.on_reply(conn, result, out),
            Event::Closed(conn) => self.on_conn_lost(conn, out),
            Event::Tick => {}
        }
        self.run_due_work(out);
    }

    /// Handles expired timers, then opens and closes connections as needed, and sends queued
    /// requests.
    fn run_due_work<R>(&mut self, out: &mut Vec<Action<O, R>>) {
        self.run_timers(out);
        self.maybe_leave_unformed_node();
        self.close_unused(out);
        self.maybe_close_idle(out);
        self.maybe_connect(out);
        self.send_queued(out);
    }

    fn mark_connected(&mut self, conn: ConnId, has_ensemble: bool, is_leaderless: bool) {
        if self.is_connecting(conn) {
            self.active_conn = ActiveConn::Open(conn);
            self.connect_timeouts = 0;
            let (sent, last_progress_at) = (VecDeque::new(), self.now);
            let opened = ConnState {
                sent,
                finished_prefix_len: 0,
                last_progress_at,
                is_abandoned: false,
                has_ensemble,
                is_leaderless,
            };
            self.conns.insert(conn, opened);
        }
    }

    fn is_connecting(&self, conn: ConnId) -> bool {
        matches!(self.active_conn, ActiveConn::Connecting { conn: connecting, .. } if connecting == conn)
    }

    fn on_connect_failed(&mut self, conn: ConnId) {
        if self.is_connecting(conn) {
            self.record_unreachable();
            self.switch_endpoint();
        }
    }

    /// Records that a part of a request was sent, or that a part of an answer has arrived, so that
    /// the connection does not count as silent. Do not report data as sent just because the
    /// operating system has accepted it: the system also accepts data for a node that hangs.
    pub fn on_transfer_progress(&mut self, now: Instant, id: ConnId) {
        self.now = self.now.max(now);
        // The connection still counts as silent if the oldest request has ended, or is a write that
        // is never retried. Otherwise, a slow transfer could delay all later requests until their
        // deadlines.
        if let Some(conn) = self.conns.get_mut(&id)
            && let Some(oldest) = conn.sent.front().and_then(|oldest| oldest.request.as_ref())
            && !oldest.op.is_write()
        {
            conn.last_progress_at = self.now;
        }
    }

    fn on_reply<R>(&mut self, id: ConnId, result: RequestResult<R>, out: &mut Vec<Action<O, R>>) {
        let Some(conn) = self.conns.get_mut(&id) else {
            return;
        };
        let last_progress_at = mem::replace(&mut conn.last_progress_at, self.now);
        let has_ensemble = conn.has_ensemble;
        conn.is_leaderless &= !matches!(result, RequestResult::Done { .. });
        conn.finished_prefix_len = conn.finished_prefix_len.saturating_sub(1);
        let Some(sent) = conn.sent.pop_front() else {
            // No request waits for this answer. So the client can no longer tell to which request
            // an answer on this connection belongs.
            out.push(Action::Close(id));
            self.on_conn_lost(id, out);
            return;
        };
        if let RequestResult::Done { .. } | RequestResult::Invalid(_) = &result {
            if has_ensemble {
                mutant!(ForgetSeen, self.last_seen_revision = self.last_seen_revision.max(result.seen_revision()) => ());
            }
            self.endpoint_failures = 0;
            self.backoff = self.config.backoff_min;
        }
        if sent.is_watch
            && matches!(result, RequestResult::Done { .. })
            && self.active_conn == ActiveConn::Open(id)
        {
            // Further reports of the watch would be mistaken for answers to later requests. So send
            // no more requests on this connection.
            self.active_conn = ActiveConn::None;
        }
        let Some(pending) = sent.request else { return };
        if is_repeatable(&pending.op) && matches!(result, RequestResult::Done { .. }) {
            self.adaptive_timeout.record_reply(
                &self.config,
                self.now,
                self.now.since(sent.sent_at.max(last_progress_at)),
            );
        }
        match result {
            RequestResult::Refused(reason) => self.on_refused(id, pending, reason, out),
            RequestResult::Unknown if !pending.op.is_write() => self.retry(id, pending),
            RequestResult::Invalid(reason) => {
                self.fail_refused(pending, RequestResult::Invalid(reason), out)
            }
            result => self.complete(pending, result, out),
        }
    }

    fn on_refused<R>(
        &mut self,
        conn: ConnId,
        mut pending: PendingRequest<O>,
        reason: Refusal,
        out: &mut Vec<Action<O, R>>,
    ) {
        pending.last_refusal = Some(reason);
        let earlier_copies = pending.unresolved_copies.saturating_sub(1);
        match reason {
            Refusal::NoLeader
            | Refusal::Busy
            | Refusal::Stopping
            | Refusal::Full
            | Refusal::TimedOut
            | Refusal::Other => {
                pending.unresolved_copies = earlier_copies;
                self.retry(conn, pending);
            }
            // Another node may have free space, so retry the write there.
            Refusal::NoSpace
                if self.active_conn != ActiveConn::Open(conn) || !self.are_all_endpoints_full() =>
            {
                pending.unresolved_copies = earlier_copies;
                self.requeue(pending);
                if self.active_conn == ActiveConn::Open(conn) {
                    self.no_space_endpoints.insert(self.endpoint, self.now);
                    self.switch_endpoint();
                }
            }
            // A retry is useless: every node would refuse the request for the same reason.
            Refusal::TooLarge | Refusal::NoSpace | Refusal::Unsupported => {
                self.fail_refused(pending, RequestResult::Refused(reason), out);
            }
        }
    }

    /// True if no other endpoint can accept a write that the current one has refused for lack of
    /// space. Forgets old failures, so that the client soon notices nodes with free space.
    fn are_all_endpoints_full(&mut self) -> bool {
        let (now, current) = (self.now, self.endpoint);
        self.no_space_endpoints.retain(|_, at| now.since(*at) <= NO_SPACE_MEMORY_TIME);
        self.no_space_endpoints.keys().filter(|other| **other != current).count() + 1
            >= self.config.endpoints
    }

    /// Records that the current endpoint cannot be reached. This matters only if a node has
    /// recently refused a write for lack of space: the unreachable endpoint cannot accept the write
    /// either.
    fn record_unreachable(&mut self) {
        let now = self.now;
        self.no_space_endpoints.retain(|_, at| now.since(*at) <= NO_SPACE_MEMORY_TIME);
        if !self.no_space_endpoints.is_empty() {
            self.no_space_endpoints.insert(self.endpoint, now);
        }
    }

    /// Ends a request whose last copy had no effect. The result is unknown if an earlier copy may
    /// have taken effect.
    fn fail_refused<R>(
        &mut self,
        pending: PendingRequest<O>,
        result: RequestResult<R>,
        out: &mut Vec<Action<O, R>>,
    ) {
        let may_have_taken_effect = pending.unresolved_copies > 1 && pending.op.has_effect();
        self.complete(
            pending,
            if may_have_taken_effect { RequestResult::Unknown } else { result },
            out,
        );
    }

    /// Queues a request for a retry after a pause, on a new connection. The current connection
    /// stays open for its other requests.
    fn retry(&mut self, conn: ConnId, pending: PendingRequest<O>) {
        // A busy node works, and new connections would only add to its load.
        let keeps_conn = self.config.endpoints == 1 && pending.last_refusal == Some(Refusal::Busy);
        self.requeue(pending);
        // A series of refusals on one connection causes a single pause.
        if self.active_conn == ActiveConn::Open(conn) && self.paused_until <= self.now {
            if !keeps_conn {
                self.switch_endpoint();
            }
            self.start_backoff();
        }
    }

    /// Handles the loss of a connection: unanswered writes end as unknown, and reads are retried.
    fn on_conn_lost<R>(&mut self, id: ConnId, out: &mut Vec<Action<O, R>>) {
        // The connection may be lost before it was reported as open.
        self.on_connect_failed(id);
        let Some(mut conn) = self.conns.remove(&id) else {
            return;
        };
        if self.active_conn == ActiveConn::Open(id) {
            self.switch_endpoint();
        }
        self.requeue_reads(&mut conn);
        for pending in conn.sent.into_iter().filter_map(|sent| sent.request) {
            self.complete(pending, RequestResult::Unknown, out);
        }
    }

    /// Queues a request for a retry. The queue remains in the order of submission, since a request
    /// may depend on earlier ones. Only a watch moves to the end. Otherwise, it would hold up all
    /// requests behind it, because no request can follow a watch on its connection.
    fn requeue(&mut self, mut pending: PendingRequest<O>) {
        if (self.is_watch)(&pending.op) {
            pending.queue_order = self.submitted_count;
        }
        let index = self.queue.partition_point(|other| other.queue_order <= pending.queue_order);
        self.queue.insert(index, pending);
    }

    /// Moves a request to the front of the queue. Returns false if it is not queued.
    fn move_to_queue_front(&mut self, id: RequestId) -> bool {
        let index = self.queue.iter().position(|pending| pending.id == id);
        let pending = index.and_then(|index| self.queue.remove(index));
        pending.map(|it| self.queue.push_front(PendingRequest { queue_order: 0, ..it })).is_some()
    }

    /// Queues the unanswered reads of a connection for a retry.
    fn requeue_reads(&mut self, conn: &mut ConnState<O>) {
        for sent in conn.sent.iter_mut().rev() {
            let is_retriable = |pending: &PendingRequest<O>| mutant!(ResendUnanswered, !pending.op.is_write() => true);
            if let Some(read) = sent.request.take_if(|pending| is_retriable(pending)) {
                self.requeue(read);
            }
        }
    }

    /// Makes the client open a new connection for later requests.
    fn retire_active_conn(&mut self) {
        if let ActiveConn::Open(_) = self.active_conn {
            self.active_conn = ActiveConn::None;
        }
    }

    /// Switches to the next endpoint. Pauses first if all endpoints have failed.
    fn switch_endpoint(&mut self) {
        self.active_conn = ActiveConn::None;
        self.endpoint = (self.endpoint + 1) % self.config.endpoints;
        self.endpoint_failures += 1;
        if self.endpoint_failures.is_multiple_of(self.config.endpoints) {
            self.start_backoff();
        }
    }

    fn start_backoff(&mut self) {
        let half = self.backoff.get() / 2;
        let pause = Micros::new(half + self.rng.below(half + 1));
        self.paused_until = self.paused_until.max(self.now.after(pause));
        self.backoff = self.backoff.doubled(self.config.backoff_max);
    }

    fn run_timers<R>(&mut self, out: &mut Vec<Action<O, R>>) {
        while let Some((deadline, id)) = self.deadlines.first().copied() {
            if deadline > self.now {
                break;
            }
            self.expire(deadline, id, out);
        }
        if let ActiveConn::Connecting { conn, deadline } = self.active_conn
            && deadline <= self.now
        {
            out.push(Action::Close(conn));
            self.connect_timeouts += 1;
            self.record_unreachable();
            self.switch_endpoint();
        }
        let is_silent =
            |conn: &ConnState<O>| self.silence_deadline(conn).is_some_and(|at| at <= self.now);
        let silent_conns: Vec<ConnId> =
            self.conns.iter().filter_map(|(id, conn)| is_silent(conn).then_some(*id)).collect();
        for id in silent_conns {
            self.abandon_conn(id);
        }
    }

    /// Time at which the client gives up on a connection because the node is silent. `None` if the
    /// client expects no answer, or has already given up.
    fn silence_deadline(&self, conn: &ConnState<O>) -> Option<Instant> {
        let oldest = conn.sent.front().filter(|_| !conn.is_abandoned)?;
        let silent_since = oldest.sent_at.max(conn.last_progress_at);
        let Some(pending) = &oldest.request else {
            return Some(silent_since.after(self.config.attempt_timeout));
        };
        // The timeout of a write doubles after each attempt, not only after all endpoints were
        // tried, because every copy of a write adds to the load of the ensemble.
        let attempts_per_doubling = if pending.op.has_effect() { 1 } else { self.config.endpoints };
        let doublings = (pending.timed_out_attempts as usize / attempts_per_doubling)
            .min(MAX_TIMEOUT_DOUBLINGS);
        let base_deadline =
            silent_since.after(Micros::new(self.config.attempt_timeout.get() << doublings));
        let extended_deadline = self
            .adaptive_timeout
            .extended_deadline(silent_since)
            .filter(|_| is_repeatable(&pending.op));
        extended_deadline.max(Some(base_deadline))
    }

    fn abandon_conn(&mut self, id: ConnId) {
        if self.active_conn == ActiveConn::Open(id) {
            self.switch_endpoint();
        }
        if let Some(mut conn) = self.conns.remove(&id) {
            conn.is_abandoned = true;
            conn.sent
                .iter_mut()
                .filter_map(|it| it.request.as_mut())
                .for_each(|it| it.timed_out_attempts += 1);
            self.requeue_reads(&mut conn);
            self.conns.insert(id, conn);
        }
    }

    /// Ends all requests as if their deadlines had passed.
    fn expire_all<R>(&mut self, out: &mut Vec<Action<O, R>>) {
        while let Some((deadline, id)) = self.deadlines.first().copied() {
            self.expire(deadline, id, out);
        }
        self.close_unused(out);
    }

    fn expire<R>(&mut self, deadline: Instant, id: RequestId, out: &mut Vec<Action<O, R>>) {
        self.deadlines.remove(&(deadline, id));
        let has_id = |pending: &PendingRequest<O>| pending.id == id;
        let queued = self.queue.iter().position(has_id);
        let pending = queued.and_then(|index| self.queue.remove(index)).or_else(|| {
            let mut sent_requests =
                self.conns.values_mut().flat_map(ConnState::unfinished_requests);
            sent_requests.find_map(|sent| sent.request.take_if(|pending| has_id(pending)))
        });
        let Some(pending) = pending else { return };
        mutant!(ForgetExpired => self.forget_expired());
        let was_sent = pending.unresolved_copies > 0;
        mutant!(CallSentTimedOut: was_sent = false);
        let result = match pending.last_refusal {
            _ if was_sent && pending.op.has_effect() => RequestResult::Unknown,
            reason => RequestResult::Refused(reason.unwrap_or(Refusal::TimedOut)),
        };
        self.complete(pending, result, out);
    }

    fn complete<R>(
        &mut self,
        pending: PendingRequest<O>,
        result: RequestResult<R>,
        out: &mut Vec<Action<O, R>>,
    ) {
        self.deadlines.remove(&(pending.deadline, pending.id));
        let id = pending.id;
        out.push(Action::Done { id, result });
    }

    /// Closes connections that get no new requests, and on which no request still needs an answer.
    fn close_unused<R>(&mut self, out: &mut Vec<Action<O, R>>) {
        let active_conn = self.active_conn;
        self.conns.retain(|id, conn| {
            let is_used = active_conn == ActiveConn::Open(*id)
                || conn.sent.iter().any(|sent| sent.request.is_some());
            if !is_used {
                out.push(Action::Close(*id));
            }
            is_used
        });
    }

    /// Closes an idle connection if a queued request cannot be repeated, or has no time for a
    /// second attempt. Opening a new connection then shows whether the node is alive. Other
    /// requests use the idle connection: if the node does not answer, they are sent again.
    fn maybe_close_idle<R>(&mut self, out: &mut Vec<Action<O, R>>) {
        let ActiveConn::Open(id) = self.active_conn else { return };
        // A connection is idle if the idle timeout has passed since the last answer, and no request
        // was waiting for an answer during this time. Requests that were sent later do not matter:
        // they are unanswered, so they do not show that the node is alive.
        let is_idle = |conn: &ConnState<O>| {
            let idle_at = conn.last_progress_at.after(self.config.idle_timeout);
            idle_at <= self.now && conn.sent.iter().all(|sent| sent.sent_at >= idle_at)
        };
        let two_attempts_time = Micros::new(self.config.attempt_timeout.get() * 2);
        // If less time than `connect_timeout` remains, a new connection would not help.
        let has_one_attempt = |remaining: Micros| {
            remaining < two_attempts_time && remaining > self.config.connect_timeout
        };
        let is_risky = |pending: &PendingRequest<O>| {
            pending.op.is_write() || has_one_attempt(pending.deadline.since(self.now))
        };
        if self.conns.get(&id).is_some_and(is_idle) && self.queue.iter().any(is_risky) {
            self.active_conn = ActiveConn::None;
            self.close_unused(out);
        }
    }

    fn maybe_connect<R>(&mut self, out: &mut Vec<Action<O, R>>) {
        if self.active_conn != ActiveConn::None
            || self.queue.is_empty()
            || self.paused_until > self.now
        {
            return;
        }
        self.last_conn_id += 1;
        let conn = ConnId::new(self.last_conn_id);
        let deadline = self.now.after(self.config.scaled_connect_timeout(self.connect_timeouts));
        self.active_conn = ActiveConn::Connecting { conn, deadline };
        let endpoint = self.endpoint;
        out.push(Action::Connect { conn, endpoint });
    }

    fn send_queued<R>(&mut self, out: &mut Vec<Action<O, R>>) {
        let ActiveConn::Open(id) = self.active_conn else { return };
        if self.paused_until > self.now || self.queue.is_empty() {
            return;
        }
        let Some(conn) = self.conns.get(&id) else { return };
        let has_ensemble = conn.has_ensemble;
        let may_switch = self.config.endpoints > 1 || conn.is_leaderless;
        let mut is_behind_watch = conn.sent.back().is_some_and(|last| last.is_watch);
        for mut pending in mem::take(&mut self.queue) {
            if is_behind_watch || !has_ensemble && !self.can_send_to_unformed_node(&pending.op) {
                self.queue.push_back(pending);
                continue;
            }
            if self.refers_to_old_ensemble(&pending) {
                self.fail_old_ensemble_request(pending, out);
                continue;
            }
            let mut op = pending.op.clone();
            op.see(self.last_seen_revision);
            let node_timeout =
                self.config.node_timeout(pending.deadline.since(self.now), may_switch);
            out.push(Action::Send { conn: id, id: pending.id, op, timeout: node_timeout });
            pending.unresolved_copies += 1;
            pending.ensemble = self.ensemble;
            let (sent_at, is_watch) = (self.now, (self.is_watch)(&pending.op));
            is_behind_watch = is_watch;
            if let Some(conn) = self.conns.get_mut(&id) {
                conn.sent.push_back(SentRequest { sent_at, request: Some(pending), is_watch });
            }
        }
    }
}

impl Config {
    /// Returns the timeout to send to a node for a request. `remaining` is the time until the
    /// caller's deadline.
    ///
    /// A node without a leader holds the request until this timeout. With `may_switch`, the timeout
    /// is usually half of the remaining time, so that the client can then try another node.
    fn node_timeout(&self, remaining: Micros, may_switch: bool) -> Micros {
        let remaining = remaining.get() - self.margin.get().min(remaining.get() / 8);
        let timeout = if may_switch {
            (remaining / 2).max(remaining.min(MIN_HALVED_TIMEOUT_MICROS))
        } else {
            remaining
        };
        Micros::new(timeout.max(MIN_NODE_TIMEOUT_MICROS))
    }
}

#[cfg(test)]
mod tests;
