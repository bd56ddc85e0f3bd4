//! An ensemble of three real processes on loopback, which tests can kill, pause and restart.

#![allow(dead_code, reason = "each test file uses a part of it")]

use crate::cli_support::{TEST_TIMEOUT, TestProcess, send_signal, wait_until, zabkeeper_command};
use std::fs::File;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::path::{Path as FilePath, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use zabkeeper_core::api::Path;
use zabkeeper_core::zab::{RoleStatus, Status};
use zabkeeper_runtime_mio::client::{Client, ClientOptions, Operations};

#[derive(Clone, Copy)]
struct NodePorts {
    election_port: u16,
    message_port: u16,
    request_port: u16,
}

/// An ensemble of real processes, which are killed when this value is dropped.
pub(crate) struct Ensemble {
    dir: TempDir,
    ports: Vec<NodePorts>,
    extra_config: String,
    nodes: Vec<Option<TestProcess>>,
    uses_strace: bool,
}

impl Ensemble {
    /// Starts three nodes. `extra_config` is added to each configuration, for example `"Limits":
    /// {...}`.
    pub(crate) fn start(extra_config: &str) -> Self {
        let mut ensemble = Self::prepare(extra_config);
        ensemble.start_all();
        ensemble
    }

    /// Like [`Ensemble::start`], but every node runs under `strace`: see
    /// [`Ensemble::trace_path`].
    pub(crate) fn start_traced() -> Self {
        let mut ensemble = Self::prepare("");
        ensemble.uses_strace = true;
        ensemble.start_all();
        ensemble
    }

    fn prepare(extra_config: &str) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let ports = free_ports(3);
        let nodes = (0..3).map(|_| None).collect();
        Self { dir, ports, extra_config: extra_config.to_owned(), nodes, uses_strace: false }
    }

    fn start_all(&mut self) {
        for node in 0..3 {
            self.spawn(node);
        }
        self.client(&[0, 1, 2]).set(&key("started"), b"".as_slice().into()).expect("a write works");
    }

    /// Starts a node with its existing data.
    pub(crate) fn spawn(&mut self, node: usize) {
        let config = self.dir.path().join(format!("n{}.json", node + 1));
        std::fs::write(&config, self.config(node)).expect("the configuration is written");
        let log = File::options().append(true).create(true).open(self.log_path(node));
        let config = config.to_str().expect("a plain path");
        let server =
            zabkeeper_command(&["server", "--config", config, "--watch-stdin", "--log", "info"]);
        let mut command = if self.uses_strace {
            let mut strace = Command::new("strace");
            strace.args(["-f", "-ttt", "-T", "-e", "trace=fdatasync,fsync,sync_file_range", "-o"]);
            strace.arg(self.trace_path(node)).arg(server.get_program()).args(server.get_args());
            strace
        } else {
            server
        };
        command.stderr(log.expect("the log opens"));
        let process = TestProcess::start(&mut command);
        process.wait_for_line(|line| line.starts_with("ready "));
        self.nodes[node] = Some(process);
    }

    fn config(&self, node: usize) -> String {
        let addr = |port: u16| format!("\"127.0.0.1:{port}\"");
        let entry =
            |NodePorts { election_port: election, message_port: message, .. }: &NodePorts| {
                let election = addr(*election);
                let message = addr(*message);
                format!("\"ElectionAddr\": {election}, \"MessageAddr\": {message}")
            };
        let peers = (0..3).filter(|other| *other != node);
        let peers: Vec<String> =
            peers.map(|other| format!("{{{}}}", entry(&self.ports[other]))).collect();
        let request = addr(self.ports[node].request_port);
        let extra_config = if self.extra_config.is_empty() {
            String::new()
        } else {
            format!(", {}", self.extra_config)
        };
        let host = entry(&self.ports[node]);
        let data = serde_json::to_string(&self.data_path(node)).expect("a plain path");
        format!(
            "{{\"Host\": {{{host}, \"RequestAddr\": {request}}}, \"Peer\": [{}], \
             \"DataDir\": {data}{extra_config}}}",
            peers.join(", ")
        )
    }

    /// Assigns new ports to a node, which must not be running.
    pub(crate) fn move_node(&mut self, node: usize) {
        self.ports[node] = free_ports(1)[0];
    }

    pub(crate) fn data_path(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("n{}", node + 1))
    }

    pub(crate) fn log_path(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("n{}.log", node + 1))
    }

    pub(crate) fn log(&self, node: usize) -> String {
        std::fs::read_to_string(self.log_path(node)).expect("the log can be read")
    }

    pub(crate) fn trace_path(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("n{}.strace", node + 1))
    }

    /// Kills a node with SIGKILL, and waits until it has ended.
    pub(crate) fn kill(&mut self, node: usize) {
        self.nodes[node] = None;
    }

    /// Stops a node by closing its stdin, and waits until it has ended.
    pub(crate) fn stop(&mut self, node: usize) {
        let process = self.nodes[node].as_mut().expect("the node runs");
        drop(process.child.stdin.take());
        assert_eq!(self.wait_for_exit(node), Some(0), "a clean stop");
    }

    pub(crate) fn pid(&self, node: usize) -> u32 {
        self.nodes[node].as_ref().expect("the node runs").child.id()
    }

    pub(crate) fn pause(&self, node: usize) {
        send_signal(self.pid(node), "STOP");
    }

    pub(crate) fn resume(&self, node: usize) {
        send_signal(self.pid(node), "CONT");
    }

    /// Waits until the node ends, and returns its exit code.
    pub(crate) fn wait_for_exit(&mut self, node: usize) -> Option<i32> {
        let code = self.nodes[node].as_mut().expect("the node runs").wait_for_exit();
        self.nodes[node] = None;
        code
    }

    /// Starts a node that is expected to end by itself. Returns its exit code and its log.
    pub(crate) fn run_until_exit(&self, node: usize) -> (Option<i32>, String) {
        let config = self.dir.path().join(format!("n{}.json", node + 1));
        let config = config.to_str().expect("a plain path");
        let mut command = zabkeeper_command(&["server", "--config", config]);
        let output = crate::cli_support::run_with_input(&mut command, b"");
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    }

    pub(crate) fn endpoint(&self, node: usize) -> String {
        format!("127.0.0.1:{}", self.ports[node].request_port)
    }

    /// Returns a client that tries these nodes in this order.
    pub(crate) fn client(&self, nodes: &[usize]) -> Client {
        self.client_with_timeout(nodes, TEST_TIMEOUT)
    }

    pub(crate) fn client_with_timeout(&self, nodes: &[usize], timeout: Duration) -> Client {
        let endpoints = nodes.iter().map(|node| self.endpoint(*node)).collect();
        let options = ClientOptions { timeout, shuffle: false, ..ClientOptions::new(endpoints) };
        Client::connect(options).expect("endpoints are well-formed")
    }

    pub(crate) fn status(&self, node: usize) -> Option<Status> {
        let mut client = self.client_with_timeout(&[node], Duration::from_secs(1));
        client.status().ok()
    }

    /// Waits until one of these nodes is an established leader, and returns its index.
    pub(crate) fn wait_for_leader(&self, nodes: &[usize]) -> usize {
        let mut leader = None;
        wait_until("a leader is established", || {
            leader = nodes.iter().copied().find(|node| {
                let role = self.status(*node).map(|status| status.role);
                role == Some(RoleStatus::Leading { established: true })
            });
            leader.is_some()
        });
        leader.expect("found")
    }

    /// Waits until these nodes have the same state.
    pub(crate) fn wait_until_converged(&self, nodes: &[usize]) {
        wait_until("all nodes hold the same state", || {
            let statuses: Vec<_> = nodes.iter().filter_map(|node| self.status(*node)).collect();
            let same = statuses
                .windows(2)
                .all(|pair| pair[0].applied == pair[1].applied && pair[0].digest == pair[1].digest);
            statuses.len() == nodes.len() && same
        });
    }
}

/// Parses a valid key.
pub(crate) fn key(text: &str) -> Path {
    Path::parse(text).expect("a well-formed key")
}

/// Chooses three free ports for each node. They are below the range that the system uses for
/// outgoing connections, so that no other process takes them while a node restarts.
fn free_ports(nodes: usize) -> Vec<NodePorts> {
    let is_free = |port: &u16| {
        UdpSocket::bind((Ipv4Addr::LOCALHOST, *port)).is_ok()
            && TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok()
    };
    let mut ports = std::iter::repeat_with(reserve_port_block).flatten().filter(is_free);
    let mut port = || ports.next().expect("there are always more");
    (0..nodes)
        .map(|_| NodePorts { election_port: port(), message_port: port(), request_port: port() })
        .collect()
}

/// Reserves ports until this process ends. A port is free until its node starts, so without a
/// reservation, two tests could choose the same one. The first port of a block serves as its lock.
fn reserve_port_block() -> Range<u16> {
    const BLOCK_PORTS: u16 = 10;
    loop {
        let first = 10_000 + BLOCK_PORTS * (rand::random::<u16>() % 1_500);
        if let Ok(lock) = TcpListener::bind((Ipv4Addr::LOCALHOST, first)) {
            std::mem::forget(lock);
            return first + 1..first + BLOCK_PORTS;
        }
    }
}

/// Finds three consecutive free ports, and returns the last one.
pub(crate) fn free_consecutive_ports() -> u16 {
    let mut candidates = std::iter::repeat_with(|| free_ports(1)[0]);
    let ports = candidates.find(|ports| {
        ports.message_port == ports.election_port + 1
            && ports.request_port == ports.election_port + 2
    });
    ports.expect("there are always more").request_port
}

/// True if `program --version` succeeds, which means that the program is installed.
pub(crate) fn is_installed(program: &str) -> bool {
    Command::new(program).arg("--version").output().is_ok_and(|output| output.status.success())
}

/// Returns the newest file whose name has this prefix.
pub(crate) fn newest_file(dir: &FilePath, prefix: &str) -> PathBuf {
    let files = std::fs::read_dir(dir).expect("the directory is there").map_while(Result::ok);
    let files = files.map(|entry| entry.path()).filter(|path| {
        path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(prefix))
    });
    files.max().unwrap_or_else(|| panic!("no {prefix}* in {}", dir.display()))
}

/// Returns the result and the duration of `work`.
pub(crate) fn timed<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let start = Instant::now();
    let result = work();
    (result, start.elapsed())
}
