//! Reports the progress of a replay, and stops it before it takes the memory of the node beside it.

use crate::output::{self, PROGRESS_INTERVAL};
use std::sync::LazyLock;
use std::time::Instant;
use zabkeeper_runtime_mio::parts::available_memory_bytes;
use zabkeeper_runtime_mio::parts::used_memory_bytes;
use zabkeeper_server::recorder::HistoryError;

pub(super) const BYTES_BETWEEN_CHECKS: u64 = 256 << 10;

pub(super) fn check_memory() -> Result<(), HistoryError> {
    static MAX_BYTES: LazyLock<u64> =
        LazyLock::new(|| available_memory_bytes().unwrap_or(u64::MAX) / 2);
    match used_memory_bytes() {
        Some(used) if used > *MAX_BYTES => Err(HistoryError::OutOfMemory { max_bytes: *MAX_BYTES }),
        _ => Ok(()),
    }
}

/// Creates a [`Progress`](zabkeeper_server::recorder::Progress).
pub(super) fn monitor_replay() -> impl FnMut(u64, u64) -> Result<(), HistoryError> {
    let mut reported_at = Instant::now();
    let mut read_bytes = 0;
    let mut checked_bytes = 0;
    move |bytes, revision| {
        read_bytes += bytes;
        if read_bytes - checked_bytes < BYTES_BETWEEN_CHECKS {
            return Ok(());
        }
        checked_bytes = read_bytes;
        check_memory()?;
        if reported_at.elapsed() >= PROGRESS_INTERVAL {
            reported_at = Instant::now();
            let megabytes = read_bytes / 1_000_000;
            output::print_stderr(format_args!(
                "zabkeeper: read {megabytes} MB, at revision {revision}"
            ));
        }
        Ok(())
    }
}
