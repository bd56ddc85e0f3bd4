//! Connects the load generator to the measured ensemble.

use super::args::{LoadArgs, LoadKind, ValueKind};
use super::local::LocalEnsemble;
use crate::exit::{Failure, INCOMPATIBLE, NOT_EXECUTED, OTHER_FAILURE};
use crate::output::{pluralize, print_stderr};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use zabkeeper_load::{
    ConnSetup, Driver, DriverConfig, Engine, Error, KeySpace, LoadPlan, LoadTls, Measurement,
    MeasurementTiming, NativeDriver, NodeProcess, Op, OpMix, ReadMode, ValueContent,
    ZooKeeperDriver,
};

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
    pub(super) tls: Option<LoadTls>,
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
        let config = self.driver_config(load, ConnSetup::CreateRoot);
        let plan = LoadPlan {
            connections: PRELOAD_CONNECTIONS,
            max_in_flight: PRELOAD_PIPELINE_DEPTH,
            ..self.plan(load)
        };
        if load.uses_zookeeper() {
            let mut engine = Engine::new(plan, ZooKeeperDriver::new(config))?;
            let created = engine.create_keys().and_then(|()| engine.close_sessions());
            created.map_err(zookeeper_failure)
        } else {
            Ok(self.native_engine(plan, config)?.create_keys()?)
        }
    }

    /// Runs a measurement. All keys must exist.
    pub(super) fn measure(
        &self,
        load: &LoadArgs,
        level: LoadLevel,
    ) -> Result<Measurement, Failure> {
        let config = self.driver_config(load, ConnSetup::Plain);
        if load.uses_zookeeper() {
            let mut engine = Engine::new(self.plan(load), ZooKeeperDriver::new(config))?;
            engine.open_connections(level.connections).map_err(zookeeper_failure)?;
            self.run_load(engine, load, level).map_err(zookeeper_failure)
        } else {
            let plan = LoadPlan { connections: level.connections, ..self.plan(load) };
            Ok(self.run_load(self.native_engine(plan, config)?, load, level)?)
        }
    }

    fn native_engine(
        &self,
        plan: LoadPlan,
        config: DriverConfig,
    ) -> Result<Engine<NativeDriver>, Error> {
        Engine::with_tls(plan, NativeDriver::new(config), self.tls.clone())
    }

    fn run_load(
        &self,
        mut engine: Engine<impl Driver>,
        load: &LoadArgs,
        level: LoadLevel,
    ) -> Result<Measurement, Error> {
        let local_nodes = self.local_ensemble.iter().flat_map(|local| &local.nodes);
        let nodes: Vec<_> = local_nodes
            .map(|node| NodeProcess { name: node.spec.name.clone(), pid: node.pid })
            .collect();
        let timing = MeasurementTiming {
            requests_per_second: level.requests_per_second,
            warmup: load.warmup,
            duration: load.duration,
        };
        engine.measure(&timing, &nodes, &print_stderr)
    }

    fn driver_config(&self, load: &LoadArgs, setup: ConnSetup) -> DriverConfig {
        DriverConfig {
            keys: KeySpace::Flat { key_count: load.keys },
            value_bytes: load.value_size,
            value_content: match load.values {
                ValueKind::Random => ValueContent::Random,
                ValueKind::Json => ValueContent::Json,
            },
            read_mode: match load.load {
                LoadKind::LocalRead => ReadMode::Local,
                LoadKind::Write | LoadKind::Read | LoadKind::Mixed => ReadMode::Linearizable,
            },
            setup,
            request_timeout: self.request_timeout,
        }
    }

    /// A plan without connections.
    fn plan(&self, load: &LoadArgs) -> LoadPlan {
        LoadPlan {
            endpoints: self.addrs.clone(),
            connections: 0,
            max_in_flight: load.outstanding,
            key_count: load.keys,
            mix: match load.load {
                LoadKind::Write => OpMix::only(Op::Write),
                LoadKind::Read | LoadKind::LocalRead => OpMix::only(Op::Read),
                LoadKind::Mixed => OpMix::only(Op::Read).with(Op::Write, load.write_share),
            },
            // A working node may use the whole timeout of a request before it replies. Wait a
            // second longer, so that the reply can still arrive.
            request_timeout: self.request_timeout + Duration::from_secs(1),
            stop_flag: Arc::clone(&self.stop_flag),
        }
    }
}

fn zookeeper_failure(error: Error) -> Failure {
    let (exit_code, remedy) = match error {
        Error::Poll(_) | Error::Stopped => return error.into(),
        Error::ProtocolViolation(_) => (INCOMPATIBLE, "--zookeeper needs ZooKeeper's client port"),
        Error::SetupRejected(_) => (OTHER_FAILURE, "create it with the ACL world:anyone:cdrwa"),
        Error::NoProgress(_, errors) if errors.rejected > 0 => {
            (OTHER_FAILURE, "check the ACLs of /bench and its children, and --value-size")
        }
        Error::NoProgress(..) => (
            NOT_EXECUTED,
            "check that --zookeeper names ZooKeeper's client ports, that the servers have a \
             leader, and that they accept packets with values of this size",
        ),
        Error::ConnTimeout(_) => (
            NOT_EXECUTED,
            "use fewer --connections, or raise the servers' limit for one address (ZooKeeper: \
             maxClientCnxns, 60 by default)",
        ),
    };
    Failure::new(exit_code, format_args!("{error}; {remedy}"))
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Poll(_) | Error::Stopped | Error::SetupRejected(_) => {
                Self::new(OTHER_FAILURE, error)
            }
            Error::ProtocolViolation(_) => Self::new(INCOMPATIBLE, error),
            Error::NoProgress(..) | Error::ConnTimeout(_) => {
                Self::new(NOT_EXECUTED, format_args!("{error}; see `zabkeeper status`"))
            }
        }
    }
}
