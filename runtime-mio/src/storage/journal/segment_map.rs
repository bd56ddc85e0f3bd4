//! The list of the journal's segments, which the writer publishes for the reader.

use super::segment::JournalId;
use super::truncations::Truncations;
use std::sync::{Arc, Mutex, PoisonError};
use zabkeeper_core::zab::{Position, Record};

/// A segment that exists on disk.
#[derive(Clone, Debug)]
pub(crate) struct SegmentInfo {
    pub number: u64,
    pub file_bytes: u64,
    /// The position at which the log ended when the segment was started.
    pub log_start: Position,
    /// The LSN of the segment's first byte.
    pub start_lsn: u64,
    /// True if recovery can begin with this segment once the log is pruned up to `log_start`. False
    /// after a truncation to a position before `log_start`, because recovery then needs entries
    /// from earlier segments.
    pub can_start_recovery: bool,
}

/// Marks the segments with which recovery cannot begin after a truncation. See
/// [`SegmentInfo::can_start_recovery`].
pub(crate) fn mark_truncated_segments(segments: &mut [SegmentInfo], record: &Record) {
    if let Record::Truncate(to) = record {
        for segment in segments.iter_mut().filter(|it| it.log_start.txid > to.txid) {
            segment.can_start_recovery = false;
        }
    }
}

/// The segments and truncations of the journal, which the writer publishes for the reader.
#[derive(Clone, Debug, Default)]
pub(crate) struct SegmentMap {
    /// The segments, oldest first and without gaps. The last segment is being written.
    pub segments: Vec<SegmentInfo>,
    pub truncations: Truncations,
    /// The journal to which the segments belong.
    pub journal_id: JournalId,
}

/// The list of segments, shared by the writer and the reader.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedSegmentMap(Arc<Mutex<SegmentMap>>);

impl SharedSegmentMap {
    pub(crate) fn publish(&self, map: SegmentMap) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = map;
    }

    pub(crate) fn get(&self) -> SegmentMap {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
