//! The results of operations.

use crate::error::ClientError;
use zabkeeper_core::types::{RequestId, Revision};
use zabkeeper_tree::api::{KeyValue, Response, Stat};

/// The result of an operation that was executed.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Completion {
    /// For a write, the revision of its log entry. For a read, the revision of the state that was
    /// read.
    pub revision: Revision,
    /// The response. If a command was rejected, for example because its key already exists, this
    /// contains the reason.
    pub response: Response,
}

impl Completion {
    /// Creates a result, for example in a mock of [`Operations`](crate::Operations).
    pub const fn new(revision: Revision, response: Response) -> Self {
        Self { revision, response }
    }
}

/// The id of a submitted operation, and its result.
pub type CompletedRequest = (RequestId, Result<Completion, ClientError>);

/// The result of a successful write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Written {
    /// The revision that the write created.
    pub revision: Revision,
    /// The key's metadata after the write. If the write has deleted the key, the metadata before
    /// the write.
    pub stat: Stat,
}

/// The result of a successful [`Operations::delete_all`](crate::Operations::delete_all).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Deleted {
    /// The result of the last write, which deleted the key itself.
    pub written: Written,
    /// Number of writes that were needed to delete all keys.
    pub parts: u64,
}

/// The result of a conditional change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CasResult {
    /// The key was as expected, and the change was made.
    Done(Written),
    /// The key was not as expected, so nothing was changed. Contains the current state of the key.
    Differs(Read<KeyValue>),
}

/// The result of a successful read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Read<T> {
    /// The revision of the state that was read.
    pub revision: Revision,
    /// The data that was read. `None` if the key does not exist.
    pub answer: Option<T>,
}
