//! Creates private files, and adds details to file errors.

use super::retry::retry_on_disk_full;
use crate::storage::journal::fs::sync_dir;
use rustix::fs::statvfs;
use std::fmt;
use std::fs::{DirBuilder, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Options for opening files. New files are accessible only to this process's user.
pub(crate) fn private_open_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.mode(0o600);
    options
}

/// Creates a directory and its missing parents, accessible only to this process's user. The new
/// directories survive a power cut. Leaves an existing directory unchanged.
pub(crate) fn create_private_dir(dir: &Path) -> io::Result<()> {
    let missing: Vec<&Path> =
        dir.ancestors().take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists()).collect();
    retry_on_disk_full(|| DirBuilder::new().recursive(true).mode(0o700).create(dir))?;
    for created in missing {
        let parent = created.parent().filter(|parent| !parent.as_os_str().is_empty());
        sync_dir(parent.unwrap_or(Path::new(".")))?;
    }
    Ok(())
}

/// The absolute path of a data directory, which stays valid if the program changes its working
/// directory.
pub(crate) fn absolute_path(dir: PathBuf) -> PathBuf {
    std::path::absolute(&dir).unwrap_or(dir)
}

/// Replaces a small text file in a data directory. After a power cut, the file has either the old
/// or the new content.
pub(crate) fn replace_file(dir: &Path, name: &str, text: &str) -> io::Result<()> {
    let temp_path = dir.join(format!("{name}.new"));
    let mut file =
        private_open_options().write(true).create(true).truncate(true).open(&temp_path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    std::fs::rename(&temp_path, dir.join(name))?;
    sync_dir(dir)
}

/// A system error, with the path of the file and an explanation.
#[derive(Debug)]
struct PathError {
    path: PathBuf,
    message: String,
    hint: String,
}

impl fmt::Display for PathError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}{}", self.path.display(), self.message, self.hint)
    }
}

impl std::error::Error for PathError {}

/// Adds the file name to an error, unless the error already contains one. Keeps the error's kind.
pub(crate) fn with_path(path: impl AsRef<Path>) -> impl FnOnce(io::Error) -> io::Error {
    let path = path.as_ref().to_path_buf();
    move |error| {
        if error.get_ref().is_some_and(|inner| inner.is::<PathError>()) {
            return error;
        }
        let hint = file_system_hint(&path, &error);
        io::Error::new(error.kind(), PathError { path, message: error.to_string(), hint })
    }
}

/// If the state of `path`'s file system explains the error, returns text to append to the error
/// message, beginning with a semicolon. Otherwise, returns an empty string.
pub(crate) fn file_system_hint(path: &Path, error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => free_space_hint(path),
        ErrorKind::ReadOnlyFilesystem => "; the file system is read-only: it was mounted so, or \
                                          the system made it so after an error, which its log tells"
            .to_owned(),
        _ => String::new(),
    }
}

/// Describes the free space on the file system of `path`. The file `path` itself need not exist.
fn free_space_hint(path: &Path) -> String {
    let existing_dir = path.ancestors().find(|dir| dir.exists()).unwrap_or(Path::new("."));
    match statvfs(existing_dir) {
        Err(_) => String::new(),
        Ok(stats) => {
            let to_mib = |blocks: u64| blocks.saturating_mul(stats.f_frsize) >> 20;
            let (free, total) = (to_mib(stats.f_bavail), to_mib(stats.f_blocks));
            match stats.f_files > 0 && stats.f_favail == 0 {
                true => format!(
                    "; the file system has no inodes left, all {} are used, though {free} of {total} \
                     MiB are free: remove files there",
                    stats.f_files
                ),
                false => format!(
                    "; {free} of {total} MiB and {} of {} inodes are free on the file system",
                    stats.f_favail, stats.f_files
                ),
            }
        }
    }
}

/// True if the error means that the disk is full or the disk quota is used up.
pub(crate) fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn new_files_and_directories_are_owner_only() {
        let dir = tempfile::tempdir().unwrap();
        let created = dir.path().join("a/b");
        create_private_dir(&created).unwrap();
        create_private_dir(&created).unwrap();
        private_open_options()
            .write(true)
            .create(true)
            .truncate(true)
            .open(created.join("c"))
            .unwrap();
        let mode = |path: &str| {
            let metadata = fs::metadata(dir.path().join(path)).unwrap();
            metadata.permissions().mode() & 0o777
        };
        assert_eq!([mode("a"), mode("a/b"), mode("a/b/c")], [0o700, 0o700, 0o600]);
    }

    #[test]
    fn an_error_names_its_file_once_and_keeps_its_kind() {
        let full = || io::Error::from(ErrorKind::StorageFull);
        let error = with_path("/var/tmp/zk/no/such/file")(full());
        let error = with_path("/elsewhere")(error);
        assert_eq!(error.kind(), ErrorKind::StorageFull);
        let text = error.to_string();
        assert!(text.starts_with("/var/tmp/zk/no/such/file: "), "{text}");
        assert!(text.contains("MiB") && text.contains("inodes"), "{text}");
        assert!(!text.contains("/elsewhere"), "{text}");
    }
}
