//! The process of a node that `zabkeeper dev` has started.

use super::layout::NodeSpec;
use crate::tls_options::TLS_ENV_VAR;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, kill_process, set_parent_process_death_signal, waitid,
};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::thread;
use zabkeeper_runtime_mio::exit_code::EXIT_CODES;

/// Maximum size of the log extract that is shown when a node ends, in lines and in bytes.
const TAIL_LINES: usize = 12;
const TAIL_BYTES: u64 = 8 << 10;

/// An event that `dev` detects on the stdout of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProcessEvent {
    /// The node is ready to serve clients.
    Ready,
    /// The process has closed its stdout: it has ended or is about to end.
    Exited,
}

/// The process of a node. The node stops when its stdin is closed, so it also stops when `dev`
/// ends.
#[derive(Debug)]
pub(crate) struct NodeProcess {
    pub(crate) spec: NodeSpec,
    pub(crate) pid: u32,
    /// The handle of the process. `None` after [`NodeProcess::wait`] has returned.
    child: Option<Child>,
    stdin: Option<ChildStdin>,
}

impl NodeProcess {
    /// Starts the process. A separate thread passes the events of the process to `on_event`.
    pub(crate) fn start(
        spec: NodeSpec,
        on_event: impl Fn(ProcessEvent) + Send + 'static,
    ) -> io::Result<Self> {
        let log = File::options().create(true).append(true).mode(0o600).open(&spec.log_file)?;
        let mut command = Command::new(std::env::current_exe()?);
        resume_when_parent_ends(&mut command);
        let mut child = command
            .args(["server", "--watch-stdin", "--config"])
            .arg(&spec.config_file)
            .arg("--data-dir")
            .arg(&spec.data_dir)
            .arg("--admin-addr")
            .arg(&spec.admin_addr)
            .args([spec.zookeeper_option(), &spec.zookeeper_addr])
            // The configuration file alone decides whether the node uses TLS.
            .env_remove(TLS_ENV_VAR)
            // The node gets its own process group, so that Ctrl-C only reaches `dev`, which then
            // stops its nodes.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()?;
        let stdin = child.stdin.take();
        let stdout = child.stdout.take();
        let spawned = thread::Builder::new().name(spec.name.clone()).spawn(move || {
            for line in stdout.into_iter().flat_map(|out| BufReader::new(out).lines()) {
                if line.is_ok_and(|line| line.starts_with("ready ")) {
                    on_event(ProcessEvent::Ready);
                }
            }
            on_event(ProcessEvent::Exited);
        });
        let node = Self { spec, pid: child.id(), child: Some(child), stdin };
        spawned.map(|_| node)
    }

    /// True until [`NodeProcess::wait`] has returned.
    pub(crate) fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// Asks the process to stop, by closing its stdin.
    pub(crate) fn request_stop(&mut self) {
        self.stdin = None;
    }

    /// Sends SIGSTOP, and waits until all threads of the process have stopped.
    pub(crate) fn pause(&self) {
        let Some(pid) = self.child.as_ref().map(Pid::from_child) else { return };
        let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        // An error means that the process has already ended.
        let _ = kill_process(pid, Signal::STOP).and_then(|()| waitid(WaitId::Pid(pid), options));
    }

    pub(crate) fn resume(&self) {
        if let Some(child) = &self.child {
            // An error means that the process has already ended.
            let _ = kill_process(Pid::from_child(child), Signal::CONT);
        }
    }

    pub(crate) fn kill(&mut self) {
        if let Some(child) = &mut self.child {
            // An error means that the process has already ended.
            let _ = child.kill();
        }
    }

    /// Waits for the end of the process, and returns its exit status.
    pub(crate) fn wait(&mut self) -> Option<io::Result<ExitStatus>> {
        self.child.take().map(|mut child| child.wait())
    }

    /// The exit status, if the process has ended.
    pub(crate) fn try_wait(&mut self) -> Option<io::Result<ExitStatus>> {
        self.child.as_mut()?.try_wait().transpose()
    }

    /// The last lines of the node's log.
    pub(crate) fn log_tail(&self) -> Vec<String> {
        read_log_tail(&self.spec.log_file).unwrap_or_default()
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        self.request_stop();
        self.kill();
        let _ = self.wait();
    }
}

/// A paused node cannot notice the end of its stdin. The kernel resumes orphans by itself only if
/// their new parent is in another session, which is often not the case in a container.
#[allow(unsafe_code, reason = "there is no safe way to make a system call before `exec`")]
fn resume_when_parent_ends(command: &mut Command) {
    let request_signal = || Ok(set_parent_process_death_signal(Some(Signal::CONT))?);
    // SAFETY: The closure makes one system call, and neither allocates nor locks.
    unsafe { command.pre_exec(request_signal) };
}

/// Describes how a process has ended: its exit code and the meaning of the code, or its signal.
pub(crate) fn describe_exit(status: io::Result<ExitStatus>) -> String {
    match status {
        Ok(status) => match (status.code(), status.signal()) {
            (Some(code), _) => {
                let row = EXIT_CODES
                    .iter()
                    .find(|(row_code, _, meaning)| i32::from(*row_code) == code && *meaning != "-");
                let meaning =
                    row.map(|(_, _, meaning)| format!(" ({meaning})")).unwrap_or_default();
                format!("exit code {code}{meaning}")
            }
            (None, Some(signal)) => format!("signal {signal}"),
            (None, None) => status.to_string(),
        },
        Err(error) => format!("an unknown exit code: {error}"),
    }
}

fn read_log_tail(log: &std::path::Path) -> io::Result<Vec<String>> {
    let mut file = File::open(log)?;
    let length = fs::metadata(log)?.len();
    let start = length.saturating_sub(TAIL_BYTES);
    file.seek(SeekFrom::Start(start))?;
    let mut bytes = Vec::new();
    file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    // If the extract begins in the middle of the file, its first line may be incomplete. Skip it.
    let lines: Vec<_> = text.lines().skip(usize::from(start > 0)).collect();
    let skip = lines.len().saturating_sub(TAIL_LINES);
    Ok(lines.into_iter().skip(skip).map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_meaning_of_an_exit_code_is_described() {
        let description = describe_exit(Ok(ExitStatus::from_raw(9 << 8)));
        assert!(description.starts_with("exit code 9 (the wrong disk"), "{description}");
        assert_eq!(describe_exit(Ok(ExitStatus::from_raw(101 << 8))), "exit code 101");
        assert_eq!(describe_exit(Ok(ExitStatus::from_raw(9))), "signal 9");
    }

    #[test]
    fn the_tail_of_a_log_is_its_last_whole_lines() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        let lines: Vec<_> = (0..5000).map(|i| format!("line {i}")).collect();
        fs::write(&log, lines.join("\n")).unwrap();
        assert_eq!(read_log_tail(&log).unwrap(), lines[5000 - TAIL_LINES..]);
        fs::write(&log, "one\n").unwrap();
        assert_eq!(read_log_tail(&log).unwrap(), ["one"]);
    }
}
