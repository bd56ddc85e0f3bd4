//! The metadata tree: the application that Zabkeeper replicates.
//!
//! [`Tree`] is an ordered map from keys to nodes. A key is a [`Path`] in which NUL replaces `/`.
//! NUL sorts before all other characters, so each subtree is a contiguous range of the map.
//!
//! In this module, "node" means a node of the tree, and "replica" means a member of the ensemble.
//!
//! Commands change nodes only through a few functions in `tree.rs`. These functions also update
//! everything that depends on the nodes, such as the digest.

mod app;
mod codec;
mod effects;
mod expiry;
mod key;
#[cfg(feature = "mutants")]
mod mutant;
mod path;
mod session;
mod snapshot;
mod stat;
#[cfg(test)]
mod tests;
mod tree;
mod txn;
mod types;
mod watch;

pub use codec::primitives::{DecodeError, MAX_VALUE_BYTES};
pub use effects::{Effect, common_ancestor};
pub use expiry::keepalives::{ExpiryState, Keepalives};
pub use path::{MAX_PATH_BYTES, Path, PathError};
pub use session::record::{
    Attachment, MAX_SESSION_MILLIS, MIN_SESSION_MILLIS, Secret, SessionCommand, SessionError,
    SessionInfo, SessionSeq,
};
pub use stat::{AclRef, CommandError, KeyValue, Owner, Stat, WriteResult};
pub use tree::Tree;
pub use tree::apply_limits::{MAX_KEYS_PER_CLEAR, MAX_KEYS_PER_DELETE, MAX_STORED_RESULT_BYTES};
pub use tree::cost::request_cost;
pub use tree::list::MAX_PAGE_BYTES;
pub use txn::{
    Check, CreateMode, ExpectedState, ParentPolicy, Step, StepResult, Txn, TxnFailure, TxnResult,
};
pub use types::{Answer, Command, Op, Page, Query};
pub use watch::fanout::WatchFanout;
pub use watch::history::{
    HISTORY_BYTES, MAX_EVENT_BYTES_PER_ENTRY, exceeds_event_limits, total_effect_bytes,
};
pub use watch::index::WatchIndex;
pub use watch::report::{RevisionChanges, Watch, WatchReport, WatchScope, WatchStatus};

#[doc(hidden)]
pub use crate::v0_1::aliases::store::*;
