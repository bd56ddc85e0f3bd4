//! Command line of `zabkeeper server`.

use clap::Args;
use std::path::PathBuf;
use zabkeeper_server::settings::parse_listen_address;

#[derive(Args, Debug)]
#[command(after_help = "\
Example, one of three machines:
  zabkeeper server --config node1.json
  zabkeeper server --config node1.json --check     # only checks the file

The file node1.json:
  {
    \"Host\": {\"ElectionAddr\": \"10.0.0.1:5001\", \"MessageAddr\": \"10.0.0.1:5002\",
             \"RequestAddr\": \"10.0.0.1:5003\"},
    \"Peer\": [{\"ElectionAddr\": \"10.0.0.2:5001\", \"MessageAddr\": \"10.0.0.2:5002\",
              \"RequestAddr\": \"10.0.0.2:5003\"},
             {\"ElectionAddr\": \"10.0.0.3:5001\", \"MessageAddr\": \"10.0.0.3:5002\",
              \"RequestAddr\": \"10.0.0.3:5003\"}],
    \"DataDir\": \"/var/lib/zabkeeper\"
  }

Example, in place of a ZooKeeper server, with its data and sessions:
  zabkeeper server --config /etc/zookeeper/conf/zoo.cfg

Example, a new machine for a running ensemble:
  zabkeeper server --join 10.0.0.1:5003 --data-dir /var/lib/zabkeeper
  zabkeeper member add 10.0.0.4:5003 --endpoints 10.0.0.1:5003    # on any machine

When the node is a member and listens, it prints one line on stdout:
  ready node=n1 election=10.0.0.1:5001 message=10.0.0.1:5002 request=10.0.0.1:5003
Everything else goes to stderr. SIGTERM and SIGINT stop it cleanly, and so does SIGHUP if it was
started from a terminal. Signals that were ignored when it started (nohup) stay ignored.

Exit codes:
  0 asked to stop   1 another failure, such as an address in use
  2 wrong command line or configuration   4 the disk failed
  3 damaged data, or another node's   5 stopped itself for safety   7 data of a newer program
  8 removed from the ensemble   9 the wrong disk, or an old copy of it
After 3, 5, 7, 8 and 9 it must not be restarted. With zoo.cfg, do restart it after 8: it then
waits until the lines server.N list it again.")]
pub(crate) struct ServerArgs {
    /// The node's configuration file in JSON, or the zoo.cfg of the ZooKeeper server that it replaces
    #[arg(long, value_name = "FILE", required_unless_present = "join")]
    pub(crate) config: Option<PathBuf>,
    /// Join a running ensemble without a configuration file, through the native port of any of
    /// its nodes. The new node waits until `member add` has added it
    #[arg(long, value_name = "HOST:PORT,...", conflicts_with = "config", requires = "data_dir")]
    pub(crate) join: Option<String>,
    /// With --join: the native port of this node. Votes and messages use the two ports below it
    /// [default: the address at the last start; at the first start, this machine's address in the
    /// network of the ensemble, with port 5003]
    #[arg(long, value_name = "HOST:PORT", requires = "join")]
    pub(crate) address: Option<String>,
    /// With --join: the directory with ca.crt, node.crt and node.key, from `certs node`. The node
    /// then requires TLS on all ports [env: ZABKEEPER_TLS]
    #[arg(long, value_name = "DIR", requires = "join", conflicts_with = "config")]
    pub(crate) tls: Option<PathBuf>,
    /// Take part as a learner, which serves reads but does not vote. The ensemble adds it
    /// automatically. With --config, the file must contain Join, or list the voters as Peer
    #[arg(long)]
    pub(crate) learner: bool,
    /// The directory for the node's data. Overrides DataDir in the file
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Where to serve metrics, health checks, the console and the API for cluster managers.
    /// Without a host, only this machine can connect. Overrides AdminAddr in the file
    #[arg(long, value_name = "[HOST:]PORT", value_parser = parse_listen_address)]
    pub(crate) admin_addr: Option<String>,
    /// The file with the token that clients need for changes through the admin port. Overrides
    /// AdminTokenFile in the configuration file
    #[arg(long, value_name = "FILE")]
    pub(crate) admin_token_file: Option<PathBuf>,
    /// Where to serve ZooKeeper's clients. Without a host, only this machine can connect. Overrides
    /// ZooKeeperAddr in the file
    #[arg(long, value_name = "[HOST:]PORT", value_parser = parse_listen_address)]
    pub(crate) zookeeper_addr: Option<String>,
    /// Where to serve ZooKeeper's clients with TLS. Overrides ZooKeeper.Tls.Addr in the file
    #[arg(long, value_name = "[HOST:]PORT", value_parser = parse_listen_address)]
    pub(crate) zookeeper_tls_addr: Option<String>,
    /// Stop cleanly when stdin ends or receives a line, for supervisors
    #[arg(long, visible_alias = "supervised")]
    pub(crate) watch_stdin: bool,
    /// What to log: error, warn, info, debug, trace, or module=level,... [env: RUST_LOG]
    /// [default: info]
    #[arg(long, value_name = "FILTER")]
    pub(crate) log: Option<String>,
    /// Check the file and print what it means, without starting the node
    #[arg(long)]
    pub(crate) check: bool,
    #[arg(skip)]
    pub(crate) has_gometa_flags: bool,
}
