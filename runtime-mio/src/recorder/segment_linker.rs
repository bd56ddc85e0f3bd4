//! Keeps segments of the journal for one log, through hard links. The history never writes to them.
//!
//! Only a segment that has begun after this part of the log is linked. An older one has values of
//! the previous pair, which must be deleted earlier. And in a copied data directory, an existing
//! link has become a file that no longer follows the journal.

use super::directory::Directory;
use super::error::RecordError;
use super::files::{list_segments, log_path, unless_missing};
use super::segment_reader::SegmentReference;
use crate::storage::fs::DirFs;
use crate::storage::{LogReader, SegmentSpan, create_private_dir, sync_dir};
use std::path::PathBuf;
use std::{fs, io};
use zabkeeper_core::types::Txid;
use zabkeeper_core::zab::Position;

pub(super) struct SegmentLinker {
    path: PathBuf,
    /// The end of the log when it was created or resumed.
    start: Txid,
    newest: Option<LinkedSegment>,
    bytes: u64,
}

#[derive(Clone, Copy)]
struct LinkedSegment {
    number: u64,
    revision: u64,
}

impl SegmentLinker {
    /// Removes the segments after the end of the log, whose references a power cut has lost.
    pub(super) fn open(path: PathBuf, end: Position) -> io::Result<Self> {
        let mut segments = list_segments(&path)?;
        for revision in segments.split_off(&end.revision.get()).into_keys() {
            unless_missing(fs::remove_file(log_path(&path, revision)))?;
        }
        let bytes = segments.values().map(fs::Metadata::len).sum();
        Ok(Self { path, start: end.txid, newest: None, bytes })
    }

    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Keeps the records with the entries after `revision`. `None` if they must be copied.
    pub(super) fn link(
        &mut self,
        dir: &mut Directory,
        journal: &LogReader<DirFs>,
        span: SegmentSpan,
        revision: u64,
    ) -> Result<Option<SegmentReference>, RecordError> {
        let SegmentSpan { segment, offsets } = span;
        if let Some(newest) = self.newest.filter(|newest| newest.number == segment.number) {
            // Somebody may have deleted the link.
            let exists = log_path(&self.path, newest.revision).try_exists()?;
            return Ok(exists.then_some(SegmentReference { revision: newest.revision, offsets }));
        }
        if segment.log_start.txid < self.start || !dir.can_link_segments() {
            return Ok(None);
        }
        dir.reserve(usize::try_from(segment.file_bytes).map_err(io::Error::other)?)?;
        create_private_dir(&self.path)?;
        if let Err(error) = journal.link_segment(segment.number, &log_path(&self.path, revision)) {
            log::debug!("the history cannot link a segment of the journal: {error}");
            // The journal may just have removed this one segment.
            dir.has_link_failed = error.kind() != io::ErrorKind::NotFound;
            return Ok(None);
        }
        // The link must be durable before any reference to it is.
        sync_dir(&self.path)?;
        self.newest = Some(LinkedSegment { number: segment.number, revision });
        self.bytes += segment.file_bytes;
        Ok(Some(SegmentReference { revision, offsets }))
    }
}
