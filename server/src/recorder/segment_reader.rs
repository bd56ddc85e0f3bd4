//! Reads the entries to which a log of release 0.8.0 refers.

use super::error::HistoryError;
use super::files::{list_segments, log_path, unless_missing};
use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Range;
use std::path::PathBuf;
use zabkeeper_core::zab::Entry;
use zabkeeper_runtime_mio::storage::read_span;

/// This is twice as many segments as a pair has by default.
const MAX_OPEN_SEGMENTS: usize = 128;

/// Names consecutive records in a linked segment.
pub(super) struct SegmentReference {
    /// The revision in the name of the link.
    pub(super) revision: u64,
    pub(super) offsets: Range<usize>,
}

impl SegmentReference {
    pub(super) const ENCODED_BYTES: usize = 3 * 8;

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (numbers, []) = bytes.as_chunks::<8>() else { return None };
        let [revision, start, end] = <[_; 3]>::try_from(numbers).ok()?.map(u64::from_le_bytes);
        Some(Self { revision, offsets: start.try_into().ok()?..end.try_into().ok()? })
    }
}

pub(super) struct SegmentReader {
    pub(super) dir: PathBuf,
    open_files: BTreeMap<u64, File>,
}

impl SegmentReader {
    pub(super) const fn new(dir: PathBuf) -> Self {
        Self { dir, open_files: BTreeMap::new() }
    }

    /// Keeps the segments readable if the recorder deletes them. A later read reports any error.
    pub(super) fn keep_open(&mut self) {
        let segments = list_segments(&self.dir).unwrap_or_default();
        for revision in segments.into_keys().take(MAX_OPEN_SEGMENTS) {
            if let Ok(file) = File::open(log_path(&self.dir, revision)) {
                self.open_files.insert(revision, file);
            }
        }
    }

    /// All entries of the records. `None` if the segment is missing, or lacks these records.
    pub(super) fn read(
        &self,
        reference: &SegmentReference,
    ) -> Result<Option<Vec<Entry>>, HistoryError> {
        let path = log_path(&self.dir, reference.revision);
        let offsets = reference.offsets.clone();
        let result = match self.open_files.get(&reference.revision) {
            Some(file) => read_span(file, offsets),
            None => File::open(&path).and_then(|file| read_span(&file, offsets)),
        };
        let entries =
            unless_missing(result).map_err(|error| HistoryError::unreadable(&path, error))?;
        Ok(entries.flatten())
    }
}
