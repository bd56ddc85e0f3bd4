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

/// Limits that keep all old segments. They apply until the core sets its own limits.
pub(crate) fn retain_everything() -> Retention {
    Retention { after: None, most: 0, bytes: u64::MAX }
}

/// Selects the old segments to delete when disk space is short.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ArchivePurge {
    /// The segments that no follower is currently reading.
    Unpinned,
    /// All old segments.
    All,
}

/// Number of segments in `archived`, counted from the oldest, that need not be kept for followers.
/// `next` is the segment that follows the last one in `archived`.
pub(crate) fn count_expired(
    archived: &[SegmentInfo],
    next: &SegmentInfo,
    retention: Retention,
    truncations: &Truncations,
) -> usize {
    let mut bytes: u64 = archived.iter().map(|segment| segment.size).sum();
    for (index, segment) in archived.iter().enumerate() {
        let next = archived.get(index + 1).unwrap_or(next);
        let is_pinned = retention.after.is_some_and(|after| next.log_start.txid > after);
        let is_retained =
            bytes - segment.size < retention.bytes || is_pinned && bytes <= retention.most;
        if is_retained && next.start_lsn > truncations.start_lsn {
            return index;
        }
        bytes -= segment.size;
    }
    archived.len()
}

/// Finds the old segments that precede `first` without a gap, oldest first. Removes all other old
/// segments.
pub(crate) fn load_archive<F: JournalFs>(
    fs: &F,
    first: &SegmentInfo,
    journal_id: JournalId,
) -> io::Result<Vec<SegmentInfo>> {
    let names = fs.names()?;
    let mut numbers: Vec<u64> = names.iter().filter_map(|name| parse_archive_name(name)).collect();
    numbers.sort_unstable();
    let (mut segments, mut next) = (Vec::new(), Some(first.clone()));
    for number in numbers.into_iter().rev() {
        next = next.and_then(|next| read_segment_info(fs, number, &next, journal_id));
        match &next {
            Some(segment) => segments.push(segment.clone()),
            None => fs.remove(&archive_name(number))?,
        }
    }
    segments.reverse();
    Ok(segments)
}

/// Removes all old segments from a directory, without reading them.
pub(crate) fn remove_archive<F: JournalFs>(fs: &F) -> io::Result<()> {
    let names = fs.names()?;
    names
        .iter()
        .filter(|name| parse_archive_name(name).is_some())
        .try_for_each(|name| fs.remove(name))
}

/// Reads the description of the old segment `number` from its file. `None` if the segment belongs
/// to another journal, or does not end where `next` begins.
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
    Some(next.number).filter(|next| number.checked_add(1) == Some(*next))?;
    let seal_offset = next.start_lsn.checked_sub(header.start_lsn)?;
    let seal_bytes = fs.read_part(&name, seal_offset, segment::framed_size(0)).ok()?;
    segment::record_at(&seal_bytes, 0, &SegmentHeader { start_lsn: next.start_lsn, ..header })
        .filter(|seal| seal.kind == RecordKind::Seal)?;
    let head = segment::record_at(&bytes, HEADER_BYTES, &header)?;
    let head = Some(head).filter(|head| head.kind == RecordKind::Head)?;
    let start = codec::decode_head(head.payload).ok()?.log_end.at;
    let SegmentHeader { number, file_bytes: size, start_lsn: lsn, .. } = header;
    Some(SegmentInfo { number, size, log_start: start, start_lsn: lsn, can_start_recovery: false })
}
