//! Writes a base in parts, between which the recorder copies the log.

use super::directory::{Directory, PAIR_DIVISOR};
use super::error::RecordError;
use super::files::{UNFINISHED_BASE, base_path, unless_missing};
use crate::backup::{BackupHeader, BackupWriter};
use crate::state_copy::StateCopy;
use std::fs::{self, File};
use std::io::{self, Write};
use std::thread::sleep;
use std::time::Instant;
use zabkeeper_core::zab::Status;
use zabkeeper_runtime_mio::storage::{private_open_options, sync_dir};

pub(super) struct BaseWriter {
    copy: StateCopy,
    encoder: BackupWriter,
    file: File,
    bytes: u64,
}

impl BaseWriter {
    pub(super) fn create(
        dir: &mut Directory,
        copy: StateCopy,
        status: &Status,
    ) -> Result<Self, RecordError> {
        let header = BackupHeader::for_running_node(&copy, status);
        let path = dir.path.join(UNFINISHED_BASE);
        unless_missing(fs::remove_file(&path))?;
        // If another program truncates the file, appending leaves the trailer at a wrong offset,
        // where it is noticed.
        let file = private_open_options().append(true).create_new(true).open(path)?;
        let mut base = Self { copy, encoder: BackupWriter::default(), file, bytes: 0 };
        let block = base.encoder.encode_header(&header);
        base.write(dir, &block)?;
        Ok(base)
    }

    /// Returns true if the base is complete.
    pub(super) fn write_part(&mut self, dir: &mut Directory) -> Result<bool, RecordError> {
        let started_at = Instant::now();
        let Some(items) = self.copy.next_part().map_err(|_| RecordError::BaseInterrupted)? else {
            return self.finish(dir).map(|()| true);
        };
        let block = self.encoder.encode_elements(&items);
        let pause = StateCopy::pause_after(started_at.elapsed());
        self.write(dir, &block)?;
        sleep(pause);
        Ok(false)
    }

    fn finish(&mut self, dir: &mut Directory) -> Result<(), RecordError> {
        let block = self.encoder.encode_trailer();
        self.write(dir, &block)?;
        if self.min_history_bytes() > dir.retention.max_bytes {
            return Err(RecordError::BaseTooLarge { min_history_bytes: self.min_history_bytes() });
        }
        self.flush()?;
        let target = base_path(&dir.path, self.copy.position().revision.get());
        let unfinished = dir.path.join(UNFINISHED_BASE);
        unless_missing(fs::rename(&unfinished, target))?
            .ok_or(RecordError::FileChanged(unfinished))?;
        sync_dir(&dir.path)?;
        Ok(dir.scan()?)
    }

    /// The rest of a base that is too large is only counted, so that the warning can name its size.
    fn write(&mut self, dir: &mut Directory, block: &[u8]) -> Result<(), RecordError> {
        self.bytes += block.len() as u64;
        if self.min_history_bytes() <= dir.retention.max_bytes {
            dir.reserve(block.len())?;
            self.file.write_all(block)?;
        }
        Ok(())
    }

    fn min_history_bytes(&self) -> u64 {
        self.bytes * u64::from(PAIR_DIVISOR)
    }

    pub(super) fn flush(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}
