//! `export`: prints keys and values as lines of JSON.

use super::history::past::PastArgs;
use super::kv::list;
use crate::exit::Failure;
use crate::options::ConnectOptions;
use crate::{keys, output};
use clap::Args;
use serde_json::{Map, Value, json};
use std::io::{self, BufWriter, Write};
use zabkeeper_client::{Listing, Operations};
use zabkeeper_core::types::ReadLevel;
use zabkeeper_server::backup::{get_key, keys_below};
use zabkeeper_tree::api::{KeyValue, Owner, Path};

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper export > keys.json
  zabkeeper export app/config --endpoints 10.0.0.1:5003
  zabkeeper export app --at 1h --config zabkeeper.json    # as it was an hour ago

Ephemeral keys are left out, since their sessions cannot be moved. So are ZooKeeper's ACLs, but the
line of such a key has \"has_acl\". If an ACL forbids reading a key, the export names it and fails.
For all keys of a single moment, whatever their ACLs, use --at, or --from with a backup.")]
pub(crate) struct ExportArgs {
    /// Export only this key and the keys below it
    #[arg(default_value = "/")]
    key: String,
    #[command(flatten)]
    past: PastArgs,
    #[command(flatten)]
    connect: ConnectOptions,
}

pub(crate) fn run(args: &ExportArgs) -> Result<(), Failure> {
    let path = keys::parse_list_path(&args.key)?;
    let mut out = BufWriter::new(io::stdout().lock());
    let mut ephemeral_count = 0_u64;
    let mut acl_count = 0_u64;
    let print = |entry: &KeyValue| {
        let owner = match entry.stat.owner {
            _ if entry.is_protected() => return Ok(()),
            Owner::Session(_) => {
                ephemeral_count += 1;
                return Ok(());
            }
            Owner::None => None,
            Owner::Container { .. } => Some(json!({"container": true})),
            Owner::TimeToLive(millis) => Some(json!({"time_to_live_ms": millis})),
        };
        acl_count += u64::from(entry.stat.access.list != 0);
        let mut fields = Map::from_iter([("key".to_owned(), entry.path.to_string().into())]);
        output::insert_value(&mut fields, entry.value.as_deref().unwrap_or_default());
        if let Some(owner) = owner {
            fields.insert("owner".to_owned(), owner);
        }
        output::insert_has_acl(&mut fields, &entry.stat);
        output::print_json(&mut out, Value::Object(fields))
    };
    if args.past.is_given() {
        for_each_past_key(args, &path, print)?;
    } else {
        for_each_current_key(&args.connect, path, print)?;
    }
    out.flush()?;
    if ephemeral_count > 0 {
        output::print_stderr(format_args!(
            "zabkeeper: left out {}",
            output::pluralize(ephemeral_count, "ephemeral key")
        ));
    }
    if acl_count > 0 {
        output::print_stderr(format_args!(
            "zabkeeper: left out the ACL of {}; `zabkeeper import` needs --drop-acls for such keys, \
             but `zabkeeper backup` keeps ACLs",
            output::pluralize(acl_count, "key")
        ));
    }
    Ok(())
}

fn for_each_current_key(
    connect: &ConnectOptions,
    path: Path,
    mut print: impl FnMut(&KeyValue) -> io::Result<()>,
) -> Result<(), Failure> {
    let mut listing = Listing::below(path);
    listing.recursive = true;
    listing.values = true;
    listing.limit = u32::MAX;
    let mut client = connect.client()?;
    // A listing contains only the keys below its path.
    let level = ReadLevel::Linearizable;
    let top = client.get(&listing.path, level);
    let top = top.map_err(|error| keys::read_failure(&mut client, &listing.path, level, error))?;
    if let Some(top) = top.answer.filter(|top| !is_created_implicitly_by_import(top)) {
        print(&top)?;
    }
    list::for_each_key(&mut client, listing, level, print)?.warn_if_inconsistent();
    Ok(())
}

fn for_each_past_key(
    args: &ExportArgs,
    path: &Path,
    mut print: impl FnMut(&KeyValue) -> io::Result<()>,
) -> Result<(), Failure> {
    let store = args.past.load(args.connect.node_config()?.as_deref())?.store;
    let top = get_key(&store, path).ok_or_else(|| keys::not_found(path))?;
    if !is_created_implicitly_by_import(&top) {
        print(&top)?;
    }
    Ok(keys_below(&store, path).try_for_each(|entry| print(&entry))?)
}

/// True if the top key of an export needs no line, because an import creates it anyway. A line
/// would erase the value that the key may have in the other ensemble.
fn is_created_implicitly_by_import(top: &KeyValue) -> bool {
    let is_empty = top.value.as_ref().is_none_or(|value| value.is_empty());
    let is_plain = top.stat.owner == Owner::None && top.stat.access.list == 0;
    is_empty && is_plain && (top.path.is_root() || top.stat.children > 0)
}
