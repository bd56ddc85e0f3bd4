//! `zookeeper`: helps to move from ZooKeeper to Zabkeeper.

mod compare;
mod config;
mod credentials;
mod members;
mod node_config;
mod remote;

use crate::exit::Failure;
use clap::{Args, Subcommand};
use compare::CompareArgs;
use config::ConfigArgs;

/// The arguments of `zookeeper`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper zookeeper config /etc/zookeeper/conf/zoo.cfg > zabkeeper.json")]
pub(crate) struct ZooKeeperArgs {
    #[command(subcommand)]
    command: ZooKeeperSubcommand,
}

#[derive(Debug, Subcommand)]
enum ZooKeeperSubcommand {
    /// Print the configuration of a node that replaces a ZooKeeper server
    Config(ConfigArgs),
    /// Report every difference between the trees of two servers
    Compare(Box<CompareArgs>),
}

pub(crate) fn run(args: &ZooKeeperArgs) -> Result<(), Failure> {
    match &args.command {
        ZooKeeperSubcommand::Config(args) => config::run(args),
        ZooKeeperSubcommand::Compare(args) => compare::run(args),
    }
}
