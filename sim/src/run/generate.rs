//! Generates the plan of a seed: random faults and requests at random times.

use crate::faults::twins::{TWIN_STREAM, generate_twin_faults};
use crate::run::member_scenarios::{MAJORITY_STREAM, maybe_use_majority_scenario};
use crate::run::options::SwarmConfig;
use crate::run::plan::{
    FIRST_TXN_KEY, FakeHandshake, Fault, FloodKind, ForgedClaim, ForgedStamp, HostileKind, OpKind,
    Plan, PlannedFault, PlannedOp, VoteForgery,
};
use crate::run::scenarios::{
    ABSENCE_STREAM, COSTLY_REQUESTS_STREAM, FORMATION_STREAM, MEMBERS_STREAM, RECREATE_STREAM,
    REPLACE_STREAM, RIVALS_STREAM, SUSPEND_STREAM, TRANSFER_STREAM, formation_crash_faults,
    maybe_add_costly_clients, maybe_add_member_changes, maybe_add_transfers,
    maybe_recreate_ensemble, maybe_replace_voters, maybe_use_absent_voter, maybe_use_suspensions,
    rival_candidate_faults,
};
use crate::world::rng::{RngExt, RngStream, stream_rng};
use zabkeeper_core::types::Rng;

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

/// Creates requests that reveal whether a node wrongly considers its state recent after a
/// suspension. Before the suspension, one client sends linearizable reads to the node. During the
/// suspension, another client writes through another node. Just before the machine wakes, the first
/// client sends the suspended node a read with a limit on the age of the state. If the answer lacks
/// the other client's write, the state was too old.
fn ops_around_suspensions(faults: &[PlannedFault], nodes: u32) -> Vec<PlannedOp> {
    const READER_CLIENT: u32 = 3;
    const WRITER_CLIENT: u32 = 2;
    let mut ops = Vec::new();
    for PlannedFault { at, fault, .. } in faults {
        let Fault::Suspend { node, duration } = *fault else { continue };
        if node == 0 || nodes < 3 || duration < 600_000 || *at < 10_000 || ops.len() >= 50 {
            continue;
        }
        let (key, size, timeout) = (1, 10, duration + 2_000_000);
        let op = |at, client, node, kind| PlannedOp { at, client, node, kind, key, size, timeout };
        // At least one linearizable read must end before the suspension, because it proves to the
        // node that its state is recent. Several are sent, because some may end too late.
        for lead_time in [100_000, 40_000, 10_000] {
            ops.push(op(at.saturating_sub(lead_time), READER_CLIENT, node, OpKind::Get));
        }
        ops.push(op(at + 100_000, WRITER_CLIENT, node % nodes + 1, OpKind::Set));
        ops.push(op(at + duration - 1_000, READER_CLIENT, node, OpKind::LocalGet));
    }
    ops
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

pub(super) fn random_times(rng: &mut Rng, gap: u64, duration: u64) -> Vec<u64> {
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
fn random_hostile_clients(rng: &mut Rng, nodes: u64) -> Fault {
    let node = random_node(rng, nodes);
    let kind = *rng.pick(&[
        HostileKind::Silent,
        HostileKind::Unfinished,
        HostileKind::NeverReading,
        HostileKind::SlowReading,
        HostileKind::StatusPolling,
        HostileKind::Pipelining,
        HostileKind::InvalidRequests,
        HostileKind::WatchingLarge,
        HostileKind::WatchingLarge,
        HostileKind::WatchingSmall,
        HostileKind::WatchingSmall,
        HostileKind::DeepPaths,
    ]);
    let (count, requests) = (rng.log_uniform(1, 60) as u32, rng.log_uniform(1, 60) as u32);
    // Create more watches on the key than a node may notify in one turn, so that reporting a change
    // takes several turns.
    let (count, requests) = match kind {
        HostileKind::WatchingLarge | HostileKind::WatchingSmall => {
            (count.max(16), requests.max(24))
        }
        _ => (count, requests),
    };
    Fault::HostileClients { node, kind, count, requests, distinct_addresses: rng.chance(500_000) }
}

/// Random node; sometimes 0, which means the leader.
pub(super) fn random_node(rng: &mut Rng, nodes: u64) -> u32 {
    if rng.chance(300_000) { 0 } else { rng.between(1, nodes) as u32 }
}

fn random_crash(rng: &mut Rng, nodes: u64, _gap: u64) -> Fault {
    let (node, downtime) = (random_node(rng, nodes), rng.log_uniform(100, 5_000_000));
    match rng.chance(250_000) {
        true => Fault::GracefulStop { node, drain: rng.log_uniform(1_000, 1_000_000), downtime },
        false => Fault::Crash { node, downtime },
    }
}

fn random_crash_in_step(rng: &mut Rng, nodes: u64, _gap: u64) -> Fault {
    Fault::CrashInStep {
        node: random_node(rng, nodes),
        actions: rng.between(0, 4) as u32,
        downtime: rng.log_uniform(100, 2_000_000),
    }
}

fn random_forgery(rng: &mut Rng, nodes: u64, _gap: u64) -> Fault {
    let (to, from) = (rng.between(1, nodes) as u32, rng.between(1, nodes) as u32);
    let claim = *rng.pick(&[
        ForgedClaim::SenderInflated,
        ForgedClaim::SenderEmpty,
        ForgedClaim::ReceiverInflated,
        ForgedClaim::ThirdNodeInflated,
        ForgedClaim::FarRound,
        ForgedClaim::LastRound,
        ForgedClaim::FalseLeader,
    ]);
    let stamp = match rng.weighted_index(&[1, 2, 2]) {
        0 => ForgedStamp::Guessed,
        1 => ForgedStamp::Reused,
        _ => ForgedStamp::Advanced { ahead: rng.log_uniform(1, 1 << 40) },
    };
    let (count, gap) = (rng.log_uniform(1, 200) as u32, rng.log_uniform(300, 100_000));
    Fault::ForgeVotes { to, from, forgery: VoteForgery { claim, stamp, count, gap } }
}

fn random_fake_peer(rng: &mut Rng, nodes: u64, _gap: u64) -> Fault {
    let handshake = match rng.weighted_index(&[1, 3, 1, 1, 1, 2]) {
        0 => FakeHandshake::Silence,
        1 => FakeHandshake::FuturePromise { ahead: rng.log_uniform(1, u64::MAX / 2) },
        2 => FakeHandshake::OtherDisk,
        3 => FakeHandshake::FalseAck,
        4 => FakeHandshake::AckWithoutInfo,
        _ => FakeHandshake::ClonedDisk,
    };
    Fault::FakePeer { node: random_node(rng, nodes), from: rng.between(1, nodes) as u32, handshake }
}

fn random_vote_replay(rng: &mut Rng, nodes: u64, _gap: u64) -> Fault {
    Fault::ReplayVotes {
        node: rng.between(1, nodes) as u32,
        epochs_back: rng.between(0, 4) as u32,
        duration: rng.log_uniform(1_000, 2_000_000),
    }
}

pub(super) fn random_triggered_fault(rng: &mut Rng) -> Fault {
    let duration = rng.log_uniform(1_000, 4_000_000);
    match rng.weighted_index(&[5, 2, 3, 2, 1, 1]) {
        0 => Fault::CrashInStep { node: 0, actions: rng.between(0, 5) as u32, downtime: duration },
        1 => Fault::Crash { node: 0, downtime: duration },
        2 => {
            let (inbound, outbound) = *rng.pick(&[(true, true), (true, false), (false, true)]);
            Fault::Isolate { node: 0, inbound, outbound, duration }
        }
        3 => Fault::DiskStall { node: 0, duration },
        4 => Fault::Pause { node: 0, duration },
        _ => Fault::PowerCut { downtime: duration },
    }
}

/// Random directed links. In half of the cases, only links to and from one random node.
fn random_links(rng: &mut Rng, nodes: u64) -> Vec<(u32, u32)> {
    let root_rng: Vec<u32> = (1..=nodes as u32).collect();
    let focus = rng.chance(500_000).then(|| *rng.pick(&root_rng));
    let pairs = root_rng.iter().flat_map(|a| root_rng.iter().map(move |b| (*a, *b)));
    let mut is_chosen = |(a, b): &(u32, u32)| {
        a != b && focus.is_none_or(|focus| *a == focus || *b == focus) && rng.chance(600_000)
    };
    pairs.filter(&mut is_chosen).collect()
}

fn random_partition(rng: &mut Rng, nodes: u64, gap: u64) -> Fault {
    // Frequent partitions are short, because long ones would leave the nodes hardly any time
    // without a partition.
    let duration = rng.log_uniform(10_000, 10_000_000.min(gap.saturating_mul(4)));
    let mut shuffled: Vec<u32> = (1..=nodes as u32).collect();
    rng.shuffle(&mut shuffled);
    let split = rng.between(1, nodes.max(2) - 1) as usize;
    let (left, right) = shuffled.split_at(split.min(shuffled.len()));
    let pairs = |from: &[u32], to: &[u32]| -> Vec<(u32, u32)> {
        from.iter().flat_map(|a| to.iter().map(move |b| (*a, *b))).collect()
    };
    let links = match rng.weighted_index(&[4, 2, 2, 2]) {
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
        _ => pairs(&shuffled, &shuffled).into_iter().filter(|_| rng.chance(400_000)).collect(),
    };
    match rng.weighted_index(&[3, 1]) {
        0 => Fault::CutLinks { links, duration },
        _ => {
            let (inbound, outbound) = *rng.pick(&[(true, true), (true, false), (false, true)]);
            Fault::Isolate { node: random_node(rng, nodes), inbound, outbound, duration }
        }
    }
}

fn generate_ops(rng: &Rng, swarm: &SwarmConfig) -> Vec<PlannedOp> {
    let mut ops = Vec::new();
    let keys = if swarm.options.wide.is_some() { swarm.keys } else { 0 };
    for key in 0..keys {
        // The initial state is written before bandwidth limits apply.
        ops.push(PlannedOp {
            at: 800_000 + key * 2_000,
            client: 1 + (key % swarm.clients) as u32,
            node: 1 + (key % u64::from(swarm.options.nodes)) as u32,
            kind: OpKind::Set,
            key: 1 + key as u32,
            size: swarm.max_value_bytes as u32,
            timeout: 5_000_000,
        });
    }
    for client in 1..=swarm.clients {
        let mut rng = rng.split(client);
        // A client usually keeps using the same node.
        let mut node = rng.between(1, u64::from(swarm.options.nodes)) as u32;
        for at in random_times(&mut rng, swarm.request_gap, swarm.options.duration) {
            if rng.chance(100_000) {
                node = rng.between(1, u64::from(swarm.options.nodes)) as u32;
            }
            let kinds = [
                OpKind::Set,
                OpKind::Add,
                OpKind::Delete,
                OpKind::Get,
                OpKind::LocalGet,
                OpKind::List,
                OpKind::LocalList,
            ];
            let kind = kinds[rng.weighted_index(&swarm.op_weights)];
            let key = rng.between(1, swarm.keys) as u32;
            // A separate stream of random numbers, so that its use does not affect the seed's other
            // random choices.
            let mut side_rng = rng.split(at);
            let (kind, key) = match (kind, side_rng.chance(150_000)) {
                (OpKind::Set | OpKind::Add | OpKind::Delete, true) => (OpKind::Transact, key),
                (kind, _) => (kind, key),
            };
            let reads = matches!(kind, OpKind::Get | OpKind::LocalGet) && side_rng.chance(200_000);
            let key = match reads || kind == OpKind::Transact {
                true => FIRST_TXN_KEY + side_rng.below(4) as u32,
                false => key,
            };
            let size = match swarm.options.wide {
                Some(_) if rng.chance(900_000) => swarm.max_value_bytes as u32,
                _ => rng.between(0, swarm.max_value_bytes) as u32,
            };
            // Some requests come in bursts.
            let burst = if rng.chance(50_000) { rng.between(2, 12) } else { 1 };
            for _ in 0..burst {
                ops.push(PlannedOp {
                    at,
                    client: client as u32,
                    node,
                    kind,
                    key,
                    size,
                    timeout: swarm.request_timeout,
                });
            }
        }
    }
    ops
}
