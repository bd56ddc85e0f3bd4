//! The names of history files.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

const BASE_EXTENSION: &str = "zkb";
const LOG_EXTENSION: &str = "zkl";
/// A base has this name until it is complete.
pub(super) const UNFINISHED_BASE: &str = "base.unfinished";

/// The backup at this revision.
pub fn base_path(dir: &Path, revision: u64) -> PathBuf {
    file_path(dir, revision, BASE_EXTENSION)
}

/// The log with the entries after this revision.
pub fn log_path(dir: &Path, revision: u64) -> PathBuf {
    file_path(dir, revision, LOG_EXTENSION)
}

/// The zeros keep the files sorted, and tell them from a user's `20270105.zkb`.
fn file_path(dir: &Path, revision: u64, extension: &str) -> PathBuf {
    dir.join(format!("{revision:020}.{extension}"))
}

/// A base and its log, of which one may be missing.
pub(super) struct Pair {
    pub(super) dir: PathBuf,
    pub(super) revision: u64,
    pub(super) base: Option<Metadata>,
    pub(super) log: Option<Metadata>,
}

impl Pair {
    pub(super) fn bytes(&self) -> u64 {
        self.base.iter().chain(&self.log).map(Metadata::len).sum()
    }

    /// The time since the last write.
    pub(super) fn age(&self) -> Duration {
        self.log.as_ref().or(self.base.as_ref()).map(file_age).unwrap_or_default()
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = PathBuf> {
        let base = self.base.as_ref().map(|_| base_path(&self.dir, self.revision));
        base.into_iter().chain(self.log.as_ref().map(|_| log_path(&self.dir, self.revision)))
    }
}

/// Retention follows this machine's clock, because the time of the entries never goes back after
/// a leader's clock was in the future.
pub(super) fn file_age(file: &Metadata) -> Duration {
    file.modified().ok().and_then(|time| time.elapsed().ok()).unwrap_or_default()
}

/// The pairs in a directory, oldest first.
pub(super) fn list_pairs(dir: &Path) -> io::Result<Vec<Pair>> {
    let mut pairs = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let revision = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
        let is_pair = |it: &u64| path == base_path(dir, *it) || path == log_path(dir, *it);
        let Some(revision) = revision.filter(is_pair) else { continue };
        let Some(metadata) = unless_missing(fs::metadata(&path))?.filter(Metadata::is_file) else {
            continue;
        };
        let empty = Pair { dir: dir.to_owned(), revision, base: None, log: None };
        let pair = pairs.entry(revision).or_insert(empty);
        if path == base_path(dir, revision) {
            pair.base = Some(metadata);
        } else {
            pair.log = Some(metadata);
        }
    }
    Ok(pairs.into_values().collect())
}

pub(super) fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
