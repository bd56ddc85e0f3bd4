//! The free space of a file system, and how much of it a node needs.

use rustix::fs::statvfs;
use std::io;
use std::path::Path;

/// On a small file system, 1/`FREE_SPACE_DIVISOR` of its size should be free.
const FREE_SPACE_DIVISOR: u64 = 8;
/// Tables are merged early if fewer than about this many bytes are free. The limit is higher if the
/// node is configured to keep more bytes free.
pub(crate) const EARLY_COMPACTION_FREE_BYTES: u64 = 128 << 20;

/// The free space of a file system.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FreeSpace {
    pub free_bytes: u64,
    /// Size of the file system in bytes.
    pub(crate) total_bytes: u64,
    pub(crate) free_inodes: u64,
}

impl FreeSpace {
    /// Number of bytes that should be free: the configured number `min_free_bytes`, or less on a
    /// small file system.
    pub fn required_bytes(self, min_free_bytes: u64) -> u64 {
        min_free_bytes.min(self.total_bytes / FREE_SPACE_DIVISOR)
    }

    /// True if space is short, or soon will be, so that tables should be merged to remove old
    /// values. `min_free_bytes` is the configured number of bytes that should be free.
    pub(crate) fn is_low(self, min_free_bytes: u64) -> bool {
        let required = self.required_bytes(min_free_bytes);
        self.free_bytes
            < (required + required / 8)
                .max(self.required_bytes(EARLY_COMPACTION_FREE_BYTES) / 4 * 5)
    }

    /// True if so little space is free that tables should be merged before more tables are written.
    pub(crate) fn needs_compaction_before_write(self) -> bool {
        self.free_bytes < self.required_bytes(EARLY_COMPACTION_FREE_BYTES) * 2
    }
}

/// The free space on the file system of `dir`. `None` if the file system does not report it.
pub fn query_free_space(dir: &Path) -> io::Result<Option<FreeSpace>> {
    let stats = statvfs(dir)?;
    let to_bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
    let inodes = if stats.f_files == 0 { u64::MAX } else { stats.f_favail };
    let space = FreeSpace {
        free_bytes: to_bytes(stats.f_bavail),
        total_bytes: to_bytes(stats.f_blocks),
        free_inodes: inodes,
    };
    Ok((stats.f_blocks > 0).then_some(space))
}

/// Size in bytes of the file system that contains `dir`, or will contain it. `None` if the file
/// system does not report its size.
pub(crate) fn file_system_bytes(dir: &Path) -> Option<u64> {
    let existing_dir =
        dir.ancestors().find(|dir| dir.exists()).filter(|dir| !dir.as_os_str().is_empty());
    query_free_space(existing_dir.unwrap_or(Path::new(".")))
        .ok()
        .flatten()
        .map(|space| space.total_bytes)
}
