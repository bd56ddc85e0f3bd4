//! A follower that was paused briefly keeps up with writes that saturate all disks.

use std::time::Duration;
use zabkeeper_core::mutants::{self, Mutant};
use zabkeeper_sim::Cluster;
use zabkeeper_sim::plan::bandwidth::Bandwidth;
use zabkeeper_sim::plan::options::SimOptions;

const SCALE: usize = 256;
const VALUE: [u8; 900_000 / SCALE] = [7; _];
const WRITER_COUNT: usize = 8;
/// A disk writes this number of values in about a second.
const MAX_LAG_ENTRIES: u64 = 30;

fn start(nodes: u32, seed: u64) -> Cluster {
    let mut options = SimOptions::fault_free(nodes);
    options.limits = options.limits.scaled(SCALE);
    options.wide = Some(Bandwidth {
        scale: SCALE as u64,
        from: 0,
        link_rate: 0,
        journal_rate: 30_000_000,
        store_rate: 0,
        turn_rate: 0,
        state_bytes: 0,
        fair: false,
    });
    Cluster::with_options(options, seed)
}

/// The most entries that the follower lacks during ten seconds of load.
fn max_lag_entries(nodes: u32, seed: u64) -> u64 {
    let mut cluster = start(nodes, seed);
    let leader = cluster.wait_for_leader(Duration::from_secs(5)).unwrap();
    let follower = leader % nodes + 1;
    let applied = |cluster: &Cluster, node| cluster.status(node).unwrap().applied.counter();
    let mut calls = Vec::new();
    let mut max_lag = 0;
    for step in 1..=1000 {
        calls.retain(|call| cluster.outcome(*call).is_none());
        if calls.len() < WRITER_COUNT {
            calls.push(cluster.begin_set(leader, &format!("/k{}", step % 50), &VALUE));
        }
        if step == 100 {
            cluster.pause(follower, Duration::from_millis(500));
        }
        cluster.advance(Duration::from_millis(10));
        let lag = applied(&cluster, leader).saturating_sub(applied(&cluster, follower));
        max_lag = max_lag.max(lag);
    }
    assert!(applied(&cluster, leader) > 5 * MAX_LAG_ENTRIES, "the leader has waited");
    max_lag
}

#[test]
#[ignore = "needs time"]
fn lag_of_a_healthy_follower_does_not_grow() {
    for (nodes, seed) in [(3, 1), (3, 2), (5, 3)] {
        let lag = max_lag_entries(nodes, seed);
        assert!(lag <= MAX_LAG_ENTRIES, "seed {seed}: {lag}");
        let lag = mutants::with(Some(Mutant::EvictNeededEntries), || max_lag_entries(nodes, seed));
        assert!(lag > MAX_LAG_ENTRIES, "seed {seed} misses the planted bug: {lag}");
    }
}
