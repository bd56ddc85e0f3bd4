//! Option profiles. Each profile creates a situation that rarely occurs with ordinary seeds.

use super::options::shortened_timeouts;
use super::swarm::SwarmConfig;
use crate::plan::bandwidth::Bandwidth;
use crate::plan::options::{DiskOptions, LimitOptions, NetOptions, SimOptions};
use zabkeeper_core::types::{Rng, RngExt};
use zabkeeper_core::zab::Limits;

impl SwarmConfig {
    /// Two candidates compete. Four of the five nodes are split into two pairs, and each pair needs
    /// the fifth node for a quorum.
    pub(crate) fn into_rival_candidates(self, rng: &mut Rng) -> Self {
        let mut options = self.options;
        options.nodes = 5;
        options.duration = rng.between(4_000_000, 9_000_000);
        options.timeouts = shortened_timeouts(rng.between(1, 3));
        options.timeouts.finalize = rng.log_uniform(1_000, 20_000);
        options.net.latency_max = options.net.latency_max.min(4_000);
        options.disk.flush_max = rng.between(options.disk.flush_min, 20_000);
        Self {
            crash_interval_micros: if rng.chance(500_000) {
                rng.log_uniform(300_000, 3_000_000)
            } else {
                0
            },
            crash_in_step_interval_micros: 0,
            power_cut_interval_micros: 0,
            pause_interval_micros: 0,
            partition_interval_micros: 0,
            break_interval_micros: rng.log_uniform(2_000, 60_000),
            disk_stall_interval_micros: 0,
            disk_fail_interval_micros: 0,
            wipe_interval_micros: 0,
            old_disk_interval_micros: 0,
            stream_cut_interval_micros: 0,
            slow_link_interval_micros: 0,
            slow_disk_interval_micros: 0,
            store_stall_interval_micros: 0,
            full_disk_interval_micros: 0,
            suspend_interval_micros: 0,
            fake_peer_interval_micros: 0,
            flood_interval_micros: 0,
            hostile_client_interval_micros: 0,
            vote_replay_interval_micros: if rng.chance(300_000) {
                rng.log_uniform(100_000, 1_000_000)
            } else {
                0
            },
            rival_candidates: true,
            triggered_fault_interval_micros: 0,
            client_count: 2,
            request_interval_micros: rng.log_uniform(40_000, 400_000),
            options,
            ..self
        }
    }

    /// Machines lose power while the ensemble forms. A node may then have the first membership on
    /// disk without knowing that it is committed. There are no other power cuts, because another
    /// restart could hide the errors of such a node.
    pub(crate) fn into_formation_crashes(self, rng: &mut Rng) -> Self {
        let mut options = self.options;
        options.nodes = *rng.pick(&[2, 3, 3, 3, 5]);
        options.duration = rng.between(400_000, 1_500_000);
        options.timeouts = shortened_timeouts(rng.between(1, 6));
        options.net.latency_max = options.net.latency_max.min(5_000);
        options.disk.flush_max = options.disk.flush_min + rng.between(0, 20_000);
        Self {
            crash_interval_micros: 0,
            crash_in_step_interval_micros: 0,
            power_cut_interval_micros: 0,
            pause_interval_micros: 0,
            disk_stall_interval_micros: 0,
            disk_fail_interval_micros: 0,
            wipe_interval_micros: 0,
            old_disk_interval_micros: 0,
            stream_cut_interval_micros: 0,
            slow_disk_interval_micros: 0,
            store_stall_interval_micros: 0,
            full_disk_interval_micros: 0,
            suspend_interval_micros: 0,
            flood_interval_micros: 0,
            hostile_client_interval_micros: 0,
            formation_crashes: true,
            triggered_fault_interval_micros: 0,
            client_count: 2,
            request_interval_micros: rng.log_uniform(20_000, 400_000),
            options,
            ..self
        }
    }

    /// Many elections and few requests. Links fail and recover, so that candidates interrupt each
    /// other before one of them is established as leader.
    pub(crate) fn into_election_storm(self, rng: &mut Rng) -> Self {
        let mut options = self.options;
        options.nodes = *rng.pick(&[3, 5, 5, 5]);
        options.duration = rng.between(3_000_000, 12_000_000);
        options.timeouts = shortened_timeouts(rng.between(3, 6));
        // With a short `finalize` timeout, a candidate wins soon after it has a quorum of votes.
        // Votes for a candidate with a longer history may then arrive too late.
        let short_finalize = rng.chance(500_000);
        if short_finalize {
            options.timeouts.finalize = rng.log_uniform(300, 5_000);
        }
        options.net.latency_max = options.net.latency_max.min(15_000);
        Self {
            crash_interval_micros: rng.log_uniform(200_000, 3_000_000),
            crash_in_step_interval_micros: rng.log_uniform(200_000, 3_000_000),
            power_cut_interval_micros: 0,
            partition_interval_micros: rng.log_uniform(60_000, 800_000),
            break_interval_micros: rng.log_uniform(60_000, 800_000),
            disk_stall_interval_micros: rng.log_uniform(200_000, 2_000_000),
            vote_replay_interval_micros: rng.log_uniform(100_000, 2_000_000),
            triggered_fault_interval_micros: rng.log_uniform(60_000, 500_000),
            client_count: 2,
            request_interval_micros: if short_finalize {
                rng.log_uniform(5_000, 100_000)
            } else {
                rng.log_uniform(40_000, 400_000)
            },
            options,
            ..self
        }
    }

    /// A large state, values up to the size limit, and links and disks that are too slow for the
    /// load. For half of the seeds, slowness is the only fault.
    pub(crate) fn into_limited_bandwidth(self, rng: &mut Rng) -> Self {
        let scale = *rng.pick(&[64, 256, 1024]);
        let only_slow = rng.chance(500_000);
        let mut options = self.options;
        let bandwidth = limit_bandwidth(&mut options, scale, only_slow, rng);
        // Disks are slowed down only if the disk timeout is long. With a short timeout, nodes would
        // consider slow disks hung.
        let long_disk_timeout = options.timeouts.disk > 2_000_000;
        let slow_disk_interval =
            if long_disk_timeout { random_fault_interval_micros(rng) } else { 0 };
        let fault_interval =
            |rng: &mut Rng| if only_slow { 0 } else { random_fault_interval_micros(rng) };
        let crash_interval = fault_interval(rng);
        let break_interval = fault_interval(rng);
        let partition_interval = fault_interval(rng);
        let stream_cut_interval = fault_interval(rng);
        let slow_link_interval = fault_interval(rng);
        let triggered_fault_interval = fault_interval(rng);
        // In some runs, a disk is full for a while. Meanwhile, clients keep overwriting large
        // values.
        let full_disk_interval = fault_interval(rng);
        // The state has few keys, with values up to the size limit.
        let keys = rng.log_uniform(4, 400);
        let value_bytes = (bandwidth.state_bytes / keys).clamp(100, 1 << 20).max(scale * 8);
        // Amount of data that clients write, in bytes per second. It ranges from far below to far
        // above the capacity of disks and links.
        let write_rate = if bandwidth.store_rate < 4_000_000 && bandwidth.store_rate > 0 {
            rng.log_uniform(2 * bandwidth.store_rate, 40_000_000)
        } else {
            rng.log_uniform(100_000, 40_000_000)
        };
        let clients = rng.between(2, 12);
        Self {
            crash_interval_micros: crash_interval,
            crash_in_step_interval_micros: 0,
            power_cut_interval_micros: 0,
            pause_interval_micros: 0,
            partition_interval_micros: partition_interval,
            break_interval_micros: break_interval,
            disk_stall_interval_micros: 0,
            disk_fail_interval_micros: 0,
            wipe_interval_micros: 0,
            old_disk_interval_micros: 0,
            clock_jump_interval_micros: 0,
            vote_replay_interval_micros: 0,
            stream_cut_interval_micros: stream_cut_interval,
            slow_link_interval_micros: slow_link_interval,
            slow_disk_interval_micros: slow_disk_interval,
            store_stall_interval_micros: 0,
            full_disk_interval_micros: full_disk_interval,
            suspend_interval_micros: 0,
            forge_interval_micros: 0,
            fake_peer_interval_micros: 0,
            flood_interval_micros: 0,
            triggered_fault_interval_micros: triggered_fault_interval,
            client_count: clients,
            key_count: keys,
            request_interval_micros: (clients * value_bytes * 1_000_000 / write_rate)
                .max(clients * 4_000),
            request_timeout_micros: rng.log_uniform(1_000_000, 10_000_000),
            op_weights: [10, 0, 0, rng.between(0, 2) as u32, rng.between(0, 2) as u32, 0, 0],
            hostile_client_interval_micros: 0,
            max_value_bytes: value_bytes / scale,
            options: SimOptions { wide: Some(bandwidth), ..options },
            ..self
        }
    }
}

/// Chooses the mean time in microseconds between faults of one kind, for a run with a large state.
/// 0 means that the fault never occurs.
fn random_fault_interval_micros(rng: &mut Rng) -> u64 {
    if rng.chance(500_000) { rng.log_uniform(1_000_000, 8_000_000) } else { 0 }
}

/// A network without random faults.
fn fault_free_net() -> NetOptions {
    SimOptions::fault_free(1).net
}

impl LimitOptions {
    /// Converts the limits to a reduced scale, at which each simulated byte represents `scale` real
    /// bytes.
    #[doc(hidden)]
    pub fn scaled(self, scale: usize) -> Self {
        Self {
            retain_bytes: self.retain_bytes / scale,
            checkpoint_bytes: self.checkpoint_bytes / scale,
            message_bytes: self.message_bytes / scale,
            window_bytes: self.window_bytes / scale,
            pending_bytes: self.pending_bytes / scale,
            command_bytes: self.command_bytes / scale + 64,
            journal_bytes: self.journal_bytes / scale,
            ..self
        }
    }
}

/// Adapts `options` to a run with a large state, and chooses its bandwidths.
fn limit_bandwidth(
    options: &mut SimOptions,
    scale: u64,
    only_slow: bool,
    rng: &mut Rng,
) -> Bandwidth {
    options.nodes = *rng.pick(&[3, 3, 3, 5]);
    options.duration = rng.between(6_000_000, 14_000_000);
    options.tick_late = options.tick_late.min(2_000);
    options.timeouts = shortened_timeouts(1);
    // An answer may take a minute, so the session timeout is long. The attempt timeout is at
    // least a second, because requests that are repeated too early would fill the slow links.
    if let Some(clients) = &mut options.clients {
        clients.session_timeout *= 60;
        clients.attempt_timeout = clients.attempt_timeout.max(1_000_000);
    }
    options.limits = LimitOptions::from(&Limits::default()).scaled(scale as usize);
    options.net = NetOptions { latency_max: rng.log_uniform(200, 5_000), ..fault_free_net() };
    if !only_slow {
        options.net.cut = if rng.chance(500_000) { rng.log_uniform(10, 500) as u32 } else { 0 };
        options.net.half_open = rng.between(0, 500_000) as u32;
    }
    let flush_min = rng.log_uniform(100, 4_000);
    let flush_max = rng.log_uniform(flush_min, 10_000);
    options.disk = DiskOptions { flush_min, flush_max, slow: 0, slow_max: 0, batch: 1_000 };
    let mut maybe_limit = |chance_ppm: u32, low: u64, high: u64| {
        if rng.chance(chance_ppm) { rng.log_uniform(low, high) } else { 0 }
    };
    let state_bytes = maybe_limit(900_000, 1 << 20, 200 << 20);
    let mut bandwidth = Bandwidth {
        scale,
        from: 2_000_000,
        link_rate: maybe_limit(600_000, 250_000, 100_000_000),
        journal_rate: maybe_limit(600_000, 4_000_000, 400_000_000),
        store_rate: maybe_limit(600_000, 4_000_000, 400_000_000),
        turn_rate: 200_000_000,
        state_bytes,
        fair: only_slow,
    };
    if rng.chance(400_000) {
        // In these runs, a checkpoint takes longer than the disk timeout. The state store makes
        // constant progress, so nodes must not consider it hung.
        options.timeouts.disk = 2_000_000;
        options.duration = rng.between(10_000_000, 16_000_000);
        bandwidth.store_rate = rng.log_uniform(1_000_000, 4_000_000);
        bandwidth.link_rate = 0;
        bandwidth.journal_rate = 0;
        bandwidth.state_bytes = bandwidth.state_bytes.max(32 << 20);
    }
    bandwidth
}
