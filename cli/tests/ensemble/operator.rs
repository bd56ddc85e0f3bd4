//! Support for tests of membership changes: operator commands, and a writing client.

use crate::cli_support::{RunOutput, run};
use crate::support::key;
use serde_json::Value;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use zabkeeper_client::{Client, ClientError, Operations};
use zabkeeper_core::types::ReadLevel;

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
