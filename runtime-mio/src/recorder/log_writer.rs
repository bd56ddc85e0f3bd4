//! Appends to the newest log.

use super::directory::Directory;
use super::error::RecordError;
use super::fence::Fence;
use super::files::{log_path, segments_dir, unless_missing};
use super::log_format::{LogDecoder, LogEncoder, Mark};
use super::segment_linker::SegmentLinker;
use crate::storage::fs::DirFs;
use crate::storage::{LogReadResult, LogReader, private_open_options, sync_dir};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;

pub(super) struct LogWriter {
    file: File,
    encoder: LogEncoder,
    segments: SegmentLinker,
    /// Present until the first reference is written.
    fence: Option<Fence>,
    end: Mark,
    has_unflushed_entries: bool,
}

impl LogWriter {
    /// Begins a pair. An existing log of this name has no entries, and is replaced.
    pub(super) fn create(
        dir: &mut Directory,
        ensemble: &str,
        base: Mark,
    ) -> Result<Self, RecordError> {
        let mut encoder = LogEncoder::default();
        let start = encoder.encode_start(ensemble, &base);
        dir.current_revision = Some(base.revision());
        dir.reserve(start.len())?;
        let path = log_path(&dir.path, base.revision());
        unless_missing(fs::remove_file(&path))?;
        let mut file = private_open_options().write(true).create_new(true).open(path)?;
        file.write_all(&start)?;
        file.sync_data()?;
        sync_dir(&dir.path)?;
        let segments =
            SegmentLinker::open(segments_dir(&dir.path, base.revision()), base.position)?;
        let fence = Some(Fence::new(ensemble, base.revision()));
        Ok(Self { file, encoder, segments, fence, end: base, has_unflushed_entries: false })
    }

    /// Continues after what `log` has read, and cuts off the rest.
    pub(super) fn resume(log: &LogDecoder) -> io::Result<Self> {
        let file = File::options().append(true).custom_flags(libc::O_NOFOLLOW).open(log.path())?;
        if file.metadata()?.len() != log.mark_offset {
            file.set_len(log.mark_offset)?;
        }
        let encoder = LogEncoder { offset: log.mark_offset };
        let segments = SegmentLinker::open(log.segments.dir.clone(), log.mark.position)?;
        let fence = Some(Fence::new(&log.ensemble, log.revision));
        Ok(Self { file, encoder, segments, fence, end: log.mark, has_unflushed_entries: true })
    }

    pub(super) const fn end(&self) -> Mark {
        self.end
    }

    pub(super) const fn bytes(&self) -> u64 {
        self.encoder.offset + self.segments.bytes()
    }

    /// After an error, the writer must be dropped.
    pub(super) fn append(
        &mut self,
        dir: &mut Directory,
        journal: &LogReader<DirFs>,
        read: LogReadResult,
        end: Mark,
    ) -> Result<(), RecordError> {
        let LogReadResult { entries, span, .. } = read;
        self.has_unflushed_entries |= !entries.is_empty();
        let has_one_epoch =
            entries.first().is_some_and(|first| first.txid.epoch() == end.position.txid.epoch());
        let reference = match span {
            Some(span) if has_one_epoch => {
                self.segments.link(dir, journal, span, self.end.revision())?
            }
            _ => None,
        };
        if let Some(fence) = self.fence.take_if(|_| reference.is_some()) {
            fence.write(dir)?;
        }
        let batch = match reference {
            Some(reference) => self.encoder.encode_reference(&reference, &end),
            None => self.encoder.encode_batch(entries, &end),
        };
        dir.reserve(batch.len())?;
        self.file.write_all(&batch)?;
        self.end = end;
        Ok(())
    }

    /// The marks of an idle node are not worth a flush.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.has_unflushed_entries) { self.file.sync_data() } else { Ok(()) }
    }
}
