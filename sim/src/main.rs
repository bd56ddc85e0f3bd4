//! Command line of the simulator.

use clap::{Parser, Subcommand};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};
use zabkeeper_sim::report::timeline::render_timeline;
use zabkeeper_sim::report::view::{TimeWindow, render_page};
use zabkeeper_sim::run::plan::Plan;
use zabkeeper_sim::run::progress::ProgressBar;
use zabkeeper_sim::run::shrink::shrink;
use zabkeeper_sim::run::sweep::{SweepOptions, SweepSummary, sweep};
use zabkeeper_sim::run::{RunReport, catch_panics, hashes, mutants, run};
use zabkeeper_sim::{Cluster, explore, faults_real};

/// A sweep over many seeds would spend a tenth of its time in the system's allocator. Mimalloc is
/// faster.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs Zabkeeper's consensus core in a simulation with random faults, and checks every invariant
/// after every event.
#[derive(Parser)]
#[command(name = "zabkeeper-sim", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run one seed, and print a summary of its plan and the verdict
    Run {
        /// The seed of the plan
        #[arg(long)]
        seed: u64,
        /// Print every event
        #[arg(long)]
        trace: bool,
        /// Print one column per node and one line per change
        ///
        /// Legend: A node with `looking rN` looks for a leader in round N. `elected nX` considers
        /// node X elected. `proposes eN` proposes epoch N as a new leader, and `promises eN nX`
        /// promises epoch N to node X. `leads eN from T` becomes the established leader of epoch N,
        /// whose initial history ends at log position T. `follows nX in eN` follows node X and
        /// serves clients. `gives up: WHY` stops leading, and `leaves: WHY` leaves the leader.
        /// `cut to T` truncates the log after T, and `snapshot T` replaces it with a snapshot up to
        /// T. `CRASH`, `start`, `paused`, `goes on`, `HALT` and `WIPED` are events of the machine.
        /// Injected faults have their own lines, which begin with `==`
        #[arg(long)]
        timeline: bool,
        /// If the run fails, print this many of its last events
        #[arg(long, default_value_t = 40)]
        last: usize,
        /// Inject this bug into the core
        #[arg(long)]
        mutant: Option<String>,
        #[command(flatten)]
        diagram: DiagramArgs,
    },
    /// Run many seeds
    Sweep {
        /// Number of seeds
        #[arg(long)]
        seeds: u64,
        /// The first seed
        #[arg(long, default_value_t = 1)]
        from: u64,
        /// Number of threads
        #[arg(long, default_value_t = 2)]
        jobs: usize,
        /// Stop after this number of failures; 0 for never
        #[arg(long, default_value_t = 0)]
        stop_after: u64,
        /// Inject this bug into the core
        #[arg(long)]
        mutant: Option<String>,
        /// Print how often each transition and fault occurred
        #[arg(long)]
        marks: bool,
        /// Fail if the sweep misses a transition or fault that a few thousand seeds should cover
        #[arg(long)]
        expect_marks: bool,
    },
    /// Run a plan from a file
    Replay {
        /// The file, as written by `shrink --save`
        plan: PathBuf,
        /// Print every event
        #[arg(long)]
        trace: bool,
        /// Print one column per node and one line per change
        #[arg(long)]
        timeline: bool,
        /// If the run fails, print this many of its last events
        #[arg(long, default_value_t = 40)]
        last: usize,
        #[command(flatten)]
        diagram: DiagramArgs,
    },
    /// Reduce a failing plan to as few faults and requests as possible
    Shrink {
        /// The seed of the plan
        #[arg(long, conflicts_with = "plan")]
        seed: Option<u64>,
        /// The file with the plan
        #[arg(long, required_unless_present = "seed")]
        plan: Option<PathBuf>,
        /// Inject this bug into the core
        #[arg(long)]
        mutant: Option<String>,
        /// Maximum number of plans to try
        #[arg(long, default_value_t = 3000)]
        budget: usize,
        /// Write the result to this file
        #[arg(long)]
        save: Option<PathBuf>,
    },
    /// Measure the speed of the simulation on one core
    Bench {
        /// Number of random plans to run
        #[arg(long, default_value_t = 200)]
        seeds: u64,
        /// Duration of an additional run with three nodes and few requests, in simulated seconds
        #[arg(long, default_value_t = 5000)]
        seconds: u64,
    },
    /// Inject each known bug in turn, and count the seeds until it is found
    Mutants {
        /// Maximum number of seeds to try for each bug
        #[arg(long, default_value_t = 2000)]
        budget: u64,
        /// The first seed
        #[arg(long, default_value_t = 1)]
        from: u64,
        /// Number of threads
        #[arg(long, default_value_t = 2)]
        jobs: usize,
        /// Inject only this bug
        #[arg(long)]
        only: Option<String>,
        /// A file that lists, for each bug, a seed that found it earlier. These seeds are tried
        /// first
        #[arg(long)]
        known: Option<PathBuf>,
        /// Write the seeds that found a bug to this file
        #[arg(long)]
        save: Option<PathBuf>,
    },
    Explore(explore::command::Args),
    /// Run the seeds listed in a file, and check that each run still has the trace hash recorded
    /// there
    ///
    /// `UPDATE=1 cargo test -p zabkeeper-sim --test seeds` rewrites the file.
    Hashes {
        /// The file with the hashes
        file: PathBuf,
        /// Number of threads
        #[arg(long, default_value_t = 2)]
        jobs: usize,
    },
    /// Run real daemons on this machine under real faults, and check the answers to clients
    Real(faults_real::Args),
}

/// For each planted bug, searches for a seed that reveals it, and prints the results. Returns true
/// if all bugs are found.
fn run_mutants(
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
        let first =
            known_seeds.get(&name).map(|seed| mutants::find_killing_seed(&name, *seed, 1, 1));
        let first = first.filter(|result| result.detection.is_some());
        let result = first.unwrap_or_else(|| {
            mutants::find_killing_seed(&name, options.first_seed, options.seeds, options.jobs)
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
    let saved = save.map_or(Ok(()), |file| std::fs::write(file, killing_seeds));
    saved.map_err(|why| print_error(&why.to_string())).is_ok() && survivors.is_empty()
}

/// Maps the name of each planted bug to a seed that revealed it in an earlier run.
type KnownSeeds = BTreeMap<String, u64>;

fn read_known_seeds(file: Option<&Path>) -> Result<KnownSeeds, String> {
    let Some(file) = file else { return Ok(KnownSeeds::new()) };
    let file_error = |why: &dyn std::fmt::Display| format!("{}: {why}", file.display());
    let text = std::fs::read_to_string(file).map_err(|why| file_error(&why))?;
    let seed = |line: &str| {
        let (name, seed) = line.split_once(' ')?;
        Some((name.to_owned(), seed.parse().ok()?))
    };
    let all: Option<KnownSeeds> = text.lines().map(seed).collect();
    all.ok_or_else(|| file_error(&"a line is a bug's name and a seed"))
}

fn main() -> ExitCode {
    catch_panics();
    let ok = match Cli::parse().command {
        Command::Run { seed, trace, timeline, last, mutant, diagram } => {
            run_seed(seed, &OutputOptions { trace, timeline, last, diagram }, mutant)
        }
        Command::Sweep { seeds, from, jobs, stop_after, mutant, marks, expect_marks } => {
            let summary = run_sweep(
                &SweepOptions { first_seed: from, seeds, jobs, max_failures: stop_after },
                mutant.as_deref(),
                marks,
            );
            let missing = if expect_marks { summary.missing_events() } else { Vec::new() };
            for name in &missing {
                println!("never seen: {name}: the seeds do not reach it any more");
            }
            summary.failure_count == 0 && missing.is_empty()
        }
        Command::Replay { plan: path, trace, timeline, last, diagram } => match read_plan(&path) {
            Ok(plan) => {
                let repro_args = format!("replay {}", path.display());
                run_plan(&plan, &OutputOptions { trace, timeline, last, diagram }, &repro_args)
            }
            Err(why) => print_error(&why),
        },
        Command::Shrink { seed, plan, mutant, budget, save } => {
            run_shrink(seed, plan.as_deref(), mutant, budget, save.as_deref())
        }
        Command::Real(args) => match faults_real::run(&args) {
            Ok(report) => {
                println!("{report}");
                report.verdict.is_ok()
            }
            Err(why) => print_error(&why),
        },
        Command::Explore(args) => match explore::command::run(&args) {
            Ok(clean) => clean,
            Err(why) => print_error(&why),
        },
        Command::Hashes { file, jobs } => run_hashes(&file, jobs),
        Command::Bench { seeds, seconds } => {
            run_bench(seeds, seconds);
            true
        }
        Command::Mutants { budget, from, jobs, only, known, save } => {
            let options = SweepOptions { first_seed: from, seeds: budget, jobs, max_failures: 1 };
            match read_known_seeds(known.as_deref()) {
                Ok(known) => run_mutants(&options, only.as_deref(), &known, save.as_deref()),
                Err(why) => print_error(&why),
            }
        }
    };
    if ok { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs the seeds in a file, and compares each trace hash with the recorded one. Returns true if
/// all hashes match.
fn run_hashes(file: &Path, jobs: usize) -> bool {
    let text = std::fs::read_to_string(file).map_err(|why| why.to_string());
    match text.and_then(|text| hashes::verify(&text, jobs)) {
        Ok(seeds) => {
            println!("{seeds} seeds give the runs of {}", file.display());
            true
        }
        Err(why) => print_error(&format!("{}: {why}", file.display())),
    }
}

/// Output options of a run.
struct OutputOptions {
    trace: bool,
    timeline: bool,
    last: usize,
    diagram: DiagramArgs,
}

/// Options for an HTML page with a diagram of the run.
#[derive(clap::Args)]
struct DiagramArgs {
    /// Write an HTML page with a space-time diagram of the run
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Start of the drawing in seconds. By default, the drawing shows the last second before a
    /// violation, or the first three seconds of a run without one
    #[arg(long, requires = "html", value_name = "SECONDS")]
    from: Option<f64>,
    /// End of the drawing in seconds
    #[arg(long, requires = "html", value_name = "SECONDS")]
    to: Option<f64>,
}

impl DiagramArgs {
    /// Writes the page, if one was requested. Returns false if writing fails.
    fn write(&self, report: &RunReport, nodes: u32) -> bool {
        let Some(path) = &self.html else { return true };
        let micros = |seconds: f64| (seconds.max(0.0) * 1e6) as u64;
        let window = TimeWindow::for_report(report, self.from.map(micros), self.to.map(micros));
        match std::fs::write(path, render_page(report, nodes, window)) {
            Ok(()) => true,
            Err(why) => print_error(&format!("{}: {why}", path.display())),
        }
    }
}

fn run_seed(seed: u64, output: &OutputOptions, mutant: Option<String>) -> bool {
    let mut plan = Plan::generate(seed);
    let repro_args = repro_args_for(seed, mutant.as_deref());
    plan.mutant = mutant;
    println!("{:#?}", plan.options);
    println!("{} faults, {} requests", plan.faults.len(), plan.ops.len());
    run_plan(&plan, output, &repro_args)
}

/// Command-line arguments that reproduce the run of this seed.
fn repro_args_for(seed: u64, mutant: Option<&str>) -> String {
    let mutant = mutant.map(|mutant| format!(" --mutant {mutant}")).unwrap_or_default();
    format!("run --seed {seed}{mutant}")
}

/// Runs a plan and prints the result. `repro_args` contains the command-line arguments that
/// reproduce the run.
fn run_plan(plan: &Plan, output: &OutputOptions, repro_args: &str) -> bool {
    let report = run(plan, true);
    if output.timeline {
        print!("{}", render_timeline(&report.trace, plan.options.nodes));
    }
    let skip = if output.trace { 0 } else { report.trace.len().saturating_sub(output.last) };
    if output.trace || report.violation.is_some() {
        for event in report.trace.iter().skip(skip) {
            println!("{event}");
        }
    }
    print_report(&report, repro_args);
    output.diagram.write(&report, plan.options.nodes) && report.violation.is_none()
}

fn read_plan(path: &Path) -> Result<Plan, String> {
    let text = std::fs::read_to_string(path).map_err(|why| format!("{}: {why}", path.display()))?;
    serde_json::from_str(&text).map_err(|why| format!("{} is not a plan: {why}", path.display()))
}

fn print_error(why: &str) -> bool {
    eprintln!("{why}");
    false
}

/// Shrinks a failing plan, and prints or saves the result. Returns false if the plan does not fail
/// or cannot be read or saved.
fn run_shrink(
    seed: Option<u64>,
    plan: Option<&Path>,
    mutant: Option<String>,
    budget: usize,
    save: Option<&Path>,
) -> bool {
    let plan = match (seed, plan) {
        (Some(seed), _) => Ok(Plan::generate(seed)),
        (None, Some(path)) => read_plan(path),
        (None, None) => Err("give a seed or a plan".to_string()),
    };
    let mut plan = match plan {
        Ok(plan) => plan,
        Err(why) => return print_error(&why),
    };
    plan.mutant = mutant.or(plan.mutant);
    let Some(shrunk) = shrink(&plan, budget) else {
        return print_error("the plan does not fail: there is nothing to shrink");
    };
    let size = |plan: &Plan| format!("{} faults, {} requests", plan.faults.len(), plan.ops.len());
    println!("{} -> {} after {} tries", size(&plan), size(&shrunk.plan), shrunk.tries);
    let text = match serde_json::to_string_pretty(&shrunk.plan) {
        Ok(text) => text,
        Err(why) => return print_error(&why.to_string()),
    };
    if let Some(path) = save {
        if let Err(why) = std::fs::write(path, text + "\n") {
            return print_error(&format!("{}: {why}", path.display()));
        }
        println!("written to {}", path.display());
    } else {
        println!("{text}");
    }
    if let Some(violation) = &shrunk.report.violation {
        println!("VIOLATION of {violation}");
    }
    true
}

/// Prints the result of a run. `repro_args` contains the command-line arguments that reproduce the
/// run.
fn print_report(report: &RunReport, repro_args: &str) {
    println!(
        "seed {}: {} steps, {:.1} simulated seconds, {} leaders, {} entries committed, trace {:016x}",
        report.seed,
        report.steps,
        report.virtual_micros as f64 / 1e6,
        report.leader_count,
        report.committed,
        report.hash
    );
    match &report.violation {
        None => println!("no violation"),
        Some(violation) => {
            println!("VIOLATION of {violation}");
            println!("commit {}", git_commit());
            println!("reproduce: cargo run --release -p zabkeeper-sim -- {repro_args}");
        }
    }
}

fn run_sweep(options: &SweepOptions, mutant: Option<&str>, print_counts: bool) -> SweepSummary {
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
        progress.show(summary.run_count, options.seeds, summary.failure_count)
    });
    progress.finish();
    print_summary(&summary, start.elapsed().as_secs_f64(), print_counts, mutant);
    summary
}

/// Measures and prints the speed of random runs, and of a run with ten requests per second and no
/// faults.
#[expect(clippy::disallowed_methods, reason = "measures wall time")]
fn run_bench(seeds: u64, seconds: u64) {
    let start = Instant::now();
    let options = SweepOptions { first_seed: 1, seeds, jobs: 1, max_failures: 0 };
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

fn print_summary(summary: &SweepSummary, wall_secs: f64, print_counts: bool, mutant: Option<&str>) {
    let simulated = summary.virtual_micros as f64 / 1e6;
    println!(
        "{} seeds in {wall_secs:.1} s ({:.0} seeds/s): {:.2} simulated hours ({:.0} s/s), {} steps \
         ({:.0}/s), {} leaders, {} entries committed, {} failed",
        summary.run_count,
        summary.run_count as f64 / wall_secs,
        simulated / 3600.0,
        simulated / wall_secs,
        summary.steps,
        summary.steps as f64 / wall_secs,
        summary.leader_count,
        summary.committed,
        summary.failure_count
    );
    if print_counts {
        for (name, count) in &summary.event_counts {
            println!("{count:>12} {name}");
        }
        println!("the highest: the share of a bound, in percent, or what is named; the seed");
        for (name, (value, seed)) in &summary.peaks {
            println!("{value:>12} {name} ({seed})");
        }
    }
    for report in summary.failures.values() {
        print_report(report, &repro_args_for(report.seed, mutant));
    }
}

/// Commit of the working tree. Returns "unknown" if git fails.
fn git_commit() -> String {
    let output = std::process::Command::new("git").args(["rev-parse", "HEAD"]).output();
    let output = output.ok().filter(|output| output.status.success());
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_string());
    text.unwrap_or_else(|| "unknown".to_string())
}
