//! Definition of the command line. The doc comments of its types and fields are the text of
//! `--help`.

use crate::commands::access::mode::AccessArgs;
use crate::commands::access::role::RoleArgs;
use crate::commands::access::user::UserArgs;
use crate::commands::backup::BackupArgs;
use crate::commands::backup::inspect::InspectArgs;
use crate::commands::backup::recover::RecoverArgs;
use crate::commands::backup::restore::RestoreArgs;
use crate::commands::bench::args::BenchArgs;
use crate::commands::certs::args::CertsArgs;
use crate::commands::dev::DevArgs;
use crate::commands::export::ExportArgs;
use crate::commands::generate::{CompletionsArgs, ManPagesArgs};
use crate::commands::history::HistoryArgs;
use crate::commands::import::ImportArgs;
use crate::commands::kv::add::AddArgs;
use crate::commands::kv::cas::CasArgs;
use crate::commands::kv::delete::DeleteArgs;
use crate::commands::kv::get::GetArgs;
use crate::commands::kv::list::ListArgs;
use crate::commands::kv::set::SetArgs;
use crate::commands::leader::LeaderArgs;
use crate::commands::load::du::DuArgs;
use crate::commands::load::top::TopArgs;
use crate::commands::lock::args::LockArgs;
use crate::commands::lock::register::RegisterArgs;
use crate::commands::member::args::MemberArgs;
use crate::commands::repl::ClientArgs;
use crate::commands::server::args::ServerArgs;
use crate::commands::session::SessionArgs;
use crate::commands::status::StatusArgs;
use crate::commands::txn::TxnArgs;
use crate::commands::undelete::UndeleteArgs;
use crate::commands::upgrade::UpgradeArgs;
use crate::commands::watch::WatchArgs;
use crate::commands::zookeeper::ZooKeeperArgs;
use clap::{Parser, Subcommand};
use zabkeeper_runtime_mio::build_info::LONG_VERSION;
use zabkeeper_runtime_mio::exit_code;

/// Zabkeeper is a replicated metadata store.
#[derive(Debug, Parser)]
#[command(name = "zabkeeper", version, long_version = LONG_VERSION)]
#[command(max_term_width = 100, after_help = exit_codes_help())]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

fn exit_codes_help() -> String {
    let client_exit_codes = exit_code::help_text(|(_, client_meaning, _)| client_meaning);
    format!(
        "\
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
    /// Show which clients and keys cause the most requests
    Top(TopArgs),
    /// Show which subtrees use the most memory
    Du(DuArgs),
    /// List, add, remove or replace the nodes of a running ensemble
    Member(MemberArgs),
    /// Transfer the leadership to another node
    Leader(LeaderArgs),
    /// Enable the features of a new release, once all nodes run it
    Upgrade(UpgradeArgs),
    /// Create and renew the certificates for TLS
    Certs(CertsArgs),
    /// Manage users and their tokens
    User(UserArgs),
    /// Manage roles, which grant permissions on keys
    Role(RoleArgs),
    /// Show who you are, turn access control on or off, or explain a permission
    Access(AccessArgs),
    /// Show who has changed or deleted a key, and when
    History(HistoryArgs),
    /// Save the whole state of a running ensemble to a file
    Backup(BackupArgs),
    /// Bring back deleted keys from the history or a backup, while the ensemble runs
    Undelete(UndeleteArgs),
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
    /// Check before a takeover, revert to ZooKeeper, or convert and compare its data
    #[command(name = "zookeeper")]
    ZooKeeper(ZooKeeperArgs),
    /// Print a script that completes commands and options in your shell
    Completions(CompletionsArgs),
    /// Write man pages for all commands
    ManPages(ManPagesArgs),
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
