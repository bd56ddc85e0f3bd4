//! Options of the clients that use ZooKeeper's protocol.

use serde::{Deserialize, Serialize};
use std::fmt::Debug;

/// Options of the ZooKeeper clients. Their requests follow from the seed of the plan. Times are in
/// microseconds.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ZooKeeperOptions {
    /// Number of clients.
    pub clients: u32,
    /// Timeout of their sessions.
    pub session_timeout: u64,
    /// Mean time between two bursts of requests from the same client.
    pub burst_interval: u64,
    /// Time from which the clients only ping, until the quiet period begins.
    pub idle_from: u64,
    /// Memory budget of a node for watches and unsent events, in bytes.
    pub watch_bytes: usize,
    /// In a run with mixed releases, the time from which processes start with a release that has
    /// the ZooKeeper port.
    pub upgrade_at: u64,
}

/// Triggers a fault when a node starts a write of a ZooKeeper client.
pub(crate) const ZOOKEEPER_WRITE_TRIGGER: &str = "ZooKeeperWrite";
