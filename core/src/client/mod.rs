//! Client of an ensemble. Like a node, it is a pure state machine that turns events into actions.
//!
//! - On one connection, requests are sent in the order of their submission, and answered in the
//!   same order. There is no guarantee about the order of requests on different connections.
//! - A write that was sent and not answered ends as [`End::Unknown`]. The client does not send it
//!   again, because it could then take effect twice.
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

use crate::words::{
    ClusterId, ConnId, End, Instant, Micros, Operation, RefuseReason, Revision, Rng, Ticket,
};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::mem;
use patience::Patience;

mod caller;
mod ensemble;
mod patience;
#[cfg(feature = "mutants")]
mod planted;
mod position;
mod session;
mod talk;
mod types;
mod watch;

pub use caller::Caller;
pub use ensemble::ENSEMBLE_REPLACED;
pub use position::{Position, PositionError};
pub use session::{Session, SessionConfig, SessionState};
pub use talk::{GREETING_WAIT, NodeEnsemble, Talk, Told};
pub use types::{Action, Config, Event};
pub use watch::{Heard, Watcher};

/// Minimum timeout that is sent to a node if there may be other nodes to try, in microseconds.
/// Normally, the timeout is half of the remaining time, so that the client can then try another
/// node. If less time remains than this minimum, the timeout is the whole remaining time.
const HALVED: u64 = 1_000_000;
/// Time for which the client remembers that a node had no space for a write.
const FULL: Micros = Micros::millis(5_000);
/// Maximum number of times that [`Config::attempt_timeout`] is doubled for a request.
const LONGER: usize = 6;
/// Minimum timeout sent to any node, in microseconds. It applies even if less time remains for the
/// request.
const LEAST: u64 = 1_000;

/// A request that has not ended.
#[derive(Clone, Debug)]
struct Pending<O> {
    id: Ticket,
    /// Requests are queued in the order of this number. It follows the order of submission, except
    /// that a retried watch moves to the end.
    place: u64,
    op: O,
    deadline: Instant,
    refused: Option<RefuseReason>,
    /// Number of attempts that timed out. Later attempts get a longer timeout, since the answer may
    /// take long to compute or to transfer.
    taken: u32,
    /// Number of copies of this request that were sent and may have taken effect.
    open: u32,
    /// The client's ensemble when the request was submitted or last sent, if known.
    ensemble: Option<ClusterId>,
}

/// A request that was sent on a connection.
#[derive(Clone, Debug)]
struct Sent<O> {
    at: Instant,
    /// The request. `None` if it has ended or is retried elsewhere. Even then, its place among the
    /// sent requests is kept, because answers are matched to requests by their order.
    live: Option<Pending<O>>,
    /// True if the request can get more than one answer.
    is_watch: bool,
}

#[derive(Clone, Debug)]
struct Conn<O> {
    sent: VecDeque<Sent<O>>,
    /// Number of requests at the front of `sent` that are known to have ended, so that
    /// [`Conn::live`] need not examine them again.
    ended: usize,
    /// Time at which an answer last arrived, or a part of a request or answer was last transferred.
    heard: Instant,
    /// True if the node was silent for too long. The connection then gets no new requests.
    given_up: bool,
    /// False if the node does not belong to an ensemble yet. Such a node cannot answer most
    /// requests.
    serves: bool,
    /// True if the node had no leader when the connection was opened, and has executed no request
    /// since.
    is_leaderless: bool,
}

impl<O> Conn<O> {
    /// The sent requests, starting with the first one that has not ended.
    fn live(&mut self) -> impl Iterator<Item = &mut Sent<O>> {
        while self.sent.get(self.ended).is_some_and(|sent| sent.live.is_none()) {
            self.ended += 1;
        }
        self.sent.range_mut(self.ended..)
    }
}

/// True for a write that the client may send more than once.
fn is_repeatable(op: &impl Operation) -> bool {
    op.has_effect() && !op.is_write()
}

/// The connection on which new requests are sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Link {
    None,
    Connecting { conn: ConnId, until: Instant },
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
    seen: Revision,
    link: Link,
    /// Index of the endpoint that the client uses, or tries next.
    endpoint: usize,
    last_conn: u64,
    /// Number of requests submitted so far.
    submitted: u64,
    /// Open connections: the connection for new requests, and older connections with unanswered
    /// requests.
    conns: BTreeMap<ConnId, Conn<O>>,
    /// Requests to send, in the order of their submission.
    queue: VecDeque<Pending<O>>,
    /// Deadlines of all requests that have not ended.
    deadlines: BTreeSet<(Instant, Ticket)>,
    /// Endpoints that could not be reached, or have refused writes for lack of space, with the
    /// times of these failures.
    useless: BTreeMap<usize, Instant>,
    /// Number of times that the client has given up on an endpoint since the last answer.
    failures: usize,
    /// Number of attempts to connect that have timed out since the last successful attempt.
    late: usize,
    patience: Patience,
    backoff: Micros,
    /// End of the current pause. Until then, the client sends no requests and opens no connections.
    resume: Instant,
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
            seen: Revision::ZERO,
            link: Link::None,
            endpoint: 0,
            last_conn: 0,
            submitted: 0,
            conns: BTreeMap::new(),
            queue: VecDeque::new(),
            deadlines: BTreeSet::new(),
            useless: BTreeMap::new(),
            failures: 0,
            late: 0,
            patience: Patience::default(),
            resume: now,
        }
    }

    /// Newest revision that this client has seen. Local reads of this client never return an older
    /// state.
    pub const fn seen(&self) -> Revision {
        self.seen
    }

    /// Number of requests that have not ended.
    pub fn pending(&self) -> usize {
        self.deadlines.len()
    }

    /// The request to which the next answer on a connection belongs.
    pub(super) fn awaited(&self, conn: ConnId) -> Option<Ticket> {
        let sent = self.conns.get(&conn)?.sent.front()?;
        sent.live.as_ref().map(|pending| pending.id)
    }

    /// Time at which the runtime must pass the next [`Event::Tick`], unless another event comes
    /// first.
    pub fn deadline(&self) -> Option<Instant> {
        let expiry = self.deadlines.first().map(|(deadline, _)| *deadline);
        let connect = match self.link {
            Link::Connecting { until, .. } => Some(until),
            Link::None | Link::Open(_) => None,
        };
        let resume = (!self.queue.is_empty() && self.resume > self.now).then_some(self.resume);
        let stale = self.conns.values().filter_map(|conn| self.stale_at(conn));
        [expiry, connect, resume].into_iter().flatten().chain(stale).min()
    }

    /// Handles one event, and appends the resulting actions to `out`, in order.
    pub fn handle<R>(&mut self, now: Instant, event: Event<O, R>, out: &mut Vec<Action<O, R>>) {
        self.now = self.now.max(now);
        match event {
            Event::Submit { id, op, deadline } => {
                self.deadlines.insert((deadline, id));
                self.submitted += 1;
                let place = self.submitted;
                let ensemble = self.ensemble;
                let (refused, taken, open) = (None, 0, 0);
                let pending = Pending { id, place, op, deadline, refused, taken, open, ensemble };
                self.queue.push_back(pending);
            }
            Event::Connected(conn) => self.connected(conn, true, false),
            Event::ConnectFailed(conn) => self.connect_failed(conn),
            Event::Received { conn, end } => self.received(conn, end, out),
            Event::Closed(conn) => self.lost(conn, out),
            Event::Tick => {}
        }
        self.proceed(out);
    }

    /// Handles expired timers, then opens and closes connections as needed, and sends queued
    /// requests.
    fn proceed<R>(&mut self, out: &mut Vec<Action<O, R>>) {
        self.run_timers(out);
        self.leave_unformed();
        self.close_unused(out);
        self.close_idle(out);
        self.connect(out);
        self.send(out);
    }

    fn connected(&mut self, conn: ConnId, serves: bool, is_leaderless: bool) {
        if self.is_connecting(conn) {
            self.link = Link::Open(conn);
            self.late = 0;
            let (sent, heard) = (VecDeque::new(), self.now);
            let opened = Conn { sent, ended: 0, heard, given_up: false, serves, is_leaderless };
            self.conns.insert(conn, opened);
        }
    }

    fn is_connecting(&self, conn: ConnId) -> bool {
        matches!(self.link, Link::Connecting { conn: ours, .. } if ours == conn)
    }

    fn connect_failed(&mut self, conn: ConnId) {
        if self.is_connecting(conn) {
            self.note_unreachable();
            self.leave();
        }
    }

    /// Records that a part of a request was sent, or that a part of an answer has arrived, so that
    /// the connection does not count as silent. Do not report data as sent just because the
    /// operating system has accepted it: the system also accepts data for a node that hangs.
    pub fn progressed(&mut self, now: Instant, id: ConnId) {
        self.now = self.now.max(now);
        // The connection still counts as silent if the oldest request has ended, or is a write that
        // is never retried. Otherwise, a slow transfer could delay all later requests until their
        // deadlines.
        if let Some(conn) = self.conns.get_mut(&id)
            && let Some(oldest) = conn.sent.front().and_then(|oldest| oldest.live.as_ref())
            && !oldest.op.is_write()
        {
            conn.heard = self.now;
        }
    }

    fn received<R>(&mut self, id: ConnId, end: End<R>, out: &mut Vec<Action<O, R>>) {
        let Some(conn) = self.conns.get_mut(&id) else {
            return;
        };
        let heard = mem::replace(&mut conn.heard, self.now);
        let serves = conn.serves;
        conn.is_leaderless &= !matches!(end, End::Done { .. });
        conn.ended = conn.ended.saturating_sub(1);
        let Some(sent) = conn.sent.pop_front() else {
            // No request waits for this answer. So the client can no longer tell to which request
            // an answer on this connection belongs.
            out.push(Action::Close(id));
            self.lost(id, out);
            return;
        };
        if let End::Done { .. } | End::Invalid(_) = &end {
            if serves {
                planted!(ForgetSeen, self.seen = self.seen.max(end.seen()) => ());
            }
            self.failures = 0;
            self.backoff = self.config.backoff_min;
        }
        if sent.is_watch && matches!(end, End::Done { .. }) && self.link == Link::Open(id) {
            // Further reports of the watch would be mistaken for answers to later requests. So send
            // no more requests on this connection.
            self.link = Link::None;
        }
        let Some(pending) = sent.live else { return };
        if is_repeatable(&pending.op) && matches!(end, End::Done { .. }) {
            self.patience.answered(&self.config, self.now, self.now.since(sent.at.max(heard)));
        }
        match end {
            End::Refused(why) => self.refused(id, pending, why, out),
            End::Unknown if !pending.op.is_write() => self.retry(id, pending),
            End::Invalid(why) => self.reject(pending, End::Invalid(why), out),
            end => self.done(pending, end, out),
        }
    }

    fn refused<R>(
        &mut self,
        conn: ConnId,
        mut pending: Pending<O>,
        why: RefuseReason,
        out: &mut Vec<Action<O, R>>,
    ) {
        pending.refused = Some(why);
        let others = pending.open.saturating_sub(1);
        match why {
            RefuseReason::NoLeader
            | RefuseReason::Busy
            | RefuseReason::Stopping
            | RefuseReason::Full
            | RefuseReason::TimedOut
            | RefuseReason::Other => {
                pending.open = others;
                self.retry(conn, pending);
            }
            // Another node may have free space, so retry the write there.
            RefuseReason::NoSpace if self.link != Link::Open(conn) || !self.is_full() => {
                pending.open = others;
                self.queue_again(pending);
                if self.link == Link::Open(conn) {
                    self.useless.insert(self.endpoint, self.now);
                    self.leave();
                }
            }
            // A retry is useless: every node would refuse the request for the same reason.
            RefuseReason::TooLarge | RefuseReason::NoSpace | RefuseReason::Unsupported => {
                self.reject(pending, End::Refused(why), out);
            }
        }
    }

    /// True if no other endpoint can accept a write that the current one has refused for lack of
    /// space. Forgets old failures, so that the client soon notices nodes with free space.
    fn is_full(&mut self) -> bool {
        let (now, current) = (self.now, self.endpoint);
        self.useless.retain(|_, at| now.since(*at) <= FULL);
        self.useless.keys().filter(|other| **other != current).count() + 1 >= self.config.endpoints
    }

    /// Records that the current endpoint cannot be reached. This matters only if a node has
    /// recently refused a write for lack of space: the unreachable endpoint cannot accept the write
    /// either.
    fn note_unreachable(&mut self) {
        let now = self.now;
        self.useless.retain(|_, at| now.since(*at) <= FULL);
        if !self.useless.is_empty() {
            self.useless.insert(self.endpoint, now);
        }
    }

    /// Ends a request whose last copy had no effect. The result is unknown if an earlier copy may
    /// have taken effect.
    fn reject<R>(&mut self, pending: Pending<O>, end: End<R>, out: &mut Vec<Action<O, R>>) {
        let unknown = pending.open > 1 && pending.op.has_effect();
        self.done(pending, if unknown { End::Unknown } else { end }, out);
    }

    /// Queues a request for a retry after a pause, on a new connection. The current connection
    /// stays open for its other requests.
    fn retry(&mut self, conn: ConnId, pending: Pending<O>) {
        // A busy node works, and new connections would only add to its load.
        let stays = self.config.endpoints == 1 && pending.refused == Some(RefuseReason::Busy);
        self.queue_again(pending);
        // A series of refusals on one connection causes a single pause.
        if self.link == Link::Open(conn) && self.resume <= self.now {
            if !stays {
                self.leave();
            }
            self.pause();
        }
    }

    /// Handles the loss of a connection: unanswered writes end as unknown, and reads are retried.
    fn lost<R>(&mut self, id: ConnId, out: &mut Vec<Action<O, R>>) {
        // The connection may be lost before it was reported as open.
        self.connect_failed(id);
        let Some(mut conn) = self.conns.remove(&id) else {
            return;
        };
        if self.link == Link::Open(id) {
            self.leave();
        }
        self.take_reads(&mut conn);
        for pending in conn.sent.into_iter().filter_map(|sent| sent.live) {
            self.done(pending, End::Unknown, out);
        }
    }

    /// Queues a request for a retry. The queue remains in the order of submission, since a request
    /// may depend on earlier ones. Only a watch moves to the end. Otherwise, it would hold up all
    /// requests behind it, because no request can follow a watch on its connection.
    fn queue_again(&mut self, mut pending: Pending<O>) {
        if (self.is_watch)(&pending.op) {
            pending.place = self.submitted;
        }
        let place = self.queue.partition_point(|other| other.place <= pending.place);
        self.queue.insert(place, pending);
    }

    /// Moves a request to the front of the queue. Returns false if it is not queued.
    fn hasten(&mut self, id: Ticket) -> bool {
        let index = self.queue.iter().position(|pending| pending.id == id);
        let pending = index.and_then(|index| self.queue.remove(index));
        pending.map(|it| self.queue.push_front(Pending { place: 0, ..it })).is_some()
    }

    /// Queues the unanswered reads of a connection for a retry.
    fn take_reads(&mut self, conn: &mut Conn<O>) {
        for sent in conn.sent.iter_mut().rev() {
            let again =
                |pending: &Pending<O>| planted!(ResendUnanswered, !pending.op.is_write() => true);
            if let Some(read) = sent.live.take_if(|pending| again(pending)) {
                self.queue_again(read);
            }
        }
    }

    /// Makes the client open a new connection for later requests.
    fn renew_link(&mut self) {
        if let Link::Open(_) = self.link {
            self.link = Link::None;
        }
    }

    /// Switches to the next endpoint. Pauses first if all endpoints have failed.
    fn leave(&mut self) {
        self.link = Link::None;
        self.endpoint = (self.endpoint + 1) % self.config.endpoints;
        self.failures += 1;
        if self.failures.is_multiple_of(self.config.endpoints) {
            self.pause();
        }
    }

    fn pause(&mut self) {
        let half = self.backoff.get() / 2;
        let pause = Micros::new(half + self.rng.below(half + 1));
        self.resume = self.resume.max(self.now.after(pause));
        self.backoff = self.backoff.doubled(self.config.backoff_max);
    }

    fn run_timers<R>(&mut self, out: &mut Vec<Action<O, R>>) {
        while let Some((deadline, id)) = self.deadlines.first().copied() {
            if deadline > self.now {
                break;
            }
            self.expire(deadline, id, out);
        }
        if let Link::Connecting { conn, until } = self.link
            && until <= self.now
        {
            out.push(Action::Close(conn));
            self.late += 1;
            self.note_unreachable();
            self.leave();
        }
        let stale = |conn: &Conn<O>| self.stale_at(conn).is_some_and(|at| at <= self.now);
        let stale: Vec<ConnId> =
            self.conns.iter().filter_map(|(id, conn)| stale(conn).then_some(*id)).collect();
        for id in stale {
            self.give_up(id);
        }
    }

    /// Time at which the client gives up on a connection because the node is silent. `None` if the
    /// client expects no answer, or has already given up.
    fn stale_at(&self, conn: &Conn<O>) -> Option<Instant> {
        let oldest = conn.sent.front().filter(|_| !conn.given_up)?;
        let since = oldest.at.max(conn.heard);
        let Some(pending) = &oldest.live else {
            return Some(since.after(self.config.attempt_timeout));
        };
        // The timeout of a write doubles after each attempt, not only after all endpoints were
        // tried, because every copy of a write adds to the load of the ensemble.
        let round = if pending.op.has_effect() { 1 } else { self.config.endpoints };
        let rounds = (pending.taken as usize / round).min(LONGER);
        let usual = since.after(Micros::new(self.config.attempt_timeout.get() << rounds));
        let extended = self.patience.until(since).filter(|_| is_repeatable(&pending.op));
        extended.max(Some(usual))
    }

    fn give_up(&mut self, id: ConnId) {
        if self.link == Link::Open(id) {
            self.leave();
        }
        if let Some(mut conn) = self.conns.remove(&id) {
            conn.given_up = true;
            conn.sent.iter_mut().filter_map(|it| it.live.as_mut()).for_each(|it| it.taken += 1);
            self.take_reads(&mut conn);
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

    fn expire<R>(&mut self, deadline: Instant, id: Ticket, out: &mut Vec<Action<O, R>>) {
        self.deadlines.remove(&(deadline, id));
        let ours = |pending: &Pending<O>| pending.id == id;
        let queued = self.queue.iter().position(ours);
        let pending = queued.and_then(|index| self.queue.remove(index)).or_else(|| {
            let mut all = self.conns.values_mut().flat_map(Conn::live);
            all.find_map(|sent| sent.live.take_if(|p| ours(p)))
        });
        let Some(pending) = pending else { return };
        planted!(ForgetExpired => self.forget_expired());
        let sent = pending.open > 0;
        planted!(CallSentTimedOut: sent = false);
        let end = match pending.refused {
            _ if sent && pending.op.has_effect() => End::Unknown,
            why => End::Refused(why.unwrap_or(RefuseReason::TimedOut)),
        };
        self.done(pending, end, out);
    }

    fn done<R>(&mut self, pending: Pending<O>, end: End<R>, out: &mut Vec<Action<O, R>>) {
        self.deadlines.remove(&(pending.deadline, pending.id));
        let id = pending.id;
        out.push(Action::Done { id, end });
    }

    /// Closes connections that get no new requests, and on which no request still needs an answer.
    fn close_unused<R>(&mut self, out: &mut Vec<Action<O, R>>) {
        let link = self.link;
        self.conns.retain(|id, conn| {
            let used = link == Link::Open(*id) || conn.sent.iter().any(|sent| sent.live.is_some());
            if !used {
                out.push(Action::Close(*id));
            }
            used
        });
    }

    /// Closes an idle connection if a queued request cannot be repeated, or has no time for a
    /// second attempt. Opening a new connection then shows whether the node is alive. Other
    /// requests use the idle connection: if the node does not answer, they are sent again.
    fn close_idle<R>(&mut self, out: &mut Vec<Action<O, R>>) {
        let Link::Open(id) = self.link else { return };
        // A connection is idle if the idle timeout has passed since the last answer, and no request
        // was waiting for an answer during this time. Requests that were sent later do not matter:
        // they are unanswered, so they do not show that the node is alive.
        let is_idle = |conn: &Conn<O>| {
            let until = conn.heard.after(self.config.idle_timeout);
            until <= self.now && conn.sent.iter().all(|sent| sent.at >= until)
        };
        let twice = Micros::new(self.config.attempt_timeout.get() * 2);
        // If less time than `connect_timeout` remains, a new connection would not help.
        let has_one_attempt = |left: Micros| left < twice && left > self.config.connect_timeout;
        let is_risky = |pending: &Pending<O>| {
            pending.op.is_write() || has_one_attempt(pending.deadline.since(self.now))
        };
        if self.conns.get(&id).is_some_and(is_idle) && self.queue.iter().any(is_risky) {
            self.link = Link::None;
            self.close_unused(out);
        }
    }

    fn connect<R>(&mut self, out: &mut Vec<Action<O, R>>) {
        if self.link != Link::None || self.queue.is_empty() || self.resume > self.now {
            return;
        }
        self.last_conn += 1;
        let conn = ConnId::new(self.last_conn);
        let until = self.now.after(self.config.connect_limit(self.late));
        self.link = Link::Connecting { conn, until };
        let endpoint = self.endpoint;
        out.push(Action::Connect { conn, endpoint });
    }

    fn send<R>(&mut self, out: &mut Vec<Action<O, R>>) {
        let Link::Open(id) = self.link else { return };
        if self.resume > self.now || self.queue.is_empty() {
            return;
        }
        let Some(conn) = self.conns.get(&id) else { return };
        let serves = conn.serves;
        let may_switch = self.config.endpoints > 1 || conn.is_leaderless;
        let mut after_watch = conn.sent.back().is_some_and(|last| last.is_watch);
        for mut pending in mem::take(&mut self.queue) {
            if after_watch || !serves && !self.suits_unformed(&pending.op) {
                self.queue.push_back(pending);
                continue;
            }
            if self.is_foreign(&pending) {
                self.drop_foreign(pending, out);
                continue;
            }
            let mut op = pending.op.clone();
            op.see(self.seen);
            let wait = self.config.told(pending.deadline.since(self.now), may_switch);
            out.push(Action::Send { conn: id, id: pending.id, op, wait });
            pending.open += 1;
            pending.ensemble = self.ensemble;
            let (at, is_watch) = (self.now, (self.is_watch)(&pending.op));
            after_watch = is_watch;
            if let Some(conn) = self.conns.get_mut(&id) {
                conn.sent.push_back(Sent { at, live: Some(pending), is_watch });
            }
        }
    }
}

impl Config {
    /// Returns the timeout to send to a node for a request. `left` is the time until the caller's
    /// deadline.
    ///
    /// A node without a leader holds the request until this timeout. With `may_switch`, the timeout
    /// is usually half of the remaining time, so that the client can then try another node.
    fn told(&self, left: Micros, may_switch: bool) -> Micros {
        let left = left.get() - self.margin.get().min(left.get() / 8);
        let told = if may_switch { (left / 2).max(left.min(HALVED)) } else { left };
        Micros::new(told.max(LEAST))
    }
}

#[cfg(test)]
mod tests;
