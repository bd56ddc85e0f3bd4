//! Compares the converted data with the disk and the limits of each voter.

use crate::server_lines::report::DataSize;
use crate::settings::Settings;
use zabkeeper_runtime_mio::config::ServerConfig;
use zabkeeper_runtime_mio::parts::max_tree_bytes;
use zabkeeper_runtime_mio::storage;
use zabkeeper_runtime_mio::storage::StorageEngine;

/// A node needs its journal's current segment, and the next one.
const JOURNAL_SEGMENTS: u64 = 2;

/// The largest data that this node could receive, and still accept writes.
pub(super) fn measure(config: &ServerConfig, engine: Option<StorageEngine>) -> DataSize {
    let (limits, settings) = (&config.core.limits, &config.storage);
    let space = storage::query_free_space(&config.data_dir).ok().flatten();
    let disk_bytes = space.map_or(u64::MAX, |space| {
        let mut journal = settings.journal;
        journal.limit_segment_bytes(space.required_bytes(u64::MAX));
        let reserved = JOURNAL_SEGMENTS * journal.segment_bytes;
        space.free_bytes.saturating_sub(space.required_bytes(settings.free_bytes) + reserved)
    });
    let memory_bytes = max_tree_bytes(limits, engine);
    DataSize { disk_bytes, memory_bytes: memory_bytes as u64, keys: limits.state_elements as u64 }
}

/// Fails if the node with these options, which replaces the server `id`, cannot hold `data`.
pub fn check_room(id: u32, settings: &Settings, data: DataSize) -> Result<(), String> {
    check(id, measure(settings.node(), settings.options().storage_engine()), data)
}

/// Fails if the server `id`, which has `room`, cannot hold `data`.
pub(super) fn check(id: u32, room: DataSize, data: DataSize) -> Result<(), String> {
    let sizes = [
        (data.disk_bytes, room.disk_bytes, "bytes on the disk", "free some space"),
        (data.memory_bytes, room.memory_bytes, "bytes of memory", "raise Limits.TreeBytes"),
        (data.keys, room.keys, "keys", "raise Limits.TreeKeys"),
    ];
    match sizes.into_iter().find(|(needed, available, ..)| needed > available) {
        None => Ok(()),
        Some((needed, available, unit, remedy)) => Err(format!(
            "the data needs {needed} {unit}, but server.{id} has room for {available}; {remedy} \
             there, and try again"
        )),
    }
}
