//! The names of history files.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

const BASE_EXTENSION: &str = "zkb";
const LOG_EXTENSION: &str = "zkl";
/// A directory with this prefix has the journal's segments to which a log of release 0.8.0 refers.
const SEGMENTS_PREFIX: &str = "earlier-journal-";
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

/// The directory for the segments of the pair at this revision. Each segment has the name of a log
/// that begins with the same entry.
pub(super) fn segments_dir(dir: &Path, revision: u64) -> PathBuf {
    dir.join(format!("{SEGMENTS_PREFIX}{revision:020}"))
}

/// The revision of the pair whose segments belong in a directory with this path.
pub(super) fn parse_segments_dir(path: &Path) -> Option<u64> {
    let revision = path.file_name()?.to_str()?.strip_prefix(SEGMENTS_PREFIX)?.parse().ok()?;
    (path == segments_dir(path.parent()?, revision)).then_some(revision)
}

/// The segments in a directory, by the revisions in their names.
pub(super) fn list_segments(dir: &Path) -> io::Result<BTreeMap<u64, Metadata>> {
    let files = unless_missing(list_pairs(dir))?.unwrap_or_default();
    Ok(files.into_iter().filter_map(|file| Some((file.revision, file.log?))).collect())
}

/// The zeros keep the files sorted, and tell them from a user's `20270105.zkb`.
fn file_path(dir: &Path, revision: u64, extension: &str) -> PathBuf {
    dir.join(format!("{revision:020}.{extension}"))
}

/// A base, its log and the segments of that log. Each may be missing.
pub(super) struct Pair {
    pub(super) dir: PathBuf,
    pub(super) revision: u64,
    pub(super) base: Option<Metadata>,
    pub(super) log: Option<Metadata>,
    segments: Option<BTreeMap<u64, Metadata>>,
}

impl Pair {
    fn new(dir: &Path, revision: u64) -> Self {
        Self { dir: dir.to_owned(), revision, base: None, log: None, segments: None }
    }

    fn segments(&self) -> impl Iterator<Item = &Metadata> {
        self.segments.iter().flat_map(BTreeMap::values)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.base.iter().chain(&self.log).chain(self.segments()).map(Metadata::len).sum()
    }

    /// The time since the last write. An empty directory of segments expires at once.
    pub(super) fn age(&self) -> Duration {
        let mut files = self.log.iter().chain(&self.base).chain(self.segments().last());
        files.next().map_or(Duration::MAX, file_age)
    }

    /// The two files, and then the directory of the segments.
    pub(super) fn paths(&self) -> impl Iterator<Item = PathBuf> {
        let base = self.base.as_ref().map(|_| base_path(&self.dir, self.revision));
        let log = self.log.as_ref().map(|_| log_path(&self.dir, self.revision));
        let segments = self.segments.as_ref().map(|_| segments_dir(&self.dir, self.revision));
        base.into_iter().chain(log).chain(segments)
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
        let entry = entry?;
        let path = entry.path();
        if let Some(revision) = parse_segments_dir(&path)
            && entry.file_type()?.is_dir()
            && !is_missing_or_denied(&path)
        {
            let pair = pairs.entry(revision).or_insert_with(|| Pair::new(dir, revision));
            pair.segments = Some(list_segments(&path)?);
            continue;
        }
        let revision = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
        let is_pair = |it: &u64| path == base_path(dir, *it) || path == log_path(dir, *it);
        let Some(revision) = revision.filter(is_pair) else { continue };
        let Some(metadata) = unless_missing(fs::metadata(&path))?.filter(Metadata::is_file) else {
            continue;
        };
        let pair = pairs.entry(revision).or_insert_with(|| Pair::new(dir, revision));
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

/// Unlike a lack of file descriptors, these errors do not pass by themselves. A copy that root has
/// made is usually denied.
pub(super) fn is_missing_or_denied(path: &Path) -> bool {
    let error = File::open(path).err().map(|error| error.kind());
    matches!(error, Some(ErrorKind::NotFound | ErrorKind::PermissionDenied))
}
