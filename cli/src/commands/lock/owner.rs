//! Acquires a key, supervises the command while it owns the key, and releases it.

use super::args::{LockArgs, ProgramArgs};
use super::guard::uptime;
use super::interrupt::{defer_exit_during, is_interrupted};
use super::job::Job;
use super::lease::{KillDeadline, lease_end};
use super::notice::{BlockedNotice, PERSISTENT_KEY_MESSAGE, describe_queued, printable_value};
use crate::exit::{Failure, NOT_EXECUTED, OTHER_FAILURE, OUTCOME_UNKNOWN, REFUSED};
use crate::keys::{key_failure, parse_path, printable_path};
use crate::output;
use crate::signals::exit_by_signal;
use rustix::process::Signal;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::{Duration, Instant};
use zabkeeper_client::{
    BlockReason, Client, ClientError, Lock, MemberCache, Operations, Options, SessionOptions,
};
use zabkeeper_core::types::{Payload, ReadLevel};
use zabkeeper_tree::api::{Owner, Path, RejectReason};

/// Interval at which the command and the lock are checked.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time limit for releasing a key in the background.
const BACKGROUND_RELEASE_TIMEOUT: Duration = Duration::from_hours(1);

/// The outcome of a command that ran while this client owned a key.
pub(super) struct JobOutcome {
    pub(super) status: ExitStatus,
    /// True if the command had to stop because the key was lost, or was about to be lost.
    pub(super) key_lost: bool,
}

/// The key that this client owns while the command runs.
pub(super) struct KeyOwner {
    pub(super) path: Path,
    pub(super) value: Payload,
    endpoints: Vec<String>,
    /// The options without the session.
    options: Options,
    session: SessionOptions,
    is_fair: bool,
    /// Keeps the addresses of new nodes from one attempt to the next.
    member_cache: MemberCache,
    /// Time limit for each attempt to reach the ensemble. See [`Self::acquire_while`].
    probe_timeout: Duration,
    pub(super) session_timeout: Duration,
    /// Time limit for releasing the key.
    pub(super) release_timeout: Duration,
}

impl KeyOwner {
    pub(super) fn new(args: &LockArgs) -> Result<Self, Failure> {
        let value = match &args.value {
            Some(value) => value.as_bytes().to_vec(),
            None => default_holder_name().into_bytes(),
        };
        let max_probe_timeout = match args.wait {
            None => Duration::MAX,
            Some(Duration::ZERO) if args.program.connect.has_explicit_timeout => Duration::MAX,
            // Each attempt to reach the ensemble gets only a part of the time, so that a failed
            // attempt can be repeated.
            Some(wait) => (wait / 4).max(Duration::from_secs(1)),
        };
        let owner = Self::for_key(&args.key, value, &args.program, max_probe_timeout)?;
        Ok(Self { is_fair: args.fair, ..owner })
    }

    pub(super) fn for_key(
        key: &str,
        value: Vec<u8>,
        program: &ProgramArgs,
        max_probe_timeout: Duration,
    ) -> Result<Self, Failure> {
        let path = parse_path(key)?;
        let endpoints = program.connect.endpoints()?;
        Ok(Self {
            path,
            value: value.into(),
            options: program.connect.quiet_options_for(endpoints.clone())?,
            endpoints,
            session: SessionOptions::new(program.session),
            is_fair: false,
            member_cache: MemberCache::new(),
            probe_timeout: program.connect.timeout.min(max_probe_timeout),
            session_timeout: program.session,
            release_timeout: program.connect.timeout,
        })
    }

    /// The endpoints for the command. They include new members, because all original nodes may have
    /// been replaced while this program waited for the key.
    pub(super) fn endpoints(&self) -> Vec<String> {
        let original = &self.endpoints;
        [original.clone(), self.member_cache.new_members(original)].concat()
    }

    /// Like [`Lock::acquire_while`], but first waits until the ensemble answers a read. Each read
    /// has the short time limit `probe_timeout`, so that `keep_waiting` is called often while the
    /// ensemble cannot be reached. Creating the key has the full time limit, because disks may be
    /// slow.
    pub(super) fn acquire_while(
        &self,
        mut keep_waiting: impl FnMut(&BlockReason) -> bool,
    ) -> Result<Option<Lock>, ClientError> {
        let options = self.options.clone().timeout(self.probe_timeout);
        loop {
            let read = Client::connect_with(options.clone(), &self.member_cache)
                .and_then(|mut client| client.get(&self.path, ReadLevel::Linearizable));
            if let Err(error) = read
                && Failure::from(error.clone()).code == NOT_EXECUTED
            {
                if !keep_waiting(&BlockReason::Failed(error.clone())) {
                    return Err(error);
                }
                std::thread::sleep(POLL_INTERVAL);
                continue;
            }
            if self.is_fair {
                return self.acquire_in_order(keep_waiting);
            }
            // After a failure, check again whether the ensemble can be reached.
            let mut should_probe = false;
            let keep_waiting = |blocked: &BlockReason| {
                let continues = keep_waiting(blocked);
                should_probe = continues && matches!(blocked, BlockReason::Failed(_));
                continues && !should_probe
            };
            let options = self.options.clone().session(self.session.clone());
            let value = self.value.clone();
            let lock =
                Lock::acquire_with(options, &self.path, value, &self.member_cache, keep_waiting);
            if !should_probe {
                return lock;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Waits in the queue. One call spans all outages, because another would start at the end.
    fn acquire_in_order(
        &self,
        mut keep_waiting: impl FnMut(&BlockReason) -> bool,
    ) -> Result<Option<Lock>, ClientError> {
        let options = self.options.clone().session(self.session.clone()).fair_locks();
        let value = self.value.clone();
        let keep_waiting = |blocked: &BlockReason| !is_interrupted() && keep_waiting(blocked);
        defer_exit_during(|| {
            Lock::acquire_with(options, &self.path, value, &self.member_cache, keep_waiting)
        })
    }

    /// Waits until the key is free, and acquires it. Fails at once if the key exists and is never
    /// deleted automatically, because the wait might never end.
    pub(super) fn acquire(&self, max_wait: Option<Duration>) -> Result<Lock, Failure> {
        let started_at = Instant::now();
        let mut notice = BlockedNotice::new(&self.path, "waiting");
        let mut reason = String::new();
        let mut is_persistent = false;
        let keep_waiting = |blocked: &BlockReason| {
            notice.maybe_report(blocked);
            if let BlockReason::Held(entry) = blocked {
                reason = format!("is held by {}", printable_value(entry));
                is_persistent = entry.stat.owner == Owner::None;
            } else if let BlockReason::Queued(ticket) = blocked {
                reason = describe_queued(ticket);
            }
            !is_persistent && max_wait.is_none_or(|max_wait| started_at.elapsed() < max_wait)
        };
        let lock = self.acquire_while(keep_waiting);
        let key = printable_path(&self.path);
        let lock = lock.map_err(|error| match error {
            // Report that nothing was done: the command has not run, and if the key was created, it
            // is deleted with its session.
            ClientError::Unknown => {
                Failure::new(NOT_EXECUTED, format_args!("{key}: no answer in time"))
            }
            ClientError::PermissionDenied if self.is_fair => {
                let queue = format!("{key}{}", Lock::QUEUE_SUFFIX);
                let needs = format!("--fair needs read, write and watch on {key} and on {queue}");
                Failure::new(REFUSED, format_args!("{needs}: {}", ClientError::PermissionDenied))
            }
            ClientError::Rejected(RejectReason::Ephemeral) if self.is_fair => {
                let queue = format!("{key}{}", Lock::QUEUE_SUFFIX);
                Failure::new(
                    REFUSED,
                    format_args!(
                        "{queue} or a key above it ends with a session; choose another key"
                    ),
                )
            }
            error => key_failure(&self.path, error),
        });
        match lock? {
            Some(lock) => Ok(lock),
            None if is_persistent => {
                Err(Failure::new(REFUSED, format_args!("{key} {PERSISTENT_KEY_MESSAGE}")))
            }
            None => Err(Failure::new(REFUSED, format_args!("{key} {reason}"))),
        }
    }

    /// Releases the key because the command could not be started.
    pub(super) fn release_after_failure(
        &self,
        lock: Lock,
        failure: Failure,
    ) -> Result<(), Failure> {
        // A failure does no harm: the key is then deleted when the session ends.
        let _ = lock.release_within(self.release_timeout);
        Err(failure)
    }

    /// Waits until the command has ended. Stops it if the session is about to expire, or if another
    /// client has deleted the key.
    pub(super) fn supervise(&self, job: &Job, lock: &mut Lock) -> JobOutcome {
        let mut deadline = KillDeadline::new(self.session_timeout);
        let mut sent_sigterm = false;
        loop {
            if let Some(status) = job.poll_exit() {
                return JobOutcome {
                    status,
                    key_lost: deadline.kill_at.is_some() || job.is_killed_at_deadline(),
                };
            }
            let lease = lease_end(lock);
            deadline.update(uptime(), lease);
            job.set_deadline(deadline.kill_at.or(lease).unwrap_or_default());
            match deadline.kill_at {
                // Send SIGKILL repeatedly, because the command may have started processes since the
                // previous SIGKILL.
                Some(at) if at <= uptime() => job.stop(Signal::KILL),
                Some(_) if !sent_sigterm => {
                    job.stop(Signal::TERM);
                    sent_sigterm = true;
                }
                _ => {}
            }
            if lease.is_some() {
                // Wait for up to `POLL_INTERVAL`. `is_held` returns early if the lock is lost.
                lock.is_held(POLL_INTERVAL);
            } else {
                std::thread::sleep(POLL_INTERVAL);
            }
        }
    }

    /// Releases the key after the command has ended.
    pub(super) fn release_and_exit(&self, lock: Lock, status: ExitStatus) -> Result<(), Failure> {
        if let Err(error) = lock.release_within(self.release_timeout) {
            let key = printable_path(&self.path);
            output::print_stderr(format_args!(
                "zabkeeper: {key} is not released yet, and is deleted when its session expires: {error}"
            ));
        }
        propagate_exit_status(status)
    }

    pub(super) fn key_lost_error(&self, message: fmt::Arguments<'_>) -> Failure {
        Failure::new(OUTCOME_UNKNOWN, format_args!("{}: {message}", printable_path(&self.path)))
    }
}

/// Releases a key in the background, so that the next attempt to get it need not wait until the
/// session expires.
pub(super) fn release_in_background(lock: Lock) {
    std::thread::spawn(move || lock.release_within(BACKGROUND_RELEASE_TIMEOUT));
}

/// Makes this program end like the command: with the same exit code, or by the same signal if that
/// is SIGHUP, SIGINT or SIGTERM. So Ctrl-C also stops a shell loop that runs this program.
pub(super) fn propagate_exit_status(status: ExitStatus) -> Result<(), Failure> {
    if let Some(signal @ (SIGHUP | SIGINT | SIGTERM)) = status.signal() {
        exit_by_signal(signal);
    }
    let by_signal = || status.signal().map_or(OTHER_FAILURE.into(), |signal| 128 + signal);
    match u8::try_from(status.code().unwrap_or_else(by_signal)).unwrap_or(OTHER_FAILURE) {
        0 => Ok(()),
        code => Err(Failure::new(code, "")),
    }
}

/// The default value of the key. It names the machine and the process that hold the key.
fn default_holder_name() -> String {
    let host = rustix::system::uname();
    format!("{}:{}", host.nodename().to_string_lossy(), std::process::id())
}
