//! Finds the files of a ZooKeeper server in or next to a data directory.

use std::path::{Path, PathBuf};
use std::{fs, io};
use zabkeeper_zookeeper::files::{is_fence, is_log, is_snapshot};

/// ZooKeeper's `version-2` in `dir`, or in its parent, since `zookeeper config` chooses a directory
/// within ZooKeeper's.
pub(crate) fn find_zookeeper_data(dir: &Path) -> Option<PathBuf> {
    let has_data = |candidate: &PathBuf| match fs::read_dir(candidate) {
        Ok(entries) => entries.flatten().any(|entry| {
            entry
                .file_name()
                .to_str()
                .is_some_and(|name| is_snapshot(name) || is_log(name) || is_fence(name))
        }),
        Err(error) => error.kind() == io::ErrorKind::PermissionDenied && candidate.is_dir(),
    };
    dir.ancestors().take(2).map(|dir| dir.join("version-2")).find(has_data)
}
