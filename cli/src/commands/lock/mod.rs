//! `lock`, `elect` and `register`: run a command while this client owns a key.

pub(crate) mod args;
pub(crate) mod guard;
mod job;
mod process;

use super::watch::exec::exit_by_signal;
use crate::exit::{Failure, NOT_EXECUTED, OTHER_FAILURE, OUTCOME_UNKNOWN, REFUSED};
use crate::keys::{key_failure, parse_path, printable_path};
use crate::output;
use args::{LockArgs, RegisterArgs};
use guard::uptime;
use job::Job;
use rustix::process::Signal;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::{Duration, Instant};
use zabkeeper_core::api::{KeyValue, Owner, Path};
use zabkeeper_core::types::{Payload, ReadLevel};
use zabkeeper_runtime_mio::client::{
    BlockReason, Client, ClientError, ClientOptions, Lock, MemberCache, Operations, SessionOptions,
};

/// Interval at which the command and the lock are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time between SIGTERM and SIGKILL if somebody has deleted the key.
const KEY_LOSS_KILL_DELAY: Duration = Duration::from_secs(1);
/// The message for a key that is never deleted automatically.
const PERSISTENT_KEY_MESSAGE: &str =
    "is an ordinary key, which nobody releases; choose another one, or delete it";
/// The pause after a failed attempt to register a service again.
const REGISTER_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Time limit for each attempt to reach the ensemble before a service is registered. It is short,
/// because `register` only checks between two requests whether the service has ended.
const REGISTER_PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for releasing a key in the background.
const BACKGROUND_RELEASE_TIMEOUT: Duration = Duration::from_secs(3600);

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
                job.describe_end()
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
            return owner.release_after_failure(lock, failure);
        }
        let outcome = owner.supervise(&job, &mut lock);
        if !outcome.key_lost || job.is_stop_requested() {
            return owner.release_and_exit(lock, outcome.status);
        }
        release_in_background(lock);
        let how = job.describe_end();
        owner
            .key_lost_error(format_args!("no longer elected, and the command {how}; trying again"))
            .report_code();
    }
}

pub(crate) fn run_register(args: &RegisterArgs) -> Result<(), Failure> {
    let options = with_session(args.program.connect.client_options()?, args.program.session);
    let owner = KeyOwner {
        path: parse_path(&args.key)?,
        value: args.value.as_bytes().to_vec().into(),
        probe_timeout: options.timeout.min(REGISTER_PROBE_TIMEOUT),
        options,
        member_cache: MemberCache::new(),
        session_timeout: args.program.session,
        release_timeout: args.program.connect.timeout,
    };
    let job = Job::new(&args.program)?;
    // Try once before the service starts, so that it usually finds its key. The loop below repeats
    // a failed attempt, and reports the reason.
    let mut first_attempt = owner.acquire_while(|_| false).ok().flatten();
    if let Err(failure) = job.start(&owner.endpoints(), &owner.path, None) {
        return match first_attempt {
            Some(lock) => owner.release_after_failure(lock, failure),
            None => Err(failure),
        };
    }
    let mut was_registered = false;
    loop {
        let mut notice = BlockedNotice::new(&owner.path, "not registered yet");
        let keep_waiting = |blocked: &BlockReason| {
            let is_running = job.poll_exit().is_none();
            match is_running {
                true => notice.maybe_report(blocked),
                false => notice.report_now(blocked),
            }
            is_running
        };
        let lock = match first_attempt.take() {
            Some(lock) => Ok(Some(lock)),
            None => owner.acquire_while(keep_waiting),
        };
        let mut lock = match lock.map_err(|error| key_failure(&owner.path, error)) {
            Ok(lock) => lock,
            Err(failure) => {
                if let Some(status) = job.poll_exit() {
                    if !notice.is_reported() {
                        failure.report_code();
                    }
                    return propagate_exit_status(status);
                }
                if was_registered {
                    // Clients may already use the service, so keep it running, and try again later.
                    let text = output::escape_controls(&failure.message);
                    output::print_stderr(format_args!(
                        "zabkeeper: cannot register again yet: {text}"
                    ));
                    let retry_at = Instant::now() + REGISTER_RETRY_DELAY;
                    while Instant::now() < retry_at {
                        if let Some(status) = job.poll_exit() {
                            return propagate_exit_status(status);
                        }
                        std::thread::sleep(POLL_INTERVAL);
                    }
                    continue;
                }
                // The service cannot be registered, and another attempt would fail for the same
                // reason. So stop the service.
                job.stop(Signal::TERM);
                while job.poll_exit().is_none() {
                    std::thread::sleep(POLL_INTERVAL);
                }
                return Err(failure);
            }
        };
        was_registered |= lock.is_some();
        // If the key is lost, the service keeps running and is registered again.
        while job.poll_exit().is_none() {
            if !lock.as_mut().is_some_and(|lock| lock.is_held(POLL_INTERVAL)) {
                break;
            }
        }
        match (job.poll_exit(), lock) {
            (Some(status), Some(lock)) => return owner.release_and_exit(lock, status),
            (Some(status), None) => return propagate_exit_status(status),
            (None, lock) => {
                lock.into_iter().for_each(release_in_background);
                let key = printable_path(&owner.path);
                output::print_stderr(format_args!("zabkeeper: {key} is gone; registering again"));
            }
        }
    }
}

/// The outcome of a command that ran while this client owned a key.
struct JobOutcome {
    status: ExitStatus,
    /// True if the command had to stop because the key was lost, or was about to be lost.
    key_lost: bool,
}

/// The key that this client owns while the command runs.
struct KeyOwner {
    path: Path,
    value: Payload,
    options: ClientOptions,
    /// Keeps the addresses of new nodes from one attempt to the next.
    member_cache: MemberCache,
    /// Time limit for each attempt to reach the ensemble. See [`Held::acquire_while`].
    probe_timeout: Duration,
    session_timeout: Duration,
    /// Time limit for releasing the key.
    release_timeout: Duration,
}

fn with_session(options: ClientOptions, session_timeout: Duration) -> ClientOptions {
    ClientOptions { session: Some(SessionOptions::new(session_timeout)), notice: None, ..options }
}

impl KeyOwner {
    fn new(args: &LockArgs) -> Result<Self, Failure> {
        let value = match &args.value {
            Some(value) => value.as_bytes().to_vec(),
            None => default_holder_name().into_bytes(),
        };
        let path = parse_path(&args.key)?;
        let options = with_session(args.program.connect.client_options()?, args.program.session);
        // If `--wait` limits the time to wait for the key, each attempt to reach the ensemble gets
        // only a part of this time, so that a failed attempt can be repeated.
        let wait_share = args.wait.map(|wait| (wait / 4).max(Duration::from_secs(1)));
        let probe_timeout =
            wait_share.map_or(options.timeout, |wait_share| wait_share.min(options.timeout));
        let (session_timeout, release_timeout) =
            (args.program.session, args.program.connect.timeout);
        let member_cache = MemberCache::new();
        Ok(Self {
            path,
            value: value.into(),
            options,
            member_cache,
            probe_timeout,
            session_timeout,
            release_timeout,
        })
    }

    /// The endpoints for the command. They include new members, because all original nodes may have
    /// been replaced while this program waited for the key.
    fn endpoints(&self) -> Vec<String> {
        let original = &self.options.endpoints;
        [original.clone(), self.member_cache.new_members(original)].concat()
    }

    /// Like [`Lock::acquire_while`], but first waits until the ensemble answers a read. Each read
    /// has the short time limit `probe_timeout`, so that `keep_waiting` is called often while the
    /// ensemble cannot be reached. Creating the key has the full time limit, because disks may be
    /// slow.
    fn acquire_while(
        &self,
        mut keep_waiting: impl FnMut(&BlockReason) -> bool,
    ) -> Result<Option<Lock>, ClientError> {
        let options =
            ClientOptions { session: None, timeout: self.probe_timeout, ..self.options.clone() };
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
            // After a failure, check again whether the ensemble can be reached.
            let mut should_probe = false;
            let keep_waiting = |blocked: &BlockReason| {
                let continues = keep_waiting(blocked);
                should_probe = continues && matches!(blocked, BlockReason::Failed(_));
                continues && !should_probe
            };
            let (options, value) = (self.options.clone(), self.value.clone());
            let lock =
                Lock::acquire_with(options, &self.path, value, &self.member_cache, keep_waiting);
            if !should_probe {
                return lock;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Waits until the key is free, and acquires it. Fails at once if the key exists and is never
    /// deleted automatically, because the wait might never end.
    fn acquire(&self, max_wait: Option<Duration>) -> Result<Lock, Failure> {
        let started_at = Instant::now();
        let mut notice = BlockedNotice::new(&self.path, "waiting");
        let (mut holder, mut is_persistent) = (String::new(), false);
        let keep_waiting = |blocked: &BlockReason| {
            notice.maybe_report(blocked);
            if let BlockReason::Held(entry) = blocked {
                holder = printable_value(entry);
                is_persistent = entry.stat.owner == Owner::None;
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
            error => key_failure(&self.path, error),
        });
        match lock? {
            Some(lock) => Ok(lock),
            None if is_persistent => {
                Err(Failure::new(REFUSED, format_args!("{key} {PERSISTENT_KEY_MESSAGE}")))
            }
            None => Err(Failure::new(REFUSED, format_args!("{key} is held by {holder}"))),
        }
    }

    /// Releases the key because the command could not be started.
    fn release_after_failure(&self, lock: Lock, failure: Failure) -> Result<(), Failure> {
        // A failure does no harm: the key is then deleted when the session ends.
        let _ = lock.release_within(self.release_timeout);
        Err(failure)
    }

    /// Waits until the command has ended. Stops it if the session is about to expire, or if another
    /// client has deleted the key.
    fn supervise(&self, job: &Job, lock: &mut Lock) -> JobOutcome {
        let (mut deadline, mut sent_sigterm) = (KillDeadline::new(self.session_timeout), false);
        loop {
            if let Some(status) = job.poll_exit() {
                return JobOutcome {
                    status,
                    key_lost: deadline.kill_at.is_some() || job.is_expired(),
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
    fn release_and_exit(&self, lock: Lock, status: ExitStatus) -> Result<(), Failure> {
        if let Err(error) = lock.release_within(self.release_timeout) {
            let key = printable_path(&self.path);
            output::print_stderr(format_args!(
                "zabkeeper: {key} is not released yet, and is deleted when its session expires: {error}"
            ));
        }
        propagate_exit_status(status)
    }

    fn key_lost_error(&self, message: fmt::Arguments<'_>) -> Failure {
        Failure::new(OUTCOME_UNKNOWN, format_args!("{}: {message}", printable_path(&self.path)))
    }
}

/// The [`uptime`] at which the lease ends. `None` if the lock is lost.
fn lease_end(lock: &Lock) -> Option<Duration> {
    // Read the clock first, and then the remaining time of the lease. In this order, the result is
    // never later than the real end, even if the machine is suspended between the two steps.
    let now = uptime();
    Some(now + lock.lease_expiry()?.saturating_duration_since(Instant::now()))
}

/// Decides when a command must end because its key is lost, or about to be lost.
///
/// All times are values of [`uptime`], because an [`Instant`] stands still while the machine
/// is suspended.
struct KillDeadline {
    /// The timeout of the session.
    session_timeout: Duration,
    /// The time at which the lease ends, as of the last update. `None` if the key was already lost.
    lease_end: Option<Duration>,
    /// The time at which the command gets SIGKILL. `None` while the key is safe.
    kill_at: Option<Duration>,
}

impl KillDeadline {
    /// Creates the time limit for a command that has just started. If the key is lost before the
    /// first update, the lease is treated as expired, so the command is killed at once.
    const fn new(session_timeout: Duration) -> Self {
        Self { session_timeout, lease_end: Some(Duration::ZERO), kill_at: None }
    }

    /// Updates the time of SIGKILL. `lease` is the current end of the lease, or `None` if the key
    /// is lost.
    fn update(&mut self, now: Duration, lease: Option<Duration>) {
        let kill_at = match (lease, self.lease_end) {
            (Some(end), _) if end >= now + self.session_timeout / 4 => None,
            (Some(end), _) => Some(end.min(now + self.session_timeout / 5)),
            // The lease has expired, so another client may already have the key.
            (None, Some(end)) if end <= now => Some(now),
            // Somebody has deleted the key, or ended the session.
            (None, Some(_)) => Some(now + KEY_LOSS_KILL_DELAY),
            (None, None) => None,
        };
        self.lease_end = lease;
        self.kill_at = self.kill_at.into_iter().chain(kill_at).min();
    }
}

/// Releases a key in the background, so that the next attempt to get it need not wait until the
/// session expires.
fn release_in_background(lock: Lock) {
    std::thread::spawn(move || lock.release_within(BACKGROUND_RELEASE_TIMEOUT));
}

/// Makes this program end like the command: with the same exit code, or by the same signal if that
/// is SIGHUP, SIGINT or SIGTERM. So Ctrl-C also stops a shell loop that runs this program.
fn propagate_exit_status(status: ExitStatus) -> Result<(), Failure> {
    if let Some(signal @ (SIGHUP | SIGINT | SIGTERM)) = status.signal() {
        exit_by_signal(signal);
    }
    let by_signal = || status.signal().map_or(OTHER_FAILURE.into(), |signal| 128 + signal);
    match u8::try_from(status.code().unwrap_or_else(by_signal)).unwrap_or(OTHER_FAILURE) {
        0 => Ok(()),
        code => Err(Failure::new(code, "")),
    }
}

/// Reports after a second, and only once, why this client does not own the key yet.
struct BlockedNotice {
    key: String,
    prefix: &'static str,
    report_at: Option<Instant>,
}

impl BlockedNotice {
    fn new(path: &Path, prefix: &'static str) -> Self {
        Self {
            key: printable_path(path),
            prefix,
            report_at: Some(Instant::now() + Duration::from_secs(1)),
        }
    }

    const fn is_reported(&self) -> bool {
        self.report_at.is_none()
    }

    /// Like `maybe_report`, but reports at once. Used if the command has already ended, because
    /// this is the last opportunity to report the reason.
    fn report_now(&mut self, blocked: &BlockReason) {
        self.report_at = self.report_at.map(|_| Instant::now());
        self.maybe_report(blocked);
    }

    fn maybe_report(&mut self, blocked: &BlockReason) {
        if self.report_at.take_if(|at| *at <= Instant::now()).is_none() {
            return;
        }
        let (key, prefix) = (&self.key, self.prefix);
        match blocked {
            BlockReason::Held(entry) if entry.stat.owner == Owner::None => {
                output::print_stderr(format_args!(
                    "zabkeeper: {prefix}: {key} {PERSISTENT_KEY_MESSAGE}"
                ));
            }
            BlockReason::Held(entry) => {
                output::print_stderr(format_args!(
                    "zabkeeper: {prefix}: {key} is held by {}",
                    printable_value(entry)
                ));
            }
            BlockReason::Failed(error) => {
                let why = error.to_string();
                output::print_stderr(format_args!(
                    "zabkeeper: {prefix}: {key}: {}",
                    output::escape_controls(&why)
                ));
            }
            _ => {}
        }
    }
}

/// The value of a key that another client holds.
fn printable_value(entry: &KeyValue) -> String {
    output::printable(entry.value.as_deref().unwrap_or_default())
}

/// The default value of the key. It names the machine and the process that hold the key.
fn default_holder_name() -> String {
    let host = rustix::system::uname();
    format!("{}:{}", host.nodename().to_string_lossy(), std::process::id())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the time at which a command gets SIGKILL. Its session has a timeout of 100 s. Each
    /// update consists of the current time and the end of the lease. All times are in seconds.
    fn kill_at(updates: &[(u64, Option<u64>)]) -> Option<u64> {
        let mut deadline = KillDeadline::new(Duration::from_secs(100));
        for (now, lease) in updates {
            deadline.update(Duration::from_secs(*now), lease.map(Duration::from_secs));
        }
        deadline.kill_at.map(|at| at.as_secs())
    }

    #[test]
    fn a_command_is_killed_before_its_lease_ends_or_at_once_after_a_suspension() {
        assert_eq!(kill_at(&[(0, Some(90)), (65, Some(90))]), None);
        assert_eq!(kill_at(&[(0, Some(90)), (66, Some(90))]), Some(86));
        // The machine resumed shortly before the lease ended, or after it had ended.
        assert_eq!(kill_at(&[(0, Some(90)), (80, Some(90))]), Some(90));
        assert_eq!(kill_at(&[(0, Some(90)), (200, None), (201, None)]), Some(200));
        // The machine was suspended after SIGTERM.
        assert_eq!(kill_at(&[(0, Some(90)), (66, Some(90)), (200, None)]), Some(86));
    }

    #[test]
    fn a_command_has_a_second_to_end_after_its_key_was_deleted() {
        assert_eq!(kill_at(&[(0, Some(90)), (10, None), (11, None), (95, None)]), Some(11));
        // The key was deleted after SIGTERM.
        assert_eq!(kill_at(&[(0, Some(90)), (66, Some(90)), (70, None)]), Some(71));
    }
}
