//! Adapts the limits of the log and of the state to the disk and the memory of this machine.

use crate::config::ServerConfig;
use crate::memory::memory_limit_bytes;
use crate::storage::{self, StorageEngine};
use zabkeeper_core::zab::Limits;

/// Limits the tree to 1/`TREE_MEMORY_DIVISOR` of the memory, unless the configuration sets a limit.
/// The fraction is small because a follower briefly holds two trees when it installs a snapshot.
const TREE_MEMORY_DIVISOR: u64 = 3;
/// What sled needs beside the tree, for its cache and its buffers.
const SLED_MEMORY_BYTES: u64 = 64 << 20;
/// On a small file system, limits each journal segment, and the log between two checkpoints, to
/// 1/`DISK_SIZE_DIVISOR` of the file system's size. If that leaves the default, the log can still
/// grow with a large state, which needs a larger disk anyway.
const DISK_SIZE_DIVISOR: u64 = 64;
/// `DISK_SIZE_DIVISOR` never reduces the limit for the log between two checkpoints below this
/// number of bytes.
const MIN_CHECKPOINT_BYTES: usize = 2 << 20;
/// While checkpoints lag behind the writes, the core lets its log grow to this many intervals.
const MAX_UNSAVED_INTERVALS: u64 = 4;
/// Adapts the limits of the log to the disk, and warns if a restart might lack memory.
pub fn fit_log_to_host(config: &mut ServerConfig) {
    let max_state_bytes = max_tree_bytes(&config.core.limits, None);
    let limits = &mut config.core.limits;
    if let Some(disk_bytes) = storage::file_system_bytes(&config.data_dir) {
        let disk_share = usize::try_from(disk_bytes / DISK_SIZE_DIVISOR).unwrap_or(usize::MAX);
        let max_bytes = disk_share.max(MIN_CHECKPOINT_BYTES);
        if max_bytes < limits.min_checkpoint_bytes() {
            limits.checkpoint_bytes = Some(max_bytes);
        }
        config.storage.journal.limit_segment_bytes(disk_bytes / DISK_SIZE_DIVISOR);
    }
    if let Some(memory_bytes) = memory_limit_bytes() {
        let interval_bytes = limits.min_checkpoint_bytes() as u64;
        let max_bytes = max_checkpoint_bytes(memory_bytes, max_state_bytes as u64);
        if interval_bytes > max_bytes {
            log::warn!(
                "this node might run out of memory when it restarts: up to {} MiB of log, {} MiB of \
                 data (Limits.TreeBytes) and its buffers must fit into {} MiB. Set \
                 Limits.CheckpointBytes to at most {max_bytes}, or give the node more memory",
                interval_bytes.saturating_mul(MAX_UNSAVED_INTERVALS) >> 20,
                max_state_bytes >> 20,
                memory_bytes >> 20,
            );
        }
    }
}

/// The longest interval between checkpoints with which a restart fits into the memory, but at least
/// the default. A restart holds both the state and the whole log. A quarter of what a full state
/// leaves is for buffers and the rest of the process.
fn max_checkpoint_bytes(memory_bytes: u64, max_state_bytes: u64) -> u64 {
    let spare_bytes = memory_bytes.saturating_sub(max_state_bytes);
    let log_bytes = spare_bytes - spare_bytes / 4;
    (log_bytes / MAX_UNSAVED_INTERVALS).max(Limits::default().min_checkpoint_bytes() as u64)
}

/// The value of `Limits.TreeBytes` that applies on this machine. Without an `engine`, it is that of a
/// new tree. `usize::MAX` if neither the setting nor the size of the memory is known.
pub fn max_tree_bytes(limits: &Limits, engine: Option<StorageEngine>) -> usize {
    match limits.state_bytes {
        usize::MAX => {
            default_tree_bytes(engine.unwrap_or(StorageEngine::Tables)).unwrap_or(usize::MAX)
        }
        bytes => bytes,
    }
}

/// The default of `Limits.TreeBytes`. `None` if the size of the memory is unknown.
pub fn default_tree_bytes(engine: StorageEngine) -> Option<usize> {
    Some(usize::try_from(tree_share_bytes(memory_limit_bytes()?, engine)).unwrap_or(usize::MAX))
}

fn tree_share_bytes(memory_bytes: u64, engine: StorageEngine) -> u64 {
    let engine_bytes = match engine {
        StorageEngine::Tables => 0,
        // The cache of a small tree is small too.
        StorageEngine::Sled => SLED_MEMORY_BYTES.min(memory_bytes / 2),
    };
    (memory_bytes - engine_bytes) / TREE_MEMORY_DIVISOR
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sled_takes_a_share_of_the_memory_and_never_more_than_half() {
        let mebibytes = |memory: u64, engine| tree_share_bytes(memory << 20, engine) >> 20;
        assert_eq!(mebibytes(384, StorageEngine::Tables), 128);
        assert_eq!(mebibytes(448, StorageEngine::Sled), 128);
        assert_eq!(mebibytes(60, StorageEngine::Sled), 10);
        let limits = Limits { state_bytes: 1 << 50, ..Limits::default() };
        assert_eq!(max_tree_bytes(&limits, Some(StorageEngine::Sled)), 1 << 50);
    }

    #[test]
    fn longest_log_fits_beside_a_full_state() {
        assert_eq!(max_checkpoint_bytes(2 << 30, (2 << 30) / 3), 256 << 20);
        assert_eq!(max_checkpoint_bytes(1 << 30, (1 << 30) / 3), 128 << 20);
        assert_eq!(max_checkpoint_bytes(1 << 30, 512 << 20), 96 << 20);
    }

    #[test]
    fn default_interval_causes_no_warning() {
        assert_eq!(max_checkpoint_bytes(64 << 20, 20 << 20), 16 << 20);
        assert_eq!(max_checkpoint_bytes(1 << 30, u64::MAX), 16 << 20);
    }
}
