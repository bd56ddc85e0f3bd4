//! The commands that work on one plan: `run`, `replay` and `shrink`.

use crate::output::{print_error, print_report, repro_args_for};
use std::path::{Path, PathBuf};
use zabkeeper_sim::plan::Plan;
use zabkeeper_sim::report::RunReport;
use zabkeeper_sim::report::timeline::render_timeline;
use zabkeeper_sim::report::view::{TimeWindow, render_page};
use zabkeeper_sim::run::run;
use zabkeeper_sim::run::shrink::shrink;

/// Output options of a run.
pub(crate) struct OutputOptions {
    pub(crate) trace: bool,
    pub(crate) timeline: bool,
    pub(crate) trace_tail_len: usize,
    pub(crate) diagram: DiagramArgs,
}

/// Options for an HTML page with a diagram of the run.
#[derive(clap::Args)]
pub(crate) struct DiagramArgs {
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
    pub(crate) fn write(&self, report: &RunReport, nodes: u32) -> bool {
        let Some(path) = &self.html else { return true };
        let micros = |seconds: f64| (seconds.max(0.0) * 1e6) as u64;
        let window = TimeWindow::for_report(report, self.from.map(micros), self.to.map(micros));
        match std::fs::write(path, render_page(report, nodes, window)) {
            Ok(()) => true,
            Err(error) => print_error(&format!("{}: {error}", path.display())),
        }
    }
}

pub(crate) fn run_seed(seed: u64, output: &OutputOptions, mutant: Option<String>) -> bool {
    let mut plan = Plan::generate(seed);
    let repro_args = repro_args_for(seed, mutant.as_deref());
    plan.mutant = mutant;
    println!("{:#?}", plan.options);
    println!("{} faults, {} requests", plan.faults.len(), plan.ops.len());
    run_plan(&plan, output, &repro_args)
}

/// Runs a plan and prints the result. `repro_args` contains the command-line arguments that
/// reproduce the run.
pub(crate) fn run_plan(plan: &Plan, output: &OutputOptions, repro_args: &str) -> bool {
    let report = run(plan, true);
    if output.timeline {
        print!("{}", render_timeline(&report.trace, plan.options.nodes));
    }
    let skip =
        if output.trace { 0 } else { report.trace.len().saturating_sub(output.trace_tail_len) };
    if output.trace || report.violation.is_some() {
        for event in report.trace.iter().skip(skip) {
            println!("{event}");
        }
    }
    print_report(&report, repro_args);
    output.diagram.write(&report, plan.options.nodes) && report.violation.is_none()
}

pub(crate) fn read_plan(path: &Path) -> Result<Plan, String> {
    let text =
        std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?;
    serde_json::from_str(&text)
        .map_err(|error| format!("{} is not a plan: {error}", path.display()))
}

/// Shrinks a failing plan, and prints or saves the result. Returns false if the plan does not fail
/// or cannot be read or saved.
pub(crate) fn run_shrink(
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
        Err(error) => return print_error(&error),
    };
    plan.mutant = mutant.or(plan.mutant);
    let Some(shrunk) = shrink(&plan, budget) else {
        return print_error("the plan does not fail: there is nothing to shrink");
    };
    let size = |plan: &Plan| format!("{} faults, {} requests", plan.faults.len(), plan.ops.len());
    println!("{} -> {} after {} tries", size(&plan), size(&shrunk.plan), shrunk.attempt_count);
    let text = match serde_json::to_string_pretty(&shrunk.plan) {
        Ok(text) => text,
        Err(error) => return print_error(&error.to_string()),
    };
    if let Some(path) = save {
        if let Err(error) = std::fs::write(path, text + "\n") {
            return print_error(&format!("{}: {error}", path.display()));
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
