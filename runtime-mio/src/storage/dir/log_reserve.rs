//! Disk space that is set aside while the log is unusually long. The free space does not show a
//! quota, so only an allocated file proves that the checkpoint which ends this log will fit.

use super::permissions::private_open_options;
use crate::storage::journal::file_names::spare_segment_name;
use rustix::fs::{FallocateFlags, fallocate};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Dropping this value frees the space.
pub(crate) struct LogReserve {
    path: PathBuf,
    file: File,
    bytes: u64,
}

impl LogReserve {
    pub(crate) fn create(data_dir: &Path) -> io::Result<Self> {
        // No segment has this number, and every release deletes spare files when it starts.
        let path = data_dir.join(spare_segment_name(0));
        let file = private_open_options().write(true).create(true).truncate(true).open(&path)?;
        Ok(Self { path, file, bytes: 0 })
    }

    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// After an error, the reserve must be dropped.
    pub(crate) fn resize(&mut self, bytes: u64) -> io::Result<()> {
        if bytes < self.bytes {
            self.file.set_len(bytes)?;
        } else if bytes > self.bytes {
            fallocate(&self.file, FallocateFlags::empty(), self.bytes, bytes - self.bytes)?;
            // ZFS reports success without allocating anything.
            if self.file.metadata()?.blocks() * 512 < bytes {
                return Err(io::ErrorKind::Unsupported.into());
            }
        }
        self.bytes = bytes;
        Ok(())
    }
}

impl Drop for LogReserve {
    fn drop(&mut self) {
        // If this fails, the next start removes the file.
        let _ = fs::remove_file(&self.path);
    }
}
