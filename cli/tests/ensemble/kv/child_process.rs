//! Tests that need a client in a process of its own. Each starts this program again, and runs
//! itself there.

use super::{TestNode, node_options};
use crate::cli_support::{TEST_TIMEOUT, run_with_input, wait_until};
use pollster::block_on;
use std::env;
use std::process::{self, Command};
use std::time::{Duration, Instant};
use zabkeeper_client::kv::{AsyncClient, Client, Options};

const ENDPOINT_VARIABLE: &str = "ZABKEEPER_TEST_PARENT_NODE";
/// Differs from the code of a test program that has found no test to run.
const CHILD_EXIT_CODE: i32 = 42;

/// The options for the parent's node. `None` in the parent.
fn child_options() -> Option<Options> {
    Some(Options::new(&env::var(ENDPOINT_VARIABLE).ok()?).unwrap().timeout(TEST_TIMEOUT))
}

fn run_child(test: &str, node: &TestNode) {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--include-ignored", "--exact", &format!("kv::child_process::{test}")]);
    let output = run_with_input(command.env(ENDPOINT_VARIABLE, &node.endpoint), b"");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(CHILD_EXIT_CODE), "{stdout}");
}

#[test]
#[ignore = "needs time"]
fn the_locks_of_a_crashed_process_expire_after_their_session_timeout() {
    let session_timeout = Duration::from_secs(2);
    if let Some(options) = child_options() {
        let short = options.clone().session_timeout(session_timeout).unwrap();
        let _default = Client::open(options).unwrap().lock("default").unwrap();
        let _blocking = Client::open(short.clone()).unwrap().lock("short/blocking").unwrap();
        let _async = block_on(AsyncClient::open(short).unwrap().lock("short/async")).unwrap();
        process::exit(CHILD_EXIT_CODE);
    }
    let node = TestNode::start();
    let client = Client::open(node_options(&node)).unwrap();
    client.set("short", "").unwrap();
    let started_at = Instant::now();
    run_child("the_locks_of_a_crashed_process_expire_after_their_session_timeout", &node);
    let remaining = || client.list("short").unwrap().count();
    wait_until("a lock expires", || remaining() < 2);
    assert!(started_at.elapsed() >= session_timeout);
    wait_until("both locks expire", || remaining() == 0);
    assert!(client.get("default").unwrap().is_some(), "the default timeout is longer");
}

/// A remaining thread could hold a mutex of the library at the moment at which the program forks.
#[test]
#[cfg(target_os = "linux")]
fn the_blocking_client_leaves_no_thread_behind() {
    if let Some(options) = child_options() {
        let thread_count = || std::fs::read_dir("/proc/self/task").unwrap().count();
        let before = thread_count();
        let client = Client::open(options).unwrap();
        for guard in [client.lock("lock"), client.register("service", "")] {
            assert!(guard.unwrap().is_held(Duration::from_millis(20)));
        }
        drop(client);
        wait_until("the threads end", || thread_count() == before);
        process::exit(CHILD_EXIT_CODE);
    }
    run_child("the_blocking_client_leaves_no_thread_behind", &TestNode::start());
}
