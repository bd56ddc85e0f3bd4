//! `zookeeper convert`: turns the data of a ZooKeeper server into a backup.

mod acls;
mod import;
mod lists;
pub(crate) mod local;
pub(super) mod memory;
pub(super) mod progress;
mod server_files;
mod source;
mod summary;
mod target;

use super::remote::RemoteArgs;
use crate::exit::Failure;
use crate::output::OutputFormat;
use clap::Args;
use progress::Progress;
use source::StateSource;
use std::path::PathBuf;
use summary::Summary;
use target::Target;

/// The arguments of `zookeeper convert`.
#[derive(Args, Debug)]
#[command(override_usage = "zabkeeper zookeeper convert [OPTIONS] <SOURCE>... <FILE>")]
#[command(after_help = "\
Examples:
  zabkeeper zookeeper convert /etc/zookeeper/conf/zoo.cfg zookeeper.zkb
  zabkeeper zookeeper convert /var/lib/zookeeper zookeeper.zkb --log-dir /var/log/zookeeper
  zabkeeper zookeeper convert zk1/ zk2/ zk3/ zookeeper.zkb      # the newest of three servers
  zabkeeper zookeeper convert 10.0.0.1:2181 zookeeper.zkb       # without sessions

Stop all ZooKeeper servers first, and name the directories of all of them: a single one may lack the
last writes. They are only read. Then create the new ensemble with `zabkeeper restore`.")]
pub(super) struct ConvertArgs {
    /// A server's dataDir, the version-2 in it, its zoo.cfg, or the HOST:PORT of a running server.
    /// The last argument is FILE, the backup to write
    // With FILE as a separate argument, clap would refuse an option before it.
    #[arg(value_name = "SOURCE", required = true)]
    paths: Vec<PathBuf>,
    /// The server's dataLogDir. With several sources, give one for each, in the same order
    #[arg(long = "log-dir", value_name = "DIR")]
    log_dirs: Vec<PathBuf>,
    /// Accept a source that changes meanwhile. Only for a rehearsal: the backup may lack writes
    #[arg(long)]
    allow_changes: bool,
    /// Replace FILE if it exists
    #[arg(long)]
    force: bool,
    /// The format of the summary
    #[arg(long, short, value_enum, default_value_t = OutputFormat::Text)]
    output: OutputFormat,
    #[command(flatten)]
    remote: RemoteArgs,
}

pub(super) fn run(args: &ConvertArgs) -> Result<(), Failure> {
    let Some((file, sources @ [_, ..])) = args.paths.split_last() else {
        return Err(Failure::usage("an argument is missing: write SOURCE, and then FILE"));
    };
    let source = StateSource::new(sources, &args.log_dirs)?;
    let target = Target::create(file, args.force, &source.paths())?;
    let mut progress = Progress::new();
    let mut summary = Summary::new(file);
    let state = match &source {
        StateSource::Files(servers) => {
            source::read_newest(servers, args.allow_changes, &mut progress, &mut summary)?
        }
        StateSource::Address(address) => source::copy_server(
            address,
            &args.remote,
            args.allow_changes,
            &mut progress,
            &mut summary,
        )?,
    };
    // Each step frees its input, so the memory never holds two copies of the tree.
    let tree = import::build_tree(state, &mut progress, &mut summary)?;
    target.write(tree, &mut progress, &mut summary)?;
    if let StateSource::Files(servers) = &source {
        source::check_unchanged(servers, args.allow_changes, &mut summary)?;
    }
    target.commit()?;
    Ok(summary.print(args.output)?)
}
