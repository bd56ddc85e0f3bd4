//! Appends to the newest log.

use super::directory::Directory;
use super::error::RecordError;
use super::files::{log_path, unless_missing};
use super::log_format::{LogDecoder, LogEncoder, Mark};
use crate::storage::{private_open_options, sync_dir};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use zabkeeper_core::zab::Entry;

pub(super) struct LogWriter {
    file: File,
    encoder: LogEncoder,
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
        Ok(Self { file, encoder, end: base, has_unflushed_entries: false })
    }

    /// Continues after what `log` has read, and cuts off the rest.
    pub(super) fn resume(log: &LogDecoder) -> io::Result<Self> {
        let file = File::options().append(true).custom_flags(libc::O_NOFOLLOW).open(log.path())?;
        if file.metadata()?.len() != log.mark_offset {
            file.set_len(log.mark_offset)?;
        }
        let encoder = LogEncoder { offset: log.mark_offset };
        Ok(Self { file, encoder, end: log.mark, has_unflushed_entries: true })
    }

    pub(super) const fn end(&self) -> Mark {
        self.end
    }

    pub(super) const fn bytes(&self) -> u64 {
        self.encoder.offset
    }

    /// After an error, the writer must be dropped.
    pub(super) fn append(
        &mut self,
        dir: &mut Directory,
        entries: Vec<Entry>,
        end: Mark,
    ) -> Result<(), RecordError> {
        self.has_unflushed_entries |= !entries.is_empty();
        let batch = self.encoder.encode_batch(entries, &end);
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
