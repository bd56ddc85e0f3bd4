//! The fence: a file that keeps ZooKeeper from starting with outdated data.
//!
//! It has the name of the newest possible log, but no valid header. `log_dir` is ZooKeeper's
//! `dataLogDir`, or its `dataDir`. A node fences both, because either may get lost.

use crate::files::durable::{self, path_error};
use std::path::{Path, PathBuf};
use std::{fs, io};
use zabkeeper_zookeeper::files::FENCE_NAME;

/// The subdirectory of `dataDir` and `dataLogDir` in which ZooKeeper keeps its files.
pub(crate) const VERSION_DIR: &str = "version-2";

/// With the zxid of its snapshot, the name of the empty file that `revert` leaves in place of the
/// fence. It shows that no log is missing.
pub(crate) const REVERTED_PREFIX: &str = "reverted.";

const TEXT: &str = "Zabkeeper has taken over, so ZooKeeper's files are outdated. Do not delete \
                    this file. To go back, run `zabkeeper zookeeper revert`.\n";

pub(crate) fn path(log_dir: &Path) -> PathBuf {
    log_dir.join(VERSION_DIR).join(FENCE_NAME)
}

pub(crate) fn exists(log_dir: &Path) -> io::Result<bool> {
    let path = path(log_dir);
    path.try_exists().map_err(path_error("look for", &path))
}

/// Makes the fence durable. Needs no disk space if it exists.
pub(crate) fn ensure(log_dir: &Path) -> io::Result<()> {
    let dir = log_dir.join(VERSION_DIR);
    let path = path(log_dir);
    // ZooKeeper may take a short file, as `touch` creates it, for an empty log.
    if fs::metadata(&path).is_ok_and(|file| file.len() >= TEXT.len() as u64) {
        // Its creator may have been killed before it flushed the name.
        return durable::sync_dir(&dir);
    }
    durable::ensure_dir(&dir)?;
    durable::write_text(&path, TEXT)
}
