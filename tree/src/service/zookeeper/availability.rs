//! What decides whether the node may serve ZooKeeper's clients.

use super::lease::StallDetector;
use crate::service::conn::ZkConn;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use zabkeeper_core::types::{ConnId, Instant, Micros};

#[derive(Clone, Debug, Default)]
pub(in crate::service) struct ZkAvailability {
    pub(super) conn_count: usize,
    /// Connections whose next request waits for a leader.
    pub(super) leader_waiters: Vec<ConnId>,
    pub(super) leaderless_since: Option<Instant>,
    pub(super) sync_limit: Option<Micros>,
    pub(super) stalls: StallDetector,
    pub(super) allows_read_only: bool,
    /// Only kept up to date if read-only mode is allowed.
    pub(super) looking_since: Option<Instant>,
    pub(super) is_read_only: bool,
}

impl ZkAvailability {
    pub(in crate::service) const fn conn_count(&self) -> usize {
        self.conn_count
    }

    pub(in crate::service) const fn on_closed(&mut self) {
        self.conn_count -= 1;
    }

    pub(in crate::service) fn wait_for_leader(&mut self, conn_id: ConnId) {
        self.leader_waiters.push(conn_id);
    }

    pub(in crate::service) fn leader_waiters(&self) -> &[ConnId] {
        &self.leader_waiters
    }

    pub(in crate::service) fn remove_waiters(&mut self, conn_ids: &BTreeSet<ConnId>) {
        self.leader_waiters.retain(|conn_id| !conn_ids.contains(conn_id));
    }

    pub(in crate::service) fn leaderless_for(&self, now: Instant) -> Option<Micros> {
        self.leaderless_since.map(|since| now.since(since))
    }

    pub(super) fn has_lease(&self, conn: &ZkConn, now: Instant) -> bool {
        self.stalls.has_lease(conn, now)
    }
}
