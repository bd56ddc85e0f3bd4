//! Creates files and directories durably, and advises the page cache.

use super::io_error::{is_unsupported, with_path};
use super::permissions::{private_dir_builder, private_open_options};
use super::retry::{retry_on_disk_full, retry_on_fd_limit};
use rustix::fs::{Advice, fadvise};
use std::fs::File;
use std::io::{self, Write};
use std::num::NonZeroU64;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Asks the kernel to read a part of a file in the background.
pub(crate) fn prefetch(file: &File, offsets: Range<u64>) {
    // Linux cuts a longer request down to the device's limit for readahead.
    const STEP_BYTES: usize = 128 << 10;
    for offset in offsets.step_by(STEP_BYTES) {
        // If the advice fails, the reads are only slower.
        let _ = fadvise(file, offset, NonZeroU64::new(STEP_BYTES as u64), Advice::WillNeed);
    }
}

/// Creates a directory and its missing parents, accessible only to this process's user. The new
/// directories survive a power cut. Leaves an existing directory unchanged.
pub fn create_private_dir(dir: &Path) -> io::Result<()> {
    let missing: Vec<&Path> =
        dir.ancestors().take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists()).collect();
    retry_on_disk_full(|| private_dir_builder().create(dir))?;
    for created in missing {
        let parent = created.parent().filter(|parent| !parent.as_os_str().is_empty());
        sync_dir(parent.unwrap_or(Path::new(".")))?;
    }
    Ok(())
}

/// The absolute path of a data directory, which stays valid if the program changes its working
/// directory.
pub fn absolute_path(dir: PathBuf) -> PathBuf {
    std::path::absolute(&dir).unwrap_or(dir)
}

/// Replaces a small text file in a data directory. After a power cut, the file has either the old
/// or the new content.
pub fn replace_file(dir: &Path, name: &str, text: &str) -> io::Result<()> {
    let temp_path = dir.join(format!("{name}.new"));
    let mut file =
        private_open_options().write(true).create(true).truncate(true).open(&temp_path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    std::fs::rename(&temp_path, dir.join(name))?;
    sync_dir(dir)
}

/// Drops the cached pages of all files in `dir`, so that later reads come from the disk.
///
/// If a write of an earlier process failed, the page cache may contain data that never reached the
/// disk. Linux marks such pages as clean, so a later flush ignores them and succeeds.
///
/// Skips files in `dir` whose names do not satisfy `is_node_file`, because this process may lack
/// the permission to read them. In subdirectories, includes all files.
pub(crate) fn drop_page_cache(dir: &Path, is_node_file: fn(&str) -> bool) -> io::Result<()> {
    for entry in retry_on_fd_limit(|| std::fs::read_dir(dir))? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if !entry.file_name().to_str().is_some_and(is_node_file) {
            continue;
        }
        if kind.is_dir() {
            drop_page_cache(&entry.path(), |_| true)?;
        } else if kind.is_file() {
            let file = retry_on_fd_limit(|| File::open(entry.path()))?;
            // Dirty pages cannot be dropped, so write them to the disk first.
            file.sync_data()?;
            fadvise(file, 0, None, Advice::DontNeed)?;
        }
    }
    Ok(())
}

/// Makes all earlier creations, renames and removals of files in a directory durable. If the file
/// system cannot do that, only logs a warning. This concerns some network and FUSE file systems,
/// which docs/production.md lists as not supported.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    let sync = || match retry_on_fd_limit(|| File::open(dir))?.sync_all() {
        Err(error) if is_unsupported(&error) => {
            static WARN_ONCE: std::sync::Once = std::sync::Once::new();
            WARN_ONCE.call_once(|| {
                log::warn!(
                    "{}: this file system cannot flush directories, so that a power cut may lose \
                     whole files. Put the data on a local disk with ext4 or xfs",
                    dir.display()
                );
            });
            Ok(())
        }
        result => result,
    };
    sync().map_err(with_path(dir))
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

    /// Number of bytes that this thread has read from disks, if the kernel counts them.
    fn bytes_read_from_disk() -> Option<u64> {
        let counters = fs::read_to_string("/proc/thread-self/io").ok()?;
        counters.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok())
    }

    /// True if the first page of a file is in memory.
    fn is_in_page_cache(path: &Path) -> bool {
        use rustix::io::{ReadWriteFlags, preadv2};
        let mut byte = [0];
        let mut parts = [io::IoSliceMut::new(&mut byte)];
        let file = File::open(path).unwrap();
        // The call makes the kernel read a missing page, and succeeds if the disk answers at once.
        let before = bytes_read_from_disk();
        preadv2(&file, &mut parts, 0, ReadWriteFlags::NOWAIT).is_ok()
            && bytes_read_from_disk() == before
    }

    #[test]
    fn unflushed_data_of_a_failed_process_does_not_count_as_durable() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("sub").join("table");
        fs::create_dir(path.parent().unwrap()).unwrap();
        fs::write(&path, vec![7; 64 << 10]).unwrap();
        // After a failed write to the disk, Linux marks the cached pages as clean. Simulate this
        // with a successful flush, which also marks the pages as clean.
        File::open(&path).unwrap().sync_all().unwrap();
        // The first calls may load the code of the test from the disk.
        assert!((0..100).any(|_| is_in_page_cache(&path)));
        // If the kernel does not count reads, a fast disk can hide that the page was missing.
        let is_evicted = (0..100).any(|_| {
            drop_page_cache(dir.path(), |_| true).unwrap();
            !is_in_page_cache(&path)
        });
        let is_tmpfs = rustix::fs::statfs(dir.path()).unwrap().f_type == 0x0102_1994;
        assert!(is_tmpfs || is_evicted, "the next reader must ask the disk");
        assert_eq!(fs::read(&path).unwrap(), vec![7; 64 << 10]);
    }
}
