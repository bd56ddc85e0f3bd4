//! Takes the data of a former member out of use, without deleting it.
//!
//! The node's directory may be a mount point, which cannot be renamed, so its files move into a
//! subdirectory. While that has its temporary name, the next start continues the move.

use super::stored::NATIVE_PORTS_FILE;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};
use std::{fs, io};
use zabkeeper_runtime_mio::parts::remove_id_files;
use zabkeeper_runtime_mio::storage;
use zabkeeper_runtime_mio::storage::{DirLock, OpenError};

const TEMPORARY_DIR: &str = "replacing";
const FINAL_PREFIX: &str = "replaced-";
/// The files `pending-join*` have the id under which the ensemble has just added the server.
const UNMOVED_PREFIXES: [&str; 7] = [
    "LOCK",
    "lost+found",
    "pending-join",
    "reverted-",
    NATIVE_PORTS_FILE,
    TEMPORARY_DIR,
    FINAL_PREFIX,
];

/// Moves the files of the stopped node in `dir`, and returns their new place.
pub fn set_aside(dir: &Path) -> Result<PathBuf, OpenError> {
    begin(dir)?;
    // A copy that has waited to be added has such files. They would make the next data count as
    // that of a node that still waits.
    remove_id_files(dir);
    move_files(dir)
}

/// Makes the next start set the files aside.
pub(crate) fn begin(dir: &Path) -> Result<(), OpenError> {
    let _lock = DirLock::acquire_exclusive(dir)?;
    let temporary = dir.join(TEMPORARY_DIR);
    storage::create_private_dir(&temporary).map_err(OpenError::io("create", &temporary))
}

pub(crate) fn finish_if_begun(dir: &Path) -> Result<(), OpenError> {
    if dir.join(TEMPORARY_DIR).exists() {
        let target = move_files(dir)?;
        log::warn!(
            "moved data that this server no longer uses to {}. It may have writes that the ensemble \
             lacks, so delete it only once this server has joined, and your applications miss nothing",
            target.display()
        );
    }
    Ok(())
}

fn move_files(dir: &Path) -> Result<PathBuf, OpenError> {
    let _lock = DirLock::acquire_exclusive(dir)?;
    let temporary = dir.join(TEMPORARY_DIR);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let target = dir.join(format!("{FINAL_PREFIX}{}", now.as_millis()));
    let move_all = || -> io::Result<()> {
        for entry in fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()? {
            let name = entry.file_name();
            if !UNMOVED_PREFIXES.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
                fs::rename(entry.path(), temporary.join(name))?;
            }
        }
        storage::sync_dir(&temporary)?;
        storage::sync_dir(dir)?;
        fs::rename(&temporary, &target)?;
        storage::sync_dir(dir)
    };
    move_all().map_err(OpenError::io("move the files in", dir))?;
    Ok(target)
}
