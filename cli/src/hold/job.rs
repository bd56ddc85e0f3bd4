//! The processes of a command that runs while this client owns a key.
//!
//! All of these processes must end before another client gets the key. They are the descendants of
//! a [`Guard`], whatever their process group or session.

use super::args::ProgramArgs;
use super::guard::{Guard, Report};
use super::process::{Process, descendants, is_proc_usable, own_group};
use super::{Lock, lease_end};
use crate::exec::{end_by, keep_exit_statuses};
use crate::exit::{Failure, OTHER};
use crate::{output, stop};
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, getpid, kill_process, kill_process_group, set_child_subreaper,
    test_kill_process, wait,
};
use signal_hook::consts::{SIGHUP, SIGQUIT, SIGTSTP, SIGUSR1, SIGUSR2};
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use zabkeeper_core::store::Path;

/// Maximum time that a command needs to stop after a signal. If it runs longer, it has not taken
/// the signal as a request to stop.
const MAX_STOP_TIME: Duration = Duration::from_secs(600);
/// Time from the end of the first process until the remaining ones get SIGTERM. It lets a process
/// such as `tee` finish its output.
const LEFTOVER_TERM_DELAY: Duration = Duration::from_secs(1);
/// Time from the end of the first process until the remaining ones get SIGKILL.
const LEFTOVER_KILL_DELAY: Duration = Duration::from_secs(10);

/// Runs a command, and forwards the signals of this process to it.
pub(super) struct Job {
    command: Vec<OsString>,
    keep_background: bool,
    /// True if the command gets its own process group.
    grouped: bool,
    /// The latest run of the command.
    run: Arc<Mutex<Option<Run>>>,
}

/// One run of the command.
struct Run {
    guard: Guard,
    /// The exit status of the guard. After a failure, this process has adopted its children.
    guard_status: Option<ExitStatus>,
    /// Descendants that this process had before the run. They do not belong to the command.
    unrelated: Vec<Pid>,
    grouped: bool,
    /// The first process of the command. `None` if the guard was killed before it reported it.
    first: Option<Pid>,
    /// The exit status of the first process, and the time at which it became known.
    exit: Option<(ExitStatus, Instant)>,
    /// The last signal that asked this process to stop.
    request: Option<StopRequest>,
    /// True after [`Job::stop`].
    stopping: bool,
    /// True if the guard has killed the command, because its deadline had passed.
    expired: bool,
    /// True if a process of the command could not be stopped, because this process lacks the
    /// permission to signal it.
    immune: bool,
    cleanup: Cleanup,
    /// The result of the run, once all its processes have ended.
    result: Option<ExitStatus>,
}

#[derive(Clone, Copy)]
struct StopRequest {
    signal: Signal,
    at: Instant,
}

/// What was done about the processes that have outlived the first one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cleanup {
    Pending,
    /// They are stopped, because the command has ended by itself.
    Stopping,
    /// They are shutting down after a request to stop.
    Waiting,
    /// Like `Waiting`, and the user knows about it.
    Reported,
}

/// The processes of a command that get a signal.
#[derive(Clone, Copy)]
enum Recipients {
    All,
    /// The first process, and the process group in which it has started.
    Group,
    /// Those that a signal from the terminal has missed.
    OutsideGroup,
}

impl Job {
    /// Starts to forward signals. While no command is running, requests to stop end this process as
    /// usual.
    pub(super) fn new(args: &ProgramArgs) -> Result<Self, Failure> {
        if !is_proc_usable() {
            let reason = "its processes could not be stopped without /proc; mount it";
            return Err(failed(io::Error::other(reason)));
        }
        // If the guard is killed, this process must adopt the command to find its processes.
        set_child_subreaper(Some(getpid())).map_err(|error| failed(error.into()))?;
        // A command can ask for a password at the terminal even if its stdin is redirected. So it
        // must stay in the terminal's foreground group, and gets no process group of its own.
        let grouped = File::open("/dev/tty").is_err();
        keep_exit_statuses().map_err(failed)?;
        if grouped {
            // SIGTSTP would suspend only this process, and so cost the command its key. The command
            // does not inherit the handler.
            signal_hook::flag::register(SIGTSTP, Arc::default()).map_err(failed)?;
        }
        let run = Arc::new(Mutex::new(None));
        let shared = Arc::clone(&run);
        let handle = move |signal, by_terminal| forward(&shared, grouped, signal, by_terminal);
        stop::forward(&[], handle).map_err(failed)?;
        let command = args.command.clone();
        Ok(Self { command, keep_background: args.keep_background, grouped, run })
    }

    /// Starts the command. Its environment variables contain the endpoints and the key. With a
    /// `lock`, the command also gets the fencing token, and may run only until the lease ends.
    pub(super) fn start(
        &self,
        endpoints: &[String],
        path: &Path,
        lock: Option<&Lock>,
    ) -> Result<(), Failure> {
        let mut variables = vec![("ZABKEEPER_KEY", path.to_string())];
        // If the variable is already set, keep its value, because the command may use another
        // ensemble.
        if std::env::var_os("ZABKEEPER_ENDPOINTS").is_none() {
            variables.push(("ZABKEEPER_ENDPOINTS", endpoints.join(",")));
        }
        if let Some(lock) = lock {
            variables.push(("ZABKEEPER_TOKEN", lock.token().to_string()));
        }
        // Signals wait for this mutex, so they are forwarded only after the command has started.
        let mut current = locked(&self.run);
        let unrelated = descendants(getpid(), &[]).iter().map(|process| process.pid).collect();
        let deadline = lock.map_or(Duration::MAX, |lock| lease_end(lock).unwrap_or_default());
        let guard = Guard::spawn(&self.command, &variables, self.grouped, deadline);
        let guard = guard.map_err(|error| {
            Failure::new(OTHER, format_args!("cannot start /proc/self/exe as a guard: {error}"))
        })?;
        let mut run = Run::new(guard, unrelated, self.grouped);
        match run.guard.first_report() {
            Some(Report::Failed(number)) => {
                let program = self.command.first().map(OsString::as_os_str).unwrap_or_default();
                return Err(not_started(program, &io::Error::from_raw_os_error(number)));
            }
            Some(report) => run.record(report),
            None => {}
        }
        *current = Some(run);
        Ok(())
    }

    /// Sets the time at which the guard kills the command, unless another call comes first.
    pub(super) fn set_deadline(&self, deadline: Duration) {
        if let Some(run) = &*locked(&self.run) {
            run.guard.set_deadline(deadline);
        }
    }

    /// True if the command was killed because its deadline had passed.
    pub(super) fn is_expired(&self) -> bool {
        locked(&self.run).as_ref().is_some_and(|run| run.expired)
    }

    /// True if a signal has asked this process to stop while the last command was running. Ignores
    /// a signal after which the command has continued for a long time.
    pub(super) fn is_asked_to_stop(&self) -> bool {
        let request = locked(&self.run).as_ref().and_then(|run| run.request);
        request.is_some_and(|request| request.applies_at(Instant::now()))
    }

    /// Describes how the command ended after [`Job::stop`]. If this process lacked the permission
    /// to stop it, the command ended by itself.
    pub(super) fn how_ended(&self) -> &'static str {
        match locked(&self.run).as_ref().is_some_and(|run| run.immune) {
            true => "ended by itself",
            false => "was stopped",
        }
    }

    /// Sends a signal to all processes of the command. Prints a warning if this process lacks the
    /// permission to signal one of them.
    pub(super) fn stop(&self, signal: Signal) {
        let mut current = locked(&self.run);
        let Some(run) = current.as_mut().filter(|run| run.result.is_none()) else { return };
        run.stopping = true;
        run.signal(signal, Recipients::All);
        let is_immune = |process: &Process| test_kill_process(process.pid) == Err(Errno::PERM);
        if !run.immune && run.processes().iter().any(is_immune) {
            run.immune = true;
            let why = "because this user may not send it signals";
            output::say(format_args!("zabkeeper: the command continues without the key, {why}"));
        }
    }

    /// Returns the exit status of the command's first process, or `None` while any of its processes
    /// is running. Stops the processes that have outlived the first one.
    pub(super) fn ended(&self) -> Option<ExitStatus> {
        let mut current = locked(&self.run);
        let run = current.as_mut()?;
        if run.result.is_none() {
            run.result = run.poll(self.keep_background);
        }
        run.result
    }
}

impl Run {
    fn new(guard: Guard, unrelated: Vec<Pid>, grouped: bool) -> Self {
        Self {
            guard,
            guard_status: None,
            unrelated,
            grouped,
            first: None,
            exit: None,
            request: None,
            stopping: false,
            expired: false,
            immune: false,
            cleanup: Cleanup::Pending,
            result: None,
        }
    }

    fn record(&mut self, report: Report) {
        match report {
            Report::Started(pid) => self.first = Some(pid),
            Report::Exited(status) => self.exit = Some((status, Instant::now())),
            Report::Expired => self.expired = true,
            Report::Failed(_) => {}
        }
    }

    /// Returns the result of the run if it is over.
    fn poll(&mut self, keep_background: bool) -> Option<ExitStatus> {
        // As process 1 of a container, this process also has children that it has not started.
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            if pid == self.guard.pid && self.guard_status.is_none() {
                let status = ExitStatus::from_raw(status.as_raw());
                self.guard_status = Some(status);
                if !status.success() {
                    self.report_processes("the guard process has failed; killing the command");
                }
            }
        }
        // Read the reports afterwards, so that none is missed if the guard has ended.
        while let Some(report) = self.guard.next_report() {
            self.record(report);
        }
        if let Some(guard_status) = self.guard_status {
            // Without its guard, the command could outlive the key.
            if !guard_status.success() && !self.processes().is_empty() {
                self.signal(Signal::KILL, Recipients::All);
                return None;
            }
            return Some(self.exit.map_or(guard_status, |(status, _)| status));
        }
        let (status, exited_at) = self.exit?;
        let request = self.request.filter(|request| request.applies_at(exited_at));
        match request {
            _ if self.stopping || self.expired => {}
            _ if self.cleanup == Cleanup::Stopping => self.stop_leftovers(exited_at.elapsed()),
            Some(request) => self.await_leftovers(request.signal, exited_at.elapsed()),
            None if keep_background && status.code().is_some() => {
                // Otherwise, the guard would kill the remaining processes when this process ends.
                let _ = kill_process(self.guard.pid, Signal::KILL);
                return Some(status);
            }
            None => self.stop_leftovers(exited_at.elapsed()),
        }
        None
    }

    /// Handles the processes that remain after a request to stop. They are not killed, because they
    /// may need a long time to shut down.
    fn await_leftovers(&mut self, request: Signal, elapsed: Duration) {
        if self.cleanup == Cleanup::Pending {
            self.cleanup = Cleanup::Waiting;
            // A shell's background processes ignore SIGINT, and daemons survive SIGHUP. Other
            // processes get no second signal, because it could interrupt their shutdown.
            for process in self.processes() {
                if request == Signal::HUP || request == Signal::INT && process.ignores(request) {
                    process.signal(Signal::TERM);
                }
            }
        }
        if self.cleanup == Cleanup::Waiting && elapsed >= LEFTOVER_KILL_DELAY {
            self.cleanup = Cleanup::Reported;
            self.report_processes("waiting for the remaining processes of the command");
        }
    }

    /// Stops the processes that the command has left behind.
    fn stop_leftovers(&mut self, elapsed: Duration) {
        if self.cleanup == Cleanup::Pending {
            if elapsed >= LEFTOVER_TERM_DELAY {
                self.cleanup = Cleanup::Stopping;
                self.report_processes("the command has ended; stopping its background processes");
                self.signal(Signal::TERM, Recipients::All);
            }
        } else if elapsed >= LEFTOVER_KILL_DELAY {
            self.signal(Signal::KILL, Recipients::All);
        }
    }

    fn report_processes(&self, what: &str) {
        let ids: Vec<_> = self.processes().iter().map(|process| process.pid.to_string()).collect();
        if !ids.is_empty() {
            output::say(format_args!("zabkeeper: {what}: {}", ids.join(", ")));
        }
    }

    fn processes(&self) -> Vec<Process> {
        match self.guard_status {
            None => descendants(self.guard.pid, &[]),
            Some(_) => descendants(getpid(), &self.unrelated),
        }
    }

    fn signal(&self, signal: Signal, recipients: Recipients) {
        let group = if self.grouped { self.first } else { own_group() };
        let mut processes = self.processes();
        if let Some(first) = self.first
            && self.exit.is_none()
            && self.guard_status.is_none()
            && !processes.iter().any(|process| process.pid == first)
        {
            processes.push(Process::unlisted(first, group));
        }
        let (mut inside, mut outside): (Vec<_>, Vec<_>) =
            processes.into_iter().partition(|process| process.group == group);
        match recipients {
            Recipients::All => {}
            Recipients::Group => outside.retain(|process| Some(process.pid) == self.first),
            Recipients::OutsideGroup => inside.clear(),
        }
        match group {
            // A signal for the group also reaches processes that have only just started. The id of
            // an empty group may already belong to another program.
            Some(group) if self.grouped && !inside.is_empty() => {
                let _ = kill_process_group(group, signal);
                let _ = kill_process_group(group, Signal::CONT);
            }
            _ => inside.iter().for_each(|process| process.signal(signal)),
        }
        outside.iter().for_each(|process| process.signal(signal));
    }
}

impl StopRequest {
    fn applies_at(&self, time: Instant) -> bool {
        time.saturating_duration_since(self.at) < MAX_STOP_TIME
    }
}

/// Forwards a signal to the command. If no command is running, a request to stop ends this process.
fn forward(run: &Mutex<Option<Run>>, grouped: bool, number: i32, by_terminal: bool) {
    let mut current = locked(run);
    let is_request = match number {
        // Without a terminal, SIGHUP asks a daemon to reload its configuration, not to stop.
        SIGHUP => !grouped,
        // Many programs do not stop on these signals. For example, Java prints a thread dump on
        // SIGQUIT.
        SIGQUIT | SIGUSR1 | SIGUSR2 => false,
        _ => true,
    };
    let run = current.as_mut().filter(|run| run.result.is_none());
    let (Some(run), Some(signal)) = (run, Signal::from_named_raw(number)) else {
        if is_request || number == SIGQUIT {
            end_by(number);
        }
        return;
    };
    if is_request {
        run.request = Some(StopRequest { signal, at: Instant::now() });
    }
    match (is_request, by_terminal && !grouped) {
        (true, true) => run.signal(signal, Recipients::OutsideGroup),
        (true, false) => run.signal(signal, Recipients::All),
        (false, true) => {}
        (false, false) => run.signal(signal, Recipients::Group),
    }
}

fn not_started(program: &OsStr, error: &io::Error) -> Failure {
    let name = program.to_string_lossy();
    let hint = match error.kind() == io::ErrorKind::NotFound && name.contains(' ') {
        true => "; leave out the quotes, or use: sh -c '...'",
        false => "",
    };
    Failure::usage(format_args!("cannot run {name}: {error}{hint}"))
}

fn failed(error: io::Error) -> Failure {
    Failure::new(OTHER, format_args!("cannot run the command: {error}"))
}

fn locked(run: &Mutex<Option<Run>>) -> MutexGuard<'_, Option<Run>> {
    run.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signal_that_the_command_has_survived_is_no_request_to_stop() {
        let request = StopRequest { signal: Signal::INT, at: Instant::now() };
        assert!(request.applies_at(request.at + MAX_STOP_TIME / 2));
        assert!(!request.applies_at(request.at + MAX_STOP_TIME));
    }
}
