//! Finds the snapshots and logs of one ZooKeeper server, and notices if they change.

use crate::config::file::read_file;
use crate::config::server_config::read_properties;
use crate::exit::{Failure, unreadable_file_error};
use crate::files::fence;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use zabkeeper_zookeeper::files::{
    FENCE_NAME, FileOpener, has_log_prefix, has_snapshot_prefix, highest_zxid, is_log, is_snapshot,
};

/// The subdirectory of `dataDir` and `dataLogDir` in which ZooKeeper keeps its files.
const VERSION_DIR: &str = "version-2";
const EPOCH_FILE: &str = "currentEpoch";

/// Logs are preallocated, so a write may change only the time.
#[derive(PartialEq, Eq)]
struct FileVersion {
    bytes: u64,
    modified_at: SystemTime,
}

type Listing = BTreeMap<String, FileVersion>;

/// The files of a server, as they were when the command began.
pub(super) struct ServerFiles {
    /// The source as the user has named it.
    pub(super) source: PathBuf,
    data_dir: PathBuf,
    log_dir: PathBuf,
    listing: Listing,
    /// An empty log that continues the snapshot of `revert`, which writes none.
    implied_log: Option<String>,
    /// True for the directories with which the server runs, and which it creates if necessary.
    pub(super) is_configured: bool,
    /// `None` for a standalone server.
    pub(super) current_epoch: Option<u32>,
}

impl FileOpener for ServerFiles {
    fn open(&self, name: &str) -> io::Result<Box<dyn Read + '_>> {
        if self.implied_log.as_deref() == Some(name) {
            return Ok(Box::new(io::empty()));
        }
        Ok(Box::new(File::open(name)?))
    }
}

impl ServerFiles {
    /// `source` is a `dataDir`, its `version-2`, or a `zoo.cfg`.
    pub(super) fn find(source: &Path, log_dir_arg: Option<&Path>) -> Result<Self, Failure> {
        let metadata = fs::metadata(source).map_err(|error| access_failure(source, &error))?;
        let (data_dir, configured_log_dir) =
            if metadata.is_dir() { (source.to_owned(), None) } else { configured_dirs(source)? };
        let log_dir = log_dir_arg.map(Path::to_owned).or(configured_log_dir);
        let log_dir = log_dir.unwrap_or_else(|| data_dir.clone());
        let fence = version_dir(&log_dir).join(FENCE_NAME);
        if fence.exists() {
            let text = "Zabkeeper has taken over from this server, so its files may be outdated; \
                        use `zabkeeper backup`, or run `zabkeeper zookeeper revert` first";
            return Err(unreadable_file_error(&fence, text));
        }
        let server = Self::new(source, data_dir, log_dir, false)?;
        if !server.listing.keys().any(|name| is_snapshot(name) || is_log(name)) {
            return Err(Failure::usage(format_args!(
                "{} has no snapshots or logs of ZooKeeper; name the dataDir of its zoo.cfg, or \
                 that file",
                server.data_dir.display()
            )));
        }
        Ok(server)
    }

    /// Unlike [`Self::find`], accepts a server without files.
    pub(super) fn in_configured_dirs(data_dir: &Path, log_dir: &Path) -> Result<Self, Failure> {
        Self::new(data_dir, data_dir.join(VERSION_DIR), log_dir.join(VERSION_DIR), true)
    }

    fn new(
        source: &Path,
        data_dir: PathBuf,
        log_dir: PathBuf,
        is_configured: bool,
    ) -> Result<Self, Failure> {
        let mut server = Self {
            source: source.to_owned(),
            data_dir,
            log_dir,
            listing: Listing::new(),
            implied_log: None,
            is_configured,
            current_epoch: None,
        };
        server.listing = server.list()?;
        server.check_misplaced_files()?;
        server.implied_log = server.find_implied_log();
        server.current_epoch = read_epoch(&version_dir(&server.data_dir).join(EPOCH_FILE))?;
        Ok(server)
    }

    /// The paths of all files.
    pub(super) fn names(&self) -> Vec<String> {
        self.listing.keys().chain(&self.implied_log).cloned().collect()
    }

    /// The files and directories that belong to the server.
    pub(super) fn paths(&self) -> [PathBuf; 5] {
        let Self { source, data_dir, log_dir, .. } = self;
        // A `version-2` may be a link to another place.
        [source, data_dir, log_dir, &version_dir(data_dir), &version_dir(log_dir)].map(Clone::clone)
    }

    /// The directories with the snapshots and the logs, however they were named.
    pub(super) fn canonical_dirs(&self) -> Result<BTreeSet<PathBuf>, Failure> {
        let dirs = [version_dir(&self.data_dir), version_dir(&self.log_dir)];
        dirs.iter()
            .map(|dir| fs::canonicalize(dir).map_err(|it| access_failure(dir, &it)))
            .collect()
    }

    /// A file that was created, written or removed since the command began.
    pub(super) fn changed_file(&self) -> Result<Option<String>, Failure> {
        let listing = self.list()?;
        let mut names = listing.keys().chain(self.listing.keys());
        Ok(names.find(|name| listing.get(*name) != self.listing.get(*name)).cloned())
    }

    /// True if the logs are looked for next to the snapshots.
    pub(super) fn has_one_dir(&self) -> bool {
        self.canonical_dirs().is_ok_and(|dirs| dirs.len() == 1)
    }

    /// Old logs stay in `dataDir` when a `dataLogDir` is added, which is harmless. But ZooKeeper
    /// 3.4.11 swapped the two directories, so the current files can be in the wrong one.
    fn check_misplaced_files(&self) -> Result<(), Failure> {
        if self.has_one_dir() {
            return Ok(());
        }
        for (dir, is_misplaced, kind) in [
            (&self.data_dir, is_log as fn(&str) -> bool, "logs"),
            (&self.log_dir, is_snapshot, "snapshots"),
        ] {
            let dir = version_dir(dir);
            let names: Vec<String> =
                self.list_version_dir(&dir, is_misplaced)?.into_keys().collect();
            let zxid = highest_zxid(&names, self).map_err(Failure::usage)?;
            // Damage in the regular files is reported when they are read.
            if zxid > 0 && highest_zxid(&self.names(), self).is_ok_and(|it| zxid > it) {
                return Err(Failure::usage(format_args!(
                    "{} has {kind} up to zxid {zxid:#x}, which are newer than the snapshots in \
                     dataDir and the logs in dataLogDir; check both settings and --log-dir. If the \
                     directories were swapped, as by ZooKeeper 3.4.11, copy the files of both into \
                     one directory, and convert that",
                    dir.display()
                )));
            }
        }
        Ok(())
    }

    fn list(&self) -> Result<Listing, Failure> {
        let is_state = |name: &str| has_snapshot_prefix(name) || name.ends_with(EPOCH_FILE);
        let mut listing = self.list_version_dir(&self.data_dir, is_state)?;
        listing.extend(self.list_version_dir(&self.log_dir, has_log_prefix)?);
        Ok(listing)
    }

    fn list_version_dir(
        &self,
        dir: &Path,
        is_wanted: fn(&str) -> bool,
    ) -> Result<Listing, Failure> {
        if self.is_configured && matches!(dir.try_exists(), Ok(false)) && !dir.is_symlink() {
            return Ok(Listing::new());
        }
        list_dir(&version_dir(dir), is_wanted)
    }

    fn find_implied_log(&self) -> Option<String> {
        let dir = version_dir(&self.log_dir);
        let has_logs = self.listing.keys().any(|name| is_log(name));
        let zxid = (!has_logs).then(|| highest_zxid(&self.names(), self))?.ok()?;
        let log = format!("{}/log.{:x}", dir.display(), zxid.checked_add(1)?);
        let marker = format!("{}{zxid:x}", fence::REVERTED_PREFIX);
        // `revert --output` puts it beside the snapshot, which says nothing about a missing directory.
        let is_beside_snapshot = dir.exists() && version_dir(&self.data_dir).join(&marker).exists();
        (is_beside_snapshot || dir.join(marker).exists()).then_some(log)
    }
}

fn version_dir(dir: &Path) -> PathBuf {
    let subdir = dir.join(VERSION_DIR);
    if subdir.is_dir() { subdir } else { dir.to_owned() }
}

/// `dataDir` and `dataLogDir`.
fn configured_dirs(zoo_cfg: &Path) -> Result<(PathBuf, Option<PathBuf>), Failure> {
    let not_a_source = || {
        let text = "this is neither a directory nor a zoo.cfg with a dataDir; name one of these";
        unreadable_file_error(zoo_cfg, text)
    };
    let name = zoo_cfg.to_string_lossy();
    if is_snapshot(&name) || is_log(&name) {
        return Err(not_a_source());
    }
    let properties = read_properties(zoo_cfg).map_err(Failure::usage)?;
    let dir = |key| properties.get(key).map(|it| it.value.trim()).filter(|it| !it.is_empty());
    let data_dir = dir("dataDir").ok_or_else(not_a_source)?;
    Ok((data_dir.into(), dir("dataLogDir").map(PathBuf::from)))
}

fn list_dir(dir: &Path, is_wanted: impl Fn(&str) -> bool) -> Result<Listing, Failure> {
    if dir.to_str().is_none() {
        return Err(unreadable_file_error(dir, "the path is not UTF-8; use a link to it"));
    }
    let mut listing = Listing::new();
    for entry in fs::read_dir(dir).map_err(|error| access_failure(dir, &error))? {
        let path = entry.map_err(|error| access_failure(dir, &error))?.path();
        let Some(name) = path.to_str().filter(|name| is_wanted(name)) else { continue };
        let metadata = fs::metadata(&path).map_err(|error| access_failure(&path, &error))?;
        let is_read = is_snapshot(name) || is_log(name) || name.ends_with(EPOCH_FILE);
        if is_read && !metadata.is_file() {
            let text = "this is not a regular file; use a copy of the directory without it";
            return Err(unreadable_file_error(&path, text));
        }
        let modified_at = metadata.modified().map_err(|error| access_failure(&path, &error))?;
        listing.insert(name.to_owned(), FileVersion { bytes: metadata.len(), modified_at });
    }
    Ok(listing)
}

fn read_epoch(file: &Path) -> Result<Option<u32>, Failure> {
    let bytes = match read_file(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        read => read.map_err(|error| access_failure(file, &error))?,
    };
    let epoch = str::from_utf8(&bytes).ok().and_then(|text| text.trim().parse().ok());
    let remedy = "this is not the number of an epoch; leave this server out";
    epoch.map(Some).ok_or_else(|| unreadable_file_error(file, remedy))
}

fn access_failure(path: &Path, error: &io::Error) -> Failure {
    let remedy = match error.kind() {
        ErrorKind::PermissionDenied => "; run the command as ZooKeeper's user",
        ErrorKind::NotFound => "; name ZooKeeper's directories as they are on this machine",
        _ => "",
    };
    unreadable_file_error(path, format_args!("{error}{remedy}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_new_file_and_a_write_within_a_log_are_changes() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log.1");
        fs::write(&log, [0; 8]).unwrap();
        let server = ServerFiles::find(dir.path(), None).unwrap();
        fs::write(dir.path().join("zookeeper.out"), "").unwrap();
        assert_eq!(server.changed_file().unwrap(), None);

        let snapshot = dir.path().join("snapshot.5");
        fs::write(&snapshot, "").unwrap();
        assert_eq!(server.changed_file().unwrap().as_deref(), snapshot.to_str());
        fs::remove_file(snapshot).unwrap();

        let later = SystemTime::now() + Duration::from_secs(5);
        File::options().write(true).open(&log).unwrap().set_modified(later).unwrap();
        assert_eq!(server.changed_file().unwrap().as_deref(), log.to_str());
    }
}
