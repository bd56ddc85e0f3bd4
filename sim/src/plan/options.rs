//! Options of a run: timeouts, limits, and the behaviour of the network and the disks.

use super::bandwidth::{Bandwidth, transfer_micros};
use super::security::SecurityOptions;
use super::service::{self, ServiceOptions};
use super::zookeeper::ZooKeeperOptions;
use serde::{Deserialize, Serialize};
use std::fmt::Debug;
use zabkeeper_core::types::{Micros, NodeId};
use zabkeeper_core::zab::{Config, Limits, Timeouts};
use zabkeeper_tree::client;

/// Conditions of a run. They apply until the quiet period at the end, when the faults stop and the
/// ensemble must recover. Times are in microseconds, and chances in parts per million.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct SimOptions {
    /// Number of voters.
    pub nodes: u32,
    /// Time at which the faults end and the quiet period begins.
    pub duration: u64,
    pub net: NetOptions,
    pub disk: DiskOptions,
    /// Maximum deviation of a clock's speed in parts per million, in either direction.
    pub drift_ppm: u32,
    /// Maximum time by which a timer fires late.
    pub tick_late: u64,
    pub timeouts: TimeoutOptions,
    pub limits: LimitOptions,
    /// True if every message passes through the production codec.
    pub codec: bool,
    /// Options of the production client, which can connect to all nodes. If `None`, each request
    /// goes directly to one node, as if the application embedded this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clients: Option<ClientOptions>,
    /// Limits that a node sets for its clients; `None` for the production defaults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceOptions>,
    /// Bandwidths, and the size of the state. If `None`, the size of a transfer does not affect its
    /// duration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wide: Option<Bandwidth>,
    /// Options of the clients that use ZooKeeper's protocol; `None` if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zookeeper: Option<ZooKeeperOptions>,
    /// Options of TLS, users and roles; `None` if the ensemble has no security settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub security: Option<SecurityOptions>,
}

/// Options of the production client, see [`client::Config`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct ClientOptions {
    pub connect_timeout: u64,
    pub attempt_timeout: u64,
    /// Time since the last answer after which a connection counts as idle. Before a write, the
    /// client may replace an idle connection with a new one.
    #[serde(default = "no_idle_timeout")]
    pub idle_timeout: u64,
    pub backoff_min: u64,
    pub backoff_max: u64,
    /// Safety margin: the deadline that a client sends with a request is earlier than the client's
    /// own deadline by up to this amount.
    pub margin: u64,
    /// Session timeout of each client, or 0 for clients without sessions.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub session_timeout: u64,
    /// Number of additional clients that watch for changes.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub watchers: u64,
    /// True if each client is on the same side of every partition as the node to which it connects
    /// first.
    pub seated: bool,
}

/// Latency and random faults of the network.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NetOptions {
    /// Shortest delay of a message.
    pub latency_min: u64,
    /// Longest delay of a message that is not slow.
    pub latency_max: u64,
    /// Chance that a message is slow.
    pub slow: u32,
    /// Longest additional delay of a slow message.
    pub slow_max: u64,
    /// Chance that a datagram is lost.
    pub lose: u32,
    /// Chance that a datagram is duplicated.
    pub twice: u32,
    /// Chance that sending a datagram also replays an old one.
    pub replay: u32,
    /// Chance that a datagram arrives with flipped bits or cut short.
    pub corrupt: u32,
    /// Chance for each message that its connection breaks.
    pub cut: u32,
    /// Chance that one side of a broken connection notices the break late or never.
    pub half_open: u32,
    /// Chance that a connection attempt is refused.
    pub refuse: u32,
}

/// Latency and random delays of a disk.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DiskOptions {
    /// Shortest duration of a flush.
    pub flush_min: u64,
    /// Longest duration of a flush that is not slow.
    pub flush_max: u64,
    /// Chance that a flush is slow.
    pub slow: u32,
    /// Longest additional duration of a slow flush.
    pub slow_max: u64,
    /// Maximum number of operations that one flush covers.
    pub batch: u64,
}

/// Timeouts of the core, see [`Timeouts`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the fields are those of the core's Timeouts")]
pub struct TimeoutOptions {
    pub resend_min: u64,
    pub resend_max: u64,
    pub finalize: u64,
    pub init: u64,
    pub sync: u64,
    pub ping: u64,
    pub redial: u64,
    pub disk: u64,
    pub hold: u64,
}

/// Limits of the core, see [`Limits`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the fields are those of the core's Limits")]
pub struct LimitOptions {
    pub retain_bytes: usize,
    pub retain_entries: usize,
    pub checkpoint_bytes: usize,
    pub checkpoint_entries: usize,
    pub checkpoint_part: usize,
    pub read_part: usize,
    #[serde(default = "default_apply_part")]
    pub apply_part: usize,
    pub message_bytes: usize,
    pub window_bytes: usize,
    pub window_chunks: u64,
    pub pending_requests: usize,
    pub pending_bytes: usize,
    pub command_bytes: usize,
    pub counter_max: u64,
    pub journal_bytes: usize,
    /// Recordings that were made before this limit existed use 0, so that writes do not wait for
    /// each other.
    #[serde(default)]
    pub batch_bytes: usize,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Value of `idle_timeout` in plans that do not contain this option.
fn no_idle_timeout() -> u64 {
    u64::MAX
}

/// Value of `apply_part` in plans that do not contain this option.
pub(crate) fn default_apply_part() -> usize {
    Limits::default().apply_part
}

impl From<&Timeouts> for TimeoutOptions {
    fn from(timeouts: &Timeouts) -> Self {
        Self {
            resend_min: timeouts.resend_min.get(),
            resend_max: timeouts.resend_max.get(),
            finalize: timeouts.finalize.get(),
            init: timeouts.init.get(),
            sync: timeouts.sync.get(),
            ping: timeouts.ping.get(),
            redial: timeouts.redial.get(),
            disk: timeouts.disk.get(),
            hold: timeouts.hold.get(),
        }
    }
}

impl From<&Limits> for LimitOptions {
    fn from(limits: &Limits) -> Self {
        Self {
            retain_bytes: limits.retain_bytes,
            retain_entries: limits.retain_entries,
            checkpoint_bytes: limits.min_checkpoint_bytes(),
            checkpoint_entries: limits.checkpoint_entries,
            checkpoint_part: limits.checkpoint_part,
            read_part: limits.read_part,
            apply_part: limits.apply_part,
            message_bytes: limits.message_bytes,
            window_bytes: limits.window_bytes,
            window_chunks: limits.window_chunks,
            pending_requests: limits.pending_requests,
            pending_bytes: limits.pending_bytes,
            command_bytes: limits.command_bytes,
            counter_max: limits.counter_max,
            journal_bytes: limits.journal_bytes,
            batch_bytes: limits.batch_bytes,
        }
    }
}

impl SimOptions {
    /// Options of a run without random faults: default timeouts and limits, and a fast network and
    /// disk.
    pub fn fault_free(nodes: u32) -> Self {
        Self {
            nodes,
            duration: 0,
            net: NetOptions {
                latency_min: 100,
                latency_max: 400,
                slow: 0,
                slow_max: 0,
                lose: 0,
                twice: 0,
                replay: 0,
                corrupt: 0,
                cut: 0,
                half_open: 0,
                refuse: 0,
            },
            disk: DiskOptions {
                flush_min: 100,
                flush_max: 400,
                slow: 0,
                slow_max: 0,
                batch: 1_000,
            },
            drift_ppm: 0,
            tick_late: 0,
            timeouts: TimeoutOptions::from(&Timeouts::default()),
            limits: LimitOptions::from(&Limits::default()),
            codec: false,
            clients: None,
            service: None,
            wide: None,
            zookeeper: None,
            security: None,
        }
    }

    /// Returns the limits that apply to clients at a node.
    pub fn service_limits(&self) -> zabkeeper_tree::service::Limits {
        let mut limits = service::limits_or_default(self.service.as_ref());
        limits.leader_wait = Micros::new(self.timeouts.hold);
        if let Some(zookeeper) = &self.zookeeper {
            limits.zookeeper_watch_bytes = zookeeper.watch_bytes;
        }
        limits
    }

    pub(crate) fn requires_authentication(&self) -> bool {
        self.security.as_ref().is_some_and(|options| options.requires_authentication)
    }

    /// Configuration of the core for a node.
    pub fn config(&self, node: NodeId) -> Config {
        let mut config = Config::new(node);
        let timeouts = &self.timeouts;
        config.timeouts = Timeouts {
            resend_min: Micros::new(timeouts.resend_min),
            resend_max: Micros::new(timeouts.resend_max),
            finalize: Micros::new(timeouts.finalize),
            init: Micros::new(timeouts.init),
            sync: Micros::new(timeouts.sync),
            ping: Micros::new(timeouts.ping),
            redial: Micros::new(timeouts.redial),
            disk: Micros::new(timeouts.disk),
            hold: Micros::new(timeouts.hold),
            settle: Timeouts::default().settle,
        };
        let limits = &self.limits;
        config.limits = Limits {
            retain_bytes: limits.retain_bytes,
            retain_entries: limits.retain_entries,
            checkpoint_bytes: Some(limits.checkpoint_bytes),
            checkpoint_entries: limits.checkpoint_entries,
            checkpoint_part: limits.checkpoint_part,
            read_part: limits.read_part,
            apply_part: limits.apply_part,
            state_bytes: Limits::default().state_bytes,
            state_elements: Limits::default().state_elements,
            message_bytes: limits.message_bytes,
            window_bytes: limits.window_bytes,
            window_chunks: limits.window_chunks,
            pending_requests: limits.pending_requests,
            pending_bytes: limits.pending_bytes,
            command_bytes: limits.command_bytes,
            counter_max: limits.counter_max,
            journal_bytes: limits.journal_bytes,
            batch_bytes: limits.batch_bytes,
        };
        config
    }
}

impl Default for ClientOptions {
    fn default() -> Self {
        let default = client::Config::new(1);
        Self {
            connect_timeout: default.connect_timeout.get(),
            attempt_timeout: default.attempt_timeout.get(),
            idle_timeout: default.idle_timeout.get(),
            backoff_min: default.backoff_min.get(),
            backoff_max: default.backoff_max.get(),
            margin: default.margin.get(),
            session_timeout: 0,
            watchers: 0,
            seated: false,
        }
    }
}

impl ClientOptions {
    /// Configuration of the production client for this number of endpoints.
    pub fn config(&self, endpoints: usize) -> client::Config {
        client::Config {
            connect_timeout: Micros::new(self.connect_timeout),
            attempt_timeout: Micros::new(self.attempt_timeout),
            backoff_min: Micros::new(self.backoff_min),
            backoff_max: Micros::new(self.backoff_max),
            margin: Micros::new(self.margin),
            idle_timeout: Micros::new(self.idle_timeout),
            ..client::Config::new(endpoints)
        }
    }
}

impl SimOptions {
    /// Number of real bytes that a simulated byte represents.
    pub fn scale(&self) -> u64 {
        self.wide.as_ref().map_or(1, |bandwidth| bandwidth.scale.max(1))
    }

    /// Additional time in microseconds that a recovery may take because of limited bandwidth. It
    /// is enough to transfer the state and the log three times, and to write them three times to
    /// the journal and to the state store.
    pub fn transfer_allowance(&self) -> u64 {
        let Some(bandwidth) = &self.wide else { return 0 };
        let log = (self.limits.checkpoint_bytes.max(self.limits.retain_bytes) * 4) as u64;
        let bytes = bandwidth.state_bytes + log * self.scale();
        let rates = [bandwidth.link_rate, bandwidth.journal_rate, bandwidth.store_rate];
        rates.into_iter().map(|rate| 3 * transfer_micros(bytes, rate)).sum()
    }
}

/// A clock may run fast by up to 1/`DRIFT_DIVISOR` of the elapsed time, see
/// [`SimOptions::drift_ppm`].
pub(crate) const DRIFT_DIVISOR: u64 = 20;
