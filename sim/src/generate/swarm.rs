//! Swarm testing: each seed draws its own mix of faults and limits. Some faults are switched off,
//! and the rates of the others vary widely. Limits are sometimes generous and sometimes tiny. Such
//! mixes find bugs that average conditions hide.

use super::options::{random_clients, random_disk, random_limits, random_net, random_timeouts};
use crate::plan::options::SimOptions;
use crate::plan::service::ServiceOptions;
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
