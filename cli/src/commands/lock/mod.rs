//! `lock`, `elect` and `register`: run a command while this client owns a key.

pub(crate) mod args;
pub(crate) mod guard;
mod interrupt;
mod job;
mod lease;
mod notice;
mod owner;
mod process;
pub(crate) mod register;

use crate::exit::{Failure, USAGE_ERROR};
use crate::output;
use args::LockArgs;
use job::Job;
use owner::{JobOutcome, KeyOwner, release_in_background};

pub(crate) fn run_lock(args: &LockArgs) -> Result<(), Failure> {
    let owner = KeyOwner::new(args)?;
    let job = Job::new(&args.program)?;
    let mut lock = owner.acquire(args.wait)?;
    if let Err(failure) = job.start(&owner.endpoints(), &owner.path, Some(&lock)) {
        return owner.release_after_failure(lock, failure);
    }
    match owner.supervise(&job, &mut lock) {
        JobOutcome { status, key_lost: false } => owner.release_and_exit(lock, status),
        JobOutcome { key_lost: true, .. } => {
            // If the connection has returned, the key may still exist. Release it, so that nobody
            // must wait until the session expires.
            let _ = lock.release_within(owner.release_timeout);
            Err(owner.key_lost_error(format_args!(
                "the lock is lost, and the command {}",
                job.describe_stop_outcome()
            )))
        }
    }
}

pub(crate) fn run_elect(args: &LockArgs) -> Result<(), Failure> {
    let owner = KeyOwner::new(args)?;
    let job = Job::new(&args.program)?;
    loop {
        let mut lock = owner.acquire(args.wait)?;
        output::print_stderr(format_args!("zabkeeper: elected, with token {}", lock.token()));
        if let Err(failure) = job.start(&owner.endpoints(), &owner.path, Some(&lock)) {
            return owner.release_after_failure(lock, with_proposal_hint(failure, args));
        }
        let outcome = owner.supervise(&job, &mut lock);
        if !outcome.key_lost || job.is_stop_requested() {
            return owner.release_and_exit(lock, outcome.status);
        }
        release_in_background(lock);
        let ending = job.describe_stop_outcome();
        owner
            .key_lost_error(format_args!(
                "no longer elected, and the command {ending}; trying again"
            ))
            .report_code();
    }
}

/// In `etcdctl elect NAME PROPOSAL`, the second word is a value, not a program.
fn with_proposal_hint(failure: Failure, args: &LockArgs) -> Failure {
    if failure.code != USAGE_ERROR || args.value.is_some() || args.program.command.len() > 1 {
        return failure;
    }
    Failure::usage(format_args!("{}; the value of the key goes after --value", failure.message))
}
