//! Support for tests of membership changes: nodes that join, operator commands, and a writing
//! client.

use crate::cli_support::{RunOutput, TestProcess, run, zabkeeper_command};
use crate::ensemble_support::key;
use serde_json::Value;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use tempfile::TempDir;
use zabkeeper_core::types::ReadLevel;
use zabkeeper_runtime_mio::client::{Client, ClientError, Operations};

/// Simulates a machine on which a node can join an ensemble.
pub(crate) struct TestMachine {
    pub(crate) dir: TempDir,
    pub(crate) address: String,
    pub(crate) process: Option<TestProcess>,
}

impl TestMachine {
    /// Chooses three consecutive free ports. `zabkeeper server --join` uses the last one for
    /// clients, and the other two for elections and for messages between nodes.
    pub(crate) fn new() -> Self {
        let address = format!("127.0.0.1:{}", crate::ensemble_support::free_consecutive_ports());
        Self::with_address(address)
    }

    pub(crate) fn with_address(address: String) -> Self {
        Self { dir: tempfile::tempdir().unwrap(), address, process: None }
    }

    /// Starts the node. `join_address` is the address of a member of the ensemble.
    pub(crate) fn start_joining(&mut self, join_address: &str) {
        let address = self.address.clone();
        self.start_server(&["--join", join_address, "--address", &address]);
    }

    pub(crate) fn start_server(&mut self, arguments: &[&str]) {
        let data = self.data_dir().display().to_string();
        let server = ["server", "--watch-stdin", "--data-dir", &data];
        let mut command = zabkeeper_command(&[&server[..], arguments].concat());
        let log = File::options().append(true).create(true).open(self.dir.path().join("log"));
        command.stderr(log.unwrap());
        self.process = Some(TestProcess::start(&mut command));
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// Copies the data directory of the running node. The node is paused meanwhile, because `cp`
    /// fails if a file is renamed after it has listed the directory.
    pub(crate) fn copy_data_to(&self, other: &Self) {
        let process = self.process.as_ref().unwrap();
        process.signal("STOP");
        let copied =
            Command::new("cp").arg("-r").args([self.data_dir(), other.data_dir()]).status();
        process.signal("CONT");
        assert!(copied.unwrap().success());
    }

    /// Waits until the node serves clients.
    pub(crate) fn wait_until_ready(&self) {
        self.process.as_ref().unwrap().wait_for_line(|line| line.starts_with("ready "));
    }

    pub(crate) fn kill(&mut self) {
        self.process = None;
    }

    pub(crate) fn wait_for_exit(&mut self) -> Option<i32> {
        self.process.as_mut().unwrap().wait_for_exit()
    }
}

pub(crate) fn run_admin(endpoints: &str, args: &[&str]) -> RunOutput {
    run(&[args, &["--endpoints", endpoints, "--timeout", "60s"]].concat())
}

/// Runs a command that must succeed.
pub(crate) fn run_admin_ok(endpoints: &str, args: &[&str]) {
    let output = run_admin(endpoints, args);
    assert_eq!(output.exit_code, 0, "{args:?}: {output:#?}");
}

/// The names of the members, such as `n1`.
pub(crate) fn member_names(endpoints: &str) -> Vec<String> {
    let output = run_admin(endpoints, &["member", "list", "--output", "json"]);
    let json: Value =
        serde_json::from_str(&output.stdout).unwrap_or_else(|_| panic!("{output:#?}"));
    let members = json["members"].as_array().unwrap().iter();
    members.map(|member| member["node"].as_str().unwrap().to_owned()).collect()
}

/// A client that adds numbered keys until it is stopped. Finally, it checks that no write was lost.
pub(crate) struct CountingWriter {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<u64>,
}

impl CountingWriter {
    pub(crate) fn start(mut client: Client) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let thread = thread::spawn(move || {
            let mut written = 0;
            while !stopped.load(Ordering::Relaxed) {
                match client.add(&key(&format!("count/{written}")), b"".as_slice().into()) {
                    Ok(_) => written += 1,
                    // After an error, the key may exist: the write may have been sent before the
                    // node failed.
                    Err(ClientError::Unknown | ClientError::Rejected(_)) => {
                        let read =
                            client.get(&key(&format!("count/{written}")), ReadLevel::Linearizable);
                        written += u64::from(read.is_ok_and(|read| read.answer.is_some()));
                    }
                    Err(_) => {}
                }
            }
            written
        });
        Self { stop, thread }
    }

    /// Stops the client, and checks that all its keys exist.
    pub(crate) fn stop_and_verify(self, mut client: Client) {
        self.stop.store(true, Ordering::Relaxed);
        let written = self.thread.join().unwrap();
        assert!(written > 0, "nothing was written");
        let stat = client.get(&key("count"), ReadLevel::Linearizable).unwrap().answer.unwrap().stat;
        assert!(stat.children >= written, "{} of {written} writes are there", stat.children);
    }
}

/// The number of keys that a [`CountingWriter`] has created.
pub(crate) fn count_written_keys(endpoints: &str) -> u64 {
    let output = run_admin(endpoints, &["list", "count", "--count"]);
    output.stdout.trim().parse().unwrap_or_else(|_| panic!("{output:#?}"))
}
