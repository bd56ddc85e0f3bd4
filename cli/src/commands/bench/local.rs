//! Temporary ensemble for a measurement, with the same processes as in `zabkeeper dev`.

use super::args::LocalSecurityArgs;
use super::credentials::create_user;
use crate::exit::{Failure, NOT_EXECUTED, OTHER_FAILURE};
use crate::local_ensemble::child::{NodeProcess, ProcessEvent, describe_exit};
use crate::local_ensemble::layout::{EnsembleLayout, LayoutOptions};
use crate::local_ensemble::probe::{ProbeResult, spawn_write_probe};
use crate::local_ensemble::setting::Setting;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use zabkeeper_client::Tls;

/// Time limit for the first successful write.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);
/// While the nodes start: interval at which this process checks whether the user has asked to stop,
/// or a node has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The processes of the nodes. They end when this value is dropped or this process dies.
#[derive(Debug)]
pub(super) struct LocalEnsemble {
    // Fields are dropped in order: the processes must end before their directory is removed.
    pub(super) nodes: Vec<NodeProcess>,
    layout: EnsembleLayout,
    /// The settings with which the load connects. `None` for plain text.
    pub(super) tls: Option<Tls>,
}

impl LocalEnsemble {
    /// Starts the nodes, and waits until a write succeeds.
    pub(super) fn start(
        nodes: u8,
        data_dir: Option<&Path>,
        base_port: Option<u16>,
        settings: &[Setting],
        security: LocalSecurityArgs,
        stop: &Arc<AtomicBool>,
    ) -> Result<Self, Failure> {
        let layout = EnsembleLayout::open(&LayoutOptions {
            nodes: Some(nodes),
            data_dir,
            base_port,
            settings,
            tls: security.local_tls,
            wants_default_zookeeper_port: false,
            records_history: false,
        })?;
        let mut ensemble = Self { nodes: Vec::new(), tls: layout.tls(), layout };
        for spec in ensemble.layout.specs.clone() {
            let name = spec.name.clone();
            let node = NodeProcess::start(spec, |_: ProcessEvent| {}).map_err(|error| {
                Failure::new(OTHER_FAILURE, format_args!("cannot start {name}: {error}"))
            })?;
            ensemble.nodes.push(node);
        }
        ensemble.wait_for_first_write(stop)?;
        if security.access
            && let Some(admin_tls) = &ensemble.tls
        {
            let user_dir = ensemble.layout.dir.join("bench-user");
            ensemble.tls = Some(create_user(ensemble.endpoints(), admin_tls, &user_dir)?);
        }
        Ok(ensemble)
    }

    /// The client addresses of the running nodes.
    pub(super) fn endpoints(&self) -> Vec<String> {
        let running = self.layout.specs.iter().take(self.nodes.len());
        running.map(|spec| spec.endpoint.clone()).collect()
    }

    /// The addresses of the plain-text ZooKeeper ports of the running nodes.
    pub(super) fn zookeeper_hosts(&self) -> Vec<String> {
        let specs = self.nodes.iter().map(|node| &node.spec).filter(|spec| !spec.has_tls);
        specs.map(|spec| spec.zookeeper_addr.clone()).collect()
    }

    /// Kills `count` nodes, which stay down for the rest of the measurement.
    pub(super) fn kill_nodes(&mut self, count: usize) {
        for mut node in self.nodes.drain(self.nodes.len().saturating_sub(count)..) {
            node.kill();
            node.wait();
        }
    }

    /// Waits until a killed or stopping node has ended, and starts it again.
    pub(super) fn restart(&mut self, index: usize) -> Result<(), Failure> {
        if let Some(node) = self.nodes.get_mut(index) {
            let spec = node.spec.clone();
            let name = spec.name.clone();
            node.wait();
            *node = NodeProcess::start(spec, |_: ProcessEvent| {}).map_err(|error| {
                Failure::new(OTHER_FAILURE, format_args!("cannot start {name} again: {error}"))
            })?;
        }
        Ok(())
    }

    fn wait_for_first_write(&mut self, stop: &Arc<AtomicBool>) -> Result<(), Failure> {
        let (sender, events) = mpsc::channel();
        spawn_write_probe(self.endpoints(), self.layout.tls(), move |result| {
            sender.send(result).is_ok()
        })?;
        let started_at = Instant::now();
        let mut last_error = "no node answers".to_owned();
        while started_at.elapsed() < STARTUP_TIMEOUT {
            match events.recv_timeout(POLL_INTERVAL) {
                Ok(ProbeResult::Succeeded { .. }) => return Ok(()),
                Ok(ProbeResult::Failed(reason)) => last_error = reason,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            if stop.load(Ordering::Relaxed) {
                return Err(Failure::new(OTHER_FAILURE, "stopped before the ensemble was formed"));
            }
            self.check_nodes_running()?;
        }
        Err(Failure::new(NOT_EXECUTED, format_args!("the ensemble took no write: {last_error}")))
    }

    /// Returns an error if a node has ended unexpectedly.
    pub(super) fn check_nodes_running(&mut self) -> Result<(), Failure> {
        for node in &mut self.nodes {
            if let Some(status) = node.try_wait() {
                let tail = node.log_tail().join("\n  | ");
                return Err(Failure::new(
                    OTHER_FAILURE,
                    format_args!(
                        "{} ended: {}. The end of its log:\n  | {tail}",
                        node.spec.name,
                        describe_exit(status)
                    ),
                ));
            }
        }
        Ok(())
    }
}
