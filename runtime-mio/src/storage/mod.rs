//! A node's durable storage: a journal for the protocol's state, and checkpoints for the
//! application's state.
//!
//! Layout of a data directory:
//!
//! | name | content |
//! | --- | --- |
//! | `journal-<number>.zkj` | the journal's segments, numbered consecutively; see [`segment`] |
//! | `past-<number>.zkj` | older segments, kept for followers that lag behind |
//! | `spare-<number>.zkj` | preallocated files for future segments |
//! | `state-<generation>/` | the application's state: tables, and their list in a sled database |
//! | `reserve` | space that the node frees when another program has filled the disk |
//! | `LOCK` | locked by the process that uses the directory |
//! | `pending-join` | the id of the directory, while the node waits to be added to an ensemble |
//! | `pending-join-ids` | the ids that the waiting node has had, one for each of its addresses |
//! | `initialising` | exists only while the directory is being initialised |
//! | `restoring` | exists until `restore` or `recovery` has written all data |
//!
//! [`open`] checks the directory and returns the stored state. [`StorageThread`] then accepts
//! writes without blocking the caller. docs/operations.md says how much disk space a directory
//! needs.

mod archive;
mod codec;
mod compaction;
mod direct_io;
mod error;
mod files;
mod flush_size;
mod free_space;
pub mod fs;
mod generations;
mod identity;
mod items;
mod journal;
mod journal_worker;
mod lock;
mod manifest;
mod merge_iter;
mod offline;
mod open;
mod prealloc;
mod recovery;
mod reserve;
mod retry;
pub mod segment;
mod segment_head;
mod sled_fsync;
mod sled_manifest;
mod state;
mod state_worker;
mod table;
mod thread;
mod volatile;

pub use error::{Corruption, OpenError, StorageFailure};
pub(crate) use files::{absolute_path, create_private_dir, replace_file};
pub(crate) use free_space::{file_system_bytes, query_free_space};
pub use generations::Generations;
pub use items::{Element, StateIter};
pub use journal::{Journal, JournalOptions};
pub(crate) use lock::DirLock;
pub use lock::lock_holder_pid;
pub(crate) use offline::OfflineDir;
pub use open::{
    BootstrapConfig, DiskStorage, OpenedStorage, Options, StorageContents, open, open_with_fs,
};
pub(crate) use open::{
    clear_unless_used, finish_restore, has_node_data, has_unfinished_restore, open_for_restore,
};
pub use recovery::inspect_journal;
pub use thread::{StorageCommand, StorageCompletion, StorageHandle, StorageThread};

#[doc(hidden)]
pub use crate::v0_1::aliases::storage::*;

pub(crate) use volatile::volatility_reason;

#[cfg(test)]
mod tests;
