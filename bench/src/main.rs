//! Load generator for Zabkeeper, ZooKeeper and etcd. Also measures the limits of the machine. The
//! script `bench/compare` runs this program.
//! It depends on `zabkeeper-load`, and on no node. Begin with `loads.rs`.

mod etcd;
mod http;
mod limits;
mod load_args;
mod loads;
mod recipes;

use clap::{Parser, Subcommand};
use load_args::{AnyResult, LoadArgs};
use loads::{Action, FailoverArgs, LoadKind, TargetArgs};
use serde_json::Value;
use std::path::PathBuf;
use std::process::ExitCode;

/// Generate the same load on Zabkeeper, ZooKeeper or etcd
///
/// Each command prints one JSON object. Its fields have the same names as in the output of
/// `zabkeeper bench --output json`. The script bench/compare starts ensembles, runs this program,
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
    /// Run a load, and measure throughput and latency
    Load {
        /// The requests
        #[arg(long, value_enum, default_value_t = LoadKind::Write)]
        kind: LoadKind,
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

fn run(command: Command) -> AnyResult<Value> {
    match command {
        Command::Fill { target } => target.run(&Action::Fill),
        Command::Load { kind, target, load } => target.run(&Action::Load(kind, load)),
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
