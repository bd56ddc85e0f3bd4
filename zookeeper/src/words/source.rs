//! The facts that the four-letter words report.

use super::figures::TypedFigures;
use crate::ConnStats;
use std::net::SocketAddr;
use std::time::Duration;
use zabkeeper_core::types::{Revision, SessionId, WallTime};
use zabkeeper_core::zab::Membership;
use zabkeeper_tree::api::{Path, ZkWatchCounts};

/// The node that answers a word. A word calls only the methods that it needs, and stops reading a
/// list when the reply is full, so lists should be lazy.
pub trait WordSource {
    /// The release of Zabkeeper, such as `0.3.0`.
    fn release(&self) -> &str;

    /// `None` if the node does not serve ZooKeeper's clients.
    fn summary(&self) -> Option<Summary>;

    /// The figures that only `mntr` reports.
    fn resources(&self) -> Resources;

    /// The counters and summaries of `mntr`.
    fn counted_figures(&self) -> TypedFigures {
        TypedFigures::new()
    }

    /// True while a disk or the tree is full.
    fn refuses_writes(&self) -> bool {
        false
    }

    /// True while the node has no quorum, but serves reads.
    fn is_read_only(&self) -> bool {
        false
    }

    /// The time for which the node has been the leader.
    fn leader_uptime(&self) -> Duration {
        Duration::ZERO
    }

    /// The node's configuration.
    fn settings(&self) -> Settings;

    /// The value of `dataLogDir`, if it is not [`Settings::data_dir`].
    fn log_dir(&self) -> Option<&str> {
        None
    }

    /// The members of the ensemble.
    fn membership(&self) -> &Membership;

    /// The node's machine and process.
    fn environment(&self) -> Environment;

    /// The connections of the ZooKeeper port.
    fn clients(&self) -> impl Iterator<Item = Client<'_>>;

    /// The sessions of the ensemble, with their timeouts in milliseconds.
    fn sessions(&self) -> impl Iterator<Item = (SessionId, u64)>;

    /// The sessions that have ephemeral nodes, with the paths of these nodes.
    fn ephemerals(&self) -> impl ExactSizeIterator<Item = (SessionId, impl Iterator<Item = Path>)>;
}

/// The role of a node, in ZooKeeper's terms.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    /// The only member of its ensemble.
    Standalone,
    /// The leader of several members.
    Leader,
    /// A voter that follows the leader.
    Follower,
    /// A learner.
    Observer,
}

/// The state of a node that serves clients.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct Summary {
    pub mode: Mode,
    pub zxid: Revision,
    pub latency: Latency,
    pub packets_received: u64,
    pub packets_sent: u64,
    pub connections: usize,
    pub outstanding_requests: u64,
    /// Number of nodes in the tree, including those of `/zookeeper`.
    pub znodes: usize,
    pub sessions: usize,
    pub watches: ZkWatchCounts,
}

/// What a node uses, and who follows it.
#[derive(Clone, Copy, Debug, Default)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct Resources {
    pub uptime: Duration,
    pub ephemerals: usize,
    pub data_bytes: usize,
    pub open_file_descriptors: usize,
    pub max_file_descriptors: u64,
    pub followers: FollowerCounts,
}

/// The members that are connected to a leader.
#[derive(Clone, Copy, Debug, Default)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct FollowerCounts {
    /// Voters and learners, including those that are still catching up.
    pub connected: usize,
    pub connected_voters: usize,
    pub synced_voters: usize,
    pub synced_learners: usize,
}

/// The configuration of a node.
#[derive(Clone, Debug, Default)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct Settings {
    pub server_id: u32,
    pub client_port: Option<u16>,
    pub secure_client_port: Option<u16>,
    pub election_port: u16,
    pub quorum_port: u16,
    pub data_dir: String,
    pub max_clients_per_address: usize,
    pub listen_backlog: i32,
    pub min_session_millis: u64,
    pub max_session_millis: u64,
    /// `tickTime`. Without a `zoo.cfg`, the interval between a leader's heartbeats.
    pub tick_millis: u64,
    pub init_millis: u64,
    pub sync_millis: u64,
}

/// The machine and the process of a node.
#[derive(Clone, Debug, Default)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct Environment {
    pub host_name: String,
    pub os_name: String,
    pub os_arch: String,
    pub os_version: String,
    pub user_name: String,
    pub user_home: String,
    pub working_dir: String,
}

/// A connection of the ZooKeeper port.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct Client<'a> {
    pub addr: SocketAddr,
    pub stats: &'a ConnStats,
    /// `None` until the handshake has succeeded.
    pub session: Option<ClientSession>,
}

/// The session of a connection.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct ClientSession {
    pub id: SessionId,
    pub timeout_millis: u64,
    pub connected_at: WallTime,
    pub last_reply_at: WallTime,
    pub latency: Latency,
}

/// Statistics of the times from requests to their replies.
#[derive(Clone, Copy, Debug, Default)]
pub struct Latency {
    count: u64,
    sum_micros: u64,
    min_micros: u64,
    max_micros: u64,
    last_micros: u64,
}

impl Latency {
    /// Adds the latency of a request.
    pub fn record(&mut self, micros: u64) {
        self.min_micros = if self.count == 0 { micros } else { self.min_micros.min(micros) };
        self.max_micros = self.max_micros.max(micros);
        self.last_micros = micros;
        self.sum_micros = self.sum_micros.saturating_add(micros);
        self.count += 1;
    }

    pub(super) const fn min_millis(&self) -> u64 {
        self.min_micros / 1_000
    }

    /// Rounded up, so that it is never below the average.
    pub(super) const fn max_millis(&self) -> u64 {
        self.max_micros.div_ceil(1_000)
    }

    pub(super) const fn last_millis(&self) -> u64 {
        self.last_micros / 1_000
    }

    pub(super) fn average_millis(&self) -> f64 {
        (self.sum_micros / self.count.max(1)) as f64 / 1e3
    }
}
