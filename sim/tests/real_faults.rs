//! Fault injection for real daemons of this build: a short run that must pass, and a run that must
//! fail. `zabkeeper-sim real` does longer runs.

mod daemon;

use std::path::PathBuf;
use zabkeeper_sim::faults_real::{Args, run};

fn args(binary: PathBuf, seed: u64) -> Args {
    Args { binary, seconds: 9, seed: Some(seed), clients: 4, trace: true, canary: false }
}

#[test]
fn history_is_linearizable_under_real_faults() {
    let binary = daemon::daemon_path();
    let report = run(&args(binary, 41)).expect("the program runs");
    println!("{report}");
    assert_eq!(report.verdict, Ok(()));
    assert!(report.counts.answered > 100, "hardly anything was asked");
    assert!(report.faults.contains_key("kill -9"), "nobody was killed");
}

#[test]
fn lost_acknowledged_writes_are_detected() {
    let binary = daemon::daemon_path();
    let report = run(&Args { canary: true, ..args(binary, 42) }).expect("the program runs");
    println!("{report}");
    let violation = report.verdict.expect_err("all disks were put back to an earlier state");
    assert!(violation.contains("Linearizable (23)"), "{violation}");
    if let Some(dir) = report.artifacts_dir {
        std::fs::remove_dir_all(dir).expect("what the run left is removed");
    }
}
