//! Reports the progress of a replay, and stops it before it takes the memory of the node beside it.

use crate::output::{self, PROGRESS_INTERVAL};
use std::time::Instant;
use zabkeeper_runtime_mio::recorder::HistoryError;
use zabkeeper_runtime_mio::server::{available_memory_bytes, used_memory_bytes};

const BYTES_BETWEEN_CHECKS: u64 = 256 << 10;

/// Creates a [`Progress`](zabkeeper_runtime_mio::recorder::Progress).
pub(super) fn monitor_replay() -> impl FnMut(u64, u64) -> Result<(), HistoryError> {
    let max_bytes = available_memory_bytes().unwrap_or(u64::MAX) / 2;
    let mut reported_at = Instant::now();
    let mut read_bytes = 0;
    let mut checked_bytes = 0;
    move |bytes, revision| {
        read_bytes += bytes;
        if read_bytes - checked_bytes < BYTES_BETWEEN_CHECKS {
            return Ok(());
        }
        checked_bytes = read_bytes;
        if used_memory_bytes().is_some_and(|used| used > max_bytes) {
            return Err(HistoryError::OutOfMemory { max_bytes });
        }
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
