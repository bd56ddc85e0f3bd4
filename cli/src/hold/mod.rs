//! `lock`, `elect` and `register`: run a command while this client owns a key.

pub(super) mod args;
pub(super) mod guard;
mod job;
mod process;

use super::exec::end_by;
use super::exit::{Failure, NOT_DONE, OTHER, REFUSED, UNKNOWN};
use super::output;
use super::tree::{about, path, shown};
use args::{HoldArgs, RegisterArgs};
use guard::uptime;
use job::Job;
use rustix::process::Signal;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::{Duration, Instant};
use zabkeeper_core::store::{Found, Owner, Path};
use zabkeeper_core::words::{Payload, ReadLevel};
use zabkeeper_runtime_mio::client::{
    Blocked, Calls, Client, ClientError, ClientOptions, Lock, MemberCache, SessionOptions,
};

/// Interval at which the command and the lock are checked.
const LOOK: Duration = Duration::from_millis(50);
/// Time between SIGTERM and SIGKILL if somebody has deleted the key.
const GRACE: Duration = Duration::from_secs(1);
/// The message for a key that is never deleted automatically.
const ORDINARY: &str =
    "is an ordinary key, which nobody releases; choose another one, or delete it";
/// The pause after a failed attempt to register a service again.
const RETRY: Duration = Duration::from_secs(5);
/// Time limit for each attempt to reach the ensemble before a service is registered. It is short,
/// because `register` only checks between two requests whether the service has ended.
const REGISTER: Duration = Duration::from_secs(2);
/// Time limit for releasing a key in the background.
const RELEASE: Duration = Duration::from_secs(3600);

pub(super) fn lock(args: &HoldArgs) -> Result<(), Failure> {
    let held = Held::new(args)?;
    let job = Job::new(&args.program)?;
    let mut lock = held.acquire(args.wait)?;
    if let Err(failure) = job.start(&held.endpoints(), &held.path, Some(&lock)) {
        return held.give_back(lock, failure);
    }
    match held.run(&job, &mut lock) {
        Ended { status, lost: false } => held.end(lock, status),
        Ended { lost: true, .. } => {
            // If the connection has returned, the key may still exist. Release it, so that nobody
            // must wait until the session expires.
            let _ = lock.release_within(held.release);
            Err(held.lost(format_args!("the lock is lost, and the command {}", job.how_ended())))
        }
    }
}

pub(super) fn elect(args: &HoldArgs) -> Result<(), Failure> {
    let held = Held::new(args)?;
    let job = Job::new(&args.program)?;
    loop {
        let mut lock = held.acquire(args.wait)?;
        output::say(format_args!("zabkeeper: elected, with token {}", lock.token()));
        if let Err(failure) = job.start(&held.endpoints(), &held.path, Some(&lock)) {
            return held.give_back(lock, failure);
        }
        let ended = held.run(&job, &mut lock);
        if !ended.lost || job.is_asked_to_stop() {
            return held.end(lock, ended.status);
        }
        release_later(lock);
        let how = job.how_ended();
        held.lost(format_args!("no longer elected, and the command {how}; trying again"))
            .report_code();
    }
}

pub(super) fn register(args: &RegisterArgs) -> Result<(), Failure> {
    let options = options(args.program.connect.options()?, args.program.session);
    let held = Held {
        path: path(&args.key)?,
        value: args.value.as_bytes().to_vec().into(),
        reach: options.timeout.min(REGISTER),
        options,
        cache: MemberCache::new(),
        session: args.program.session,
        release: args.program.connect.timeout,
    };
    let job = Job::new(&args.program)?;
    // Try once before the service starts, so that it usually finds its key. The loop below repeats
    // a failed attempt, and reports the reason.
    let mut first_attempt = held.acquire_while(|_| false).ok().flatten();
    if let Err(failure) = job.start(&held.endpoints(), &held.path, None) {
        return match first_attempt {
            Some(lock) => held.give_back(lock, failure),
            None => Err(failure),
        };
    }
    let mut was_registered = false;
    loop {
        let mut notice = Notice::new(&held.path, "not registered yet");
        let waits = |blocked: &Blocked| {
            let runs = job.ended().is_none();
            match runs {
                true => notice.tell(blocked),
                false => notice.tell_now(blocked),
            }
            runs
        };
        let lock = match first_attempt.take() {
            Some(lock) => Ok(Some(lock)),
            None => held.acquire_while(waits),
        };
        let mut lock = match lock.map_err(|error| about(&held.path, error)) {
            Ok(lock) => lock,
            Err(failure) => {
                if let Some(status) = job.ended() {
                    if !notice.is_told() {
                        failure.report_code();
                    }
                    return exit_as(status);
                }
                if was_registered {
                    // Clients may already use the service, so keep it running, and try again later.
                    let text = output::tame(&failure.text);
                    output::say(format_args!("zabkeeper: cannot register again yet: {text}"));
                    let until = Instant::now() + RETRY;
                    while Instant::now() < until {
                        if let Some(status) = job.ended() {
                            return exit_as(status);
                        }
                        std::thread::sleep(LOOK);
                    }
                    continue;
                }
                // The service cannot be registered, and another attempt would fail for the same
                // reason. So stop the service.
                job.stop(Signal::TERM);
                while job.ended().is_none() {
                    std::thread::sleep(LOOK);
                }
                return Err(failure);
            }
        };
        was_registered |= lock.is_some();
        // If the key is lost, the service keeps running and is registered again.
        while job.ended().is_none() {
            if !lock.as_mut().is_some_and(|lock| lock.is_held(LOOK)) {
                break;
            }
        }
        match (job.ended(), lock) {
            (Some(status), Some(lock)) => return held.end(lock, status),
            (Some(status), None) => return exit_as(status),
            (None, lock) => {
                lock.into_iter().for_each(release_later);
                let key = shown(&held.path);
                output::say(format_args!("zabkeeper: {key} is gone; registering again"));
            }
        }
    }
}

/// The outcome of a command that ran while this client owned a key.
struct Ended {
    status: ExitStatus,
    /// True if the command had to stop because the key was lost, or was about to be lost.
    lost: bool,
}

/// The key that this client owns while the command runs.
struct Held {
    path: Path,
    value: Payload,
    options: ClientOptions,
    /// Keeps the addresses of new nodes from one attempt to the next.
    cache: MemberCache,
    /// Time limit for each attempt to reach the ensemble. See [`Held::acquire_while`].
    reach: Duration,
    session: Duration,
    /// Time limit for releasing the key.
    release: Duration,
}

fn options(options: ClientOptions, session: Duration) -> ClientOptions {
    ClientOptions { session: Some(SessionOptions::new(session)), notice: None, ..options }
}

impl Held {
    fn new(args: &HoldArgs) -> Result<Self, Failure> {
        let value = match &args.value {
            Some(value) => value.as_bytes().to_vec(),
            None => holder().into_bytes(),
        };
        let path = path(&args.key)?;
        let options = options(args.program.connect.options()?, args.program.session);
        // If `--wait` limits the time to wait for the key, each attempt to reach the ensemble gets
        // only a part of this time, so that a failed attempt can be repeated.
        let part = args.wait.map(|wait| (wait / 4).max(Duration::from_secs(1)));
        let reach = part.map_or(options.timeout, |part| part.min(options.timeout));
        let (session, release) = (args.program.session, args.program.connect.timeout);
        let cache = MemberCache::new();
        Ok(Self { path, value: value.into(), options, cache, reach, session, release })
    }

    /// The endpoints for the command. They include new members, because all original nodes may have
    /// been replaced while this program waited for the key.
    fn endpoints(&self) -> Vec<String> {
        let original = &self.options.endpoints;
        [original.clone(), self.cache.new_members(original)].concat()
    }

    /// Like [`Lock::acquire_while`], but first waits until the ensemble answers a read. Each read
    /// has the short time limit `reach`, so that `waits` is called often while the ensemble cannot
    /// be reached. Creating the key has the full time limit, because disks may be slow.
    fn acquire_while(
        &self,
        mut waits: impl FnMut(&Blocked) -> bool,
    ) -> Result<Option<Lock>, ClientError> {
        let options = ClientOptions { session: None, timeout: self.reach, ..self.options.clone() };
        loop {
            let read = Client::connect_with(options.clone(), &self.cache)
                .and_then(|mut client| client.get(&self.path, ReadLevel::Linearizable));
            if let Err(error) = read
                && Failure::from(error.clone()).code == NOT_DONE
            {
                if !waits(&Blocked::Failed(error.clone())) {
                    return Err(error);
                }
                std::thread::sleep(LOOK);
                continue;
            }
            // After a failure, check again whether the ensemble can be reached.
            let mut again = false;
            let waits = |blocked: &Blocked| {
                let goes_on = waits(blocked);
                again = goes_on && matches!(blocked, Blocked::Failed(_));
                goes_on && !again
            };
            let (options, value) = (self.options.clone(), self.value.clone());
            let lock = Lock::acquire_with(options, &self.path, value, &self.cache, waits);
            if !again {
                return lock;
            }
            std::thread::sleep(LOOK);
        }
    }

    /// Waits until the key is free, and acquires it. Fails at once if the key exists and is never
    /// deleted automatically, because the wait might never end.
    fn acquire(&self, patience: Option<Duration>) -> Result<Lock, Failure> {
        let begun = Instant::now();
        let mut notice = Notice::new(&self.path, "waiting");
        let (mut holder, mut ordinary) = (String::new(), false);
        let waits = |blocked: &Blocked| {
            notice.tell(blocked);
            if let Blocked::Held(found) = blocked {
                holder = value_of(found);
                ordinary = found.stat.owner == Owner::None;
            }
            !ordinary && patience.is_none_or(|patience| begun.elapsed() < patience)
        };
        let lock = self.acquire_while(waits);
        let key = shown(&self.path);
        let lock = lock.map_err(|error| match error {
            // Report that nothing was done: the command has not run, and if the key was created, it
            // is deleted with its session.
            ClientError::Unknown => {
                Failure::new(NOT_DONE, format_args!("{key}: no answer in time"))
            }
            error => about(&self.path, error),
        });
        match lock? {
            Some(lock) => Ok(lock),
            None if ordinary => Err(Failure::new(REFUSED, format_args!("{key} {ORDINARY}"))),
            None => Err(Failure::new(REFUSED, format_args!("{key} is held by {holder}"))),
        }
    }

    /// Releases the key because the command could not be started.
    fn give_back(&self, lock: Lock, failure: Failure) -> Result<(), Failure> {
        // A failure does no harm: the key is then deleted when the session ends.
        let _ = lock.release_within(self.release);
        Err(failure)
    }

    /// Waits until the command has ended. Stops it if the session is about to expire, or if another
    /// client has deleted the key.
    fn run(&self, job: &Job, lock: &mut Lock) -> Ended {
        let (mut limit, mut asked) = (Limit::new(self.session), false);
        loop {
            if let Some(status) = job.ended() {
                return Ended { status, lost: limit.kill_at.is_some() || job.is_expired() };
            }
            let lease = lease_end(lock);
            limit.update(uptime(), lease);
            job.set_deadline(limit.kill_at.or(lease).unwrap_or_default());
            match limit.kill_at {
                // Send SIGKILL repeatedly, because the command may have started processes since the
                // previous SIGKILL.
                Some(at) if at <= uptime() => job.stop(Signal::KILL),
                Some(_) if !asked => {
                    job.stop(Signal::TERM);
                    asked = true;
                }
                _ => {}
            }
            if lease.is_some() {
                // Wait for up to `LOOK`. `is_held` returns early if the lock is lost.
                lock.is_held(LOOK);
            } else {
                std::thread::sleep(LOOK);
            }
        }
    }

    /// Releases the key after the command has ended.
    fn end(&self, lock: Lock, status: ExitStatus) -> Result<(), Failure> {
        if let Err(error) = lock.release_within(self.release) {
            let key = shown(&self.path);
            output::say(format_args!(
                "zabkeeper: {key} is not released yet, and is deleted when its session expires: {error}"
            ));
        }
        exit_as(status)
    }

    fn lost(&self, what: fmt::Arguments<'_>) -> Failure {
        Failure::new(UNKNOWN, format_args!("{}: {what}", shown(&self.path)))
    }
}

/// The [`uptime`] at which the lease ends. `None` if the lock is lost.
fn lease_end(lock: &Lock) -> Option<Duration> {
    // Read the clock first, and then the remaining time of the lease. In this order, the result is
    // never later than the real end, even if the machine is suspended between the two steps.
    let now = uptime();
    Some(now + lock.lives_until()?.saturating_duration_since(Instant::now()))
}

/// Decides when a command must end because its key is lost, or about to be lost.
///
/// All times are values of [`uptime`], because an [`Instant`] stands still while the machine
/// is suspended.
struct Limit {
    /// The timeout of the session.
    session: Duration,
    /// The time at which the lease ends, as of the last update. `None` if the key was already lost.
    lease: Option<Duration>,
    /// The time at which the command gets SIGKILL. `None` while the key is safe.
    kill_at: Option<Duration>,
}

impl Limit {
    /// Creates the time limit for a command that has just started. If the key is lost before the
    /// first update, the lease is treated as expired, so the command is killed at once.
    const fn new(session: Duration) -> Self {
        Self { session, lease: Some(Duration::ZERO), kill_at: None }
    }

    /// Updates the time of SIGKILL. `lease` is the current end of the lease, or `None` if the key
    /// is lost.
    fn update(&mut self, now: Duration, lease: Option<Duration>) {
        let kill_at = match (lease, self.lease) {
            (Some(end), _) if end >= now + self.session / 4 => None,
            (Some(end), _) => Some(end.min(now + self.session / 5)),
            // The lease has expired, so another client may already have the key.
            (None, Some(end)) if end <= now => Some(now),
            // Somebody has deleted the key, or ended the session.
            (None, Some(_)) => Some(now + GRACE),
            (None, None) => None,
        };
        self.lease = lease;
        self.kill_at = self.kill_at.into_iter().chain(kill_at).min();
    }
}

/// Releases a key in the background, so that the next attempt to get it need not wait until the
/// session expires.
fn release_later(lock: Lock) {
    std::thread::spawn(move || lock.release_within(RELEASE));
}

/// Makes this program end like the command: with the same exit code, or by the same signal if that
/// is SIGHUP, SIGINT or SIGTERM. So Ctrl-C also stops a shell loop that runs this program.
fn exit_as(status: ExitStatus) -> Result<(), Failure> {
    if let Some(signal @ (SIGHUP | SIGINT | SIGTERM)) = status.signal() {
        end_by(signal);
    }
    let by_signal = || status.signal().map_or(OTHER.into(), |signal| 128 + signal);
    match u8::try_from(status.code().unwrap_or_else(by_signal)).unwrap_or(OTHER) {
        0 => Ok(()),
        code => Err(Failure::new(code, "")),
    }
}

/// Reports after a second, and only once, why this client does not own the key yet.
struct Notice {
    key: String,
    what: &'static str,
    at: Option<Instant>,
}

impl Notice {
    fn new(path: &Path, what: &'static str) -> Self {
        Self { key: shown(path), what, at: Some(Instant::now() + Duration::from_secs(1)) }
    }

    const fn is_told(&self) -> bool {
        self.at.is_none()
    }

    /// Like `tell`, but reports at once. Used if the command has already ended, because this is the
    /// last opportunity to report the reason.
    fn tell_now(&mut self, blocked: &Blocked) {
        self.at = self.at.map(|_| Instant::now());
        self.tell(blocked);
    }

    fn tell(&mut self, blocked: &Blocked) {
        if self.at.take_if(|at| *at <= Instant::now()).is_none() {
            return;
        }
        let (key, what) = (&self.key, self.what);
        match blocked {
            Blocked::Held(found) if found.stat.owner == Owner::None => {
                output::say(format_args!("zabkeeper: {what}: {key} {ORDINARY}"));
            }
            Blocked::Held(found) => {
                output::say(format_args!(
                    "zabkeeper: {what}: {key} is held by {}",
                    value_of(found)
                ));
            }
            Blocked::Failed(error) => {
                let why = error.to_string();
                output::say(format_args!("zabkeeper: {what}: {key}: {}", output::tame(&why)));
            }
            _ => {}
        }
    }
}

/// The value of a key that another client holds.
fn value_of(found: &Found) -> String {
    output::printable(found.value.as_deref().unwrap_or_default())
}

/// The default value of the key. It names the machine and the process that hold the key.
fn holder() -> String {
    let host = rustix::system::uname();
    format!("{}:{}", host.nodename().to_string_lossy(), std::process::id())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the time at which a command gets SIGKILL. Its session has a timeout of 100 s. Each
    /// update consists of the current time and the end of the lease. All times are in seconds.
    fn kill_at(updates: &[(u64, Option<u64>)]) -> Option<u64> {
        let mut limit = Limit::new(Duration::from_secs(100));
        for (now, lease) in updates {
            limit.update(Duration::from_secs(*now), lease.map(Duration::from_secs));
        }
        limit.kill_at.map(|at| at.as_secs())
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
