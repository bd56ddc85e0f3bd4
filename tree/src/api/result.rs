//! How a request ends.

use alloc::string::String;
use zabkeeper_core::types::{RefuseReason, ReplicaResult, Revision};

/// The reason why a request was refused. A refused request was not executed, and never will be.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum Refusal {
    /// No leader with a quorum was found in time.
    NoLeader,
    /// Too many requests are waiting already.
    Busy,
    /// The request exceeds the size limit.
    TooLarge,
    /// The node has halted or is stopping.
    Stopping,
    /// The node has reached its limit of clients. Another node may accept the client.
    Full,
    /// The disk has too little free space, or the state has reached its size limit. Writes that
    /// make the state grow are refused, but deletions are accepted.
    NoSpace,
    /// The node that received the command, or the leader, runs a release that does not support it.
    Unsupported,
    /// The deadline passed before a node accepted the write or answered the read.
    TimedOut,
    /// The caller lacks the permission for a request that does not reach the store.
    PermissionDenied,
    /// The client has no valid certificate or token, and the node requires one.
    AuthenticationRequired,
    /// The connection is not encrypted, and the node requires TLS.
    TlsRequired,
    /// A reason that this release does not know. The refusing node runs a newer release.
    Other,
}

/// The result of a request. Every request gets exactly one result.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum RequestResult<T> {
    /// The request was executed.
    Done {
        /// For a write, the revision of the log entry that executed it. For a read, the newest
        /// revision that it saw.
        revision: Revision,
        /// The response. It may report that the request had no effect.
        response: T,
    },
    /// The request was not executed, and never will be.
    Refused(Refusal),
    /// The request is invalid, and was not executed. The text gives the reason.
    Invalid(String),
    /// The request may have been executed, or may still be executed later.
    Unknown,
}

impl<T> RequestResult<T> {
    /// The revision that this result reports to the client; zero if the result contains no
    /// revision.
    pub const fn seen_revision(&self) -> Revision {
        match self {
            Self::Done { revision, .. } => *revision,
            Self::Refused(_) | Self::Invalid(_) | Self::Unknown => Revision::ZERO,
        }
    }
}

impl<T> From<ReplicaResult<T>> for RequestResult<T> {
    fn from(result: ReplicaResult<T>) -> Self {
        match result {
            ReplicaResult::Done { revision, answer } => Self::Done { revision, response: answer },
            ReplicaResult::Refused(reason) => Self::Refused(reason.into()),
            ReplicaResult::Invalid(reason) => Self::Invalid(reason),
            ReplicaResult::Unknown => Self::Unknown,
        }
    }
}

impl From<RefuseReason> for Refusal {
    fn from(reason: RefuseReason) -> Self {
        match reason {
            RefuseReason::NoLeader => Self::NoLeader,
            RefuseReason::Busy => Self::Busy,
            RefuseReason::TooLarge => Self::TooLarge,
            RefuseReason::Stopping => Self::Stopping,
            RefuseReason::Full => Self::Full,
            RefuseReason::NoSpace => Self::NoSpace,
            RefuseReason::Unsupported => Self::Unsupported,
            RefuseReason::TimedOut => Self::TimedOut,
            RefuseReason::Other => Self::Other,
        }
    }
}

/// [`RefuseReason`] cannot grow, so refusals that it lacks become [`RefuseReason::Other`].
impl From<Refusal> for RefuseReason {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::NoLeader => Self::NoLeader,
            Refusal::Busy => Self::Busy,
            Refusal::TooLarge => Self::TooLarge,
            Refusal::Stopping => Self::Stopping,
            Refusal::Full => Self::Full,
            Refusal::NoSpace => Self::NoSpace,
            Refusal::Unsupported => Self::Unsupported,
            Refusal::TimedOut => Self::TimedOut,
            Refusal::PermissionDenied
            | Refusal::AuthenticationRequired
            | Refusal::TlsRequired
            | Refusal::Other => Self::Other,
        }
    }
}
