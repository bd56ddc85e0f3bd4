//! `zookeeper`: helps to move from ZooKeeper to Zabkeeper.

mod compare;
mod config;
mod convert;
mod credentials;
mod members;
mod node_config;
mod remote;

use crate::exit::Failure;
use clap::{Args, Subcommand};
use compare::CompareArgs;
use config::ConfigArgs;
use convert::ConvertArgs;

/// The arguments of `zookeeper`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper zookeeper config /etc/zookeeper/conf/zoo.cfg > zabkeeper.json
  zabkeeper zookeeper convert /etc/zookeeper/conf/zoo.cfg zookeeper.zkb
  zabkeeper zookeeper compare old1:2181 new1:2181")]
pub(crate) struct ZooKeeperArgs {
    #[command(subcommand)]
    command: ZooKeeperSubcommand,
}

#[derive(Debug, Subcommand)]
enum ZooKeeperSubcommand {
    /// Print the configuration of a node that replaces a ZooKeeper server
    Config(ConfigArgs),
    /// Turn the data of a ZooKeeper server into a backup, for `zabkeeper restore`
    Convert(Box<ConvertArgs>),
    /// Report every difference between the trees of two servers
    Compare(Box<CompareArgs>),
}

pub(crate) fn run(args: &ZooKeeperArgs) -> Result<(), Failure> {
    match &args.command {
        ZooKeeperSubcommand::Config(args) => config::run(args),
        ZooKeeperSubcommand::Convert(args) => convert::run(args),
        ZooKeeperSubcommand::Compare(args) => compare::run(args),
    }
}
