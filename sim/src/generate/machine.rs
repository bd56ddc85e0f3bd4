//! Generates the plan of a seed for a user's machine.

use super::generate_faults;
use super::ops::{generate_ops, ops_around_suspensions};
use super::swarm::SwarmConfig;
use crate::plan::Plan;
use crate::plan::fault::{Fault, PlannedFault};
use crate::plan::op::OpKind;
use crate::rng::{RngStream, stream_rng};
use zabkeeper_core::types::RngExt;
use zabkeeper_core::zab::Limits;

/// Many short runs try more mixes of faults in the time of a test than a few long ones.
const MAX_DURATION_MICROS: u64 = 10_000_000;
/// Users run few seeds, so each must have faults.
const MIN_FAULTS: usize = 3;
/// The ensemble recovers between most faults, so hundreds of them would make a run slow.
const MAX_FAULTS: usize = 60;
/// Most commands come from the clients in `world/clients/proposers.rs`, not from the plan.
const MAX_PLANNED_CALLS: u64 = 150;

impl Plan {
    /// A plan for a user's machine: the faults of nodes, disks and the network, but none of clients.
    /// Its operations give only the times, nodes and kinds of the calls.
    pub(crate) fn for_machine(seed: u64) -> Self {
        let swarms = (0..).map(|attempt| SwarmConfig::generate(seed ^ attempt << 48));
        let mut plans =
            swarms.filter(|swarm| swarm.options.wide.is_none()).map(|swarm| adapt(seed, swarm));
        let has_enough_faults = |plan: &Self| {
            plan.faults.iter().filter(|planned| planned.trigger.is_none()).count() >= MIN_FAULTS
        };
        plans.find(has_enough_faults).expect("an endless series")
    }
}

fn adapt(seed: u64, mut swarm: SwarmConfig) -> Plan {
    swarm.flood_interval_micros = 0;
    swarm.hostile_client_interval_micros = 0;
    let options = &mut swarm.options;
    options.clients = None;
    options.service = None;
    options.codec = false;
    options.duration = options.duration.min(MAX_DURATION_MICROS);
    let min_interval = options.duration * swarm.client_count / MAX_PLANNED_CALLS;
    swarm.request_interval_micros = swarm.request_interval_micros.max(min_interval);

    // Commands and states may have any size that production allows.
    let (limits, defaults) = (&mut options.limits, Limits::default());
    limits.command_bytes = defaults.command_bytes;
    limits.pending_bytes = defaults.pending_bytes;
    limits.window_bytes = defaults.window_bytes;
    // Every run has checkpoints, but not so many that a large state makes it slow. The log is
    // short, so that a node that was away needs a snapshot.
    let mut rng = stream_rng(seed, RngStream::Machine);
    limits.checkpoint_entries = rng.between(20, 150) as usize;
    limits.checkpoint_bytes = defaults.min_checkpoint_bytes();
    limits.retain_entries = rng.log_uniform(1, 60) as usize;

    let mut faults = generate_faults(&stream_rng(seed, RngStream::Faults), &swarm);
    faults.retain(applies_to_machines);
    while faults.len() > MAX_FAULTS {
        faults.remove(rng.below(faults.len() as u64) as usize);
    }
    faults.sort_by_key(|planned| planned.at);
    let mut ops = generate_ops(&stream_rng(seed, RngStream::Workload), &swarm);
    ops.extend(ops_around_suspensions(&faults, swarm.options.nodes));
    ops.sort_by_key(|op| op.at);
    // `read_local` has no limit on the age of the state, and neither has a local listing.
    for op in ops.iter_mut().filter(|op| op.kind.is_local()) {
        op.kind = OpKind::LocalList;
    }
    Plan { seed, mutant: None, options: swarm.options, faults, ops }
}

const fn applies_to_machines(planned: &PlannedFault) -> bool {
    !matches!(
        planned.fault,
        Fault::Flood { .. }
            | Fault::HostileClients { .. }
            | Fault::ForeignDisk { .. }
            | Fault::RecreateEnsemble { .. }
    )
}
