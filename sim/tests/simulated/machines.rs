//! What `Simulation` finds in the machines of users.

#![expect(clippy::disallowed_types, reason = "the simulation must find the order of a hash map")]

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use zabkeeper_core::mutants::{self, Mutant};
use zabkeeper_machine::{EntryMeta, Machine};
use zabkeeper_sim::{Simulation, SimulationFailure};

const NO_BUG: u8 = 0;
const HASH_ORDER: u8 = 1;
const STATIC_COUNTER: u8 = 2;
const SKIPPED_FIELD: u8 = 3;
const PANIC: u8 = 4;
const LARGE: u8 = 5;

/// Jobs, of which `Take` removes the lowest.
#[derive(Clone, Default, Debug, PartialEq, Serialize, Deserialize)]
struct Jobs<const BUG: u8> {
    waiting: HashMap<u64, String>,
    added_at: BTreeMap<(u64, u64), u64>,
    #[serde(skip)]
    last_taken: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Command {
    Add(u64),
    Take,
}

impl<const BUG: u8> Machine for Jobs<BUG> {
    const NAME: &'static str = "jobs";
    type Command = Command;
    type Response = Option<u64>;

    fn apply(&mut self, meta: EntryMeta, command: Command) -> Option<u64> {
        static NEXT_TICKET: AtomicU64 = AtomicU64::new(0);
        let Command::Add(job) = command else {
            let mut jobs = self.waiting.keys().copied();
            let job = if BUG == HASH_ORDER { jobs.next() } else { jobs.min() };
            assert!(BUG != PANIC || job.is_some(), "no job");
            self.last_taken = job.filter(|_| BUG == SKIPPED_FIELD);
            return job.inspect(|job| drop(self.waiting.remove(job)));
        };
        self.waiting.insert(job, "x".repeat(if BUG == LARGE { 40_000 } else { 1 }));
        self.added_at.insert((job, 0), meta.time.as_millis());
        (BUG == STATIC_COUNTER).then(|| NEXT_TICKET.fetch_add(1, Ordering::Relaxed))
    }
}

fn simulation<const BUG: u8>() -> Simulation<Jobs<BUG>> {
    Simulation::new(
        |rng, _| if rng.below(3) == 0 { Command::Take } else { Command::Add(rng.below(9)) },
    )
}

#[track_caller]
fn assert_finds(
    result: Result<(), SimulationFailure>,
    check: &str,
    part: &str,
) -> SimulationFailure {
    let failure = result.unwrap_err();
    let text = failure.to_string();
    assert!(failure.check == check && text.contains(part), "{text}");
    assert!(text.starts_with(&format!("seed {} ", failure.seed)), "{text}");
    failure
}

#[test]
#[ignore = "needs time"]
fn simulation_finds_the_usual_mistakes_of_machines() {
    let deterministic = "apply is deterministic";
    assert_finds(simulation::<HASH_ORDER>().try_run(0..10), deterministic, ": Take\n");
    assert_finds(simulation::<STATIC_COUNTER>().try_run(0..10), deterministic, "responses Some(");
    let snapshot = "a restored snapshot equals the state";
    assert_finds(simulation::<SKIPPED_FIELD>().try_run(0..10), snapshot, "last_taken: None");
    assert_finds(simulation::<PANIC>().try_run(0..10), "apply does not panic", "on Take: no job");
}

#[test]
#[ignore = "needs time"]
fn failed_invariant_is_shrunk_to_its_commands_and_repeats_with_its_seed() {
    let simulation =
        simulation::<NO_BUG>().invariant(|_| true).invariant(|it| it.waiting.len() < 2);
    let failure = assert_finds(simulation.try_run(0..10), "the invariants hold", "invariant 2");
    assert!((2..8).any(|it| failure.detail.contains(&format!("\n{it} command(s)"))), "{failure}");
    assert_eq!(simulation.try_run([failure.seed]).unwrap_err().check, failure.check);
}

#[test]
#[ignore = "needs time"]
fn simulation_finds_a_planted_stale_read() {
    let result =
        mutants::with(Some(Mutant::ReadWithoutRound), || simulation::<NO_BUG>().try_run(0..1000));
    assert_finds(result, "Linearizable (23)", "had been answered before");
}

#[test]
#[ignore = "needs time"]
fn correct_machine_passes_a_thousand_seeds() {
    simulation::<NO_BUG>().invariant(|jobs| jobs.waiting.len() <= 9).run(0..1000);
}

#[test]
#[ignore = "needs time"]
fn machine_whose_state_has_several_chunks_passes() {
    simulation::<LARGE>().run(0..10);
}

#[derive(Clone, Default, Debug, PartialEq, Serialize, Deserialize)]
struct Ratio(f64);

impl Machine for Ratio {
    const NAME: &'static str = "ratio";
    type Command = String;
    type Response = f64;

    fn apply(&mut self, _: EntryMeta, _: String) -> f64 {
        self.0 = f64::NAN;
        self.0
    }
}

#[test]
#[ignore = "needs time"]
fn nan_equals_itself_and_an_oversized_command_is_reported() {
    Simulation::<Ratio>::new(|_, _| String::new()).run([1]);
    let oversized = Simulation::<Ratio>::new(|_, _| "x".repeat(2 << 20)).try_run([1]);
    assert_finds(oversized, "commands can be stored", "is too large");
}

#[test]
fn command_that_changes_in_the_log_is_reported() {
    #[derive(Clone, Default, Debug, PartialEq, Serialize, Deserialize)]
    struct Patched;

    impl Machine for Patched {
        const NAME: &'static str = "patched";
        type Command = Option<Option<u8>>;
        type Response = ();

        fn apply(&mut self, _: EntryMeta, _: Self::Command) {}
    }

    let result = Simulation::<Patched>::new(|_, _| Some(None)).try_run([1]);
    assert_finds(result, "commands can be stored", "Some(None) is deserialized as None");
}
