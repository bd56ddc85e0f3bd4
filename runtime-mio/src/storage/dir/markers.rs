//! Empty files that mark an unfinished initialisation or restore of a data directory.

use super::files::sync_dir;
use super::permissions::private_open_options;
use crate::storage::error::OpenError;
use std::path::Path;
use std::{fs, io};

/// Name of a file that marks an unfinished initialisation. If the directory has this file but no
/// journal, the next start initialises the directory again.
pub(super) const INITIALISING_MARKER: &str = "initialising";

/// Name of a file that exists until `restore` or `recover` has written all data. Until then, no
/// node may start in the directory.
pub(super) const RESTORING_MARKER: &str = "restoring";

/// The name of the history directory in `DataDir`.
pub const DEFAULT_HISTORY_DIR: &str = "history";
/// The subdirectory into which an unfinished `zookeeper revert` moves the node's files.
pub const REVERTING_DIR: &str = "reverting";

/// True if `restore` or `recover` was interrupted in this directory, or is still running.
pub fn has_unfinished_restore(dir: &Path) -> bool {
    dir.join(RESTORING_MARKER).exists()
}

/// Creates an empty file that marks an unfinished initialisation or restore.
pub(super) fn create_marker(dir: &Path, name: &str) -> Result<(), OpenError> {
    let marker = dir.join(name);
    let create = || -> io::Result<()> {
        private_open_options().write(true).create(true).truncate(true).open(&marker)?.sync_all()?;
        sync_dir(dir)
    };
    create().map_err(OpenError::io("write", &marker))
}

pub(super) fn remove_marker(dir: &Path, name: &str) -> Result<(), OpenError> {
    let marker = dir.join(name);
    match fs::remove_file(&marker) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(OpenError::io("remove", &marker)(error))
        }
        _ => Ok(()),
    }
}
