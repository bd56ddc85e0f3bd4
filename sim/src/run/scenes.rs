//! Fault scenarios: rival leaders, failures while the ensemble forms, replacement of the ensemble
//! with a new one, leadership transfers, membership changes, suspended machines, and costly
//! requests.

use crate::run::draw::{draw_ambush, node, times};
use crate::run::options::Swarm;
use crate::run::plan::{DISMISSED, Fault, GuestKind, MemberChange, Planned};
use crate::world::dice::Dice;
use zabkeeper_core::words::Rng;

// These values identify streams of random numbers. Each scenario has its own stream, so that a
// change to one scenario does not affect the random choices of the others.
pub(super) const RIVALS_STREAM: u64 = 101;
pub(super) const BIRTH_STREAM: u64 = 102;
pub(super) const AGAIN_STREAM: u64 = 103;
pub(super) const TRANSFER_STREAM: u64 = 104;
pub(super) const MEMBERS_STREAM: u64 = 105;
pub(super) const REPLACE_STREAM: u64 = 106;
pub(super) const SUSPEND_STREAM: u64 = 107;
pub(super) const ABSENCE_STREAM: u64 = 108;
pub(super) const COSTLY_STREAM: u64 = 120;

/// For some seeds, replaces all voters except one, and adds one of these difficulties:
///
/// - The remaining voter crashes when the new membership is committed, possibly before it learns of
///   the commit.
/// - The operator cancels each change as soon as the leader has proposed it.
/// - The quiet period begins soon after the last request to replace voters, so some of the new
///   voters may never start.
pub(super) fn draw_replacements(rng: &mut Rng, swarm: &Swarm, faults: &mut Vec<Planned>) {
    let again = faults.iter().any(|planned| matches!(planned.fault, Fault::SetUpAgain { .. }));
    let (nodes, duration) = (swarm.options.nodes, swarm.options.duration);
    if swarm.options.wide.is_some() || again || nodes < 2 || !rng.chance(150_000) {
        return;
    }
    let kept = rng.below(u64::from(nodes)) as u32;
    let replace = |at| {
        let fault = Fault::ChangeMembers { change: MemberChange::ReplaceOthers, choice: kept };
        Planned { at, on: None, fault }
    };
    // The first request only raises the feature level, because membership changes require a higher
    // level. The later requests replace the voters.
    let start = 1_500_000;
    match rng.weighted(&[2, 2, 1]) {
        0 => {
            faults.extend([start, start + 500_000, start + 1_500_000].map(replace));
            for _ in 0..8 {
                let on = Some("MembershipCommitted".to_string());
                let fault =
                    Fault::Crash { node: kept + 1, down: rng.magnitude(100_000, 2_000_000) };
                faults.push(Planned { at: start, on, fault });
            }
        }
        1 => {
            faults.extend([start, start + 500_000, start + 1_500_000].map(replace));
            for _ in 0..8 {
                let on = Some("MembershipProposed".to_string());
                let fault = Fault::ChangeMembers { change: MemberChange::Cancel, choice: 0 };
                faults.push(Planned { at: start + 100_000, on, fault });
            }
        }
        _ => {
            let late = duration.saturating_sub(rng.magnitude(1_000, 500_000));
            faults.extend([duration / 2, late].map(replace));
        }
    }
}

/// For some seeds, one voter is down while all others are replaced. When it returns, it knows none
/// of the other voters. All other faults are removed, so that the change completes.
pub(super) fn draw_absence(rng: &mut Rng, swarm: &Swarm, faults: &mut Vec<Planned>) {
    let (nodes, duration) = (swarm.options.nodes, swarm.options.duration);
    if swarm.options.wide.is_some() || nodes < 3 || !rng.chance(80_000) {
        return;
    }
    let kept = rng.below(u64::from(nodes)) as u32;
    let replace = Fault::ChangeMembers { change: MemberChange::ReplaceOthers, choice: kept };
    let crash = Fault::Crash { node: kept + 1, down: duration };
    // Many runs are short, so the change begins soon after the first election.
    let at = (duration / 2).min(500_000);
    *faults = vec![
        Planned { at, on: None, fault: replace },
        Planned { at: at + rng.magnitude(100, 10_000), on: None, fault: crash },
    ];
}

/// For some seeds, replaces all faults in the plan with suspensions of at least 0.6 seconds.
/// The other faults are removed so that the ensemble serves clients before each suspension.
pub(super) fn draw_suspensions(rng: &mut Rng, swarm: &Swarm, faults: &mut Vec<Planned>) {
    if swarm.options.wide.is_some() || !rng.chance(50_000) {
        return;
    }
    faults.clear();
    for at in times(rng, 2_000_000, swarm.options.duration) {
        let node = rng.between(1, u64::from(swarm.options.nodes)) as u32;
        let fault = Fault::Suspend { node, lasts: rng.magnitude(600_000, 3_000_000) };
        faults.push(Planned { at, on: None, fault });
    }
}

/// For some seeds, adds membership changes to the plan, but not if the plan replaces the ensemble
/// with a new one.
pub(super) fn draw_changes(rng: &mut Rng, swarm: &Swarm, faults: &mut Vec<Planned>) {
    let again = faults.iter().any(|planned| matches!(planned.fault, Fault::SetUpAgain { .. }));
    if swarm.options.wide.is_some() || again || !rng.chance(250_000) {
        return;
    }
    let gap = rng.magnitude(200_000, 10_000_000);
    for at in times(rng, gap, swarm.options.duration) {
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
        faults.push(Planned { at, on: None, fault });
        if rng.chance(200_000) {
            let on = Some("MembershipCommitted".to_string());
            faults.push(Planned { at, on, fault: draw_ambush(rng) });
        }
        if rng.chance(300_000) {
            let (on, down) = (Some(DISMISSED.to_string()), rng.magnitude(1_000, 1_000_000));
            faults.push(Planned { at, on, fault: Fault::PowerCut { down } });
        }
        if rng.chance(200_000) {
            // Disks stall when a membership change is committed. This prolongs the time during
            // which removed members are still needed.
            for _ in 0..3 {
                let on = Some("MembershipCommitted".to_string());
                let lasts = rng.magnitude(10_000, 1_000_000);
                faults.push(Planned { at, on, fault: Fault::DiskStall { node: 0, lasts } });
            }
        }
    }
}

/// For most seeds, adds faults that ask the leader to transfer its leadership.
pub(super) fn draw_transfers(rng: &mut Rng, swarm: &Swarm, faults: &mut Vec<Planned>) {
    if swarm.options.wide.is_some() || rng.chance(300_000) {
        return;
    }
    let nodes = u64::from(swarm.options.nodes);
    let gap = rng.magnitude(200_000, 20_000_000);
    for at in times(rng, gap, swarm.options.duration) {
        let to = if rng.chance(700_000) { 0 } else { rng.between(1, nodes) as u32 };
        faults.push(Planned { at, on: None, fault: Fault::Transfer { node: 0, to } });
        if rng.chance(200_000) {
            let on = Some("LeadershipTransferred".to_string());
            faults.push(Planned { at, on, fault: draw_ambush(rng) });
        }
    }
}

/// For some seeds with production clients, adds a fault that replaces all disks at the same time.
/// Also removes some other faults from the plan: flush failures, lost or replaced disks of single
/// machines, forged or replayed messages, floods of requests, and misbehaving clients.
pub(super) fn draw_again(rng: &mut Rng, swarm: &Swarm, faults: &mut Vec<Planned>) {
    let clients = swarm.options.clients.is_some() && swarm.options.wide.is_none();
    if !clients || !rng.chance(150_000) {
        return;
    }
    faults.retain(|planned| {
        !matches!(
            planned.fault,
            Fault::Wipe { .. }
                | Fault::ForeignDisk { .. }
                | Fault::OldDisk { .. }
                | Fault::Forge { .. }
                | Fault::Stranger { .. }
                | Fault::Echo { .. }
                | Fault::Flood { .. }
                | Fault::Guests { .. }
                | Fault::DiskFail { .. }
        )
    });
    let duration = swarm.options.duration;
    let at = rng.between(duration / 4, duration / 4 * 3);
    let fault = Fault::SetUpAgain { down: rng.magnitude(1_000, 1_000_000) };
    faults.push(Planned { at, on: None, fault });
}

/// For some seeds with misbehaving clients, adds clients whose requests cause much more work than
/// their size suggests.
pub(super) fn draw_costly(rng: &mut Rng, swarm: &Swarm, faults: &mut Vec<Planned>) {
    if swarm.guest_gap == 0 || !rng.chance(400_000) {
        return;
    }
    let (nodes, duration) = (u64::from(swarm.options.nodes), swarm.options.duration);
    // A few clients are enough to write a deep key. It takes more to fill a turn with transactions.
    let groups = [
        (GuestKind::Transacting, 16),
        (GuestKind::WritingDeep, 2),
        (GuestKind::Uploading, 16),
        (GuestKind::Deleting, 8),
    ];
    // Each group comes several times, because it often finds its node down or without a leader.
    for (kind, most) in groups.repeat(4) {
        let (at, node) = (rng.between(duration / 8, duration), node(rng, nodes));
        let (count, requests) = (rng.between(1, most) as u32, rng.between(1, 8) as u32);
        let fault = Fault::Guests { node, kind, count, requests, apart: rng.chance(500_000) };
        faults.push(Planned { at, on: None, fault });
    }
}

/// Cuts the power at about the time when the first leader is established, or when its followers
/// learn that the first membership is committed.
pub(super) fn draw_birth(rng: &mut Rng, nodes: u64) -> Vec<Planned> {
    let strikes = rng.between(1, 3);
    let strike = |_| {
        let on = *rng.pick(&["Established", "Established", "MembershipCommitted", "FollowerReady"]);
        let down = rng.magnitude(1_000, 300_000);
        let fault = match rng.weighted(&[3, 2, 2]) {
            0 => Fault::CrashInStep { node: 0, actions: rng.between(0, 6) as u32, down },
            1 => Fault::PowerCut { down },
            _ => Fault::Crash { node: rng.between(1, nodes) as u32, down },
        };
        Planned { at: 0, on: Some(on.to_string()), fault }
    };
    (0..strikes).map(strike).collect()
}

/// Partitions the nodes into two halves that are connected only through one node. Once the ensemble
/// has formed, the connections of that node break again and again.
pub(super) fn draw_rivals(rng: &mut Rng, swarm: &Swarm, mut faults: Vec<Planned>) -> Vec<Planned> {
    faults.retain(|planned| !matches!(planned.fault, Fault::Break { .. }));
    let mut nodes: Vec<u32> = (1..=swarm.options.nodes).collect();
    rng.shuffle(&mut nodes);
    let [bridge, halves @ ..] = nodes.as_slice() else { return faults };
    let (left, right) = halves.split_at(halves.len() / 2);
    let pairs = left.iter().flat_map(|a| right.iter().flat_map(move |b| [(*a, *b), (*b, *a)]));
    let start = rng.between(800_000, 1_600_000);
    faults.push(Planned {
        at: start,
        on: None,
        fault: Fault::Cut { links: pairs.collect(), lasts: swarm.options.duration },
    });
    for at in times(rng, swarm.break_gap, swarm.options.duration) {
        let fault = Fault::Break { a: *bridge, b: *rng.pick(halves) };
        faults.push(Planned { at: at + start, on: None, fault });
    }
    // The node that links the two halves also loses connections when a candidate is elected, or
    // when an epoch is proposed or accepted.
    for at in times(rng, swarm.break_gap * 4, swarm.options.duration) {
        let on = Some((*rng.pick(&["EpochProposed", "EpochAccepted", "Elected"])).to_string());
        let b = if rng.chance(500_000) { 0 } else { *rng.pick(halves) };
        faults.push(Planned { at: at + start, on, fault: Fault::Break { a: *bridge, b } });
    }
    faults
}
