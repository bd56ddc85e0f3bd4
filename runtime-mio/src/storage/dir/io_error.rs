//! Classifies the errors of file operations, and adds details to them.

use rustix::fs::statvfs;
use std::fmt;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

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
            let free = to_mib(stats.f_bavail);
            let total = to_mib(stats.f_blocks);
            if stats.f_files > 0 && stats.f_favail == 0 {
                format!(
                    "; the file system has no inodes left, all {} are used, though {free} of {total} \
                     MiB are free: remove files there",
                    stats.f_files
                )
            } else {
                format!(
                    "; {free} of {total} MiB and {} of {} inodes are free on the file system",
                    stats.f_favail, stats.f_files
                )
            }
        }
    }
}

/// True if the error means that the disk is full or the disk quota is used up.
pub(crate) fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// True if an error means that the file system does not support the operation, such as an
/// `O_DIRECT` write of blocks that are too small.
pub(crate) fn is_unsupported(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported)
}

#[cfg(test)]
mod tests {
    use super::*;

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
