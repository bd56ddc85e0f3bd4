//! The application's state on disk: sorted tables, and their manifest in sled.

pub(crate) mod compaction;
pub(crate) mod flush_size;
pub(crate) mod generations;
pub(crate) mod items;
pub(crate) mod manifest;
pub(crate) mod merge_iter;
mod schedule;
mod sled_fsync;
pub(crate) mod sled_manifest;
pub(crate) mod store;
pub(crate) mod table;
