//! Appends to the newest log.

use super::directory::Directory;
use super::error::RecordError;
use super::files::{log_path, unless_missing};
use super::integrity::check_log;
use super::log_format::{LogDecoder, LogEncoder, Mark};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::time::Instant;
use zabkeeper_core::types::Txid;
use zabkeeper_core::zab::Entry;
use zabkeeper_runtime_mio::storage::compression::CompressedCommands;
use zabkeeper_runtime_mio::storage::{private_open_options, sync_dir};

/// A larger flush would hold up those of the journal, and the journal's cache would overflow meanwhile.
const MAX_UNFLUSHED_BYTES: usize = 2 << 20;
/// A backlog reaches the page cache much faster than the disk. The journal waits behind its flush,
/// and must not wait for so long that the disk counts as hung.
const MAX_FLUSH_BYTES: usize = 32 << 20;

pub(super) struct LogWriter {
    path: PathBuf,
    file: File,
    encoder: LogEncoder,
    start: Mark,
    end: Mark,
    /// The last entry that survives a power cut.
    durable: Txid,
    /// The original size of the entries that this writer has appended.
    entry_bytes: u64,
    /// The marks of an idle node do not count, because they are not worth a flush.
    unflushed_bytes: usize,
    /// Flushes by size take at most half of the time, so that slow ones do not limit the throughput.
    earliest_flush_at: Instant,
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
        let mut file = private_open_options().append(true).create_new(true).open(&path)?;
        file.write_all(&start)?;
        file.sync_data()?;
        sync_dir(&dir.path)?;
        Ok(Self {
            path,
            file,
            encoder,
            start: base,
            end: base,
            durable: base.position.txid,
            entry_bytes: 0,
            unflushed_bytes: 0,
            earliest_flush_at: Instant::now(),
        })
    }

    /// Continues after what `log` has read, and cuts off the rest.
    pub(super) fn resume(log: &LogDecoder) -> io::Result<Self> {
        let path = log.path().to_owned();
        let file = File::options().append(true).custom_flags(libc::O_NOFOLLOW).open(&path)?;
        if file.metadata()?.len() != log.mark_offset {
            file.set_len(log.mark_offset)?;
        }
        file.sync_data()?;
        let encoder = LogEncoder { offset: log.mark_offset };
        Ok(Self {
            path,
            file,
            encoder,
            start: log.start,
            end: log.mark,
            durable: log.mark.position.txid,
            entry_bytes: 0,
            unflushed_bytes: 0,
            earliest_flush_at: Instant::now(),
        })
    }

    pub(super) const fn start(&self) -> Mark {
        self.start
    }

    pub(super) const fn end(&self) -> Mark {
        self.end
    }

    pub(super) const fn durable(&self) -> Txid {
        self.durable
    }

    pub(super) const fn bytes(&self) -> u64 {
        self.encoder.offset
    }

    pub(super) const fn entry_bytes(&self) -> u64 {
        self.entry_bytes
    }

    /// Fails if another program has changed the file. After a truncation, later batches have wrong
    /// offsets, so they cannot hide it.
    pub(super) fn check(&self) -> Result<(), RecordError> {
        check_log(&self.path, self.start, self.end)
    }

    /// After an error, the writer must be dropped.
    pub(super) fn append(
        &mut self,
        dir: &mut Directory,
        entries: Vec<Entry>,
        compressed: &CompressedCommands,
        end: Mark,
    ) -> Result<(), RecordError> {
        let has_entries = !entries.is_empty();
        self.entry_bytes += entries.iter().map(Entry::size).sum::<usize>() as u64;
        let batch = self.encoder.encode_compressed_batch(entries, compressed, &end);
        self.unflushed_bytes += if has_entries { batch.len() } else { 0 };
        dir.reserve(batch.len())?;
        self.file.write_all(&batch)?;
        self.end = end;
        let is_pausing = Instant::now() < self.earliest_flush_at;
        if self.unflushed_bytes >= if is_pausing { MAX_FLUSH_BYTES } else { MAX_UNFLUSHED_BYTES } {
            let started_at = Instant::now();
            self.flush()?;
            self.earliest_flush_at = Instant::now() + started_at.elapsed();
        }
        Ok(())
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.unflushed_bytes) > 0 {
            self.file.sync_data()?;
        }
        self.durable = self.end.position.txid;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recorder::directory::Retention;
    use crate::recorder::owner::Owner;
    use crate::settings::Settings;
    use std::time::Duration;
    use zabkeeper_core::types::{Epoch, WallTime};
    use zabkeeper_core::zab::{EntryBody, Position};
    use zabkeeper_runtime_mio::config::ServerOptions;

    fn append_command(log: &mut LogWriter, dir: &mut Directory, bytes: usize) {
        let last = log.end();
        let txid = Txid::first(Epoch::new(last.revision() + 1));
        let body = EntryBody::Command(vec![7_u8; bytes].into());
        let entry = Entry::new(last.position, txid, last.time, None, body);
        let end = Mark { position: entry.position(), ..last };
        log.append(dir, vec![entry], &CompressedCommands::default(), end).unwrap();
    }

    #[test]
    fn only_flushes_by_size_wait_for_the_pause_after_a_slow_flush() {
        let root = tempfile::tempdir().unwrap();
        let options = ServerOptions::local(1, root.path()).unwrap().remove(0);
        let owner = Owner::new(&Settings::from(options), None);
        let retention = Retention { max_age: Duration::MAX, max_bytes: 1 << 30, min_free_bytes: 0 };
        let mut dir = Directory::open(&root.path().join("history"), retention, &owner).unwrap();
        dir.prune(0, 0).unwrap();
        let base = Mark { position: Position::ZERO, time: WallTime::default(), digest: None };
        let mut log = LogWriter::create(&mut dir, "ensemble", base).unwrap();
        append_command(&mut log, &mut dir, 1);
        assert_ne!(log.unflushed_bytes, 0);

        let started_at = Instant::now();
        append_command(&mut log, &mut dir, MAX_UNFLUSHED_BYTES);
        assert_eq!(log.unflushed_bytes, 0);
        assert!(log.earliest_flush_at > started_at);

        // The writer would be in this state if that flush had taken an hour.
        log.earliest_flush_at += Duration::from_hours(1);
        append_command(&mut log, &mut dir, MAX_UNFLUSHED_BYTES);
        assert!(log.unflushed_bytes >= MAX_UNFLUSHED_BYTES);
        assert!(log.durable() < log.end().position.txid);
        log.flush().unwrap();
        assert_eq!((log.unflushed_bytes, log.durable()), (0, log.end().position.txid));

        append_command(&mut log, &mut dir, MAX_FLUSH_BYTES);
        assert_eq!(log.unflushed_bytes, 0, "even a pause does not let a flush grow without limit");
    }
}
