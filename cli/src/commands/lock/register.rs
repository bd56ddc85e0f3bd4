//! `register`: keeps a key for as long as a service runs.

use super::args::ProgramArgs;
use super::job::Job;
use super::notice::BlockedNotice;
use super::owner::{KeyOwner, POLL_INTERVAL, propagate_exit_status, release_in_background};
use crate::exit::Failure;
use crate::keys::{key_failure, printable_path};
use crate::output;
use clap::Args;
use rustix::process::Signal;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::process::ExitStatus;
use std::time::{Duration, Instant};
use zabkeeper_client::{BlockReason, Lock};

/// The pause after a failed attempt to register a service again.
const REGISTER_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Time limit for each attempt to reach the ensemble before a service is registered. It is short,
/// because `register` only checks between two requests whether the service has ended.
const REGISTER_PROBE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper register services/web/1 10.0.0.5:80 -- ./web --port 80
  zabkeeper list services/web --values                  # which ones run, and where

The key disappears when the command ends, or when this machine is silent for the time of --session.
The command starts and keeps running even if the ensemble cannot be reached, or if another process
has the key. The key is then created as soon as possible.

Background processes that outlive the command are stopped. If zabkeeper itself is killed, so is the
command.")]
pub(crate) struct RegisterArgs {
    /// The key: names joined by /
    pub(crate) key: String,
    /// The value, such as an address
    pub(crate) value: OsString,
    #[command(flatten)]
    pub(crate) program: ProgramArgs,
}

pub(crate) fn run(args: &RegisterArgs) -> Result<(), Failure> {
    let value = args.value.as_bytes().to_vec();
    let owner = KeyOwner::for_key(&args.key, value, &args.program, REGISTER_PROBE_TIMEOUT)?;
    let job = Job::new(&args.program)?;
    // Try once before the service starts, so that it usually finds its key. The loop below repeats
    // a failed attempt, and reports the reason.
    let first_attempt = owner.acquire_while(|_| false).ok().flatten();
    if let Err(failure) = job.start(&owner.endpoints(), &owner.path, None) {
        return match first_attempt {
            Some(lock) => owner.release_after_failure(lock, failure),
            None => Err(failure),
        };
    }
    keep_registered(&owner, &job, first_attempt)
}

/// Creates the key again whenever it is lost, until the service has ended.
fn keep_registered(
    owner: &KeyOwner,
    job: &Job,
    mut first_attempt: Option<Lock>,
) -> Result<(), Failure> {
    let mut was_registered = false;
    loop {
        let mut notice = BlockedNotice::new(&owner.path, "not registered yet");
        let attempt = match first_attempt.take() {
            Some(lock) => Ok(Some(lock)),
            None => acquire_while_running(owner, job, &mut notice),
        };
        let mut lock = match attempt {
            Ok(lock) => lock,
            Err(failure) => {
                if let Some(status) = job.poll_exit() {
                    if !notice.is_reported() {
                        failure.report_code();
                    }
                    return propagate_exit_status(status);
                }
                if !was_registered {
                    // Another attempt would fail for the same reason.
                    stop_and_wait(job);
                    return Err(failure);
                }
                // Clients may already use the service, so keep it running, and try again later.
                let text = output::escape_controls(&failure.message);
                output::print_stderr(format_args!("zabkeeper: cannot register again yet: {text}"));
                match wait_for_exit(job, REGISTER_RETRY_DELAY) {
                    Some(status) => return propagate_exit_status(status),
                    None => continue,
                }
            }
        };
        if let Some(lock) = &mut lock {
            was_registered = true;
            while job.poll_exit().is_none() && lock.is_held(POLL_INTERVAL) {}
        }
        if let Some(status) = job.poll_exit() {
            return match lock {
                Some(lock) => owner.release_and_exit(lock, status),
                None => propagate_exit_status(status),
            };
        }
        if let Some(lock) = lock {
            release_in_background(lock);
        }
        let key = printable_path(&owner.path);
        output::print_stderr(format_args!("zabkeeper: {key} is gone; registering again"));
    }
}

/// Waits for the key for as long as the service runs.
fn acquire_while_running(
    owner: &KeyOwner,
    job: &Job,
    notice: &mut BlockedNotice,
) -> Result<Option<Lock>, Failure> {
    let keep_waiting = |block_reason: &BlockReason| {
        let is_running = job.poll_exit().is_none();
        if is_running {
            notice.maybe_report(block_reason);
        } else {
            notice.report_now(block_reason);
        }
        is_running
    };
    owner.acquire_while(keep_waiting).map_err(|error| key_failure(&owner.path, error))
}

fn wait_for_exit(job: &Job, timeout: Duration) -> Option<ExitStatus> {
    let deadline = Instant::now() + timeout;
    while Instant::now() < deadline {
        if let Some(status) = job.poll_exit() {
            return Some(status);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    None
}

fn stop_and_wait(job: &Job) {
    job.stop(Signal::TERM);
    while job.poll_exit().is_none() {
        std::thread::sleep(POLL_INTERVAL);
    }
}
