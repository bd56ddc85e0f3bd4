//! `Simulation` reaches code that needs many commands, or particular times.

use crate::machines::assert_finds;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use zabkeeper_machine::{EntryMeta, Machine};
use zabkeeper_sim::{Simulation, SimulationFailure};

const SECOND: u64 = 1_000;
const DAY: u64 = 86_400 * SECOND;
const LEASES: [u64; 6] = [SECOND, 30 * SECOND, 600 * SECOND, DAY, 7 * DAY, 12_345];

/// A worker takes a job for a time, after which the job waits again.
#[derive(Clone, Default, Debug, PartialEq, Serialize, Deserialize)]
struct Queue {
    added: u64,
    waiting: VecDeque<u64>,
    /// The end of the lease of each job that is taken.
    leased: BTreeMap<u64, u64>,
    now: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Command {
    Add,
    Take { lease_millis: u64 },
    Finish(u64),
}

impl Machine for Queue {
    const NAME: &'static str = "queue";
    type Command = Command;
    /// The jobs whose leases have ended.
    type Response = Vec<u64>;

    fn apply(&mut self, meta: EntryMeta, command: Command) -> Vec<u64> {
        self.now = meta.time.as_millis();
        let ended = self.leased.extract_if(.., |_, until| *until <= self.now);
        let expired: Vec<u64> = ended.map(|(job, _)| job).collect();
        self.waiting.extend(&expired);
        match command {
            Command::Add => {
                self.added += 1;
                self.waiting.push_back(self.added);
            }
            Command::Take { lease_millis } => {
                self.leased
                    .extend(self.waiting.pop_front().map(|job| (job, self.now + lease_millis)));
            }
            Command::Finish(job) => drop(self.leased.remove(&job)),
        }
        expired
    }
}

fn queue(lease_millis: u64) -> Simulation<Queue> {
    Simulation::new(move |rng, queue: &Queue| match rng.below(3) {
        0 => Command::Add,
        1 => Command::Take { lease_millis },
        _ => Command::Finish(queue.leased.keys().next().copied().unwrap_or_default()),
    })
}

#[track_caller]
fn assert_reaches(result: Result<(), SimulationFailure>, part: &str) {
    let failure = assert_finds(result, "the invariants hold", part);
    assert!(failure.detail.lines().count() < 20, "{failure}");
}

#[test]
#[ignore = "needs time"]
fn lease_of_any_length_expires_in_each_seed() {
    for (seed, lease) in (0..).zip(LEASES) {
        let result = queue(lease).check(|step| step.response.is_empty()).try_run([seed]);
        assert_reaches(result, "\n3 command(s)");
    }
}

#[test]
#[ignore = "needs time"]
fn short_lease_outlasts_dozens_of_commands() {
    let only_takes = Simulation::<Queue>::new(|rng, _| match rng.below(2) {
        0 => Command::Add,
        _ => Command::Take { lease_millis: SECOND },
    });
    assert_reaches(only_takes.invariant(|queue| queue.leased.len() < 50).try_run(0..10), "");
}

#[test]
#[ignore = "needs time"]
fn command_arrives_at_the_end_of_a_lease_and_a_millisecond_from_it() {
    for lease in LEASES {
        for offset in [-1, 0, 1] {
            let simulation = queue(lease).check(move |step| {
                let mut ends = step.before.leased.values();
                ends.all(|until| until.wrapping_add_signed(offset) != step.meta.time.as_millis())
            });
            assert_reaches(simulation.try_run(0..10), "");
        }
    }
}

#[test]
#[ignore = "needs time"]
fn commands_lie_a_round_time_apart_or_have_the_same_time() {
    for gap in [0, 1, SECOND, 30 * SECOND, 600 * SECOND, DAY, 7 * DAY] {
        let simulation = queue(0).check(move |step| step.after.now - step.before.now != gap);
        assert_reaches(simulation.try_run(0..10), "\n2 command(s)");
    }
}

#[test]
#[ignore = "needs time"]
fn hundredth_job_is_reached_in_each_seed_and_the_300th_in_ten() {
    for seed in 0..3 {
        assert_reaches(queue(DAY).invariant(|queue| queue.added < 100).try_run([seed]), "");
    }
    assert_reaches(queue(DAY).invariant(|queue| queue.added < 300).try_run(0..10), "ending with");
}

#[test]
#[ignore = "needs time"]
fn correct_queue_passes() {
    queue(600 * SECOND)
        .invariant(|queue| (queue.waiting.len() + queue.leased.len()) as u64 <= queue.added)
        .check(|step| step.after.now >= step.before.now)
        .run(0..10);
}
