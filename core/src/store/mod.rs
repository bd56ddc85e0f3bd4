//! The metadata tree: the application that Zabkeeper replicates.
//!
//! [`Tree`] is an ordered map from keys to nodes. A key is a [`Path`] in which NUL replaces `/`.
//! NUL sorts before all other characters, so each subtree is a contiguous range of the map.
//!
//! In this module, "node" means a node of the tree, and "replica" means a member of the ensemble.
//!
//! Commands change nodes only through a few functions in `tree.rs`. These functions also update
//! everything that depends on the nodes, such as the digest.

mod answers;
mod app;
mod checkpoint;
mod command;
mod cost;
mod derived;
mod effects;
mod elements;
mod expiry;
mod history;
mod judged;
mod key;
mod list;
mod load;
mod logged;
mod node;
mod nodes;
mod numbered;
mod past;
mod path;
#[cfg(feature = "mutants")]
mod planted;
mod quiet;
mod reign;
mod saving;
mod session;
mod sessions;
mod shortened;
mod signs;
mod snapshot;
mod stat;
#[cfg(test)]
mod tests;
mod topics;
mod transact;
mod tree;
mod txn;
mod types;
mod unchanged;
mod watch;
mod watches;
mod wire;

pub use cost::request_cost;
pub use effects::{Effect, common_parent};
pub use history::{HISTORY_BYTES, TOLD_BYTES, bytes_of, is_too_much};
pub use judged::{CLEAR_NODES, DELETE_NODES, KEPT_BYTES};
pub use list::MAX_PAGE_BYTES;
pub use path::{MAX_PATH_BYTES, Path, PathError};
pub use session::{
    Attachment, MAX_SESSION_MILLIS, MIN_SESSION_MILLIS, Number, Secret, SessionCommand,
    SessionError, SessionInfo,
};
pub use signs::{Reign, Signs};
pub use stat::{Access, CommandError, Found, Outcome, Owner, Stat};
pub use topics::Topics;
pub use tree::Tree;
pub use txn::{Check, Expected, Failed, Lasts, Parents, Step, Stepped, Transacted, Txn};
pub use types::{Answer, Command, Op, Page, Query};
pub use watch::{Changes, Reach, Then, Told, Watch};
pub use watches::Watches;
pub use wire::{DecodeError, MAX_VALUE_BYTES};
