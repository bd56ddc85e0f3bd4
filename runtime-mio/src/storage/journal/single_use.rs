//! Single-use segments, which the history keeps through a hard link instead of copying their large
//! values.
//!
//! Such a segment is larger than an ordinary one, and no release recycles a segment of another size.
//! So its records never change, even after a rollback, and the journal need not know of the link.
//!
//! Filling each new file with zeros would cost as much as the copy, so its space is only reserved.
//! A flush that enters a reserved block must also write metadata, which only a large flush can
//! afford. If the flushes become small, the journal therefore writes zeros ahead of them.

use super::direct_io::BLOCK_BYTES;
use std::mem;
use zabkeeper_core::zab::{Entry, Record};

/// Smaller entries are copied even if they come in large flushes, because the disk does not limit
/// their rate, and every release can read a copy.
const MIN_LARGE_ENTRY_BYTES: usize = 8 << 10;
const MIN_LARGE_FLUSH_BYTES: usize = 32 << 10;
const MAX_ZERO_BYTES: usize = 64 << 10;
/// The room for the head of a segment, and for small records between the large ones.
const SLACK_BYTES: u64 = 16 << 10;

/// The size of a segment that records like its first one fill, since unused space would count
/// towards the size of the history.
pub(super) fn single_use_bytes(segment_bytes: u64, record_bytes: usize) -> u64 {
    let bytes = segment_bytes.next_multiple_of(record_bytes as u64) + SLACK_BYTES;
    bytes.next_multiple_of(BLOCK_BYTES as u64)
}

/// What has been written to the current segment.
#[derive(Default)]
pub(crate) struct SegmentUsage {
    unflushed_large_bytes: usize,
    /// The bytes of the large entries in large flushes.
    large_bytes: u64,
    large_flushes: usize,
    /// The bytes of the flushes without a large entry.
    small_write_bytes: usize,
    /// The bytes flushed since the last large flush.
    small_flush_bytes: usize,
    /// The offset up to which zeros were written ahead.
    zeroed_offset: u64,
}

impl SegmentUsage {
    pub(super) fn on_record(&mut self, record: &Record) {
        if let Record::Append { entries, .. } = record {
            let sizes = entries.iter().map(Entry::size);
            self.unflushed_large_bytes +=
                sizes.filter(|size| *size >= MIN_LARGE_ENTRY_BYTES).sum::<usize>();
        }
    }

    pub(super) fn on_flush(&mut self, bytes: usize) {
        let large_bytes = mem::take(&mut self.unflushed_large_bytes);
        if large_bytes == 0 {
            self.small_write_bytes += bytes;
        }
        if bytes >= MIN_LARGE_FLUSH_BYTES {
            self.large_flushes += 1;
            self.large_bytes += large_bytes as u64;
            self.small_flush_bytes = 0;
        } else {
            self.small_flush_bytes += bytes;
        }
    }

    /// True if large values take three quarters of the used bytes, and small writes between them have
    /// rarely entered a new block.
    pub(super) fn is_mostly_large(&self, used_bytes: u64) -> bool {
        let small_write_blocks = self.small_write_bytes / BLOCK_BYTES;
        self.large_bytes >= used_bytes / 4 * 3 && small_write_blocks <= self.large_flushes / 4
    }

    /// The number of zeros to add to a flush that ends at `offset`. It grows with the series of small
    /// flushes, so that those between large values cause few zeros.
    pub(super) fn take_zero_bytes(&mut self, offset: u64, file_bytes: u64) -> usize {
        if self.small_flush_bytes < BLOCK_BYTES || offset <= self.zeroed_offset {
            return 0;
        }
        let remaining = usize::try_from(file_bytes - offset).unwrap_or(usize::MAX);
        let bytes = self.small_flush_bytes.min(MAX_ZERO_BYTES).min(remaining);
        self.zeroed_offset = offset + bytes as u64;
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The zeros that are added to a series of flushes which fills a segment.
    fn zeros(flush_sizes: &[usize]) -> Vec<usize> {
        let file_bytes = flush_sizes.iter().sum::<usize>() as u64;
        let mut usage = SegmentUsage::default();
        let mut offset = 0;
        let mut zeros = Vec::new();
        for bytes in flush_sizes {
            offset += *bytes as u64;
            usage.on_flush(*bytes);
            let zero_bytes = usage.take_zero_bytes(offset, file_bytes);
            assert!(offset + zero_bytes as u64 <= file_bytes);
            zeros.extend((zero_bytes > 0).then_some(zero_bytes));
        }
        zeros
    }

    #[test]
    fn zeros_are_written_only_ahead_of_a_series_of_small_flushes() {
        assert!(zeros(&[100_000, 48, 200, 48].repeat(100)).is_empty());
        let ahead = zeros(&[200; 5000]);
        assert!(ahead.len() < 25, "{ahead:?}");
        assert!((990_000..1_000_000).contains(&ahead.iter().sum::<usize>()), "{ahead:?}");
    }
}
