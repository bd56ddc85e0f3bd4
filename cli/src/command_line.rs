//! Definition of the command line. The doc comments of its types and fields are the text of
//! `--help`.

use super::commands::backup::{BackupArgs, RestoreArgs};
use super::commands::bench::args::BenchArgs;
pub(crate) use super::options::ConnectOptions;
use super::local_ensemble::setting::{Setting, parse_setting};
use super::duration;
use super::commands::export::ExportArgs;
use super::commands::import::ImportArgs;
use super::commands::backup::inspect::InspectArgs;
use super::commands::lock::args::{LockArgs, RegisterArgs};
use super::commands::member::args::{LeaderArgs, MemberArgs, UpgradeArgs};
use super::commands::backup::recover::RecoverArgs;
use clap::{Args, Parser, Subcommand, ValueEnum};
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;
use zabkeeper_core::client::Position;
use zabkeeper_runtime_mio::build_info::LONG_VERSION;
use zabkeeper_runtime_mio::config::parse_listen_address;
use zabkeeper_runtime_mio::exit_code;

/// A small, durable, strongly ordered tree of keys, replicated by Zab.
#[derive(Debug, Parser)]
#[command(name = "zabkeeper", version, long_version = LONG_VERSION)]
#[command(max_term_width = 100, after_help = top_level_help())]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

fn top_level_help() -> String {
    let client_exit_codes = exit_code::help_text(|row| row.1);
    format!(
        "\
Start here, in two terminals:
  zabkeeper dev                    # three nodes on this machine, nothing to configure
  zabkeeper set answer 42          # write through any node
  zabkeeper get answer             # read it back, through any other
  zabkeeper status                 # the leader, and the progress of all nodes

Exit codes of get, set, add, cas, txn, delete, list, watch, session, status and client:
{client_exit_codes}

Exit codes of server: see `zabkeeper server --help`."
    )
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run an ensemble on this machine, for development; Ctrl-C stops it
    Dev(DevArgs),
    /// Run one node
    Server(ServerArgs),
    /// Type commands interactively, or read them from stdin
    Client(ClientArgs),
    /// Print the value of a key
    Get(GetArgs),
    /// Set the value of a key, creating it and its parents if needed
    #[command(visible_alias = "put")]
    Set(SetArgs),
    /// Create a key; refused if it exists
    #[command(visible_alias = "create")]
    Add(AddArgs),
    /// Set the value of a key only if the key is as expected (compare-and-set)
    Cas(CasArgs),
    /// Execute several reads and writes atomically, under conditions
    Txn(TxnArgs),
    /// Delete a key; refused if it does not exist, or if it has children
    #[command(visible_aliases = ["del", "rm"])]
    Delete(DeleteArgs),
    /// List the keys below a key
    #[command(visible_alias = "ls")]
    List(ListArgs),
    /// Print changes to keys as they happen
    Watch(WatchArgs),
    /// Run a command while holding a lock
    Lock(LockArgs),
    /// Run a command on one machine at a time; if that machine fails, another one takes over
    Elect(LockArgs),
    /// Run a service, and register it under a key while it runs
    Register(RegisterArgs),
    /// Measure throughput and latency of a new ensemble or a running one
    Bench(Box<BenchArgs>),
    /// List the sessions of clients, or end one
    Session(SessionArgs),
    /// Show the role and progress of all nodes, and whether their data agrees
    Status(StatusArgs),
    /// List, add, remove or replace the nodes of a running ensemble
    Member(MemberArgs),
    /// Transfer the leadership to another node
    Leader(LeaderArgs),
    /// Enable the features of a new release, once all nodes run it
    Upgrade(UpgradeArgs),
    /// Save the whole state of a running ensemble to a file
    Backup(BackupArgs),
    /// Create a new ensemble from a backup
    Restore(RestoreArgs),
    /// Create a new ensemble from the remaining nodes after a majority was lost for good
    Recover(RecoverArgs),
    /// Check a backup or the data of a stopped node, and print what it contains
    Inspect(InspectArgs),
    /// Print all keys and values, with one JSON object per line
    Export(ExportArgs),
    /// Set keys from a file with one JSON object per line
    Import(ImportArgs),
    /// Print a script that completes commands and options in your shell
    Completions(CompletionsArgs),
    /// Write man pages for all commands
    ManPages(ManPagesArgs),
}

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper completions bash > ~/.local/share/bash-completion/completions/zabkeeper
  zabkeeper completions fish > ~/.config/fish/completions/zabkeeper.fish
  zabkeeper completions zsh > ~/.zfunc/_zabkeeper    # a directory in $fpath

Start a new shell to use the script.")]
pub(crate) struct CompletionsArgs {
    /// The shell
    pub(crate) shell: clap_complete::Shell,
}

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  zabkeeper man-pages ~/.local/share/man/man1    # then: man zabkeeper-get")]
pub(crate) struct ManPagesArgs {
    /// The directory for the pages; created if it does not exist
    pub(crate) dir: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    /// Human-readable text
    Text,
    /// One JSON object per line, with stable fields
    Json,
}

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper dev                            # three nodes; their data is removed at the end
  zabkeeper dev --nodes 5
  zabkeeper dev --data-dir ./ensemble      # keep data and ports; start again where it stopped

Each node is a separate process with its own files. To try a failure, kill one with kill -9 PID:
the others continue, and `dev` prints the command that restarts it.")]
pub(crate) struct DevArgs {
    /// Number of nodes, 1 to 7 [default: the number stored in the data directory, or 3]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=7))]
    pub(crate) nodes: Option<u8>,
    /// Keep configuration, data and logs here [default: a temporary directory, removed at the end]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Base port. Node i uses the four ports that follow PORT + 10 (i - 1); PORT itself serves as a
    /// lock [default: 4210; if ports are in use, 4310, 4410 and so on]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65_400))]
    pub(crate) base_port: Option<u16>,
    /// A setting for all nodes, named as in the configuration file, such as Timeouts.PingMs=50. May
    /// be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_setting)]
    pub(crate) set: Vec<Setting>,
    /// Stop when stdin ends or receives a line
    #[arg(long)]
    pub(crate) watch_stdin: bool,
    /// How to print events
    #[arg(long, short, value_enum, default_value_t = OutputFormat::Text)]
    pub(crate) output: OutputFormat,
}

#[derive(Args, Debug)]
#[command(after_help = "\
Example, one of three machines:
  zabkeeper server --config node1.json
  zabkeeper server --config node1.json --check     # only checks the file

The file node1.json:
  {
    \"Host\": {\"ElectionAddr\": \"10.0.0.1:5001\", \"MessageAddr\": \"10.0.0.1:5002\",
             \"RequestAddr\": \"10.0.0.1:5003\"},
    \"Peer\": [{\"ElectionAddr\": \"10.0.0.2:5001\", \"MessageAddr\": \"10.0.0.2:5002\"},
             {\"ElectionAddr\": \"10.0.0.3:5001\", \"MessageAddr\": \"10.0.0.3:5002\"}],
    \"DataDir\": \"/var/lib/zabkeeper\"
  }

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
After 3, 5, 7, 8 and 9 it must not be restarted.")]
pub(crate) struct ServerArgs {
    /// The node's configuration file, in JSON
    #[arg(long, value_name = "FILE", required_unless_present = "join")]
    pub(crate) config: Option<PathBuf>,
    /// Join a running ensemble without a configuration file, through the client address of any of
    /// its nodes. The new node waits until `member add` has added it
    #[arg(long, value_name = "HOST:PORT,...", conflicts_with = "config", requires = "data_dir")]
    pub(crate) join: Option<String>,
    /// With --join: the client address of this node. Votes and messages use the two ports below it
    /// [default: the address at the last start; at the first start, this machine's address in the
    /// network of the ensemble, with port 5003]
    #[arg(long, value_name = "HOST:PORT", requires = "join")]
    pub(crate) address: Option<String>,
    /// Take part as a learner, which serves reads but does not vote. The ensemble adds it
    /// automatically. With --config, the file must contain Join, or list the voters as Peer
    #[arg(long)]
    pub(crate) learner: bool,
    /// The directory for the node's data. Overrides DataDir in the file
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Where to serve metrics, health checks, the status page and the API for cluster managers.
    /// Without a host, only this machine can connect. Overrides AdminAddr in the file
    #[arg(long, value_name = "[HOST:]PORT", value_parser = parse_listen_address)]
    pub(crate) admin_addr: Option<String>,
    /// The file with the token that clients need for changes through the admin port. Overrides
    /// AdminTokenFile in the configuration file
    #[arg(long, value_name = "FILE")]
    pub(crate) admin_token_file: Option<PathBuf>,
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
}

#[derive(Args, Debug)]
#[command(after_help = "\
At a terminal, type a whole command, or only its name to be asked for the rest:
  Add answer 42            create a key
  Set answer 43            set a key
  Set key value 1000       set key-0 ... key-999 to value-0 ... value-999
  Get answer               print a value
  Delete answer            delete a key
  List                     list the keys below the root
  Status                   show all nodes
  help, quit

Put words with spaces between \" or '. No other characters are special.

Commands can also come from a pipe. The exit code is that of the first command that failed:
  printf 'Set answer 42\\nGet answer\\n' | zabkeeper client")]
pub(crate) struct ClientArgs {
    /// Ask for missing arguments, even if stdin is not a terminal
    #[arg(long, hide = true)]
    pub(crate) prompts: bool,
    #[command(flatten)]
    pub(crate) connect: ConnectOptions,
}

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper get app/config
  zabkeeper get app/config > file          # the value, followed by a newline
  zabkeeper get app/config --local         # from one node, without asking a majority
  zabkeeper get app/config --max-age 2s    # the same, if it is at most two seconds old
  zabkeeper get app/config --output json")]
pub(crate) struct GetArgs {
    /// The key: names joined by /
    pub(crate) key: String,
    /// Read from one node: fast, and works without a leader, but the result may be old
    #[arg(long)]
    pub(crate) local: bool,
    /// Read from one node if its data is known to be at most TIME old; otherwise ask a majority
    #[arg(long, value_name = "TIME", value_parser = duration::parse_lifetime, conflicts_with = "local")]
    pub(crate) max_age: Option<Duration>,
    /// Print the value without a newline after it
    #[arg(long, short)]
    pub(crate) no_newline: bool,
    #[command(flatten)]
    pub(crate) connect: ConnectOptions,
}

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper set answer 42
  zabkeeper set app/config --file config.toml
  date | zabkeeper set clock -             # the value from stdin, all of it
  zabkeeper set note -- --text             # after --, a value may look like an option
  zabkeeper set services/web-1 10.0.0.5:80 --ttl 30s   # creates or renews the key

A write that was sent but not answered is not repeated. Exit code 4 means that its result is
unknown: read the key before you try again.")]
pub(crate) struct SetArgs {
    #[command(flatten)]
    pub(crate) write: WriteArgs,
    /// Delete the key if its value is not set again within TIME, such as 30s, 12h or 7d. An
    /// existing key with another time to live, or without one, is deleted and created again; the
    /// command fails if that key has children
    #[arg(long, value_name = "TIME", value_parser = duration::parse_lifetime)]
    pub(crate) ttl: Option<Duration>,
}

/// Arguments that name a key, its new value, and the ensemble.
#[derive(Args, Debug)]
pub(crate) struct WriteArgs {
    /// The key: names joined by /
    pub(crate) key: String,
    /// The value; - reads it from stdin
    #[arg(allow_negative_numbers = true)]
    pub(crate) value: Option<OsString>,
    /// Read the value from this file
    #[arg(long, value_name = "FILE", conflicts_with = "value")]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) connect: ConnectOptions,
}

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper add lock me || echo taken      # exit code 1 if the key exists
  zabkeeper add jobs/job- 'send mail' --numbered   # prints /jobs/job-0000000000, then ...01
  zabkeeper add token x --ttl 10m          # deleted ten minutes after its last change
  zabkeeper add workers --container        # deleted with its last child

Keys can also end with the session of a client: see `zabkeeper register --help`.")]
pub(crate) struct AddArgs {
    #[command(flatten)]
    pub(crate) write: WriteArgs,
    /// Append a number to the name, higher than all earlier numbers under the same parent key
    #[arg(long)]
    pub(crate) numbered: bool,
    /// Delete the key if its value is not set again within TIME, such as 30s, 12h or 7d. A key with
    /// children is not deleted. `set --ttl` renews the key
    #[arg(long, value_name = "TIME", value_parser = duration::parse_lifetime,
          conflicts_with = "container")]
    pub(crate) ttl: Option<Duration>,
    /// Delete the key when its last child is deleted
    #[arg(long)]
    pub(crate) container: bool,
}

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper watch app                      # app and all keys below it
  zabkeeper watch app --from 17            # begins with the changes after revision 17
  zabkeeper watch leader --only --exec 'echo \"$ZABKEEPER_KEY is now: $(cat)\"'

Each line has the revision, the kind of change (created, set or deleted), the key and its value. No
change is omitted, even if nodes or connections fail. If the changes since --from are no longer
known, the watch first prints the current keys as `present`.

The command of --exec gets the value on stdin, and the variables ZABKEEPER_EVENT, ZABKEEPER_KEY and
ZABKEEPER_VERSION. To continue later without missing a change, save ZABKEEPER_REVISION for --from.
ZABKEEPER_POSITION also reveals if the ensemble was set up again meanwhile. The command receives a
signal that ends the watch. If a command failed, the watch ends with exit code 1 after --count.")]
pub(crate) struct WatchArgs {
    /// The key: names joined by / [default: all keys]
    pub(crate) key: Option<String>,
    /// Watch only the key itself, not the keys below it
    #[arg(long, conflicts_with = "children")]
    pub(crate) only: bool,
    /// Watch only the children of the key
    #[arg(long)]
    pub(crate) children: bool,
    /// Begin after this revision, or after a position from ZABKEEPER_POSITION or the JSON field
    /// `position`. With 0, the watch also reports the keys that already exist
    #[arg(long, value_name = "REVISION")]
    pub(crate) from: Option<Position>,
    /// Run this shell command for each change, instead of printing the change
    #[arg(long, value_name = "COMMAND")]
    pub(crate) exec: Option<String>,
    /// Stop after N changes, but only at the end of a transaction
    #[arg(long, value_name = "N")]
    pub(crate) count: Option<u64>,
    #[command(flatten)]
    pub(crate) connect: ConnectOptions,
}

/// The arguments of `session`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper session list
  zabkeeper session show 17                # including its temporary keys
  zabkeeper session kill 17                # the next request of its client fails")]
pub(crate) struct SessionArgs {
    #[command(subcommand)]
    pub(crate) command: SessionCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SessionCommand {
    /// List all sessions, the oldest first
    List {
        #[command(flatten)]
        connect: ConnectOptions,
    },
    /// Show a session and its temporary keys
    Show {
        /// The number of the session: the revision at which it was opened
        id: u64,
        #[command(flatten)]
        connect: ConnectOptions,
    },
    /// End a session, and delete its temporary keys
    Kill {
        /// The number of the session: the revision at which it was opened
        id: u64,
        #[command(flatten)]
        connect: ConnectOptions,
    },
}

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper cas leader me --absent         # succeeds for only one process
  zabkeeper cas app/config new --version 3
  zabkeeper cas counter 43 --value 42
  zabkeeper cas lock me --absent --ttl 30s   # a lock that expires ...
  zabkeeper cas lock me --value me --ttl 30s # ... unless its owner renews it

If the key is different, nothing changes. The exit code is 1, and the current state is printed.")]
pub(crate) struct CasArgs {
    /// The key: names joined by /
    pub(crate) key: String,
    /// The new value; - reads it from stdin
    #[arg(allow_negative_numbers = true)]
    pub(crate) new: OsString,
    #[command(flatten)]
    pub(crate) expected: ExpectedArgs,
    /// Delete the key if its value is not set again within TIME; see `set --ttl`
    #[arg(long, value_name = "TIME", value_parser = duration::parse_lifetime)]
    pub(crate) ttl: Option<Duration>,
    #[command(flatten)]
    pub(crate) connect: ConnectOptions,
}

/// The expected state of a key.
#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
pub(crate) struct ExpectedArgs {
    /// The key's value was set N times since the key was created: `version` in `get --output json`
    #[arg(long, value_name = "N")]
    pub(crate) version: Option<u64>,
    /// The key's value was last set at revision N: `modified` in `get --output json`
    #[arg(long, value_name = "N")]
    pub(crate) revision: Option<u64>,
    /// The key has the value OLD
    #[arg(long, value_name = "OLD", allow_hyphen_values = true)]
    pub(crate) value: Option<OsString>,
    /// The key does not exist
    #[arg(long)]
    pub(crate) absent: bool,
}

#[derive(Args, Debug)]
#[command(after_help = "\
Each line is a condition or a step. If all conditions (`if`) hold, the `then` steps are executed,
otherwise the `else` steps. Each step sees the effects of earlier ones. If one fails, none has an
effect.

  # move a job from one list to the other
  if jobs/new/17 present
  if jobs/taken/17 absent
  then delete jobs/new/17
  then add jobs/taken/17 \"by worker 3\"
  else get jobs/taken/17

Conditions: absent, present, version N, revision N, value TEXT, children N.
Steps: get KEY, add KEY VALUE, set KEY VALUE, delete KEY, check KEY CONDITION, and
  next KEY PREFIX VALUE            adds the next key below KEY: PREFIX and a number
  add KEY VALUE container          deletes the key together with its last child
  add KEY VALUE ttl TIME           deletes it when its value was not set for this time, such as 12h
Put words with spaces between \" or '. Write binary values in base64: set KEY /wA= base64

The same as JSON, with binary values as in the output of `list --output json`:
  {\"if\": [[\"a\", \"version\", 3]], \"then\": [[\"set\", \"a\", \"x\"]], \"else\": [[\"get\", \"a\"]]}
  {\"then\": [[\"set\", \"a\", -1.5], [\"set\", \"b\", {\"value_base64\": \"/wA=\"}]]}

The exit code is 0 if the `then` steps were executed, and 1 otherwise.")]
pub(crate) struct TxnArgs {
    /// The file with the steps; - reads them from stdin
    #[arg(default_value = "-")]
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) connect: ConnectOptions,
}

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper delete answer
  zabkeeper delete answer --version 3      # only if its value was set 3 times since it was created
  zabkeeper delete app --recursive         # with everything below")]
pub(crate) struct DeleteArgs {
    /// The key: names joined by /
    pub(crate) key: String,
    /// Delete all keys below it, too
    #[arg(long, short)]
    pub(crate) recursive: bool,
    /// Delete the key only if its value was set N times since the key was created
    #[arg(long, value_name = "N", conflicts_with = "recursive")]
    pub(crate) version: Option<u64>,
    #[command(flatten)]
    pub(crate) connect: ConnectOptions,
}

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper list                           # the keys below the root
  zabkeeper list app --recursive --values
  zabkeeper list --recursive --output json | jq -r .key

A long listing is read in pages. Each page is consistent, but later pages may contain newer
writes.")]
pub(crate) struct ListArgs {
    /// The key whose children are listed
    #[arg(default_value = "/")]
    pub(crate) key: String,
    /// List all keys below the key, not only its children
    #[arg(long, short)]
    pub(crate) recursive: bool,
    /// Print the values too
    #[arg(long)]
    pub(crate) values: bool,
    /// List N keys at most
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<u64>,
    /// Print only the number of keys
    #[arg(long, conflicts_with_all = ["values", "limit"])]
    pub(crate) count: bool,
    /// Read from one node: fast, and works without a leader, but the result may be old
    #[arg(long)]
    pub(crate) local: bool,
    /// Read from one node if its data is known to be at most TIME old; otherwise ask a majority
    #[arg(long, value_name = "TIME", value_parser = duration::parse_lifetime, conflicts_with = "local")]
    pub(crate) max_age: Option<Duration>,
    #[command(flatten)]
    pub(crate) connect: ConnectOptions,
}

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper status
  zabkeeper status --output json           # one object with all nodes

Asks all endpoints, and the members that the leader names. The exit code is 0 if there is a leader
with a majority, and 3 otherwise.

Columns: epoch  the epoch whose history the node holds     last       the end of its log
         round  the election round                         committed  known to be committed
         lag    entries that the node still lacks          applied    visible to local reads
         same   yes if its data equals that of the others at the same entry")]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    pub(crate) connect: ConnectOptions,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }
}
