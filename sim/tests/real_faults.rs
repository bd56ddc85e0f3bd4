//! Fault injection for real daemons of this build: a short run that must pass, and a run that must
//! fail. `zabkeeper-sim real` does longer runs.

use zabkeeper_sim::check::real_history::RealHistoryChecker;
use zabkeeper_sim_real::{Args, Report, daemon_of_this_build, run};

fn run_with_faults(seed: u64, canary: bool) -> Report {
    let binary = daemon_of_this_build();
    let args = Args { binary, seconds: 9, seed: Some(seed), clients: 4, trace: true, canary };
    let report = run(&args, Box::<RealHistoryChecker>::default()).expect("the program runs");
    println!("{report}");
    report
}

#[test]
#[ignore = "needs time"]
fn history_is_linearizable_under_real_faults() {
    let report = run_with_faults(41, false);
    assert_eq!(report.verdict, Ok(()));
    assert!(report.counts.answered > 100, "hardly anything was asked");
    assert!(report.faults.contains_key("kill -9"), "nobody was killed");
}

#[test]
#[ignore = "needs time"]
fn lost_acknowledged_writes_are_detected() {
    let report = run_with_faults(42, true);
    let violation = report.verdict.expect_err("all disks were put back to an earlier state");
    assert!(violation.contains("Linearizable (23)"), "{violation}");
    if let Some(dir) = report.artifacts_dir {
        std::fs::remove_dir_all(dir).expect("what the run left is removed");
    }
}
