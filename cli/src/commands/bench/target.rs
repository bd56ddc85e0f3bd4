//! Connects the load generator to the measured ensemble.

use super::args::{LoadArgs, LoadKind};
use super::driver::ZabkeeperDriver;
use super::local::LocalEnsemble;
use super::request_encoder::CachingEncoder;
use crate::exit::Failure;
use crate::output::{pluralize, print_stderr};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use zabkeeper_core::types::Revision;
use zabkeeper_load::{Engine, LoadPlan, Measurement, MeasurementTiming, NodeProcess};

/// Number of connections that create the keys before a measurement.
const PRELOAD_CONNECTIONS: u32 = 8;
/// Maximum number of unanswered requests on each of these connections.
const PRELOAD_PIPELINE_DEPTH: u32 = 64;

/// The parameters of one measurement.
#[derive(Clone, Copy, Debug)]
pub(super) struct LoadLevel {
    pub(super) connections: u32,
    /// Requests per second, sent on schedule even if replies are late (open loop). `None` if each
    /// request waits for an earlier reply (closed loop).
    pub(super) requests_per_second: Option<u32>,
}

/// The ensemble that is measured.
#[derive(Debug)]
pub(super) struct BenchTarget<'a> {
    /// The addresses of the nodes. The connections are distributed over them in turn.
    pub(super) addrs: Vec<SocketAddr>,
    /// The nodes, if this process has started them.
    pub(super) local_ensemble: Option<&'a LocalEnsemble>,
    /// The timeout of each request.
    pub(super) request_timeout: Duration,
    pub(super) stop_flag: Arc<AtomicBool>,
}

impl BenchTarget<'_> {
    /// Writes every key of the load once, as fast as possible.
    pub(super) fn create_keys(&self, load: &LoadArgs) -> Result<(), Failure> {
        print_stderr(format_args!(
            "Writing {} of {} ...",
            pluralize(load.keys, "key"),
            pluralize(load.value_size, "byte")
        ));
        let writes =
            LoadArgs { load: LoadKind::Write, outstanding: PRELOAD_PIPELINE_DEPTH, ..load.clone() };
        Ok(self.create_engine(&writes, PRELOAD_CONNECTIONS, Revision::ZERO)?.create_keys()?)
    }

    /// Runs a measurement. All keys must exist at the revision `min_revision`.
    pub(super) fn measure(
        &self,
        load: &LoadArgs,
        level: LoadLevel,
        min_revision: Revision,
    ) -> Result<Measurement, Failure> {
        let local_nodes = self.local_ensemble.iter().flat_map(|local| &local.nodes);
        let nodes: Vec<_> = local_nodes
            .map(|node| NodeProcess { name: node.spec.name.clone(), pid: node.pid })
            .collect();
        let timing = MeasurementTiming {
            requests_per_second: level.requests_per_second,
            warmup: load.warmup,
            duration: load.duration,
        };
        Ok(self.create_engine(load, level.connections, min_revision)?.measure(
            &timing,
            &nodes,
            &print_stderr,
        )?)
    }

    fn create_engine(
        &self,
        load: &LoadArgs,
        connections: u32,
        min_revision: Revision,
    ) -> Result<Engine<ZabkeeperDriver>, Failure> {
        let timeout_ms = u32::try_from(self.request_timeout.as_millis()).unwrap_or(u32::MAX);
        let encoder =
            CachingEncoder::new(load.load, load.keys, load.value_size, min_revision, timeout_ms);
        let plan = LoadPlan {
            endpoints: self.addrs.clone(),
            connections,
            max_in_flight: load.outstanding,
            key_count: load.keys,
            write_share: write_share(load),
            // A working node may use the whole timeout of a request before it replies. Wait a
            // second longer, so that the reply can still arrive.
            request_timeout: self.request_timeout + Duration::from_secs(1),
            stop_flag: Arc::clone(&self.stop_flag),
        };
        Ok(Engine::new(plan, ZabkeeperDriver::new(encoder))?)
    }
}

fn write_share(load: &LoadArgs) -> f64 {
    match load.load {
        LoadKind::Write => 1.0,
        LoadKind::Read | LoadKind::LocalRead => 0.0,
        LoadKind::Mixed => load.write_share,
    }
}
