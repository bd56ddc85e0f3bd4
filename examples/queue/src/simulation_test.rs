//! Tests the machine through crashes and partitions, with leases of up to a day.

use super::machine::{Command, Queue};
use zabkeeper_sim::Simulation;

#[test]
fn no_job_is_lost() {
    Simulation::<Queue>::new(|rng, queue| {
        let leased = queue.leases.values().next().map(|lease| &lease.job);
        match (rng.below(4), leased) {
            (0, _) => Command::Push(format!("job {}", rng.below(100))),
            (1, _) => {
                Command::Take { lease_millis: [100, 600_000, 86_400_000][rng.below(3) as usize] }
            }
            (2, Some(job)) => Command::Finish { id: job.id, attempt: job.attempt },
            _ => Command::Expire,
        }
    })
    .invariant(|queue| {
        let open_count = (queue.waiting.len() + queue.leases.len()) as u64;
        queue.pushed_count == open_count + queue.finished_count
    })
    .run(0..3);
}
