//! An ensemble whose leaders a test kills, and an HTTP client that reports broken connections.

use crate::cli_support::{
    DevEnsemble, ReservedPorts, TEST_TIMEOUT, TestProcess, is_alive, send_signal, wait_until,
    zabkeeper_command,
};
use serde_json::Value;
use std::sync::atomic::{AtomicBool, Ordering};
use ureq::Agent;

pub(super) const NODE_COUNT: usize = 3;

pub(super) fn new_agent() -> Agent {
    let config = Agent::config_builder().proxy(None).http_status_as_error(false);
    // Without a pool, a refused connection proves that the request was never sent.
    config.max_idle_connections(0).timeout_global(Some(2 * TEST_TIMEOUT)).build().into()
}

pub(super) struct FailoverEnsemble {
    pub(super) dev: DevEnsemble,
    pids: Vec<u32>,
    restarted: Vec<TestProcess>,
    _ports: ReservedPorts,
}

impl FailoverEnsemble {
    pub(super) fn start() -> Self {
        let ports = ReservedPorts::new();
        let dev = DevEnsemble::start(&["--base-port", &ports.base]);
        Self { pids: dev.pids(), dev, restarted: Vec::new(), _ports: ports }
    }

    pub(super) fn admin_addrs(&self) -> [String; NODE_COUNT] {
        [0, 1, 2].map(|node| self.dev.admin_addr(node).to_owned())
    }

    /// Waits until all nodes serve clients, and returns the index of their leader.
    pub(super) fn wait_for_leader(&self) -> usize {
        let mut leader = None;
        wait_until("all nodes serve clients", || {
            let status = self.dev.run(&["status", "--output", "json"]).stdout;
            let status: Value = serde_json::from_str(&status).unwrap_or_default();
            let nodes = self.dev.ready_event["nodes"].as_array().unwrap();
            leader = nodes.iter().position(|node| node["node"] == status["leader"]);
            let reports = status["nodes"].as_array().into_iter().flatten();
            leader.is_some() && reports.filter(|node| node["serving"] == true).count() == NODE_COUNT
        });
        leader.unwrap()
    }

    pub(super) fn kill(&self, node: usize) {
        send_signal(self.pids[node], "KILL");
        wait_until("the node has ended", || !is_alive(self.pids[node]));
    }

    pub(super) fn restart(&mut self, node: usize) {
        let config = self.dev.ready_event["nodes"][node]["config"].as_str().unwrap();
        let data_dir = config.strip_suffix(".json").unwrap();
        let args = ["server", "--config", config, "--data-dir", data_dir];
        let process = TestProcess::start(&mut zabkeeper_command(&args));
        process.wait_for_line(|line| line.starts_with("ready "));
        self.pids[node] = process.child.id();
        self.restarted.push(process);
    }
}

/// Stops the clients of a test even if it fails, because `thread::scope` waits for them.
pub(super) struct StopOnDrop<'a>(pub(super) &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
