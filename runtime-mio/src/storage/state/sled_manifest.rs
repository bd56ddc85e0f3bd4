//! Stores the manifest of a state as a single value in sled. Each write replaces it atomically.

use super::manifest::generation_name;
use super::sled_db::{SledDb, SledSizes};
use super::sled_fsync;
use crate::storage::error::{Corruption, OpenError, StorageFailure};
use std::path::Path;

const MANIFEST_KEY: &[u8] = b"m";
const PROBE_KEY: &[u8] = b"p";
/// The cache is small, since there is hardly anything to cache.
const SIZES: SledSizes = SledSizes { segment_bytes: 128 << 10, cache_bytes: 1 << 20 };
/// Maximum length of a value in bytes: a quarter of a segment, minus sled's overhead.
const MAX_VALUE_BYTES: usize = SIZES.segment_bytes / 4 - (1 << 10);

/// It must not be used after an error.
pub(super) struct ManifestStore(SledDb);

impl ManifestStore {
    /// Opens the store of an existing generation, and reads its manifest.
    pub(super) fn open(parent: &Path, generation: u64) -> Result<(Self, Vec<u8>), OpenError> {
        let name = generation_name(generation);
        let mut db = SledDb::open(&parent.join(&name), &name, SIZES)?;
        let missing = || Corruption::new("the state's position is missing", &name);
        let manifest = db.get(MANIFEST_KEY)?.ok_or_else(missing)?.to_vec();
        Ok((Self(db), manifest))
    }

    /// Creates an empty store in `dir` if there is none. Error messages call it `name`.
    pub(super) fn open_or_create(dir: &Path, name: &str) -> Result<Self, OpenError> {
        SledDb::open_or_create(dir, name, SIZES).map(Self)
    }

    /// Replaces the value atomically and durably.
    pub(super) fn write(&mut self, value: &[u8]) -> Result<(), StorageFailure> {
        if value.len() > MAX_VALUE_BYTES {
            return Err(StorageFailure::Refused(format!(
                "the list of the tables in {} would take {} bytes, of {MAX_VALUE_BYTES} at most: there are \
                 too many tables, because merging them failed or did not keep up. What was stored \
                 before is whole, and the next start merges them",
                self.0.dir().display(),
                value.len()
            )));
        }
        self.update_and_flush(MANIFEST_KEY, |_| value.to_vec())
            .map_err(StorageFailure::from_open_error)
    }

    /// Like [`Self::write`], for the first manifest of a store. Its files may be new.
    pub(super) fn publish(&mut self, value: &[u8]) -> Result<(), StorageFailure> {
        self.write(value)?;
        self.0.sync_files().map_err(StorageFailure::from_open_error)
    }

    /// Flushes what an earlier process has written, and checks that sled's flushes reach the disk.
    pub(super) fn make_durable(&mut self) -> Result<(), OpenError> {
        self.update_and_flush(PROBE_KEY, |old_value| {
            let old_value =
                old_value.and_then(|raw| Some(u64::from_be_bytes(raw.try_into().ok()?)));
            old_value.unwrap_or(0).wrapping_add(1).to_be_bytes().to_vec()
        })?;
        self.0.sync_files()
    }

    fn update_and_flush(
        &mut self,
        key: &[u8],
        new_value: impl Fn(Option<&[u8]>) -> Vec<u8>,
    ) -> Result<(), OpenError> {
        let flushes_before = sled_fsync::flush_count();
        self.0
            .write_and_flush(|db| db.insert(key, new_value(db.get(key)?.as_deref())).map(drop))?;
        // If the number of flushes is unchanged, sled has not called the flush function of the
        // `sled_fsync` module.
        if sled_fsync::flush_count() == flushes_before { Err(OpenError::NoFlush) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oversized_values_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let largest = |n: u8| vec![n; MAX_VALUE_BYTES];
        for round in 0..3 {
            let mut store =
                ManifestStore::open_or_create(&dir.path().join(generation_name(0)), "state")
                    .unwrap();
            store.make_durable().unwrap();
            // Write often enough that sled also consolidates the page that contains the value.
            for n in 0..40 {
                store.write(&largest(round + n)).unwrap();
            }
            let error = store.write(&vec![0xff; MAX_VALUE_BYTES + 1]).unwrap_err().into_message();
            assert!(error.contains("too many tables"), "{error}");
            assert_eq!(store.0.get(MANIFEST_KEY).unwrap().unwrap(), largest(round + 39));
            drop(store);
            assert_eq!(ManifestStore::open(dir.path(), 0).unwrap().1, largest(round + 39));
        }
    }
}
