//! The interface with which users test their machines.

use super::checker::{Condition, DETERMINISM_ADVICE, DETERMINISM_CHECK, Transition};
use super::history::History;
use super::reference::{Generator, Reference};
use super::replay::explain;
use super::text::show_millis;
use crate::check::global_log::DIGEST_CHECK;
use crate::panics::{catch_as_violation, suppress_panic_output};
use crate::plan::Plan;
use crate::violation::Violation;
use crate::world::World;
use std::fmt::{self, Debug};
use std::io::{self, Write};
use std::panic::Location;
use std::sync::{Arc, Once};
use zabkeeper_core::types::Rng;
use zabkeeper_machine::Machine;

/// Tests a [`Machine`] on simulated ensembles, with the code that runs it in production.
///
/// Each seed determines the number of nodes, the clients' calls, and the faults: lost and reordered
/// messages, partitions, crashes, slow and full disks, and changes of the members. A run applies at
/// least 500 commands, between which `meta.time` advances by anything from nothing to weeks. It
/// checks that
///
/// - `apply` is deterministic, and does not panic;
/// - states, commands and responses are the same after they have been stored;
/// - `apply` changes no earlier clone, if the machine sets [`Machine::CLONE_IS_SNAPSHOT`];
/// - every response and every read is linearizable, and a repeated `propose_once` is applied once;
/// - your invariants and checks hold after every command.
///
/// If the state contains a deadline in milliseconds since 1970, some commands arrive exactly at
/// that time, or a millisecond before or after it.
///
/// The same seed repeats the same run, unless your closure or `apply` depends on the order of a
/// `HashMap`.
///
/// A run also checks Zabkeeper's own protocol, under names such as `DurableBeforeAck`. If such a
/// check fails although `apply` is deterministic, please report it as a bug, with the seed.
///
/// A simulation can miss these mistakes:
///
/// - `apply` reads a real clock, but the result stays the same during a run of about a second.
/// - `apply` depends on something that differs only between processes, such as an environment
///   variable.
/// - A field is wrong, but neither `PartialEq` nor any response reveals it.
/// - A state that cannot be stored exists only briefly. After the first 100 commands, a state above
///   512 bytes is stored less often, down to every 32nd command.
///
/// ```
/// # use serde::{Deserialize, Serialize};
/// # use zabkeeper_machine::{EntryMeta, Machine};
/// # #[derive(Clone, Default, Debug, PartialEq, Serialize, Deserialize)]
/// # struct Counter(u64);
/// # impl Machine for Counter {
/// #     const NAME: &'static str = "counter";
/// #     type Command = u64;
/// #     type Response = ();
/// #     fn apply(&mut self, _: EntryMeta, amount: u64) { self.0 += amount }
/// # }
/// use zabkeeper_sim::Simulation;
///
/// Simulation::<Counter>::new(|rng, _state| 2 * rng.below(100))
///     .invariant(|counter| counter.0 % 2 == 0)
///     .check(|step| step.after.0 == step.before.0 + step.command)
///     .run(0..2);
/// ```
#[must_use = "nothing happens without `run`"]
pub struct Simulation<M: Machine> {
    generator: Generator<M>,
    conditions: Vec<Condition<M>>,
}

/// The first check that a [`Simulation`] has found violated.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct SimulationFailure {
    /// The seed of the run.
    pub seed: u64,
    /// What should hold, such as "apply is deterministic".
    pub check: &'static str,
    /// What has happened, and the last of the commands that are needed for it.
    pub detail: String,
}

impl<M> Simulation<M>
where
    M: Machine + PartialEq + Sync,
    M::Command: Clone + Debug,
    M::Response: Sync,
{
    /// `generator` chooses each command from random numbers, and from the latest committed state.
    /// Other commands may be committed first.
    ///
    /// [`Rng`] has methods of its own, such as `below`, and works with the traits of `rand` 0.10.
    pub fn new(generator: impl Fn(&mut Rng, &M) -> M::Command + Send + Sync + 'static) -> Self {
        Self { generator: Arc::new(generator), conditions: Vec::new() }
    }

    /// Adds a condition that must hold for the state after every command. It fails if it returns
    /// `false` or panics.
    #[track_caller]
    pub fn invariant(self, holds: impl Fn(&M) -> bool + Send + Sync + 'static) -> Self {
        self.with_condition(true, move |step| holds(step.after))
    }

    /// Like [`Self::invariant`], but the condition also sees the command, its time, its response
    /// and the state before it.
    ///
    /// It should depend only on its argument, because the search for a short failure applies
    /// commands again.
    #[track_caller]
    pub fn check(self, holds: impl Fn(&Transition<'_, M>) -> bool + Send + Sync + 'static) -> Self {
        self.with_condition(false, holds)
    }

    #[track_caller]
    fn with_condition(
        mut self,
        is_invariant: bool,
        holds: impl Fn(&Transition<'_, M>) -> bool + Send + Sync + 'static,
    ) -> Self {
        let earlier = self.conditions.iter().filter(|other| other.is_invariant == is_invariant);
        let kind = if is_invariant { "invariant" } else { "check" };
        let name = format!("{kind} {}", earlier.count() + 1);
        let location = Location::caller();
        self.conditions.push(Condition { name, location, is_invariant, holds: Arc::new(holds) });
        self
    }

    /// Runs the seeds, such as `0..100`, and prints one line about what they have covered. The line
    /// goes to the standard error, also under `cargo test`.
    ///
    /// # Panics
    /// At the first seed that fails a check.
    #[track_caller]
    pub fn run(&self, seeds: impl IntoIterator<Item = u64>) {
        match self.run_seeds(seeds) {
            Ok(coverage) => {
                // `cargo test` would hide the output of `eprintln!` in a test that passes.
                let line = format!("simulation of {}: {coverage}\n", M::NAME);
                let _ = io::stderr().write_all(line.as_bytes());
            }
            Err(failure) => panic!("{failure}"),
        }
    }

    /// Like [`Self::run`], but returns the failure, and prints nothing.
    pub fn try_run(&self, seeds: impl IntoIterator<Item = u64>) -> Result<(), SimulationFailure> {
        self.run_seeds(seeds).map(drop)
    }

    fn run_seeds(
        &self,
        seeds: impl IntoIterator<Item = u64>,
    ) -> Result<Coverage, SimulationFailure> {
        // Shrinking repeats a panic hundreds of times. The hook leaves all other panics alone.
        static HOOK: Once = Once::new();
        HOOK.call_once(suppress_panic_output);
        let mut coverage = Coverage::default();
        for seed in seeds {
            let mut world = World::new(Plan::for_machine(seed), false);
            let reference = Reference::new(Arc::clone(&self.generator), &self.conditions);
            let result = catch_as_violation(|| world.run_machine(Box::new(reference)));
            let reference = world.checks.log.machine.as_ref().expect("the run has stored it");
            let history: &History<M> = reference.history().downcast_ref().expect("this machine");
            if let Err(violation) = result {
                let commands = history.decoded_commands();
                let Violation { invariant: check, detail } =
                    explain(&self.conditions, commands, blame_machine(violation));
                return Err(SimulationFailure { seed, check, detail });
            }
            coverage.seeds += 1;
            coverage.commands += history.commands.len();
            coverage.millis += history.span_millis();
            coverage.faults += injected_faults(&world);
        }
        Ok(coverage)
    }
}

/// Digests differ if a node gets another response than the reference and its copy, which have
/// agreed by chance.
fn blame_machine(violation: Violation) -> Violation {
    if violation.invariant != DIGEST_CHECK {
        return violation;
    }
    let detail = format!("two nodes give different responses. {DETERMINISM_ADVICE}");
    Violation::new(DETERMINISM_CHECK, detail)
}

/// Lost and delayed messages do not count. An ambush is also counted as the fault that it injects.
fn injected_faults(world: &World) -> u64 {
    let is_fault = |name: &str| name.starts_with("fault: ") && name != "fault: ambush";
    world.event_counts.iter().filter(|(name, _)| is_fault(name)).map(|(_, count)| count).sum()
}

/// The totals of the runs that have passed.
#[derive(Default)]
struct Coverage {
    seeds: u64,
    commands: usize,
    millis: u64,
    faults: u64,
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seeds, commands, millis, faults } = self;
        let plural = if *seeds == 1 { "" } else { "s" };
        let time = show_millis(*millis);
        write!(f, "{seeds} seed{plural}, {commands} commands, {time} of meta.time, {faults} faults")
    }
}

impl<M: Machine> Debug for Simulation<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Simulation").field("machine", &M::NAME).finish_non_exhaustive()
    }
}

impl fmt::Display for SimulationFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, check, detail } = self;
        write!(
            f,
            "seed {seed} fails the check \"{check}\": {detail}\nrepeat it with .run([{seed}])"
        )
    }
}

impl std::error::Error for SimulationFailure {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::history::ClientCall;
    use serde::{Deserialize, Serialize};
    use zabkeeper_machine::EntryMeta;
    use zabkeeper_tree::api::RequestResult;

    #[derive(Clone, Default, Debug, PartialEq, Serialize, Deserialize)]
    struct Counter(u64);

    impl Machine for Counter {
        const NAME: &'static str = "counter";
        type Command = ();
        type Response = u64;

        fn apply(&mut self, _: EntryMeta, (): ()) -> u64 {
            self.0 += 1;
            self.0
        }
    }

    #[test]
    #[ignore = "needs time"]
    fn every_seed_is_deep() {
        for seed in 0..10 {
            let mut world = World::new(Plan::for_machine(seed), false);
            let reference = Reference::<Counter>::new(Arc::new(|_, _| ()), &[]);
            world.run_machine(Box::new(reference)).unwrap();
            let reference = world.checks.log.machine.as_ref().unwrap();
            let history: &History<Counter> = reference.history().downcast_ref().unwrap();
            let is_answered_repeat = |call: &&ClientCall| match call.outcome {
                Some((_, RequestResult::Done { revision, .. })) => {
                    call.op.kind.is_write() && !history.was_applied(revision)
                }
                _ => false,
            };
            let repeats = world.history.calls.iter().filter(is_answered_repeat).count();
            let faults_ended_at = world.quiet_period.as_ref().unwrap().started_at;
            let calls = world.history.calls.iter().filter(|call| call.op.kind.is_write());
            let answers = calls.filter_map(|call| match call.outcome {
                Some((at, RequestResult::Done { .. })) => Some(at),
                _ => None,
            });
            let during_faults = answers.filter(|at| *at < faults_ended_at).count();
            assert!(during_faults >= 200, "seed {seed}");
            assert!(history.commands.len() >= 500, "seed {seed}");
            assert!(history.span_millis() > 14 * 86_400_000, "seed {seed}");
            assert!(injected_faults(&world) >= 3, "seed {seed}");
            assert!(repeats >= 5, "seed {seed}");
        }
    }
}
