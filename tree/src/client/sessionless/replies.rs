//! Handles replies, and decides which requests are retried.

use super::requests::{ConnState, PendingRequest, is_repeatable};
use super::{ActiveConn, Client};
use crate::api::{Refusal, RequestResult};
use crate::client::backoff::Backoff;
use crate::client::types::Action;
use alloc::vec::Vec;
use core::mem;
use zabkeeper_core::types::{ConnId, Micros, Operation};

/// Time for which the client remembers that a node had no space for a write.
const NO_SPACE_REFUSAL_TTL: Micros = Micros::millis(5_000);

impl<O: Operation> Client<O> {
    pub(super) fn on_reply<R>(
        &mut self,
        id: ConnId,
        result: RequestResult<R>,
        out: &mut Vec<Action<O, R>>,
    ) {
        let Some(conn) = self.conns.get_mut(&id) else {
            return;
        };
        let last_progress_at = mem::replace(&mut conn.last_progress_at, self.now);
        let has_ensemble = conn.has_ensemble;
        if matches!(result, RequestResult::Done { .. }) {
            conn.is_leaderless = false;
        }
        conn.leading_finished_request_count = conn.leading_finished_request_count.saturating_sub(1);
        let Some(sent) = conn.sent_requests.pop_front() else {
            // No request waits for this reply. So the client can no longer tell to which request
            // a reply on this connection belongs.
            out.push(Action::Close(id));
            self.on_conn_lost(id, out);
            return;
        };
        if let RequestResult::Done { .. } | RequestResult::Invalid(_) = &result {
            let is_revision_valid = has_ensemble;
            mutant!(ForgetSeen: is_revision_valid = false);
            if is_revision_valid {
                self.last_seen_revision = self.last_seen_revision.max(result.seen_revision());
            }
            self.endpoint_failure_count = 0;
            self.backoff = Backoff::new(&self.config);
        }
        if sent.is_watch
            && matches!(result, RequestResult::Done { .. })
            && self.active_conn == ActiveConn::Open(id)
        {
            // Further reports of the watch would be mistaken for replies to later requests. So send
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
                self.fail_refused_request(pending, RequestResult::Invalid(reason), out)
            }
            result => self.complete_request(pending, result, out),
        }
    }

    /// Handles the loss of a connection: unanswered writes end as unknown, and reads are retried.
    pub(super) fn on_conn_lost<R>(&mut self, id: ConnId, out: &mut Vec<Action<O, R>>) {
        // The connection may be lost before it was reported as open.
        self.on_connect_failed(id);
        let Some(mut conn) = self.conns.remove(&id) else {
            return;
        };
        if self.active_conn == ActiveConn::Open(id) {
            self.switch_endpoint();
        }
        self.requeue_reads(&mut conn);
        for pending in conn.sent_requests.into_iter().filter_map(|sent| sent.request) {
            self.complete_request(pending, RequestResult::Unknown, out);
        }
    }

    /// Queues the unanswered reads of a connection for a retry.
    pub(super) fn requeue_reads(&mut self, conn: &mut ConnState<O>) {
        for sent in conn.sent_requests.iter_mut().rev() {
            let is_retriable = sent.request.as_ref().is_some_and(|it| !it.op.is_write());
            mutant!(ResendUnanswered: is_retriable = true);
            if is_retriable && let Some(read) = sent.request.take() {
                self.requeue(read);
            }
        }
    }

    /// Records that the current endpoint cannot be reached. This matters only if a node has
    /// recently refused a write for lack of space: the unreachable endpoint cannot accept the write
    /// either.
    pub(super) fn record_unreachable(&mut self) {
        self.forget_old_no_space_failures();
        if !self.no_space_endpoints.is_empty() {
            self.no_space_endpoints.insert(self.endpoint_index, self.now);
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
        let earlier_copies = pending.unresolved_attempt_count.saturating_sub(1);
        match reason {
            Refusal::NoLeader
            | Refusal::Busy
            | Refusal::Stopping
            | Refusal::Full
            | Refusal::TimedOut
            | Refusal::Other => {
                pending.unresolved_attempt_count = earlier_copies;
                self.retry(conn, pending);
            }
            // The handshake on a new connection shows whether the client's credentials are valid.
            // They may have been replaced since this connection was opened.
            Refusal::AuthenticationRequired | Refusal::TlsRequired => {
                pending.unresolved_attempt_count = earlier_copies;
                self.retry(conn, pending);
            }
            // Another node may have free space, so retry the write there.
            Refusal::NoSpace
                if self.active_conn != ActiveConn::Open(conn) || !self.are_all_endpoints_full() =>
            {
                pending.unresolved_attempt_count = earlier_copies;
                self.requeue(pending);
                if self.active_conn == ActiveConn::Open(conn) {
                    self.no_space_endpoints.insert(self.endpoint_index, self.now);
                    self.switch_endpoint();
                }
            }
            // A session must fill the gap in its numbers, and would do so without a pause.
            Refusal::PermissionDenied => {
                if self.paused_until <= self.now {
                    self.start_backoff();
                }
                self.fail_refused_request(pending, RequestResult::Refused(reason), out);
            }
            // A retry is useless: every node would refuse the request for the same reason.
            Refusal::TooLarge | Refusal::NoSpace | Refusal::Unsupported => {
                self.fail_refused_request(pending, RequestResult::Refused(reason), out);
            }
        }
    }

    /// True if no other endpoint can accept a write that the current one has refused for lack of
    /// space.
    fn are_all_endpoints_full(&mut self) -> bool {
        self.forget_old_no_space_failures();
        let other_full_endpoints =
            self.no_space_endpoints.keys().filter(|it| **it != self.endpoint_index);
        other_full_endpoints.count() + 1 >= self.config.endpoints
    }

    /// Lets the client soon notice nodes with free space.
    fn forget_old_no_space_failures(&mut self) {
        self.no_space_endpoints.retain(|_, at| self.now.since(*at) <= NO_SPACE_REFUSAL_TTL);
    }

    /// Ends a request whose last copy had no effect. The result is unknown if an earlier copy may
    /// have taken effect.
    pub(super) fn fail_refused_request<R>(
        &mut self,
        pending: PendingRequest<O>,
        result: RequestResult<R>,
        out: &mut Vec<Action<O, R>>,
    ) {
        let may_have_taken_effect = pending.unresolved_attempt_count > 1 && pending.op.has_effect();
        let result = if may_have_taken_effect { RequestResult::Unknown } else { result };
        self.complete_request(pending, result, out);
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

    /// Queues a request for a retry. The queue remains in the order of submission, since a request
    /// may depend on earlier ones. Only a watch moves to the end. Otherwise, it would hold up all
    /// requests behind it, because no request can follow a watch on its connection.
    fn requeue(&mut self, mut pending: PendingRequest<O>) {
        if (self.is_watch)(&pending.op) {
            pending.queue_order = self.submitted_request_count;
        }
        let index = self.queue.partition_point(|other| other.queue_order <= pending.queue_order);
        self.queue.insert(index, pending);
    }
}
