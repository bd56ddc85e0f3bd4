//! Seeded runs for the ordinary tests: a short sweep, determinism, and plans that failed in the
//! past. Some planted bugs show that the simulator can find bugs.

use std::path::Path;
use zabkeeper_sim::mutants;
use zabkeeper_sim::panics::suppress_panic_output;
use zabkeeper_sim::plan::Plan;
use zabkeeper_sim::plan::fault::{Fault, PlannedFault};
use zabkeeper_sim::plan::options::SimOptions;
use zabkeeper_sim::run::mutant_search::find_killing_seed;
use zabkeeper_sim::run::shrink::shrink;
use zabkeeper_sim::run::sweep::{SweepOptions, sweep};
use zabkeeper_sim::run::{hashes, run};

const JOBS: usize = 2;

/// The short variant of the next two tests.
#[test]
fn smallest_plans_break_no_invariant_and_repeat_exactly() {
    suppress_panic_output();
    let mut plans: Vec<Plan> = (1..=60).map(Plan::generate).collect();
    plans.retain(|plan| !plan.faults.is_empty());
    plans.sort_by_key(|plan| plan.faults.len() + plan.ops.len());
    for plan in &plans[..5] {
        let report = run(plan, false);
        assert_eq!(report.violation, None, "seed {}", plan.seed);
        assert_eq!(run(plan, false).trace_hash, report.trace_hash, "seed {}", plan.seed);
    }
}

#[test]
#[ignore = "needs minutes"]
fn no_seed_breaks_an_invariant() {
    suppress_panic_output();
    let options = SweepOptions { first_seed: 1, seed_count: 60, jobs: JOBS, max_failures: 1 };
    let summary = sweep(&options, |seed| run(&Plan::generate(seed), false), |_| {});
    if let Some(report) = summary.failures.values().next() {
        panic!("seed {}: {}", report.seed, report.violation.as_ref().expect("it failed"));
    }
    assert_eq!(summary.run_count, 60);
    for name in [
        "Established",
        "SyncPlanned Diff",
        "SyncPlanned Snap",
        "SyncPlanned Trunc",
        "client: calls a node",
        "client: timed out",
        "zookeeper: event",
        "zookeeper: session resumed",
        "zookeeper: recovered",
        "operator: undeletes",
    ] {
        assert!(
            summary.event_counts.contains_key(name),
            "{name} never happened: the world is too tame"
        );
    }
}

/// In the even seeds, ZooKeeper's clients wait for a leader as with `zoo.cfg`.
#[test]
#[ignore = "needs time"]
fn longer_wait_for_a_leader_breaks_no_invariant() {
    suppress_panic_output();
    let isolates_a_node = |plan: &Plan| {
        plan.faults.iter().any(|it| matches!(it.fault, Fault::IsolateZooKeeperNode { .. }))
    };
    for plan in (2_000..).step_by(2).map(Plan::generate).filter(isolates_a_node).take(10) {
        assert_eq!(run(&plan, false).violation, None, "seed {}", plan.seed);
    }
}

#[test]
#[ignore = "needs minutes"]
fn the_same_seed_gives_the_same_run() {
    suppress_panic_output();
    for seed in [3, 14, 159, 2653] {
        let plan = Plan::generate(seed);
        let first = run(&plan, false);
        let second = run(&plan, true);
        assert_eq!(first.trace_hash, second.trace_hash, "seed {seed}");
        assert_eq!(first.steps, second.steps, "seed {seed}");
    }
}

#[test]
#[ignore = "needs time"]
fn trace_hashes_match_recorded_hashes() {
    suppress_panic_output();
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("hashes.txt");
    if std::env::var_os("UPDATE").is_some() {
        let text = hashes::to_text(&hashes::compute(20, JOBS));
        std::fs::write(&file, text).expect("the file can be written");
    }
    let text = std::fs::read_to_string(&file).expect("the file can be read");
    if let Err(error) = hashes::verify(&text, JOBS) {
        panic!("{error}. If runs are meant to change, set UPDATE=1 and run this test again");
    }
}

#[test]
#[ignore = "needs time"]
fn regression_plans_pass() {
    suppress_panic_output();
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions");
    let mut files: Vec<_> = std::fs::read_dir(folder)
        .expect("the folder is there")
        .map(|entry| entry.expect("its entries can be read").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "json"))
        .collect();
    files.sort();
    assert!(!files.is_empty());
    for file in files {
        let text = std::fs::read_to_string(&file).expect("the file can be read");
        let plan: Plan = serde_json::from_str(&text).expect("the file is a plan");
        let report = run(&plan, false);
        assert_eq!(report.violation, None, "{}", file.display());
    }
}

#[test]
fn delayed_fault_is_dropped_once_the_quiet_period_has_begun() {
    let mut options = SimOptions::fault_free(3);
    options.duration = 2_000_000;
    // The isolation would begin shortly after the pause, and outlast the time for the recovery.
    let fault = Fault::PauseAndIsolate { pause: 100_000, duration: 3_600_000_000 };
    let faults = vec![PlannedFault { at: options.duration - 1, trigger: None, fault }];
    let plan = Plan { seed: 0, mutant: None, options, faults, ops: Vec::new() };
    for seed in 0..5 {
        assert_eq!(run(&Plan { seed, ..plan.clone() }, false).violation, None, "seed {seed}");
    }
}

#[test]
fn canary_mutant_is_detected() {
    suppress_panic_output();
    assert!(find_killing_seed(mutants::CANARY_MUTANT, 1, 20, JOBS).detection.is_some());
}

#[test]
#[ignore = "needs minutes"]
fn mutants_are_detected_within_a_few_seeds() {
    suppress_panic_output();
    for name in [
        "LeaderCountsUnflushed",
        "TruncateTooFar",
        "ReadWithoutRound",
        "FailOnStepDown",
        "ResendUnanswered",
        "ForgetSeen",
        "ForgetExpired",
        "CallSentTimedOut",
        "ReadAfterLaterWrite",
        "EventAfterReply",
    ] {
        let result = find_killing_seed(name, 1, 200, JOBS);
        assert!(result.detection.is_some(), "{name} survives {} seeds", result.seeds_tried);
    }
}

/// Planted bugs in storage and acknowledgements. Each is found after a few seeds, so the test has
/// time to shrink the failing plans.
const STORAGE_MUTANTS: [&str; 3] = ["AckAtAppend", "PromiseInMemory", "ApplyBeforeDurable"];

/// Maximum number of steps of a run whose plan is shrunk. Shrinking the plan of a longer run can
/// take minutes.
const MAX_STEPS_TO_SHRINK: u64 = 3_000;

/// The seeds that reveal this bug in a short run, each with its shrunk plan. Checks that the shrunk
/// plan violates the same invariant, and does not fail without the bug.
fn shrunk_plans(name: &str) -> impl Iterator<Item = (u64, Plan)> {
    (1..=1000).filter_map(move |seed| {
        let plan = Plan { mutant: Some(name.to_string()), ..Plan::generate(seed) };
        let report = run(&plan, false);
        let violation = report.violation.filter(|_| report.steps <= MAX_STEPS_TO_SHRINK)?;
        let shrunk = shrink(&plan, 1000).expect("it fails");
        let rerun = run(&shrunk.plan, false);
        assert_eq!(rerun.violation, shrunk.report.violation, "{name}");
        assert_eq!(rerun.violation.map(|v| v.invariant), Some(violation.invariant), "{name}");
        let without_mutant = Plan { mutant: None, ..shrunk.plan.clone() };
        assert_eq!(
            run(&without_mutant, false).violation,
            None,
            "{name} is not what the plan shows"
        );
        Some((seed, shrunk.plan))
    })
}

fn is_short(plan: &Plan) -> bool {
    plan.faults.len() + plan.ops.len() <= 20
}

#[test]
fn failing_plans_of_storage_mutants_shrink() {
    suppress_panic_output();
    for name in STORAGE_MUTANTS {
        let has_shrunk = shrunk_plans(name).take(5).any(|(_, plan)| is_short(&plan));
        assert!(has_shrunk, "{name}: none of the first five plans becomes short");
    }
}

#[test]
#[ignore = "needs minutes"]
fn seed_dependent_failure_shrinks_with_other_seeds() {
    suppress_panic_output();
    // A shorter plan may reveal this bug only with another seed, so shrinking must try several
    // seeds.
    let mut plans = shrunk_plans("FailOnStepDown").take(40);
    assert!(plans.any(|(seed, plan)| is_short(&plan) && plan.seed != seed));
}
