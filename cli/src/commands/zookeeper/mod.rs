//! `zookeeper`: helps to move from ZooKeeper to Zabkeeper, and back.

mod check;
mod check_error;
mod compare;
mod comparison;
mod config;
pub(crate) mod convert;
mod probe;
mod remote;
mod revert;
mod running;

use crate::exit::Failure;
use check::CheckArgs;
use clap::{Args, Subcommand};
use compare::CompareArgs;
use config::ConfigArgs;
use convert::ConvertArgs;
use probe::ProbeArgs;
use revert::RevertArgs;

/// The arguments of `zookeeper`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples, to replace ZooKeeper on each of its machines:
  zabkeeper zookeeper check zoo.cfg      # while ZooKeeper runs
  zabkeeper server --config zoo.cfg      # in place of ZooKeeper
  zabkeeper zookeeper revert zoo.cfg     # the way back

To move to other machines:
  zabkeeper zookeeper config /etc/zookeeper/conf/zoo.cfg > zabkeeper.json
  zabkeeper zookeeper convert /etc/zookeeper/conf/zoo.cfg zookeeper.zkb
  zabkeeper zookeeper compare old1:2181 new1:2181")]
pub(crate) struct ZooKeeperArgs {
    #[command(subcommand)]
    command: ZooKeeperSubcommand,
}

#[derive(Debug, Subcommand)]
enum ZooKeeperSubcommand {
    /// List everything that would prevent a node from taking over, and change nothing
    Check(CheckArgs),
    /// Give the data of a stopped node back to ZooKeeper
    Revert(RevertArgs),
    /// Print the configuration of a node that replaces a ZooKeeper server
    Config(ConfigArgs),
    /// Turn the data of a ZooKeeper server into a backup, for `zabkeeper restore`
    Convert(Box<ConvertArgs>),
    /// Report every difference between the trees of two servers
    Compare(Box<CompareArgs>),
    /// Write and read a node through the port of ZooKeeper's clients
    Probe(Box<ProbeArgs>),
}

pub(crate) fn run(args: &ZooKeeperArgs) -> Result<(), Failure> {
    match &args.command {
        ZooKeeperSubcommand::Check(args) => check::run(args),
        ZooKeeperSubcommand::Revert(args) => revert::run(args),
        ZooKeeperSubcommand::Config(args) => config::run(args),
        ZooKeeperSubcommand::Convert(args) => convert::run(args),
        ZooKeeperSubcommand::Compare(args) => compare::run(args),
        ZooKeeperSubcommand::Probe(args) => probe::run(args),
    }
}
