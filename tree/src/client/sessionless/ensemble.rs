//! Detects when the client is connected to a different ensemble than before, for example because
//! the ensemble was set up again at the same addresses. Revisions of the earlier ensemble are then
//! invalid.

use super::requests::PendingRequest;
use super::{ActiveConn, Client};
use crate::api::{Refusal, RequestResult};
use crate::client::connection::NodeEnsemble;
use crate::client::types::Action;
use alloc::string::ToString;
use alloc::vec::Vec;
use zabkeeper_core::types::{ClusterId, ConnId, Instant, Operation, Revision};

/// The text of [`RequestResult::Invalid`] for a request that contains a revision of an earlier
/// ensemble.
pub const ENSEMBLE_REPLACED_MESSAGE: &str =
    "the request refers to an ensemble that was set up again";

impl<O: Operation> Client<O> {
    /// Ensemble to which the client is connected, or was last connected. `None` if no node has
    /// reported its ensemble yet.
    pub const fn ensemble(&self) -> Option<ClusterId> {
        self.ensemble
    }

    /// Handles [`Event::Connected`](crate::client::Event::Connected). `ensemble` is the result of
    /// [`ClientConnection::ensemble`](crate::client::ClientConnection::ensemble).
    pub fn on_connected<R>(
        &mut self,
        now: Instant,
        conn: ConnId,
        ensemble: NodeEnsemble,
        out: &mut Vec<Action<O, R>>,
    ) {
        self.now = self.now.max(now);
        let is_leaderless = matches!(ensemble, NodeEnsemble::Idle(_));
        let ensemble = ensemble.for_client_of(self.ensemble);
        if self.is_connecting(conn)
            && let NodeEnsemble::Serving(ensemble) = ensemble
            && let Some(previous) = self.ensemble.replace(ensemble)
            && previous != ensemble
        {
            self.last_seen_revision = Revision::ZERO;
            self.close_all_conns(out);
        }
        self.mark_connected(conn, ensemble != NodeEnsemble::Unformed, is_leaderless);
        self.run_due_work(out);
    }

    fn close_all_conns<R>(&mut self, out: &mut Vec<Action<O, R>>) {
        let conns: Vec<ConnId> = self.conns.keys().copied().collect();
        for conn in conns {
            out.push(Action::Close(conn));
            self.on_conn_lost(conn, out);
        }
    }

    /// Tries the next endpoint if the connected node does not belong to an ensemble yet, and can
    /// answer none of the queued requests.
    pub(super) fn maybe_leave_unformed_node(&mut self) {
        let ActiveConn::Open(id) = self.active_conn else { return };
        let has_due_requests = !self.queue.is_empty() && self.paused_until <= self.now;
        let is_unformed = self.conns.get(&id).is_some_and(|conn| !conn.has_ensemble);
        if has_due_requests
            && is_unformed
            && !self.queue.iter().any(|it| self.can_send_to_unformed_node(&it.op))
        {
            for pending in &mut self.queue {
                pending.last_refusal.get_or_insert(Refusal::NoLeader);
            }
            self.switch_endpoint();
        }
    }

    /// True if this request can be sent to a node that does not belong to an ensemble yet.
    ///
    /// Such a node answers requests about itself. It also answers local reads, so that liveness
    /// probes succeed. A client sends local reads to such a node only if the client has a single
    /// endpoint and has not seen an ensemble yet. To other clients, the node's empty state would
    /// look like a loss of all keys.
    pub(super) fn can_send_to_unformed_node(&self, op: &O) -> bool {
        let may_read_locally = self.config.endpoints == 1 && self.ensemble.is_none();
        op.is_about_node() || may_read_locally && op.is_local()
    }

    /// True if the request contains a revision of an earlier ensemble. The current ensemble would
    /// misinterpret this revision.
    pub(super) fn refers_to_old_ensemble(&self, pending: &PendingRequest<O>) -> bool {
        let is_other_ensemble = pending.ensemble.is_some() && pending.ensemble != self.ensemble;
        is_other_ensemble && pending.op.is_bound_to_ensemble()
    }

    /// Ends a request that contains a revision of an earlier ensemble.
    pub(super) fn fail_old_ensemble_request<R>(
        &mut self,
        pending: PendingRequest<O>,
        out: &mut Vec<Action<O, R>>,
    ) {
        let result = if pending.unresolved_attempt_count > 0 && pending.op.has_effect() {
            RequestResult::Unknown
        } else {
            RequestResult::Invalid(ENSEMBLE_REPLACED_MESSAGE.to_string())
        };
        self.complete_request(pending, result, out);
    }
}
