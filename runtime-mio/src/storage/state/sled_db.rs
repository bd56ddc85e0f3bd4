//! A database of sled 0.34.7. Only this module and `sled_pages` know its files.
//!
//! sled alone is not reliable enough, so this module takes precautions:
//!
//! - The `sled_fsync` module replaces sled's flush, and each start tests the replacement.
//! - sled never flushes large values, so callers keep them small, and each write checks that.
//! - Incomplete snapshot files of sled are removed after a crash.
//! - Panics of sled on damaged data are caught.
//! - The `sled_pages` module finds a kind of damage on which a lookup would never return.
//! - The `sled_cache` module makes sled evict large pages.

use super::sled_cache::record_accesses;
use super::sled_fsync;
use super::sled_pages::find_merge_of_free_page;
use super::table::parse_table_name;
use crate::storage::dir::files::sync_dir;
use crate::storage::dir::retry::{retry_on_disk_full, retry_on_fd_limit};
use crate::storage::error::{Corruption, OpenError};
use crate::storage::heap::trim_heap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::symlink;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The tree that [`SledDb::clean_segments`] changes. Its content has no meaning.
const CLEANER_TREE: &str = "cleaner";
/// sled consolidates a page after this many changes.
const WRITES_PER_CONSOLIDATION: u8 = 10;

#[derive(Clone, Copy)]
pub(super) struct SledSizes {
    /// sled holds a few segments in memory. It would write a page above a quarter of this size to a
    /// separate file.
    pub(super) segment_bytes: usize,
    pub(super) cache_bytes: u64,
}

/// It must not be used after an error.
pub(super) struct SledDb {
    dir: PathBuf,
    name: String,
    sizes: SledSizes,
    /// `None` after a failed operation, so that the next attempt opens the database again.
    db: Option<sled::Db>,
}

impl SledDb {
    /// Opens the existing database in `dir`. Error messages call it `name`.
    pub(super) fn open(dir: &Path, name: &str, sizes: SledSizes) -> Result<Self, OpenError> {
        // sled would create missing files, and turn a lost state into an empty one.
        for file in ["conf", "db"] {
            if !dir.join(file).is_file() {
                return Err(
                    Corruption::new("this file is missing", format!("{name}/{file}")).into()
                );
            }
        }
        Self::open_or_create(dir, name, sizes)
    }

    /// Like [`Self::open`], but creates an empty database if there is none.
    pub(super) fn open_or_create(
        dir: &Path,
        name: &str,
        sizes: SledSizes,
    ) -> Result<Self, OpenError> {
        let mut store = Self { dir: dir.to_path_buf(), name: name.to_owned(), sizes, db: None };
        store
            .retry_with_reopen(|_| Ok(()))
            .map_err(|it| OpenError::from_io("write to", dir, it))?;
        Ok(store)
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn file_bytes(&self) -> io::Result<u64> {
        Ok(fs::metadata(self.dir.join("db"))?.len())
    }

    /// For reading. The database stays locked until all clones are dropped.
    pub(super) fn handle(&self) -> Result<&sled::Db, OpenError> {
        let closed = || OpenError::io("read", &self.dir)(io::ErrorKind::NotConnected.into());
        self.db.as_ref().ok_or_else(closed)
    }

    /// Frees the cache. The next operation opens the database again, and must then read all that was
    /// written since it was last opened.
    pub(super) fn close(&mut self) {
        if self.db.take().is_some() {
            // The pages lie between the values of the tree, so larger values cannot reuse their space.
            trim_heap();
        }
    }

    /// Even a read may write: sled splits and merges pages, and evicts them from its cache.
    pub(super) fn get(&mut self, key: &[u8]) -> Result<Option<sled::IVec>, OpenError> {
        let read = |db: &sled::Db| {
            let value = db.get(key)?;
            record_accesses(db, key, value.as_ref().map_or(0, |value| value.len()))?;
            Ok(value)
        };
        self.retry_with_reopen(read).map_err(|error| {
            error.downcast().unwrap_or_else(|error| read_error(error, &self.dir, &self.name))
        })
    }

    /// Runs `write`, and makes its changes durable. On a full disk, `write` is repeated, and may
    /// then find some of its changes.
    pub(super) fn write_and_flush(
        &mut self,
        mut write: impl FnMut(&sled::Db) -> sled::Result<()>,
    ) -> Result<(), OpenError> {
        self.retry_with_reopen(|db| write(db).and_then(|()| db.flush()))
            .map_err(|error| OpenError::from_io("write to", &self.dir, error))?;
        check_no_blobs(&self.dir)
    }

    /// Lets sled move up to `page_count` pages out of segments that are at least half empty, so that
    /// it can reuse those segments.
    ///
    /// sled leaves this work to its flush thread, which must stay off because it only logs a failed
    /// flush. Apart from that thread, sled moves one page whenever it consolidates another one. So
    /// this method keeps changing a tiny page that holds no data.
    pub(super) fn clean_segments(&mut self, page_count: u64) -> Result<(), OpenError> {
        self.write_and_flush(|db| {
            let tree = db.open_tree(CLEANER_TREE)?;
            for _ in 0..page_count {
                // sled ignores a write that does not change the value.
                for value in 0..WRITES_PER_CONSOLIDATION {
                    tree.insert([], &[value])?;
                }
            }
            Ok(())
        })
    }

    /// Runs an operation on sled, and retries while the disk is full. After an error, sled refuses
    /// all operations, and its data in memory is unreliable. So sled is opened again from its
    /// files.
    ///
    /// Never retries after a failed flush. The system may have discarded the unwritten data, and
    /// would report success for the next flush.
    fn retry_with_reopen<T>(
        &mut self,
        mut work: impl FnMut(&sled::Db) -> sled::Result<T>,
    ) -> io::Result<T> {
        let mut attempt = || -> io::Result<T> {
            let db = match self.db.take() {
                Some(db) => db,
                None => open_sled(&self.dir, &self.name, self.sizes).map_err(OpenError::into_io)?,
            };
            let result = catch_sled_panic(|| work(&db))?;
            self.db = Some(db);
            Ok(result)
        };
        let mut attempt = || {
            let failures_before = sled_fsync::failed_flush_count();
            attempt().map_err(|error| {
                if sled_fsync::failed_flush_count() > failures_before {
                    io::Error::other(format!("the disk failed to flush data: {error}"))
                } else {
                    error
                }
            })
        };
        retry_on_disk_full(|| retry_on_fd_limit(&mut attempt))
    }

    /// Flushes all of sled's files, their directory and its name. sled itself never flushes the
    /// file `conf` or a directory.
    pub(super) fn sync_files(&self) -> Result<(), OpenError> {
        let sync = || {
            for entry in retry_on_fd_limit(|| fs::read_dir(&self.dir))? {
                let path = entry?.path();
                retry_on_fd_limit(|| File::open(&path))?.sync_all()?;
            }
            sync_dir(&self.dir)?;
            self.dir.parent().map_or(Ok(()), sync_dir)
        };
        sync().map_err(OpenError::io("flush", &self.dir))
    }
}

/// Sets or removes an entry.
pub(super) fn write_entry(db: &sled::Db, key: &[u8], value: Option<&[u8]>) -> sled::Result<()> {
    let old = value.map_or_else(|| db.remove(key), |value| db.insert(key, value))?;
    record_accesses(db, key, value.or(old.as_deref()).map_or(0, <[u8]>::len))
}

/// Tells damage from errors of the system, of which sled keeps the kind, but not always the code.
pub(super) fn read_error(error: io::Error, dir: &Path, name: &str) -> OpenError {
    match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
            Corruption::new(error.to_string(), name).into()
        }
        _ => OpenError::io("read", dir)(error),
    }
}

/// Copies the store in `from` to the new directory `to`. sled changes its files when it opens them,
/// so a reader that must change nothing opens a copy. The tables beside the store are large and
/// never change, so the copy only contains links to them.
pub(crate) fn copy_for_reading(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(fs::canonicalize(from)?)? {
        let entry = entry?;
        let to = to.join(entry.file_name());
        if entry.file_name().to_str().and_then(parse_table_name).is_some() {
            symlink(entry.path(), to)?;
        } else if entry.file_type()?.is_dir() {
            copy_for_reading(&entry.path(), &to)?;
        } else {
            fs::copy(entry.path(), to)?;
        }
    }
    Ok(())
}

/// Runs an operation on sled, and turns its panics into errors.
pub(super) fn catch_sled_panic<T>(run: impl FnOnce() -> sled::Result<T>) -> io::Result<T> {
    match catch_unwind(AssertUnwindSafe(run)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(sled::Error::Io(error))) => Err(error),
        Ok(Err(error)) => Err(io::Error::new(io::ErrorKind::InvalidData, error)),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
            let text = format!("sled gave up: {}", text.unwrap_or("no reason given"));
            Err(io::Error::new(io::ErrorKind::InvalidData, text))
        }
    }
}

fn open_sled(dir: &Path, name: &str, sizes: SledSizes) -> Result<sled::Db, OpenError> {
    remove_incomplete_snapshots(dir).map_err(OpenError::io("tidy", dir))?;
    check_no_blobs(dir)?;
    let config = sled::Config::new()
        .path(dir)
        .mode(sled::Mode::LowSpace)
        .cache_capacity(sizes.cache_bytes)
        .segment_size(sizes.segment_bytes)
        .use_compression(false)
        .flush_every_ms(None);
    let deadline = Instant::now() + Duration::from_secs(5);
    loop {
        match catch_unwind(AssertUnwindSafe(|| config.open())) {
            Ok(Ok(db)) => return check_pages(&db, dir, name).map(|()| db),
            // This process has locked the data directory, so no other process uses the store. But
            // sled releases its own lock only when its last background job ends. So if this process
            // has just closed the store, wait until sled releases the lock.
            Ok(Err(sled::Error::Io(error)))
                if error.to_string().contains("could not acquire lock")
                    && Instant::now() < deadline =>
            {
                std::thread::sleep(Duration::from_millis(5));
            }
            Ok(Err(sled::Error::Io(error))) if error.kind() != io::ErrorKind::InvalidData => {
                return Err(OpenError::io("open", dir)(error));
            }
            // Another release created the database, with settings that this release cannot use.
            Ok(Err(sled::Error::Unsupported(reason))) => {
                return Err(OpenError::Settings { file: dir.join("conf"), why: reason });
            }
            Ok(Err(error)) => return Err(Corruption::new(error.to_string(), name).into()),
            Err(_) => return Err(Corruption::new("sled gave up reading it", name).into()),
        }
    }
}

fn check_pages(db: &sled::Db, dir: &Path, name: &str) -> Result<(), OpenError> {
    let found = catch_sled_panic(|| find_merge_of_free_page(db));
    match found.map_err(|error| read_error(error, dir, name))? {
        Some(id) => Err(Corruption::new(format!("page {id} is lost"), format!("{name}/db")).into()),
        None => Ok(()),
    }
}

/// Removes incomplete snapshot files, which remain after a crash. sled does not need these files,
/// but cannot open the store while they exist.
fn remove_incomplete_snapshots(dir: &Path) -> io::Result<()> {
    let entries = match retry_on_fd_limit(|| fs::read_dir(dir)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "generating") {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

/// Checks that there are no values in separate files, because sled never flushes those.
fn check_no_blobs(dir: &Path) -> Result<(), OpenError> {
    let blobs_dir = dir.join("blobs");
    let mut blobs = match retry_on_fd_limit(|| fs::read_dir(&blobs_dir)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        blobs => blobs.map_err(OpenError::io("list", &blobs_dir))?,
    };
    if blobs.next().is_none() {
        return Ok(());
    }
    let name = dir.file_name().unwrap_or_default().to_string_lossy();
    let description = "a value is kept outside of the store, where it is not flushed";
    Err(Corruption::new(description, format!("{name}/blobs")).into())
}

/// Number of flushes of sled that have failed in this process.
pub(crate) fn failed_flush_count() -> u64 {
    sled_fsync::failed_flush_count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;
    use std::ops::Range;

    #[test]
    fn full_disk_is_no_damage_although_sled_drops_its_code() {
        let copy = sled::Error::Io(io::Error::from_raw_os_error(libc::ENOSPC)).clone();
        let error = catch_sled_panic::<()>(|| Err(copy)).unwrap_err();
        assert_matches!(read_error(error, Path::new("dir"), "dir"), OpenError::Io { .. });
    }

    #[test]
    fn unreadable_blob_directory_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        check_no_blobs(dir.path()).unwrap();
        fs::write(dir.path().join("blobs"), "").unwrap();
        assert_matches!(check_no_blobs(dir.path()), Err(OpenError::Io { .. }));
    }

    const SIZES: SledSizes = SledSizes { segment_bytes: 16 << 10, cache_bytes: 1 << 20 };
    // What follows the checksum in the messages with which the root page begins and ends a merge.
    // The last byte of the first is the child.
    const MERGE_INTENTION: [u8; 6] = [10, 2, 0, 3, 2, 4];
    const MERGE_CONFIRMATION: [u8; 5] = [10, 1, 0, 3, 3];
    const CHECKSUM_BYTES: usize = 4;

    fn find_message(file: &[u8], message: &[u8]) -> Range<usize> {
        let offset = file.windows(message.len()).position(|bytes| bytes == message).unwrap();
        offset - CHECKSUM_BYTES..offset + message.len()
    }

    /// A store in which sled has split a page, and has merged the halves again.
    struct MergedStore {
        dir: tempfile::TempDir,
        file: Vec<u8>,
        /// The place of the message that ends the merge.
        confirmation: Range<usize>,
    }

    impl MergedStore {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let mut store = SledDb::open_or_create(dir.path(), "merged", SIZES).unwrap();
            let split_and_merge = |db: &sled::Db| {
                (0..20_u8).try_for_each(|key| db.insert([key], "value").map(drop))?;
                (1..20_u8).rev().try_for_each(|key| db.remove([key]).map(drop))
            };
            store.write_and_flush(split_and_merge).unwrap();
            let file = fs::read(dir.path().join("db")).unwrap();
            let confirmation = find_message(&file, &MERGE_CONFIRMATION);
            Self { dir, file, confirmation }
        }

        /// Returns a copy of the store whose file `db` has the given content.
        fn copy_with(&self, file: &[u8]) -> tempfile::TempDir {
            let copy = tempfile::tempdir().unwrap();
            fs::copy(self.dir.path().join("conf"), copy.path().join("conf")).unwrap();
            fs::write(copy.path().join("db"), file).unwrap();
            copy
        }
    }

    #[test]
    fn merge_of_a_free_page_is_reported_at_every_start() {
        let store = MergedStore::new();
        let mut file = store.file.clone();
        file.drain(store.confirmation.clone());
        let copy = store.copy_with(&file);
        for _ in 0..2 {
            let Err(OpenError::Damaged(damage)) = SledDb::open(copy.path(), "copy", SIZES) else {
                panic!("the damage is not reported, so a lookup would never return");
            };
            assert_eq!(damage.to_string(), "copy/db: page 4 is lost");
        }
    }

    #[test]
    fn merge_that_a_crash_has_interrupted_is_no_damage() {
        let store = MergedStore::new();
        let Range { start, end } = store.confirmation;
        for length in [start - 1, start, end, store.file.len()] {
            let copy = store.copy_with(&store.file[..length]);
            let mut opened = SledDb::open(copy.path(), "copy", SIZES).unwrap();
            assert_eq!(opened.get(&[0]).unwrap().unwrap(), "value", "with {length} bytes");
        }
    }

    #[test]
    fn damaged_id_of_a_child_is_not_taken_for_a_lost_page() {
        let store = MergedStore::new();
        let copy = store.copy_with(&store.file[..store.confirmation.start]);
        let opened = SledDb::open(copy.path(), "copy", SIZES).unwrap();
        // This stands for an old message, which sled's recovery does not verify again.
        let mut file = fs::read(copy.path().join("db")).unwrap();
        let intention = find_message(&file, &MERGE_INTENTION);
        file[intention.end - 1] = 200;
        fs::write(copy.path().join("db"), file).unwrap();
        check_pages(opened.handle().unwrap(), copy.path(), "copy").unwrap();
    }
}
