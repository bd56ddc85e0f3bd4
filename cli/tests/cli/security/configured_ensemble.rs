//! Three nodes whose configuration files a test changes, and clients that must not notice.

use super::{expect_success, path_str};
use crate::cli_support::{
    ReservedPorts, TEST_TIMEOUT, TestProcess, run_with_input, to_run_output, wait_until,
    zabkeeper_command,
};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use tempfile::TempDir;
use zabkeeper_client::parts::Connector;
use zabkeeper_client::{Lock, Options, SessionOptions, Tls, kv};
use zabkeeper_core::api::Op;
use zabkeeper_proto::client::{ClientRequest, encode_request};
use zabkeeper_proto::frame::Kind;
use zabkeeper_proto::{TlsStatus, decode_status_details};

pub(super) const NODES: [usize; 3] = [0, 1, 2];

/// Each node has its own directory `certs/nN`. `certs/admin` is a client's.
pub(super) struct ConfiguredEnsemble {
    processes: [Option<TestProcess>; 3],
    ports: ReservedPorts,
    dir: TempDir,
}

impl ConfiguredEnsemble {
    /// Without a mode, the nodes have no TLS.
    pub(super) fn start(mode: Option<&str>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut ensemble = Self { processes: Default::default(), ports: ReservedPorts::new(), dir };
        ensemble.certs(&["init"]);
        ensemble.certs(&["client", "admin"]);
        for node in NODES {
            ensemble.certs(&["node", "--out", path_str(&ensemble.tls_dir(&format!("n{node}")))]);
            ensemble.configure(node, mode);
            ensemble.restart(node);
        }
        ensemble
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(super) fn tls_dir(&self, name: &str) -> PathBuf {
        self.dir().join("certs").join(name)
    }

    pub(super) fn tls(&self, name: &str) -> Tls {
        Tls::from_dir(self.tls_dir(name)).unwrap()
    }

    /// `offset` is 0 for votes, 1 for messages and 2 for clients.
    pub(super) fn addr(&self, node: usize, offset: usize) -> String {
        format!("127.0.0.1:{}", self.ports.base.parse::<usize>().unwrap() + 1 + 10 * node + offset)
    }

    pub(super) fn endpoint(&self, node: usize) -> String {
        self.addr(node, 2)
    }

    pub(super) fn endpoints(&self) -> String {
        NODES.map(|node| self.endpoint(node)).join(",")
    }

    pub(super) fn config_file(&self, node: usize) -> PathBuf {
        self.dir().join(format!("n{node}.json"))
    }

    pub(super) fn configure(&self, node: usize, mode: Option<&str>) {
        let member =
            |node| json!({"ElectionAddr": self.addr(node, 0), "MessageAddr": self.addr(node, 1)});
        let mut host = member(node);
        host["RequestAddr"] = self.endpoint(node).into();
        let file = |name| format!("certs/n{node}/{name}");
        let tls = mode.map_or(Value::Null, |mode| {
            let [ca, cert, key] = ["ca.crt", "node.crt", "node.key"].map(file);
            json!({"Ca": ca, "Cert": cert, "Key": key, "Mode": mode, "ReloadMs": 50})
        });
        let config = json!({"Host": host, "Peer": NODES.map(member), "Tls": tls});
        let staged = self.dir().join("staged.json");
        fs::write(&staged, config.to_string()).unwrap();
        fs::rename(staged, self.config_file(node)).unwrap();
    }

    /// Stops the node cleanly if it runs, and starts it.
    pub(super) fn restart(&mut self, node: usize) {
        if let Some(mut process) = self.processes[node].take() {
            drop(process.child.stdin.take());
            assert_eq!(process.wait_for_exit(), Some(0), "{}", self.log(node));
        }
        let log = File::options().append(true).create(true).open(self.log_file(node)).unwrap();
        let mut command = zabkeeper_command(&["server", "--watch-stdin", "--log=info", "--config"]);
        let process = TestProcess::start(command.arg(self.config_file(node)).stderr(log));
        process.wait_for_line(|line| line.starts_with("ready "));
        self.processes[node] = Some(process);
    }

    fn log_file(&self, node: usize) -> PathBuf {
        self.dir().join(format!("n{node}.log"))
    }

    pub(super) fn log(&self, node: usize) -> String {
        fs::read_to_string(self.log_file(node)).unwrap()
    }

    /// Waits for a line that contains all `parts`.
    pub(super) fn wait_for_log(&self, node: usize, parts: &[&str]) {
        let has_parts = |line: &str| parts.iter().all(|part| line.contains(part));
        wait_until(&format!("the log has {parts:?}"), || self.log(node).lines().any(has_parts));
    }

    pub(super) fn certs(&self, args: &[&str]) {
        self.run_as_admin(&[&["certs"], args, &["--dir", path_str(self.dir())]].concat());
    }

    /// Runs a command that must succeed, and returns its stdout.
    pub(super) fn run_as_admin(&self, args: &[&str]) -> String {
        let mut command = zabkeeper_command(args);
        command.env("ZABKEEPER_ENDPOINTS", self.endpoints());
        command.env("ZABKEEPER_TLS", self.tls_dir("admin"));
        expect_success(to_run_output(&run_with_input(&mut command, b"")))
    }

    pub(super) fn wait_for_tls(&self, description: &str, condition: impl Fn(&TlsStatus) -> bool) {
        let connector = Connector::from(self.tls("admin"));
        let tls_status = |node| {
            let mut conn = connector.connect(&self.endpoint(node), TEST_TIMEOUT).ok()?;
            let request = encode(Op::Status);
            conn.exchange(&request, Kind::Reply, TEST_TIMEOUT, decode_status_details).ok()?.1.tls
        };
        for node in NODES {
            wait_until(description, || tls_status(node).is_some_and(|tls| condition(&tls)));
        }
    }

    pub(super) fn options(&self) -> Options {
        Options::new(&self.endpoints()).unwrap().timeout(TEST_TIMEOUT)
    }
}

impl Drop for ConfiguredEnsemble {
    fn drop(&mut self) {
        if thread::panicking() {
            for node in NODES {
                eprintln!("{}", fs::read_to_string(self.log_file(node)).unwrap_or_default());
            }
        }
    }
}

pub(super) fn encode(op: Op) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_request(&ClientRequest { id: 1, timeout_ms: 0, op }, &mut bytes);
    bytes
}

/// A client with a session that creates one key after the other, and a client that holds a lock.
/// Any failed or repeated write, and the loss of the lock, fail the test.
pub(super) struct Load {
    writes: Arc<AtomicU64>,
    is_stopped: Arc<AtomicBool>,
    writer: JoinHandle<()>,
    lock: Lock,
}

impl Load {
    pub(super) fn start(writer: Options, lock_holder: Options, prefix: &'static str) -> Self {
        let session = || SessionOptions::new(TEST_TIMEOUT);
        let key = zabkeeper_core::api::Path::parse(&format!("{prefix}/lock")).unwrap();
        let lock =
            Lock::open(lock_holder.session(session()), &key, Vec::new().into(), Some(TEST_TIMEOUT));
        let lock = lock.unwrap().expect("the lock is free");
        let client = kv::Client::open(writer.session(session())).unwrap();
        let (writes, is_stopped) = (Arc::<AtomicU64>::default(), Arc::<AtomicBool>::default());
        let writer = thread::spawn({
            let (writes, is_stopped) = (Arc::clone(&writes), Arc::clone(&is_stopped));
            move || {
                while !is_stopped.load(Ordering::Relaxed) {
                    let number = writes.load(Ordering::Relaxed);
                    client.create(&format!("{prefix}/{number}"), "").expect("no write fails");
                    writes.store(number + 1, Ordering::Relaxed);
                }
            }
        });
        let load = Self { writes, is_stopped, writer, lock };
        load.wait_for_writes();
        load
    }

    pub(super) fn wait_for_writes(&self) {
        let goal = self.writes.load(Ordering::Relaxed) + 5;
        wait_until("more writes succeed", || {
            assert!(!self.writer.is_finished(), "a write has failed");
            self.writes.load(Ordering::Relaxed) >= goal
        });
    }

    pub(super) fn finish(mut self) {
        self.wait_for_writes();
        self.is_stopped.store(true, Ordering::Relaxed);
        self.writer.join().unwrap();
        assert!(self.lock.is_held(Duration::from_millis(10)), "the lock was lost");
        self.lock.release().unwrap();
    }
}
