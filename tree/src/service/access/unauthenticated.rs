//! Limits the connections whose clients may do nothing. A client with a token is among them until
//! its first request is read.

use crate::service::Service;
use crate::service::conn::{EvictionRank, ServiceLevel};
use crate::service::transport::{ClientFault, Transport};
use zabkeeper_core::types::ConnId;

const MAX_UNAUTHENTICATED_CONNS: usize = 256;
/// Limits the work of one loop iteration after all clients have lost their access.
const MAX_EVICTIONS_PER_ITERATION: usize = 256;

impl Service {
    /// Takes the slot of a connection whose client may do nothing, and returns it afterwards.
    pub(super) fn update_service_level(&mut self, conn_id: ConnId) {
        let Some(conn) = self.conns.get(conn_id) else { return };
        let (level, client_ip) = (conn.level, conn.client_ip);
        let is_refused = conn.access.refusal().is_some();
        let is_encrypted = conn.access.is_encrypted();
        if is_refused == conn.is_unauthenticated() {
            return;
        }
        self.leave_service_level(conn_id, level, client_ip);
        let level = if is_refused {
            let rank = EvictionRank { is_encrypted, since: self.now };
            self.access.unauthenticated_conns.insert((rank, conn_id));
            ServiceLevel::Unauthenticated(rank)
        } else if self.slots.try_acquire(client_ip) {
            ServiceLevel::Full
        } else {
            self.slots.add_status_only(conn_id);
            ServiceLevel::StatusOnly
        };
        if let Some(conn) = self.conns.get_mut(conn_id) {
            conn.level = level;
        }
    }

    pub(in crate::service) fn has_excess_unauthenticated_conns(&self) -> bool {
        self.access.unauthenticated_conns.len() > MAX_UNAUTHENTICATED_CONNS
    }

    pub(in crate::service) fn close_excess_unauthenticated_conns(
        &mut self,
        transport: &mut impl Transport,
    ) {
        for _ in 0..MAX_EVICTIONS_PER_ITERATION {
            if !self.has_excess_unauthenticated_conns() {
                return;
            }
            let Some(&(_, conn_id)) = self.access.unauthenticated_conns.first() else { return };
            let Some(conn) = self.conns.get(conn_id) else { return };
            // Its token may have arrived already. Until it is read, it occupies no memory.
            if conn.input.awaits_first_read() {
                return;
            }
            self.close(conn_id, conn.access.refusal().map(ClientFault::Refused), transport);
        }
    }
}
