//! Random faults of each class.

use super::swarm::SwarmConfig;
use crate::plan::fault::{
    FakeHandshake, Fault, FloodKind, ForgedClaim, ForgedStamp, HostileKind, VoteForgery,
};
use zabkeeper_core::types::{Rng, RngExt};

pub(crate) fn random_times(rng: &mut Rng, interval: u64, duration: u64) -> Vec<u64> {
    let mut at = 0;
    let mut times = Vec::new();
    if interval == 0 {
        return times;
    }
    loop {
        at += rng.between(1, 2 * interval);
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
    let count = rng.log_uniform(1, 60) as u32;
    let requests = rng.log_uniform(1, 60) as u32;
    // Create more watches on the key than a node may notify in one loop iteration, so that
    // reporting a change takes several loop iterations.
    let (count, requests) = match kind {
        HostileKind::WatchingLarge | HostileKind::WatchingSmall => {
            (count.max(16), requests.max(24))
        }
        _ => (count, requests),
    };
    Fault::HostileClients { node, kind, count, requests, distinct_addresses: rng.chance(500_000) }
}

/// Random node; sometimes 0, which means the leader.
pub(crate) fn random_node(rng: &mut Rng, nodes: u64) -> u32 {
    if rng.chance(300_000) { 0 } else { rng.between(1, nodes) as u32 }
}

fn random_crash(rng: &mut Rng, nodes: u64, _interval: u64) -> Fault {
    let node = random_node(rng, nodes);
    let downtime = rng.log_uniform(100, 5_000_000);
    if rng.chance(250_000) {
        Fault::GracefulStop { node, drain: rng.log_uniform(1_000, 1_000_000), downtime }
    } else {
        Fault::Crash { node, downtime }
    }
}

fn random_crash_in_step(rng: &mut Rng, nodes: u64, _interval: u64) -> Fault {
    Fault::CrashInStep {
        node: random_node(rng, nodes),
        actions: rng.between(0, 4) as u32,
        downtime: rng.log_uniform(100, 2_000_000),
    }
}

fn random_forgery(rng: &mut Rng, nodes: u64, _interval: u64) -> Fault {
    let to = rng.between(1, nodes) as u32;
    let from = rng.between(1, nodes) as u32;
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
    let count = rng.log_uniform(1, 200) as u32;
    let interval = rng.log_uniform(300, 100_000);
    Fault::ForgeVotes {
        to,
        from,
        forgery: VoteForgery { claim, stamp, count, vote_interval_micros: interval },
    }
}

fn random_fake_peer(rng: &mut Rng, nodes: u64, _interval: u64) -> Fault {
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

fn random_vote_replay(rng: &mut Rng, nodes: u64, _interval: u64) -> Fault {
    Fault::ReplayVotes {
        node: rng.between(1, nodes) as u32,
        epochs_back: rng.between(0, 4) as u32,
        duration: rng.log_uniform(1_000, 2_000_000),
    }
}

pub(crate) fn random_triggered_fault(rng: &mut Rng) -> Fault {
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
    let node_ids: Vec<u32> = (1..=nodes as u32).collect();
    let focus = rng.chance(500_000).then(|| *rng.pick(&node_ids));
    let pairs = node_ids.iter().flat_map(|a| node_ids.iter().map(move |b| (*a, *b)));
    let is_chosen = |(a, b): &(u32, u32)| {
        a != b && focus.is_none_or(|focus| *a == focus || *b == focus) && rng.chance(600_000)
    };
    pairs.filter(is_chosen).collect()
}

fn random_partition(rng: &mut Rng, nodes: u64, interval: u64) -> Fault {
    // Frequent partitions are short, because long ones would leave the nodes hardly any time
    // without a partition.
    let duration = rng.log_uniform(10_000, 10_000_000.min(interval.saturating_mul(4)));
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

/// Creates a random fault, given the number of nodes and the mean time between such faults.
type FaultGenerator = fn(&mut Rng, u64, u64) -> Fault;

/// The mean time between the faults of each class, and their generator. The index of a class
/// selects its stream of random numbers, so new classes go at the end.
pub(super) fn fault_classes(swarm: &SwarmConfig) -> [(u64, FaultGenerator); 22] {
    [
        (swarm.crash_interval_micros, random_crash),
        (swarm.crash_in_step_interval_micros, random_crash_in_step),
        (swarm.power_cut_interval_micros, |rng, _, _| Fault::PowerCut {
            downtime: rng.log_uniform(1_000, 2_000_000),
        }),
        (swarm.pause_interval_micros, |rng, nodes, _| Fault::Pause {
            node: random_node(rng, nodes),
            duration: rng.log_uniform(1_000, 10_000_000),
        }),
        (swarm.partition_interval_micros, random_partition),
        (swarm.break_interval_micros, |rng, nodes, _| Fault::BreakConnections {
            a: random_node(rng, nodes),
            b: rng.between(1, nodes) as u32,
        }),
        (swarm.disk_stall_interval_micros, |rng, nodes, _| Fault::DiskStall {
            node: random_node(rng, nodes),
            duration: rng.log_uniform(10_000, 20_000_000),
        }),
        (swarm.disk_fail_interval_micros, |rng, nodes, _| Fault::DiskFail {
            node: random_node(rng, nodes),
        }),
        (swarm.wipe_interval_micros, |rng, nodes, _| {
            let node = random_node(rng, nodes);
            let downtime = rng.log_uniform(1_000, 2_000_000);
            if rng.chance(500_000) {
                Fault::WipeDisk { node, downtime }
            } else {
                Fault::ForeignDisk { node, downtime }
            }
        }),
        (swarm.clock_jump_interval_micros, |rng, nodes, _| Fault::WallClockJump {
            node: random_node(rng, nodes),
            millis: rng.between(0, 7_200_000) as i64 - 3_600_000,
        }),
        (swarm.vote_replay_interval_micros, random_vote_replay),
        (swarm.old_disk_interval_micros, |rng, nodes, _| Fault::OldDisk {
            node: random_node(rng, nodes),
            downtime: rng.log_uniform(1_000, 1_000_000),
            after: rng.log_uniform(300_000, 6_000_000),
        }),
        (swarm.stream_cut_interval_micros, |rng, nodes, _| Fault::CutStreams {
            links: random_links(rng, nodes),
            duration: rng.log_uniform(10_000, 10_000_000),
        }),
        (swarm.slow_link_interval_micros, |rng, nodes, _| Fault::SlowLinks {
            links: random_links(rng, nodes),
            rate: rng.log_uniform(2_000, 2_000_000),
            duration: rng.log_uniform(100_000, 10_000_000),
        }),
        (swarm.slow_disk_interval_micros, |rng, nodes, _| Fault::SlowDisk {
            node: random_node(rng, nodes),
            latency: rng.log_uniform(1_000, 1_000_000),
            rate: rng.log_uniform(2_000, 2_000_000),
            duration: rng.log_uniform(100_000, 10_000_000),
        }),
        (swarm.store_stall_interval_micros, |rng, nodes, _| Fault::StoreStall {
            node: random_node(rng, nodes),
            duration: rng.log_uniform(10_000, 20_000_000),
        }),
        (swarm.full_disk_interval_micros, |rng, nodes, _| Fault::FullDisk {
            node: random_node(rng, nodes),
            reserve: rng.log_uniform(1_000, 32 << 20),
            duration: rng.log_uniform(100_000, 20_000_000),
        }),
        (swarm.forge_interval_micros, random_forgery),
        (swarm.fake_peer_interval_micros, random_fake_peer),
        (swarm.flood_interval_micros, |rng, nodes, _| Fault::Flood {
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
        (swarm.suspend_interval_micros, |rng, nodes, _| Fault::Suspend {
            node: random_node(rng, nodes),
            duration: rng.log_uniform(1_000, 10_000_000),
        }),
        (swarm.hostile_client_interval_micros, |rng, nodes, _| random_hostile_clients(rng, nodes)),
    ]
}
