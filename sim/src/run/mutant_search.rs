//! Searches for seeds that detect mutants.

use super::run;
use super::sweep::{SweepOptions, sweep};
use crate::plan::Plan;
use crate::violation::Violation;
use std::fmt::Debug;

/// Result of the search for a seed that detects a mutant.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct MutantResult {
    pub name: String,
    /// First seed that detected the mutant, with the violation.
    pub detection: Option<(u64, Violation)>,
    pub seeds_tried: u64,
}

/// Runs up to `max_seeds` seeds until one detects the mutant `name`.
pub fn find_killing_seed(name: &str, first_seed: u64, max_seeds: u64, jobs: usize) -> MutantResult {
    let run_seed = |seed| {
        let mut plan = Plan::generate(seed);
        plan.mutant = Some(name.to_string());
        let mut report = run(&plan, false);
        // A failure counts only if the seed passes without the mutant.
        plan.mutant = None;
        if report.violation.is_some() && run(&plan, false).violation.is_some() {
            report.violation = None;
        }
        report
    };
    let options = SweepOptions { first_seed, seed_count: max_seeds, jobs, max_failures: 1 };
    let summary = sweep(&options, run_seed, |_| {});
    let first = summary.failures.into_iter().next();
    MutantResult {
        name: name.to_string(),
        detection: first.and_then(|(seed, report)| Some((seed, report.violation?))),
        seeds_tried: summary.run_count,
    }
}
