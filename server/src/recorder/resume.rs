//! Finds the log that a recording can continue.

use super::directory::Directory;
use super::error::HistoryError;
use super::files::{Pair, is_missing_or_denied, log_path};
use super::log_format::LogDecoder;
use std::io;
use std::path::PathBuf;

/// If there are logs of another ensemble, moves all pairs that are not certainly of `ensemble` into
/// a subdirectory, and returns it.
pub(super) fn set_aside_other_ensembles(
    dir: &mut Directory,
    ensemble: &str,
) -> io::Result<Option<PathBuf>> {
    let mut own_revisions = Vec::new();
    let mut has_other_ensemble = false;
    for pair in dir.own_pairs() {
        // An old log that cannot be read must not prevent the recording.
        match open_log(pair) {
            Ok(Some(log)) if log.ensemble == ensemble => own_revisions.push(pair.revision),
            Ok(Some(_)) => has_other_ensemble = true,
            Ok(None) | Err(_) => {}
        }
    }
    has_other_ensemble.then(|| dir.set_aside(&own_revisions)).transpose()
}

/// Reads the newest log with an intact beginning up to the end of its intact part.
pub(super) fn read_newest_log(dir: &Directory) -> io::Result<Option<LogDecoder>> {
    for pair in dir.own_pairs().rev() {
        if let Some(mut log) = open_log(pair)?.filter(|log| !log.is_fence()) {
            return match log.skip_to_end() {
                // A power cut can leave any bytes after the last flush.
                Ok(()) | Err(HistoryError::Damaged { .. }) => Ok(Some(log)),
                Err(HistoryError::Unreadable { path, .. }) if is_missing_or_denied(&path) => {
                    Ok(None)
                }
                Err(error) => Err(io::Error::other(error)),
            };
        }
    }
    Ok(None)
}

fn open_log(pair: &Pair) -> io::Result<Option<LogDecoder>> {
    if pair.log.is_none() {
        return Ok(None);
    }
    let path = log_path(&pair.dir, pair.revision);
    match LogDecoder::open(&path, pair.revision) {
        Err(HistoryError::Damaged { .. }) => Ok(None),
        Err(_) if is_missing_or_denied(&path) => Ok(None),
        result => result.map_err(io::Error::other),
    }
}
