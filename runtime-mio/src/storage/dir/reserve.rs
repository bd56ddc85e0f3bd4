//! The reserve: a file whose space the node frees when another program has filled the disk. The
//! node needs the space to start, to write deletions to the journal, and to merge tables, which
//! removes deleted values.

use super::free_space::{FreeSpace, query_free_space};
use super::permissions::private_open_options;
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

pub(crate) const RESERVE_FILE_NAME: &str = "reserve";
/// Maximum size of the reserve in bytes: enough for a journal segment, a compaction, and a few
/// small checkpoints.
const MAX_RESERVE_BYTES: u64 = 32 << 20;
/// On a small file system, the reserve takes 1/`RESERVE_SIZE_DIVISOR` of the total space.
const RESERVE_SIZE_DIVISOR: u64 = 10;
/// Number of bytes freed at a time. If the whole reserve were freed in one step, another program
/// could take all of it before the node uses it.
const RELEASE_STEP_BYTES: u64 = 1 << 18;
/// Bytes that stay free for small writes when the reserve is refilled.
const REFILL_HEADROOM_BYTES: u64 = 1 << 16;

/// Time after each use of the reserve during which [`fill_unless_recently_used`] does not refill
/// it.
const REFILL_DELAY: Duration = Duration::from_secs(1);

/// Lets only one thread at a time change the size of a reserve. Contains the time at which the
/// reserve of each data directory was last used.
static LAST_USED_AT: Mutex<BTreeMap<PathBuf, Instant>> = Mutex::new(BTreeMap::new());

/// The data directory of each [`RefillGuard`].
static GUARDED_DIRS: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// While it exists, [`fill_unless_recently_used`] does not take back the freed space. Repeating a
/// write can take longer than [`REFILL_DELAY`], because sled must first open its database again.
pub(super) struct RefillGuard(PathBuf);

impl RefillGuard {
    pub(super) fn new(dir: &Path) -> Self {
        GUARDED_DIRS.lock().unwrap_or_else(PoisonError::into_inner).push(dir.to_path_buf());
        Self(dir.to_path_buf())
    }

    fn exists_for(dir: &Path) -> bool {
        GUARDED_DIRS.lock().unwrap_or_else(PoisonError::into_inner).iter().any(|it| it == dir)
    }
}

impl Drop for RefillGuard {
    fn drop(&mut self) {
        let mut dirs = GUARDED_DIRS.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(index) = dirs.iter().position(|dir| *dir == self.0) {
            dirs.swap_remove(index);
        }
    }
}

/// The purpose for which the reserve is used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DiskReservePurpose {
    /// Writing the journal. This use must leave half of the reserve for compactions and for the
    /// next start.
    Journal,
    /// Writing checkpoints and merging tables. This use must leave a quarter of the reserve for the
    /// next start.
    State,
    /// Starting the node. This use may take the whole reserve.
    Startup,
}

impl DiskReservePurpose {
    /// Number of bytes that this use must leave in a reserve of `reserve_bytes` bytes.
    fn min_remaining_bytes(self, reserve_bytes: u64) -> u64 {
        match self {
            Self::Journal => reserve_bytes / 2,
            Self::State => reserve_bytes / 4,
            Self::Startup => 0,
        }
    }
}

/// Size of the full reserve on a file system of `file_system_bytes` bytes.
fn target_reserve_bytes(file_system_bytes: u64) -> u64 {
    MAX_RESERVE_BYTES.min(file_system_bytes / RESERVE_SIZE_DIVISOR)
}

/// True if the data directory `dir` has a reserve file that is smaller than it should be. If a disk
/// quota applies, this can be the only sign that space is short. `file_system_bytes` is the size of
/// the file system.
pub(crate) fn is_incomplete(dir: &Path, file_system_bytes: u64) -> bool {
    fs::metadata(dir.join(RESERVE_FILE_NAME))
        .is_ok_and(|file| file.len() < target_reserve_bytes(file_system_bytes))
}

/// Frees a part of the reserve for the purpose `reserve_use`. Returns false if nothing was freed,
/// for example because the rest is kept for other uses.
pub(crate) fn release_one_step(dir: &Path, reserve_use: DiskReservePurpose) -> bool {
    let mut last_used_at = LAST_USED_AT.lock().unwrap_or_else(PoisonError::into_inner);
    let min_size = query_free_space(dir).ok().flatten().map_or(0, |space| {
        reserve_use.min_remaining_bytes(target_reserve_bytes(space.total_bytes))
    });
    let path = dir.join(RESERVE_FILE_NAME);
    let shrink = || -> io::Result<bool> {
        let file = private_open_options().write(true).open(&path)?;
        let size = file.metadata()?.len();
        if size > min_size {
            file.set_len(size.saturating_sub(RELEASE_STEP_BYTES))?;
        }
        Ok(size > min_size)
    };
    let mut freed = shrink().unwrap_or(false);
    // If this use may take the whole reserve, remove the file in two cases. An empty file still
    // occupies an inode. A file that cannot be opened, for example because the process has no free
    // file descriptor, can only be freed as a whole.
    if !freed && min_size == 0 {
        freed = fs::remove_file(&path).is_ok();
    }
    if freed {
        last_used_at.insert(dir.to_path_buf(), Instant::now());
    }
    freed
}

/// Removes a reserve that occupies less disk space than its size, such as a sparse copy. Some file
/// systems report too little occupied space for every file, so that even an intact reserve is
/// removed. So call this function only when the node starts, and then call [`refill`] to create the
/// reserve again.
pub(crate) fn remove_if_sparse(dir: &Path) {
    let _guard = LAST_USED_AT.lock().unwrap_or_else(PoisonError::into_inner);
    let path = dir.join(RESERVE_FILE_NAME);
    if fs::metadata(&path).is_ok_and(|file| file.blocks() * 512 < file.len())
        && let Err(error) = fs::remove_file(&path)
    {
        log::debug!("the reserve {} cannot be removed: {error}", path.display());
    }
}

/// Refills the reserve immediately, before another program takes the free space.
pub(crate) fn refill(dir: &Path) {
    if let Ok(Some(space)) = query_free_space(dir) {
        fill(dir, space);
    }
}

/// Enlarges the reserve as far as the free space allows. Returns true if the reserve is complete.
pub(crate) fn fill(dir: &Path, space: FreeSpace) -> bool {
    let _guard = LAST_USED_AT.lock().unwrap_or_else(PoisonError::into_inner);
    enlarge(dir, space)
}

/// Like [`fill`], but does not enlarge a reserve that was used recently. Otherwise, the reserve
/// could take back the freed space before the thread that needs it has written its data.
pub(crate) fn fill_unless_recently_used(dir: &Path, space: FreeSpace) -> bool {
    let last_used_at = LAST_USED_AT.lock().unwrap_or_else(PoisonError::into_inner);
    let free_bytes = if last_used_at.get(dir).is_some_and(|at| at.elapsed() < REFILL_DELAY) {
        0
    } else if RefillGuard::exists_for(dir) {
        // An incomplete reserve counts as a shortage, which must end as soon as space is back.
        space.free_bytes.saturating_sub(MAX_RESERVE_BYTES)
    } else {
        space.free_bytes
    };
    enlarge(dir, FreeSpace { free_bytes, ..space })
}

/// Does the work of [`fill`]. The caller must hold the lock [`LAST_USED_AT`].
fn enlarge(dir: &Path, space: FreeSpace) -> bool {
    let path = dir.join(RESERVE_FILE_NAME);
    let target = target_reserve_bytes(space.total_bytes);
    let size = fs::metadata(&path).map_or(0, |file| file.len());
    let added_bytes =
        target.saturating_sub(size).min(space.free_bytes.saturating_sub(REFILL_HEADROOM_BYTES));
    if added_bytes == 0 {
        return size >= target;
    }
    let grow = || -> io::Result<()> {
        let file = private_open_options().write(true).create(true).truncate(false).open(&path)?;
        let result = allocate_range(&file, size, size + added_bytes);
        if result.is_err() {
            file.set_len(size)?;
        }
        result
    };
    let result = grow();
    if let Err(error) = &result {
        log::debug!("the reserve {} cannot be filled: {error}", path.display());
    }
    result.is_ok() && size + added_bytes >= target
}

/// Frees space for the start of the node if the disk is full. First calls `remove_dispensable`,
/// which removes dispensable data. If that is not enough, frees one part of the reserve.
pub(crate) fn free_space_for_startup(dir: &Path, remove_dispensable: impl FnOnce()) {
    let is_disk_full = || {
        query_free_space(dir)
            .is_ok_and(|space| space.is_some_and(|space| space.free_bytes < RELEASE_STEP_BYTES))
    };
    if is_disk_full() {
        remove_dispensable();
        if is_disk_full() {
            release_one_step(dir, DiskReservePurpose::Startup);
        }
    }
}

/// Allocates the file's bytes from `from` to `to`. Some file systems do not support that, or report
/// success without allocating anything. In that case, writes data that cannot be compressed.
fn allocate_range(file: &File, from: u64, to: u64) -> io::Result<()> {
    // Allocate each step separately, so that it can be freed separately: btrfs frees only whole
    // allocations.
    let mut steps = (from..to).step_by(RELEASE_STEP_BYTES as usize);
    let allocated = steps.try_for_each(|offset| {
        fallocate(file, FallocateFlags::empty(), offset, RELEASE_STEP_BYTES.min(to - offset))
    });
    if let Err(error @ (Errno::NOSPC | Errno::DQUOT)) = allocated {
        return Err(error.into());
    }
    if allocated.is_ok() && file.metadata()?.blocks() * 512 >= to {
        return Ok(());
    }
    write_incompressible(file, from, to)
}

fn write_incompressible(file: &File, from: u64, to: u64) -> io::Result<()> {
    const WRITE_CHUNK_BYTES: usize = 1 << 16;
    let mut chunk = [0; WRITE_CHUNK_BYTES];
    let mut offset = from;
    let mut rng_state = to | 1;
    while offset < to {
        for slot in chunk.as_chunks_mut().0 {
            // Generate random numbers (xorshift), because file systems cannot compress them.
            rng_state ^= rng_state << 13;
            rng_state ^= rng_state >> 7;
            rng_state ^= rng_state << 17;
            *slot = rng_state.to_le_bytes();
        }
        let length =
            WRITE_CHUNK_BYTES.min(usize::try_from(to - offset).unwrap_or(WRITE_CHUNK_BYTES));
        file.write_all_at(&chunk[..length], offset)?;
        offset += length as u64;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::dir::retry::{RetryScope, retry_with_disk_reserve};
    use std::sync::Arc;

    const AMPLE_SPACE: FreeSpace =
        FreeSpace { free_bytes: 1 << 30, total_bytes: 160 << 20, free_inodes: 1 << 20 };

    /// Number of bytes that the reserve occupies on disk, rounded down to a multiple of
    /// [`RELEASE_STEP_BYTES`], because the file system may use an additional block for metadata.
    fn allocated_bytes(dir: &Path) -> u64 {
        fs::metadata(dir.join(RESERVE_FILE_NAME))
            .map_or(0, |file| file.blocks() * 512 / RELEASE_STEP_BYTES * RELEASE_STEP_BYTES)
    }

    #[test]
    fn reserve_allocates_blocks_and_releases_them_in_steps() {
        let dir = tempfile::tempdir().unwrap();
        assert!(fill(dir.path(), AMPLE_SPACE));
        assert!(allocated_bytes(dir.path()) >= 16 << 20);
        assert!(release_one_step(dir.path(), DiskReservePurpose::Startup));
        assert_eq!(allocated_bytes(dir.path()), (16 << 20) - RELEASE_STEP_BYTES);
        assert!(fill(dir.path(), AMPLE_SPACE) && allocated_bytes(dir.path()) >= 16 << 20);
        // The reserve is freed in 64 steps. One more call removes the empty file.
        assert_eq!(
            (0..99)
                .take_while(|_| release_one_step(dir.path(), DiskReservePurpose::Startup))
                .count(),
            65
        );
        assert_eq!(allocated_bytes(dir.path()), 0);
        // The reserve grows only as long as `REFILL_HEADROOM_BYTES` bytes stay free on the disk.
        assert!(!fill(dir.path(), FreeSpace { free_bytes: REFILL_HEADROOM_BYTES, ..AMPLE_SPACE }));
        assert_eq!(allocated_bytes(dir.path()), 0);
        assert!(!fill(
            dir.path(),
            FreeSpace { free_bytes: 5 * RELEASE_STEP_BYTES + REFILL_HEADROOM_BYTES, ..AMPLE_SPACE }
        ));
        assert_eq!(allocated_bytes(dir.path()), 5 * RELEASE_STEP_BYTES);
    }

    #[test]
    fn the_reserve_is_not_refilled_until_a_second_after_its_last_use() {
        let dir = tempfile::tempdir().unwrap();
        assert!(fill_unless_recently_used(dir.path(), AMPLE_SPACE));
        let started_at = Instant::now();
        assert!(release_one_step(dir.path(), DiskReservePurpose::Startup));
        let refilled = fill_unless_recently_used(dir.path(), AMPLE_SPACE);
        assert!(!refilled || started_at.elapsed() >= REFILL_DELAY);
        let earlier = Instant::now().checked_sub(REFILL_DELAY).unwrap();
        LAST_USED_AT.lock().unwrap().insert(dir.path().to_path_buf(), earlier);
        assert!(
            fill_unless_recently_used(dir.path(), AMPLE_SPACE)
                && allocated_bytes(dir.path()) >= 16 << 20
        );
    }

    #[test]
    fn a_slow_retry_delays_the_refill_only_while_space_is_short() {
        let (dir, other_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let is_refilled_later = |dir: &Path, free_bytes| {
            LAST_USED_AT.lock().unwrap().remove(dir);
            fill_unless_recently_used(dir, FreeSpace { free_bytes, ..AMPLE_SPACE })
        };
        let mut refills = Vec::new();
        let write = || {
            refills.push(is_refilled_later(dir.path(), MAX_RESERVE_BYTES));
            if refills.len() < 3 {
                return Err(Errno::NOSPC.into());
            }
            assert!(is_refilled_later(other_dir.path(), MAX_RESERVE_BYTES));
            assert!(is_refilled_later(dir.path(), AMPLE_SPACE.free_bytes));
            Ok(())
        };
        RetryScope::new(dir.path(), DiskReservePurpose::Startup, Arc::default(), || false)
            .run(|| retry_with_disk_reserve(write))
            .unwrap();
        assert_eq!(refills, [true, false, false]);
        assert!(release_one_step(dir.path(), DiskReservePurpose::Startup));
        assert!(is_refilled_later(dir.path(), MAX_RESERVE_BYTES));
    }

    #[test]
    fn reserve_keeps_space_for_higher_priority_purposes() {
        let remaining =
            [DiskReservePurpose::Journal, DiskReservePurpose::State, DiskReservePurpose::Startup]
                .map(|reserve_use| {
                    reserve_use.min_remaining_bytes(target_reserve_bytes(AMPLE_SPACE.total_bytes))
                });
        assert_eq!(remaining, [8 << 20, 4 << 20, 0]);
    }

    #[test]
    fn sparse_file_gets_allocated_blocks() {
        for allocate in [allocate_range, write_incompressible] {
            let file = tempfile::tempfile().unwrap();
            // The file has its full size, but no blocks yet.
            file.set_len(1 << 20).unwrap();
            allocate(&file, 0, 1 << 20).unwrap();
            assert!(file.metadata().unwrap().blocks() * 512 >= 1 << 20);
        }
    }
}
