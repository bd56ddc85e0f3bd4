//! Detects when the client is connected to a different ensemble than before, for example because
//! the ensemble was set up again at the same addresses. Revisions of the earlier ensemble are then
//! invalid.

use super::{Action, Client, Link, NodeEnsemble, Pending};
use crate::words::{ClusterId, ConnId, End, Instant, Operation, RefuseReason, Revision};
use alloc::string::ToString;
use alloc::vec::Vec;

/// The text of [`End::Invalid`] for a request that contains a revision of an earlier ensemble.
pub const ENSEMBLE_REPLACED: &str = "the request refers to an ensemble that was set up again";

impl<O: Operation> Client<O> {
    /// Ensemble to which the client is connected, or was last connected. `None` if no node has
    /// reported its ensemble yet.
    pub const fn ensemble(&self) -> Option<ClusterId> {
        self.ensemble
    }

    /// Handles [`Event::Connected`](super::Event::Connected). `ensemble` is the result of
    /// [`Talk::ensemble`](super::Talk::ensemble).
    pub fn connected_to<R>(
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
            && let NodeEnsemble::Of(ensemble) = ensemble
            && let Some(before) = self.ensemble.replace(ensemble)
            && before != ensemble
        {
            self.seen = Revision::ZERO;
            self.close_all(out);
        }
        self.connected(conn, ensemble != NodeEnsemble::Unformed, is_leaderless);
        self.proceed(out);
    }

    fn close_all<R>(&mut self, out: &mut Vec<Action<O, R>>) {
        let conns: Vec<ConnId> = self.conns.keys().copied().collect();
        for conn in conns {
            out.push(Action::Close(conn));
            self.lost(conn, out);
        }
    }

    /// Tries the next endpoint if the connected node does not belong to an ensemble yet, and can
    /// answer none of the queued requests.
    pub(super) fn leave_unformed(&mut self) {
        let Link::Open(id) = self.link else { return };
        let waits = !self.queue.is_empty() && self.resume <= self.now;
        let unformed = self.conns.get(&id).is_some_and(|conn| !conn.serves);
        if waits && unformed && !self.queue.iter().any(|it| self.suits_unformed(&it.op)) {
            for pending in &mut self.queue {
                pending.refused.get_or_insert(RefuseReason::NoLeader);
            }
            self.leave();
        }
    }

    /// True if this request can be sent to a node that does not belong to an ensemble yet.
    ///
    /// Such a node answers requests about itself. It also answers local reads, so that liveness
    /// probes succeed. A client sends local reads to such a node only if the client has a single
    /// endpoint and has not seen an ensemble yet. To other clients, the node's empty state would
    /// look like a loss of all keys.
    pub(super) fn suits_unformed(&self, op: &O) -> bool {
        let probes = self.config.endpoints == 1 && self.ensemble.is_none();
        op.is_about_node() || probes && op.is_local()
    }

    /// True if the request contains a revision of an earlier ensemble. The current ensemble would
    /// misinterpret this revision.
    pub(super) fn is_foreign(&self, pending: &Pending<O>) -> bool {
        let other = pending.ensemble.is_some() && pending.ensemble != self.ensemble;
        other && pending.op.is_bound_to_ensemble()
    }

    /// Ends a request that contains a revision of an earlier ensemble.
    pub(super) fn drop_foreign<R>(&mut self, pending: Pending<O>, out: &mut Vec<Action<O, R>>) {
        let end = match pending.open > 0 && pending.op.has_effect() {
            true => End::Unknown,
            false => End::Invalid(ENSEMBLE_REPLACED.to_string()),
        };
        self.done(pending, end, out);
    }
}
