//! Notices that another program has deleted, truncated, overwritten or added files. The checks run
//! every second, so they read only sizes and the ends of files. A replay finds other damage.

use super::directory::Directory;
use super::error::{HistoryError, RecordError};
use super::files::{is_missing_or_denied, log_path};
use super::log_format::{LogDecoder, Mark};
use crate::backup::{BackupReader, ends_with_trailer};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;
use zabkeeper_core::types::Digest;
use zabkeeper_runtime_mio::recovery::BackupError;

/// The sizes of the logs that the recorder does not append to, by their revisions.
pub(super) struct FinishedLogs(BTreeMap<u64, u64>);

impl FinishedLogs {
    pub(super) fn list(dir: &Directory) -> Self {
        let pairs = dir.own_pairs().filter(|pair| Some(pair.revision) != dir.current_revision);
        Self(pairs.filter_map(|pair| Some((pair.revision, pair.log.as_ref()?.len()))).collect())
    }

    /// A missing log does no harm, but one of another ensemble makes the whole directory unreadable.
    pub(super) fn check(&self, dir: &Directory) -> Result<(), RecordError> {
        for (revision, bytes) in Self::list(dir).0 {
            if self.0.get(&revision) != Some(&bytes) {
                return Err(RecordError::FileChanged(log_path(&dir.path, revision)));
            }
        }
        Ok(())
    }
}

/// Checks that a log begins and ends with these marks.
pub(super) fn check_log(path: &Path, start: Mark, end: Mark) -> Result<(), RecordError> {
    match LogDecoder::open(path, start.revision()) {
        Ok(Some(log)) if log.mark == start && log.peek_trailing_mark() == Some(end) => Ok(()),
        Err(error @ HistoryError::Unreadable { .. }) if !is_missing_or_denied(path) => {
            Err(io::Error::other(error).into())
        }
        _ => Err(RecordError::FileChanged(path.to_owned())),
    }
}

/// True if a base is complete, and belongs to the log that begins at `start`.
pub(super) fn is_base_intact(path: &Path, start: Mark) -> io::Result<bool> {
    let file = match File::open(path) {
        Err(_) if is_missing_or_denied(path) => return Ok(false),
        result => result?,
    };
    let reader = match BackupReader::new(&file) {
        Ok(reader) => reader,
        Err(BackupError::Io(error)) => return Err(error),
        Err(_) => return Ok(false),
    };
    let header = reader.header();
    Ok(header.revision == start.revision()
        && Some(Digest::new(header.digest)) == start.digest
        && ends_with_trailer(&file)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recorder::log_format::LogEncoder;
    use std::fs;
    use zabkeeper_core::types::WallTime;
    use zabkeeper_core::zab::Position;

    fn read_call_count() -> u64 {
        let counters = fs::read_to_string("/proc/thread-self/io").unwrap();
        counters.lines().find_map(|line| line.strip_prefix("syscr: ")).unwrap().parse().unwrap()
    }

    #[test]
    fn check_of_an_idle_log_reads_only_its_last_mark() {
        let mark_at = |seconds: u64| Mark {
            position: Position::ZERO,
            time: WallTime::from_millis(seconds * 1000),
            digest: None,
        };
        let mut encoder = LogEncoder::default();
        let mut bytes = encoder.encode_start("ensemble", &mark_at(0));
        for seconds in 1..=200 {
            bytes.extend(encoder.encode_batch(Vec::new(), &mark_at(seconds)));
        }
        let dir = tempfile::tempdir().unwrap();
        let path = log_path(dir.path(), 0);
        fs::write(&path, bytes).unwrap();

        let before = read_call_count();
        check_log(&path, mark_at(0), mark_at(200)).unwrap();
        assert!(read_call_count() - before < 20);
        assert!(check_log(&path, mark_at(0), mark_at(199)).is_err());
    }
}
