//! Generates the plan of a seed: random faults and requests at random times.

use crate::faults::twins::{TWIN_STREAM, draw_twin};
use crate::run::member_scenes::{MAJORITY_STREAM, draw_majority_scene};
use crate::run::options::Swarm;
use crate::run::plan::{
    Fault, FloodKind, Forgery, GuestKind, Knows, Lie, Op, OpKind, Plan, Planned, TRANSACTED, Tale,
};
use crate::run::scenes::{
    ABSENCE_STREAM, AGAIN_STREAM, BIRTH_STREAM, COSTLY_STREAM, MEMBERS_STREAM, REPLACE_STREAM,
    RIVALS_STREAM, SUSPEND_STREAM, TRANSFER_STREAM, draw_absence, draw_again, draw_birth,
    draw_changes, draw_costly, draw_replacements, draw_rivals, draw_suspensions, draw_transfers,
};
use crate::world::dice::{Dice, Stream, stream};
use zabkeeper_core::words::Rng;

/// Protocol steps that can trigger a fault, as names of the `Note`s that report them.
const AMBUSHES: [&str; 13] = [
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
    pub fn draw(seed: u64) -> Self {
        Self::from_swarm(seed, &Swarm::draw(seed))
    }

    /// Generates the plan of a seed, with the given options instead of random ones.
    pub fn from_swarm(seed: u64, swarm: &Swarm) -> Self {
        let rng = stream(seed, Stream::Faults);
        let faults = draw_faults(&rng, swarm);
        let ops = draw_ops(&stream(seed, Stream::Workload), swarm);
        let mut plan = Self { seed, mutant: None, options: swarm.options.clone(), faults, ops };
        draw_majority_scene(&mut rng.split(MAJORITY_STREAM), swarm, &mut plan);
        plan.faults.sort_by_key(|planned| planned.at);
        if swarm.options.clients.is_none() && swarm.options.wide.is_none() {
            plan.ops.extend(ask_around_suspensions(&plan.faults, swarm.options.nodes));
        }
        plan.ops.sort_by_key(|op| op.at);
        plan
    }
}

/// Creates requests that reveal whether a node wrongly considers its state recent after a
/// suspension. Before the suspension, one client sends linearizable reads to the node. During the
/// suspension, another client writes through another node. Just before the machine wakes, the first
/// client sends the suspended node a read with a limit on the age of the state. If the answer lacks
/// the other client's write, the state was too old.
fn ask_around_suspensions(faults: &[Planned], nodes: u32) -> Vec<Op> {
    const READER: u32 = 3;
    const WRITER: u32 = 2;
    let mut ops = Vec::new();
    for Planned { at, fault, .. } in faults {
        let Fault::Suspend { node, lasts } = *fault else { continue };
        if node == 0 || nodes < 3 || lasts < 600_000 || *at < 10_000 || ops.len() >= 50 {
            continue;
        }
        let (key, size, patience) = (1, 10, lasts + 2_000_000);
        let op = |at, client, node, kind| Op { at, client, node, kind, key, size, patience };
        // At least one linearizable read must end before the suspension, because it proves to the
        // node that its state is recent. Several are sent, because some may end too late.
        for early in [100_000, 40_000, 10_000] {
            ops.push(op(at.saturating_sub(early), READER, node, OpKind::Get));
        }
        ops.push(op(at + 100_000, WRITER, node % nodes + 1, OpKind::Set));
        ops.push(op(at + lasts - 1_000, READER, node, OpKind::Peek));
    }
    ops
}

/// Identifies the stream of random numbers for faults that protocol steps trigger. Lower values
/// identify the streams for the classes of faults, and higher values those for the scenarios in
/// `scenes.rs`.
const AMBUSH_STREAM: u64 = 100;

/// Generates the planned faults. Each class of faults has its own stream of random numbers.
fn draw_faults(rng: &Rng, swarm: &Swarm) -> Vec<Planned> {
    let nodes = u64::from(swarm.options.nodes);
    let mut faults = Vec::new();
    let from = swarm.options.wide.as_ref().map_or(0, |wide| wide.from);
    type Draw = fn(&mut Rng, u64, u64) -> Fault;
    let classes: [(u64, Draw); 22] = [
        (swarm.crash_gap, draw_crash),
        (swarm.crash_in_step_gap, draw_crash_in_step),
        (swarm.power_cut_gap, |rng, _, _| Fault::PowerCut {
            down: rng.magnitude(1_000, 2_000_000),
        }),
        (swarm.pause_gap, |rng, nodes, _| Fault::Pause {
            node: node(rng, nodes),
            lasts: rng.magnitude(1_000, 10_000_000),
        }),
        (swarm.partition_gap, draw_partition),
        (swarm.break_gap, |rng, nodes, _| Fault::Break {
            a: node(rng, nodes),
            b: rng.between(1, nodes) as u32,
        }),
        (swarm.stall_gap, |rng, nodes, _| Fault::DiskStall {
            node: node(rng, nodes),
            lasts: rng.magnitude(10_000, 20_000_000),
        }),
        (swarm.disk_fail_gap, |rng, nodes, _| Fault::DiskFail { node: node(rng, nodes) }),
        (swarm.wipe_gap, |rng, nodes, _| {
            let (node, down) = (node(rng, nodes), rng.magnitude(1_000, 2_000_000));
            match rng.chance(500_000) {
                true => Fault::Wipe { node, down },
                false => Fault::ForeignDisk { node, down },
            }
        }),
        (swarm.wall_gap, |rng, nodes, _| Fault::WallStep {
            node: node(rng, nodes),
            millis: rng.between(0, 7_200_000) as i64 - 3_600_000,
        }),
        (swarm.echo_gap, draw_echo),
        (swarm.old_disk_gap, |rng, nodes, _| Fault::OldDisk {
            node: node(rng, nodes),
            down: rng.magnitude(1_000, 1_000_000),
            after: rng.magnitude(300_000, 6_000_000),
        }),
        (swarm.stream_cut_gap, |rng, nodes, _| Fault::CutStreams {
            links: some_links(rng, nodes),
            lasts: rng.magnitude(10_000, 10_000_000),
        }),
        (swarm.slow_link_gap, |rng, nodes, _| Fault::SlowLinks {
            links: some_links(rng, nodes),
            rate: rng.magnitude(2_000, 2_000_000),
            lasts: rng.magnitude(100_000, 10_000_000),
        }),
        (swarm.slow_disk_gap, |rng, nodes, _| Fault::SlowDisk {
            node: node(rng, nodes),
            latency: rng.magnitude(1_000, 1_000_000),
            rate: rng.magnitude(2_000, 2_000_000),
            lasts: rng.magnitude(100_000, 10_000_000),
        }),
        (swarm.store_stall_gap, |rng, nodes, _| Fault::StoreStall {
            node: node(rng, nodes),
            lasts: rng.magnitude(10_000, 20_000_000),
        }),
        (swarm.full_disk_gap, |rng, nodes, _| Fault::FullDisk {
            node: node(rng, nodes),
            reserve: rng.magnitude(1_000, 32 << 20),
            lasts: rng.magnitude(100_000, 20_000_000),
        }),
        (swarm.forge_gap, draw_forgery),
        (swarm.stranger_gap, draw_stranger),
        (swarm.flood_gap, |rng, nodes, _| Fault::Flood {
            node: node(rng, nodes),
            kind: *rng.pick(&[
                FloodKind::Writes,
                FloodKind::Reads,
                FloodKind::Local,
                FloodKind::Future,
                FloodKind::Bulk,
                FloodKind::Bulk,
            ]),
            count: rng.magnitude(100, 3_000) as u32,
            patience: rng.magnitude(100_000, 60_000_000),
        }),
        (swarm.suspend_gap, |rng, nodes, _| Fault::Suspend {
            node: node(rng, nodes),
            lasts: rng.magnitude(1_000, 10_000_000),
        }),
        (swarm.guest_gap, |rng, nodes, _| draw_guests(rng, nodes)),
    ];
    for (class, (gap, draw)) in classes.into_iter().enumerate() {
        let mut rng = rng.split(class as u64);
        for at in times(&mut rng, gap, swarm.options.duration) {
            let fault = draw(&mut rng, nodes, gap);
            let at = at + from;
            faults.push(Planned { at, on: None, fault });
        }
    }
    if let Some(faults) = draw_twin(&mut rng.split(TWIN_STREAM), swarm, &faults) {
        return faults;
    }
    if swarm.birth {
        faults.extend(draw_birth(&mut rng.split(BIRTH_STREAM), nodes));
        return faults;
    }
    if swarm.rivals {
        return draw_rivals(&mut rng.split(RIVALS_STREAM), swarm, faults);
    }
    let all = rng;
    let mut rng = rng.split(AMBUSH_STREAM);
    for at in times(&mut rng, swarm.ambush_gap, swarm.options.duration) {
        let on = Some((*rng.pick(&AMBUSHES)).to_string());
        let fault = draw_ambush(&mut rng);
        faults.push(Planned { at, on, fault });
    }
    draw_costly(&mut all.split(COSTLY_STREAM), swarm, &mut faults);
    draw_again(&mut all.split(AGAIN_STREAM), swarm, &mut faults);
    draw_transfers(&mut all.split(TRANSFER_STREAM), swarm, &mut faults);
    draw_changes(&mut all.split(MEMBERS_STREAM), swarm, &mut faults);
    draw_replacements(&mut all.split(REPLACE_STREAM), swarm, &mut faults);
    draw_absence(&mut all.split(ABSENCE_STREAM), swarm, &mut faults);
    draw_suspensions(&mut all.split(SUSPEND_STREAM), swarm, &mut faults);
    faults
}

pub(super) fn times(rng: &mut Rng, gap: u64, duration: u64) -> Vec<u64> {
    let mut at = 0;
    let mut times = Vec::new();
    if gap == 0 {
        return times;
    }
    loop {
        at += rng.between(1, 2 * gap);
        if at >= duration || times.len() >= 300 {
            break;
        }
        times.push(at);
    }
    times
}

/// Chooses a random group of misbehaving clients.
fn draw_guests(rng: &mut Rng, nodes: u64) -> Fault {
    let node = node(rng, nodes);
    let kind = *rng.pick(&[
        GuestKind::Silent,
        GuestKind::Unfinished,
        GuestKind::Deaf,
        GuestKind::Slow,
        GuestKind::Curious,
        GuestKind::Eager,
        GuestKind::Confused,
        GuestKind::Watching,
        GuestKind::Watching,
        GuestKind::WatchingSmall,
        GuestKind::WatchingSmall,
        GuestKind::Deep,
    ]);
    let (count, requests) = (rng.magnitude(1, 60) as u32, rng.magnitude(1, 60) as u32);
    // Create more watches on the key than a node may notify in one turn, so that reporting a change
    // takes several turns.
    let (count, requests) = match kind {
        GuestKind::Watching | GuestKind::WatchingSmall => (count.max(16), requests.max(24)),
        _ => (count, requests),
    };
    Fault::Guests { node, kind, count, requests, apart: rng.chance(500_000) }
}

/// Random node; sometimes 0, which means the leader.
pub(super) fn node(rng: &mut Rng, nodes: u64) -> u32 {
    if rng.chance(300_000) { 0 } else { rng.between(1, nodes) as u32 }
}

fn draw_crash(rng: &mut Rng, nodes: u64, _gap: u64) -> Fault {
    let (node, down) = (node(rng, nodes), rng.magnitude(100, 5_000_000));
    match rng.chance(250_000) {
        true => Fault::Stop { node, drain: rng.magnitude(1_000, 1_000_000), down },
        false => Fault::Crash { node, down },
    }
}

fn draw_crash_in_step(rng: &mut Rng, nodes: u64, _gap: u64) -> Fault {
    Fault::CrashInStep {
        node: node(rng, nodes),
        actions: rng.between(0, 4) as u32,
        down: rng.magnitude(100, 2_000_000),
    }
}

fn draw_forgery(rng: &mut Rng, nodes: u64, _gap: u64) -> Fault {
    let (to, from) = (rng.between(1, nodes) as u32, rng.between(1, nodes) as u32);
    let lie = *rng.pick(&[
        Lie::OwnMore,
        Lie::OwnLess,
        Lie::YoursMore,
        Lie::OthersMore,
        Lie::FarRound,
        Lie::LastRound,
        Lie::Leads,
    ]);
    let knows = match rng.weighted(&[1, 2, 2]) {
        0 => Knows::Nothing,
        1 => Knows::Old,
        _ => Knows::Present { ahead: rng.magnitude(1, 1 << 40) },
    };
    let (count, gap) = (rng.magnitude(1, 200) as u32, rng.magnitude(300, 100_000));
    Fault::Forge { to, from, forgery: Forgery { lie, knows, count, gap } }
}

fn draw_stranger(rng: &mut Rng, nodes: u64, _gap: u64) -> Fault {
    let tale = match rng.weighted(&[1, 3, 1, 1, 1, 2]) {
        0 => Tale::Silence,
        1 => Tale::Promised { ahead: rng.magnitude(1, u64::MAX / 2) },
        2 => Tale::OtherDisk,
        3 => Tale::Acknowledged,
        4 => Tale::OutOfTurn,
        _ => Tale::Cloned,
    };
    Fault::Stranger { node: node(rng, nodes), from: rng.between(1, nodes) as u32, tale }
}

fn draw_echo(rng: &mut Rng, nodes: u64, _gap: u64) -> Fault {
    Fault::Echo {
        node: rng.between(1, nodes) as u32,
        back: rng.between(0, 4) as u32,
        lasts: rng.magnitude(1_000, 2_000_000),
    }
}

pub(super) fn draw_ambush(rng: &mut Rng) -> Fault {
    let lasts = rng.magnitude(1_000, 4_000_000);
    match rng.weighted(&[5, 2, 3, 2, 1, 1]) {
        0 => Fault::CrashInStep { node: 0, actions: rng.between(0, 5) as u32, down: lasts },
        1 => Fault::Crash { node: 0, down: lasts },
        2 => {
            let (inbound, outbound) = *rng.pick(&[(true, true), (true, false), (false, true)]);
            Fault::Isolate { node: 0, inbound, outbound, lasts }
        }
        3 => Fault::DiskStall { node: 0, lasts },
        4 => Fault::Pause { node: 0, lasts },
        _ => Fault::PowerCut { down: lasts },
    }
}

/// Random directed links. In half of the cases, only links to and from one random node.
fn some_links(rng: &mut Rng, nodes: u64) -> Vec<(u32, u32)> {
    let all: Vec<u32> = (1..=nodes as u32).collect();
    let one = rng.chance(500_000).then(|| *rng.pick(&all));
    let pairs = all.iter().flat_map(|a| all.iter().map(move |b| (*a, *b)));
    let mut may = |(a, b): &(u32, u32)| {
        a != b && one.is_none_or(|one| *a == one || *b == one) && rng.chance(600_000)
    };
    pairs.filter(&mut may).collect()
}

fn draw_partition(rng: &mut Rng, nodes: u64, gap: u64) -> Fault {
    // Frequent partitions are short, because long ones would leave the nodes hardly any time
    // without a partition.
    let lasts = rng.magnitude(10_000, 10_000_000.min(gap.saturating_mul(4)));
    let mut side: Vec<u32> = (1..=nodes as u32).collect();
    rng.shuffle(&mut side);
    let split = rng.between(1, nodes.max(2) - 1) as usize;
    let (left, right) = side.split_at(split.min(side.len()));
    let pairs = |from: &[u32], to: &[u32]| -> Vec<(u32, u32)> {
        from.iter().flat_map(|a| to.iter().map(move |b| (*a, *b))).collect()
    };
    let links = match rng.weighted(&[4, 2, 2, 2]) {
        // The nodes are split into two sides that cannot reach each other.
        0 => [pairs(left, right), pairs(right, left)].concat(),
        // Messages between the two sides arrive in one direction only.
        1 => pairs(left, right),
        // The nodes are split into two sides, except for one node that reaches both.
        2 => {
            let left = left.get(1..).unwrap_or_default();
            [pairs(left, right), pairs(right, left)].concat()
        }
        // Each direction of each link is cut at random.
        _ => pairs(&side, &side).into_iter().filter(|_| rng.chance(400_000)).collect(),
    };
    match rng.weighted(&[3, 1]) {
        0 => Fault::Cut { links, lasts },
        _ => {
            let (inbound, outbound) = *rng.pick(&[(true, true), (true, false), (false, true)]);
            Fault::Isolate { node: node(rng, nodes), inbound, outbound, lasts }
        }
    }
}

fn draw_ops(rng: &Rng, swarm: &Swarm) -> Vec<Op> {
    let mut ops = Vec::new();
    let keys = if swarm.options.wide.is_some() { swarm.keys } else { 0 };
    for key in 0..keys {
        // The initial state is written before bandwidth limits apply.
        ops.push(Op {
            at: 800_000 + key * 2_000,
            client: 1 + (key % swarm.clients) as u32,
            node: 1 + (key % u64::from(swarm.options.nodes)) as u32,
            kind: OpKind::Set,
            key: 1 + key as u32,
            size: swarm.value_max as u32,
            patience: 5_000_000,
        });
    }
    for client in 1..=swarm.clients {
        let mut rng = rng.split(client);
        // A client usually keeps using the same node.
        let mut node = rng.between(1, u64::from(swarm.options.nodes)) as u32;
        for at in times(&mut rng, swarm.request_gap, swarm.options.duration) {
            if rng.chance(100_000) {
                node = rng.between(1, u64::from(swarm.options.nodes)) as u32;
            }
            let kinds = [
                OpKind::Set,
                OpKind::Add,
                OpKind::Delete,
                OpKind::Get,
                OpKind::Peek,
                OpKind::List,
                OpKind::PeekList,
            ];
            let kind = kinds[rng.weighted(&swarm.mix)];
            let key = rng.between(1, swarm.keys) as u32;
            // A separate stream of random numbers, so that its use does not affect the seed's other
            // random choices.
            let mut apart = rng.split(at);
            let (kind, key) = match (kind, apart.chance(150_000)) {
                (OpKind::Set | OpKind::Add | OpKind::Delete, true) => (OpKind::Transact, key),
                (kind, _) => (kind, key),
            };
            let reads = matches!(kind, OpKind::Get | OpKind::Peek) && apart.chance(200_000);
            let key = match reads || kind == OpKind::Transact {
                true => TRANSACTED + apart.below(4) as u32,
                false => key,
            };
            let size = match swarm.options.wide {
                Some(_) if rng.chance(900_000) => swarm.value_max as u32,
                _ => rng.between(0, swarm.value_max) as u32,
            };
            // Some requests come in bursts.
            let burst = if rng.chance(50_000) { rng.between(2, 12) } else { 1 };
            for _ in 0..burst {
                ops.push(Op {
                    at,
                    client: client as u32,
                    node,
                    kind,
                    key,
                    size,
                    patience: swarm.patience,
                });
            }
        }
    }
    ops
}
