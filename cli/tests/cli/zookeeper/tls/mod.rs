//! The TLS listener of the ZooKeeper port.

mod listener;
mod pki;
mod roles;

use crate::cli_support::{
    ReservedPorts, RunOutput, TestProcess, run, run_with_input, to_run_output, wait_until,
    zabkeeper_command,
};
use crate::security::path_str;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::thread;
use tempfile::TempDir;

const MESSAGE_PORT: usize = 2;
const REQUEST_PORT: usize = 3;
const ADMIN_PORT: usize = 4;
const PLAIN_PORT: usize = 5;
const TLS_PORT: usize = 6;

/// A single node. Its configuration refers to files in its directory.
struct TestNode {
    process: Option<TestProcess>,
    ports: ReservedPorts,
    dir: TempDir,
}

impl TestNode {
    fn new() -> Self {
        Self { process: None, ports: ReservedPorts::new(), dir: tempfile::tempdir().unwrap() }
    }

    fn addr(&self, offset: usize) -> String {
        format!("127.0.0.1:{}", self.ports.base.parse::<usize>().unwrap() + offset)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Replaces a file in one step, because the node may read it at any time.
    fn write(&self, name: &str, text: &str) {
        fs::write(self.path("staged"), text).unwrap();
        fs::rename(self.path("staged"), self.path(name)).unwrap();
    }

    /// Adds the addresses to `config`, and writes it.
    fn configure(&self, mut config: Value) {
        let [election, message, request] = [1, MESSAGE_PORT, REQUEST_PORT].map(|it| self.addr(it));
        config["Host"] =
            json!({"ElectionAddr": election, "MessageAddr": message, "RequestAddr": request});
        config["Peer"] = json!([]);
        config["AdminAddr"] = self.addr(ADMIN_PORT).into();
        config["ZooKeeper"]["Words"] = json!(["*"]);
        config["ZooKeeper"]["Tls"]["Addr"] = self.addr(TLS_PORT).into();
        self.write("node.json", &config.to_string());
    }

    fn check(&self) -> RunOutput {
        run(&["server", "--check", "--config", path_str(&self.path("node.json"))])
    }

    /// Stops the node if it runs, starts it, and waits until it serves.
    fn start(&mut self, tls_dir: &Path) {
        if let Some(mut process) = self.process.take() {
            drop(process.child.stdin.take());
            assert_eq!(process.wait_for_exit(), Some(0));
        }
        let log = File::create(self.path("log")).unwrap();
        let mut command = zabkeeper_command(&["server", "--watch-stdin", "--log=info", "--config"]);
        let process = TestProcess::start(command.arg(self.path("node.json")).stderr(log));
        let ready = process.wait_for_line(|line| line.starts_with("ready "));
        assert!(ready.ends_with(&format!(" zookeeper-tls={}", self.addr(TLS_PORT))), "{ready}");
        self.process = Some(process);
        assert_eq!(self.run_as(tls_dir, &["set", "ready", "yes"]).exit_code, 0);
    }

    /// Runs a command on the native port. With an empty path, it uses plain text.
    fn run_as(&self, tls_dir: &Path, args: &[&str]) -> RunOutput {
        let mut command = zabkeeper_command(args);
        command.env("ZABKEEPER_ENDPOINTS", self.addr(REQUEST_PORT)).env("ZABKEEPER_TLS", tls_dir);
        to_run_output(&run_with_input(&mut command, b""))
    }

    fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap_or_default()
    }

    fn wait_for_log(&self, parts: &[&str]) {
        let has_parts = |line: &str| parts.iter().all(|part| line.contains(part));
        wait_until(&format!("the log has {parts:?}"), || self.log().lines().any(has_parts));
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("{}", self.log());
        }
    }
}
