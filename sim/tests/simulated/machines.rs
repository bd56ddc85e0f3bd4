//! What `Simulation` finds in the machines of users.

#![expect(clippy::disallowed_types, reason = "the simulation must find the order of a hash map")]

use rand::RngExt;
use rand::seq::IndexedRandom;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::{env, process};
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
    const CLONE_IS_SNAPSHOT: bool = true;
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
pub(crate) fn assert_finds(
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
    assert_finds(simulation::<STATIC_COUNTER>().try_run(0..10), deterministic, "other: Some(");
    let snapshot = "a restored snapshot equals the state";
    assert_finds(simulation::<SKIPPED_FIELD>().try_run(0..10), snapshot, "last_taken: None");
    for seed in 0..3 {
        let result = simulation::<PANIC>().try_run([seed]);
        let failure = assert_finds(result, "apply does not panic", "on Take: no job");
        assert!(failure.detail.contains("\n1 command(s) of"), "{failure}");
    }
}

#[test]
#[ignore = "needs time"]
fn failed_invariant_is_shrunk_to_its_commands_and_repeats_with_its_seed() {
    let simulation =
        simulation::<NO_BUG>().invariant(|_| true).invariant(|it| it.waiting.len() < 2);
    let failure = assert_finds(simulation.try_run(0..10), "the invariants hold", "invariant 2");
    assert!(failure.detail.contains("\n2 command(s)"), "{failure}");
    assert_eq!(simulation.try_run([failure.seed]).unwrap_err().check, failure.check);
}

#[test]
#[ignore = "needs minutes"]
fn simulation_finds_a_planted_stale_read() {
    let result =
        mutants::with(Some(Mutant::ReadWithoutRound), || simulation::<NO_BUG>().try_run(0..1000));
    assert_finds(result, "Linearizable (23)", "had been answered before");
}

#[test]
#[ignore = "needs minutes"]
fn correct_machine_passes_many_seeds() {
    let seeds = env::var("SEEDS").map_or(200, |seeds| seeds.parse().unwrap());
    let first = env::var("FIRST_SEED").map_or(0, |seed| seed.parse().unwrap());
    simulation::<NO_BUG>().invariant(|jobs| jobs.waiting.len() <= 9).run(first..first + seeds);
}

#[test]
#[ignore = "needs minutes"]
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

/// Keeps its last command.
#[derive(Clone, Default, Debug, PartialEq, Serialize, Deserialize)]
struct Last<T>(T);

impl<T> Machine for Last<T>
where
    T: Clone + Default + Debug + Serialize + DeserializeOwned + Send + 'static,
{
    const NAME: &'static str = "last";
    type Command = T;
    type Response = ();

    fn apply(&mut self, _: EntryMeta, command: T) {
        self.0 = command;
    }
}

#[test]
fn command_that_changes_in_the_log_is_reported() {
    let result = Simulation::<Last<Option<Option<u8>>>>::new(|_, _| Some(None)).try_run([1]);
    assert_finds(result, "commands can be stored", "Some(None) is deserialized as None");
}

#[test]
fn command_whose_digits_are_swapped_in_the_log_is_reported() {
    #[derive(Clone, Default, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(from = "u8")]
    struct Swapped(u8);

    impl From<u8> for Swapped {
        fn from(number: u8) -> Self {
            Self(number % 10 * 10 + number / 10)
        }
    }

    let result = Simulation::<Last<Swapped>>::new(|_, _| Swapped(12)).try_run([1]);
    assert_finds(result, "commands can be stored", "Swapped(12) is deserialized as Swapped(21)");
}

#[test]
fn response_that_changes_when_it_is_stored_is_reported() {
    #[derive(Clone, Default, Debug, PartialEq, Serialize, Deserialize)]
    struct Receipt {
        #[serde(skip)]
        number: u8,
    }

    #[derive(Clone, Default, Debug, PartialEq, Serialize, Deserialize)]
    struct Till;

    impl Machine for Till {
        const NAME: &'static str = "till";
        type Command = bool;
        type Response = (Option<Option<u8>>, Receipt);

        fn apply(&mut self, _: EntryMeta, is_nested: bool) -> Self::Response {
            (is_nested.then_some(None), Receipt { number: u8::from(!is_nested) })
        }
    }

    for (is_nested, original) in [(true, "original: (Some(None)"), (false, "number: 1")] {
        let result = Simulation::<Till>::new(move |_, _| is_nested).try_run([1]);
        assert_finds(result, "responses can be stored", original);
    }
}

#[test]
fn state_that_cannot_be_stored_is_reported_with_the_cause() {
    #[derive(Clone, Default, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Peer {
        #[default]
        Unknown,
        /// serde writes the address in binary, but reads it as text.
        Known { address: SocketAddr },
        #[serde(skip)]
        Secret,
    }

    impl Machine for Peer {
        const NAME: &'static str = "peer";
        type Command = Option<SocketAddr>;
        type Response = ();

        fn apply(&mut self, _: EntryMeta, address: Option<SocketAddr>) {
            *self = address.map_or(Self::Secret, |address| Self::Known { address });
        }
    }

    let check = "a restored snapshot equals the state";
    let undecodable = Simulation::<Peer>::new(|_, _| "127.0.0.1:1".parse().ok()).try_run([1]);
    assert_finds(undecodable, check, "cannot be deserialized: invalid type");
    let unencodable = Simulation::<Peer>::new(|_, _| None).try_run([1]);
    assert_finds(unencodable, check, "Peer::Secret cannot be serialized");
}

#[test]
#[ignore = "needs time"]
fn machine_with_nan_in_a_hash_map_passes() {
    #[derive(Clone, Default, Debug, PartialEq, Serialize, Deserialize)]
    struct Means(HashMap<u64, f64>);

    impl Machine for Means {
        const NAME: &'static str = "means";
        type Command = u64;
        type Response = Self;

        fn apply(&mut self, _: EntryMeta, key: u64) -> Self {
            self.0.insert(key, f64::NAN);
            self.clone()
        }
    }

    Simulation::<Means>::new(|rng, _| rng.below(9)).run(0..2);
}

#[test]
fn failed_check_names_its_line_and_shows_the_command_with_its_response() {
    let line = line!() + 1;
    let simulation = simulation::<NO_BUG>().check(|step| step.response.is_none());
    let part = format!("{}:{line}:", file!());
    let failure = assert_finds(simulation.try_run([1]), "the invariants hold", &part);
    for part in ["check 1 fails", "^ first difference", "\n2 command(s)", ": Take -> Some("] {
        assert!(failure.detail.contains(part), "{failure}");
    }
}

#[test]
fn panics_of_invariants_and_generators_are_blamed_on_them() {
    let line = line!() + 1;
    let invariant = simulation::<NO_BUG>().invariant(|_| panic!("too many"));
    let failure = assert_finds(invariant.try_run([1]), "the invariants hold", "with too many");
    assert!(failure.detail.starts_with(&format!("{}:{line}:", file!())), "{failure}");
    let generator = Simulation::<Last<u8>>::new(|_, _| panic!("no choice"));
    assert_finds(generator.try_run([1]), "the generator does not panic", "no choice");
}

#[test]
fn generator_can_use_the_traits_of_rand() {
    let simulation = Simulation::<Last<u32>>::new(|rng, _| {
        rng.random_range(1..=3) + [10, 20].choose(rng).unwrap() + 100 * rng.below(2) as u32
    });
    let result = simulation.check(|step| *step.command != 123).try_run([1]);
    assert_finds(result, "the invariants hold", ": 123 -> ()");
}

#[test]
#[ignore = "needs time"]
fn summary_is_visible_under_cargo_test() {
    let test = "machines::machine_with_nan_in_a_hash_map_passes";
    let mut program = process::Command::new(env::current_exe().unwrap());
    let output = program.args([test, "--ignored"]).env_remove("RUST_TEST_NOCAPTURE").output();
    let text = String::from_utf8(output.unwrap().stderr).unwrap();
    assert!(text.starts_with("simulation of means: 2 seeds, "), "{text}");
    assert!(text.contains(" days of meta.time, ") && text.ends_with(" faults\n"), "{text}");
    assert_eq!(text.lines().count(), 1, "{text}");
}

/// A sum that all clones share.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(from = "u64", into = "u64")]
struct Shared<const CLONE_IS_SNAPSHOT: bool>(Arc<Mutex<u64>>);

impl<const C: bool> From<u64> for Shared<C> {
    fn from(sum: u64) -> Self {
        Self(Arc::new(Mutex::new(sum)))
    }
}

impl<const C: bool> From<Shared<C>> for u64 {
    fn from(shared: Shared<C>) -> Self {
        *shared.0.lock().unwrap()
    }
}

impl<const C: bool> PartialEq for Shared<C> {
    fn eq(&self, other: &Self) -> bool {
        u64::from(self.clone()) == u64::from(other.clone())
    }
}

impl<const C: bool> Machine for Shared<C> {
    const NAME: &'static str = "shared";
    const CLONE_IS_SNAPSHOT: bool = C;
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _: EntryMeta, amount: u64) -> u64 {
        let mut sum = self.0.lock().unwrap();
        *sum += amount;
        *sum
    }
}

#[test]
#[ignore = "needs time"]
fn clones_may_share_their_data_unless_the_machine_promises_otherwise() {
    let correct =
        Simulation::<Shared<false>>::new(|_, _| 1).check(|step| step.before != step.after);
    correct.run(0..2);
    let limited = correct.invariant(|shared| *shared != Shared::from(3));
    assert_finds(limited.try_run([0]), "the invariants hold", "\n3 command(s) of");
    let result = Simulation::<Shared<true>>::new(|_, _| 1).try_run([0]);
    assert_finds(result, "a clone is a snapshot", "Remove CLONE_IS_SNAPSHOT");
}
