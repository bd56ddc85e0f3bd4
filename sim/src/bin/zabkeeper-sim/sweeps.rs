//! The commands that run many seeds: `sweep`, `hashes`, `mutants` and `bench`.

use crate::output::{print_error, print_summary};
use crate::progress::ProgressBar;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};
use zabkeeper_sim::plan::Plan;
use zabkeeper_sim::run::mutant_search::find_killing_seed;
use zabkeeper_sim::run::sweep::{SweepOptions, SweepSummary, sweep};
use zabkeeper_sim::run::{hashes, run};
use zabkeeper_sim::{Cluster, mutants};

pub(crate) fn run_sweep(
    options: &SweepOptions,
    mutant: Option<&str>,
    print_counts: bool,
) -> SweepSummary {
    #[expect(clippy::disallowed_methods, reason = "measures the wall time of the sweep")]
    let start = Instant::now();
    let progress = ProgressBar::new();
    let run_with_mutant = |seed| {
        let mut plan = Plan::generate(seed);
        plan.mutant = mutant.map(str::to_string);
        let report = run(&plan, false);
        if let Some(violation) = &report.violation {
            progress.print(&format!("seed {seed} fails: {}", violation.invariant));
        }
        report
    };
    let summary = sweep(options, run_with_mutant, |summary| {
        progress.show(summary.run_count, options.seed_count, summary.failure_count)
    });
    progress.finish();
    print_summary(&summary, start.elapsed().as_secs_f64(), print_counts, mutant);
    summary
}

/// Runs the seeds in a file, and compares each trace hash with the recorded one. Returns true if
/// all hashes match.
pub(crate) fn run_hashes(file: &Path, jobs: usize) -> bool {
    let text = std::fs::read_to_string(file).map_err(|error| error.to_string());
    match text.and_then(|text| hashes::verify(&text, jobs)) {
        Ok(seeds) => {
            println!("{seeds} seeds give the runs of {}", file.display());
            true
        }
        Err(error) => print_error(&format!("{}: {error}", file.display())),
    }
}

/// Maps the name of each planted bug to a seed that revealed it in an earlier run.
type KnownSeeds = BTreeMap<String, u64>;

pub(crate) fn read_known_seeds(file: Option<&Path>) -> Result<KnownSeeds, String> {
    let Some(file) = file else { return Ok(KnownSeeds::new()) };
    let file_error = |error: &dyn std::fmt::Display| format!("{}: {error}", file.display());
    let text = std::fs::read_to_string(file).map_err(|error| file_error(&error))?;
    let seed = |line: &str| {
        let (name, seed) = line.split_once(' ')?;
        Some((name.to_owned(), seed.parse().ok()?))
    };
    let all: Option<KnownSeeds> = text.lines().map(seed).collect();
    all.ok_or_else(|| file_error(&"a line is a bug's name and a seed"))
}

/// For each planted bug, searches for a seed that reveals it, and prints the results. Returns true
/// if all bugs are found.
pub(crate) fn run_mutants(
    options: &SweepOptions,
    only: Option<&str>,
    known_seeds: &KnownSeeds,
    save: Option<&Path>,
) -> bool {
    let mut killing_seeds = String::new();
    let names = mutants::ALL_MUTANTS.iter().map(|(mutant, _)| format!("{mutant:?}"));
    let names = std::iter::once(mutants::CANARY_MUTANT.to_string()).chain(names);
    let mut survivors = Vec::new();
    for name in names.filter(|name| only.is_none_or(|only| only == name)) {
        let known_result = known_seeds.get(&name).map(|seed| find_killing_seed(&name, *seed, 1, 1));
        let known_result = known_result.filter(|result| result.detection.is_some());
        let result = known_result.unwrap_or_else(|| {
            find_killing_seed(&name, options.first_seed, options.seed_count, options.jobs)
        });
        match &result.detection {
            Some((seed, violation)) => {
                killing_seeds.push_str(&format!("{name} {seed}\n"));
                println!(
                    "{name}: dies at seed {seed}, after {} seeds, of {}",
                    result.seeds_tried, violation.invariant
                );
            }
            None => {
                println!("{name}: SURVIVES {} seeds", result.seeds_tried);
                survivors.push(name);
            }
        }
    }
    if let Some(file) = save
        && let Err(error) = std::fs::write(file, killing_seeds)
    {
        return print_error(&error.to_string());
    }
    survivors.is_empty()
}

/// Measures and prints the speed of random runs, and of a run with ten requests per second and no
/// faults.
#[expect(clippy::disallowed_methods, reason = "measures wall time")]
pub(crate) fn run_bench(seeds: u64, seconds: u64) {
    let start = Instant::now();
    let options = SweepOptions { first_seed: 1, seed_count: seeds, jobs: 1, max_failures: 0 };
    let summary = sweep(&options, |seed| run(&Plan::generate(seed), false), |_| {});
    println!("random worlds, one core:");
    print_summary(&summary, start.elapsed().as_secs_f64(), false, None);

    let start = Instant::now();
    let mut cluster = Cluster::new(3, 1);
    cluster.wait_for_leader(Duration::from_secs(10));
    for second in 0..seconds {
        for tenth in 0..10 {
            let node = (tenth % 3 + 1) as u32;
            cluster.begin_set(node, &format!("bench/{tenth}"), &second.to_be_bytes());
            cluster.advance(Duration::from_millis(100));
        }
    }
    let wall_secs = start.elapsed().as_secs_f64();
    let simulated = cluster.now().as_secs_f64();
    println!(
        "three nodes, ten writes a second, one core: {simulated:.0} simulated seconds in \
         {wall_secs:.2} s ({:.0} s/s)",
        simulated / wall_secs
    );
}
