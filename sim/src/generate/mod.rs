//! Generates the plan of a seed: random faults and requests at random times.

mod faults;
mod machine;
mod member_scenarios;
mod ops;
mod options;
mod profiles;
mod scenarios;
mod security;
pub mod swarm;
mod zookeeper;

use crate::plan::Plan;
use crate::plan::fault::PlannedFault;
use crate::rng::{RngStream, stream_rng};
use faults::{fault_classes, random_times, random_triggered_fault};
use member_scenarios::{
    MAJORITY_RNG_STREAM, TWIN_RNG_STREAM, generate_twin_faults, maybe_use_majority_scenario,
};
use ops::{generate_ops, ops_around_suspensions};
use scenarios::{
    ABSENCE_RNG_STREAM, COSTLY_REQUESTS_RNG_STREAM, FORMATION_RNG_STREAM, MEMBERS_RNG_STREAM,
    RECREATE_RNG_STREAM, REPLACE_RNG_STREAM, RIVALS_RNG_STREAM, SUSPEND_RNG_STREAM,
    TRANSFER_RNG_STREAM, formation_crash_faults, maybe_add_costly_clients,
    maybe_add_member_changes, maybe_add_transfers, maybe_recreate_ensemble, maybe_replace_voters,
    maybe_use_absent_voter, maybe_use_suspensions, rival_candidate_faults,
};
use security::maybe_add_security;
use swarm::SwarmConfig;
use zabkeeper_core::types::{Rng, RngExt};
use zookeeper::maybe_add_zookeeper_clients;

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
        maybe_use_majority_scenario(&mut rng.split(MAJORITY_RNG_STREAM), swarm, &mut plan);
        maybe_add_zookeeper_clients(&mut stream_rng(seed, RngStream::ZooKeeper), &mut plan);
        maybe_add_security(&mut stream_rng(seed, RngStream::Security), &mut plan);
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
const TRIGGERED_FAULT_RNG_STREAM: u64 = 100;

/// Generates the planned faults. Each class of faults has its own stream of random numbers.
fn generate_faults(rng: &Rng, swarm: &SwarmConfig) -> Vec<PlannedFault> {
    let nodes = u64::from(swarm.options.nodes);
    let mut faults = Vec::new();
    let offset = swarm.options.wide.as_ref().map_or(0, |bandwidth| bandwidth.from);
    for (class, (interval, generator)) in fault_classes(swarm).into_iter().enumerate() {
        let mut rng = rng.split(class as u64);
        for at in random_times(&mut rng, interval, swarm.options.duration) {
            let fault = generator(&mut rng, nodes, interval);
            let at = at + offset;
            faults.push(PlannedFault { at, trigger: None, fault });
        }
    }
    if let Some(faults) = generate_twin_faults(&mut rng.split(TWIN_RNG_STREAM), swarm, &faults) {
        return faults;
    }
    if swarm.formation_crashes {
        faults.extend(formation_crash_faults(&mut rng.split(FORMATION_RNG_STREAM), nodes));
        return faults;
    }
    if swarm.rival_candidates {
        return rival_candidate_faults(&mut rng.split(RIVALS_RNG_STREAM), swarm, faults);
    }
    let root_rng = rng;
    let mut rng = rng.split(TRIGGERED_FAULT_RNG_STREAM);
    for at in random_times(&mut rng, swarm.triggered_fault_interval_micros, swarm.options.duration)
    {
        let trigger = Some((*rng.pick(&FAULT_TRIGGERS)).to_string());
        let fault = random_triggered_fault(&mut rng);
        faults.push(PlannedFault { at, trigger, fault });
    }
    maybe_add_costly_clients(&mut root_rng.split(COSTLY_REQUESTS_RNG_STREAM), swarm, &mut faults);
    maybe_recreate_ensemble(&mut root_rng.split(RECREATE_RNG_STREAM), swarm, &mut faults);
    maybe_add_transfers(&mut root_rng.split(TRANSFER_RNG_STREAM), swarm, &mut faults);
    maybe_add_member_changes(&mut root_rng.split(MEMBERS_RNG_STREAM), swarm, &mut faults);
    maybe_replace_voters(&mut root_rng.split(REPLACE_RNG_STREAM), swarm, &mut faults);
    maybe_use_absent_voter(&mut root_rng.split(ABSENCE_RNG_STREAM), swarm, &mut faults);
    maybe_use_suspensions(&mut root_rng.split(SUSPEND_RNG_STREAM), swarm, &mut faults);
    faults
}
