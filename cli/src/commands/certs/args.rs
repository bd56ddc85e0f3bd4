//! The command line of `certs`.

use crate::duration;
use crate::options::ConnectOptions;
use crate::output::OutputFormat;
use clap::{Args, Subcommand};
use std::path::PathBuf;
use std::time::Duration;
use zabkeeper_tree::api::AccessName;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper certs init                     # authority/ca.key and certs/ca.crt
  zabkeeper certs node                     # certs/node, for all nodes
  zabkeeper certs client admin             # certs/admin, for --tls
  zabkeeper certs show certs/node

Anybody with authority/ca.key can become admin. Keep it off the nodes, and keep a copy.")]
pub(crate) struct CertsArgs {
    /// The directory that contains authority/ and certs/
    #[arg(long, value_name = "DIR", default_value = ".", global = true)]
    pub(crate) dir: PathBuf,
    #[command(subcommand)]
    pub(crate) command: CertsCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CertsCommand {
    /// Create the certificate authority (CA) of an ensemble; valid for ten years
    #[command(after_help = "Example:\n  zabkeeper certs init --ensemble staging")]
    Init {
        /// The name of the ensemble, which its certificates contain
        #[arg(long, value_name = "NAME", default_value = "main")]
        ensemble: AccessName,
        #[command(flatten)]
        issue: IssueArgs,
    },
    /// Issue a certificate for any number of nodes; valid for five years
    #[command(after_help = "\
Examples:
  zabkeeper certs node                             # certs/node
  zabkeeper certs node zk1.example.com 10.0.0.1    # certs/node-zk1.example.com")]
    Node {
        /// Host names and IP addresses, for curl, browsers, Prometheus and ZooKeeper's Java
        /// clients. Nodes and Zabkeeper's clients need none
        #[arg(value_name = "HOST")]
        hosts: Vec<String>,
        /// The directory to write [default: certs/node, or certs/node-HOST]
        #[arg(long, value_name = "DIR")]
        out: Option<PathBuf>,
        #[command(flatten)]
        issue: IssueArgs,
    },
    /// Issue a certificate for a user; valid for one year
    #[command(after_help = "\
Examples:
  zabkeeper certs client admin             # has all permissions
  zabkeeper certs client billing --valid-for 30d")]
    Client {
        /// The name of the user
        name: AccessName,
        /// The directory to write [default: certs/NAME]
        #[arg(long, value_name = "DIR")]
        out: Option<PathBuf>,
        #[command(flatten)]
        issue: IssueArgs,
    },
    /// Show the names and the validity of certificates
    #[command(after_help = "Example:\n  zabkeeper certs show certs/node/node.crt")]
    Show {
        /// A PEM file, or a directory with files named *.crt
        file: PathBuf,
        /// The format of results
        #[arg(long, short, value_enum, default_value_t = OutputFormat::Text)]
        output: OutputFormat,
    },
    /// Give directories a new key and certificate with the same names, and the current ca.crt
    #[command(after_help = "\
Examples:
  zabkeeper certs renew                    # all directories in certs/
  zabkeeper certs renew certs/billing

The old certificates stay valid until they expire.")]
    Renew {
        /// Directories of nodes or clients [default: all in certs/]
        #[arg(value_name = "DIR")]
        dirs: Vec<PathBuf>,
        /// The lifetime of the new certificates, such as 90d [default: that of the old ones]
        #[arg(long, value_name = "TIME", value_parser = duration::parse_lifetime)]
        valid_for: Option<Duration>,
        /// The format of results
        #[arg(long, short, value_enum, default_value_t = OutputFormat::Text)]
        output: OutputFormat,
    },
    /// Replace the CA and all certificates, while the ensemble runs
    ReplaceCa(ReplaceArgs),
}

#[derive(Args, Debug)]
pub(crate) struct IssueArgs {
    /// Another lifetime, such as 90d
    #[arg(long, value_name = "TIME", value_parser = duration::parse_lifetime)]
    pub(crate) valid_for: Option<Duration>,
    /// Overwrite existing files
    #[arg(long)]
    pub(crate) force: bool,
    /// The format of results
    #[arg(long, short, value_enum, default_value_t = OutputFormat::Text)]
    pub(crate) output: OutputFormat,
}

#[derive(Args, Debug)]
#[command(after_help = "\
Steps:
  zabkeeper certs replace-ca               # a new CA, and new files in each directory
  (copy each directory to its node or client, in any order)
  zabkeeper certs replace-ca --finish      # removes the old CA from each directory
  (copy ca.crt and node.crt to nodes, and ca.crt to clients, in any order)

Old and new files accept each other, so no connection fails meanwhile. --finish first checks that
every member uses a new certificate. It connects with a temporary certificate, and ignores --tls.")]
pub(crate) struct ReplaceArgs {
    /// Directories of nodes or clients, in addition to those in certs/
    #[arg(value_name = "DIR")]
    pub(crate) dirs: Vec<PathBuf>,
    /// The lifetime of the new CA [default: ten years]
    #[arg(long, value_name = "TIME", value_parser = duration::parse_lifetime, conflicts_with = "finish")]
    pub(crate) valid_for: Option<Duration>,
    /// Stop trusting the old CA
    #[arg(long)]
    pub(crate) finish: bool,
    /// Finish without checking the running nodes
    #[arg(long, requires = "finish")]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) connect: ConnectOptions,
}
