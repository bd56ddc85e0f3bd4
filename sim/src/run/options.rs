//! Swarm testing: each seed draws its own mix of faults and limits. Some faults are switched off,
//! and the rates of the others vary widely. Limits are sometimes generous and sometimes tiny. Such
//! mixes find bugs that average conditions hide.

use crate::run::profiles;
use crate::run::service::{self, ServiceOptions};
use crate::world::bandwidth::Bandwidth;
use crate::world::rng::{RngExt, RngStream, stream_rng};
use serde::{Deserialize, Serialize};
use zabkeeper_core::client;
use zabkeeper_core::types::{Micros, NodeId, Rng};
use zabkeeper_core::zab::{Config, Limits, Timeouts};

#[doc(hidden)]
pub use crate::v0_1::aliases::run_options::*;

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
}

/// Options of the production client, see [`client::Config`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct ClientOptions {
    pub connect_timeout: u64,
    pub attempt_timeout: u64,
    /// Time since the last answer after which a connection counts as idle. Before a write, the
    /// client may replace an idle connection with a new one.
    #[serde(default = "never")]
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
    #[serde(default = "apply_part")]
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

/// Mean times between faults, and the workload of the clients. These values are only used to
/// generate the plan. Times are in microseconds. The mean time between faults applies to the whole
/// ensemble, not to each machine; 0 means that the fault never occurs.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct SwarmConfig {
    pub options: SimOptions,
    /// Mean time between faults that cut the power of one machine or stop its process.
    pub crash_gap: u64,
    /// Mean time between faults that cut the power of one machine in the middle of a step.
    pub crash_in_step_gap: u64,
    /// Mean time between power cuts that affect all machines at the same time.
    pub power_cut_gap: u64,
    /// Mean time between pauses of a process.
    pub pause_gap: u64,
    pub partition_gap: u64,
    /// Mean time between faults that break all connections between two nodes.
    pub break_gap: u64,
    /// Mean time between stalls of a disk.
    pub disk_stall_gap: u64,
    /// Mean time between flush failures.
    pub disk_fail_gap: u64,
    /// Mean time between faults that wipe a disk or replace it with a disk of another ensemble.
    /// Such faults affect at most a minority of the disks.
    pub wipe_gap: u64,
    /// Mean time between faults that copy a disk and later replace the disk with the copy. Such
    /// faults affect at most a minority of the disks.
    pub old_disk_gap: u64,
    /// Mean time between jumps of the wall clock.
    pub clock_jump_gap: u64,
    /// Mean time between replays of old votes.
    pub vote_replay_gap: u64,
    /// Mean time between partitions that block connections but not datagrams.
    pub stream_cut_gap: u64,
    /// Mean time between temporary slowdowns of links.
    pub slow_link_gap: u64,
    /// Mean time between temporary slowdowns of a disk.
    pub slow_disk_gap: u64,
    /// Mean time between stalls of a state store.
    pub store_stall_gap: u64,
    /// Mean time between faults that fill a disk.
    pub full_disk_gap: u64,
    /// Mean time between suspensions of a machine.
    pub suspend_gap: u64,
    /// Mean time between series of forged votes.
    pub forge_gap: u64,
    /// Mean time between connections from processes outside the ensemble.
    pub fake_peer_gap: u64,
    pub flood_gap: u64,
    /// Mean time between groups of misbehaving clients.
    pub hostile_client_gap: u64,
    /// True if machines lose power while the ensemble forms.
    pub formation_crashes: bool,
    /// True if two halves of the ensemble are connected only through one node, whose connections
    /// break again and again.
    pub rival_candidates: bool,
    /// Mean time between faults that a protocol step triggers.
    pub triggered_fault_gap: u64,
    pub clients: u64,
    /// Number of keys that the clients share.
    pub keys: u64,
    /// Mean time between two requests from the same client.
    pub request_gap: u64,
    /// Longest time that a client waits for an answer.
    pub request_timeout: u64,
    /// Relative frequencies of Set, Add, Delete, linearizable Get, local Get, linearizable List and
    /// local List.
    pub op_weights: [u32; 7],
    /// Maximum size in bytes of a value that clients write.
    pub max_value_bytes: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Value of `idle_timeout` in plans that do not contain this option.
fn never() -> u64 {
    u64::MAX
}

/// Value of `apply_part` in plans that do not contain this option.
fn apply_part() -> usize {
    Limits::default().apply_part
}

/// Chance, in parts per million, that a seed has a large state and limited bandwidths.
const LIMITED_BANDWIDTH_PPM: u32 = 50_000;

impl SwarmConfig {
    /// Generates the random options of a seed.
    pub fn generate(seed: u64) -> Self {
        let mut rng = stream_rng(seed, RngStream::Options);
        let rng = &mut rng;
        let nodes = *rng.pick(&[1, 2, 3, 3, 3, 3, 3, 4, 5, 5, 5]);
        let duration = rng.log_uniform(2_000_000, 40_000_000);
        let timeouts = random_timeouts(rng);
        let net = random_net(rng, &timeouts);
        let clients = random_clients(&mut stream_rng(seed, RngStream::Clients), &net);
        let mut service_rng = stream_rng(seed, RngStream::Service);
        let options = SimOptions {
            nodes,
            duration,
            net,
            disk: random_disk(rng, &timeouts),
            drift_ppm: if rng.chance(500_000) { 50_000 } else { 0 },
            tick_late: if rng.chance(500_000) { rng.log_uniform(10, 20_000) } else { 0 },
            timeouts,
            limits: random_limits(rng),
            codec: rng.chance(250_000),
            clients,
            service: service_rng
                .chance(400_000)
                .then(|| ServiceOptions::generate(&mut service_rng)),
            wide: None,
        };
        let mut side_rng = stream_rng(seed, RngStream::Bandwidth);
        let hostile_client_gap = match options.service.is_some() && service_rng.chance(600_000) {
            true => service_rng.log_uniform(200_000, 5_000_000),
            false => 0,
        };
        let mut side_gap = |chance_ppm: u32, low: u64, high: u64| {
            if side_rng.chance(chance_ppm) { side_rng.log_uniform(low, high) } else { 0 }
        };
        let mut gap = |chance_ppm: u32, low: u64, high: u64| {
            if rng.chance(chance_ppm) { rng.log_uniform(low, high) } else { 0 }
        };
        let swarm = Self {
            crash_gap: gap(600_000, 300_000, 20_000_000),
            crash_in_step_gap: gap(600_000, 200_000, 10_000_000),
            power_cut_gap: gap(250_000, 1_000_000, 20_000_000),
            pause_gap: gap(400_000, 500_000, 20_000_000),
            partition_gap: gap(500_000, 300_000, 20_000_000),
            break_gap: gap(400_000, 200_000, 10_000_000),
            disk_stall_gap: gap(300_000, 500_000, 20_000_000),
            disk_fail_gap: gap(200_000, 1_000_000, 20_000_000),
            wipe_gap: gap(100_000, 5_000_000, 40_000_000),
            clock_jump_gap: gap(200_000, 1_000_000, 20_000_000),
            stream_cut_gap: side_gap(200_000, 500_000, 20_000_000),
            slow_link_gap: side_gap(200_000, 500_000, 20_000_000),
            slow_disk_gap: side_gap(200_000, 500_000, 20_000_000),
            store_stall_gap: side_gap(200_000, 500_000, 20_000_000),
            full_disk_gap: side_gap(200_000, 500_000, 10_000_000),
            suspend_gap: side_gap(200_000, 500_000, 20_000_000),
            flood_gap: side_gap(50_000, 2_000_000, 20_000_000),
            forge_gap: side_gap(200_000, 300_000, 10_000_000),
            fake_peer_gap: side_gap(200_000, 300_000, 10_000_000),
            hostile_client_gap,
            formation_crashes: false,
            rival_candidates: false,
            vote_replay_gap: gap(400_000, 300_000, 10_000_000),
            triggered_fault_gap: gap(600_000, 200_000, 10_000_000),
            old_disk_gap: gap(150_000, 1_000_000, 10_000_000),
            clients: rng.between(1, 6),
            keys: rng.between(1, 8),
            request_gap: rng.log_uniform(4_000, 400_000).max(duration / 300),
            request_timeout: rng.log_uniform(50_000, 5_000_000),
            op_weights: [
                10,
                rng.between(0, 6) as u32,
                rng.between(0, 6) as u32,
                rng.between(0, 10) as u32,
                rng.between(0, 6) as u32,
                service_rng.between(0, 3) as u32,
                service_rng.between(0, 3) as u32,
            ],
            max_value_bytes: rng.log_uniform(8, 400),
            options,
        };
        if side_rng.chance(LIMITED_BANDWIDTH_PPM) {
            return swarm.into_limited_bandwidth(&mut side_rng);
        }
        match rng.weighted_index(&[16, 12, 8, 4]) {
            0 => swarm,
            1 => swarm.into_election_storm(rng),
            2 => swarm.into_rival_candidates(rng),
            _ => swarm.into_formation_crashes(rng),
        }
    }
}

fn random_timeouts(rng: &mut Rng) -> TimeoutOptions {
    let default = TimeoutOptions::from(&Timeouts::default());
    match rng.weighted_index(&[4, 3, 2]) {
        0 => default,
        // Shorter timeouts, so that a run contains more elections.
        1 => profiles::shortened_timeouts(rng.between(2, 6)),
        _ => TimeoutOptions {
            finalize: rng.log_uniform(1_000, 200_000),
            init: rng.log_uniform(800_000, 6_000_000),
            disk: rng.log_uniform(1_000_000, 10_000_000),
            hold: rng.log_uniform(default.sync, 10_000_000),
            ..default
        },
    }
}

fn random_net(rng: &mut Rng, timeouts: &TimeoutOptions) -> NetOptions {
    let latency_min = rng.log_uniform(20, 1_000);
    // In some runs, the round-trip time is a large fraction of the timeouts.
    let latency_max = match rng.weighted_index(&[5, 2]) {
        0 => rng.log_uniform(latency_min, 8_000),
        _ => rng.log_uniform(latency_min, timeouts.sync / 6),
    };
    let mut rate = |chance_ppm: u32, high: u64| {
        if rng.chance(chance_ppm) { rng.log_uniform(100, high) as u32 } else { 0 }
    };
    NetOptions {
        latency_min,
        latency_max,
        slow: rate(400_000, 50_000),
        lose: rate(600_000, 400_000),
        twice: rate(500_000, 300_000),
        replay: rate(400_000, 300_000),
        corrupt: rate(300_000, 100_000),
        cut: rate(500_000, 20_000),
        half_open: rate(500_000, 1_000_000),
        refuse: rate(300_000, 500_000),
        slow_max: rng.log_uniform(50_000, 10_000_000),
    }
}

fn random_disk(rng: &mut Rng, timeouts: &TimeoutOptions) -> DiskOptions {
    let flush_min = rng.log_uniform(10, 2_000);
    DiskOptions {
        flush_min,
        flush_max: rng.log_uniform(flush_min, 40_000),
        slow: if rng.chance(400_000) { rng.log_uniform(100, 50_000) as u32 } else { 0 },
        slow_max: rng.log_uniform(50_000, timeouts.disk * 2),
        batch: rng.log_uniform(1, 1_000),
    }
}

fn random_clients(rng: &mut Rng, net: &NetOptions) -> Option<ClientOptions> {
    let default = ClientOptions::default();
    rng.chance(500_000).then(|| {
        let backoff_min = rng.log_uniform(1_000, 50_000);
        let colocated = rng.chance(500_000);
        // A separate stream of random numbers, so that its use does not affect the seed's other
        // random choices.
        let mut side_rng = rng.split(0);
        let session_timeout =
            if side_rng.chance(600_000) { side_rng.log_uniform(1_000_000, 6_000_000) } else { 0 };
        let watchers = if side_rng.chance(500_000) { side_rng.below(4) } else { 0 };
        match rng.weighted_index(&[2, 3]) {
            0 => ClientOptions { seated: colocated, session_timeout, watchers, ..default },
            // Shorter timeouts, so that a request tries more nodes before its deadline.
            _ => ClientOptions {
                // If the timeouts were shorter than a round trip, no attempt would ever succeed.
                connect_timeout: rng.log_uniform(5_000, 500_000).max(3 * net.latency_max),
                attempt_timeout: rng.log_uniform(20_000, 2_000_000).max(3 * net.latency_max),
                idle_timeout: rng.log_uniform(20_000, 2_000_000),
                backoff_min,
                backoff_max: rng.log_uniform(backoff_min, 500_000),
                margin: rng.log_uniform(1_000, 200_000),
                session_timeout,
                watchers,
                seated: colocated,
            },
        }
    })
}

fn random_limits(rng: &mut Rng) -> LimitOptions {
    let default = LimitOptions::from(&Limits::default());
    let tiny = |rng: &mut Rng| rng.chance(400_000);
    // A separate stream of random numbers, so that its use does not affect the seed's other random
    // choices.
    let mut side_rng = rng.split(0);
    LimitOptions {
        retain_entries: if tiny(rng) {
            rng.log_uniform(1, 60) as usize
        } else {
            default.retain_entries
        },
        retain_bytes: if tiny(rng) {
            rng.log_uniform(200, 20_000) as usize
        } else {
            default.retain_bytes
        },
        checkpoint_entries: if tiny(rng) {
            rng.log_uniform(1, 60) as usize
        } else {
            default.checkpoint_entries
        },
        checkpoint_bytes: if tiny(rng) {
            rng.log_uniform(200, 20_000) as usize
        } else {
            default.checkpoint_bytes
        },
        checkpoint_part: if tiny(rng) {
            rng.between(1, 4) as usize
        } else {
            default.checkpoint_part
        },
        read_part: if tiny(&mut side_rng) {
            side_rng.between(1, 3) as usize
        } else {
            default.read_part
        },
        apply_part: if tiny(&mut side_rng) {
            side_rng.log_uniform(1, 300) as usize
        } else {
            default.apply_part
        },
        message_bytes: if tiny(rng) {
            rng.log_uniform(100, 4_000) as usize
        } else {
            default.message_bytes
        },
        window_bytes: if tiny(rng) {
            rng.log_uniform(600, 8_000) as usize
        } else {
            default.window_bytes
        },
        window_chunks: if tiny(rng) { rng.between(1, 3) } else { default.window_chunks },
        pending_requests: if tiny(rng) {
            rng.between(2, 8) as usize
        } else {
            default.pending_requests
        },
        pending_bytes: default.pending_bytes,
        command_bytes: if tiny(rng) { 300 } else { default.command_bytes },
        counter_max: if tiny(rng) { rng.between(20, 80) } else { default.counter_max },
        journal_bytes: match side_rng.weighted_index(&[2, 1, 1]) {
            0 => 0,
            1 => side_rng.log_uniform(200, 20_000) as usize,
            _ => default.journal_bytes,
        },
        batch_bytes: match side_rng.weighted_index(&[2, 1, 1]) {
            0 => 0,
            1 => side_rng.log_uniform(50, 2_000) as usize,
            _ => default.batch_bytes,
        },
    }
}

impl From<&Timeouts> for TimeoutOptions {
    fn from(from: &Timeouts) -> Self {
        Self {
            resend_min: from.resend_min.get(),
            resend_max: from.resend_max.get(),
            finalize: from.finalize.get(),
            init: from.init.get(),
            sync: from.sync.get(),
            ping: from.ping.get(),
            redial: from.redial.get(),
            disk: from.disk.get(),
            hold: from.hold.get(),
        }
    }
}

impl From<&Limits> for LimitOptions {
    fn from(from: &Limits) -> Self {
        Self {
            retain_bytes: from.retain_bytes,
            retain_entries: from.retain_entries,
            checkpoint_bytes: from.checkpoint_bytes,
            checkpoint_entries: from.checkpoint_entries,
            checkpoint_part: from.checkpoint_part,
            read_part: from.read_part,
            apply_part: from.apply_part,
            message_bytes: from.message_bytes,
            window_bytes: from.window_bytes,
            window_chunks: from.window_chunks,
            pending_requests: from.pending_requests,
            pending_bytes: from.pending_bytes,
            command_bytes: from.command_bytes,
            counter_max: from.counter_max,
            journal_bytes: from.journal_bytes,
            batch_bytes: from.batch_bytes,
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
        }
    }

    /// Returns the limits that apply to clients at a node.
    pub fn service_limits(&self) -> zabkeeper_core::service::Limits {
        service::limits_or_default(self.service.as_ref())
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
            checkpoint_bytes: limits.checkpoint_bytes,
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
