//! Bulk writes saturate the disks, beside clients that write a few bytes at a time.

use std::env;
use zabkeeper_core::mutants::{self, Mutant};
use zabkeeper_sim::model::bandwidth::DiskSpeed;
use zabkeeper_sim::plan::Plan;
use zabkeeper_sim::plan::bandwidth::Bandwidth;
use zabkeeper_sim::plan::op::{OpKind, PlannedOp};
use zabkeeper_sim::plan::options::{ClientOptions, SimOptions};
use zabkeeper_sim::plan::service::ServiceOptions;
use zabkeeper_sim::plan::zookeeper::ZooKeeperOptions;
use zabkeeper_sim::world::World;
use zabkeeper_tree::api::RequestResult;
use zabkeeper_tree::service::Limits;

const SCALE: usize = 64;
const SECOND_MICROS: u64 = 1_000_000;
const LOAD_FROM: u64 = 3 * SECOND_MICROS;
const VALUE_BYTES: u64 = 300_000;
const TIMEOUT_MICROS: u64 = 600 * SECOND_MICROS;

#[derive(Clone, Copy, Debug)]
struct Scenario {
    nodes: u32,
    journal_rate: u64,
    store_rate: u64,
    latency_micros: u64,
    load_bytes: u64,
    seconds: u64,
}

const SLOW_JOURNALS: Scenario = Scenario {
    nodes: 5,
    journal_rate: 4_000_000,
    store_rate: 0,
    latency_micros: 400,
    load_bytes: 120_000_000,
    seconds: 30,
};
const SLOW_STORES: Scenario = Scenario {
    nodes: 3,
    journal_rate: 8_000_000,
    store_rate: 2_000_000,
    load_bytes: 90_000_000,
    ..SLOW_JOURNALS
};

/// The default limits, at the scale of the simulation.
fn service_options() -> ServiceOptions {
    let limits = Limits::default();
    ServiceOptions {
        clients: limits.max_clients,
        controls: limits.status_only,
        memory: limits.memory_bytes / SCALE,
        requests: limits.max_pending_requests,
        buffer: limits.max_unsent_bytes / SCALE,
        stall: limits.stall_timeout.get(),
        rate: limits.min_read_bytes_per_second / SCALE,
        request: limits.receive_timeout.get(),
        idle: limits.idle_timeout.get(),
        batch: limits.work_per_iteration,
        disk: limits.max_disk_backlog_bytes / SCALE,
    }
}

impl Scenario {
    fn options(self) -> SimOptions {
        let mut options = SimOptions::fault_free(self.nodes);
        options.duration = LOAD_FROM + self.seconds * SECOND_MICROS;
        options.limits = options.limits.scaled(SCALE);
        options.net.latency_min = self.latency_micros;
        options.net.latency_max = self.latency_micros;
        options.service = Some(service_options());
        options.clients = Some(ClientOptions {
            connect_timeout: TIMEOUT_MICROS,
            attempt_timeout: TIMEOUT_MICROS,
            ..ClientOptions::default()
        });
        options.zookeeper = Some(ZooKeeperOptions {
            clients: 3,
            session_timeout: 30 * SECOND_MICROS,
            burst_interval: SECOND_MICROS,
            idle_from: options.duration,
            watch_bytes: 1 << 20,
            upgrade_at: 0,
        });
        options.wide = Some(Bandwidth {
            scale: SCALE as u64,
            from: LOAD_FROM,
            link_rate: 0,
            journal_rate: self.journal_rate,
            store_rate: self.store_rate,
            turn_rate: 0,
            state_bytes: 0,
            fair: true,
        });
        options
    }

    /// Each node has a client that sends its share of the load at once, and one with small writes.
    fn ops(self) -> Vec<PlannedOp> {
        let write = |at, number: u32, first_client: u32, value_bytes| PlannedOp {
            at,
            client: first_client + number % self.nodes,
            node: 1 + number % self.nodes,
            kind: OpKind::Set,
            key: first_client * 10 + number % 200,
            value_bytes,
            timeout_micros: TIMEOUT_MICROS,
        };
        let bulk_count = (self.load_bytes / VALUE_BYTES) as u32;
        let bulk_writes = (0..bulk_count)
            .map(|number| write(LOAD_FROM, number, 1, VALUE_BYTES as u32 / SCALE as u32));
        let small_writes = (0..self.seconds as u32 * 4).map(|number| {
            write(LOAD_FROM - SECOND_MICROS * 3 / 2 + u64::from(number) * 250_000, number, 30, 0)
        });
        let mut ops: Vec<PlannedOp> = bulk_writes.chain(small_writes).collect();
        ops.sort_by_key(|op| op.at);
        ops
    }

    /// A checkpoint admits one interval of new entries while it stores up to two.
    fn lowest_rate(self) -> u64 {
        if self.store_rate == 0 { self.journal_rate } else { self.store_rate / 2 }
    }

    /// The time in which the bulk writes in progress complete at the lowest rate, if the windows of
    /// `service/bulk_window.rs` have adapted to `adapted_rate`.
    fn queue_millis(self, adapted_rate: u64) -> u64 {
        // The highest target: the base delay of slow flushes, and the largest margin.
        const TARGET_MILLIS: u64 = 400 + 800;
        let min_window_bytes = Limits::default().max_disk_backlog_bytes as u64 / 16 / 16;
        // A node exceeds its window by one value, and another one can share the small write's flush.
        let excess_bytes = u64::from(self.nodes) * (min_window_bytes + 2 * VALUE_BYTES);
        (adapted_rate * TARGET_MILLIS + excess_bytes * 1_000) / self.lowest_rate()
    }

    /// Runs until the quiet period. An error is the violation of an invariant.
    fn run(self, seed: u64, mutant: Option<Mutant>) -> Result<World, String> {
        let options = self.options();
        let end = options.duration;
        let plan = Plan { seed, mutant: None, options, faults: Vec::new(), ops: self.ops() };
        mutants::with(mutant, || {
            let mut world = World::new(plan, false);
            run_until(&mut world, LOAD_FROM)?;
            // Clients can be turned away while the ensemble forms.
            world.event_counts.clear();
            run_until(&mut world, end)?;
            Ok(world)
        })
    }
}

fn run_until(world: &mut World, micros: u64) -> Result<(), String> {
    while world.next_event_at().unwrap() < micros {
        world.advance().map_err(|violation| violation.to_string())?;
    }
    Ok(())
}

/// The sorted durations of the small writes, or of the large ones. A write without a result counts
/// until the end of the run.
fn write_millis(world: &World, is_large: bool) -> Vec<u64> {
    let calls = world.history.calls.iter();
    let writes =
        calls.filter(|call| call.op.kind == OpKind::Set && (call.op.value_bytes > 0) == is_large);
    let durations = writes.map(|call| match &call.outcome {
        Some((at, RequestResult::Done { .. })) => at - call.op.at,
        None => world.now - call.op.at,
        outcome => panic!("{outcome:?}"),
    });
    let mut millis: Vec<u64> = durations.map(|micros| micros / 1_000).collect();
    millis.sort_unstable();
    millis
}

fn longest_write_millis(world: &World, is_large: bool) -> u64 {
    write_millis(world, is_large).pop().unwrap()
}

#[test]
#[ignore = "needs time"]
fn a_small_write_does_not_wait_long_behind_bulk_writes() {
    let seeds = env::var("SEEDS").map_or(3, |seeds| seeds.parse().unwrap());
    for scenario in [SLOW_JOURNALS, SLOW_STORES] {
        // The windows may have adapted to the journal just before a checkpoint slows the writes.
        let max_millis = scenario.queue_millis(scenario.journal_rate);
        let max_median_millis = scenario.queue_millis(scenario.lowest_rate());
        for seed in 1..=seeds {
            let world = scenario.run(seed, None).unwrap();
            // The simulated clients abandon and move their sessions on purpose, and pause until they
            // count as idle. A connection with a waiting request never does.
            let is_intended = |name: &str| name.contains("SessionLost") || name.contains("Idle");
            let is_drop = |name: &&String| name.contains("dropped") && !is_intended(name);
            assert_eq!(world.event_counts.keys().find(is_drop), None);
            let millis = write_millis(&world, false);
            let (median, longest) = (millis[millis.len() / 2], millis[millis.len() - 1]);
            assert!(median <= max_median_millis, "seed {seed}: {median}");
            assert!(longest <= max_millis, "seed {seed}: {longest}");
            let world = scenario.run(seed, Some(Mutant::FixedBulkWindow)).unwrap();
            let millis = longest_write_millis(&world, false);
            assert!(millis > max_millis, "seed {seed} misses the planted bug: {millis}");
        }
    }
}

#[test]
#[ignore = "needs time"]
fn a_write_that_waits_longer_than_the_disk_timeout_closes_no_connection() {
    let scenario = Scenario { journal_rate: 15_000_000, store_rate: 500_000, ..SLOW_STORES };
    for seed in 1..=2 {
        let world = scenario.run(seed, None).unwrap();
        assert!(longest_write_millis(&world, false) > 5_000);
        let violation = scenario.run(seed, Some(Mutant::RefuseWaitingWrites)).err().unwrap();
        assert!(violation.contains("overload only makes clients wait"), "{violation}");
    }
}

#[test]
#[ignore = "needs time"]
fn long_round_trips_do_not_slow_down_a_pipeline() {
    for latency_micros in [1_000, 40_000, 150_000] {
        let scenario = Scenario {
            nodes: 3,
            journal_rate: 125_000_000,
            latency_micros,
            seconds: 15,
            ..SLOW_JOURNALS
        };
        let [millis, fixed_millis] = [None, Some(Mutant::FixedBulkWindow)]
            .map(|mutant| longest_write_millis(&scenario.run(1, mutant).unwrap(), true));
        assert!(fixed_millis < 14_000, "the pipeline has not ended");
        assert!(millis <= fixed_millis * 102 / 100, "{latency_micros}: {millis}, {fixed_millis}");
    }
}

#[test]
#[ignore = "needs time"]
fn a_follower_keeps_up_during_a_slow_checkpoint() {
    let longest_millis = |mutant| {
        let scenario = Scenario { nodes: 3, load_bytes: 44_000_000, seconds: 20, ..SLOW_JOURNALS };
        let options = scenario.options();
        let plan = Plan { seed: 1, mutant: None, options, faults: Vec::new(), ops: scenario.ops() };
        mutants::with(mutant, || {
            let mut world = World::new(plan, false);
            run_until(&mut world, LOAD_FROM).unwrap();
            let follower = world
                .hosts
                .iter_mut()
                .find(|host| !host.process.as_ref().unwrap().replica.node().is_established());
            let mut slow_store = scenario.options();
            slow_store.wide.as_mut().unwrap().store_rate = 500_000;
            follower.unwrap().disk_speed = DiskSpeed::new(&slow_store);
            run_until(&mut world, slow_store.duration).unwrap();
            longest_write_millis(&world, false)
        })
    };
    let [millis, with_bug] = [None, Some(Mutant::PaceEveryFollower)].map(longest_millis);
    assert!(millis <= 2_500 && with_bug > 2_500, "{millis}, {with_bug}");
}
