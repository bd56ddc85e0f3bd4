//! Once the ensemble has recovered, dead sessions end and expired keys disappear in bounded time.
//! Idle clients send no keepalives in the quiet period, so all sessions are dead.

use crate::violation::{Violation, ensure};
use crate::world::World;
use zabkeeper_core::types::NodeId;
use zabkeeper_tree::api::{KeyValue, Owner};

/// The run does not wait for longer timeouts, because simulating them takes too long.
const MAX_AWAITED_TIMEOUT_MILLIS: u64 = 3_000;

impl World {
    /// True if the run must continue until a session, its connection or a key has expired. `deadline` is the time by
    /// which one with a timeout of zero must be gone.
    pub(crate) fn awaits_expiry(&self, deadline: u64) -> Result<bool, Violation> {
        let log = &self.checks.log;
        // A leader that may have missed a keepalive or a write waits for the timeout twice.
        let is_in_time = |millis: u64| self.now <= deadline + 2 * millis * 1_000;
        let sessions = log.sessions.timeouts();
        if let Some((session, millis)) = sessions.min_by_key(|(_, millis)| *millis)
            && millis <= MAX_AWAITED_TIMEOUT_MILLIS
        {
            ensure!(is_in_time(millis), "dead sessions end", "{session} of {millis} ms is open");
            return Ok(true);
        }
        let keys = log.keys_at(log.last_committed().revision);
        let keys = keys.filter(|key| !log.zookeeper.is_container(&key.path));
        let expiring = keys.filter_map(|key| Some((key, lifetime_millis(key)?)));
        if let Some((key, millis)) = expiring.min_by_key(|(_, millis)| *millis)
            && millis <= MAX_AWAITED_TIMEOUT_MILLIS
        {
            ensure!(is_in_time(millis), "expired keys disappear", "{key:?} still exists");
            return Ok(true);
        }
        if let Some((node, millis)) = self.zookeeper_conn_timeouts().min_by_key(|(_, it)| *it)
            && millis <= MAX_AWAITED_TIMEOUT_MILLIS
        {
            ensure!(is_in_time(millis), "dead sessions end", "{node} keeps a connection open");
            return Ok(true);
        }
        Ok(false)
    }

    /// The node and the session timeout of each ZooKeeper connection of a healthy node.
    fn zookeeper_conn_timeouts(&self) -> impl Iterator<Item = (NodeId, u64)> {
        let healthy = self.quiet_period.iter().flat_map(|quiet| &quiet.healthy_nodes);
        let processes = healthy.filter_map(|node| self.host(*node).process.as_ref());
        processes.flat_map(|process| {
            let sockets = process.connections.by_id.values().flat_map(|conn| &conn.zookeeper);
            sockets.filter_map(|it| Some((process.status.node, it.session_timeout_millis()?)))
        })
    }
}

/// Time after which a key must be deleted. `None` if it may stay, at least for minutes.
fn lifetime_millis(key: &KeyValue) -> Option<u64> {
    match key.stat.owner {
        _ if key.stat.children > 0 => None,
        Owner::TimeToLive(millis) => Some(millis),
        Owner::Container { used: true } => Some(0),
        Owner::Container { used: false } | Owner::None | Owner::Session(_) => None,
    }
}
