//! `import`: sets keys from lines of JSON.

mod batches;
mod difference;
mod input;
mod replace;

use crate::exit::Failure;
use crate::keys::parse_list_path;
use crate::options::ConnectOptions;
use clap::Args;
use input::Input;
use std::path::PathBuf;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper export > keys.json
  zabkeeper import keys.json --endpoints 10.0.0.1:5003
  zabkeeper import --replace config --dry-run config.json    # only shows the difference

Each line is a JSON object with \"key\", and \"value\" or \"value_base64\". Existing keys get the
new value. Keys with a time to live keep it, and containers remain containers. A plain import
writes up to 100 keys at a time, and says how many it has written if it stops.

With --replace, one transaction writes the difference and KEY itself, or nothing changes. Parents
without a line get an empty value. Ephemeral keys stay, and so do the ACLs of the remaining keys.

An import cannot set ZooKeeper's ACLs, so it stops at a line with \"acl\" or \"has_acl\". Nor does it
restore the counters of sequential keys, whose numbers may therefore be issued again. `zabkeeper
undelete` and `zabkeeper restore` keep both.")]
pub(crate) struct ImportArgs {
    /// The file with the keys; - for stdin
    file: PathBuf,
    /// Make this key and the keys below it equal to the file, and remove those that the file lacks
    #[arg(long, value_name = "KEY", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    replace: Option<String>,
    /// With --replace: accept a file without keys, which removes all keys below KEY
    #[arg(long, requires = "replace")]
    allow_empty: bool,
    /// Only print the keys that would be added, changed and removed
    #[arg(long)]
    dry_run: bool,
    /// Also import keys that had an ACL. Everybody can then read and change them, unless they
    /// already exist with an ACL
    #[arg(long)]
    drop_acls: bool,
    #[command(flatten)]
    connect: ConnectOptions,
}

pub(crate) fn run(args: &ImportArgs) -> Result<(), Failure> {
    let top = args.replace.as_deref().map(parse_list_path).transpose()?;
    let input = Input::open(&args.file, args.drop_acls)?;
    match top {
        Some(top) => replace::run(&top, input, &args.connect, args.allow_empty, args.dry_run),
        None if args.dry_run => difference::preview_import(input, &args.connect),
        None => batches::import(input, &args.connect),
    }
}
