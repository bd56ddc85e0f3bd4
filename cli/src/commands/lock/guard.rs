//! The guard: a helper process between the holder of a key and its command.
//!
//! The holder can be killed or suspended, and then cannot stop its command. So the guard kills all
//! processes of the command when its connection to the holder closes, or when a deadline passes
//! that the holder keeps renewing. It adopts orphans, and exits when it has no children left. So
//! its exit also proves that the last process of the command has ended.

use super::process::{current_group, descendants};
use crate::exit::{OTHER_FAILURE, USAGE_ERROR};
use crate::signals;
use rustix::io::{Errno, FdFlags, fcntl_setfd};
use rustix::process::{
    Pid, Signal, WaitOptions, getpid, set_child_subreaper, setpgid, setsid, wait,
};
use rustix::time::{ClockId, clock_gettime};
use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{AsRawFd, FromRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitCode, ExitStatus};
use std::time::Duration;
use std::{fs, thread};

/// The program runs as a guard if it is started under this name. The name lacks "zabkeeper", so
/// that `pkill -9 zabkeeper` does not kill the guard together with the holder.
pub(crate) const PROCESS_NAME: &str = "job-guard";
/// This path leads to the running release, even after an update has replaced its file.
const SELF_EXE_PATH: &str = "/proc/self/exe";
/// The timeout of a socket stands still while the machine is suspended, so the guard reads the
/// clock at least this often.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_KILL_INTERVAL: Duration = Duration::from_secs(1);

/// The time since the machine started, including suspensions. It is the same for all processes.
pub(super) fn uptime() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().unwrap_or_default()
}

/// A message from the guard to the holder.
#[derive(Clone, Copy, Debug)]
pub(super) enum GuardReport {
    /// The first process of the command has started.
    Started(Pid),
    /// The command cannot be started. Contains the system's error number.
    Failed(i32),
    /// The first process has ended.
    Exited(ExitStatus),
    /// The deadline has passed, so the guard kills the command.
    Expired,
}

impl GuardReport {
    fn send(self, mut socket: &UnixStream) {
        let (kind, number) = match self {
            Self::Started(pid) => (0, pid.as_raw_pid()),
            Self::Failed(error) => (1, error),
            Self::Exited(status) => (2, status.into_raw()),
            Self::Expired => (3, 0),
        };
        let [a, b, c, d] = number.to_le_bytes();
        // If the holder has ended, `wait_for_holder_exit_or_deadline` notices that.
        let _ = socket.write_all(&[kind, a, b, c, d]);
    }

    fn receive(mut socket: &UnixStream) -> Option<Self> {
        let mut message = [0; 5];
        socket.read_exact(&mut message).ok()?;
        let [kind, number @ ..] = message;
        let number = i32::from_le_bytes(number);
        match kind {
            0 => Pid::from_raw(number).map(Self::Started),
            1 => Some(Self::Failed(number)),
            2 => Some(Self::Exited(ExitStatus::from_raw(number))),
            _ => Some(Self::Expired),
        }
    }
}

/// The holder's side of a guard. Dropping it kills the command.
pub(super) struct Guard {
    pub(super) pid: Pid,
    socket: UnixStream,
}

impl Guard {
    /// Starts a guard, which starts `command`. With `new_group`, the command gets its own process
    /// group. Otherwise, it stays in that of this process.
    pub(super) fn spawn(
        command: &[OsString],
        variables: &[(&str, String)],
        new_group: bool,
        deadline: Duration,
    ) -> io::Result<Self> {
        let (socket, inherited) = UnixStream::pair()?;
        fcntl_setfd(&inherited, FdFlags::empty())?;
        send_deadline(&socket, deadline);
        let mut guard = Command::new(SELF_EXE_PATH);
        guard.arg0(PROCESS_NAME).arg(inherited.as_raw_fd().to_string()).args(command);
        guard.envs(variables.iter().cloned());
        if new_group {
            guard.process_group(0);
        }
        Ok(Self { pid: Pid::from_child(&guard.spawn()?), socket })
    }

    /// Waits for the first report. Returns `None` if the guard has ended without one.
    pub(super) fn first_report(&self) -> Option<GuardReport> {
        let report = GuardReport::receive(&self.socket);
        // This call cannot fail for an open socket.
        let _ = self.socket.set_nonblocking(true);
        report
    }

    /// Returns the next report, if it has already arrived.
    pub(super) fn next_report(&self) -> Option<GuardReport> {
        GuardReport::receive(&self.socket)
    }

    /// Sets the [`uptime`] at which the guard kills the command.
    pub(super) fn set_deadline(&self, deadline: Duration) {
        send_deadline(&self.socket, deadline);
    }
}

fn send_deadline(mut socket: &UnixStream, deadline: Duration) {
    let micros = u64::try_from(deadline.as_micros()).unwrap_or(u64::MAX);
    // After an error, the guard has ended, or keeps its previous deadline.
    let _ = socket.write_all(&micros.to_le_bytes());
}

/// The main function of the guard. The arguments are the number of its socket, and the command.
pub(crate) fn main(args: &[OsString]) -> ExitCode {
    let [descriptor, program, arguments @ ..] = args else { return ExitCode::from(USAGE_ERROR) };
    let Some(socket) = inherited_socket(descriptor) else { return ExitCode::from(USAGE_ERROR) };
    let first_pid = match spawn_command(&socket, program, arguments) {
        Ok(first_pid) => first_pid,
        Err(error) => {
            GuardReport::Failed(error.raw_os_error().unwrap_or(libc::EINVAL)).send(&socket);
            return ExitCode::from(OTHER_FAILURE);
        }
    };
    GuardReport::Started(first_pid).send(&socket);
    let mut first_pid = Some(first_pid);
    loop {
        match wait(WaitOptions::empty()) {
            Ok(Some((pid, status))) if first_pid == Some(pid) => {
                // Another process of the command may get the same id later.
                first_pid = None;
                GuardReport::Exited(ExitStatus::from_raw(status.as_raw())).send(&socket);
            }
            Ok(_) | Err(Errno::INTR) => {}
            Err(Errno::CHILD) => return ExitCode::SUCCESS,
            Err(_) => return ExitCode::from(OTHER_FAILURE),
        }
    }
}

#[allow(unsafe_code, reason = "there is no safe way to own an inherited descriptor")]
fn inherited_socket(descriptor: &OsStr) -> Option<UnixStream> {
    let descriptor: RawFd = descriptor.to_str()?.parse().ok().filter(|number| *number > 2)?;
    fs::metadata(format!("/proc/self/fd/{descriptor}")).ok()?;
    // SAFETY: The descriptor is open and no standard stream, and this process has not opened any
    // file yet. So nothing else owns it.
    Some(unsafe { UnixStream::from_raw_fd(descriptor) })
}

fn spawn_command(socket: &UnixStream, program: &OsStr, arguments: &[OsString]) -> io::Result<Pid> {
    fcntl_setfd(socket, FdFlags::CLOEXEC)?;
    set_child_subreaper(Some(getpid()))?;
    signals::install_noop_handlers()?;
    // Without this name, `ps` and `top` would show "exe".
    let _ = fs::write("/proc/self/comm", PROCESS_NAME);
    let holder = socket.try_clone()?;
    thread::Builder::new().spawn(move || {
        wait_for_holder_exit_or_deadline(&holder);
        kill_descendants();
    })?;

    let mut command = Command::new(program);
    command.args(arguments);
    let group = current_group();
    if group == Some(getpid()) {
        return Ok(Pid::from_child(&command.process_group(0).spawn()?));
    }
    // The command shares the holder's process group and terminal. The guard leaves this group
    // first, so that SIGKILL or SIGSTOP for the group cannot hit it once the command runs.
    if let Some(group) = group {
        join_new_group()?;
        command.process_group(group.as_raw_pid());
    }
    let first_pid = Pid::from_child(&command.spawn()?);
    // With a parent in another group of its session, the command could be suspended even if there
    // is no shell to resume it. This call cannot fail, because the guard leads no group.
    let _ = setsid();
    Ok(first_pid)
}

/// Moves this process to a new process group. A short-lived child creates the group, because the
/// leader of a group could not call `setsid` afterwards.
fn join_new_group() -> io::Result<()> {
    let mut leader = Command::new(SELF_EXE_PATH).arg0(PROCESS_NAME).process_group(0).spawn()?;
    setpgid(None, Some(Pid::from_child(&leader)))?;
    leader.kill()?;
    leader.wait().map(drop)
}

/// Returns when the holder has ended, or its deadline has passed.
fn wait_for_holder_exit_or_deadline(mut socket: &UnixStream) {
    let mut deadline = Duration::MAX;
    loop {
        // Read the clock before the socket, so that no renewal from before this time is missed.
        let remaining = deadline.saturating_sub(uptime());
        let timeout = remaining.clamp(Duration::from_micros(1), CLOCK_POLL_INTERVAL);
        let mut message = [0; 8];
        let read = socket.set_read_timeout(Some(timeout));
        match read.and_then(|()| socket.read_exact(&mut message)) {
            Ok(()) => deadline = Duration::from_micros(u64::from_le_bytes(message)),
            Err(error) if error.kind() != ErrorKind::WouldBlock => return,
            Err(_) if remaining.is_zero() => return GuardReport::Expired.send(socket),
            Err(_) => {}
        }
    }
}

/// Repeats SIGKILL until the guard exits, because the command may have started more processes.
fn kill_descendants() -> ! {
    let mut interval = Duration::from_millis(1);
    loop {
        for process in descendants(getpid(), &[]) {
            process.signal(Signal::KILL);
        }
        thread::sleep(interval);
        interval = (interval * 2).min(MAX_KILL_INTERVAL);
    }
}
