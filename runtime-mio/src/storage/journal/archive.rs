//! The archive: segments that the log no longer needs, but that followers may lack. They are kept
//! as long as the core wants them, and are renamed, so that recovery ignores them.

use super::codec;
use super::file_names::{archive_name, parse_archive_name};
use super::fs::JournalFs;
use super::segment::{self, HEADER_BYTES, JournalId, RecordKind, SegmentHeader};
use super::segment_map::SegmentInfo;
use super::truncations::Truncations;
use std::io;
use zabkeeper_core::zab::Retention;

/// Limits that keep all archived segments. They apply until the core sets its own limits.
pub(crate) fn retain_everything() -> Retention {
    Retention { after: None, most: 0, bytes: u64::MAX }
}

/// Selects the archived segments to delete when disk space is short.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ArchivePurge {
    /// The segments that no follower is currently reading.
    Unpinned,
    /// All archived segments.
    All,
}

/// Number of segments in `archived`, counted from the oldest, that need not be kept for followers.
/// `next` is the segment that follows the last one in `archived`.
///
/// [`Retention::most`] protects the disk, so it counts the files. [`Retention::bytes`] keeps the log
/// cheaper than a full copy, so it counts the original bytes, which followers receive.
pub(crate) fn count_expired_segments(
    archived: &[SegmentInfo],
    next: &SegmentInfo,
    retention: Retention,
    truncations: &Truncations,
) -> usize {
    let mut file_bytes: u64 = archived.iter().map(|segment| segment.file_bytes).sum();
    let mut newer_bytes: u64 = archived.iter().map(SegmentInfo::original_bytes).sum();
    for (index, segment) in archived.iter().enumerate() {
        let next = archived.get(index + 1).unwrap_or(next);
        newer_bytes -= segment.original_bytes();
        let is_pinned = retention.after.is_some_and(|after| next.log_start.txid > after);
        // The oldest segment may pass the limit. But the limit is a third of the state, and one
        // segment of very repetitive values can stand for more than all of it.
        let is_cheap = newer_bytes < retention.bytes && segment.saved_bytes / 3 <= retention.bytes;
        let is_retained = is_cheap || (is_pinned && file_bytes <= retention.most);
        if is_retained && next.start_lsn > truncations.start_lsn {
            return index;
        }
        file_bytes -= segment.file_bytes;
    }
    archived.len()
}

/// Finds the archived segments that precede `first` without a gap, oldest first. Removes all other
/// old segments.
pub(crate) fn load_archive<F: JournalFs>(
    fs: &F,
    first: &SegmentInfo,
    journal_id: JournalId,
) -> io::Result<Vec<SegmentInfo>> {
    let names = fs.names()?;
    let mut numbers: Vec<u64> = names.iter().filter_map(|name| parse_archive_name(name)).collect();
    numbers.sort_unstable();
    let mut segments = Vec::new();
    while let Some(&number) = numbers.last()
        && let Some(segment) =
            read_segment_info(fs, number, segments.last().unwrap_or(first), journal_id)
    {
        segments.push(segment);
        numbers.pop();
    }
    for number in numbers.into_iter().rev() {
        fs.remove(&archive_name(number))?;
    }
    segments.reverse();
    Ok(segments)
}

/// Removes all archived segments from a directory, without reading them.
pub(crate) fn remove_archive<F: JournalFs>(fs: &F) -> io::Result<()> {
    let names = fs.names()?;
    names
        .iter()
        .filter(|name| parse_archive_name(name).is_some())
        .try_for_each(|name| fs.remove(name))
}

/// Reads the description of the archived segment `number` from its file. `None` if the segment
/// belongs to another journal, or does not end where `next` begins.
fn read_segment_info<F: JournalFs>(
    fs: &F,
    number: u64,
    next: &SegmentInfo,
    journal_id: JournalId,
) -> Option<SegmentInfo> {
    const MAX_HEAD_BYTES: usize = 256 << 10;
    let name = archive_name(number);
    let bytes = fs.read_first(&name, MAX_HEAD_BYTES).ok()?;
    let is_expected =
        |header: &SegmentHeader| header.number == number && header.journal_id() == journal_id;
    let header = SegmentHeader::decode(&bytes).ok().filter(is_expected)?;
    if number.checked_add(1) != Some(next.number) {
        return None;
    }
    let seal_offset = next.start_lsn.checked_sub(header.start_lsn)?;
    let max_seal_bytes = segment::framed_size(segment::MAX_SEAL_PAYLOAD_BYTES);
    let seal_bytes = fs.read_part(&name, seal_offset, max_seal_bytes).ok()?;
    let seal =
        segment::record_at(&seal_bytes, 0, &SegmentHeader { start_lsn: next.start_lsn, ..header })?;
    let head = segment::record_at(&bytes, HEADER_BYTES, &header)?;
    if seal.kind != RecordKind::Seal || head.kind != RecordKind::Head {
        return None;
    }
    Some(SegmentInfo {
        number,
        file_bytes: header.file_bytes,
        saved_bytes: seal.payload.first_chunk().copied().map_or(0, u64::from_le_bytes),
        log_start: codec::decode_head(head.payload).ok()?.log_end.at,
        start_lsn: header.start_lsn,
        can_start_recovery: false,
    })
}
