//! The processes of a command that runs while this client owns a key.
//!
//! All of these processes must end before another client gets the key. They are the descendants of
//! a [`Guard`], whatever their process group or session.
//!
//! | event | what happens to the command and its descendants |
//! | --- | --- |
//! | the holder gets SIGTERM or SIGINT, or SIGHUP at a terminal | they get the same signal |
//! | it gets SIGQUIT, SIGUSR1, SIGUSR2 or another SIGHUP | the command's process group gets it |
//! | the command leaves background processes | SIGTERM after 1 s, and SIGKILL after 10 s |
//! | somebody deletes the key of a lock | SIGTERM at once, and SIGKILL a second later |
//! | the holder or the guard is killed | SIGKILL at once |
//! | `lock` or `elect` is suspended | SIGKILL shortly before the session can expire |
//!
//! When a suspended machine wakes up, the client can need half a second to notice that its session
//! has expired. The clocks of a paused virtual machine stand still, so the client notices the
//! expiry only with the next reply.

use super::args::ProgramArgs;
use super::guard::{Guard, GuardReport};
use super::interrupt::interrupt_and_exit;
use super::lease::lease_end;
use super::process::{Process, current_group, descendants, is_proc_usable};
use crate::exit::{Failure, OTHER_FAILURE};
use crate::options::ENDPOINTS_ENV_VAR;
use crate::output;
use crate::signals::{self, install_sigchld_handler};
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
use zabkeeper_client::Lock;
use zabkeeper_tree::api::Path;

/// Maximum time that a command needs to stop after a signal. If it runs longer, it has not taken
/// the signal as a request to stop.
const STOP_REQUEST_TTL: Duration = Duration::from_secs(600);
/// Time from the end of the first process until the remaining ones get SIGTERM. It lets a process
/// such as `tee` finish its output.
const LEFTOVER_TERM_DELAY: Duration = Duration::from_secs(1);
/// Time from the end of the first process until the remaining ones get SIGKILL.
const LEFTOVER_KILL_DELAY: Duration = Duration::from_secs(10);

/// Runs a command, and forwards the signals of this process to it.
pub(super) struct Job {
    command: Vec<OsString>,
    keep_background: bool,
    variables: Vec<(&'static str, String)>,
    /// True if the command gets its own process group.
    has_own_group: bool,
    /// The latest run of the command.
    current_run: Arc<Mutex<Option<JobRun>>>,
}

/// One run of the command.
struct JobRun {
    guard: Guard,
    /// The exit status of the guard. After a failure, this process has adopted its children.
    guard_status: Option<ExitStatus>,
    /// Descendants that this process had before the run. They do not belong to the command.
    unrelated_pids: Vec<Pid>,
    has_own_group: bool,
    /// The first process of the command. `None` if the guard was killed before it reported it.
    main_pid: Option<Pid>,
    main_exit: Option<MainProcessExit>,
    /// The last signal that asked this process to stop.
    stop_request: Option<StopRequest>,
    /// True after [`Job::stop`].
    is_stopping: bool,
    /// True if the guard has killed the command, because its deadline had passed.
    is_killed_at_deadline: bool,
    /// True if a process of the command could not be stopped, because this process lacks the
    /// permission to signal it.
    is_unkillable: bool,
    cleanup: CleanupState,
    /// The result of the run, once all its processes have ended.
    final_status: Option<ExitStatus>,
}

#[derive(Clone, Copy)]
struct MainProcessExit {
    status: ExitStatus,
    reported_at: Instant,
}

#[derive(Clone, Copy)]
struct StopRequest {
    signal: Signal,
    received_at: Instant,
}

/// What was done about the processes that have outlived the first one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CleanupState {
    Pending,
    /// They are stopped, because the command has ended by itself.
    Stopping,
    /// They are shutting down after a request to stop.
    Waiting,
    /// Like `Waiting`, and the user knows about it.
    WaitReported,
}

/// The processes of a command that get a signal.
#[derive(Clone, Copy)]
enum SignalTarget {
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
            return Err(setup_failure(io::Error::other(reason)));
        }
        // If the guard is killed, this process must adopt the command to find its processes.
        set_child_subreaper(Some(getpid())).map_err(|error| setup_failure(error.into()))?;
        // A command can ask for a password at the terminal even if its stdin is redirected. So it
        // must stay in the terminal's foreground group, and gets no process group of its own.
        let has_own_group = File::open("/dev/tty").is_err();
        install_sigchld_handler().map_err(setup_failure)?;
        if has_own_group {
            // SIGTSTP would suspend only this process, and so cost the command its key. The command
            // does not inherit the handler.
            signal_hook::flag::register(SIGTSTP, Arc::default()).map_err(setup_failure)?;
        }
        let run = Arc::new(Mutex::new(None));
        let shared = Arc::clone(&run);
        let handle = move |signal, from_terminal| {
            forward_signal(&shared, has_own_group, signal, from_terminal)
        };
        signals::spawn_forwarder(&[], handle).map_err(setup_failure)?;
        Ok(Self {
            command: args.command.clone(),
            keep_background: args.keep_background,
            variables: args.connect.child_variables(&[])?,
            has_own_group,
            current_run: run,
        })
    }

    /// Starts the command. Its environment variables contain the endpoints and the key. With a
    /// `lock`, the command also gets the fencing token, and may run only until the lease ends.
    pub(super) fn start(
        &self,
        endpoints: &[String],
        path: &Path,
        lock: Option<&Lock>,
    ) -> Result<(), Failure> {
        let mut variables = self.variables.clone();
        // The members may have changed while this process waited for the key.
        if let Some((_, value)) = variables.iter_mut().find(|it| it.0 == ENDPOINTS_ENV_VAR) {
            *value = endpoints.join(",");
        }
        variables.push(("ZABKEEPER_KEY", path.to_string()));
        if let Some(lock) = lock {
            variables.push(("ZABKEEPER_TOKEN", lock.token().to_string()));
        }
        // Signals wait for this mutex, so they are forwarded only after the command has started.
        let mut current = lock_run(&self.current_run);
        let unrelated_pids = descendants(getpid(), &[]).iter().map(|process| process.pid).collect();
        let deadline = lock.map_or(Duration::MAX, |lock| lease_end(lock).unwrap_or_default());
        let guard = Guard::spawn(&self.command, &variables, self.has_own_group, deadline);
        let guard = guard.map_err(|error| {
            Failure::new(
                OTHER_FAILURE,
                format_args!("cannot start /proc/self/exe as a guard: {error}"),
            )
        })?;
        let mut run = JobRun::new(guard, unrelated_pids, self.has_own_group);
        match run.guard.first_report() {
            Some(GuardReport::Failed(number)) => {
                let program = self.command.first().map(OsString::as_os_str).unwrap_or_default();
                return Err(spawn_failure(program, &io::Error::from_raw_os_error(number)));
            }
            Some(report) => run.on_report(report),
            None => {}
        }
        *current = Some(run);
        Ok(())
    }

    /// Sets the time at which the guard kills the command, unless another call comes first.
    pub(super) fn set_deadline(&self, deadline: Duration) {
        if let Some(run) = &*lock_run(&self.current_run) {
            run.guard.set_deadline(deadline);
        }
    }

    /// True if the command was killed because its deadline had passed.
    pub(super) fn is_killed_at_deadline(&self) -> bool {
        lock_run(&self.current_run).as_ref().is_some_and(|run| run.is_killed_at_deadline)
    }

    /// True if a signal has asked this process to stop while the last command was running. Ignores
    /// a signal after which the command has continued for a long time.
    pub(super) fn is_stop_requested(&self) -> bool {
        let request = lock_run(&self.current_run).as_ref().and_then(|run| run.stop_request);
        request.is_some_and(|request| request.is_in_effect_at(Instant::now()))
    }

    /// Describes how the command ended after [`Job::stop`]. If this process lacked the permission
    /// to stop it, the command ended by itself.
    pub(super) fn describe_stop_outcome(&self) -> &'static str {
        if lock_run(&self.current_run).as_ref().is_some_and(|run| run.is_unkillable) {
            "ended by itself"
        } else {
            "was stopped"
        }
    }

    /// Sends a signal to all processes of the command. Prints a warning if this process lacks the
    /// permission to signal one of them.
    pub(super) fn stop(&self, signal: Signal) {
        let mut current = lock_run(&self.current_run);
        let Some(run) = current.as_mut().filter(|run| run.final_status.is_none()) else { return };
        run.is_stopping = true;
        run.signal(signal, SignalTarget::All);
        let is_denied = |process: &Process| test_kill_process(process.pid) == Err(Errno::PERM);
        if !run.is_unkillable && run.processes().iter().any(is_denied) {
            run.is_unkillable = true;
            let reason = "because this user may not send it signals";
            output::print_stderr(format_args!(
                "zabkeeper: the command continues without the key, {reason}"
            ));
        }
    }

    /// Returns the exit status of the command's first process, or `None` while any of its processes
    /// is running. Stops the processes that have outlived the first one.
    pub(super) fn poll_exit(&self) -> Option<ExitStatus> {
        let mut current = lock_run(&self.current_run);
        let run = current.as_mut()?;
        if run.final_status.is_none() {
            run.final_status = run.poll(self.keep_background);
        }
        run.final_status
    }
}

impl JobRun {
    fn new(guard: Guard, unrelated_pids: Vec<Pid>, has_own_group: bool) -> Self {
        Self {
            guard,
            guard_status: None,
            unrelated_pids,
            has_own_group,
            main_pid: None,
            main_exit: None,
            stop_request: None,
            is_stopping: false,
            is_killed_at_deadline: false,
            is_unkillable: false,
            cleanup: CleanupState::Pending,
            final_status: None,
        }
    }

    fn on_report(&mut self, report: GuardReport) {
        match report {
            GuardReport::Started(pid) => self.main_pid = Some(pid),
            GuardReport::Exited(status) => {
                self.main_exit = Some(MainProcessExit { status, reported_at: Instant::now() })
            }
            GuardReport::Expired => self.is_killed_at_deadline = true,
            GuardReport::Failed(_) => {}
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
            self.on_report(report);
        }
        if let Some(guard_status) = self.guard_status {
            // Without its guard, the command could outlive the key.
            if !guard_status.success() && !self.processes().is_empty() {
                self.signal(Signal::KILL, SignalTarget::All);
                return None;
            }
            return Some(self.main_exit.map_or(guard_status, |exit| exit.status));
        }
        let MainProcessExit { status, reported_at: exited_at } = self.main_exit?;
        let request = self.stop_request.filter(|request| request.is_in_effect_at(exited_at));
        match request {
            _ if self.is_stopping || self.is_killed_at_deadline => {}
            _ if self.cleanup == CleanupState::Stopping => {
                self.stop_leftover_processes(exited_at.elapsed())
            }
            Some(request) => self.await_leftover_processes(request.signal, exited_at.elapsed()),
            None if keep_background && status.code().is_some() => {
                // Otherwise, the guard would kill the remaining processes when this process ends.
                let _ = kill_process(self.guard.pid, Signal::KILL);
                return Some(status);
            }
            None => self.stop_leftover_processes(exited_at.elapsed()),
        }
        None
    }

    /// Handles the processes that remain after a request to stop. They are not killed, because they
    /// may need a long time to shut down.
    fn await_leftover_processes(&mut self, request: Signal, elapsed: Duration) {
        if self.cleanup == CleanupState::Pending {
            self.cleanup = CleanupState::Waiting;
            // A shell's background processes ignore SIGINT, and daemons survive SIGHUP. Other
            // processes get no second signal, because it could interrupt their shutdown.
            for process in self.processes() {
                if request == Signal::HUP || request == Signal::INT && process.ignores(request) {
                    process.signal(Signal::TERM);
                }
            }
        }
        if self.cleanup == CleanupState::Waiting && elapsed >= LEFTOVER_KILL_DELAY {
            self.cleanup = CleanupState::WaitReported;
            self.report_processes("waiting for the remaining processes of the command");
        }
    }

    /// Stops the processes that the command has left behind.
    fn stop_leftover_processes(&mut self, elapsed: Duration) {
        if self.cleanup == CleanupState::Pending {
            if elapsed >= LEFTOVER_TERM_DELAY {
                self.cleanup = CleanupState::Stopping;
                self.report_processes("the command has ended; stopping its background processes");
                self.signal(Signal::TERM, SignalTarget::All);
            }
        } else if elapsed >= LEFTOVER_KILL_DELAY {
            self.signal(Signal::KILL, SignalTarget::All);
        }
    }

    fn report_processes(&self, message: &str) {
        let ids: Vec<_> = self.processes().iter().map(|process| process.pid.to_string()).collect();
        if !ids.is_empty() {
            output::print_stderr(format_args!("zabkeeper: {message}: {}", ids.join(", ")));
        }
    }

    fn processes(&self) -> Vec<Process> {
        match self.guard_status {
            None => descendants(self.guard.pid, &[]),
            Some(_) => descendants(getpid(), &self.unrelated_pids),
        }
    }

    fn signal(&self, signal: Signal, target: SignalTarget) {
        let group = if self.has_own_group { self.main_pid } else { current_group() };
        let mut processes = self.processes();
        if let Some(first_pid) = self.main_pid
            && self.main_exit.is_none()
            && self.guard_status.is_none()
            && !processes.iter().any(|process| process.pid == first_pid)
        {
            processes.push(Process::without_proc_entry(first_pid, group));
        }
        let (mut inside, mut outside): (Vec<_>, Vec<_>) =
            processes.into_iter().partition(|process| process.group == group);
        match target {
            SignalTarget::All => {}
            SignalTarget::Group => outside.retain(|process| Some(process.pid) == self.main_pid),
            SignalTarget::OutsideGroup => inside.clear(),
        }
        match group {
            // A signal for the group also reaches processes that have only just started. The id of
            // an empty group may already belong to another program.
            Some(group) if self.has_own_group && !inside.is_empty() => {
                let _ = kill_process_group(group, signal);
                let _ = kill_process_group(group, Signal::CONT);
            }
            _ => inside.iter().for_each(|process| process.signal(signal)),
        }
        outside.iter().for_each(|process| process.signal(signal));
    }
}

impl StopRequest {
    fn is_in_effect_at(&self, time: Instant) -> bool {
        time.saturating_duration_since(self.received_at) < STOP_REQUEST_TTL
    }
}

/// Forwards a signal to the command. If no command is running, a request to stop ends this process.
fn forward_signal(
    run: &Mutex<Option<JobRun>>,
    has_own_group: bool,
    number: i32,
    from_terminal: bool,
) {
    let mut current = lock_run(run);
    let is_stop_request = match number {
        // Without a terminal, SIGHUP asks a daemon to reload its configuration, not to stop.
        SIGHUP => !has_own_group,
        // Many programs do not stop on these signals. For example, Java prints a thread dump on
        // SIGQUIT.
        SIGQUIT | SIGUSR1 | SIGUSR2 => false,
        _ => true,
    };
    let run = current.as_mut().filter(|run| run.final_status.is_none());
    let (Some(run), Some(signal)) = (run, Signal::from_named_raw(number)) else {
        if is_stop_request || number == SIGQUIT {
            interrupt_and_exit(number);
        }
        return;
    };
    if is_stop_request {
        run.stop_request = Some(StopRequest { signal, received_at: Instant::now() });
    }
    match (is_stop_request, from_terminal && !has_own_group) {
        (true, true) => run.signal(signal, SignalTarget::OutsideGroup),
        (true, false) => run.signal(signal, SignalTarget::All),
        (false, true) => {}
        (false, false) => run.signal(signal, SignalTarget::Group),
    }
}

fn spawn_failure(program: &OsStr, error: &io::Error) -> Failure {
    let name = program.to_string_lossy();
    let hint = if error.kind() == io::ErrorKind::NotFound && name.contains(' ') {
        "; leave out the quotes, or use: sh -c '...'"
    } else {
        ""
    };
    Failure::usage(format_args!("cannot run {name}: {error}{hint}"))
}

fn setup_failure(error: io::Error) -> Failure {
    Failure::new(OTHER_FAILURE, format_args!("cannot run the command: {error}"))
}

fn lock_run(run: &Mutex<Option<JobRun>>) -> MutexGuard<'_, Option<JobRun>> {
    run.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stop_request_expires_after_its_ttl() {
        let request = StopRequest { signal: Signal::INT, received_at: Instant::now() };
        assert!(request.is_in_effect_at(request.received_at + STOP_REQUEST_TTL / 2));
        assert!(!request.is_in_effect_at(request.received_at + STOP_REQUEST_TTL));
    }
}
