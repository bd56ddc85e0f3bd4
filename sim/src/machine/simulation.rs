//! The interface with which users test their machines.

use super::reference::{Generator, Invariant, Reference};
use super::replica::{DETERMINISM_ADVICE, DETERMINISM_CHECK};
use crate::check::global_log::DIGEST_CHECK;
use crate::panics::suppress_panic_output;
use crate::plan::Plan;
use crate::report::RunReport;
use crate::run::shrink::shrink_with;
use crate::run::simulate;
use crate::violation::Violation;
use std::fmt::{self, Debug};
use std::sync::{Arc, Once};
use zabkeeper_core::types::Rng;
use zabkeeper_machine::Machine;

const MAX_SHRINK_TRIES: usize = 100;

/// Tests a [`Machine`] on simulated ensembles, with the code that runs it in production.
///
/// Each seed determines the number of nodes, the clients' calls, and the faults: lost and reordered
/// messages, partitions, crashes, slow and full disks, and changes of the members. A run checks that
///
/// - `apply` is deterministic, and does not panic;
/// - a state that is restored from a snapshot equals the original;
/// - every response and every read is linearizable;
/// - your invariants hold after every command.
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
///     .run(0..2);
/// ```
#[must_use = "nothing happens without `run`"]
pub struct Simulation<M: Machine> {
    generator: Generator<M>,
    invariants: Vec<Invariant<M>>,
}

/// The first check that a [`Simulation`] has found violated.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct SimulationFailure {
    /// The seed of the run.
    pub seed: u64,
    /// What should hold, such as "apply is deterministic".
    pub check: &'static str,
    /// What has happened, and the last commands, in the smallest run that fails the same check.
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
    pub fn new(generator: impl Fn(&mut Rng, &M) -> M::Command + Send + Sync + 'static) -> Self {
        Self { generator: Arc::new(generator), invariants: Vec::new() }
    }

    /// Adds a condition that must hold after every command.
    pub fn invariant(mut self, holds: impl Fn(&M) -> bool + Send + Sync + 'static) -> Self {
        self.invariants.push(Arc::new(holds));
        self
    }

    /// Runs the seeds, such as `0..100`.
    ///
    /// # Panics
    /// At the first seed that fails a check.
    #[track_caller]
    pub fn run(&self, seeds: impl IntoIterator<Item = u64>) {
        if let Err(failure) = self.try_run(seeds) {
            panic!("{failure}");
        }
    }

    /// Like [`Self::run`], but returns the failure.
    pub fn try_run(&self, seeds: impl IntoIterator<Item = u64>) -> Result<(), SimulationFailure> {
        // Shrinking repeats a panic hundreds of times. The hook leaves all other panics alone.
        static HOOK: Once = Once::new();
        HOOK.call_once(suppress_panic_output);
        for seed in seeds {
            let plan = Plan::for_machine(seed);
            let report = self.run_plan(&plan);
            let Some(first) = report.violation.clone() else { continue };
            let shrunk = shrink_with(&plan, report, MAX_SHRINK_TRIES, &|plan| self.run_plan(plan));
            let violation = shrunk.and_then(|it| it.report.violation).unwrap_or(first);
            let (check, detail) = (violation.invariant, violation.detail);
            return Err(SimulationFailure { seed, check, detail });
        }
        Ok(())
    }

    fn run_plan(&self, plan: &Plan) -> RunReport {
        let reference = Reference::new(Arc::clone(&self.generator), self.invariants.clone());
        let mut report = simulate(plan, false, Some(Box::new(reference)));
        // A node has got another response than the reference and its copy, which agreed by chance.
        if let Some(violation) = report.violation.as_mut().filter(|it| it.invariant == DIGEST_CHECK)
        {
            let (_, commands) = violation.detail.split_once('\n').unwrap_or_default();
            let detail =
                format!("two nodes give different responses. {DETERMINISM_ADVICE}\n{commands}");
            *violation = Violation::new(DETERMINISM_CHECK, detail);
        }
        report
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
