//! The client without a session: it queues requests, and sends them on one connection at a time.

mod credentials;
pub(super) mod ensemble;
#[cfg(feature = "mutants")]
mod mutant;
mod replies;
mod requests;
mod timers;

use super::adaptive_timeout::AdaptiveTimeout;
use super::backoff::Backoff;
use super::connection::is_watch;
use super::types::{Action, Config, Event};
use crate::api::{Op, RequestResult};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::mem;
use requests::{ConnState, CredentialRefusal, PendingRequest, SentRequest};
use zabkeeper_core::types::{
    ClusterId, ConnId, Instant, Micros, Operation, RequestId, Revision, Rng,
};

/// The connection on which new requests are sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ActiveConn {
    None,
    Connecting { conn: ConnId, deadline: Instant },
    Open(ConnId),
}

/// A client without a session. See the [module's documentation](crate::client).
#[derive(Clone, Debug)]
pub struct Client<O> {
    config: Config,
    /// Returns true for a request that can get more than one reply.
    is_watch: fn(&O) -> bool,
    pub(crate) rng: Rng,
    pub(super) now: Instant,
    /// Ensemble to which `last_seen_revision` belongs, if known.
    ensemble: Option<ClusterId>,
    last_seen_revision: Revision,
    active_conn: ActiveConn,
    /// Index of the endpoint that the client uses, or tries next.
    endpoint_index: usize,
    pub(super) last_conn_id: u64,
    /// Number of requests submitted so far.
    submitted_request_count: u64,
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
    /// Number of times that the client has given up on an endpoint since the last reply.
    endpoint_failure_count: usize,
    /// Number of attempts to connect that have timed out since the last successful attempt.
    connect_timeout_count: usize,
    credential_refusal: Option<CredentialRefusal>,
    pub(crate) adaptive_timeout: AdaptiveTimeout,
    backoff: Backoff,
    /// End of the current pause. Until then, the client sends no requests and opens no connections.
    paused_until: Instant,
}

impl Client<Op> {
    /// Creates a client that recognizes the requests that set a watch.
    pub(crate) fn with_watches(config: Config, seed: u64, now: Instant) -> Self {
        Self { is_watch, ..Self::new(config, seed, now) }
    }
}

impl<O: Operation> Client<O> {
    /// Creates a client. Panics if there is no endpoint.
    pub fn new(config: Config, seed: u64, now: Instant) -> Self {
        assert!(config.endpoints > 0, "a client needs an endpoint");
        Self {
            backoff: Backoff::new(&config),
            config,
            is_watch: |_| false,
            rng: Rng::new(seed),
            now,
            ensemble: None,
            last_seen_revision: Revision::ZERO,
            active_conn: ActiveConn::None,
            endpoint_index: 0,
            last_conn_id: 0,
            submitted_request_count: 0,
            conns: BTreeMap::new(),
            queue: VecDeque::new(),
            deadlines: BTreeSet::new(),
            no_space_endpoints: BTreeMap::new(),
            endpoint_failure_count: 0,
            connect_timeout_count: 0,
            credential_refusal: None,
            adaptive_timeout: AdaptiveTimeout::default(),
            paused_until: now,
        }
    }

    /// Newest revision that this client has seen. Local reads of this client never return an older
    /// state.
    pub const fn last_seen_revision(&self) -> Revision {
        self.last_seen_revision
    }

    /// True if a connection for new requests is open, or is being opened.
    pub(crate) fn has_active_conn(&self) -> bool {
        self.active_conn != ActiveConn::None
    }

    /// Number of requests that have not ended.
    pub fn pending_count(&self) -> usize {
        self.deadlines.len()
    }

    /// The request to which the next reply on a connection belongs.
    pub(crate) fn oldest_unanswered_id(&self, conn: ConnId) -> Option<RequestId> {
        let sent = self.conns.get(&conn)?.sent_requests.front()?;
        sent.request.as_ref().map(|pending| pending.id)
    }

    /// Handles one event, and appends the resulting actions to `out`, in order.
    pub fn handle<R>(&mut self, now: Instant, event: Event<O, R>, out: &mut Vec<Action<O, R>>) {
        self.now = self.now.max(now);
        match event {
            Event::Submit { id, op, deadline } => {
                self.deadlines.insert((deadline, id));
                self.submitted_request_count += 1;
                self.queue.push_back(PendingRequest {
                    id,
                    queue_order: self.submitted_request_count,
                    op,
                    deadline,
                    last_refusal: None,
                    timed_out_attempts: 0,
                    unresolved_attempt_count: 0,
                    ensemble: self.ensemble,
                });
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
        self.maybe_fail_for_credentials(out);
        self.maybe_leave_unformed_node();
        self.close_unused_conns(out);
        self.maybe_close_idle_conn(out);
        self.maybe_connect(out);
        self.send_queued_requests(out);
    }

    fn mark_connected(&mut self, conn: ConnId, has_ensemble: bool, is_leaderless: bool) {
        if self.is_connecting(conn) {
            self.active_conn = ActiveConn::Open(conn);
            self.connect_timeout_count = 0;
            self.credential_refusal = None;
            let opened = ConnState {
                sent_requests: VecDeque::new(),
                leading_finished_request_count: 0,
                last_progress_at: self.now,
                is_abandoned: false,
                has_ensemble,
                is_leaderless,
            };
            self.conns.insert(conn, opened);
        }
    }

    pub(crate) fn is_connecting(&self, conn: ConnId) -> bool {
        matches!(self.active_conn, ActiveConn::Connecting { conn: connecting, .. } if connecting == conn)
    }

    fn on_connect_failed(&mut self, conn: ConnId) {
        if self.is_connecting(conn) {
            self.record_unreachable();
            self.switch_endpoint();
        }
    }

    /// Moves a request to the front of the queue. Returns false if it is not queued.
    pub(crate) fn move_to_queue_front(&mut self, id: RequestId) -> bool {
        let Some(pending) = self.take_queued_request(id) else { return false };
        self.queue.push_front(PendingRequest { queue_order: 0, ..pending });
        true
    }

    fn take_queued_request(&mut self, id: RequestId) -> Option<PendingRequest<O>> {
        let index = self.queue.iter().position(|pending| pending.id == id)?;
        self.queue.remove(index)
    }

    /// Makes the client open a new connection for later requests.
    pub(crate) fn retire_active_conn(&mut self) {
        if let ActiveConn::Open(_) = self.active_conn {
            self.active_conn = ActiveConn::None;
        }
    }

    /// Switches to the next endpoint. Pauses first if all endpoints have failed.
    fn switch_endpoint(&mut self) {
        self.active_conn = ActiveConn::None;
        self.endpoint_index = (self.endpoint_index + 1) % self.config.endpoints;
        self.endpoint_failure_count += 1;
        if let Some(refusal) = &mut self.credential_refusal {
            refusal.remaining_endpoint_count = refusal.remaining_endpoint_count.saturating_sub(1);
        }
        if self.endpoint_failure_count.is_multiple_of(self.config.endpoints) {
            self.start_backoff();
        }
    }

    fn start_backoff(&mut self) {
        let pause = self.backoff.next_pause(&self.config, &mut self.rng);
        self.paused_until = self.paused_until.max(self.now.after(pause));
    }

    fn complete_request<R>(
        &mut self,
        pending: PendingRequest<O>,
        result: RequestResult<R>,
        out: &mut Vec<Action<O, R>>,
    ) {
        self.deadlines.remove(&(pending.deadline, pending.id));
        let id = pending.id;
        out.push(Action::Done { id, result });
    }

    /// Closes connections that get no new requests, and on which no request still needs a reply.
    fn close_unused_conns<R>(&mut self, out: &mut Vec<Action<O, R>>) {
        let active_conn = self.active_conn;
        self.conns.retain(|id, conn| {
            let is_used = active_conn == ActiveConn::Open(*id)
                || conn.sent_requests.iter().any(|sent| sent.request.is_some());
            if !is_used {
                out.push(Action::Close(*id));
            }
            is_used
        });
    }

    /// Closes an idle connection if a queued request cannot be repeated, or has no time for a
    /// second attempt. Opening a new connection then shows whether the node is alive. Other
    /// requests use the idle connection: if the node does not answer, they are sent again.
    fn maybe_close_idle_conn<R>(&mut self, out: &mut Vec<Action<O, R>>) {
        let ActiveConn::Open(id) = self.active_conn else { return };
        // A connection is idle if the idle timeout has passed since the last reply, and no request
        // was waiting for a reply during this time. Requests that were sent later do not matter:
        // they are unanswered, so they do not show that the node is alive.
        let is_idle = |conn: &ConnState<O>| {
            let idle_at = conn.last_progress_at.after(self.config.idle_timeout);
            idle_at <= self.now && conn.sent_requests.iter().all(|sent| sent.sent_at >= idle_at)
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
            self.close_unused_conns(out);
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
        let deadline =
            self.now.after(self.config.scaled_connect_timeout(self.connect_timeout_count));
        self.active_conn = ActiveConn::Connecting { conn, deadline };
        let endpoint = self.endpoint_index;
        out.push(Action::Connect { conn, endpoint });
    }

    fn send_queued_requests<R>(&mut self, out: &mut Vec<Action<O, R>>) {
        let ActiveConn::Open(id) = self.active_conn else { return };
        if self.paused_until > self.now || self.queue.is_empty() {
            return;
        }
        let Some(conn) = self.conns.get(&id) else { return };
        let has_ensemble = conn.has_ensemble;
        let may_switch = self.config.endpoints > 1 || conn.is_leaderless;
        let mut is_behind_watch = conn.sent_requests.back().is_some_and(|last| last.is_watch);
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
            pending.unresolved_attempt_count += 1;
            pending.ensemble = self.ensemble;
            let is_watch = (self.is_watch)(&pending.op);
            is_behind_watch = is_watch;
            if let Some(conn) = self.conns.get_mut(&id) {
                conn.sent_requests.push_back(SentRequest {
                    sent_at: self.now,
                    request: Some(pending),
                    is_watch,
                });
            }
        }
    }
}
