//! The commands that send requests to an ensemble.

use crate::etcd::EtcdDriver;
use crate::http::HttpDriver;
use crate::load_args::{AnyResult, LoadArgs};
use crate::recipes::{Lock, RecipeDriver, Registry};
use clap::{Args, ValueEnum};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};
use zabkeeper_load::{
    ConnSetup, Driver, DriverConfig, Engine, KEYS_PER_GROUP, KeySpace, LoadPlan, NativeDriver, Op,
    OpMix, ReadMode, ValueContent, ValuePool, ZooKeeperDriver,
};

/// Time limit for an answer. ZooKeeper may pause for seconds while it collects garbage.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit for an answer during the failover measurement. If an etcd node has forwarded a
/// request to the lost leader, it does not answer for several seconds. After this short limit, the
/// client tries another node.
const FAILOVER_REQUEST_TIMEOUT: Duration = Duration::from_millis(100);
/// As in ZooKeeper's clients, an idle session sends three pings per timeout.
const PING_INTERVAL_SECONDS: u32 = DriverConfig::SESSION_TIMEOUT_MILLIS as u32 / 3_000;
const FIXED_REQUESTS_PER_SECOND: u32 = 7_000;
/// The names of further keys could be those of groups.
const MAX_LARGE_KEYS: u32 = 10_000;
const CLEANUP_CONNECTIONS: u32 = 12;
const CLEANUP_PIPELINE_DEPTH: u32 = 64;

/// Options for the ensemble and its keys.
#[derive(Args, Debug)]
pub(crate) struct TargetArgs {
    /// Protocol of the nodes
    #[arg(long, value_enum)]
    protocol: Protocol,
    /// Client addresses of the nodes; connections are distributed evenly among them
    #[arg(long, value_name = "ADDRESS:PORT,...", value_delimiter = ',', required = true)]
    nodes: Vec<SocketAddr>,
    /// Number of connections
    #[arg(long, value_name = "N", default_value_t = 16,
          value_parser = clap::value_parser!(u32).range(1..))]
    connections: u32,
    /// Maximum number of unanswered requests on each connection
    #[arg(long, value_name = "N", default_value_t = 1,
          value_parser = clap::value_parser!(u32).range(1..=10_000))]
    outstanding: u32,
    /// Number of keys, a multiple of 100
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = parse_key_count)]
    keys: u32,
    /// Size of each value
    #[arg(long, value_name = "BYTES", default_value_t = 256,
          value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    value_size: u32,
    /// Write pieces of JSON instead of random bytes
    #[arg(long)]
    json_values: bool,
    /// Size of all values together, for large-write and large-read
    #[arg(long, value_name = "BYTES", default_value_t = 50_000_000,
          value_parser = clap::value_parser!(u32).range(1_000_000..))]
    large_data: u32,
}

/// A client protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Protocol {
    /// Zabkeeper's native protocol
    Native,
    /// ZooKeeper's protocol
    Zookeeper,
    /// Zabkeeper's key API on the admin port
    Http,
    /// etcd's KV service
    Etcd,
}

/// The requests of a load. Reads are local unless the description says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LoadKind {
    /// Set keys
    Write,
    /// Get keys, linearizably
    Read,
    /// Get keys
    LocalRead,
    /// 90 % get, 10 % set
    Mixed,
    /// 5,000 gets and 2,000 sets per second, with latencies from their scheduled start
    FixedRate,
    /// Create further keys, which are deleted after the measurement
    Create,
    /// List 100 children
    Children,
    /// Set 10 keys in one transaction
    Multi,
    /// 50 % set, 50 % list 100 children
    WriteList,
    /// 50 % set, 50 % get 10 keys with a multiRead
    WriteMultiRead,
    /// Set further keys with --large-data in all, which are emptied after the measurement
    LargeWrite,
    /// Get such keys
    LargeRead,
    /// 10 % create, 40 % set, 40 % get, 10 % delete
    Crud,
    /// Set a key that all connections watch, and wait for all events
    Watch,
    /// Add or remove one of 200 children, and wait until all connections have listed them again
    Registry,
    /// Acquire and release a lock that all connections contend for
    Lock,
    /// Connect, open a session, and close it
    Sessions,
    /// Keep sessions alive. After the measurement, print a first result, and keep the sessions
    /// until stdin ends
    Idle,
}

/// Options for the failure of the leader.
#[derive(Args, Clone, Debug)]
pub(crate) struct FailoverArgs {
    /// Process of the leader, which is killed with SIGKILL
    #[arg(long, value_name = "PID", value_parser = clap::value_parser!(i32).range(1..))]
    leader: i32,
    /// Duration of the writes before the leader is killed
    #[arg(long, value_name = "SECONDS", default_value_t = 1.0)]
    calm: f64,
    /// Maximum time to wait for an acknowledged write after the leader is killed
    #[arg(long, value_name = "SECONDS", default_value_t = 60.0)]
    timeout: f64,
}

/// A command that sends requests to an ensemble, with its options.
#[derive(Debug)]
pub(crate) enum Action {
    Fill,
    Load(LoadKind, LoadArgs),
    Failover(FailoverArgs),
}

impl LoadKind {
    fn mix(self) -> OpMix {
        match self {
            Self::Write | Self::LargeWrite | Self::Lock => OpMix::only(Op::Write),
            Self::Read | Self::LocalRead | Self::LargeRead => OpMix::only(Op::Read),
            Self::Mixed => OpMix::only(Op::Read).with(Op::Write, 0.1),
            Self::FixedRate => OpMix::only(Op::Read).with(Op::Write, 2.0 / 7.0),
            Self::Create => OpMix::only(Op::Insert),
            Self::Children => OpMix::only(Op::List),
            Self::Multi => OpMix::only(Op::Multi),
            Self::WriteList => OpMix::only(Op::List).with(Op::Write, 0.5),
            Self::WriteMultiRead => OpMix::only(Op::Multi).with(Op::Write, 0.5),
            Self::Crud => OpMix::only(Op::Read)
                .with(Op::Write, 0.4)
                .with(Op::Insert, 0.1)
                .with(Op::Delete, 0.1),
            Self::Watch | Self::Registry => OpMix::only(Op::WatchedWrite),
            Self::Sessions => OpMix::only(Op::CloseSession),
            Self::Idle => OpMix::only(Op::Ping),
        }
    }

    fn needs_zookeeper(self) -> bool {
        matches!(
            self,
            Self::Registry | Self::Lock | Self::WriteMultiRead | Self::LargeWrite | Self::LargeRead
        )
    }

    fn setup(self) -> ConnSetup {
        match self {
            Self::Watch => ConnSetup::Watch,
            Self::Sessions | Self::Idle | Self::Registry | Self::Lock => ConnSetup::Session,
            _ => ConnSetup::Plain,
        }
    }
}

impl TargetArgs {
    pub(crate) fn run(&self, action: &Action) -> AnyResult<Value> {
        let (kind, setup, request_timeout) = match action {
            Action::Fill => (LoadKind::Write, ConnSetup::CreateRoot, REQUEST_TIMEOUT),
            Action::Load(kind, _) => (*kind, kind.setup(), REQUEST_TIMEOUT),
            Action::Failover(_) => (LoadKind::Write, ConnSetup::Plain, FAILOVER_REQUEST_TIMEOUT),
        };
        self.check_support(action, kind)?;
        let is_linearizable = matches!(kind, LoadKind::Read | LoadKind::Write);
        let is_large = matches!(kind, LoadKind::LargeWrite | LoadKind::LargeRead);
        let keys = if is_large {
            KeySpace::Flat { key_count: (self.large_data / self.value_size).min(MAX_LARGE_KEYS) }
        } else {
            KeySpace::Grouped { group_count: self.keys / KEYS_PER_GROUP }
        };
        let value_content =
            if self.json_values { ValueContent::Json } else { ValueContent::Random };
        let config = DriverConfig {
            keys,
            value_bytes: self.value_size,
            value_content,
            read_mode: if is_linearizable { ReadMode::Linearizable } else { ReadMode::Local },
            setup,
            request_timeout,
        };
        let plan = LoadPlan {
            endpoints: self.nodes.clone(),
            connections: self.connections,
            max_in_flight: self.outstanding,
            key_count: keys.key_count(),
            mix: kind.mix(),
            request_timeout,
            stop_flag: Arc::default(),
        };
        match self.protocol {
            Protocol::Native => self.execute(action, plan, NativeDriver::new(config)),
            Protocol::Zookeeper => match kind {
                LoadKind::Registry => {
                    self.execute(action, plan, RecipeDriver::new(Registry::new()))
                }
                LoadKind::Lock => self.execute(action, plan, RecipeDriver::new(Lock::default())),
                LoadKind::WriteMultiRead => {
                    self.execute(action, plan, ZooKeeperDriver::new(config).with_multi_read())
                }
                _ if is_large => {
                    write_all_keys(&plan, config)?;
                    let result = self.execute(action, plan.clone(), ZooKeeperDriver::new(config));
                    // The snapshots during later loads must not contain these values.
                    write_all_keys(&plan, DriverConfig { value_bytes: 0, ..config })?;
                    result
                }
                _ => self.execute(action, plan, ZooKeeperDriver::new(config)),
            },
            Protocol::Http => self.execute(
                action,
                plan,
                HttpDriver::new(ValuePool::new(self.value_size, value_content)),
            ),
            Protocol::Etcd => {
                let driver = EtcdDriver::new(
                    ValuePool::new(self.value_size, value_content),
                    !is_linearizable,
                );
                self.execute(action, plan, driver)
            }
        }
    }

    fn check_support(&self, action: &Action, kind: LoadKind) -> Result<(), &'static str> {
        use LoadKind::{LocalRead, Mixed, Read, Write};
        let can_pipeline = kind.setup() != ConnSetup::Session && self.protocol != Protocol::Http;
        if self.outstanding > 1 && !can_pipeline {
            return Err("this load sends one request at a time; omit --outstanding");
        }
        match self.protocol {
            Protocol::Native if kind.needs_zookeeper() => {
                Err("this load needs --protocol zookeeper")
            }
            Protocol::Http if !matches!(action, Action::Load(Write | Read, _)) => {
                Err("HTTP has only the loads write and read; use another --protocol")
            }
            Protocol::Etcd if !matches!(kind, Write | Read | LocalRead | Mixed) => {
                Err("etcd has only the loads write, read, local-read and mixed")
            }
            _ => Ok(()),
        }
    }

    fn execute(&self, action: &Action, plan: LoadPlan, driver: impl Driver) -> AnyResult<Value> {
        match action {
            Action::Fill => {
                let mut engine = Engine::new(plan, driver)?;
                match self.protocol {
                    Protocol::Etcd => engine.create_keys()?,
                    _ => engine.create_groups()?,
                }
                engine.close_sessions()?;
                Ok(json!({ "keys": self.keys }))
            }
            Action::Load(LoadKind::Idle, load) => measure_idle_sessions(plan, driver, load),
            Action::Load(kind, load) => measure_load(*kind, plan, driver, load),
            Action::Failover(failover) => failover.measure(&mut Engine::new(plan, driver)?),
        }
    }
}

fn write_all_keys(plan: &LoadPlan, config: DriverConfig) -> AnyResult<()> {
    // Each connection has up to a megabyte in flight.
    let max_in_flight = (1_000_000 / config.value_bytes.max(1)).min(CLEANUP_PIPELINE_DEPTH);
    let plan = LoadPlan { max_in_flight, ..plan.clone() };
    let mut engine = Engine::new(plan, ZooKeeperDriver::new(config))?;
    engine.create_keys()?;
    Ok(engine.close_sessions()?)
}

fn measure_load(
    kind: LoadKind,
    plan: LoadPlan,
    driver: impl Driver,
    load: &LoadArgs,
) -> AnyResult<Value> {
    let mut engine = Engine::new(LoadPlan { connections: 0, ..plan.clone() }, driver.clone())?;
    // The first client of a registry creates the names that the others list.
    engine.open_connections(1)?;
    engine.open_connections(plan.connections)?;
    let rate = (kind == LoadKind::FixedRate).then_some(FIXED_REQUESTS_PER_SECOND);
    let result = load.measure(&mut engine, rate)?;
    engine.close_sessions()?;
    if matches!(kind, LoadKind::Create | LoadKind::Crud) {
        // The next load must find the same number of keys.
        let plan = LoadPlan {
            connections: CLEANUP_CONNECTIONS,
            max_in_flight: CLEANUP_PIPELINE_DEPTH,
            ..plan
        };
        let mut cleanup = Engine::new(plan, driver)?;
        cleanup.delete_keys_inserted_by(&mut engine)?;
        cleanup.close_sessions()?;
    }
    Ok(result)
}

fn measure_idle_sessions(plan: LoadPlan, driver: impl Driver, load: &LoadArgs) -> AnyResult<Value> {
    let session_count = plan.connections;
    let pings_per_second = Some(session_count.div_ceil(PING_INTERVAL_SECONDS));
    let mut engine = Engine::new(LoadPlan { connections: 0, ..plan }, driver)?;
    // The first sessions must not expire while the others are opened.
    engine.start(pings_per_second);
    engine.open_connections(session_count)?;
    let result = load.measure(&mut engine, pings_per_second)?;
    println!("{result}");
    let stdin_reader = thread::spawn(|| io::copy(&mut io::stdin(), &mut io::sink()));
    engine.start(pings_per_second);
    while !stdin_reader.is_finished() {
        engine.run_for(Duration::from_millis(50))?;
    }
    engine.close_sessions()?;
    Ok(json!({ "broken_connections": engine.broken_conn_count() }))
}

impl FailoverArgs {
    fn measure<D: Driver>(&self, engine: &mut Engine<D>) -> AnyResult<Value> {
        let leader = Pid::from_raw(self.leader).ok_or("0 is no process")?;
        let timeout = Duration::try_from_secs_f64(self.timeout)?;
        engine.start(None);
        engine.run_for(Duration::try_from_secs_f64(self.calm)?)?;
        // Otherwise, the result could include the start-up of a node that was killed earlier.
        engine
            .measure_write_outage(timeout, || -> AnyResult<()> { Ok(()) })?
            .ok_or("no write was acknowledged before the leader was killed")?;
        let outage = engine.measure_write_outage(timeout, || -> AnyResult<()> {
            Ok(kill_process(leader, Signal::KILL)?)
        })?;
        let outage = outage.ok_or_else(|| format!("no write was acknowledged for {timeout:?}"))?;
        Ok(json!({ "next_write": u64::try_from(outage.as_micros())? }))
    }
}

fn parse_key_count(text: &str) -> Result<u32, String> {
    match text.parse::<u32>() {
        Ok(count) if count > 0 && count.is_multiple_of(KEYS_PER_GROUP) => Ok(count),
        _ => Err(format!("write a multiple of {KEYS_PER_GROUP}, such as 10000")),
    }
}
