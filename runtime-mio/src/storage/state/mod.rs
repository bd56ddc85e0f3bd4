//! The application's state on disk: in sorted tables or in sled, with a manifest that names which.

pub(crate) mod compaction;
pub(crate) mod element;
pub(crate) mod engine;
pub(crate) mod flush_size;
pub(crate) mod generations;
pub(crate) mod items;
pub(crate) mod key_store;
pub(crate) mod manifest;
pub(crate) mod merge_iter;
mod schedule;
mod sled_cache;
mod sled_cleaner;
pub(crate) mod sled_db;
mod sled_entries;
mod sled_fsync;
mod sled_manifest;
mod sled_pages;
mod sled_store;
pub(crate) mod store;
pub(crate) mod table;
