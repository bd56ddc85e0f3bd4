//! Swarm testing: each seed draws its own mix of faults and limits. Some faults are switched off,
//! and the rates of the others vary widely. Limits are sometimes generous and sometimes tiny. Such
//! mixes find bugs that average conditions hide.

use super::options::random_options;
use crate::plan::options::SimOptions;
use crate::rng::{RngStream, stream_rng};
use std::fmt::Debug;
use zabkeeper_core::types::RngExt;

/// Mean times between faults, and the workload of the clients. These values are only used to
/// generate the plan. Times are in microseconds. The mean time between faults applies to the whole
/// ensemble, not to each machine; 0 means that the fault never occurs.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct SwarmConfig {
    pub options: SimOptions,
    /// Mean time between faults that cut the power of one machine or stop its process.
    pub crash_interval_micros: u64,
    /// Mean time between faults that cut the power of one machine in the middle of a step.
    pub crash_in_step_interval_micros: u64,
    /// Mean time between power cuts that affect all machines at the same time.
    pub power_cut_interval_micros: u64,
    /// Mean time between pauses of a process.
    pub pause_interval_micros: u64,
    pub partition_interval_micros: u64,
    /// Mean time between faults that break all connections between two nodes.
    pub break_interval_micros: u64,
    /// Mean time between stalls of a disk.
    pub disk_stall_interval_micros: u64,
    /// Mean time between flush failures.
    pub disk_fail_interval_micros: u64,
    /// Mean time between faults that wipe a disk or replace it with a disk of another ensemble.
    /// Such faults affect at most a minority of the disks.
    pub wipe_interval_micros: u64,
    /// Mean time between faults that copy a disk and later replace the disk with the copy. Such
    /// faults affect at most a minority of the disks.
    pub old_disk_interval_micros: u64,
    /// Mean time between jumps of the wall clock.
    pub clock_jump_interval_micros: u64,
    /// Mean time between replays of old votes.
    pub vote_replay_interval_micros: u64,
    /// Mean time between partitions that block connections but not datagrams.
    pub stream_cut_interval_micros: u64,
    /// Mean time between temporary slowdowns of links.
    pub slow_link_interval_micros: u64,
    /// Mean time between temporary slowdowns of a disk.
    pub slow_disk_interval_micros: u64,
    /// Mean time between stalls of a state store.
    pub store_stall_interval_micros: u64,
    /// Mean time between faults that fill a disk.
    pub full_disk_interval_micros: u64,
    /// Mean time between suspensions of a machine.
    pub suspend_interval_micros: u64,
    /// Mean time between series of forged votes.
    pub forge_interval_micros: u64,
    /// Mean time between connections from processes outside the ensemble.
    pub fake_peer_interval_micros: u64,
    pub flood_interval_micros: u64,
    /// Mean time between groups of misbehaving clients.
    pub hostile_client_interval_micros: u64,
    /// True if machines lose power while the ensemble forms.
    pub formation_crashes: bool,
    /// True if two halves of the ensemble are connected only through one node, whose connections
    /// break again and again.
    pub rival_candidates: bool,
    /// Mean time between faults that a protocol step triggers.
    pub triggered_fault_interval_micros: u64,
    pub client_count: u64,
    /// Number of keys that the clients share.
    pub key_count: u64,
    /// Mean time between two requests from the same client.
    pub request_interval_micros: u64,
    /// Longest time that a client waits for an answer.
    pub request_timeout_micros: u64,
    /// Relative frequencies of Set, Add, Delete, linearizable Get, local Get, linearizable List and
    /// local List.
    pub op_weights: [u32; 7],
    /// Maximum size in bytes of a value that clients write.
    pub max_value_bytes: u64,
}

/// Chance, in parts per million, that a seed has a large state and limited bandwidths.
const LIMITED_BANDWIDTH_PPM: u32 = 50_000;

impl SwarmConfig {
    /// Generates the random options of a seed.
    pub fn generate(seed: u64) -> Self {
        let mut rng = stream_rng(seed, RngStream::Options);
        let rng = &mut rng;
        let mut service_rng = stream_rng(seed, RngStream::Service);
        let options = random_options(seed, rng, &mut service_rng);
        let mut side_rng = stream_rng(seed, RngStream::Bandwidth);
        let hostile_client_interval = if options.service.is_some() && service_rng.chance(600_000) {
            service_rng.log_uniform(200_000, 5_000_000)
        } else {
            0
        };
        let mut side_interval = |chance_ppm: u32, low: u64, high: u64| {
            if side_rng.chance(chance_ppm) { side_rng.log_uniform(low, high) } else { 0 }
        };
        let mut interval = |chance_ppm: u32, low: u64, high: u64| {
            if rng.chance(chance_ppm) { rng.log_uniform(low, high) } else { 0 }
        };
        let swarm = Self {
            crash_interval_micros: interval(600_000, 300_000, 20_000_000),
            crash_in_step_interval_micros: interval(600_000, 200_000, 10_000_000),
            power_cut_interval_micros: interval(250_000, 1_000_000, 20_000_000),
            pause_interval_micros: interval(400_000, 500_000, 20_000_000),
            partition_interval_micros: interval(500_000, 300_000, 20_000_000),
            break_interval_micros: interval(400_000, 200_000, 10_000_000),
            disk_stall_interval_micros: interval(300_000, 500_000, 20_000_000),
            disk_fail_interval_micros: interval(200_000, 1_000_000, 20_000_000),
            wipe_interval_micros: interval(100_000, 5_000_000, 40_000_000),
            clock_jump_interval_micros: interval(200_000, 1_000_000, 20_000_000),
            stream_cut_interval_micros: side_interval(200_000, 500_000, 20_000_000),
            slow_link_interval_micros: side_interval(200_000, 500_000, 20_000_000),
            slow_disk_interval_micros: side_interval(200_000, 500_000, 20_000_000),
            store_stall_interval_micros: side_interval(200_000, 500_000, 20_000_000),
            full_disk_interval_micros: side_interval(200_000, 500_000, 10_000_000),
            suspend_interval_micros: side_interval(200_000, 500_000, 20_000_000),
            flood_interval_micros: side_interval(50_000, 2_000_000, 20_000_000),
            forge_interval_micros: side_interval(200_000, 300_000, 10_000_000),
            fake_peer_interval_micros: side_interval(200_000, 300_000, 10_000_000),
            hostile_client_interval_micros: hostile_client_interval,
            formation_crashes: false,
            rival_candidates: false,
            vote_replay_interval_micros: interval(400_000, 300_000, 10_000_000),
            triggered_fault_interval_micros: interval(600_000, 200_000, 10_000_000),
            old_disk_interval_micros: interval(150_000, 1_000_000, 10_000_000),
            client_count: rng.between(1, 6),
            key_count: rng.between(1, 8),
            request_interval_micros: rng.log_uniform(4_000, 400_000).max(options.duration / 300),
            request_timeout_micros: rng.log_uniform(50_000, 5_000_000),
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
