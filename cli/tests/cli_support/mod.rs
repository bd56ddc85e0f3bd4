//! Helpers for tests that run the program. Every wait has a time limit.

#![allow(dead_code, reason = "each test file uses a part of it")]

use rustix::fs::{Mode, OFlags};
use rustix::pty::{OpenptFlags, openpt, ptsname, unlockpt};
use serde_json::Value;
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, Once};
use std::thread;
use std::time::{Duration, Instant};

pub(crate) const BUILT: &str = env!("CARGO_BIN_EXE_zabkeeper");

/// Time limit for each wait in a test. It is long enough for a slow machine.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// No command prints a notice of progress before it has run for this time.
const MIN_NOTICE_DELAY: Duration = Duration::from_secs(1);

/// Options of `dev` and `bench --local` with which a busy machine causes no election.
pub(crate) const LONG_NODE_TIMEOUTS: [&str; 3] =
    ["--set=Timeouts.SyncMs=10000", "--set=Timeouts.InitMs=10000", "--set=Timeouts.DiskMs=30000"];

/// Makes new processes start with the default action for SIGHUP, SIGINT, SIGQUIT and SIGTERM, even
/// if this process ignores these signals.
fn reset_signals() {
    static RESET_ONCE: Once = Once::new();
    RESET_ONCE.call_once(|| {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap_or("0");
        let ignored = u64::from_str_radix(mask.trim(), 16).expect("a mask of signals");
        for signal in [SIGHUP, SIGINT, SIGQUIT, SIGTERM] {
            if ignored & (1 << (signal - 1)) != 0 {
                signal_hook::flag::register(signal, Arc::default()).expect("a handler");
            }
        }
    });
}

pub(crate) fn zabkeeper_command(args: &[&str]) -> Command {
    program_command(Path::new(BUILT), args)
}

/// Like [`zabkeeper_command`], for the program of any release.
pub(crate) fn program_command(program: &Path, args: &[&str]) -> Command {
    reset_signals();
    let mut command = Command::new(program);
    command
        .args(args)
        .env_remove("ZABKEEPER_ENDPOINTS")
        .env_remove("ZABKEEPER_CONFIG")
        .env_remove("ZABKEEPER_TIMEOUT")
        .env_remove("ZABKEEPER_TLS")
        .env_remove("ZABKEEPER_TLS_SERVER_NAME")
        .env_remove("SERVER_JVMFLAGS")
        .env_remove("JVMFLAGS")
        .env("RUST_LOG", "warn")
        .stdin(Stdio::null())
        .stderr(Stdio::piped());
    command
}

/// Returns a command that runs `command` through a wrapper, such as `strace`.
pub(crate) fn wrap_command(wrapper: &[&str], command: &Command) -> Command {
    let mut outer = Command::new(wrapper[0]);
    outer.args(&wrapper[1..]).arg(command.get_program()).args(command.get_args());
    outer.stderr(Stdio::piped());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => outer.env(name, value),
            None => outer.env_remove(name),
        };
    }
    outer
}

/// Creates a pseudo-terminal. Returns the user's side and the program's side.
pub(crate) fn open_pty() -> (File, File) {
    let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC);
    let master = master.expect("a pseudo-terminal");
    unlockpt(&master).expect("it can be unlocked");
    let name = ptsname(&master, Vec::new()).expect("its name");
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
    let slave = rustix::fs::open(name.as_c_str(), flags, Mode::empty()).expect("the other end");
    (master.into(), slave.into())
}

/// A process that is killed when the test ends.
pub(crate) struct TestProcess {
    pub(crate) child: Child,
    /// The lines that the process writes to stdout, or to stderr if it was started by
    /// `start_reading_stderr`.
    pub(crate) lines: Receiver<String>,
}

impl TestProcess {
    /// Starts a process with an open stdin, and reads its stdout.
    pub(crate) fn start(command: &mut Command) -> Self {
        Self::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()))
    }

    /// Starts a process with the given stdin, and reads its stdout. A piped stderr becomes part of
    /// the test's output, which cargo shows only if the test fails.
    pub(crate) fn spawn(command: &mut Command) -> Self {
        let mut child = command.spawn().expect("the program starts");
        if let Some(stderr) = child.stderr.take() {
            thread::spawn(move || {
                for line in BufReader::new(stderr).split(b'\n').map_while(Result::ok) {
                    eprintln!("{}", String::from_utf8_lossy(&line));
                }
            });
        }
        let lines = spawn_line_reader(child.stdout.take().expect("stdout is piped"));
        Self { child, lines }
    }

    /// Starts a process, and reads its stderr.
    pub(crate) fn start_reading_stderr(command: &mut Command) -> Self {
        command.env("RUST_LOG", "info").stdin(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("the program starts");
        let lines = spawn_line_reader(child.stderr.take().expect("stderr is piped"));
        Self { child, lines }
    }

    /// Waits for a line that `predicate` accepts.
    pub(crate) fn wait_for_line(&self, predicate: impl FnMut(&str) -> bool) -> String {
        self.wait_for_line_within(TEST_TIMEOUT, predicate)
    }

    pub(crate) fn wait_for_line_within(
        &self,
        limit: Duration,
        mut predicate: impl FnMut(&str) -> bool,
    ) -> String {
        let deadline = Instant::now() + limit;
        let mut seen = Vec::new();
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            match self.lines.recv_timeout(remaining) {
                Ok(line) if predicate(&line) => return line,
                Ok(line) => seen.push(line),
                Err(error) => panic!("no such line ({error}); there were {seen:#?}"),
            }
        }
    }

    pub(crate) fn signal(&self, name: &str) {
        send_signal(self.child.id(), name);
    }

    /// Waits for the end of the process, and returns its exit code. If signal N has ended it,
    /// returns 128 + N, like a shell.
    pub(crate) fn wait_for_exit(&mut self) -> Option<i32> {
        let mut status = None;
        wait_until("the process ends", || {
            status = self.child.try_wait().expect("the process can be waited for");
            status.is_some()
        });
        status.and_then(|status| status.code().or(status.signal().map(|signal| 128 + signal)))
    }
}

impl Drop for TestProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn spawn_line_reader(stream: impl Read + Send + 'static) -> Receiver<String> {
    let (sender, lines) = mpsc::channel();
    thread::spawn(move || {
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            let _ = sender.send(line);
        }
    });
    lines
}

pub(crate) fn send_signal(pid: u32, name: &str) {
    let kill = Command::new("kill").args(["-s", name, &pid.to_string()]).status();
    assert!(kill.expect("kill runs").success(), "cannot signal {pid}");
    if name == "STOP" {
        // On a busy machine, some threads still run for a while after `kill` has returned.
        wait_until("all threads of the process are stopped", || are_all_threads_stopped(pid));
    }
}

fn are_all_threads_stopped(pid: u32) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("the process exists");
    threads.flatten().all(|thread| {
        let status = std::fs::read_to_string(thread.path().join("status"));
        status.is_ok_and(|status| status.contains("State:\tT"))
    })
}

/// True if the process exists and is not a zombie.
pub(crate) fn is_alive(pid: u32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"));
    stat.is_ok_and(|stat| !stat.contains(") Z "))
}

/// Repeats `condition` until it returns true. Panics after a time limit.
pub(crate) fn wait_until(description: &str, condition: impl FnMut() -> bool) {
    wait_within(TEST_TIMEOUT, description, condition);
}

/// Like [`wait_until`], for work that needs many seconds of CPU time.
pub(crate) fn wait_within(limit: Duration, description: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + limit;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {description}");
        thread::sleep(Duration::from_millis(10));
    }
}

/// Runs the program with this input, and waits until it has ended.
pub(crate) fn run_with_input(command: &mut Command, input: &[u8]) -> Output {
    let started_at = Instant::now();
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program starts");
    // An error means that the program has ended before it read all its input.
    let _ = child.stdin.take().expect("stdin is piped").write_all(input);
    let mut stdout = child.stdout.take().expect("stdout is piped");
    let mut stderr = child.stderr.take().expect("stderr is piped");
    let read = move || {
        let mut bytes = Vec::new();
        stdout.read_to_end(&mut bytes).map(|_| bytes)
    };
    let stdout_reader = thread::spawn(read);
    let stderr_reader = thread::spawn(move || {
        let mut bytes = Vec::new();
        stderr.read_to_end(&mut bytes).map(|_| bytes)
    });
    let deadline = Instant::now() + TEST_TIMEOUT;
    let status = loop {
        if let Some(status) = child.try_wait().expect("the program can be waited for") {
            break status;
        }
        if Instant::now() > deadline {
            let _ = child.kill();
            panic!("{command:?} did not end");
        }
        thread::sleep(Duration::from_millis(5));
    };
    let stdout = stdout_reader.join().expect("no panic").expect("stdout is read");
    let stderr = stderr_reader.join().expect("no panic").expect("stderr is read");
    // Tests compare stderr without the notices, so only this check finds one that comes too early.
    if started_at.elapsed() < MIN_NOTICE_DELAY {
        let text = String::from_utf8_lossy(&stderr);
        assert!(!text.lines().any(is_progress_notice), "{command:?} was quick, but said {text}");
    }
    Output { status, stdout, stderr }
}

/// The output and the exit code of a finished program.
#[derive(Debug)]
pub(crate) struct RunOutput {
    pub(crate) exit_code: i32,
    pub(crate) stdout: String,
    /// Lacks the notices of progress, because they depend on the speed of the machine.
    pub(crate) stderr: String,
    pub(crate) progress_notices: String,
}

/// Runs `zabkeeper` with these arguments, and waits until it has ended.
pub(crate) fn run(args: &[&str]) -> RunOutput {
    to_run_output(&run_with_input(&mut zabkeeper_command(args), b""))
}

pub(crate) fn to_run_output(output: &Output) -> RunOutput {
    let all_lines = String::from_utf8_lossy(&output.stderr);
    let (progress_notices, stderr): (String, String) =
        all_lines.split_inclusive('\n').partition(|line| is_progress_notice(line));
    RunOutput {
        exit_code: output.status.code().unwrap_or(-1),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr,
        progress_notices,
    }
}

/// True for a line that a command prints only because it has already run for some time.
pub(crate) fn is_progress_notice(line: &str) -> bool {
    const PREFIXES: [&str; 3] = ["waiting for an answer for up to ", "no answer yet (", "so far "];
    const COUNTS: [&str; 8] = [
        "N key",
        "N keys",
        "N key, N MB",
        "N keys, N MB",
        "wrote N key",
        "wrote N keys",
        "read N MB",
        "read N MB, at revision N",
    ];
    let Some(text) = line.trim_end().strip_prefix("zabkeeper: ") else { return false };
    let words = text.split(' ').map(|word| if word.parse::<u64>().is_ok() { "N" } else { word });
    let pattern = words.collect::<Vec<_>>().join(" ");
    PREFIXES.iter().any(|prefix| text.starts_with(prefix)) || COUNTS.contains(&pattern.as_str())
}

/// An ensemble that `zabkeeper dev` has started.
pub(crate) struct DevEnsemble {
    pub(crate) process: TestProcess,
    /// The line of JSON with which `dev` reports that the ensemble is ready.
    pub(crate) ready_event: Value,
}

impl DevEnsemble {
    pub(crate) fn start(args: &[&str]) -> Self {
        Self::from_command(zabkeeper_command(&["dev", "--output", "json"]).args(args))
    }

    /// Starts `dev` with this command. The command must select JSON output.
    pub(crate) fn from_command(command: &mut Command) -> Self {
        // The nodes inherit this log level. Some tests need it, because they read the nodes' log
        // files.
        let process = TestProcess::start(command.env("RUST_LOG", "info"));
        let line = process.wait_for_line(|_| true);
        let ready_event: Value = serde_json::from_str(&line).expect("dev prints JSON");
        assert_eq!(ready_event["event"], "ready", "{line}");
        Self { process, ready_event }
    }

    pub(crate) fn endpoints(&self) -> &str {
        self.ready_event["endpoints"].as_str().expect("endpoints")
    }

    /// The address of a node's admin port.
    pub(crate) fn admin_addr(&self, index: usize) -> &str {
        let url = self.ready_event["nodes"][index]["admin"].as_str().expect("a URL");
        url.split_once("://").expect("a scheme").1.trim_end_matches('/')
    }

    /// The token in a node's data directory.
    pub(crate) fn node_token(&self, index: usize) -> String {
        let dir = self.ready_event["data_dir"].as_str().expect("a directory");
        let file = format!("{dir}/n{}/undelete-token", index + 1);
        let text = std::fs::read_to_string(file).expect("a token");
        text.trim().to_owned()
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        let nodes = self.ready_event["nodes"].as_array().expect("nodes");
        let pid = |node: &Value| node["pid"].as_u64().expect("pid");
        nodes.iter().map(|node| pid(node) as u32).collect()
    }

    /// Runs a client command against this ensemble.
    pub(crate) fn run(&self, args: &[&str]) -> RunOutput {
        self.run_with_input(args, b"")
    }

    pub(crate) fn run_with_input(&self, args: &[&str], input: &[u8]) -> RunOutput {
        to_run_output(&run_with_input(&mut self.command(args), input))
    }

    /// A client command for this ensemble. If the ensemble uses TLS, the client is `admin`.
    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = zabkeeper_command(args);
        command.env("ZABKEEPER_ENDPOINTS", self.endpoints());
        command.envs(self.ready_event["tls"].as_str().map(|dir| ("ZABKEEPER_TLS", dir)));
        command
    }

    /// Runs a client command that must succeed and print a JSON object.
    pub(crate) fn run_json(&self, args: &[&str]) -> Value {
        let output = self.run(&[args, &["--output", "json"]].concat());
        assert_eq!(output.exit_code, 0, "{args:?}: {output:#?}");
        serde_json::from_str(&output.stdout).expect("one JSON object")
    }
}

impl Drop for DevEnsemble {
    /// Lets `dev` stop its nodes and remove their files, even if the test fails.
    fn drop(&mut self) {
        let child = &mut self.process.child;
        if matches!(child.try_wait(), Ok(None)) {
            send_signal(child.id(), "TERM");
            let deadline = Instant::now() + Duration::from_secs(20);
            while matches!(child.try_wait(), Ok(None)) && Instant::now() < deadline {
                thread::sleep(Duration::from_millis(10));
            }
        }
    }
}

/// A pipe whose read end is closed.
pub(crate) fn closed_pipe() -> Stdio {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    Stdio::from(writer)
}
