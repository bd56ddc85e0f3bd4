//! The command line of `zookeeper revert`.

use clap::{Args, ValueEnum};
use std::path::PathBuf;

/// The arguments of `zookeeper revert`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper zookeeper revert zoo.cfg --dry-run     # lists all obstacles
  zabkeeper zookeeper revert zoo.cfg
  zabkeeper zookeeper revert zoo.cfg --data-dir /var/lib/zabkeeper
  zabkeeper zookeeper revert zoo.cfg --output new --data-dir n1 --data-dir n2

Stop all nodes, run this on each machine, and then start ZooKeeper. It has all writes, and its
clients keep their sessions and locks. Set SERVER_JVMFLAGS or JVMFLAGS as for ZooKeeper.

No data is deleted: the node's files and ZooKeeper's old ones are moved aside. If the command is
interrupted, run it again. After it has succeeded, another run changes nothing.")]
pub(crate) struct RevertArgs {
    /// The configuration with which ZooKeeper will run on this machine
    #[arg(value_name = "ZOO_CFG")]
    pub(super) zoo_cfg: PathBuf,
    /// Do all checks, but change nothing. The node must be stopped for this too
    #[arg(long)]
    pub(super) dry_run: bool,
    /// The node's directory, if it did not run from ZOO_CFG. With --output, give it once for each
    /// node: the newest is used
    #[arg(long = "data-dir", value_name = "DIR")]
    pub(super) data_dirs: Vec<PathBuf>,
    /// Only write DIR/version-2, for you to copy to all servers. Use this if the voters are not the
    /// servers of ZOO_CFG
    #[arg(long, value_name = "DIR")]
    pub(super) output: Option<PathBuf>,
    /// With --output, accept so few nodes that acknowledged writes may be missing
    #[arg(long, requires = "output")]
    pub(super) allow_minority: bool,
    /// Omit the keys whose names ZooKeeper does not allow, and the keys below them
    #[arg(long)]
    pub(super) skip_invalid: bool,
    /// Continue although access is on. ZooKeeper has no roles, so only ACLs then protect the keys
    #[arg(long)]
    pub(super) drop_roles: bool,
    /// How to write containers and znodes with a TTL, which ZooKeeper 3.4 would delete [default:
    /// keep, unless the old files are those of 3.4]
    #[arg(long, value_enum, value_name = "HOW")]
    pub(super) containers: Option<Containers>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(super) enum Containers {
    /// As they are, for ZooKeeper 3.5 and later
    Keep,
    /// As persistent znodes, for ZooKeeper 3.4
    Persistent,
}
