//! Lets slow jobs borrow the machines, while nodes crash and stop cleanly. The seed decides the order.
//! `FIRST_SEED` and `SEEDS` choose other seeds.

#[path = "../../core/examples/three_nodes/disk.rs"]
mod disk;
#[path = "../../core/examples/three_nodes/runtime.rs"]
mod runtime;

use runtime::Runtime;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::{env, mem};
use zabkeeper_core::mutants::{self, Mutant};
use zabkeeper_core::replica::application::{Application, Job};
use zabkeeper_core::replica::{ClientRequest, Request};
use zabkeeper_core::types::{Digest, Instant, Micros, NodeId, ReplicaResult, RequestId, Rng};
use zabkeeper_core::{Event, Input};
use zabkeeper_machine::adapter::{MachineApp, encode_command};
use zabkeeper_machine::{EntryMeta, Machine, Revision};

const NODES: [NodeId; 3] = [NodeId::new(1), NodeId::new(2), NodeId::new(3)];
const TURN_COUNT: usize = 300;
/// The longest job exceeds all timeouts of a node.
const MAX_JOB_MILLIS: [u64; 4] = [10, 1_000, 1_000, 8_000];

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
struct Counter {
    count: u64,
    /// The first command since the state was loaded.
    #[serde(skip)]
    first_applied: Option<Revision>,
}

impl Machine for Counter {
    const NAME: &'static str = "counter";
    type Command = ();
    type Response = u64;

    fn apply(&mut self, meta: EntryMeta, (): ()) -> u64 {
        self.first_applied.get_or_insert(meta.revision);
        self.count += 1;
        self.count
    }
}

type App = MachineApp<Counter>;

fn increment() -> Request<()> {
    Request::Write(encode_command(None, &()).unwrap())
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Violation {
    StatesDiffer,
    DigestsDiffer,
    OldCommandApplied,
    AcknowledgedCommandLost,
    NoProgress,
}

#[derive(Default, Debug)]
struct Coverage {
    loans: usize,
    stops_while_lent: usize,
    snapshots: usize,
    acknowledged: u64,
}

/// The job threads of all nodes, and what the checks remember.
struct Scenario {
    rng: Rng,
    /// Each node runs its jobs in order, and each job has the time at which it ends.
    jobs: BTreeMap<NodeId, VecDeque<(Instant, Job)>>,
    /// The revision that each node had applied at its last clean stop.
    stopped_at: BTreeMap<NodeId, Revision>,
    counts: BTreeMap<Revision, u64>,
    digests: BTreeMap<Revision, Digest>,
    coverage: Coverage,
}

impl Scenario {
    fn start(runtime: &mut Runtime, node: NodeId) {
        runtime.start(node);
        let replica = runtime.replicas.get_mut(&node).unwrap();
        replica.delegate_jobs();
        replica.allow_lending();
    }

    fn crash(&mut self, runtime: &mut Runtime, node: NodeId) {
        self.jobs.remove(&node);
        runtime.crash(node);
    }

    fn stop_cleanly(&mut self, runtime: &mut Runtime, node: NodeId) {
        let Some(replica) = runtime.replicas.get_mut(&node) else { return };
        self.coverage.stops_while_lent += usize::from(replica.app().is_state_lent());
        for (_, job) in self.jobs.remove(&node).unwrap_or_default() {
            job();
        }
        let actions = replica.final_checkpoint(runtime.now);
        self.stopped_at.insert(node, replica.applied_revision());
        for action in actions {
            runtime.perform(node, action);
        }
        runtime.crash(node);
    }

    fn write(runtime: &mut Runtime, node: NodeId) {
        let ticket = RequestId::new(runtime.next_number());
        let deadline = runtime.now.at.after(Micros::millis(20_000));
        let request = ClientRequest { ticket, deadline, request: increment() };
        runtime.inputs.push_back((node, Input::Requests(vec![request])));
    }

    fn run_for(&mut self, runtime: &mut Runtime, millis: u64) -> Result<(), Violation> {
        let end = runtime.now.at.after(Micros::millis(millis));
        runtime.run_until(|runtime| {
            let result = self.check(runtime);
            self.run_jobs(runtime);
            let is_over = runtime.now.at >= end || runtime.replicas.is_empty();
            (result.is_err() || is_over).then_some(result)
        })
    }

    fn run_jobs(&mut self, runtime: &mut Runtime) {
        let now = runtime.now.at;
        for node in NODES {
            let Some(replica) = runtime.replicas.get_mut(&node) else { continue };
            let jobs = self.jobs.entry(node).or_default();
            while let Some(job) = replica.take_job() {
                self.coverage.loans += usize::from(replica.app().is_state_lent());
                let max_millis = MAX_JOB_MILLIS[self.rng.below(4) as usize];
                let begin = jobs.back().map_or(now, |(end, _)| *end);
                jobs.push_back((begin.after(Micros::millis(self.rng.below(max_millis))), job));
            }
            if let Some((_, job)) = jobs.pop_front_if(|(end, _)| *end <= now) {
                job();
                runtime.deliver(node, Event::Tick);
            }
        }
    }

    fn check(&mut self, runtime: &mut Runtime) -> Result<(), Violation> {
        for result in mem::take(&mut runtime.results).into_values() {
            if let ReplicaResult::Done { revision, answer: Ok(count) } = result {
                self.coverage.acknowledged += 1;
                self.check_count(revision, count)?;
            }
        }
        for (node, replica) in &runtime.replicas {
            let (app, applied) = (replica.app(), replica.applied_revision());
            for (revision, digest) in app.response_digests(applied) {
                if *self.digests.entry(revision).or_insert(digest) != digest {
                    return Err(Violation::DigestsDiffer);
                }
            }
            if app.is_state_lent() {
                continue;
            }
            let Counter { count, first_applied } = *app.machine().get();
            self.check_count(applied, count)?;
            if first_applied.zip(self.stopped_at.get(node)).is_some_and(|(first, at)| first <= *at)
            {
                return Err(Violation::OldCommandApplied);
            }
        }
        Ok(())
    }

    fn check_count(&mut self, revision: Revision, count: u64) -> Result<(), Violation> {
        let expected = *self.counts.entry(revision).or_insert(count);
        if count == expected { Ok(()) } else { Err(Violation::StatesDiffer) }
    }

    fn check_recovery(&mut self, runtime: &mut Runtime) -> Result<(), Violation> {
        for node in NODES {
            if !runtime.replicas.contains_key(&node) {
                Self::start(runtime, node);
            }
        }
        self.run_for(runtime, 50_000)?;
        self.run_for(runtime, 50_000)?;
        let newest = runtime.replicas.values().map(|replica| replica.applied_revision()).max();
        for replica in runtime.replicas.values() {
            if !replica.node().is_serving() || Some(replica.applied_revision()) != newest {
                return Err(Violation::NoProgress);
            }
            if replica.app().machine().get().count < self.coverage.acknowledged {
                return Err(Violation::AcknowledgedCommandLost);
            }
        }
        Ok(())
    }
}

fn simulate(seed: u64) -> Result<Coverage, Violation> {
    let mut runtime = Runtime::new(NODES);
    let mut scenario = Scenario {
        rng: Rng::new(seed),
        jobs: BTreeMap::new(),
        stopped_at: BTreeMap::new(),
        counts: BTreeMap::new(),
        digests: BTreeMap::new(),
        coverage: Coverage::default(),
    };
    for node in NODES {
        Scenario::start(&mut runtime, node);
    }
    for _ in 0..TURN_COUNT {
        let node = NODES[scenario.rng.below(3) as usize];
        match scenario.rng.below(100) {
            0..2 => scenario.crash(&mut runtime, node),
            2..5 => scenario.stop_cleanly(&mut runtime, node),
            5..20 if !runtime.replicas.contains_key(&node) => Scenario::start(&mut runtime, node),
            _ => Scenario::write(&mut runtime, node),
        }
        let millis = scenario.rng.below(200);
        scenario.run_for(&mut runtime, millis)?;
    }
    scenario.check_recovery(&mut runtime)?;
    scenario.coverage.snapshots = runtime.disks.values().map(|disk| disk.installed_snapshots).sum();
    Ok(scenario.coverage)
}

#[test]
#[ignore = "needs time"]
fn lent_machines_stay_equal_and_a_clean_stop_saves_them() {
    let number = |name, default| env::var(name).map_or(default, |text| text.parse().unwrap());
    let first_seed = number("FIRST_SEED", 0);
    let runs: Vec<Coverage> = (first_seed..first_seed + number("SEEDS", 50))
        .map(|seed| simulate(seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation:?}")))
        .collect();
    assert!(runs.iter().any(|run| run.loans > 0));
    assert!(runs.iter().any(|run| run.stops_while_lent > 0));
    assert!(runs.iter().any(|run| run.snapshots > 0));
}

#[test]
fn planted_bugs_in_lending_and_in_the_last_checkpoint_are_found() {
    for (bug, violation) in [
        (Mutant::ApplyWhileLent, Violation::DigestsDiffer),
        (Mutant::StopWithoutReclaiming, Violation::OldCommandApplied),
    ] {
        let is_found = |seed| mutants::with(Some(bug), || simulate(seed)).err() == Some(violation);
        assert!((0..50).any(is_found), "{bug:?}");
    }
}
