//! Decides when sled's segments are cleaned, and for how long.
//!
//! A single page that is still needed keeps sled from reusing a whole segment. Cleaning moves such
//! pages, but can multiply the bytes that sled writes. So it runs only while the file is far larger
//! than the data.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The manual tells users to allow this multiple of the data's size.
const MAX_SPACE_AMPLIFICATION: u64 = 10;
/// Even a tiny state needs a few segments.
const MIN_FILE_BYTES: u64 = 16 << 20;
/// sled does not tell how many pages wait to be moved, so the work is in proportion to the last
/// checkpoint, and ends on an idle node.
const PAGES_PER_PIECE: u64 = 4;
/// The next checkpoint may be waiting for a step.
const PAGES_PER_STEP: u64 = 128;

/// The total size of the entries' keys and values. It is not stored, because a start and a received
/// snapshot both verify all entries, and so find it.
#[derive(Clone, Default)]
pub(super) struct DataSize(Arc<AtomicU64>);

impl DataSize {
    pub(super) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn set(&self, bytes: u64) {
        self.0.store(bytes, Ordering::Relaxed);
    }
}

#[derive(Default)]
pub(super) struct Cleaner {
    pub(super) data_size: DataSize,
    remaining_pages: u64,
}

impl Cleaner {
    pub(super) fn on_checkpoint(&mut self, piece_count: u64, data_bytes: u64) {
        self.data_size.set(data_bytes);
        self.remaining_pages = piece_count * PAGES_PER_PIECE;
    }

    /// The number of pages that the next step may move. `None` if no step is due.
    pub(super) fn next_step(&mut self, file_bytes: u64) -> Option<u64> {
        let max_file_bytes = (self.data_size.get() * MAX_SPACE_AMPLIFICATION).max(MIN_FILE_BYTES);
        if file_bytes <= max_file_bytes || self.remaining_pages == 0 {
            return None;
        }
        let page_count = self.remaining_pages.min(PAGES_PER_STEP);
        self.remaining_pages -= page_count;
        Some(page_count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::iter;

    const MIB: u64 = 1 << 20;

    fn steps(piece_count: u64, data_bytes: u64, file_bytes: u64) -> Vec<u64> {
        let mut cleaner = Cleaner::default();
        cleaner.on_checkpoint(piece_count, data_bytes);
        iter::from_fn(|| cleaner.next_step(file_bytes)).collect()
    }

    #[test]
    fn file_far_larger_than_its_data_is_cleaned_in_proportion_to_the_checkpoint() {
        assert_eq!(steps(1, 3 * MIB, 31 * MIB), [4]);
        assert_eq!(steps(70, 3 * MIB, 31 * MIB), [128, 128, 24]);
    }

    #[test]
    fn file_of_the_usual_size_is_not_cleaned() {
        assert!(steps(70, 3 * MIB, 30 * MIB).is_empty());
        assert!(steps(70, 100, 16 * MIB).is_empty());
    }

    #[test]
    fn nothing_is_cleaned_without_a_change() {
        assert!(steps(0, 3 * MIB, 100 * MIB).is_empty());
        assert_eq!(Cleaner::default().next_step(100 * MIB), None);
    }
}
