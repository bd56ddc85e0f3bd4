//! Holds back the replies and events of a connection until the leader has renewed its lease.
//! `lease.rs` says when that is necessary.

use super::requests::fault_of_uncertain_result;
use crate::api::{RequestResult, Response};
use crate::service::Service;
use crate::service::conn::LeaseRenewal;
use zabkeeper_core::types::{ConnId, Instant, ReadLevel, slot_index};

impl Service {
    /// Starts a renewal if the connection needs one. Returns true while its output must wait.
    pub(in crate::service) fn maybe_renew_lease(&mut self, conn_id: ConnId) -> bool {
        let Some(conn) = self.conns.get(conn_id) else { return false };
        let Some(zookeeper) = conn.protocol.zookeeper() else { return false };
        // A connection without a session is closed after its replies.
        if conn.session.is_none()
            || !self.zookeeper_availability.stalls.needs_renewal(zookeeper, self.now)
        {
            return false;
        }
        if zookeeper.renewal.is_none() {
            self.outbox.keep_alive(conn.session);
            self.start_renewal(conn_id);
        }
        true
    }

    fn start_renewal(&mut self, conn_id: ConnId) {
        let query = self.empty_query();
        let conn = self.conns.get_mut(conn_id).and_then(|conn| conn.protocol.zookeeper_mut());
        let Some(conn) = conn else { return };
        let request_id = self.outbox.submit_read(
            slot_index(conn_id),
            Instant::UNTIL_CANCELLED,
            query,
            ReadLevel::Linearizable,
        );
        conn.renewal = Some(LeaseRenewal { request_id, started_at: self.now });
    }

    pub(in crate::service) fn on_renewal_result(
        &mut self,
        conn_id: ConnId,
        result: &RequestResult<Response>,
    ) {
        let conn = self.conns.get_mut(conn_id).and_then(|conn| conn.protocol.zookeeper_mut());
        let Some(conn) = conn else { return };
        let Some(renewal) = conn.renewal.take() else { return };
        if let Some(fault) = fault_of_uncertain_result(result) {
            self.abort_zookeeper_conn(conn_id, fault);
        } else {
            conn.on_confirmed(renewal.started_at);
            self.queue_for_writing(conn_id);
        }
    }
}
