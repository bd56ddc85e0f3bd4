//! `get`: prints the value of a key.

use super::acl::{acl_failure, print_acl};
use crate::commands::history::past::PastArgs;
use crate::duration;
use crate::exit::Failure;
use crate::keys::{not_found, parse_path, parse_path_or_root, read_failure};
use crate::options::{ConnectOptions, read_level};
use crate::output::{self, OutputFormat};
use clap::Args;
use std::io::{self, IsTerminal, Write};
use std::time::Duration;
use zabkeeper_client::{Completion, Operations, Read};
use zabkeeper_core::types::{Micros, Revision};
use zabkeeper_server::backup::get_key;
use zabkeeper_server::formats::json::read_json;
use zabkeeper_tree::api::{KeyValue, Op, Path, Query};

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper get app/config
  zabkeeper get app/config > file          # the value, followed by a newline
  zabkeeper get app/config --local         # from one node, without asking a majority
  zabkeeper get app/config --max-age 2s    # the same, if it is at most two seconds old
  zabkeeper get app/config --at 45m --config zabkeeper.json    # as it was 45 minutes ago
  zabkeeper get app/config --acl           # its ZooKeeper ACL, like getAcl in zkCli
  zabkeeper get app/config --output json")]
pub(crate) struct GetArgs {
    /// The key: names joined by /
    pub(crate) key: String,
    /// Read from one node: fast, and works without a leader, but the result may be old
    #[arg(long, conflicts_with_all = ["at", "from"])]
    pub(crate) local: bool,
    /// Read from one node if its data is known to be at most TIME old; otherwise ask a majority
    #[arg(long, value_name = "TIME", value_parser = duration::parse_lifetime)]
    #[arg(conflicts_with_all = ["local", "at", "from"])]
    pub(crate) max_age: Option<Duration>,
    /// Print the key's ZooKeeper ACL instead of its value, one entry per line. Password hashes are
    /// never shown, and the names of digest users only to an admin
    #[arg(long, conflicts_with = "no_newline")]
    acl: bool,
    /// Print the value without a newline after it
    #[arg(long, short)]
    pub(crate) no_newline: bool,
    #[command(flatten)]
    past: PastArgs,
    #[command(flatten)]
    pub(crate) connect: ConnectOptions,
}

pub(crate) fn run(args: &GetArgs) -> Result<(), Failure> {
    let path = parse_path_or_root(&args.key).map_err(|error| with_list_hint(error, &args.key))?;
    if args.past.is_given() {
        let past = args.past.load(args.connect.node_config()?.as_deref())?;
        let revision = Revision::new(past.header.revision);
        if args.acl {
            let response = past.store.query_ignoring_acls(&Query::Acl { path: path.clone() });
            return print_acl(response, revision, &path, args.connect.output);
        }
        let read = Read { revision, answer: get_key(&past.store, &path) };
        return print_read(read, &path, None, args.connect.output, !args.no_newline);
    }
    let mut client = args.connect.client()?;
    let level = read_level(args.local, args.max_age);
    if args.acl {
        let result = client.execute(Op::Read { query: Query::Acl { path: path.clone() }, level });
        let Completion { revision, response, .. } =
            result.map_err(|error| acl_failure(&path, error))?;
        return print_acl(response, revision, &path, args.connect.output);
    }
    let read = client.get(&path, level);
    let read = read.map_err(|error| read_failure(&mut client, &path, level, error))?;
    let output = args.connect.output;
    let age = if args.local && output == OutputFormat::Json {
        client.status()?.since_leader_contact
    } else {
        None
    };
    print_read(read, &path, age, output, !args.no_newline)
}

/// A `/` at the end of a key usually means "everything below".
fn with_list_hint(failure: Failure, key: &str) -> Failure {
    match key.strip_suffix('/').filter(|parent| parse_path(parent).is_ok()) {
        Some(parent) => Failure::usage(format_args!(
            "{}; to read the keys below it, run `zabkeeper list {} --recursive --values`",
            failure.message,
            output::shell_quote(parent)
        )),
        None => failure,
    }
}

/// Prints the result of a read: only the value, or a JSON object that also contains the metadata
/// and, if known, the age of the data.
pub(crate) fn print_read(
    read: Read<KeyValue>,
    path: &Path,
    age: Option<Micros>,
    output: OutputFormat,
    newline: bool,
) -> Result<(), Failure> {
    let Some(entry) = read.answer else {
        return Err(not_found(path));
    };
    let mut out = io::stdout().lock();
    match output {
        OutputFormat::Json => {
            let mut fields = read_json(&entry, read.revision);
            if let Some(age) = age {
                fields.insert("age_ms".to_owned(), (age.get() / 1000).into());
            }
            output::print_json(&mut out, serde_json::Value::Object(fields))?;
        }
        OutputFormat::Text => {
            let value = entry.value.as_deref().unwrap_or_default();
            if out.is_terminal() {
                out.write_all(output::escape_for_terminal(value).as_bytes())?
            } else {
                out.write_all(value)?
            }
            if newline {
                out.write_all(b"\n")?;
            }
        }
    }
    Ok(out.flush()?)
}
