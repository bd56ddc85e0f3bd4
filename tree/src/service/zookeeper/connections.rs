//! What happens to ZooKeeper's clients when they connect, and when the node loses its leader or
//! replaces its state.

use crate::api::ZkWatchCounts;
use crate::service::Service;
use crate::service::conn::{Protocol, ZkConn};
use crate::service::transport::ClientFault;
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem;
use zabkeeper_core::types::{ConnId, Micros, Now};

impl Service {
    /// Declares that a new connection speaks ZooKeeper's protocol. Must directly follow
    /// [`Service::on_opened`].
    pub fn mark_zookeeper(&mut self, conn_id: ConnId) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        if !conn.protocol.is_zookeeper() {
            let sync_limit = self.zookeeper_availability.sync_limit;
            let zookeeper = ZkConn::new(conn.last_progress_at, sync_limit);
            conn.protocol = Protocol::ZooKeeper(Box::new(zookeeper));
            self.zookeeper_availability.conn_count += 1;
            self.identify_zookeeper_conn(conn_id);
        }
    }

    /// Lets ZooKeeper's clients that have a session, and their requests, wait this long for a
    /// leader, as far as their session timeout allows. Other clients still wait for
    /// [`Limits::leader_wait`](crate::service::Limits::leader_wait). Applies to new connections.
    pub fn set_zookeeper_sync_limit(&mut self, limit: Micros) {
        self.zookeeper_availability.sync_limit = Some(limit.max(self.limits.leader_wait));
    }

    /// Lets the service notice that the machine was paused or suspended. Must precede
    /// [`Service::read_requests`].
    pub fn check_clocks(&mut self, now: Now) {
        self.zookeeper_availability.stalls.observe(now);
    }

    /// The watches of ZooKeeper's clients.
    pub const fn zookeeper_watch_counts(&self) -> ZkWatchCounts {
        self.zookeeper_watches.counts()
    }

    /// Notes since when the node has no leader, and resumes the requests that wait for one.
    pub(in crate::service) fn track_leader(&mut self) {
        if self.backlog.is_leaderless {
            self.zookeeper_availability.leaderless_since.get_or_insert(self.now);
            self.zookeeper_availability.stalls.on_stall(self.now);
            self.bulk_window.on_leader_lost();
            return;
        }
        self.zookeeper_availability.leaderless_since = None;
        for conn_id in mem::take(&mut self.zookeeper_availability.leader_waiters) {
            self.queue_for_reading(conn_id);
        }
    }

    /// The node cannot tell which changes a snapshot contains. The clients reconnect, and find the
    /// missed ones with setWatches.
    pub(in crate::service) fn close_zookeeper_conns_after_snapshot(&mut self) {
        mutant!(KeepConnectionOverSnapshot => return);
        let with_session =
            self.conns.iter().filter(|(_, conn)| conn.protocol.has_zookeeper_handshake());
        let conn_ids: Vec<ConnId> = with_session.map(|(conn_id, _)| conn_id).collect();
        for conn_id in conn_ids {
            self.abort_zookeeper_conn(conn_id, ClientFault::Unavailable);
        }
    }
}
