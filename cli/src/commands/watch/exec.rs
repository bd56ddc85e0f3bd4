//! Runs the commands of `watch --exec`. Signals that stop the watch also stop the running command,
//! so that it does not outlive the watch.
//!
//! If the watch has no terminal, as in a service, the signal reaches the command's child processes
//! too. Child processes that still run 5 s after the command has ended are killed. In a terminal,
//! Ctrl-C reaches the child processes, but a signal that `kill` sends to the watch does not.

use crate::exit::{Failure, OTHER_FAILURE};
use crate::signals::{exit_by_signal, install_sigchld_handler, spawn_forwarder};
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitOptions, kill_process, kill_process_group,
    test_kill_process_group, wait, waitid,
};
use signal_hook::consts::SIGCHLD;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// Processes that a stopped command leaves behind are killed after this time.
const LEFTOVER_KILL_DELAY: Duration = Duration::from_secs(5);

/// Runs shell commands, one at a time.
#[derive(Debug)]
pub(crate) struct CommandRunner {
    state: Arc<Mutex<RunnerState>>,
    /// True if each command gets its own process group. False at a terminal.
    has_own_group: bool,
}

#[derive(Debug, Default)]
struct RunnerState {
    /// The shell that executes the running command. `None` if no command is running.
    shell_pid: Option<Pid>,
    /// The signal that stopped the watch while the command was running.
    stop_signal: Option<i32>,
}

impl CommandRunner {
    /// Starts to forward signals to the running command. If no command is running, signals end this
    /// process as usual.
    pub(crate) fn start() -> Result<Self, Failure> {
        install_sigchld_handler().map_err(exec_failure)?;
        // At a terminal, commands stay in the process group of `zabkeeper watch`. So they are in
        // the foreground, and can ask the user for a password, for example. `/dev/tty` can only be
        // opened if this process has a controlling terminal.
        let has_own_group = File::open("/dev/tty").is_err();
        let state = Arc::new(Mutex::new(RunnerState::default()));
        let shared = Arc::clone(&state);
        let handle = move |signal, from_terminal| match signal {
            SIGCHLD => reap_orphans(&lock(&shared)),
            _ => forward_signal(&shared, has_own_group, signal, from_terminal),
        };
        spawn_forwarder(&[SIGCHLD], handle).map_err(exec_failure)?;
        Ok(Self { state, has_own_group })
    }

    /// Runs a command with these environment variables and this input.
    ///
    /// If a signal stops the watch, this function does not return. It waits until the command has
    /// ended, and then ends this process with the same signal.
    pub(crate) fn run(
        &self,
        command: &str,
        variables: &[(&str, String)],
        input: &[u8],
    ) -> Result<ExitStatus, Failure> {
        let mut state = lock(&self.state);
        let mut shell = Command::new("sh");
        shell.args(["-c", command]).stdin(Stdio::piped());
        shell.envs(variables.iter().map(|(name, value)| (name, value)));
        if self.has_own_group {
            shell.process_group(0);
        }
        let mut child = shell.spawn().map_err(exec_failure)?;
        let shell_pid = Pid::from_child(&child);
        state.shell_pid = Some(shell_pid);
        drop(state);
        if let Some(mut stdin) = child.stdin.take() {
            // An error means that the command did not read all its input.
            let _ = stdin.write_all(input);
        }
        // Do not reap the process yet: its id could then be reused, and a forwarded signal could
        // reach an unrelated process.
        let wait_options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        while matches!(waitid(WaitId::Pid(shell_pid), wait_options), Err(Errno::INTR)) {}
        let mut state = lock(&self.state);
        state.shell_pid = None;
        let status = child.wait().map_err(exec_failure)?;
        reap_orphans(&state);
        let stop_signal = state.stop_signal;
        drop(state);
        if let Some(signal) = stop_signal {
            if self.has_own_group {
                await_or_kill_group(shell_pid, Instant::now() + LEFTOVER_KILL_DELAY);
            }
            exit_by_signal(signal);
        }
        Ok(status)
    }
}

/// Removes zombies. As process 1 of a container, this process adopts the background processes of
/// its commands. Does nothing while a command runs, because that could take its exit status.
fn reap_orphans(state: &RunnerState) {
    if state.shell_pid.is_none() {
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
    }
}

/// Forwards a signal to the running command. If none is running, the signal ends this process.
fn forward_signal(
    state: &Mutex<RunnerState>,
    has_own_group: bool,
    number: i32,
    from_terminal: bool,
) {
    // Keep the state locked until the signal is forwarded or this process ends, so that no command
    // can start in between.
    let mut state = lock(state);
    let is_repeated = state.stop_signal.replace(number).is_some();
    if is_repeated && state.shell_pid.is_none() {
        // The command has ended after an earlier signal. `CommandRunner::run` waits for its
        // remaining processes, and then ends this process.
        return;
    }
    let (Some(shell_pid), Some(signal)) = (state.shell_pid, Signal::from_named_raw(number)) else {
        exit_by_signal(number);
    };
    let send = if has_own_group { kill_process_group } else { kill_process };
    // A command in this process's group has already received the terminal's signals. Do not repeat
    // them, because many programs stop without cleaning up if they get a signal twice.
    if has_own_group || !from_terminal {
        // An error means that the command has just ended.
        let _ = send(shell_pid, signal);
        // Resume the command if it is suspended, so that it can handle the signal.
        let _ = send(shell_pid, Signal::CONT);
    }
}

/// Waits for the remaining processes of a command, and kills those that still run at `deadline`.
fn await_or_kill_group(group: Pid, deadline: Instant) {
    while test_kill_process_group(group).is_ok() {
        if Instant::now() >= deadline {
            let _ = kill_process_group(group, Signal::KILL);
            return;
        }
        thread::sleep(Duration::from_millis(10));
    }
}

fn lock(state: &Mutex<RunnerState>) -> MutexGuard<'_, RunnerState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

fn exec_failure(error: io::Error) -> Failure {
    Failure::new(OTHER_FAILURE, format_args!("cannot run the command of --exec: {error}"))
}
