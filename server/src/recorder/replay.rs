//! Rebuilds past states from a base and the logs after it.

use super::error::HistoryError;
use super::index::{LogInfo, Point, RecordedRange};
use super::log_format::LogDecoder;
use crate::backup::{BackupHeader, BackupReader, finish_tree, load_part};
use std::collections::VecDeque;
use std::fs::File;
use std::io::BufReader;
use std::path::Path;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{Digest, Revision, Version};
use zabkeeper_core::zab::{Entry, EntryBody, SUPPORTED_VERSIONS};
use zabkeeper_runtime_mio::recovery::parts::apply_entry;
use zabkeeper_tree::api::{Effect, Response};
use zabkeeper_tree::store::Store;

const NEWER_RELEASE: &str = "only a newer release can read it";

/// Gets the number of bytes of each part that was read, and the revision reached. An error stops
/// the work.
pub type Progress<'a> = &'a mut dyn FnMut(u64, u64) -> Result<(), HistoryError>;

/// The whole state of an ensemble at one revision.
#[derive(Debug)]
pub struct PastState {
    /// The keys, sessions and users.
    pub store: Store,
    /// The revision, its time and the ensemble.
    pub header: BackupHeader,
}

impl PastState {
    /// Reads and verifies a backup.
    pub fn load(file: &Path, progress: Progress<'_>) -> Result<Self, HistoryError> {
        let unreadable = |error: &dyn std::error::Error| HistoryError::unreadable(file, error);
        let input = BufReader::new(File::open(file).map_err(|it| unreadable(&it))?);
        let mut reader = BackupReader::new(input).map_err(|it| unreadable(&it))?;
        let header = reader.header().clone();
        let level = header.feature_level().filter(|level| is_supported(*level));
        let level = level.ok_or_else(|| HistoryError::unreadable(file, NEWER_RELEASE))?;
        let mut store = Store::empty();
        let mut offset = 0;
        while load_part(&mut reader, &mut store).map_err(|it| unreadable(&it))? {
            progress(reader.offset() - offset, header.revision)?;
            offset = reader.offset();
        }
        let mut store = finish_tree(store, &header).map_err(|it| unreadable(&it))?;
        store.set_feature_level(level);
        Ok(Self { store, header })
    }
}

fn is_supported(level: Version) -> bool {
    level <= SUPPORTED_VERSIONS.newest()
}

/// A past state, which advances entry by entry.
pub struct Replay<'a> {
    state: PastState,
    log: &'a LogInfo,
    later_logs: &'a [LogInfo],
    decoder: LogDecoder,
    /// The rest of the batch that `decoder` has read.
    entries: VecDeque<Entry>,
    progress: Progress<'a>,
}

impl<'a> Replay<'a> {
    /// Rebuilds the state at `point`, or the first one of the range if `point` is before it.
    pub fn start(
        range: &'a RecordedRange,
        point: Point,
        progress: Progress<'a>,
    ) -> Result<Self, HistoryError> {
        let is_usable =
            |log: &LogInfo| log.base.is_some() && !point.is_before(log.start.position.meta());
        let index = range.logs.iter().rposition(is_usable).unwrap_or(0);
        let (log, later_logs) =
            range.logs[index..].split_first().ok_or(HistoryError::NotRecorded)?;
        // An open file stays readable if the recorder deletes it while the base is loaded.
        let decoder = open_log(log)?;
        let state = load_base(log, progress)?;
        let mut replay =
            Self { state, log, later_logs, decoder, entries: VecDeque::new(), progress };
        while let Some(entry) = replay.next_entry(point)? {
            replay.apply(&entry)?;
        }
        // Only a command clears them, so another kind of entry would seem to have caused them.
        replay.drain_effects().for_each(drop);
        Ok(replay)
    }

    /// The current state.
    pub const fn store(&self) -> &Store {
        &self.state.store
    }

    /// Ends the replay.
    pub fn into_state(self) -> PastState {
        self.state
    }

    /// The entry that the caller must apply next, unless it is beyond `until` or the range.
    pub fn next_entry(&mut self, until: Point) -> Result<Option<Entry>, HistoryError> {
        // Damage right after the wanted revision does not matter.
        if until == Point::Revision(Revision::new(self.state.header.revision)) {
            return Ok(None);
        }
        while self.entries.is_empty() && self.read_batch()? {}
        Ok(self.entries.pop_front_if(|entry| !until.is_before(entry.position().meta())))
    }

    /// Returns false at the end of the range.
    fn read_batch(&mut self) -> Result<bool, HistoryError> {
        while self.decoder.mark.position == self.log.end.position {
            let Some((next, later)) = self.later_logs.split_first() else { return Ok(false) };
            (self.log, self.later_logs, self.decoder) = (next, later, open_log(next)?);
        }
        let offset = self.decoder.mark_offset;
        let entries = self.decoder.next_entries()?;
        self.entries = entries.ok_or_else(|| self.decoder.damaged("a block is damaged"))?.into();
        self.state.store.forget_dirty_keys();
        // A batch that refers to a segment takes only a few bytes of the log.
        let entry_bytes = self.entries.iter().map(Entry::size).sum::<usize>() as u64;
        let bytes = entry_bytes.max(self.decoder.mark_offset - offset);
        (self.progress)(bytes, self.state.header.revision)?;
        Ok(true)
    }

    /// Applies the result of [`Self::next_entry`]. Returns the response if it is a command.
    pub fn apply(&mut self, entry: &Entry) -> Result<Option<Response>, HistoryError> {
        let damaged = |reason| HistoryError::damaged(&self.log.path, entry.revision.get(), reason);
        let PastState { store, header } = &mut self.state;
        let response = apply_entry(store, entry)
            .map_err(|_| damaged("the command is unknown; a newer release may read it"))?;
        if let EntryBody::Membership(membership) = &entry.body {
            if !is_supported(membership.level()) {
                return Err(damaged(NEWER_RELEASE));
            }
            header.set_membership(membership);
        }
        header.set_position(entry.position(), store.digest());
        if self.entries.is_empty()
            && self.decoder.mark.digest.is_some_and(|it| it != store.digest())
        {
            return Err(damaged("the digest of the state differs from the recorded one"));
        }
        Ok(response)
    }

    /// The changes that the last command has made.
    pub fn drain_effects(&mut self) -> impl Iterator<Item = Effect> {
        self.state.store.drain_effects()
    }
}

fn open_log(log: &LogInfo) -> Result<LogDecoder, HistoryError> {
    let decoder = LogDecoder::open(&log.path, log.start.revision())?;
    let decoder = decoder.filter(|decoder| decoder.mark.position == log.start.position);
    let mut decoder = decoder.ok_or_else(|| {
        HistoryError::unreadable(&log.path, "it has changed meanwhile; try again")
    })?;
    decoder.segments.keep_open();
    Ok(decoder)
}

fn load_base(log: &LogInfo, progress: Progress<'_>) -> Result<PastState, HistoryError> {
    let file = log.base.as_ref().ok_or(HistoryError::NotRecorded)?;
    let revision = log.start.revision();
    let state = PastState::load(file, progress).map_err(|error| match error {
        HistoryError::Unreadable { reason, .. } => HistoryError::damaged(file, revision, reason),
        error => error,
    })?;
    let header = &state.header;
    if header.revision != revision || log.start.digest != Some(Digest::new(header.digest)) {
        return Err(HistoryError::damaged(file, revision, "it does not belong to its log"));
    }
    Ok(state)
}
