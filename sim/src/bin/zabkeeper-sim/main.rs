//! Command line of the simulator.

mod args;
mod explore;
mod output;
mod progress;
mod single_run;
mod sweeps;

use crate::args::{Cli, Command};
use crate::output::{end_quietly_on_broken_pipe, print_error};
use crate::single_run::{OutputOptions, read_plan, run_plan, run_seed, run_shrink};
use crate::sweeps::{read_known_seeds, run_bench, run_hashes, run_mutants, run_sweep};
use clap::Parser;
use std::process::ExitCode;
use zabkeeper_sim::check::real_history::RealHistoryChecker;
use zabkeeper_sim::panics::suppress_panic_output;
use zabkeeper_sim::run::sweep::SweepOptions;

/// A sweep over many seeds would spend a tenth of its time in the system's allocator. Mimalloc is
/// faster.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    end_quietly_on_broken_pipe();
    suppress_panic_output();
    let succeeded = match Cli::parse().command {
        Command::Run { seed, trace, timeline, last, mutant, diagram } => run_seed(
            seed,
            &OutputOptions { trace, timeline, trace_tail_len: last, diagram },
            mutant,
        ),
        Command::Sweep { seeds, from, jobs, stop_after, mutant, marks, expect_marks } => {
            let summary = run_sweep(
                &SweepOptions {
                    first_seed: from,
                    seed_count: seeds,
                    jobs,
                    max_failures: stop_after,
                },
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
                run_plan(
                    &plan,
                    &OutputOptions { trace, timeline, trace_tail_len: last, diagram },
                    &repro_args,
                )
            }
            Err(error) => print_error(&error),
        },
        Command::Shrink { seed, plan, mutant, budget, save } => {
            run_shrink(seed, plan.as_deref(), mutant, budget, save.as_deref())
        }
        Command::Real(args) => {
            match zabkeeper_sim_real::run(&args, Box::<RealHistoryChecker>::default()) {
                Ok(report) => {
                    println!("{report}");
                    report.verdict.is_ok()
                }
                Err(error) => print_error(&error),
            }
        }
        Command::Explore(args) => match explore::run(&args) {
            Ok(clean) => clean,
            Err(error) => print_error(&error),
        },
        Command::Hashes { file, jobs } => run_hashes(&file, jobs),
        Command::Bench { seeds, seconds } => {
            run_bench(seeds, seconds);
            true
        }
        Command::Mutants { budget, from, jobs, only, known, save } => {
            let options =
                SweepOptions { first_seed: from, seed_count: budget, jobs, max_failures: 1 };
            match read_known_seeds(known.as_deref()) {
                Ok(known) => run_mutants(&options, only.as_deref(), &known, save.as_deref()),
                Err(error) => print_error(&error),
            }
        }
    };
    if succeeded { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
