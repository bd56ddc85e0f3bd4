//! Takes the node's files out of use.
//!
//! The directory may be a mount point, which cannot be renamed, so the files move into a
//! subdirectory. Its creation is the commit point of the whole command: no node starts while it
//! has its temporary name, which therefore proves that ZooKeeper's files are complete and current.

use crate::files::durable::{self, path_error};
use crate::files::fence::Fence;
use jiff::Timestamp;
use std::ffi::OsStr;
use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use zabkeeper_runtime_mio::storage::REVERTING_DIR;

const RETIRED_PREFIX: &str = "reverted-";
const UNMOVED_NAMES: [&str; 3] = ["LOCK", "lost+found", REVERTING_DIR];

/// Keeps a second `revert` out. The lock of a stopped node does not, because readers share it.
pub(super) fn lock(dir: &Path) -> io::Result<Option<File>> {
    let file = match File::open(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file.map_err(path_error("open", dir))?,
    };
    match file.try_lock() {
        // A running node holds a shared lock, and the caller reports that node.
        Err(TryLockError::WouldBlock) if file.try_lock_shared().is_ok() => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => {
            Err(path_error("lock", dir)(io::Error::other("another revert is running")))
        }
        // NFS cannot lock directories.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(Some(file)),
    }
}

/// True if [`retire_and_unfence`] was interrupted.
pub(super) fn is_retiring(dir: &Path) -> bool {
    dir.join(REVERTING_DIR).is_dir()
}

/// True if [`retire_and_unfence`] has ever completed, perhaps before another takeover.
pub(super) fn has_retired_files(dir: &Path) -> io::Result<bool> {
    Ok(durable::list(dir)?.iter().any(|name| is_retired(name)))
}

/// Returns the new place of the node's files.
pub(super) fn retire_and_unfence(dir: &Path, fence: &Fence) -> io::Result<PathBuf> {
    let mut names = durable::list(dir)?;
    names.retain(|name| !is_retired(name) && !UNMOVED_NAMES.iter().any(|unmoved| name == unmoved));
    let reverting = dir.join(REVERTING_DIR);
    durable::move_entries(&names, dir, &reverting)?;
    fence.remove()?;
    let retired = unused_path(dir, RETIRED_PREFIX);
    durable::rename(&reverting, &retired)?;
    Ok(retired)
}

/// A path in `dir` whose name has the prefix and the time.
pub(super) fn unused_path(dir: &Path, prefix: &str) -> PathBuf {
    let name = format!("{prefix}{}", Timestamp::now().strftime("%Y%m%dT%H%M%SZ"));
    let mut path = dir.join(&name);
    let mut number = 1;
    while path.symlink_metadata().is_ok() {
        number += 1;
        path = dir.join(format!("{name}-{number}"));
    }
    path
}

fn is_retired(name: &OsStr) -> bool {
    name.to_string_lossy().starts_with(RETIRED_PREFIX)
}
