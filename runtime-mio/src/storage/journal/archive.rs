//! Reads log entries from disk for followers that lack them, including entries that were already
//! pruned from the log.
//!
//! Segments that the log no longer needs are kept as long as the core wants them. They are renamed,
//! so that recovery ignores them. A separate thread reads the old and the current segments.
//!
//! The writer publishes where each segment begins and where the log was truncated. So when the
//! reader finds an entry, it already knows whether a later truncation has removed that entry.
//!
//! A file may be renamed or reused while it is read. But each record contains its position in the
//! journal (LSN), and its checksum depends on a secret of the journal. So the reader finds either
//! the right record or none.

use super::codec;
use super::fs::JournalFs;
use super::segment::{self, HEADER_BYTES, JournalId, RecordKind, SegmentHeader};
use super::writer::{SegmentInfo, segment_name};
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use zabkeeper_core::types::Txid;
use zabkeeper_core::zab::{Entry, LogBase, Position, Record, Retention};

/// Maximum number of truncations in [`Truncations`]. One more truncation clears the list, and
/// entries written before that truncation can no longer be read.
const MAX_TRUNCATIONS: usize = 32;
const MAX_CACHED_SEGMENTS: usize = 2;
/// Maximum number of followers for which a reader remembers where to resume.
const MAX_CURSORS: usize = 16;

/// The truncations in the readable part of the journal.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Truncations {
    /// The LSN at which the readable part of the journal begins.
    pub start_lsn: u64,
    /// The end of the log at `start_lsn`. If the record at `start_lsn` is a truncation or installs
    /// a snapshot, this is the end of the log after that record.
    pub log_end: Position,
    /// The LSN of each truncation after `start_lsn`, with the last entry that the truncation kept.
    pub points: Vec<(u64, Txid)>,
}

impl Truncations {
    /// Records a truncation or an installed snapshot at `lsn`.
    pub(crate) fn on_record(&mut self, record: &Record, lsn: u64) {
        match record {
            Record::Truncate(to) if self.points.len() < MAX_TRUNCATIONS => {
                self.points.push((lsn, to.txid))
            }
            Record::Truncate(at) | Record::Install { base: LogBase { at, .. }, .. } => {
                *self = Self { start_lsn: lsn, log_end: *at, points: Vec::new() };
            }
            _ => {}
        }
    }

    /// Forgets truncations before the LSN `start_lsn`, because the older segments no longer exist.
    /// `log_end` is the end of the log at that LSN.
    pub(crate) fn forget_before(&mut self, start_lsn: u64, log_end: Position) {
        if self.points.iter().any(|(lsn, _)| *lsn < start_lsn) {
            self.points.retain(|(lsn, _)| *lsn >= start_lsn);
            (self.start_lsn, self.log_end) = (start_lsn, log_end);
        }
    }

    /// True if no later truncation has removed the entry `txid`, which was written at `lsn`.
    fn entry_survives(&self, lsn: u64, txid: Txid) -> bool {
        !self.points.iter().any(|(truncation_lsn, to)| *truncation_lsn >= lsn && *to < txid)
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

/// The name of a segment that the log no longer needs.
pub(crate) fn archive_name(number: u64) -> String {
    format!("past-{number:010}.zkj")
}

/// Parses a name that [`archive_name`] has returned. `None` for other names.
pub(crate) fn parse_archive_name(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("past-")?.strip_suffix(".zkj")?;
    let number = digits.parse().ok()?;
    (archive_name(number) == name).then_some(number)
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

/// A request for the log entries after `after`, up to and including `upto`. `max_bytes` is an
/// approximate limit for their total size.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogReadRequest {
    pub after: Txid,
    pub upto: Txid,
    pub max_bytes: usize,
}

/// The answer to a [`LogReadRequest`] request: the last position of the log at or before `after`,
/// and the entries that follow it. If the entries cannot be read, the position is `None` and the
/// list is empty.
pub(crate) type LogReadResult = (Option<Position>, Vec<Entry>);

/// Reads entries from the segment files.
pub(crate) struct LogReader<F> {
    fs: F,
    segment_map: SharedSegmentMap,
    /// Segments in memory, least recently used first.
    cached_segments: Vec<(SegmentHeader, Vec<u8>)>,
    /// Places at which the next requests of followers resume, least recently used first. Each place
    /// is stored with the last entry that was read for the follower. A truncation clears the list.
    pub(crate) cursors: Vec<(Txid, LogCursor)>,
    truncations: Truncations,
}

/// A place in a segment at which reading can begin. `at` is the position at which the log ended
/// when the journal reached this place.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogCursor {
    segment_number: u64,
    offset: usize,
    log_end: Position,
}

impl<F: JournalFs> LogReader<F> {
    pub(crate) fn new(fs: F, segment_map: SharedSegmentMap) -> Self {
        Self {
            fs,
            segment_map,
            cached_segments: Vec::new(),
            cursors: Vec::new(),
            truncations: Truncations::default(),
        }
    }

    /// Reads the wanted entries, and remembers where the next request of the same follower can
    /// resume.
    pub(crate) fn read(&mut self, request: LogReadRequest) -> LogReadResult {
        let map = self.segment_map.get();
        if self.truncations != map.truncations {
            self.cursors.clear();
            self.truncations = map.truncations.clone();
        }
        let cursor_index = self.cursors.iter().position(|(after, _)| *after == request.after);
        let saved = cursor_index.map(|index| self.cursors.remove(index).1);
        let saved =
            saved.filter(|cursor| map.segments.iter().any(|it| it.number == cursor.segment_number));
        let Some(cursor) = saved.or_else(|| map.cursor_before(request.after)) else {
            return (None, Vec::new());
        };
        let (from, entries, last_cursor) = self.read_entries(&map, request, cursor);
        // If no new entries were found, the follower's next request starts at the same place.
        let advanced = last_cursor.and_then(|cursor| Some((entries.last()?.txid, cursor)));
        if let Some(cursor) = advanced.or(saved.map(|cursor| (request.after, cursor))) {
            self.cursors.retain(|(after, _)| *after != cursor.0);
            self.cursors.push(cursor);
            self.cursors.drain(..self.cursors.len().saturating_sub(MAX_CURSORS));
        }
        (Some(from), entries)
    }

    /// Reads entries, beginning at `cursor`. Also returns the place of the record that contains the
    /// last entry.
    fn read_entries(
        &mut self,
        map: &SegmentMap,
        request: LogReadRequest,
        cursor: LogCursor,
    ) -> (Position, Vec<Entry>, Option<LogCursor>) {
        let (mut from, mut entries, mut last_cursor) = (cursor.log_end, Vec::new(), None);
        let (mut number, mut offset, mut bytes) = (cursor.segment_number, cursor.offset, 0);
        let mut reread = false;
        while let Some(index) = map.segments.iter().position(|it| it.number == number) {
            let next_segment_lsn =
                map.segments.get(index + 1).map(|next_segment_lsn| next_segment_lsn.start_lsn);
            let Some((header, content)) = self.load_segment(map, index, reread) else { break };
            loop {
                let lsn = header.start_lsn + offset as u64;
                if next_segment_lsn == Some(lsn) {
                    (number, offset, reread) = (number + 1, HEADER_BYTES, false);
                    break;
                }
                let Some(frame) = segment::record_at(content, offset, header) else {
                    if reread {
                        return (from, entries, last_cursor);
                    }
                    // The writer may have added records since the segment was read, so read it
                    // again.
                    reread = true;
                    break;
                };
                let record = match frame.kind {
                    RecordKind::Record => codec::decode_record(frame.payload).ok(),
                    RecordKind::Head
                    | RecordKind::FlushMark
                    | RecordKind::Seal
                    | RecordKind::Unknown(_) => None,
                };
                let Some(Record::Append { entries: batch, .. }) = record else {
                    offset += frame.framed_bytes;
                    continue;
                };
                let log_end = entries.last().map_or(from, Entry::position);
                for entry in batch
                    .into_iter()
                    .filter(|entry| map.truncations.entry_survives(lsn, entry.txid))
                {
                    if entry.txid <= request.after {
                        from = entry.position();
                        continue;
                    }
                    let previous = entries.last().map_or(from, Entry::position);
                    let fits = entries.is_empty() || bytes + entry.size() <= request.max_bytes;
                    if entry.txid > request.upto || !fits || entry.check_follows(previous).is_err()
                    {
                        return (from, entries, last_cursor);
                    }
                    bytes += entry.size();
                    entries.push(entry);
                    last_cursor = Some(LogCursor { segment_number: number, offset, log_end });
                }
                offset += frame.framed_bytes;
            }
        }
        (from, entries, last_cursor)
    }

    /// The content of a segment. Reads the file again if `reread` is true.
    fn load_segment(
        &mut self,
        map: &SegmentMap,
        index: usize,
        reread: bool,
    ) -> Option<&(SegmentHeader, Vec<u8>)> {
        let SegmentInfo { number, start_lsn: lsn, .. } = *map.segments.get(index)?;
        let cache_index =
            self.cached_segments.iter().position(|(header, _)| header.number == number);
        match cache_index {
            Some(index) if !reread => {
                let cached = self.cached_segments.remove(index);
                self.cached_segments.push(cached);
            }
            stale => {
                if let Some(index) = stale {
                    self.cached_segments.remove(index);
                }
                self.cached_segments
                    .drain(..self.cached_segments.len().saturating_sub(MAX_CACHED_SEGMENTS - 1));
                // The writer may rename the file between the first two attempts. The third attempt
                // then finds it under its `past` name.
                let names = [archive_name(number), segment_name(number), archive_name(number)];
                let content = names.iter().find_map(|name| self.fs.read(name).ok())?;
                let is_expected = |header: &SegmentHeader| {
                    header.number == number
                        && header.start_lsn == lsn
                        && header.journal_id() == map.journal_id
                };
                let header = SegmentHeader::decode(&content).ok().filter(is_expected)?;
                self.cached_segments.push((header, content));
            }
        }
        self.cached_segments.last()
    }
}

impl SegmentMap {
    /// The last place at or before `txid` at which reading can begin.
    fn cursor_before(&self, txid: Txid) -> Option<LogCursor> {
        let truncations = &self.truncations;
        let earliest =
            self.segments.iter().rev().find(|segment| segment.start_lsn <= truncations.start_lsn);
        let earliest = earliest.map(|segment| {
            let offset =
                usize::try_from(truncations.start_lsn - segment.start_lsn).unwrap_or(usize::MAX);
            let offset = offset.max(HEADER_BYTES);
            (
                truncations.start_lsn,
                LogCursor { segment_number: segment.number, offset, log_end: truncations.log_end },
            )
        });
        let segment_starts =
            self.segments.iter().filter(|segment| segment.start_lsn >= truncations.start_lsn);
        let segment_starts = segment_starts.map(|segment| {
            let SegmentInfo { number, log_start: start, start_lsn: lsn, .. } = *segment;
            (lsn, LogCursor { segment_number: number, offset: HEADER_BYTES, log_end: start })
        });
        let is_usable = |(lsn, cursor): &(u64, LogCursor)| {
            cursor.log_end.txid <= txid && truncations.entry_survives(*lsn, cursor.log_end.txid)
        };
        earliest.into_iter().chain(segment_starts).rfind(is_usable).map(|(_, cursor)| cursor)
    }
}
