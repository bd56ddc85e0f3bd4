//! Command line of `zabkeeper member`.

use crate::commands::admin::NodeName;
use crate::options::ConnectOptions;
use crate::output::OutputFormat;
use clap::{Args, Subcommand};
use zabkeeper_runtime_mio::config::ServerConfig;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper member list
  zabkeeper member add 10.0.0.4:5003       # a node that was started with --join
  zabkeeper member replace n3 10.0.0.4:5003
  zabkeeper member remove n2 --dry-run     # what would change, and what could still fail

A change takes effect once all new voters have the data, and can be reached. Do not switch off
removed nodes before the command is done: they exit by themselves, with code 8.

Nodes that run from zoo.cfg need none of these changes: they follow the lines server.N.")]
pub(crate) struct MemberArgs {
    #[command(subcommand)]
    pub(crate) command: MemberCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// Show the members, their roles and addresses
    List {
        #[command(flatten)]
        connect: ConnectOptions,
    },
    /// Add nodes that were started with --join, or with Join in their configuration file
    Add {
        /// The native ports of the new nodes
        #[arg(required = true, value_name = "HOST:PORT", value_parser = parse_address)]
        nodes: Vec<String>,
        /// Add them as learners, which serve reads but do not vote
        #[arg(long)]
        learner: bool,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Remove nodes from the ensemble
    Remove {
        /// The nodes, such as n2 or server.2
        #[arg(required = true, value_name = "NODE", value_parser = NodeName::parse)]
        nodes: Vec<NodeName>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Replace a running or failed node with a new one
    Replace {
        /// The node to replace, such as n3 or server.3
        #[arg(value_name = "NODE", value_parser = NodeName::parse)]
        node: NodeName,
        /// The native port of the new node
        #[arg(value_name = "HOST:PORT", value_parser = parse_address)]
        by: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Make a learner a voter
    #[command(after_help = "Example:\n  zabkeeper member promote n4")]
    Promote {
        /// The node, such as n4 or server.4
        #[arg(value_name = "NODE", value_parser = NodeName::parse)]
        node: NodeName,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Make a voter a learner
    #[command(after_help = "Example:\n  zabkeeper member demote n4")]
    Demote {
        /// The node, such as n4 or server.4
        #[arg(value_name = "NODE", value_parser = NodeName::parse)]
        node: NodeName,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Tell the ensemble that a node has moved to other addresses
    #[command(after_help = "\
Example:
  zabkeeper member set-address n2 --election 10.0.0.9:5001 --message 10.0.0.9:5002")]
    SetAddress {
        /// The node, such as n2 or server.2
        #[arg(value_name = "NODE", value_parser = NodeName::parse)]
        node: NodeName,
        /// Its new address for votes (UDP)
        #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
        election: Option<String>,
        /// Its new address for connections from other nodes
        #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
        message: Option<String>,
        /// The new address of its native port
        #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
        request: Option<String>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Show whether a change is complete
    ///
    /// A new voter can wait for as long as the disks are saturated. Pause the clients that write
    /// in bulk to complete the change.
    #[command(after_help = "Example:\n  zabkeeper member change-status 8151623")]
    ChangeStatus {
        /// The number of the change, as printed when it began [default: the running change]
        id: Option<u64>,
        #[command(flatten)]
        connect: ConnectOptions,
    },
    /// Cancel a change that waits for a new node
    #[command(after_help = "Example:\n  zabkeeper member cancel-change 8151623")]
    CancelChange {
        /// The number of the change, as printed when it began [default: the running change]
        id: Option<u64>,
        #[command(flatten)]
        connect: ConnectOptions,
    },
}

/// The options of all commands that change the members. After the time of `--timeout`, the command
/// ends, but the change continues.
#[derive(Args, Debug)]
pub(crate) struct ChangeArgs {
    /// Only show the effect of the change
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// A number that identifies the change. If you repeat the command with the same number, the
    /// change is made only once [default: a random number]
    #[arg(long, value_name = "ID")]
    pub(crate) change_id: Option<u64>,
    #[command(flatten)]
    pub(crate) connect: ConnectOptions,
}

impl ChangeArgs {
    pub(super) fn output(&self) -> OutputFormat {
        self.connect.output
    }
}

/// Parses the address of a node, with the rules for configuration files.
fn parse_address(text: &str) -> Result<String, String> {
    ServerConfig::normalize_node_address(text)
        .map_err(|reason| format!("{reason}; write it like 10.0.0.9:5001"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_normalised_as_in_configuration_files() {
        assert_eq!(parse_address(" Host-B:05001").as_deref(), Ok("host-b:5001"));
    }
}
