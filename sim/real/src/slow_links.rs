//! Real daemons over links that are always slow. Measures how long a node takes to catch up, and
//! how a large value affects the ensemble.

use crate::ensemble::Ensemble;
use crate::link_conditions::{CLIENT_ENDPOINT_INDEX, NODE_COUNT};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use zabkeeper_core::types::{Epoch, Rng};
use zabkeeper_core::zab::{RoleStatus, Status};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Index of the node that is down for a while.
const LAGGING_NODE: usize = NODE_COUNT - 1;
const VALUE_BYTES: u64 = 1 << 10;

/// Three daemons, and the directory that contains their data. Dropping this value stops the daemons
/// and removes the directory.
struct SlowLinkEnsemble {
    ensemble: Ensemble,
    binary: PathBuf,
    _dir: TempDir,
}

impl SlowLinkEnsemble {
    fn start(binary: &Path, name: &str) -> Result<Self, String> {
        let dir = TempDir::with_prefix(format!("{name}-")).map_err(|error| error.to_string())?;
        let ensemble = Ensemble::new(binary, dir.path(), &Rng::new(1))?;
        let mut cluster = Self { ensemble, binary: binary.to_path_buf(), _dir: dir };
        for node in 0..NODE_COUNT {
            cluster.ensemble.start(node).map_err(|error| error.to_string())?;
        }
        // A new ensemble forms only while all its nodes are running. Wait until it has formed, so
        // that the caller can stop a node.
        cluster.wait_until(Duration::from_secs(30), "all nodes know the ensemble", |cluster| {
            let statuses = cluster.statuses();
            let is_formed =
                |status: &Status| is_serving(status) && status.membership.cluster().is_some();
            statuses.iter().filter(|status| is_formed(status)).count() == NODE_COUNT
        })?;
        Ok(cluster)
    }

    /// Limits connections between nodes to `rate` bytes per second if `selects` returns true for
    /// the two nodes.
    fn limit_bandwidth(&self, selects: impl Fn(usize, usize) -> bool, rate: u64) {
        let is_peer_link = |from, to| from != CLIENT_ENDPOINT_INDEX && to != CLIENT_ENDPOINT_INDEX;
        let selects = |from, to| is_peer_link(from, to) && selects(from, to);
        self.ensemble.network.update_links(selects, |link| link.bytes_per_second = rate);
    }

    fn statuses(&self) -> Vec<Status> {
        (0..NODE_COUNT).filter_map(|node| self.ensemble.status(node)).collect()
    }

    fn serving_epoch(&self) -> Option<Epoch> {
        self.statuses()
            .iter()
            .filter(|status| is_serving(status))
            .map(|status| status.current)
            .max()
    }

    /// Writes `keys` values of `bytes` bytes each through the first node.
    fn write_keys(&self, keys: u64, bytes: u64) -> Result<(), String> {
        let output = Command::new(&self.binary)
            .args(["bench", "--load=local-read", "--connections=1", "--duration=1s"])
            .args([format!("--keys={keys}"), format!("--value-size={bytes}")])
            .args(["--timeout=120s", "--endpoints"])
            .arg(self.ensemble.endpoints()[0].to_string())
            .stdin(Stdio::null())
            .output()
            .map_err(|error| error.to_string())?;
        if output.status.success() {
            Ok(())
        } else {
            Err(String::from_utf8_lossy_owned(output.stderr))
        }
    }

    fn wait_until(
        &mut self,
        timeout: Duration,
        description: &str,
        mut is_done: impl FnMut(&mut Self) -> bool,
    ) -> Result<Duration, String> {
        let start = Instant::now();
        while start.elapsed() < timeout {
            if is_done(self) {
                return Ok(start.elapsed());
            }
            thread::sleep(POLL_INTERVAL);
        }
        let log = std::fs::read_to_string(self.ensemble.log_path(LAGGING_NODE)).unwrap_or_default();
        Err(format!(
            "after {} s not yet: {description}; the last node says:\n{log}",
            timeout.as_secs()
        ))
    }
}

fn is_serving(status: &Status) -> bool {
    match status.role {
        RoleStatus::Leading { established } => established,
        RoleStatus::Following { serving, .. } => serving,
        _ => false,
    }
}

/// Measures how long a node takes to catch up after about `bytes` bytes were written while it was
/// down. The node's links transfer `rate` bytes per second, and all its connections break at
/// intervals of `cut_interval`.
///
/// # Errors
/// Fails if catching up takes more than ten times the pure transfer time, or if a daemon cannot be
/// started.
pub fn measure_catch_up(
    binary: &Path,
    bytes: u64,
    rate: u64,
    cut_interval: Duration,
) -> Result<Duration, String> {
    let mut cluster = SlowLinkEnsemble::start(binary, "zabkeeper-laggard")?;
    cluster.ensemble.kill(LAGGING_NODE);
    cluster.write_keys(bytes.div_ceil(VALUE_BYTES), VALUE_BYTES)?;
    let touches_lagging_node = |from, to| from == LAGGING_NODE || to == LAGGING_NODE;
    cluster.limit_bandwidth(touches_lagging_node, rate);
    cluster.ensemble.start(LAGGING_NODE).map_err(|error| error.to_string())?;
    let transfer_time = Duration::from_secs(bytes.div_ceil(rate.max(1)));
    let mut next_cut_at = Instant::now() + cut_interval;
    cluster.wait_until(transfer_time * 10, "the node serves", |cluster| {
        if Instant::now() >= next_cut_at {
            next_cut_at += cut_interval;
            cluster
                .ensemble
                .network
                .update_links(touches_lagging_node, |link| link.disconnect_count += 1);
        }
        cluster.ensemble.status(LAGGING_NODE).is_some_and(|status| is_serving(&status))
    })
}

/// Measures how long it takes to write a value of `bytes` bytes over links that transfer `rate`
/// bytes per second. Also returns the number of new epochs that began between the start of the
/// write and the moment when all nodes had the value.
///
/// # Errors
/// Fails if the value is not written, or if a daemon cannot be started.
pub fn measure_large_write(
    binary: &Path,
    bytes: u64,
    rate: u64,
) -> Result<(Duration, u64), String> {
    let mut cluster = SlowLinkEnsemble::start(binary, "zabkeeper-large-value")?;
    cluster.limit_bandwidth(|_, _| true, rate);
    let epoch_before = cluster.serving_epoch().ok_or("nobody leads")?;
    let start = Instant::now();
    cluster.write_keys(1, bytes)?;
    let elapsed = start.elapsed().saturating_sub(Duration::from_secs(1));
    cluster.wait_until(Duration::from_secs(60), "all nodes have the value", |cluster| {
        let statuses = cluster.statuses();
        statuses.len() == NODE_COUNT
            && statuses.array_windows().all(|[a, b]| a.applied == b.applied)
    })?;
    let epoch_after = cluster.serving_epoch().ok_or("nobody leads in the end")?;
    Ok((elapsed, epoch_after.get() - epoch_before.get()))
}
