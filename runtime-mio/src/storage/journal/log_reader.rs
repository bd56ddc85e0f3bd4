//! Reads log entries from disk for followers that lack them, including entries that were already
//! pruned from the log.
//!
//! The writer publishes where each segment begins and where the log was truncated. So when the
//! reader finds an entry, it already knows whether a later truncation has removed that entry.
//!
//! A file may be renamed or reused while it is read. But each record contains its position in the
//! journal (LSN), and its checksum depends on a secret of the journal. So the reader finds either
//! the right record or none.

use super::codec;
use super::file_names::{archive_name, segment_name};
use super::fs::JournalFs;
use super::segment::{self, HEADER_BYTES, RecordKind, SegmentHeader};
use super::segment_map::{SegmentInfo, SegmentMap, SharedSegmentMap};
use super::truncations::Truncations;
use zabkeeper_core::types::Txid;
use zabkeeper_core::zab::{Entry, Position, Record};

const MAX_CACHED_SEGMENTS: usize = 2;

/// Maximum number of followers for which a reader remembers where to resume.
const MAX_CURSORS: usize = 16;

/// A request for the log entries after `after`, up to and including `upto`. `max_bytes` is an
/// approximate limit for their total size.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogReadRequest {
    pub after: Txid,
    pub upto: Txid,
    pub max_bytes: usize,
}

/// The response to a [`LogReadRequest`].
#[derive(Default)]
pub(crate) struct LogReadResult {
    /// The last position of the log at or before `after`. `None` if the entries cannot be read.
    pub from: Option<Position>,
    /// The entries that follow `from`.
    pub entries: Vec<Entry>,
}

/// The entries that were found for a request so far.
struct EntryBatch {
    prev_position: Position,
    entries: Vec<Entry>,
    bytes: usize,
    /// The record that contains the last entry.
    last_cursor: Option<LogCursor>,
}

impl EntryBatch {
    fn log_end(&self) -> Position {
        self.entries.last().map_or(self.prev_position, Entry::position)
    }

    /// Takes the next entry of the log, which is in the record at `cursor`. Returns false if the
    /// batch is complete without it.
    fn try_add_entry(&mut self, entry: Entry, cursor: LogCursor, request: LogReadRequest) -> bool {
        if entry.txid <= request.after {
            self.prev_position = entry.position();
            return true;
        }
        let fits = self.entries.is_empty() || self.bytes + entry.size() <= request.max_bytes;
        if entry.txid > request.upto || !fits || entry.check_follows(self.log_end()).is_err() {
            return false;
        }
        self.bytes += entry.size();
        self.entries.push(entry);
        self.last_cursor = Some(cursor);
        true
    }
}

/// Reads entries from the segment files.
pub(crate) struct LogReader<F> {
    fs: F,
    segment_map: SharedSegmentMap,
    /// Segments in memory, least recently used first.
    cached_segments: Vec<(SegmentHeader, Vec<u8>)>,
    /// Cursors at which the next requests of followers resume, least recently used first. Each is
    /// stored with the last entry that was read for the follower. A truncation clears the list.
    pub(crate) cursors: Vec<(Txid, LogCursor)>,
    truncations: Truncations,
}

/// A record at which reading can begin. `log_end` is the position at which the log ended when this
/// record was written.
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
            return LogReadResult::default();
        };
        let batch = self.read_entries(&map, request, cursor);
        if let (Some(last_entry), Some(cursor)) = (batch.entries.last(), batch.last_cursor) {
            self.save_cursor(last_entry.txid, cursor);
        } else if let Some(cursor) = saved {
            // No new entries were found, so the follower's next request starts at the same record.
            self.save_cursor(request.after, cursor);
        }
        LogReadResult { from: Some(batch.prev_position), entries: batch.entries }
    }

    fn save_cursor(&mut self, last_read: Txid, cursor: LogCursor) {
        self.cursors.retain(|(after, _)| *after != last_read);
        self.cursors.push((last_read, cursor));
        self.cursors.drain(..self.cursors.len().saturating_sub(MAX_CURSORS));
    }

    /// Reads entries, beginning at `cursor`.
    fn read_entries(
        &mut self,
        map: &SegmentMap,
        request: LogReadRequest,
        cursor: LogCursor,
    ) -> EntryBatch {
        let mut batch = EntryBatch {
            prev_position: cursor.log_end,
            entries: Vec::new(),
            bytes: 0,
            last_cursor: None,
        };
        let mut number = cursor.segment_number;
        let mut offset = cursor.offset;
        let mut reread = false;
        while let Some(index) = map.segments.iter().position(|it| it.number == number) {
            let next_segment_lsn = map.segments.get(index + 1).map(|next| next.start_lsn);
            let Some((header, content)) = self.load_segment(map, index, reread) else { break };
            loop {
                let lsn = header.start_lsn + offset as u64;
                if next_segment_lsn == Some(lsn) {
                    number += 1;
                    offset = HEADER_BYTES;
                    reread = false;
                    break;
                }
                let Some(frame) = segment::record_at(content, offset, header) else {
                    if reread {
                        return batch;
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
                if let Some(Record::Append { entries, .. }) = record {
                    let cursor =
                        LogCursor { segment_number: number, offset, log_end: batch.log_end() };
                    for entry in entries {
                        if map.truncations.entry_survives(lsn, entry.txid)
                            && !batch.try_add_entry(entry, cursor, request)
                        {
                            return batch;
                        }
                    }
                }
                offset += frame.framed_bytes;
            }
        }
        batch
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
    /// The last cursor at or before `txid` at which reading can begin.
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
