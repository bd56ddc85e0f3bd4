//! Scenarios in which a membership change could keep a running majority from serving.

use super::swarm::SwarmConfig;
use crate::plan::Plan;
use crate::plan::fault::{Fault, MemberChange, PlannedFault};
use crate::plan::op::{EXPIRING_KEY, OpKind, PlannedOp};
use crate::plan::options::SimOptions;
use zabkeeper_core::types::{Rng, RngExt};

/// Identifies the stream of random numbers for these scenarios.
pub(crate) const MAJORITY_RNG_STREAM: u64 = 170;

/// Time in microseconds by which the ensemble has usually formed.
const FORMED_AT_MICROS: u64 = 700_000;

/// Time in microseconds at which the leader is removed.
const REMOVAL_AT_MICROS: u64 = 3_500_000;

/// Time in microseconds until the quiet period begins.
const DURATION_MICROS: u64 = 7_000_000;

/// Microseconds between the creation of two expiring keys. The leader looks for expired keys less
/// often, so it finds some every time.
const KEY_INTERVAL_MICROS: usize = 50_000;

/// For some seeds, replaces all faults of the plan with one of the scenarios. Other faults would
/// rarely let a scenario run to its end.
pub(crate) fn maybe_use_majority_scenario(rng: &mut Rng, swarm: &SwarmConfig, plan: &mut Plan) {
    if swarm.options.wide.is_some()
        || swarm.rival_candidates
        || swarm.formation_crashes
        || swarm.options.nodes < 3
    {
        return;
    }
    match rng.weighted_index(&[87, 10, 3]) {
        0 => return,
        1 => plan.faults = lost_change_faults(rng, &plan.options),
        _ => {
            plan.faults = slow_removal_faults(rng, &plan.options);
            plan.ops.extend(expiring_keys());
        }
    }
    plan.options.duration = DURATION_MICROS;
    // With the codec, nodes may run releases that cannot change the members.
    plan.options.codec = false;
    plan.ops.retain(|op| op.at < DURATION_MICROS);
}

/// The leader logs a change that no other node receives, and is down until the quiet period. The
/// other nodes may make another change, which then assigns the same ids. In the quiet period, the
/// former leader is often needed for a majority.
fn lost_change_faults(rng: &mut Rng, options: &SimOptions) -> Vec<PlannedFault> {
    use MemberChange::{AddLearner, AddVoter, Demote, Move, Remove, Replace};
    let duration = DURATION_MICROS;
    let at = 2 * FORMED_AT_MICROS;
    let lost_change = match rng.weighted_index(&[4, 5, 1]) {
        0 => Move,
        1 => *rng.pick(&[Replace, AddVoter, AddLearner]),
        _ => *rng.pick(&[Remove, Demote]),
    };
    let isolate = Fault::Isolate { node: 0, inbound: false, outbound: true, duration };
    let flushed_at = at + 2 * options.disk.flush_max + 10_000;
    let mut faults = vec![
        fault_at(at, isolate),
        fault_at(at + 1, change_fault(lost_change, rng.below(u64::from(options.nodes)) as u32)),
        fault_at(flushed_at, Fault::Crash { node: 0, downtime: duration }),
    ];
    if lost_change != Move && rng.chance(900_000) {
        // The first leader usually has the highest id, so this replaces another voter.
        let next =
            change_fault(*rng.pick(&[Replace, Replace, Replace, AddVoter]), rng.below(2) as u32);
        faults.push(PlannedFault { at, trigger: Some("Established".to_string()), fault: next });
        // A transfer prefers the highest id, so a new voter takes over.
        faults.push(fault_at(duration - 500_000, Fault::TransferLeadership { node: 0, to: 0 }));
    }
    faults
}

/// The leader is removed or demoted while a commit takes longer than the
/// interval at which the leader deletes expired keys.
fn slow_removal_faults(rng: &mut Rng, options: &SimOptions) -> Vec<PlannedFault> {
    let nodes = options.nodes;
    let duration = DURATION_MICROS;
    let leader = rng.between(1, u64::from(nodes)) as u32;
    let removal = *rng.pick(&[MemberChange::Remove, MemberChange::Demote]);
    let mut faults = vec![
        fault_at(2 * FORMED_AT_MICROS, Fault::TransferLeadership { node: 0, to: leader }),
        fault_at(REMOVAL_AT_MICROS, change_fault(removal, leader - 1)),
    ];
    let latency = rng.between(110_000, 110_000 + options.timeouts.sync);
    for node in 1..=nodes {
        faults.push(fault_at(
            REMOVAL_AT_MICROS,
            Fault::SlowDisk { node, latency, rate: 2_000_000, duration },
        ));
    }
    faults
}

/// Writes whose keys expire steadily for a few seconds after the removal has begun.
fn expiring_keys() -> impl Iterator<Item = PlannedOp> {
    (FORMED_AT_MICROS..REMOVAL_AT_MICROS).step_by(KEY_INTERVAL_MICROS).map(|at| PlannedOp {
        at,
        client: 1,
        node: 1,
        kind: OpKind::Transact,
        key: EXPIRING_KEY,
        value_bytes: 0,
        timeout_micros: 2_000_000,
    })
}

fn change_fault(change: MemberChange, choice: u32) -> Fault {
    Fault::ChangeMembers { change, choice }
}

fn fault_at(at: u64, fault: Fault) -> PlannedFault {
    PlannedFault { at, trigger: None, fault }
}

/// Identifies the stream of random numbers for [`generate_twin_faults`].
pub(crate) const TWIN_RNG_STREAM: u64 = 130;

/// For half of the seeds with one node, grows the ensemble. Then the first node loses its disk, or
/// gets back a copy from before the growth. Of the `other_faults`, only those after the
/// growth are kept, because they would often prevent it.
pub(crate) fn generate_twin_faults(
    rng: &mut Rng,
    swarm: &SwarmConfig,
    other_faults: &[PlannedFault],
) -> Option<Vec<PlannedFault>> {
    let options = &swarm.options;
    if options.wide.is_some() || options.nodes > 1 || rng.chance(500_000) {
        return None;
    }
    let step = options.duration / 10;
    let planned = |steps, fault| PlannedFault { at: steps * step, trigger: None, fault };
    let mut faults: Vec<PlannedFault> =
        other_faults.iter().filter(|it| it.at > 8 * step).cloned().collect();
    // A request may only raise the feature level, or be refused because another change still runs.
    let grow = Fault::ChangeMembers { change: MemberChange::AddVoter, choice: 0 };
    faults.extend((2..7).map(|steps| planned(steps, grow.clone())));
    let downtime = rng.log_uniform(1_000, 100_000);
    faults.push(if rng.chance(500_000) {
        planned(8, Fault::WipeDisk { node: 1, downtime })
    } else {
        planned(1, Fault::OldDisk { node: 1, downtime, after: 7 * step })
    });
    Some(faults)
}
