//! `du`: shows which subtrees use the most memory.

use super::numbers::{format_bytes, format_count};
use super::subtrees::{LargestSubtrees, Usage};
use crate::admin_http::admin_port::{AdminPortArgs, AdminPorts};
use crate::admin_http::download::BackupStream;
use crate::exit::Failure;
use crate::keys::{not_found, parse_list_path};
use crate::output::{self, OutputFormat, pluralize};
use clap::{Args, value_parser};
use serde_json::json;
use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use zabkeeper_server::formats::top::{DEFAULT_DEPTH, MAX_DEPTH};
use zabkeeper_tree::api::Path;
use zabkeeper_tree::store::ElementSize;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper du --config zabkeeper.json
  zabkeeper du app/jobs --depth 1 --admin 10.0.0.1:5004 --token-file token
  zabkeeper du --from today.zkb

Each row covers a key and everything below it. Its size is the memory that counts towards
Limits.TreeBytes. The command reads a backup without saving it, so it needs the same credentials as
`zabkeeper backup`, and also counts keys that ACLs protect.")]
pub(crate) struct DuArgs {
    /// The top of the subtree to measure
    #[arg(default_value = "/")]
    key: String,
    /// Show subtrees down to this many levels below the key
    #[arg(long, value_name = "N", default_value_t = DEFAULT_DEPTH)]
    #[arg(value_parser = value_parser!(u8).range(1..=i64::from(MAX_DEPTH)))]
    depth: u8,
    /// Show this many of the largest subtrees
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = value_parser!(u32).range(1..))]
    limit: u32,
    /// Read this backup instead of a running node
    #[arg(long, value_name = "FILE", conflicts_with_all = ["admin", "config", "token_file"])]
    from: Option<PathBuf>,
    #[command(flatten)]
    ports: AdminPortArgs,
    /// The output format
    #[arg(long, short, value_enum, default_value_t = OutputFormat::Text)]
    output: OutputFormat,
}

pub(crate) fn run(args: &DuArgs) -> Result<(), Failure> {
    let root = parse_list_path(&args.key)?;
    let backup = match &args.from {
        Some(file) => BackupStream::open(file)?,
        None => BackupStream::download(&AdminPorts::new(&args.ports)?)?,
    };
    let mut subtrees = LargestSubtrees::new(root.clone(), args.depth.into(), args.limit as usize);
    let internal_bytes = measure(backup, &mut subtrees)?;
    let (subtrees, omitted_count) = subtrees.finish();
    if subtrees.is_empty() {
        return Err(not_found(&root));
    }
    let internal_bytes = (root.is_root() && internal_bytes > 0).then_some(internal_bytes);
    let mut out = BufWriter::new(io::stdout().lock());
    match args.output {
        OutputFormat::Text => print_text(&mut out, &subtrees, internal_bytes)?,
        OutputFormat::Json => print_json(&mut out, &subtrees, internal_bytes)?,
    }
    out.flush()?;
    if omitted_count > 0 {
        let omitted = pluralize(format_count(omitted_count), "more subtree");
        output::print_stderr(format_args!("zabkeeper: {omitted} not shown; see --limit"));
    }
    Ok(())
}

/// Adds all keys to `subtrees`, and returns the size of the other elements.
fn measure(mut backup: BackupStream, subtrees: &mut LargestSubtrees) -> Result<u64, Failure> {
    let mut internal_bytes = 0;
    while let Some(items) = backup.next_part()? {
        for item in &items {
            let size = ElementSize::of(item).map_err(|error| {
                Failure::usage(format_args!(
                    "cannot decode the data: {error}; if a newer release wrote it, use that release"
                ))
            })?;
            let bytes = size.bytes as u64;
            let Some(path) = size.path else {
                internal_bytes += bytes;
                continue;
            };
            // `status` and `backup` do not count the root either.
            let keys = u64::from(!path.is_root());
            subtrees.add(path, Usage { bytes, keys, ephemeral_keys: size.is_ephemeral.into() });
        }
    }
    Ok(internal_bytes)
}

fn print_text(
    out: &mut impl Write,
    subtrees: &[(Path, Usage)],
    internal_bytes: Option<u64>,
) -> io::Result<()> {
    let mut rows = vec![["size", "keys", "ephemeral", "path"].map(String::from).to_vec()];
    for (path, usage) in subtrees {
        rows.push(vec![
            format_bytes(usage.bytes),
            format_count(usage.keys),
            format_count(usage.ephemeral_keys),
            path.to_string(),
        ]);
    }
    if let Some(bytes) = internal_bytes {
        let cells = [&format_bytes(bytes), "-", "-", "(sessions, ACLs, users and roles)"];
        rows.push(cells.map(String::from).to_vec());
    }
    output::print_table(out, &rows)
}

fn print_json(
    out: &mut impl Write,
    subtrees: &[(Path, Usage)],
    internal_bytes: Option<u64>,
) -> io::Result<()> {
    let rows = subtrees.iter().map(|(path, usage)| (Some(path.to_string()), *usage));
    let internal = internal_bytes.map(|bytes| (None, Usage { bytes, ..Usage::default() }));
    for (key, Usage { bytes, keys, ephemeral_keys }) in rows.chain(internal) {
        let row = json!({"key": key, "bytes": bytes, "keys": keys, "ephemeral": ephemeral_keys});
        output::print_json(out, row)?;
    }
    Ok(())
}
