//! Stores a single value in sled 0.34.7: the manifest, which lists the tables of a state. Each
//! write replaces the value atomically. No other module uses sled or knows its files.
//!
//! sled alone is not reliable enough, so this module takes precautions:
//!
//! - The `sled_fsync` module replaces sled's flush, and each start tests the replacement.
//! - Values stay small, because sled never flushes large values.
//! - Incomplete snapshot files of sled are removed after a crash.
//! - Panics of sled on damaged data are caught.

use super::sled_fsync;
use super::table::parse_table_name;
use crate::storage::dir::files::sync_dir;
use crate::storage::dir::retry::{retry_on_disk_full, retry_on_fd_limit};
use crate::storage::error::{Corruption, OpenError, StorageFailure};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::symlink;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const MANIFEST_KEY: &[u8] = b"m";
const PROBE_KEY: &[u8] = b"p";
/// Size of sled's segments in bytes. sled holds a few of them in memory.
const SLED_SEGMENT_BYTES: usize = 128 << 10;
/// Maximum length of a value in bytes: a quarter of a segment, minus sled's overhead. sled would
/// write larger values to separate files, which it never flushes.
const MAX_VALUE_BYTES: usize = SLED_SEGMENT_BYTES / 4 - (1 << 10);
/// Size of sled's cache in bytes. It is small, since there is hardly anything to cache.
const SLED_CACHE_BYTES: u64 = 1 << 20;

/// A store for one value. It must not be used after an error.
pub(crate) struct ManifestStore {
    dir: PathBuf,
    name: String,
    /// The open sled database. `None` after a failed operation, so that the next attempt opens the
    /// database again.
    db: Option<sled::Db>,
}

impl ManifestStore {
    /// Opens the existing store in `dir`. Error messages call it `name`.
    pub(crate) fn open(dir: &Path, name: &str) -> Result<Self, OpenError> {
        // sled would create missing files, and turn a lost state into an empty one.
        for file in ["conf", "db"] {
            if !dir.join(file).is_file() {
                return Err(
                    Corruption::new("this file is missing", format!("{name}/{file}")).into()
                );
            }
        }
        Self::open_or_create(dir, name)
    }

    /// Like [`Self::open`], but creates an empty store if there is none.
    pub(crate) fn open_or_create(dir: &Path, name: &str) -> Result<Self, OpenError> {
        let mut store = Self { dir: dir.to_path_buf(), name: name.to_owned(), db: None };
        store.retry_with_reopen(|_| Ok(()))?;
        Ok(store)
    }

    /// The value, if there is one.
    pub(crate) fn read(&self) -> Result<Option<Vec<u8>>, OpenError> {
        let value = self.db.as_ref().map(|db| catch_sled_panic(|| db.get(MANIFEST_KEY)));
        let value = value.transpose().map_err(|error| match error.raw_os_error() {
            Some(_) => OpenError::io("read", &self.dir)(error),
            None => Corruption::new(error.to_string(), &self.name).into(),
        })?;
        Ok(value.flatten().map(|value| value.to_vec()))
    }

    /// Replaces the value atomically and durably.
    pub(crate) fn write(&mut self, value: &[u8]) -> Result<(), StorageFailure> {
        if value.len() > MAX_VALUE_BYTES {
            return Err(StorageFailure::Refused(format!(
                "the list of the tables in {} would take {} bytes, of {MAX_VALUE_BYTES} at most: there are \
                 too many tables, because merging them failed or did not keep up. What was stored \
                 before is whole, and the next start merges them",
                self.dir.display(),
                value.len()
            )));
        }
        self.update_and_flush(MANIFEST_KEY, |_| value.to_vec())
            .and_then(|()| check_no_blobs(&self.dir))
            .map_err(StorageFailure::from_open_error)
    }

    /// Checks that sled's flushes reach the disk: writes a changed value, and checks that sled has
    /// called the flush function of the `sled_fsync` module.
    pub(crate) fn verify_flush(&mut self) -> Result<(), OpenError> {
        self.update_and_flush(PROBE_KEY, |old_value| {
            let old_value =
                old_value.and_then(|raw| Some(u64::from_be_bytes(raw.try_into().ok()?)));
            old_value.unwrap_or(0).wrapping_add(1).to_be_bytes().to_vec()
        })
    }

    fn update_and_flush(
        &mut self,
        key: &[u8],
        new_value: impl Fn(Option<&[u8]>) -> Vec<u8>,
    ) -> Result<(), OpenError> {
        let flushes_before = sled_fsync::flush_count();
        self.retry_with_reopen(|db| {
            let old_value = db.get(key)?;
            db.insert(key, new_value(old_value.as_deref()))?;
            db.flush()
        })?;
        // If the number of flushes is unchanged, sled has not called the flush function of the
        // `sled_fsync` module.
        if sled_fsync::flush_count() == flushes_before { Err(OpenError::NoFlush) } else { Ok(()) }
    }

    /// Runs an operation on sled, and retries while the disk is full. After an error, sled refuses
    /// all operations, and its data in memory is unreliable. So sled is opened again from its
    /// files.
    ///
    /// Never retries after a failed flush. The system may have discarded the unwritten data, and
    /// would report success for the next flush.
    fn retry_with_reopen<T>(
        &mut self,
        work: impl Fn(&sled::Db) -> sled::Result<T>,
    ) -> Result<T, OpenError> {
        let mut attempt = || -> io::Result<T> {
            let db = match self.db.take() {
                Some(db) => db,
                None => open_sled(&self.dir, &self.name).map_err(OpenError::into_io)?,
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
        let result = retry_on_disk_full(|| retry_on_fd_limit(&mut attempt));
        result.map_err(|error| OpenError::from_io("write to", &self.dir, error))
    }

    /// Flushes all of sled's files and their directory. sled itself never flushes the file `conf`
    /// or the directory.
    pub(crate) fn sync_files(&self) -> io::Result<()> {
        for entry in retry_on_fd_limit(|| fs::read_dir(&self.dir))? {
            let path = entry?.path();
            retry_on_fd_limit(|| File::open(&path))?.sync_all()?;
        }
        sync_dir(&self.dir)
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
fn catch_sled_panic<T>(run: impl FnOnce() -> sled::Result<T>) -> io::Result<T> {
    match catch_unwind(AssertUnwindSafe(run)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(sled::Error::Io(error))) => Err(error),
        Ok(Err(error)) => Err(io::Error::other(error)),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
            Err(io::Error::other(format!("sled gave up: {}", text.unwrap_or("no reason given"))))
        }
    }
}

fn open_sled(dir: &Path, name: &str) -> Result<sled::Db, OpenError> {
    remove_incomplete_snapshots(dir).map_err(OpenError::io("tidy", dir))?;
    check_no_blobs(dir)?;
    let config = sled::Config::new()
        .path(dir)
        .mode(sled::Mode::LowSpace)
        .cache_capacity(SLED_CACHE_BYTES)
        .segment_size(SLED_SEGMENT_BYTES)
        .use_compression(false)
        .flush_every_ms(None);
    let deadline = Instant::now() + Duration::from_secs(5);
    loop {
        match catch_unwind(AssertUnwindSafe(|| config.open())) {
            Ok(Ok(db)) => return Ok(db),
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

/// Number of flushes of manifests that have failed in this process.
pub(crate) fn failed_flush_count() -> u64 {
    sled_fsync::failed_flush_count()
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_blob_directory_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        check_no_blobs(dir.path()).unwrap();
        fs::write(dir.path().join("blobs"), "").unwrap();
        assert!(matches!(check_no_blobs(dir.path()), Err(OpenError::Io { .. })));
    }

    #[test]
    fn oversized_values_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let largest = |n: u8| vec![n; MAX_VALUE_BYTES];
        for round in 0..3 {
            let mut store = ManifestStore::open_or_create(dir.path(), "state").unwrap();
            store.verify_flush().unwrap();
            // Write often enough that sled also consolidates the page that contains the value.
            for n in 0..40 {
                store.write(&largest(round + n)).unwrap();
            }
            let error = store.write(&vec![0xff; MAX_VALUE_BYTES + 1]).unwrap_err().into_message();
            assert!(error.contains("too many tables"), "{error}");
            assert_eq!(store.read().unwrap(), Some(largest(round + 39)));
            drop(store);
            let store = ManifestStore::open(dir.path(), "state").unwrap();
            assert_eq!(store.read().unwrap(), Some(largest(round + 39)));
        }
    }
}
