//! Load generator for ZooKeeper and etcd. Also measures the limits of the machine. The script
//! `peers/compare` runs this program.

mod encoding;
mod etcd;
mod limits;
mod load_args;
mod zookeeper;

use clap::{Args, Parser, Subcommand, ValueEnum};
use etcd::EtcdDriver;
use load_args::{AnyResult, LoadArgs};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use zabkeeper_load::{Driver, Engine, LoadPlan, generate_value};
use zookeeper::ZooKeeperDriver;

/// Generate load on ZooKeeper or etcd in a closed loop, as `zabkeeper bench` does for Zabkeeper
///
/// Each command prints one JSON object. Its fields have the same names as in the output of
/// `zabkeeper bench --output json`. The script peers/compare starts ensembles, runs this program,
/// and creates tables from the output.
#[derive(Debug, Parser)]
#[command(version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create the keys that the other commands use
    Fill {
        #[command(flatten)]
        target: TargetArgs,
    },
    /// Read and write keys, and measure throughput and latency
    Load {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        load: LoadArgs,
    },
    /// Kill the leader during writes, and measure the time until the next write is acknowledged
    Failover {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        failover: FailoverArgs,
    },
    /// Repeatedly write 256 bytes to a file and sync them
    Disk {
        /// Directory for the temporary files
        #[arg(long, value_name = "DIR")]
        dir: PathBuf,
        /// Number of files to write in parallel; a write is complete when a majority of them,
        /// including the last file, is synced
        #[arg(long, value_name = "N", default_value_t = 1)]
        files: usize,
        /// Duration of the measurement
        #[arg(long, value_name = "SECONDS", default_value_t = 10.0)]
        seconds: f64,
    },
    /// Send messages of 300 bytes over loopback to threads that return them
    Echo {
        /// Number of threads that return the messages; connections are distributed evenly among
        /// them
        #[arg(long, value_name = "N", default_value_t = 1)]
        servers: usize,
        /// Number of connections, with one unanswered message on each
        #[arg(long, value_name = "N", default_value_t = 64)]
        connections: u32,
        #[command(flatten)]
        load: LoadArgs,
    },
}

/// Options for the ensemble and its keys.
#[derive(Args, Debug)]
struct TargetArgs {
    /// Protocol of the nodes
    #[arg(long, value_enum)]
    protocol: Protocol,
    /// Client addresses of the nodes; connections are distributed evenly among them
    #[arg(long, value_name = "ADDRESS:PORT,...", value_delimiter = ',', required = true)]
    nodes: Vec<SocketAddr>,
    /// Number of connections
    #[arg(long, value_name = "N", default_value_t = 16)]
    connections: u32,
    /// Maximum number of unanswered requests on each connection
    #[arg(long, value_name = "N", default_value_t = 1,
          value_parser = clap::value_parser!(u32).range(1..=10_000))]
    outstanding: u32,
    /// Number of keys
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    keys: u32,
    /// Size of each value
    #[arg(long, value_name = "BYTES", default_value_t = 256,
          value_parser = clap::value_parser!(u32).range(1..=30_000))]
    value_size: u32,
}

/// Client protocol, and consistency of the reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Protocol {
    /// ZooKeeper's client protocol; reads are local
    Zookeeper,
    /// etcd's KV service, with linearizable reads
    Etcd,
    /// etcd's KV service, with serializable reads: the contacted node answers them without the
    /// leader, so the values may be outdated
    EtcdLocal,
}

/// Options for the failure of the leader.
#[derive(Args, Clone, Debug)]
struct FailoverArgs {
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
enum Action {
    Fill,
    Load(LoadArgs),
    Failover(FailoverArgs),
}

impl TargetArgs {
    fn run(&self, action: &Action) -> AnyResult<Value> {
        let value = generate_value(self.value_size);
        match self.protocol {
            Protocol::Zookeeper => self.run_with_driver(ZooKeeperDriver::new(value), action),
            Protocol::Etcd => self.run_with_driver(EtcdDriver::new(value, false), action),
            Protocol::EtcdLocal => self.run_with_driver(EtcdDriver::new(value, true), action),
        }
    }

    fn run_with_driver<D: Driver>(&self, driver: D, action: &Action) -> AnyResult<Value> {
        let (write_share, request_timeout) = match action {
            Action::Fill => (1.0, REQUEST_TIMEOUT),
            Action::Load(load) => (load.write_share, REQUEST_TIMEOUT),
            Action::Failover(_) => (1.0, FAILOVER_REQUEST_TIMEOUT),
        };
        let plan = LoadPlan {
            endpoints: self.nodes.clone(),
            connections: self.connections,
            max_in_flight: self.outstanding,
            key_count: self.keys,
            write_share,
            request_timeout,
            stop_flag: Arc::default(),
        };
        let mut engine = Engine::new(plan, driver)?;
        match action {
            Action::Fill => {
                engine.create_keys()?;
                Ok(json!({ "keys": self.keys }))
            }
            Action::Load(load) => load.measure(&mut engine),
            Action::Failover(failover) => failover.measure(&mut engine),
        }
    }
}

impl FailoverArgs {
    fn measure<D: Driver>(&self, engine: &mut Engine<D>) -> AnyResult<Value> {
        let leader = Pid::from_raw(self.leader).ok_or("0 is no process")?;
        let timeout = Duration::try_from_secs_f64(self.timeout)?;
        engine.start(None);
        engine.run_for(Duration::try_from_secs_f64(self.calm)?)?;
        let outage = engine.measure_write_outage(timeout, || -> AnyResult<()> {
            Ok(kill_process(leader, Signal::KILL)?)
        })?;
        let outage = outage.ok_or_else(|| format!("no write was acknowledged for {timeout:?}"))?;
        Ok(json!({ "next_write": u64::try_from(outage.as_micros())? }))
    }
}

/// Time limit for an answer, as in `zabkeeper bench`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for an answer during the failover measurement. If an etcd node has forwarded a
/// request to the lost leader, it does not answer for several seconds. After this short limit, the
/// client tries another node.
const FAILOVER_REQUEST_TIMEOUT: Duration = Duration::from_millis(100);

fn run(command: Command) -> AnyResult<Value> {
    match command {
        Command::Fill { target } => target.run(&Action::Fill),
        Command::Load { target, load } => target.run(&Action::Load(load)),
        Command::Failover { target, failover } => target.run(&Action::Failover(failover)),
        Command::Disk { dir, files, seconds } => limits::measure_disk(&dir, files, seconds),
        Command::Echo { servers, connections, load } => {
            limits::measure_echo(servers, connections, &load)
        }
    }
}

fn main() -> ExitCode {
    match run(Cli::parse().command) {
        Ok(value) => {
            println!("{value}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
