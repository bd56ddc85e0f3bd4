//! Support for tests of membership changes: nodes that join, operator commands, and a writing client.

use crate::cli_support::{Process, Ran, run, zabkeeper};
use crate::ensemble_support::key;
use serde_json::Value;
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use tempfile::TempDir;
use zabkeeper_core::words::ReadLevel;
use zabkeeper_runtime_mio::client::{Calls, Client, ClientError};

/// Simulates a machine on which a node can join an ensemble.
pub(crate) struct Machine {
    pub(crate) dir: TempDir,
    pub(crate) address: String,
    pub(crate) process: Option<Process>,
}

impl Machine {
    /// Chooses three consecutive free ports. `zabkeeper server --join` uses the last one for
    /// clients, and the other two for elections and for messages between nodes.
    pub(crate) fn new() -> Self {
        let address = format!("127.0.0.1:{}", crate::ensemble_support::free_row());
        Self::at(address)
    }

    pub(crate) fn at(address: String) -> Self {
        Self { dir: tempfile::tempdir().unwrap(), address, process: None }
    }

    /// Starts the node. `known` is the address of a member of the ensemble.
    pub(crate) fn start(&mut self, known: &str) {
        let address = self.address.clone();
        self.run(&["--join", known, "--address", &address]);
    }

    pub(crate) fn run(&mut self, arguments: &[&str]) {
        let data = self.data().display().to_string();
        let server = ["server", "--watch-stdin", "--data-dir", &data];
        let mut command = zabkeeper(&[&server[..], arguments].concat());
        let log = File::options().append(true).create(true).open(self.dir.path().join("log"));
        command.stderr(log.unwrap());
        self.process = Some(Process::start(&mut command));
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// Waits until the node serves clients.
    pub(crate) fn ready(&self) {
        self.process.as_ref().unwrap().line(|line| line.starts_with("ready "));
    }

    pub(crate) fn kill(&mut self) {
        self.process = None;
    }

    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        self.process.as_mut().unwrap().exit_code()
    }
}

pub(crate) fn admin(endpoints: &str, args: &[&str]) -> Ran {
    run(&[args, &["--endpoints", endpoints, "--timeout", "60s"]].concat())
}

/// Runs a command that must succeed.
pub(crate) fn accept(endpoints: &str, args: &[&str]) {
    let ran = admin(endpoints, args);
    assert_eq!(ran.code, 0, "{args:?}: {ran:#?}");
}

/// The names of the members, such as `n1`.
pub(crate) fn members(endpoints: &str) -> Vec<String> {
    let ran = admin(endpoints, &["member", "list", "--output", "json"]);
    let json: Value = serde_json::from_str(&ran.out).unwrap_or_else(|_| panic!("{ran:#?}"));
    let members = json["members"].as_array().unwrap().iter();
    members.map(|member| member["node"].as_str().unwrap().to_owned()).collect()
}

/// A client that adds numbered keys until it is stopped. Finally, it checks that no write was lost.
pub(crate) struct Counter {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<u64>,
}

impl Counter {
    pub(crate) fn start(mut client: Client) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let thread = thread::spawn(move || {
            let mut done = 0;
            while !stopped.load(Ordering::Relaxed) {
                match client.add(&key(&format!("count/{done}")), b"".as_slice().into()) {
                    Ok(_) => done += 1,
                    // After an error, the key may exist: the write may have been sent before the
                    // node failed.
                    Err(ClientError::Unknown | ClientError::Rejected(_)) => {
                        let found =
                            client.get(&key(&format!("count/{done}")), ReadLevel::Linearizable);
                        done += u64::from(found.is_ok_and(|found| found.answer.is_some()));
                    }
                    Err(_) => {}
                }
            }
            done
        });
        Self { stop, thread }
    }

    /// Stops the client, and checks that all its keys exist.
    pub(crate) fn check(self, mut client: Client) {
        self.stop.store(true, Ordering::Relaxed);
        let done = self.thread.join().unwrap();
        assert!(done > 0, "nothing was written");
        let stat = client.get(&key("count"), ReadLevel::Linearizable).unwrap().answer.unwrap().stat;
        assert!(stat.children >= done, "{} of {done} writes are there", stat.children);
    }
}

/// The number of keys that a [`Counter`] has created.
pub(crate) fn count(endpoints: &str) -> u64 {
    let ran = admin(endpoints, &["list", "count", "--count"]);
    ran.out.trim().parse().unwrap_or_else(|_| panic!("{ran:#?}"))
}
