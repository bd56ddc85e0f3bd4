//! Prints the results of runs and sweeps.

use std::panic;
use zabkeeper_sim::report::RunReport;
use zabkeeper_sim::run::sweep::{Peak, SweepSummary};

/// Hides the panic of `println!` after a reader such as `head` has left. Unlike SIGPIPE, the panic
/// lets the command `real` stop its nodes.
pub(crate) fn end_quietly_on_broken_pipe() {
    let previous_hook = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        let message = info.payload_as_str().unwrap_or_default();
        if !message.starts_with("failed printing to stdout: Broken pipe") {
            previous_hook(info);
        }
    }));
}

pub(crate) fn print_error(error: &str) -> bool {
    eprintln!("{error}");
    false
}

/// Prints the result of a run. `repro_args` contains the command-line arguments that reproduce the
/// run.
pub(crate) fn print_report(report: &RunReport, repro_args: &str) {
    println!(
        "seed {}: {} steps, {:.1} simulated seconds, {} leaders, {} entries committed, trace {:016x}",
        report.seed,
        report.steps,
        report.virtual_micros as f64 / 1e6,
        report.leader_count,
        report.committed_entries,
        report.trace_hash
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

pub(crate) fn print_summary(
    summary: &SweepSummary,
    wall_secs: f64,
    print_counts: bool,
    mutant: Option<&str>,
) {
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
        summary.committed_entries,
        summary.failure_count
    );
    if print_counts {
        for (name, count) in &summary.event_counts {
            println!("{count:>12} {name}");
        }
        println!("the highest: the share of a bound, in percent, or what is named; the seed");
        for (name, Peak { value, seed }) in &summary.peaks {
            println!("{value:>12} {name} ({seed})");
        }
    }
    for report in summary.failures.values() {
        print_report(report, &repro_args_for(report.seed, mutant));
    }
}

/// Command-line arguments that reproduce the run of this seed.
pub(crate) fn repro_args_for(seed: u64, mutant: Option<&str>) -> String {
    let mutant = mutant.map(|mutant| format!(" --mutant {mutant}")).unwrap_or_default();
    format!("run --seed {seed}{mutant}")
}

/// Commit of the working tree. Returns "unknown" if git fails.
fn git_commit() -> String {
    let output = std::process::Command::new("git").args(["rev-parse", "HEAD"]).output();
    let output = output.ok().filter(|output| output.status.success());
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_string());
    text.unwrap_or_else(|| "unknown".to_string())
}
