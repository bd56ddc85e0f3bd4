//! The keys in which a file differs from the ensemble.

use super::input::{ImportedKey, Input};
use crate::exit::Failure;
use crate::keys::{key_failure, printable_path};
use crate::options::ConnectOptions;
use crate::output::{self, OutputFormat};
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write};
use zabkeeper_client::{AsyncClient, ClientError};
use zabkeeper_core::types::{ReadLevel, Revision};
use zabkeeper_tree::api::{CreateMode, KeyValue, Owner, Path};

const MAX_READS_IN_FLIGHT: usize = 128;

/// The keys of a file. The parents for which it has no line are `None`.
#[derive(Default)]
pub(super) struct FileKeys(pub(super) BTreeMap<Path, Option<ImportedKey>>);

impl FileKeys {
    /// A later line replaces an earlier one, as in a plain import.
    pub(super) fn insert(&mut self, key: ImportedKey, top: &Path) {
        self.insert_parents(&key.path, top);
        self.0.insert(key.path.clone(), Some(key));
    }

    /// Adds the missing parents of a key, up to and including `top`.
    pub(super) fn insert_parents(&mut self, path: &Path, top: &Path) {
        for parent in std::iter::successors(path.parent(), Path::parent) {
            if !parent.starts_with(top) || self.0.contains_key(&parent) {
                break;
            }
            self.0.insert(parent, None);
        }
    }
}

pub(super) fn has_value(current: &KeyValue, value: &[u8]) -> bool {
    current.value.as_deref().unwrap_or_default() == value
}

pub(super) const fn lifetime(current: &KeyValue) -> CreateMode {
    match current.stat.owner {
        Owner::None => CreateMode::Persistent,
        Owner::Session(_) => CreateMode::Ephemeral,
        Owner::Container { .. } => CreateMode::Container,
        Owner::TimeToLive(millis) => CreateMode::TtlMillis(millis),
    }
}

#[derive(Default)]
pub(super) struct Difference {
    pub(super) added: Vec<Path>,
    pub(super) changed: Vec<Path>,
    pub(super) removed: Vec<Path>,
}

impl Difference {
    pub(super) const fn is_empty(&self) -> bool {
        self.added.is_empty() && self.changed.is_empty() && self.removed.is_empty()
    }

    /// `revision` is that of the transaction which has written the difference. Values are left out,
    /// because they can be secrets, and this output often ends in the log of a pipeline.
    pub(super) fn print(
        &self,
        revision: Option<Revision>,
        format: OutputFormat,
    ) -> Result<(), Failure> {
        let groups =
            [("added", &self.added), ("changed", &self.changed), ("removed", &self.removed)];
        let mut out = BufWriter::new(io::stdout().lock());
        if format == OutputFormat::Json {
            let mut fields = json!({"revision": revision.map(Revision::get)});
            for (name, paths) in groups {
                fields[name] = paths.iter().map(Path::to_string).collect();
            }
            output::print_json(&mut out, fields)?;
            return Ok(out.flush()?);
        }
        for (name, paths) in groups {
            paths.iter().try_for_each(|path| writeln!(out, "{name} {}", printable_path(path)))?;
        }
        out.flush()?;
        let counts = groups.map(|(name, paths)| format!("{} {name}", paths.len())).join(", ");
        let summary = match revision {
            Some(revision) => format!("{counts} at revision {revision}"),
            None if self.is_empty() => "no difference".to_owned(),
            None => format!("{counts} in this dry run; nothing was written"),
        };
        output::print_stderr(format_args!("zabkeeper: {summary}"));
        Ok(())
    }
}

/// Prints what a plain import would change. Reads each key of the file, because a listing of their
/// common parent could be far larger.
pub(super) fn preview_import(mut input: Input, connect: &ConnectOptions) -> Result<(), Failure> {
    let mut file = FileKeys::default();
    while let Some(key) = input.next_key()? {
        input.drop_acl(&key)?;
        file.insert(key, &Path::root());
    }
    let client = AsyncClient::open(connect.options()?)?;
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let mut difference = Difference::default();
    for keys in Vec::from_iter(file.0).chunks(MAX_READS_IN_FLIGHT) {
        let reads = keys.iter().map(|(path, _)| client.get(path, ReadLevel::Linearizable));
        for ((path, key), read) in keys.iter().zip(Vec::from_iter(reads)) {
            let current = match runtime.block_on(read) {
                // A role for a subtree does not cover its parents.
                Err(ClientError::PermissionDenied) if key.is_none() => continue,
                read => read.map_err(|error| key_failure(path, error))?.answer,
            };
            let Some(current) = current else {
                difference.added.push(path.clone());
                continue;
            };
            let Some(key) = key else { continue };
            let sets_ttl = matches!(key.mode, CreateMode::TtlMillis(_));
            if !has_value(&current, &key.value) || sets_ttl && key.mode != lifetime(&current) {
                difference.changed.push(path.clone());
            }
        }
    }
    input.omissions.report();
    difference.print(None, connect.output)
}
