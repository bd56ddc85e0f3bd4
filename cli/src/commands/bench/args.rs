//! Command line of `zabkeeper bench`.

use super::zookeeper::{ZooKeeperHosts, parse_hosts};
use crate::duration;
use crate::local_ensemble::setting::{Setting, parse_setting};
use crate::options::ConnectOptions;
use crate::output::OutputFormat;
use clap::{Args, Subcommand, ValueEnum};
use std::path::PathBuf;
use std::time::Duration;

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "\
Examples:
  zabkeeper bench --local 3                          # writes to three temporary nodes
  zabkeeper bench --local 3 --load read --connections 64
  zabkeeper bench --local 3 --local-tls --access     # the cost of TLS and access control
  zabkeeper bench --connections 16 --outstanding 64  # against the nodes at --endpoints
  zabkeeper bench --zookeeper zk1,zk2,zk3            # any servers of ZooKeeper's protocol
  zabkeeper bench --zookeeper --local 3              # the ZooKeeper ports of temporary nodes
  zabkeeper bench --rate 5000                        # open loop: 5,000 requests per second
  zabkeeper bench --local 3 --connections 1,4,16,64,256 --plot curve.svg
  zabkeeper bench --local 3 --rate 1000,5000,10000,20000 --plot curve.svg

A closed loop (the default) has --outstanding unanswered requests on each connection, and sends the
next one after each answer. It measures the maximum throughput.
An open loop (--rate) starts requests at fixed times. If the ensemble is too slow, requests wait,
and their latency includes this wait.

zabkeeper bench failover measures how long writes wait when the leader is killed.

It writes the keys bench/0 ... bench/N-1 and leaves them there: zabkeeper delete bench --recursive

Exit codes: 0 if all requests succeeded; 3 if some were certainly not executed, 4 if the result of
some is unknown, 1 if some had a wrong answer. The results include their numbers."
)]
pub(crate) struct BenchArgs {
    #[command(subcommand)]
    pub(crate) command: Option<BenchCommand>,
    #[command(flatten)]
    pub(crate) load: LoadArgs,
    #[command(flatten)]
    pub(crate) ensemble: EnsembleArgs,
    #[command(flatten)]
    pub(crate) connect: ConnectOptions,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BenchCommand {
    /// Measure how long writes wait when the leader is killed or stops
    Failover(FailoverArgs),
}

/// The load to generate.
#[derive(Args, Debug, Clone)]
#[command(next_help_heading = "Load")]
pub(crate) struct LoadArgs {
    /// The kind of requests
    #[arg(long, value_enum, default_value_t = LoadKind::Write)]
    pub(crate) load: LoadKind,
    /// The share of writes in a mixed load, 0 to 1
    #[arg(long, value_name = "SHARE", default_value_t = 0.1, value_parser = parse_share)]
    pub(crate) write_share: f64,
    /// Number of connections. Several numbers are measured one after the other
    #[arg(long, short, value_name = "N,...", value_delimiter = ',', default_value = "16",
          value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) connections: Vec<u32>,
    /// Maximum number of unanswered requests on each connection
    #[arg(long, short = 'p', value_name = "P", default_value_t = 1,
          value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) outstanding: u32,
    /// Open loop: requests per second on all connections together. Several numbers are measured one
    /// after the other
    #[arg(long, value_name = "R,...", value_delimiter = ',',
          value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub(crate) rate: Vec<u32>,
    /// The nodes to which the connections go
    #[arg(long, value_enum, default_value_t = TargetNodes::Spread)]
    pub(crate) target: TargetNodes,
    /// Number of keys
    #[arg(long, value_name = "N", default_value_t = 10_000,
          value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub(crate) keys: u32,
    /// Bytes of each value
    #[arg(long, value_name = "BYTES", default_value_t = 256,
          value_parser = clap::value_parser!(u32).range(0..=1_048_576))]
    pub(crate) value_size: u32,
    /// What the values consist of. Nodes store large text in compressed form
    #[arg(long, value_enum, default_value_t = ValueKind::Random)]
    pub(crate) values: ValueKind,
    /// Duration of the measurement
    #[arg(long, short, value_name = "TIME", default_value = "10s",
          value_parser = duration::parse_timeout)]
    pub(crate) duration: Duration,
    /// Duration of the warm-up before the measurement
    #[arg(long, value_name = "TIME", default_value = "2s",
          value_parser = duration::parse_timeout_or_zero)]
    pub(crate) warmup: Duration,
    /// Plot latency against throughput in this file. If only one rate, or one number of
    /// connections, is given, lower values are measured, too
    #[arg(long, value_name = "FILE.svg")]
    pub(crate) plot: Option<PathBuf>,
    /// Use ZooKeeper's protocol, with these servers or with those of --local. The default port is
    /// 2181. A linearizable read is then a sync followed by a getData
    #[arg(long, value_name = "HOST:PORT,...", value_parser = parse_hosts,
          conflicts_with_all = ["endpoints", "config", "tls", "local_tls"])]
    pub(crate) zookeeper: Option<Option<ZooKeeperHosts>>,
}

impl LoadArgs {
    pub(super) fn uses_zookeeper(&self) -> bool {
        self.zookeeper.is_some()
    }
}

/// An ensemble that the command starts for itself.
#[derive(Args, Debug, Clone)]
#[command(next_help_heading = "Ensemble")]
pub(crate) struct EnsembleArgs {
    /// Start this number of nodes on this machine, and use them instead of --endpoints
    #[arg(long, value_name = "NODES", value_parser = clap::value_parser!(u8).range(1..=7))]
    #[arg(conflicts_with = "tls")]
    pub(crate) local: Option<u8>,
    /// The data directory for --local [default: a temporary one]
    #[arg(long, value_name = "DIR", requires = "local")]
    pub(crate) data_dir: Option<PathBuf>,
    /// The base port for --local, as for `zabkeeper dev` [default: the first free one]
    #[arg(long, value_name = "PORT", requires = "local")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=65_400))]
    pub(crate) base_port: Option<u16>,
    /// A setting for all nodes, named as in the configuration file, such as Timeouts.PingMs=50. May
    /// be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_setting, requires = "local")]
    pub(crate) set: Vec<Setting>,
    #[command(flatten)]
    pub(crate) security: LocalSecurityArgs,
}

/// The security settings of the nodes that the command starts.
#[derive(Args, Debug, Clone, Copy)]
pub(crate) struct LocalSecurityArgs {
    /// Make the nodes of --local require TLS. The load runs as admin, with a certificate
    #[arg(long)]
    pub(crate) local_tls: bool,
    /// With --local-tls: turn access on, and run the load as a user with a token and a role
    #[arg(long, requires = "local_tls")]
    pub(crate) access: bool,
}

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper bench failover                           # kill -9, 20 times
  zabkeeper bench failover --how pause --times 5     # SIGSTOP: the node hangs
  zabkeeper bench failover --how pause --set Timeouts.PingMs=10 --set Timeouts.SyncMs=50

Starts a temporary ensemble with a constant load of writes, and makes the leader fail. Measures the
time until a later write is acknowledged. The next round begins when all nodes serve again.

Exit codes: 0 if all rounds ended in time, 3 otherwise.")]
pub(crate) struct FailoverArgs {
    /// Number of nodes
    #[arg(long, value_name = "NODES", default_value_t = 3,
          value_parser = clap::value_parser!(u8).range(3..=7))]
    pub(crate) local: u8,
    /// The directory for the nodes' data [default: a temporary one]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// A setting for all nodes, named as in the configuration file, such as Timeouts.PingMs=50. May
    /// be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_setting)]
    pub(crate) set: Vec<Setting>,
    #[command(flatten)]
    pub(crate) security: LocalSecurityArgs,
    /// Number of nodes that are down all the time, in addition to the failing leader
    #[arg(long, value_name = "NODES", default_value_t = 0)]
    pub(crate) down: u8,
    /// Number of rounds. The leader fails once in each round
    #[arg(long, value_name = "N", default_value_t = 20,
          value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) times: u32,
    /// How the leader fails
    #[arg(long, value_enum, default_value_t = FailureMode::Kill)]
    pub(crate) how: FailureMode,
    /// Number of writing connections, distributed over all nodes
    #[arg(long, short, value_name = "N", default_value_t = 16,
          value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) connections: u32,
    /// Maximum duration of a round
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration::parse_timeout)]
    pub(crate) timeout: Duration,
    /// How to print results
    #[arg(long, short, value_enum, default_value_t = OutputFormat::Text)]
    pub(crate) output: OutputFormat,
}

/// The kinds of requests in a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LoadKind {
    /// Set keys
    Write,
    /// Get keys (linearizable)
    Read,
    /// Get keys from one node; results may be old
    LocalRead,
    /// Linearizable reads and writes, see --write-share
    Mixed,
}

/// The nodes to which the connections go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum TargetNodes {
    /// All endpoints in turn. Writes cost more, because followers forward them to the leader
    Spread,
    /// Only the leader
    Leader,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ValueKind {
    /// Bytes that cannot be compressed
    Random,
    /// Pieces of JSON like Solr's state.json
    Json,
}

/// How the leader is made to fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum FailureMode {
    /// kill -9: its connections break at once
    Kill,
    /// SIGSTOP: it does not respond, but its connections stay open; SIGCONT after the round
    Pause,
    /// SIGTERM, as in an update: it first transfers its leadership
    Stop,
}

/// The name of a value on the command line.
pub(super) fn value_name(value: impl ValueEnum) -> String {
    value.to_possible_value().map(|it| it.get_name().to_owned()).unwrap_or_default()
}

fn parse_share(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(share) if (0.0..=1.0).contains(&share) => Ok(share),
        _ => Err(format!("'{text}' is no share; write a number from 0 to 1, like 0.1")),
    }
}
