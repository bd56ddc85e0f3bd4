//! The metadata tree: the application that Zabkeeper replicates.
//!
//! [`Store`] is an ordered map from keys to nodes. A key is a [`crate::api::Path`] in which
//! NUL replaces `/`. NUL sorts before all other characters, so each subtree is a contiguous range
//! of the map.
//!
//! In this module, "node" means a node of the tree, and "replica" means a member of the ensemble.
//!
//! `native/` and `zookeeper/` execute the requests of the two protocols. They reach nodes only
//! through `tree/access.rs`, which checks roles and ACLs. All changes end in a few functions in
//! `tree/write.rs`, which also update everything that depends on the nodes, such as the digest.

mod access;
mod app;
mod codec;
mod dispatch;
mod expiry;
mod export;
mod import;
#[cfg(feature = "mutants")]
mod mutant;
mod native;
mod session;
mod snapshot;
#[cfg(test)]
mod tests;
mod tree;
mod watch;
mod zookeeper;

pub use access::access_table::AccessTable;
pub use codec::primitives::{DecodeError, MAX_VALUE_BYTES};
pub use expiry::keepalives::{ExpiryState, Keepalives};
#[doc(hidden)]
pub use export::{ExportedNode, ExportedSession};
pub use import::{ImportError, ImportedLifetime, ImportedStat, ImportedTree, TreeBuilder};
pub use native::list::MAX_PAGE_BYTES;
pub(crate) use session::resume::Resumption;
#[doc(hidden)]
pub use snapshot::size::ElementSize;
pub use tree::Store;
pub use tree::apply_limits::{MAX_KEYS_PER_CLEAR, MAX_KEYS_PER_DELETE, MAX_STORED_RESULT_BYTES};
pub use tree::cost::request_cost;
#[doc(hidden)]
pub use tree::undelete_plan::{UndeletePlan, UndeleteStep};
#[doc(hidden)]
pub use watch::acl_changes::AclChanges;
pub use watch::fanout::WatchFanout;
pub use watch::history::{HISTORY_BYTES, MAX_EVENT_BYTES_PER_ENTRY, exceeds_event_limits};
pub use watch::index::WatchIndex;
