//! Finds out which revisions and times a history directory covers.

use super::error::HistoryError;
use super::files::{Pair, base_path, is_missing_or_denied, list_pairs, log_path, unless_missing};
use super::log_format::{LogDecoder, Mark};
use std::path::{Path, PathBuf};
use zabkeeper_core::types::{EntryMeta, Revision, WallTime};

/// Selects a past state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Point {
    /// The state after this entry.
    Revision(Revision),
    /// The state after the last entry at or before this time.
    Time(WallTime),
}

impl Point {
    /// True if the selected state does not contain this entry.
    pub fn is_before(self, entry: EntryMeta) -> bool {
        match self {
            Self::Revision(revision) => revision < entry.revision,
            Self::Time(time) => time < entry.time,
        }
    }

    /// True if the point has a later revision or time.
    pub fn is_after(self, entry: EntryMeta) -> bool {
        match self {
            Self::Revision(revision) => revision > entry.revision,
            Self::Time(time) => time > entry.time,
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct LogInfo {
    pub(super) path: PathBuf,
    pub(super) base: Option<PathBuf>,
    pub(super) start: Mark,
    pub(super) end: Mark,
}

/// Logs without a gap between them. The first has a base.
#[derive(Debug)]
pub struct RecordedRange {
    pub(super) logs: Vec<LogInfo>,
    /// The first state.
    pub start: EntryMeta,
    /// The last state, and the time until which it is known to have lasted.
    pub end: EntryMeta,
}

impl RecordedRange {
    /// The part from the next base on, if a replay of this range has failed because of damage.
    pub fn after_damage(&self, error: &HistoryError) -> Option<Self> {
        let HistoryError::Damaged { revision, .. } = error else { return None };
        let has_later_base = |log: &LogInfo| log.base.is_some() && log.start.revision() > *revision;
        let logs = &self.logs[self.logs.iter().position(has_later_base)?..];
        Some(Self { logs: logs.to_vec(), start: logs[0].start.position.meta(), end: self.end })
    }
}

/// The contents of a history directory.
#[derive(Debug, Default)]
pub struct History {
    ranges: Vec<RecordedRange>,
    /// Damage that may hide entries, with the number of ranges before it.
    damage: Vec<(usize, HistoryError)>,
    ensemble: Option<String>,
}

impl History {
    /// Reads only the beginning and the end of each intact log. A missing directory is empty.
    pub fn open(dir: &Path) -> Result<Self, HistoryError> {
        let pairs =
            unless_missing(list_pairs(dir)).map_err(|it| HistoryError::unreadable(dir, it))?;
        let mut history = Self::default();
        for pair in pairs.iter().flatten().filter(|pair| pair.log.is_some()) {
            match history.add_pair(pair) {
                Err(error @ HistoryError::Damaged { .. }) => {
                    history.damage.push((history.ranges.len(), error));
                }
                // The recorder has just deleted it.
                Err(_) if !log_path(dir, pair.revision).exists() => {}
                Err(error) if is_missing_or_denied(&log_path(dir, pair.revision)) => {
                    history.damage.push((history.ranges.len(), error));
                }
                result => result?,
            }
        }
        Ok(history)
    }

    fn add_pair(&mut self, pair: &Pair) -> Result<(), HistoryError> {
        let path = log_path(&pair.dir, pair.revision);
        let Some(mut log) = LogDecoder::open(&path, pair.revision)? else { return Ok(()) };
        if *self.ensemble.get_or_insert_with(|| log.ensemble.clone()) != log.ensemble {
            let reason = "it belongs to another ensemble than the files before it; move the files \
                          of each ensemble to a directory of their own";
            return Err(HistoryError::unreadable(&path, reason));
        }
        let start = log.mark;
        let last_mark = log.peek_last_mark();
        let result = if last_mark.is_some() { Ok(()) } else { log.skip_to_end() };
        let base = pair.base.as_ref().map(|_| base_path(&pair.dir, pair.revision));
        self.add_log(LogInfo { path, base, start, end: last_mark.unwrap_or(log.mark) });
        result
    }

    fn add_log(&mut self, log: LogInfo) {
        let end = EntryMeta { revision: log.end.position.revision, time: log.end.time };
        let range_count = self.ranges.len();
        if let Some(range) = self.ranges.last_mut()
            && range.logs.last().is_some_and(|last| last.end.position == log.start.position)
        {
            range.end = end;
            range.logs.push(log);
            self.damage.retain(|(ranges_before, _)| *ranges_before < range_count);
        } else if log.base.is_some() {
            self.limit_idle_time(log.start.position.time);
            self.ranges.push(RecordedRange {
                start: log.start.position.meta(),
                end,
                logs: vec![log],
            });
        }
    }

    /// A node that claims to have been idle beyond a later entry had a wrong clock.
    fn limit_idle_time(&mut self, later_entry_time: WallTime) {
        if let Some(range) = self.ranges.last_mut().filter(|it| it.end.time > later_entry_time)
            && let Some(log) = range.logs.last()
        {
            range.end.time = log.end.position.time;
        }
    }

    /// What can be replayed, oldest first.
    pub fn ranges(&self) -> &[RecordedRange] {
        &self.ranges
    }

    /// The range that contains a point.
    pub fn range_at(&self, point: Point) -> Result<&RecordedRange, HistoryError> {
        let contains = |it: &&RecordedRange| !point.is_before(it.start) && !point.is_after(it.end);
        let range = self.ranges.iter().rfind(contains);
        range.ok_or_else(|| self.damage_between(point, point).unwrap_or(HistoryError::NotRecorded))
    }

    /// The damaged file that causes a gap between two points.
    pub fn damage_between(&self, first: Point, last: Point) -> Option<HistoryError> {
        let overlaps = |(index, _): &&(usize, HistoryError)| {
            let (before, after) = self.ranges.split_at(*index);
            before.last().is_none_or(|range| last.is_after(range.end))
                && after.first().is_none_or(|range| first.is_before(range.start))
        };
        self.damage.iter().find(overlaps).map(|(_, error)| error.clone())
    }
}
