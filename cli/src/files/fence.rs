//! The fence: files that keep ZooKeeper from starting with outdated data.
//!
//! `docs/internals/decisions/0015-takeover.md` says why there are several.

use crate::files::durable::{self, path_error};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use zabkeeper_zookeeper::files::writer::unloadable_snapshot;
use zabkeeper_zookeeper::files::{self, FENCE_NAME, FileOpener, is_log, is_snapshot};

/// The subdirectory of `dataDir` and `dataLogDir` in which ZooKeeper keeps its files.
pub(crate) const VERSION_DIR: &str = "version-2";

/// With the zxid of its snapshot, the name of the empty file that `revert` leaves in place of the
/// fence. It shows that no log is missing.
pub(crate) const REVERTED_PREFIX: &str = "reverted.";

/// Since release 3.6, ZooKeeper reads this log before [`FENCE_NAME`], and its error has the name.
const NAMED_LOG: &str = "log.7ffffffffffffffe.to go back, run zabkeeper zookeeper revert";
/// ZooKeeper exits at this snapshot, but with an exception that has no text.
const SNAPSHOT: &str = "snapshot.7fffffffffffffff";
/// A link that leads nowhere. Since release 3.6, ZooKeeper first logs an error with its name.
const NAMED_LINK: &str = "snapshot.7ffffffffffffffe.to go back, run zabkeeper zookeeper revert.gz";

const TEXT: &str = "Zabkeeper has taken over, so ZooKeeper's files are outdated. Do not delete \
                    this file. To go back, run `zabkeeper zookeeper revert`.\n";
const POSITION_LABEL: &str = "ZooKeeper's logs ended at zxid 0x";

/// The fence of one server.
#[derive(Clone)]
pub(crate) struct Fence {
    snapshot_dir: PathBuf,
    log_dir: PathBuf,
}

impl Fence {
    /// `log_dir` is ZooKeeper's `dataLogDir`, or its `dataDir`.
    pub(crate) fn new(data_dir: &Path, log_dir: &Path) -> Self {
        Self { snapshot_dir: data_dir.join(VERSION_DIR), log_dir: log_dir.join(VERSION_DIR) }
    }

    /// The file that all releases create and know.
    pub(crate) fn main_file(&self) -> PathBuf {
        self.log_dir.join(FENCE_NAME)
    }

    /// All files that may exist, in the order in which they can be removed.
    pub(crate) fn files(&self) -> Vec<PathBuf> {
        let mut files = vec![self.log_dir.join(NAMED_LOG)];
        if self.snapshot_dir != self.log_dir {
            let names = [NAMED_LINK, SNAPSHOT, FENCE_NAME];
            files.extend(names.map(|name| self.snapshot_dir.join(name)));
        }
        files.push(self.main_file());
        files
    }

    /// True if no release of ZooKeeper can start.
    pub(crate) fn exists(&self) -> io::Result<bool> {
        let in_snapshot_dir = [FENCE_NAME, SNAPSHOT].map(|name| self.snapshot_dir.join(name));
        let mut paths = in_snapshot_dir.into_iter().chain([self.main_file()]);
        paths.try_fold(false, |any, path| {
            Ok(any || path.try_exists().map_err(path_error("look for", &path))?)
        })
    }

    /// True if the main file is gone, but its directory is not. A missing directory may be a volume
    /// that is not mounted.
    pub(crate) fn is_deleted(&self) -> bool {
        matches!(self.main_file().try_exists(), Ok(false)) && self.log_dir.is_dir()
    }

    /// Makes the fence durable. `last_zxid` is the end of the logs, if the caller knows it. Needs no
    /// disk space if the fence exists.
    pub(crate) fn ensure(&self, last_zxid: Option<i64>) -> io::Result<()> {
        let named_log = self.log_dir.join(NAMED_LOG);
        let is_new = !self.main_file().exists();
        if is_new {
            // It may be left from an earlier takeover, and have an outdated position.
            durable::remove_file(&named_log)?;
        }
        ensure_file(&self.main_file(), TEXT.as_bytes())?;
        let add_named_log = || {
            let zxid = last_zxid.map_or_else(|| self.last_logged_zxid(), Ok)?;
            // Logs that cannot be read have no position, and may become readable later.
            let is_known =
                zxid > 0 || list(&self.log_dir, is_log)?.is_empty() || last_zxid.is_some();
            let position =
                if is_known { format!("{POSITION_LABEL}{zxid:x}\n") } else { String::new() };
            durable::write_text(&named_log, &format!("{TEXT}{position}"))
        };
        // A node of release 0.4.0 must be able to upgrade, even if ZooKeeper's disk is full.
        // A takeover that begins again may find more than its first attempt.
        if (!named_log.exists() || last_zxid.is_some_and(|zxid| self.fenced_zxid() != Some(zxid)))
            && let Err(error) = add_named_log()
        {
            if is_new {
                return Err(error);
            }
            log::warn!("{error}; the node cannot notice whether ZooKeeper still writes");
        }
        if self.snapshot_dir == self.log_dir { Ok(()) } else { self.ensure_in_snapshot_dir() }
    }

    /// The node does not need the volume of the logs, so that may get lost.
    fn ensure_in_snapshot_dir(&self) -> io::Result<()> {
        let misplaced_log = self.snapshot_dir.join(FENCE_NAME);
        // Without a real snapshot, ZooKeeper's autopurge would take all logs for obsolete.
        let has_only_logs = list(&self.snapshot_dir, is_snapshot)?.is_empty()
            && !list(&self.log_dir, is_log)?.is_empty();
        if has_only_logs {
            return ensure_file(&misplaced_log, TEXT.as_bytes());
        }
        durable::ensure_dir(&self.snapshot_dir)?;
        // The link only explains, so a file system without links must not stop the node.
        let _ = symlink("Zabkeeper has taken over", self.snapshot_dir.join(NAMED_LINK));
        match ensure_file(&self.snapshot_dir.join(SNAPSHOT), &unloadable_snapshot()) {
            // ZooKeeper's error about this file would come first, and names no remedy.
            Ok(()) => durable::remove_file(&misplaced_log),
            Err(_) if misplaced_log.exists() => Ok(()),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn remove(&self) -> io::Result<()> {
        self.files().iter().try_for_each(|file| durable::remove_file(file))
    }

    pub(crate) fn last_logged_zxid(&self) -> io::Result<i64> {
        highest_zxid(&self.log_dir, is_log)
    }

    /// The time of the last write to a log, if that is later than the fence. Copying the files can
    /// have this effect too.
    pub(crate) fn log_changed_at(&self) -> Option<SystemTime> {
        let modified_at = |path: PathBuf| fs::metadata(path).and_then(|it| it.modified()).ok();
        let logs = list(&self.log_dir, is_log).ok()?;
        // The names differ only in a hexadecimal number.
        let newest = logs.into_iter().max_by_key(|name| (name.len(), name.clone()))?;
        let fenced_at = modified_at(self.main_file())?;
        modified_at(self.log_dir.join(newest)).filter(|at| *at >= fenced_at)
    }

    fn fenced_zxid(&self) -> Option<i64> {
        let text = fs::read_to_string(self.log_dir.join(NAMED_LOG)).ok()?;
        i64::from_str_radix(text.split_once(POSITION_LABEL)?.1.trim(), 16).ok()
    }

    /// The fence stops only a start, so a ZooKeeper that was running can write behind it. Returns
    /// the error for that case.
    pub(crate) fn find_later_writes(&self) -> Option<String> {
        let (named_log, fenced) = (self.log_dir.join(NAMED_LOG), self.fenced_zxid()?);
        let logged = self.last_logged_zxid().ok().filter(|logged| *logged > fenced)?;
        Some(format!(
            "ZooKeeper has run since the takeover: its logs ended at zxid {fenced:#x}, and now reach \
             {logged:#x}, so each system has writes that the other lacks. Stop ZooKeeper. To give \
             up its writes, delete '{}'. To give up those of the nodes, stop them, move their \
             directories away, and delete version-2/*.7fffffffffffff* on all machines",
            named_log.display()
        ))
    }
}

fn ensure_file(path: &Path, content: &[u8]) -> io::Result<()> {
    let dir = path.parent().unwrap_or(path);
    // ZooKeeper may take a short file, as `touch` creates it, for an empty log.
    if fs::metadata(path).is_ok_and(|file| file.len() >= content.len() as u64) {
        // Its creator may have been killed before it flushed the name.
        return durable::sync_dir(dir);
    }
    durable::ensure_dir(dir)?;
    durable::write_file(path, |mut file| file.write_all(content))
}

/// Opens the files of a directory, or those with absolute paths.
pub(crate) struct DirOpener<'a>(pub(crate) &'a Path);

impl FileOpener for DirOpener<'_> {
    fn open(&self, name: &str) -> io::Result<Box<dyn Read + '_>> {
        Ok(Box::new(File::open(self.0.join(name))?))
    }
}

pub(crate) fn list(dir: &Path, is_wanted: fn(&str) -> bool) -> io::Result<Vec<String>> {
    let names = durable::list(dir)?.into_iter().filter_map(|name| name.into_string().ok());
    Ok(names.filter(|name| is_wanted(name)).collect())
}

/// The highest zxid in the logs or snapshots of a `version-2`. 0 if the newest log is damaged, which
/// does not matter in outdated files.
pub(crate) fn highest_zxid(dir: &Path, is_wanted: fn(&str) -> bool) -> io::Result<i64> {
    Ok(files::highest_zxid(&list(dir, is_wanted)?, &DirOpener(dir)).unwrap_or(0))
}
