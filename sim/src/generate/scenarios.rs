//! Fault scenarios: rival leaders, failures while the ensemble forms, replacement of the ensemble
//! with a new one, leadership transfers, membership changes, suspended machines, and costly
//! requests.

use super::faults::{random_node, random_times, random_triggered_fault};
use super::swarm::SwarmConfig;
use crate::plan::fault::{Fault, HostileKind, MemberChange, PlannedFault, REMOVED_TRIGGER};
use zabkeeper_core::types::{Rng, RngExt};

// These values identify streams of random numbers. Each scenario has its own stream, so that a
// change to one scenario does not affect the random choices of the others.
pub(crate) const RIVALS_RNG_STREAM: u64 = 101;
pub(crate) const FORMATION_RNG_STREAM: u64 = 102;
pub(crate) const RECREATE_RNG_STREAM: u64 = 103;
pub(crate) const TRANSFER_RNG_STREAM: u64 = 104;
pub(crate) const MEMBERS_RNG_STREAM: u64 = 105;
pub(crate) const REPLACE_RNG_STREAM: u64 = 106;
pub(crate) const SUSPEND_RNG_STREAM: u64 = 107;
pub(crate) const ABSENCE_RNG_STREAM: u64 = 108;
pub(crate) const COSTLY_REQUESTS_RNG_STREAM: u64 = 120;

/// For some seeds, replaces all voters except one, and adds one of these difficulties:
///
/// - The remaining voter crashes when the new membership is committed, possibly before it learns of
///   the commit.
/// - The operator cancels each change as soon as the leader has proposed it.
/// - The quiet period begins soon after the last request to replace voters, so some of the new
///   voters may never start.
pub(crate) fn maybe_replace_voters(
    rng: &mut Rng,
    swarm: &SwarmConfig,
    faults: &mut Vec<PlannedFault>,
) {
    let recreates_ensemble =
        faults.iter().any(|planned| matches!(planned.fault, Fault::RecreateEnsemble { .. }));
    let nodes = swarm.options.nodes;
    let duration = swarm.options.duration;
    if swarm.options.wide.is_some() || recreates_ensemble || nodes < 2 || !rng.chance(150_000) {
        return;
    }
    let survivor = rng.below(u64::from(nodes)) as u32;
    let replace = |at| {
        let fault = Fault::ChangeMembers { change: MemberChange::ReplaceOthers, choice: survivor };
        PlannedFault { at, trigger: None, fault }
    };
    // The first request only raises the feature level, because membership changes require a higher
    // level. The later requests replace the voters.
    let start = 1_500_000;
    match rng.weighted_index(&[2, 2, 1]) {
        0 => {
            faults.extend([start, start + 500_000, start + 1_500_000].map(replace));
            for _ in 0..8 {
                let trigger = Some("MembershipCommitted".to_string());
                let fault = Fault::Crash {
                    node: survivor + 1,
                    downtime: rng.log_uniform(100_000, 2_000_000),
                };
                faults.push(PlannedFault { at: start, trigger, fault });
            }
        }
        1 => {
            faults.extend([start, start + 500_000, start + 1_500_000].map(replace));
            for _ in 0..8 {
                let trigger = Some("MembershipProposed".to_string());
                let fault = Fault::ChangeMembers { change: MemberChange::Cancel, choice: 0 };
                faults.push(PlannedFault { at: start + 100_000, trigger, fault });
            }
        }
        _ => {
            let last_request_at = duration.saturating_sub(rng.log_uniform(1_000, 500_000));
            faults.extend([duration / 2, last_request_at].map(replace));
        }
    }
}

/// For some seeds, one voter is down while all others are replaced. When it returns, it knows none
/// of the other voters. All other faults are removed, so that the change completes.
pub(crate) fn maybe_use_absent_voter(
    rng: &mut Rng,
    swarm: &SwarmConfig,
    faults: &mut Vec<PlannedFault>,
) {
    let nodes = swarm.options.nodes;
    let duration = swarm.options.duration;
    if swarm.options.wide.is_some() || nodes < 3 || !rng.chance(80_000) {
        return;
    }
    let survivor = rng.below(u64::from(nodes)) as u32;
    let replace = Fault::ChangeMembers { change: MemberChange::ReplaceOthers, choice: survivor };
    let crash = Fault::Crash { node: survivor + 1, downtime: duration };
    // Many runs are short, so the change begins soon after the first election.
    let at = (duration / 2).min(500_000);
    *faults = vec![
        PlannedFault { at, trigger: None, fault: replace },
        PlannedFault { at: at + rng.log_uniform(100, 10_000), trigger: None, fault: crash },
    ];
}

/// For some seeds, replaces all faults in the plan with suspensions of at least 0.6 seconds.
/// The other faults are removed so that the ensemble serves clients before each suspension.
pub(crate) fn maybe_use_suspensions(
    rng: &mut Rng,
    swarm: &SwarmConfig,
    faults: &mut Vec<PlannedFault>,
) {
    if swarm.options.wide.is_some() || !rng.chance(50_000) {
        return;
    }
    faults.clear();
    for at in random_times(rng, 2_000_000, swarm.options.duration) {
        let node = rng.between(1, u64::from(swarm.options.nodes)) as u32;
        let fault = Fault::Suspend { node, duration: rng.log_uniform(600_000, 3_000_000) };
        faults.push(PlannedFault { at, trigger: None, fault });
    }
}

/// For some seeds, adds membership changes to the plan, but not if the plan replaces the ensemble
/// with a new one.
pub(crate) fn maybe_add_member_changes(
    rng: &mut Rng,
    swarm: &SwarmConfig,
    faults: &mut Vec<PlannedFault>,
) {
    let recreates_ensemble =
        faults.iter().any(|planned| matches!(planned.fault, Fault::RecreateEnsemble { .. }));
    if swarm.options.wide.is_some() || recreates_ensemble || !rng.chance(250_000) {
        return;
    }
    let interval = rng.log_uniform(200_000, 10_000_000);
    for at in random_times(rng, interval, swarm.options.duration) {
        let change = *rng.pick(&[
            MemberChange::AddVoter,
            MemberChange::AddVoter,
            MemberChange::AddLearner,
            MemberChange::Remove,
            MemberChange::Remove,
            MemberChange::Replace,
            MemberChange::Replace,
            MemberChange::ReplaceAll,
            MemberChange::Promote,
            MemberChange::Demote,
            MemberChange::Cancel,
            MemberChange::Move,
        ]);
        let fault = Fault::ChangeMembers { change, choice: rng.below(1 << 20) as u32 };
        faults.push(PlannedFault { at, trigger: None, fault });
        if rng.chance(200_000) {
            let trigger = Some("MembershipCommitted".to_string());
            faults.push(PlannedFault { at, trigger, fault: random_triggered_fault(rng) });
        }
        if rng.chance(300_000) {
            let trigger = Some(REMOVED_TRIGGER.to_string());
            let downtime = rng.log_uniform(1_000, 1_000_000);
            faults.push(PlannedFault { at, trigger, fault: Fault::PowerCut { downtime } });
        }
        if rng.chance(200_000) {
            // Disks stall when a membership change is committed. This prolongs the time during
            // which removed members are still needed.
            for _ in 0..3 {
                let trigger = Some("MembershipCommitted".to_string());
                let duration = rng.log_uniform(10_000, 1_000_000);
                faults.push(PlannedFault {
                    at,
                    trigger,
                    fault: Fault::DiskStall { node: 0, duration },
                });
            }
        }
    }
}

/// For most seeds, adds faults that ask the leader to transfer its leadership.
pub(crate) fn maybe_add_transfers(
    rng: &mut Rng,
    swarm: &SwarmConfig,
    faults: &mut Vec<PlannedFault>,
) {
    if swarm.options.wide.is_some() || rng.chance(300_000) {
        return;
    }
    let nodes = u64::from(swarm.options.nodes);
    let interval = rng.log_uniform(200_000, 20_000_000);
    for at in random_times(rng, interval, swarm.options.duration) {
        let to = if rng.chance(700_000) { 0 } else { rng.between(1, nodes) as u32 };
        faults.push(PlannedFault {
            at,
            trigger: None,
            fault: Fault::TransferLeadership { node: 0, to },
        });
        if rng.chance(200_000) {
            let trigger = Some("LeadershipTransferred".to_string());
            faults.push(PlannedFault { at, trigger, fault: random_triggered_fault(rng) });
        }
    }
}

/// For some seeds with production clients, adds a fault that replaces all disks at the same time.
/// Also removes some other faults from the plan: flush failures, lost or replaced disks of single
/// machines, forged or replayed messages, floods of requests, and misbehaving clients.
pub(crate) fn maybe_recreate_ensemble(
    rng: &mut Rng,
    swarm: &SwarmConfig,
    faults: &mut Vec<PlannedFault>,
) {
    let has_clients = swarm.options.clients.is_some() && swarm.options.wide.is_none();
    if !has_clients || !rng.chance(150_000) {
        return;
    }
    faults.retain(|planned| {
        !matches!(
            planned.fault,
            Fault::WipeDisk { .. }
                | Fault::ForeignDisk { .. }
                | Fault::OldDisk { .. }
                | Fault::ForgeVotes { .. }
                | Fault::FakePeer { .. }
                | Fault::ReplayVotes { .. }
                | Fault::Flood { .. }
                | Fault::HostileClients { .. }
                | Fault::DiskFail { .. }
        )
    });
    let duration = swarm.options.duration;
    let at = rng.between(duration / 4, duration / 4 * 3);
    let fault = Fault::RecreateEnsemble { downtime: rng.log_uniform(1_000, 1_000_000) };
    faults.push(PlannedFault { at, trigger: None, fault });
}

/// For some seeds with misbehaving clients, adds clients whose requests cause much more work than
/// their size suggests.
pub(crate) fn maybe_add_costly_clients(
    rng: &mut Rng,
    swarm: &SwarmConfig,
    faults: &mut Vec<PlannedFault>,
) {
    if swarm.hostile_client_interval_micros == 0 || !rng.chance(400_000) {
        return;
    }
    let nodes = u64::from(swarm.options.nodes);
    let duration = swarm.options.duration;
    // A few clients are enough to write a deep key. It takes more to fill a loop iteration with
    // transactions.
    let groups = [
        (HostileKind::Transacting, 16),
        (HostileKind::WritingDeep, 2),
        (HostileKind::Uploading, 16),
        (HostileKind::Deleting, 8),
    ];
    // Each group comes several times, because it often finds its node down or without a leader.
    for (kind, max_count) in groups.repeat(4) {
        let at = rng.between(duration / 8, duration);
        let node = random_node(rng, nodes);
        let count = rng.between(1, max_count) as u32;
        let requests = rng.between(1, 8) as u32;
        let fault = Fault::HostileClients {
            node,
            kind,
            count,
            requests,
            distinct_addresses: rng.chance(500_000),
        };
        faults.push(PlannedFault { at, trigger: None, fault });
    }
}

/// Cuts the power at about the time when the first leader is established, or when its followers
/// learn that the first membership is committed.
pub(crate) fn formation_crash_faults(rng: &mut Rng, nodes: u64) -> Vec<PlannedFault> {
    let count = rng.between(1, 3);
    let random_fault = |_| {
        let trigger =
            *rng.pick(&["Established", "Established", "MembershipCommitted", "FollowerReady"]);
        let downtime = rng.log_uniform(1_000, 300_000);
        let fault = match rng.weighted_index(&[3, 2, 2]) {
            0 => Fault::CrashInStep { node: 0, actions: rng.between(0, 6) as u32, downtime },
            1 => Fault::PowerCut { downtime },
            _ => Fault::Crash { node: rng.between(1, nodes) as u32, downtime },
        };
        PlannedFault { at: 0, trigger: Some(trigger.to_string()), fault }
    };
    (0..count).map(random_fault).collect()
}

/// Partitions the nodes into two halves that are connected only through one node. Once the ensemble
/// has formed, the connections of that node break again and again.
pub(crate) fn rival_candidate_faults(
    rng: &mut Rng,
    swarm: &SwarmConfig,
    mut faults: Vec<PlannedFault>,
) -> Vec<PlannedFault> {
    faults.retain(|planned| !matches!(planned.fault, Fault::BreakConnections { .. }));
    let mut nodes: Vec<u32> = (1..=swarm.options.nodes).collect();
    rng.shuffle(&mut nodes);
    let [bridge, halves @ ..] = nodes.as_slice() else { return faults };
    let (left, right) = halves.split_at(halves.len() / 2);
    let pairs = left.iter().flat_map(|a| right.iter().flat_map(move |b| [(*a, *b), (*b, *a)]));
    let start = rng.between(800_000, 1_600_000);
    faults.push(PlannedFault {
        at: start,
        trigger: None,
        fault: Fault::CutLinks { links: pairs.collect(), duration: swarm.options.duration },
    });
    for at in random_times(rng, swarm.break_interval_micros, swarm.options.duration) {
        let fault = Fault::BreakConnections { a: *bridge, b: *rng.pick(halves) };
        faults.push(PlannedFault { at: at + start, trigger: None, fault });
    }
    // The node that links the two halves also loses connections when a candidate is elected, or
    // when an epoch is proposed or accepted.
    for at in random_times(rng, swarm.break_interval_micros * 4, swarm.options.duration) {
        let trigger = Some((*rng.pick(&["EpochProposed", "EpochAccepted", "Elected"])).to_string());
        let b = if rng.chance(500_000) { 0 } else { *rng.pick(halves) };
        faults.push(PlannedFault {
            at: at + start,
            trigger,
            fault: Fault::BreakConnections { a: *bridge, b },
        });
    }
    faults
}
