//! `list`: prints the keys below a key.

use crate::duration;
use crate::exit::{Failure, REFUSED};
use crate::keys::{
    key_failure, not_found, parse_list_path, printable_path, protected_failure, read_failure,
};
use crate::options::{ConnectOptions, read_level};
use crate::output::{self, OutputFormat, printable};
use clap::Args;
use serde_json::Value;
use std::io::{self, BufWriter, Write};
use std::time::Duration;
use zabkeeper_client::{Client, ClientError, Listing, Operations};
use zabkeeper_core::types::{ReadLevel, Revision};
use zabkeeper_tree::api::KeyValue;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper list                           # the keys below the root
  zabkeeper list app --recursive --values
  zabkeeper list --recursive --output json | jq -r .key

A long listing is read in pages. Each page is consistent, but later pages may contain newer
writes. If a ZooKeeper ACL hides a value or a subtree, the command names the key on stderr, lists
the rest, and exits with 1.")]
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

pub(crate) fn run(args: &ListArgs) -> Result<(), Failure> {
    let mut listing = Listing::below(parse_list_path(&args.key)?);
    listing.recursive = args.recursive;
    listing.values = args.values;
    let mut client = args.connect.client()?;
    let output = args.connect.output;
    let level = read_level(args.local, args.max_age);
    if args.count {
        return print_count(&mut client, listing, level, output);
    }
    print_listing(&mut client, listing, args.limit, level, output)
}

/// Prints the number of keys in a listing.
fn print_count(
    client: &mut Client,
    listing: Listing,
    level: ReadLevel,
    output: OutputFormat,
) -> Result<(), Failure> {
    let mut count = 0_u64;
    let path = listing.path.clone();
    if listing.recursive {
        let revisions = for_each_key(client, listing, level, |_| {
            count += 1;
            Ok(())
        })?;
        revisions.warn_if_inconsistent();
    } else {
        let read = client.get(&path, level);
        let entry = read.map_err(|error| read_failure(client, &path, level, error))?.answer;
        count = entry.ok_or_else(|| not_found(&path))?.stat.children;
    }
    let mut out = io::stdout().lock();
    match output {
        OutputFormat::Text => writeln!(out, "{count}")?,
        OutputFormat::Json => output::print_json(&mut out, serde_json::json!({"count": count}))?,
    }
    Ok(())
}

/// Prints each page of a listing when it arrives.
pub(crate) fn print_listing(
    client: &mut Client,
    mut listing: Listing,
    limit: Option<u64>,
    level: ReadLevel,
    output: OutputFormat,
) -> Result<(), Failure> {
    listing.limit = limit.and_then(|limit| u32::try_from(limit).ok()).unwrap_or(u32::MAX);
    let mut out = BufWriter::new(io::stdout().lock());
    let revisions =
        for_each_key(client, listing, level, |entry| print_list_entry(&mut out, entry, output))?;
    out.flush()?;
    revisions.warn_if_inconsistent();
    Ok(())
}

/// The revisions at which the first and the last page of a listing were read.
pub(crate) struct RevisionRange {
    first: Revision,
    last: Revision,
}

impl RevisionRange {
    /// Warns if the pages of a large listing were read at different revisions.
    pub(crate) fn warn_if_inconsistent(&self) {
        let Self { first, last } = self;
        if first < last {
            output::print_stderr(format_args!(
                "zabkeeper: the keys were read in pages, from revision {first} to {last}; changes \
                 between these revisions may be missing"
            ));
        }
    }
}

/// Calls `visit` for each key of a listing. If an ACL hides a part of it, continues with the rest,
/// reports the protected keys, and fails at the end.
pub(crate) fn for_each_key(
    client: &mut Client,
    mut listing: Listing,
    level: ReadLevel,
    mut visit: impl FnMut(&KeyValue) -> io::Result<()>,
) -> Result<RevisionRange, Failure> {
    let path = listing.path.clone();
    // Only a refusal shows that something is missing: a protected key may have no children.
    let mut iter = client.list_iter(listing.clone(), level);
    for entry in &mut iter {
        let entry = match entry {
            Err(ClientError::PermissionDenied) => {
                return Err(visit_rest(client, listing, level, visit).unwrap_or_else(|it| it));
            }
            entry => entry?,
        };
        visit(&entry)?;
        listing.after = Some(entry.path);
        listing.limit = listing.limit.saturating_sub(1);
    }
    match iter.revisions() {
        Some((first, last)) if !iter.is_missing() => Ok(RevisionRange { first, last }),
        _ => Err(not_found(&path)),
    }
}

/// Continues a listing that was refused. Returns the failure that says why it is incomplete.
fn visit_rest(
    client: &mut Client,
    listing: Listing,
    level: ReadLevel,
    mut visit: impl FnMut(&KeyValue) -> io::Result<()>,
) -> Result<Failure, Failure> {
    let path = listing.path.clone();
    let mut protected_count = 0_u64;
    for entry in client.list_iter(listing, level).partial() {
        let entry = entry.map_err(|error| key_failure(&path, error))?;
        if entry.path == path {
            return Ok(protected_failure(&path));
        }
        if entry.is_protected() {
            protected_count += 1;
            protected_failure(&entry.path).report_code();
        }
        visit(&entry)?;
    }
    if protected_count == 0 {
        return Ok(key_failure(&path, ClientError::PermissionDenied));
    }
    let keys = output::pluralize(protected_count, "protected key");
    let remedy = "ACLs do not apply to an admin, or to `zabkeeper inspect` of a backup";
    let message = format_args!("incomplete: cannot read {keys}, or what is below; {remedy}");
    Ok(Failure::new(REFUSED, message))
}

fn print_list_entry(
    out: &mut impl Write,
    entry: &KeyValue,
    output: OutputFormat,
) -> io::Result<()> {
    match output {
        OutputFormat::Json => {
            output::print_json(out, Value::Object(output::listed_key_json(entry)))
        }
        OutputFormat::Text => {
            let key = printable_path(&entry.path);
            match &entry.value {
                None => writeln!(out, "{key}"),
                Some(value) => writeln!(out, "{key}\t{}", printable(value)),
            }
        }
    }
}
