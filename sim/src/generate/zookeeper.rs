//! Adds ZooKeeper clients to a plan, with the upgrade that they need and their misbehaving peers.

use super::faults::{random_node, random_times};
use crate::plan::Plan;
use crate::plan::fault::{Fault, HostileKind, PlannedFault, ZkHostileKind};
use crate::plan::op::{OpKind, PROTECTED_KEYS, PlannedOp};
use crate::plan::zookeeper::{ZOOKEEPER_WRITE_TRIGGER, ZooKeeperOptions};
use zabkeeper_core::types::{Rng, RngExt};

/// Chance, in parts per million, that a seed has ZooKeeper clients.
const ZOOKEEPER_PPM: u32 = 300_000;

/// Limit on the mean number of bursts that a client sends in a run, which keeps runs fast.
const MAX_BURSTS_PER_CLIENT: u64 = 100;

/// Chance, in parts per million, that such a seed isolates a node until its sessions can expire.
const ISOLATION_PPM: u32 = 400_000;

/// Chance, in parts per million, that a seed with a long session timeout provokes snapshots.
const SNAPSHOT_PPM: u32 = 700_000;

/// With a longer session timeout, an isolation takes long to simulate, so it only follows a pause.
const MAX_ISOLATED_TIMEOUT_MICROS: u64 = 2_500_000;

const SESSION_TIMEOUTS_MICROS: [u64; 6] =
    [1_000_000, 1_000_000, 1_500_000, 2_500_000, 4_000_000, 6_000_000];

pub(super) fn maybe_add_zookeeper_clients(rng: &mut Rng, plan: &mut Plan) {
    if !rng.chance(ZOOKEEPER_PPM) {
        return;
    }
    let duration = plan.options.duration;
    // Where bandwidth is limited, several clients that retry quickly would fill the links forever.
    let (clients, session_timeout) = match plan.options.wide {
        Some(_) => (1, 20_000_000),
        None => (rng.between(1, 3) as u32, *rng.pick(&SESSION_TIMEOUTS_MICROS)),
    };
    // A client gives up after a fraction of its timeout, which must suffice for a few round trips.
    let round_trips = 20 * plan.options.net.latency_max + 10 * plan.options.disk.flush_max;
    // An upgrade causes elections, which some runs with limited bandwidth must not have.
    let needs_upgrade = plan.options.codec && plan.options.wide.is_none() && rng.chance(750_000);
    let mut options = ZooKeeperOptions {
        clients,
        session_timeout: session_timeout.max(round_trips),
        burst_interval: rng.log_uniform(20_000, 500_000).max(duration / MAX_BURSTS_PER_CLIENT),
        idle_from: duration,
        watch_bytes: rng.log_uniform(40_000, 400_000) as usize,
        upgrade_at: if needs_upgrade { rng.between(duration / 8, duration / 2) } else { 0 },
    };
    if needs_upgrade {
        add_rolling_upgrade(rng, plan, options.upgrade_at);
    }
    if plan.options.service.is_some() && plan.options.wide.is_none() {
        add_hostile_clients(rng, plan);
    }
    add_native_ops_on_protected_keys(rng, plan, 4 * options.burst_interval);
    if options.session_timeout > MAX_ISOLATED_TIMEOUT_MICROS {
        if plan.options.wide.is_none() && rng.chance(SNAPSHOT_PPM) {
            add_isolations_with_snapshots(rng, plan);
        }
        if plan.options.wide.is_none() && rng.chance(ISOLATION_PPM) {
            append_pause_during_write(rng, plan, &mut options);
        }
    } else if rng.chance(ISOLATION_PPM) {
        append_long_isolation(rng, plan, options.session_timeout);
    }
    plan.options.zookeeper = Some(options);
}

/// Restarts one node after the other, and meanwhile tries to raise the feature level.
fn add_rolling_upgrade(rng: &mut Rng, plan: &mut Plan, start: u64) {
    let duration = plan.options.duration;
    let interval = (duration / 8 / u64::from(plan.options.nodes)).max(1);
    for node in 1..=plan.options.nodes {
        let downtime = rng.log_uniform(1_000, 100_000);
        let fault = Fault::GracefulStop { node, drain: rng.log_uniform(1_000, 50_000), downtime };
        let at = start + u64::from(node - 1) * interval;
        plan.faults.push(PlannedFault { at, trigger: None, fault });
    }
    for delay in random_times(rng, duration / 40, duration - start) {
        let fault = Fault::RaiseFeatureLevel;
        plan.faults.push(PlannedFault { at: start + delay, trigger: None, fault });
    }
}

/// Extends the run by a time without new faults, in which a node reaches its clients but not the
/// other nodes, for longer than a session lasts.
fn append_long_isolation(rng: &mut Rng, plan: &mut Plan, session_timeout: u64) {
    let at = plan.options.duration + 2 * plan.options.timeouts.sync;
    let (inbound, outbound) = *rng.pick(&[(true, true), (true, false), (false, true)]);
    let duration = session_timeout + 3 * plan.options.timeouts.sync;
    let pause = if rng.chance(300_000) { rng.between(1, session_timeout * 2 / 3) } else { 0 };
    let fault = Fault::IsolateZooKeeperNode { inbound, outbound, duration, pause };
    plan.faults.push(PlannedFault { at, trigger: None, fault });
    plan.options.duration = at + duration;
}

/// Extends the run by a pause that ends just before the client of a write would give up. The node
/// then finds the commit in its socket, but has lost the other nodes.
fn append_pause_during_write(rng: &mut Rng, plan: &mut Plan, options: &mut ZooKeeperOptions) {
    let at = plan.options.duration + 2 * plan.options.timeouts.sync;
    let timeout = options.session_timeout;
    let duration = timeout * 3 / 2;
    let fault =
        Fault::PauseAndIsolate { pause: rng.between(timeout / 2, timeout * 2 / 3), duration };
    plan.faults.push(PlannedFault { at, trigger: Some(ZOOKEEPER_WRITE_TRIGGER.into()), fault });
    options.idle_from = at + 4 * options.burst_interval;
    plan.options.duration = options.idle_from + duration;
}

/// Isolates a node so briefly that it keeps its ZooKeeper connections. Meanwhile, watched keys
/// change and the leader prunes its log, so the node then needs a snapshot.
fn add_isolations_with_snapshots(rng: &mut Rng, plan: &mut Plan) {
    let limits = &mut plan.options.limits;
    limits.retain_entries = 1;
    limits.checkpoint_entries = limits.checkpoint_entries.min(4);
    limits.journal_bytes = 0;
    let sync = plan.options.timeouts.sync;
    let duration = sync + 400_000;
    for at in random_times(rng, 2 * duration, plan.options.duration).into_iter().take(4) {
        let fault =
            Fault::IsolateZooKeeperNode { inbound: true, outbound: true, duration, pause: 0 };
        plan.faults.push(PlannedFault { at, trigger: None, fault });
        for _ in 0..12 {
            plan.ops.push(PlannedOp {
                at: (at + rng.between(sync, duration)).min(plan.options.duration - 1),
                client: 1,
                node: rng.between(1, u64::from(plan.options.nodes)) as u32,
                kind: OpKind::Set,
                key: rng.between(1, 2) as u32,
                value_bytes: 0,
                timeout_micros: 1_000_000,
            });
        }
    }
}

fn add_hostile_clients(rng: &mut Rng, plan: &mut Plan) {
    let duration = plan.options.duration;
    for at in random_times(rng, duration / 5, duration) {
        let kind = *rng.pick(&[
            ZkHostileKind::Silent,
            ZkHostileKind::Unfinished,
            ZkHostileKind::NeverReading,
            ZkHostileKind::Garbage,
            ZkHostileKind::Watching,
            ZkHostileKind::Transacting,
            ZkHostileKind::FourLetterWord,
        ]);
        let fault = Fault::HostileClients {
            node: random_node(rng, u64::from(plan.options.nodes)),
            kind: HostileKind::ZooKeeper(kind),
            count: rng.log_uniform(1, 8) as u32,
            requests: rng.log_uniform(1, 30) as u32,
            distinct_addresses: rng.chance(500_000),
        };
        plan.faults.push(PlannedFault { at, trigger: None, fault });
    }
}

fn add_native_ops_on_protected_keys(rng: &mut Rng, plan: &mut Plan, interval: u64) {
    for at in random_times(rng, interval, plan.options.duration) {
        plan.ops.push(PlannedOp {
            at,
            client: 1,
            node: rng.between(1, u64::from(plan.options.nodes)) as u32,
            kind: *rng.pick(&[OpKind::Set, OpKind::Add, OpKind::Delete, OpKind::Get]),
            key: *rng.pick(&PROTECTED_KEYS),
            value_bytes: 0,
            timeout_micros: 1_000_000,
        });
    }
}
