//! The deadlines of requests, and the detection of silent nodes.

use super::requests::{ConnState, PendingRequest, is_repeatable};
use super::{ActiveConn, Client};
use crate::api::{Refusal, RequestResult};
use crate::client::types::Action;
use alloc::vec::Vec;
use zabkeeper_core::types::{ConnId, Instant, Micros, Operation, RequestId};

/// Maximum number of times that [`attempt_timeout`](crate::client::Config::attempt_timeout) is
/// doubled for a request.
const MAX_TIMEOUT_DOUBLINGS: usize = 6;

impl<O: Operation> Client<O> {
    /// Time at which the runtime must pass the next [`Tick`](crate::client::Event::Tick), unless
    /// another event comes first.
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

    /// Records that a part of a request was sent, or that a part of a reply has arrived, so that
    /// the connection does not count as silent. Do not report data as sent just because the
    /// operating system has accepted it: the system also accepts data for a node that hangs.
    pub fn on_transfer_progress(&mut self, now: Instant, id: ConnId) {
        self.now = self.now.max(now);
        // The connection still counts as silent if the oldest request has ended, or is a write that
        // is never retried. Otherwise, a slow transfer could delay all later requests until their
        // deadlines.
        if let Some(conn) = self.conns.get_mut(&id)
            && let Some(oldest) =
                conn.sent_requests.front().and_then(|oldest| oldest.request.as_ref())
            && !oldest.op.is_write()
        {
            conn.last_progress_at = self.now;
        }
    }

    pub(super) fn run_timers<R>(&mut self, out: &mut Vec<Action<O, R>>) {
        while let Some((deadline, id)) = self.deadlines.first().copied() {
            if deadline > self.now {
                break;
            }
            self.expire_request(deadline, id, out);
        }
        if let ActiveConn::Connecting { conn, deadline } = self.active_conn
            && deadline <= self.now
        {
            out.push(Action::Close(conn));
            self.connect_timeout_count += 1;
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
    /// client expects no reply, or has already given up.
    fn silence_deadline(&self, conn: &ConnState<O>) -> Option<Instant> {
        let oldest = conn.sent_requests.front().filter(|_| !conn.is_abandoned)?;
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
        match self.adaptive_timeout.extended_deadline(silent_since) {
            Some(extended) if is_repeatable(&pending.op) => Some(extended.max(base_deadline)),
            _ => Some(base_deadline),
        }
    }

    fn abandon_conn(&mut self, id: ConnId) {
        if self.active_conn == ActiveConn::Open(id) {
            self.switch_endpoint();
        }
        if let Some(mut conn) = self.conns.remove(&id) {
            conn.is_abandoned = true;
            for pending in conn.sent_requests.iter_mut().filter_map(|it| it.request.as_mut()) {
                pending.timed_out_attempts += 1;
            }
            self.requeue_reads(&mut conn);
            self.conns.insert(id, conn);
        }
    }

    /// Ends all requests as if their deadlines had passed.
    pub(crate) fn expire_all<R>(&mut self, out: &mut Vec<Action<O, R>>) {
        while let Some((deadline, id)) = self.deadlines.first().copied() {
            self.expire_request(deadline, id, out);
        }
        self.close_unused_conns(out);
    }

    fn expire_request<R>(&mut self, deadline: Instant, id: RequestId, out: &mut Vec<Action<O, R>>) {
        self.deadlines.remove(&(deadline, id));
        let Some(pending) = self.take_queued_request(id).or_else(|| self.take_sent_request(id))
        else {
            return;
        };
        mutant!(ForgetExpired => self.forget_expired_requests());
        let was_sent = pending.unresolved_attempt_count > 0;
        mutant!(CallSentTimedOut: was_sent = false);
        let result = match self.credential_refusal.map(|it| it.reason).or(pending.last_refusal) {
            _ if was_sent && pending.op.has_effect() => RequestResult::Unknown,
            reason => RequestResult::Refused(reason.unwrap_or(Refusal::TimedOut)),
        };
        self.complete_request(pending, result, out);
    }

    fn take_sent_request(&mut self, id: RequestId) -> Option<PendingRequest<O>> {
        let mut sent_requests = self.conns.values_mut().flat_map(ConnState::unfinished_requests);
        sent_requests.find_map(|sent| sent.request.take_if(|pending| pending.id == id))
    }
}
