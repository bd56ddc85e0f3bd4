//! Tests the machine through crashes and partitions, with leases of up to a day.

use super::machine::{Command, Queue, Response};
use rand::RngExt;
use rand::seq::IteratorRandom;
use zabkeeper_sim::{Simulation, Transition};

const LEASE_MILLIS: [u64; 3] = [100, 10 * 60 * 1000, 24 * 60 * 60 * 1000];

#[test]
fn jobs_survive_faults() {
    Simulation::<Queue>::new(choose_command)
        .invariant(no_job_is_lost)
        .check(expire_ends_exactly_the_due_leases)
        .check(only_the_present_worker_finishes)
        .run(0..3);
}

fn choose_command(rng: &mut impl RngExt, queue: &Queue) -> Command {
    match (rng.random_range(0..8), queue.leases.values().choose(rng)) {
        (0, _) => Command::Push(format!("job {}", rng.random_range(0..100))),
        (1, _) => Command::Expire,
        // Half of these come from a worker whose lease has ended.
        (2..5, Some(lease)) => {
            let attempt = lease.job.attempt - rng.random_range(0..=1);
            Command::Finish { id: lease.job.id, attempt }
        }
        _ => Command::Take { lease_millis: LEASE_MILLIS[rng.random_range(0..LEASE_MILLIS.len())] },
    }
}

fn no_job_is_lost(queue: &Queue) -> bool {
    let open_count = (queue.waiting.len() + queue.leases.len()) as u64;
    queue.pushed_count == open_count + queue.finished_count
}

fn expire_ends_exactly_the_due_leases(step: &Transition<'_, Queue>) -> bool {
    let Command::Expire = step.command else { return true };
    let now = step.meta.time.as_millis();
    step.before.leases.values().filter(|lease| lease.ends_at > now).eq(step.after.leases.values())
}

fn only_the_present_worker_finishes(step: &Transition<'_, Queue>) -> bool {
    let Command::Finish { id, attempt } = step.command else { return true };
    let has_lease = step.before.leases.get(id).is_some_and(|lease| lease.job.attempt == *attempt);
    has_lease == (*step.response == Response::Done)
}
