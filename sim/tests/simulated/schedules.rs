//! Properties that hold for any schedule of events on five nodes. Proptest chooses the order of
//! events and the faults between them. It shrinks a failing schedule to a short list of steps, in
//! which `InOrder(1)` stands for the next event in the usual order.

use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestError, TestRng, TestRunner};
use std::cell::RefCell;
use std::collections::BTreeMap;
use zabkeeper_core::types::{Digest, Epoch, NodeId, Txid};
use zabkeeper_core::zab::RoleStatus;
use zabkeeper_sim::mutants;
use zabkeeper_sim::plan::Plan;
use zabkeeper_sim::plan::fault::Fault;
use zabkeeper_sim::plan::op::{OpKind, PlannedOp};
use zabkeeper_sim::plan::options::SimOptions;
use zabkeeper_sim::world::World;

const NODES: u32 = 5;

#[derive(Clone, Debug)]
enum ScheduleStep {
    /// Handles the given number of events in the usual order.
    InOrder(usize),
    /// Skips the given number of events, and handles the event after them. The skipped events are
    /// handled later.
    OutOfOrder(usize),
    /// Injects a fault.
    Inject(Fault),
}

fn any_step() -> impl Strategy<Value = ScheduleStep> {
    prop_oneof![
        4 => (1..200_usize).prop_map(ScheduleStep::InOrder),
        8 => (1..40_usize).prop_map(ScheduleStep::OutOfOrder),
        2 => any_fault().prop_map(ScheduleStep::Inject),
    ]
}

/// Chooses a random fault of a node or of some links. Node 0 stands for the newest leader.
fn any_fault() -> impl Strategy<Value = Fault> {
    let node = 0..=NODES;
    let micros = 1_000..1_000_000_u64;
    let links = prop::collection::vec((1..=NODES, 1..=NODES), 1..8);
    prop_oneof![
        (node.clone(), micros.clone()).prop_map(|(node, downtime)| Fault::Crash { node, downtime }),
        (node.clone(), 0..5_u32, micros.clone())
            .prop_map(|(node, actions, downtime)| Fault::CrashInStep { node, actions, downtime }),
        micros.clone().prop_map(|downtime| Fault::PowerCut { downtime }),
        (node.clone(), micros.clone()).prop_map(|(node, duration)| Fault::Pause { node, duration }),
        (links, micros.clone()).prop_map(|(links, duration)| Fault::CutLinks { links, duration }),
        (node.clone(), 1..=NODES).prop_map(|(a, b)| Fault::BreakConnections { a, b }),
        (node, micros).prop_map(|(node, duration)| Fault::DiskStall { node, duration }),
    ]
}

/// Creates a plan for five nodes without random faults, with a request every 20 ms. All other
/// events depend on the schedule.
fn plan(seed: u64, mutant: Option<&str>) -> Plan {
    let mut options = SimOptions::fault_free(NODES);
    options.duration = 3_000_000;
    let op = |n: u64| PlannedOp {
        at: 100_000 + 20_000 * n,
        client: 1 + n as u32 % 3,
        node: 1 + n as u32 % NODES,
        kind: [OpKind::Set, OpKind::Get, OpKind::Set, OpKind::Add][n as usize % 4],
        key: 1 + n as u32 % 2,
        value_bytes: 0,
        timeout_micros: 1_000_000,
    };
    let mutant = mutant.map(str::to_string);
    Plan { seed, mutant, options, faults: Vec::new(), ops: (0..100).map(op).collect() }
}

/// Observations that the test makes itself, independently of the simulator's checks.
#[derive(Default)]
struct Observer {
    leaders: BTreeMap<Epoch, NodeId>,
    committed: Vec<(Txid, Digest)>,
    /// Last observed commit index, epoch and role of each node.
    last_status: BTreeMap<NodeId, (Txid, Epoch, RoleStatus)>,
}

impl Observer {
    /// Checks that each epoch has at most one established leader, and that all nodes commit the
    /// same entries in the same order.
    fn observe(&mut self, world: &World) -> Result<(), String> {
        for host in &world.hosts {
            let Some(status) = host.process.as_ref().map(|process| &process.status) else {
                self.last_status.remove(&host.id);
                continue;
            };
            let last_status = (status.committed, status.current, status.role);
            if self.last_status.insert(host.id, last_status) == Some(last_status) {
                continue;
            }
            if status.role == (RoleStatus::Leading { established: true }) {
                let leader = *self.leaders.entry(status.current).or_insert(host.id);
                if leader != host.id {
                    return Err(format!("{leader} and {} both led {}", host.id, status.current));
                }
            }
            let log = host.issued_journal.log.entries_after(Txid::ZERO);
            let committed = log.take_while(|entry| entry.txid <= status.committed);
            for (n, entry) in committed.map(|entry| (entry.txid, entry.chain)).enumerate() {
                match self.committed.get(n) {
                    Some(before) if *before == entry => {}
                    Some(before) => {
                        return Err(format!("{} committed {entry:?}, others {before:?}", host.id));
                    }
                    None => self.committed.push(entry),
                }
            }
        }
        Ok(())
    }
}

/// Runs a schedule, then the rest of the plan in the usual order. The ensemble must recover in the
/// quiet period at the end.
fn run_with_mutant(
    seed: u64,
    steps: &[ScheduleStep],
    mutant: Option<&str>,
) -> Result<Observer, String> {
    let active = mutant.and_then(mutants::by_name);
    zabkeeper_core::mutants::with(active, || run_schedule(seed, steps, mutant))
}

fn run_schedule(
    seed: u64,
    steps: &[ScheduleStep],
    mutant: Option<&str>,
) -> Result<Observer, String> {
    let mut world = World::new(plan(seed, mutant), false);
    let mut observer = Observer::default();
    for step in steps {
        let (times, skip) = match step {
            ScheduleStep::InOrder(times) => (*times, 0),
            ScheduleStep::OutOfOrder(skip) => (1, *skip),
            ScheduleStep::Inject(fault) => {
                let leader = observer.leaders.values().next_back().copied();
                let leader = leader.unwrap_or(NodeId::new(1));
                world
                    .inject_fault(fault.clone(), leader)
                    .map_err(|violation| violation.to_string())?;
                continue;
            }
        };
        for _ in 0..times {
            world.advance_out_of_order(skip).map_err(|violation| violation.to_string())?;
            observer.observe(&world)?;
        }
    }
    world.run().map_err(|violation| violation.to_string())?;
    observer.observe(&world)?;
    Ok(observer)
}

fn schedules() -> impl Strategy<Value = (u64, Vec<ScheduleStep>)> {
    (any::<u64>(), prop::collection::vec(any_step(), 0..60))
}

fn config(cases: u32) -> ProptestConfig {
    ProptestConfig { cases, failure_persistence: None, ..ProptestConfig::default() }
}

/// Runs random schedules, and returns the number of leaders and of committed entries in each.
fn check_schedules(cases: u32) -> (Vec<usize>, Vec<usize>) {
    let leaders = RefCell::new(Vec::new());
    let entries = RefCell::new(Vec::new());
    let result = TestRunner::new(config(cases)).run(&schedules(), |(seed, steps)| {
        let observer = run_with_mutant(seed, &steps, None).map_err(TestCaseError::fail)?;
        leaders.borrow_mut().push(observer.leaders.len());
        entries.borrow_mut().push(observer.committed.len());
        Ok(())
    });
    if let Err(failure) = result {
        panic!("{failure}");
    }
    (leaders.into_inner(), entries.into_inner())
}

#[test]
fn a_few_schedules_keep_unique_leaders_and_total_order() {
    let (leaders, _) = check_schedules(4);
    assert!(leaders.iter().any(|count| *count > 0), "no schedule elects a leader");
}

#[test]
#[ignore = "needs time"]
fn any_schedule_keeps_unique_leaders_and_total_order() {
    let (leaders, entries) = check_schedules(100);
    println!("leaders: {leaders:?}\nentries: {entries:?}");
    let count_at_least =
        |counts: &[usize], min| counts.iter().filter(|count| **count >= min).count();
    assert!(count_at_least(&leaders, 2) > 25, "hardly a schedule changes the leader: {leaders:?}");
    assert!(count_at_least(&entries, 10) > 50, "hardly a schedule commits anything: {entries:?}");
}

#[test]
fn a_jump_over_a_flush_does_not_count_as_a_hung_disk() {
    use ScheduleStep::{InOrder, Inject, OutOfOrder};
    let steps = [
        OutOfOrder(22),
        OutOfOrder(3),
        OutOfOrder(22),
        OutOfOrder(37),
        OutOfOrder(1),
        InOrder(144),
        OutOfOrder(35),
        OutOfOrder(1),
        InOrder(134),
        OutOfOrder(27),
        OutOfOrder(36),
        OutOfOrder(9),
        InOrder(110),
        OutOfOrder(1),
        InOrder(115),
        Inject(Fault::Pause { node: 2, duration: 719_070 }),
        InOrder(277),
        Inject(Fault::CrashInStep { node: 3, actions: 0, downtime: 519_394 }),
        InOrder(198),
        Inject(Fault::PowerCut { downtime: 375_357 }),
        InOrder(28),
        OutOfOrder(1),
        InOrder(124),
        OutOfOrder(10),
        OutOfOrder(1),
        OutOfOrder(22),
        InOrder(178),
        Inject(Fault::DiskStall { node: 4, duration: 892_512 }),
        OutOfOrder(33),
        Inject(Fault::Crash { node: 3, downtime: 300_908 }),
        OutOfOrder(33),
        InOrder(158),
        OutOfOrder(25),
        OutOfOrder(4),
        OutOfOrder(32),
    ];
    run_with_mutant(14_913_631_161_236_492_917, &steps, None).unwrap();
}

#[test]
#[ignore = "needs time"]
fn schedule_that_detects_a_mutant_shrinks_to_few_steps() {
    // Shrinking can end at a long schedule from which no single step can be removed. So try several
    // schedules. Fixed random generators make the test repeatable.
    let mut shrunk = (0..4).map(|seed| {
        let config = ProptestConfig { max_shrink_iters: 1_000, ..config(200) };
        let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]);
        let result = TestRunner::new_with_rng(config, rng).run(&schedules(), |(seed, steps)| {
            run_with_mutant(seed, &steps, Some("FailOnStepDown")).map_err(TestCaseError::fail)?;
            Ok(())
        });
        let Err(TestError::Fail(error, (_, steps))) = result else {
            panic!("the planted bug is not found: {result:?}");
        };
        println!("{} after {steps:?}", error.message());
        steps.len()
    });
    assert!(shrunk.any(|steps| steps <= 10), "more than 10 steps are left each time");
}
