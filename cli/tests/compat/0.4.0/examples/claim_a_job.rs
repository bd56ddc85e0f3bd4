//! Example: tests a program against a simulated ensemble. Workers claim a job by adding a key, and
//! only the worker that succeeds may do the job. The test checks that two workers never get the
//! same job, even if the leader crashes.
//!
//! Run it with `cargo run --release -p zabkeeper-sim --example claim_a_job`.

use std::time::Duration;
use zabkeeper_sim::{Cluster, Failure, Via};

/// Result of a worker's claim.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Claim {
    Mine,
    Taken,
    /// The result of the claim is unknown. The worker must read the key, which names the job's
    /// owner.
    Unknown,
}

fn claim(cluster: &mut Cluster, worker: u8) -> Claim {
    match cluster.add(Via::Any, "jobs/1", &[worker]) {
        Ok(_) => Claim::Mine,
        Err(Failure::Rejected(_)) => Claim::Taken,
        Err(_) => Claim::Unknown,
    }
}

/// Lets two workers claim the same job. The leader crashes during the first claim, at a moment that
/// depends on the seed.
fn run_scenario(seed: u64) -> (Claim, Claim, Option<Vec<u8>>) {
    let mut cluster = Cluster::new(3, seed);
    let leader = cluster.wait_for_leader(Duration::from_secs(10)).expect("an election");
    cluster.set_timeout(Duration::from_millis(200));
    let first = cluster.begin_add(leader, "jobs/1", &[1]);
    cluster.advance(Duration::from_micros(100 * (seed % 20)));
    cluster.crash(leader);
    cluster.advance(Duration::from_secs(2));
    let first = match cluster.outcome(first) {
        Some(Ok(_)) => Claim::Mine,
        Some(Err(Failure::Rejected(_))) => Claim::Taken,
        _ => Claim::Unknown,
    };
    cluster.set_timeout(Duration::from_secs(20));
    let second = claim(&mut cluster, 2);
    (first, second, cluster.get(Via::Any, "jobs/1").expect("a quorum is up"))
}

fn main() {
    let mut unknown = 0;
    for seed in 0..200 {
        let (first, second, owner) = run_scenario(seed);
        let owner = owner.expect("somebody has claimed it");
        assert!(first != Claim::Mine || second == Claim::Taken, "seed {seed}: both have it");
        assert!(first != Claim::Mine || owner == [1], "seed {seed}: it was taken away");
        assert!(second != Claim::Mine || owner == [2], "seed {seed}: it was taken away");
        unknown += u32::from(first == Claim::Unknown);
    }
    println!("200 stories: one owner in each; {unknown} times the first worker had to look");
}
