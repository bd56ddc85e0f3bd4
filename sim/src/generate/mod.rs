//! Generates the plan of a seed: random faults and requests at random times.

mod faults;
mod member_scenarios;
mod ops;
mod options;
mod profiles;
mod scenarios;
pub mod swarm;

use crate::plan::Plan;
use crate::plan::fault::{Fault, FloodKind, PlannedFault};
use crate::rng::{RngStream, stream_rng};
use faults::{
    random_crash, random_crash_in_step, random_fake_peer, random_forgery, random_hostile_clients,
    random_links, random_node, random_partition, random_times, random_triggered_fault,
    random_vote_replay,
};
use member_scenarios::{
    MAJORITY_STREAM, TWIN_STREAM, generate_twin_faults, maybe_use_majority_scenario,
};
use ops::{generate_ops, ops_around_suspensions};
use scenarios::{
    ABSENCE_STREAM, COSTLY_REQUESTS_STREAM, FORMATION_STREAM, MEMBERS_STREAM, RECREATE_STREAM,
    REPLACE_STREAM, RIVALS_STREAM, SUSPEND_STREAM, TRANSFER_STREAM, formation_crash_faults,
    maybe_add_costly_clients, maybe_add_member_changes, maybe_add_transfers,
    maybe_recreate_ensemble, maybe_replace_voters, maybe_use_absent_voter, maybe_use_suspensions,
    rival_candidate_faults,
};
use swarm::SwarmConfig;
use zabkeeper_core::types::{Rng, RngExt};

/// Protocol steps that can trigger a fault, as names of the `Note`s that report them.
const FAULT_TRIGGERS: [&str; 13] = [
    "Elected",
    "EpochProposed",
    "EpochAccepted",
    "SyncPlanned",
    "Truncated",
    "Sealing",
    "Installed",
    "Established",
    "Serving",
    "FollowerReady",
    "SteppedDown",
    "MembershipCommitted",
    "Pruned",
];

impl Plan {
    /// Generates the plan of a seed.
    pub fn generate(seed: u64) -> Self {
        Self::from_swarm(seed, &SwarmConfig::generate(seed))
    }

    /// Generates the plan of a seed, with the given options instead of random ones.
    pub fn from_swarm(seed: u64, swarm: &SwarmConfig) -> Self {
        let rng = stream_rng(seed, RngStream::Faults);
        let faults = generate_faults(&rng, swarm);
        let ops = generate_ops(&stream_rng(seed, RngStream::Workload), swarm);
        let mut plan = Self { seed, mutant: None, options: swarm.options.clone(), faults, ops };
        maybe_use_majority_scenario(&mut rng.split(MAJORITY_STREAM), swarm, &mut plan);
        plan.faults.sort_by_key(|planned| planned.at);
        if swarm.options.clients.is_none() && swarm.options.wide.is_none() {
            plan.ops.extend(ops_around_suspensions(&plan.faults, swarm.options.nodes));
        }
        plan.ops.sort_by_key(|op| op.at);
        plan
    }
}

/// Identifies the stream of random numbers for faults that protocol steps trigger. Lower values
/// identify the streams for the classes of faults, and higher values those for the scenarios in
/// `scenarios.rs`.
const TRIGGERED_FAULT_STREAM: u64 = 100;

/// Generates the planned faults. Each class of faults has its own stream of random numbers.
fn generate_faults(rng: &Rng, swarm: &SwarmConfig) -> Vec<PlannedFault> {
    let nodes = u64::from(swarm.options.nodes);
    let mut faults = Vec::new();
    let offset = swarm.options.wide.as_ref().map_or(0, |bandwidth| bandwidth.from);
    type FaultGenerator = fn(&mut Rng, u64, u64) -> Fault;
    let classes: [(u64, FaultGenerator); 22] = [
        (swarm.crash_gap, random_crash),
        (swarm.crash_in_step_gap, random_crash_in_step),
        (swarm.power_cut_gap, |rng, _, _| Fault::PowerCut {
            downtime: rng.log_uniform(1_000, 2_000_000),
        }),
        (swarm.pause_gap, |rng, nodes, _| Fault::Pause {
            node: random_node(rng, nodes),
            duration: rng.log_uniform(1_000, 10_000_000),
        }),
        (swarm.partition_gap, random_partition),
        (swarm.break_gap, |rng, nodes, _| Fault::BreakConnections {
            a: random_node(rng, nodes),
            b: rng.between(1, nodes) as u32,
        }),
        (swarm.disk_stall_gap, |rng, nodes, _| Fault::DiskStall {
            node: random_node(rng, nodes),
            duration: rng.log_uniform(10_000, 20_000_000),
        }),
        (swarm.disk_fail_gap, |rng, nodes, _| Fault::DiskFail { node: random_node(rng, nodes) }),
        (swarm.wipe_gap, |rng, nodes, _| {
            let (node, downtime) = (random_node(rng, nodes), rng.log_uniform(1_000, 2_000_000));
            match rng.chance(500_000) {
                true => Fault::WipeDisk { node, downtime },
                false => Fault::ForeignDisk { node, downtime },
            }
        }),
        (swarm.clock_jump_gap, |rng, nodes, _| Fault::WallClockJump {
            node: random_node(rng, nodes),
            millis: rng.between(0, 7_200_000) as i64 - 3_600_000,
        }),
        (swarm.vote_replay_gap, random_vote_replay),
        (swarm.old_disk_gap, |rng, nodes, _| Fault::OldDisk {
            node: random_node(rng, nodes),
            downtime: rng.log_uniform(1_000, 1_000_000),
            after: rng.log_uniform(300_000, 6_000_000),
        }),
        (swarm.stream_cut_gap, |rng, nodes, _| Fault::CutStreams {
            links: random_links(rng, nodes),
            duration: rng.log_uniform(10_000, 10_000_000),
        }),
        (swarm.slow_link_gap, |rng, nodes, _| Fault::SlowLinks {
            links: random_links(rng, nodes),
            rate: rng.log_uniform(2_000, 2_000_000),
            duration: rng.log_uniform(100_000, 10_000_000),
        }),
        (swarm.slow_disk_gap, |rng, nodes, _| Fault::SlowDisk {
            node: random_node(rng, nodes),
            latency: rng.log_uniform(1_000, 1_000_000),
            rate: rng.log_uniform(2_000, 2_000_000),
            duration: rng.log_uniform(100_000, 10_000_000),
        }),
        (swarm.store_stall_gap, |rng, nodes, _| Fault::StoreStall {
            node: random_node(rng, nodes),
            duration: rng.log_uniform(10_000, 20_000_000),
        }),
        (swarm.full_disk_gap, |rng, nodes, _| Fault::FullDisk {
            node: random_node(rng, nodes),
            reserve: rng.log_uniform(1_000, 32 << 20),
            duration: rng.log_uniform(100_000, 20_000_000),
        }),
        (swarm.forge_gap, random_forgery),
        (swarm.fake_peer_gap, random_fake_peer),
        (swarm.flood_gap, |rng, nodes, _| Fault::Flood {
            node: random_node(rng, nodes),
            kind: *rng.pick(&[
                FloodKind::Writes,
                FloodKind::Reads,
                FloodKind::LocalReads,
                FloodKind::FutureReads,
                FloodKind::BulkKeys,
                FloodKind::BulkKeys,
            ]),
            count: rng.log_uniform(100, 3_000) as u32,
            timeout: rng.log_uniform(100_000, 60_000_000),
        }),
        (swarm.suspend_gap, |rng, nodes, _| Fault::Suspend {
            node: random_node(rng, nodes),
            duration: rng.log_uniform(1_000, 10_000_000),
        }),
        (swarm.hostile_client_gap, |rng, nodes, _| random_hostile_clients(rng, nodes)),
    ];
    for (class, (gap, generator)) in classes.into_iter().enumerate() {
        let mut rng = rng.split(class as u64);
        for at in random_times(&mut rng, gap, swarm.options.duration) {
            let fault = generator(&mut rng, nodes, gap);
            let at = at + offset;
            faults.push(PlannedFault { at, trigger: None, fault });
        }
    }
    if let Some(faults) = generate_twin_faults(&mut rng.split(TWIN_STREAM), swarm, &faults) {
        return faults;
    }
    if swarm.formation_crashes {
        faults.extend(formation_crash_faults(&mut rng.split(FORMATION_STREAM), nodes));
        return faults;
    }
    if swarm.rival_candidates {
        return rival_candidate_faults(&mut rng.split(RIVALS_STREAM), swarm, faults);
    }
    let root_rng = rng;
    let mut rng = rng.split(TRIGGERED_FAULT_STREAM);
    for at in random_times(&mut rng, swarm.triggered_fault_gap, swarm.options.duration) {
        let trigger = Some((*rng.pick(&FAULT_TRIGGERS)).to_string());
        let fault = random_triggered_fault(&mut rng);
        faults.push(PlannedFault { at, trigger, fault });
    }
    maybe_add_costly_clients(&mut root_rng.split(COSTLY_REQUESTS_STREAM), swarm, &mut faults);
    maybe_recreate_ensemble(&mut root_rng.split(RECREATE_STREAM), swarm, &mut faults);
    maybe_add_transfers(&mut root_rng.split(TRANSFER_STREAM), swarm, &mut faults);
    maybe_add_member_changes(&mut root_rng.split(MEMBERS_STREAM), swarm, &mut faults);
    maybe_replace_voters(&mut root_rng.split(REPLACE_STREAM), swarm, &mut faults);
    maybe_use_absent_voter(&mut root_rng.split(ABSENCE_STREAM), swarm, &mut faults);
    maybe_use_suspensions(&mut root_rng.split(SUSPEND_STREAM), swarm, &mut faults);
    faults
}
