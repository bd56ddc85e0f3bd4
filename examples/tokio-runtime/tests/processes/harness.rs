//! Starts real processes, and waits for conditions instead of for fixed times.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::ops::Range;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};
use tempfile::{NamedTempFile, TempDir};

pub const PROGRAM: &str = env!("CARGO_BIN_EXE_tokio-runtime");
pub const FOUNDERS: [u16; 3] = [1, 2, 3];
pub const TIMEOUT: Duration = Duration::from_secs(90);

#[track_caller]
pub fn wait_for<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(value) = poll() {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        thread::sleep(Duration::from_millis(20));
    }
}

/// Dropping it is a `kill -9`.
pub struct Process {
    child: Child,
    log: NamedTempFile,
}

impl Process {
    fn spawn(command: &mut Command) -> Self {
        let log = NamedTempFile::new().unwrap();
        // The pipe stops the process even if the test itself is killed.
        command.env("STOP_WITH_STDIN", "1").stdin(Stdio::piped());
        let child = command.stderr(log.reopen().unwrap()).process_group(0).spawn().unwrap();
        Self { child, log }
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.log.path()).unwrap()
    }

    /// Signals the process and its children, as a terminal does.
    pub fn press_ctrl_c(&self) {
        let script = format!("kill -s INT -- -{}", self.child.id());
        assert!(Command::new("sh").args(["-c", &script]).status().unwrap().success());
    }

    pub fn wait(&mut self) -> ExitStatus {
        wait_for("the end of a process", || self.child.try_wait().unwrap())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        // This is shown only if the test fails.
        println!("{}", self.log());
    }
}

pub struct Ensemble {
    pub nodes: BTreeMap<u16, Process>,
    root: TempDir,
    first_port: u16,
}

impl Ensemble {
    pub fn stopped() -> Self {
        // Outgoing connections get higher ports, so none takes the port of a node that is down.
        static NEXT_PORT: AtomicU16 = AtomicU16::new(7400);
        let first_port = NEXT_PORT.fetch_add(10, Ordering::Relaxed);
        Self { nodes: BTreeMap::new(), root: TempDir::new().unwrap(), first_port }
    }

    pub fn running() -> Self {
        let mut ensemble = Self::stopped();
        for node in FOUNDERS {
            ensemble.start(node);
        }
        for node in FOUNDERS {
            // No founder may fail until the ensemble has formed, which only a write proves.
            ensemble.expect_reply(node, "set formed yes", "ok stored");
        }
        ensemble
    }

    /// All of 127.0.0.0/8 is local on Linux, so each run of the tests can have its own address.
    pub fn address(&self, node: u16) -> SocketAddr {
        let [_, high, middle, low] = std::process::id().to_be_bytes();
        let own_ip = Ipv4Addr::new(127, 128 + high, middle, low);
        let ip = if cfg!(target_os = "linux") { own_ip } else { Ipv4Addr::LOCALHOST };
        SocketAddr::from((ip, self.first_port + 2 * node))
    }

    pub fn directory(&self, node: u16) -> PathBuf {
        self.root.path().join(format!("n{node}"))
    }

    fn founders(&self) -> [String; 3] {
        FOUNDERS.map(|node| self.address(node).to_string())
    }

    pub fn start(&mut self, node: u16) {
        let mut command = Command::new(PROGRAM);
        command.arg(if FOUNDERS.contains(&node) { "node" } else { "join" });
        command.arg(self.directory(node)).arg(self.address(node).to_string()).args(self.founders());
        self.nodes.insert(node, Process::spawn(&mut command));
    }

    pub fn start_with_one_command(&self) -> Process {
        Process::spawn(
            Command::new(PROGRAM).arg("ensemble").arg(self.root.path()).args(self.founders()),
        )
    }

    pub fn kill(&mut self, node: u16) {
        self.nodes.remove(&node).unwrap();
    }

    /// A node's process holds the lock of its directory until it ends.
    pub fn has_ended(&self, node: u16) -> bool {
        let directory = fs::File::open(self.directory(node)).unwrap();
        // Closing would not release the lock while another test forks, and so shares the file.
        directory.try_lock().is_ok() && directory.unlock().is_ok()
    }

    pub fn file_contains(&self, node: u16, file: &str, text: &str) -> bool {
        String::from_utf8_lossy(&fs::read(self.directory(node).join(file)).unwrap()).contains(text)
    }

    fn ask(&self, node: u16, request: &str) -> io::Result<String> {
        let mut stream = TcpStream::connect(self.address(node))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(format!("{request}\n").as_bytes())?;
        let mut reply = String::new();
        stream.read_to_string(&mut reply)?;
        Ok(reply.trim_end().to_owned())
    }

    pub fn status(&self, node: u16) -> String {
        self.ask(node, "status").unwrap_or_default()
    }

    pub fn leader(&self) -> u16 {
        wait_for("a leader", || {
            self.nodes.keys().copied().find(|&node| self.status(node).contains("leading"))
        })
    }

    /// Repeats the request only while the node is unavailable. A stale value fails at once.
    pub fn expect_reply(&self, node: u16, request: &str, expected: &str) {
        let reply = wait_for(request, || {
            let reply = self.ask(node, request).ok()?;
            let is_unavailable =
                reply.is_empty() || reply.contains("not executed") || reply.contains("is unknown");
            (!is_unavailable).then_some(reply)
        });
        assert_eq!(reply, expected, "`{request}` at n{node}");
    }

    pub fn write(&self, node: u16, keys: Range<u32>) {
        for key in keys {
            self.expect_reply(node, &format!("set key-{key} value-{key}."), "ok stored");
        }
    }

    pub fn verify(&self, node: u16, keys: Range<u32>) {
        for key in keys {
            self.expect_reply(node, &format!("get key-{key}"), &format!("ok value-{key}."));
        }
    }
}
