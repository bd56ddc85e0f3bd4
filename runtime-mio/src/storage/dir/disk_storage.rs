//! An open data directory, with blocking operations.

use super::lock::DirLock;
use super::space_monitor::SpaceMonitor;
use crate::storage::journal::fs::{DirFs, JournalFs};
use crate::storage::journal::writer::Journal;
use crate::storage::state::generations::Generations;
use std::io;
use zabkeeper_core::zab::{Checkpoint, Record};

/// A data directory open for writing. Its operations block.
/// [`StorageThread`](crate::storage::StorageThread) runs them in the background.
pub struct DiskStorage<F: JournalFs = DirFs> {
    pub(crate) journal: Journal<F>,
    pub(crate) generations: Generations,
    pub(crate) space_monitor: SpaceMonitor,
    pub(crate) lock: DirLock,
}

impl<F: JournalFs> DiskStorage<F> {
    /// Buffers a record for the next [`Self::flush`]. An `Install` record is flushed immediately.
    /// It must name a snapshot that [`Generations::seal_snapshot`] has made durable.
    ///
    /// # Errors
    /// After an error, the caller must not write anything more.
    pub fn append(&mut self, record: &Record) -> Result<(), String> {
        let to_message = |error: io::Error| error.to_string();
        let Record::Install { base, stage, digest } = record else {
            return self.journal.append(record).map_err(to_message);
        };
        let generation = self.generations.adopt_snapshot(*stage)?;
        let record = Record::Install { base: base.clone(), stage: generation, digest: *digest };
        self.journal.append(&record).map_err(to_message)?;
        self.flush()?;
        self.generations.remove_older_than(generation);
        Ok(())
    }

    /// Makes all appended records durable.
    ///
    /// # Errors
    /// After an error, the caller must not write anything more.
    pub fn flush(&mut self) -> Result<(), String> {
        let result = self.journal.flush().and_then(|()| self.journal.archive_old_segments());
        result.map_err(|error| error.to_string())
    }

    /// The stored states of the application: the current state, and received snapshots.
    pub fn generations(&mut self) -> &mut Generations {
        &mut self.generations
    }

    /// Writes a durable checkpoint, then merges tables until no compaction is due.
    ///
    /// # Errors
    /// After an error, the caller must not write anything more.
    pub fn checkpoint(&mut self, checkpoint: &Checkpoint) -> Result<(), String> {
        self.generations.checkpoint(checkpoint)?;
        while self.generations.compact_step().map_err(|failure| failure.to_string())? {}
        Ok(())
    }

    /// Flushes the journal and closes the directory.
    ///
    /// # Errors
    /// Returns an error if the last records cannot be flushed.
    pub fn close(self) -> io::Result<()> {
        self.journal.close()
    }
}
