//! `inspect`: prints the contents of a backup, or of the data directory of a stopped node.

use super::args::Output;
use super::backup::{open, unreadable};
use super::exit::{Failure, OTHER, USAGE};
use super::output::{self, printable};
use clap::Args;
use serde_json::{Value, json};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use zabkeeper_core::store::Found;
use zabkeeper_runtime_mio::backup::{Head, StoppedNode, StoppedNodeError, keys};
use zabkeeper_runtime_mio::storage::OpenError;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper inspect today.zkb
  zabkeeper inspect /var/lib/zabkeeper --values --output json

Nothing is changed. The directory of a node has its whole log, also writes that may not have been
acknowledged.")]
pub(crate) struct InspectArgs {
    /// A backup, or the data directory of a stopped node
    #[arg(value_name = "FILE|DIR")]
    file: PathBuf,
    /// Also print all keys and values
    #[arg(long)]
    values: bool,
    /// The output format
    #[arg(long, short, value_enum, default_value_t = Output::Text)]
    output: Output,
}

pub(super) fn run(args: &InspectArgs) -> Result<(), Failure> {
    let (head, found) = match args.file.is_dir() {
        true => of_directory(&args.file)?,
        false => of_backup(&args.file)?,
    };
    let keys = found.iter().filter(|found| !found.path.is_root()).count();
    let mut out = BufWriter::new(io::stdout().lock());
    match args.output {
        Output::Text => {
            writeln!(out, "revision {}, {}", head.revision, output::count(keys, "key"))?;
            writeln!(out, "saved by {} of {}", head.node, head.cluster.as_deref().unwrap_or("-"))?;
            for (node, addresses) in &head.members {
                let addresses = addresses.iter().map(|(purpose, at)| format!("{purpose} {at}"));
                writeln!(out, "{node}: {}", addresses.collect::<Vec<_>>().join(", "))?;
            }
        }
        Output::Json if !args.values => writeln!(out, "{}", json!({"head": head, "keys": keys}))?,
        Output::Json => {}
    }
    for found in found.iter().filter(|_| args.values) {
        match args.output {
            Output::Json => writeln!(out, "{}", Value::Object(output::found(found)))?,
            Output::Text => {
                let value = printable(found.value.as_deref().unwrap_or_default());
                writeln!(out, "{}\t{value}", printable(found.path.to_string().as_bytes()))?;
            }
        }
    }
    Ok(out.flush()?)
}

fn of_backup(file: &Path) -> Result<(Head, Vec<Found>), Failure> {
    let mut reader = open(file).map_err(|error| unreadable(file, error))?;
    let found = keys(&mut reader).map_err(|error| unreadable(file, error))?;
    Ok((reader.head().clone(), found))
}

fn of_directory(dir: &Path) -> Result<(Head, Vec<Found>), Failure> {
    let node = StoppedNode::open(dir).map_err(failure)?;
    let stored = node.keys().map_err(failure)?;
    Ok((Head::of_stopped(&node, stored.digest), stored.keys))
}

/// The message and the exit code for a data directory that cannot be read.
pub(super) fn failure(error: StoppedNodeError) -> Failure {
    let code = match &error {
        StoppedNodeError::Open(_, OpenError::InUse { .. } | OpenError::Io { .. }) => OTHER,
        _ => USAGE,
    };
    Failure::new(code, error)
}
