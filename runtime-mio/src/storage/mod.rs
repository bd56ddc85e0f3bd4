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
//! | `restoring` | exists until `restore` or `recover` has written all data |
//!
//! [`open`] checks the directory and returns the stored state. [`StorageThread`] then accepts
//! writes without blocking the caller. docs/operations.md says how much disk space a directory
//! needs.

mod blocks;
mod catalogue;
mod codec;
mod cure;
mod disk;
mod error;
mod fold;
pub mod fs;
mod items;
mod journal;
mod journal_worker;
mod lock;
mod merge;
mod owner;
mod pace;
mod past;
mod patience;
mod place;
mod recover;
mod reserve;
pub mod segment;
mod shelf;
mod space;
mod spares;
mod staging;
mod state;
mod state_worker;
mod stopped;
mod summary;
mod table;
mod thread;
mod volatile;

pub use disk::{Bootstrap, Contents, DiskStorage, Opened, Options, open, open_on};
pub(crate) use disk::{complete, is_partial, is_used, keep_used, open_to_restore};
pub use error::{Damage, Failure, OpenError};
pub use items::{Element, Items};
pub use journal::{Journal, JournalOptions};
pub(crate) use lock::Lock;
pub use lock::user_of;
pub(crate) use place::{absolute, private_dir, replace_file};
pub use recover::inspect;
pub(crate) use space::{room, size};
pub use staging::States;
pub(crate) use stopped::Stopped;
pub use thread::{Completion, StorageCommand, StorageHandle, StorageThread};
pub(crate) use volatile::volatile;

#[cfg(test)]
mod tests;
