//! The consistency levels of reads, and the results of requests.

use crate::types::ids::Revision;
use crate::types::time::Micros;
use alloc::string::String;

/// The consistency level of a read.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ReadLevel {
    /// The read sees every write that any node acknowledged before the read began. Needs a quorum.
    Linearizable,
    /// The read sees the committed state of the node that answers, which may be outdated. But the
    /// state is never older than the given revision, the newest one that the client has seen.
    Local(Revision),
    /// The read sees the state of the node that answers, if the node can prove that this state
    /// contains every write that was acknowledged more than `within` ago. Otherwise the read is
    /// linearizable.
    Recent {
        /// The maximum age of the state, by the clock of the node that answers.
        within: Micros,
        /// The newest revision that the client has seen. The read never sees an older state.
        seen: Revision,
    },
}

impl ReadLevel {
    /// Returns this consistency level with the additional condition that the state is at least as
    /// new as `revision`.
    #[must_use]
    pub fn not_older_than(self, revision: Revision) -> Self {
        match self {
            Self::Linearizable => self,
            Self::Local(seen) => Self::Local(seen.max(revision)),
            Self::Recent { within, seen } => Self::Recent { within, seen: seen.max(revision) },
        }
    }
}

/// An operation that a client can send to a node. The methods tell the client how to handle it, for
/// example whether it can be sent again.
pub trait Operation: Clone {
    /// True if the operation can take effect twice when it is sent twice. Clients resend such an
    /// operation only if it was certainly not executed.
    fn is_write(&self) -> bool;

    /// True if the operation can change something. If such an operation gets no answer, its result
    /// is unknown.
    fn has_effect(&self) -> bool {
        self.is_write()
    }

    /// True if the operation is valid only in one ensemble, because it contains a revision of that
    /// ensemble.
    fn is_bound_to_ensemble(&self) -> bool {
        false
    }

    /// True if the operation asks about the node itself. A node can answer it even if it belongs to
    /// no ensemble.
    fn is_about_node(&self) -> bool {
        false
    }

    /// True if a node can answer the operation from its own state, however old that state is.
    fn is_local(&self) -> bool {
        false
    }

    /// If the operation is a read, requires that it sees a state at least as new as `seen`.
    fn see(&mut self, seen: Revision);
}

/// The reason why a replica refused a request. A refused request was not executed, and never will
/// be. Clients receive it as the tree's `Refusal`, which can have further reasons.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum RefuseReason {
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
    /// A reason that this release does not know. The refusing node runs a newer release.
    Other,
}

/// The result of a request to a [`Replica`](crate::Replica). Every request gets exactly one result.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum ReplicaResult<T> {
    /// The request was executed.
    Done {
        /// For a write, the revision of the log entry that executed it. For a read, the newest
        /// revision that it saw.
        revision: Revision,
        /// The application's answer. It may report that the request had no effect.
        answer: T,
    },
    /// The request was not executed, and never will be.
    Refused(RefuseReason),
    /// The request is invalid, and was not executed. The text gives the reason.
    Invalid(String),
    /// The request may have been executed, or may still be executed later.
    Unknown,
}

impl<T> ReplicaResult<T> {
    /// The revision that this result reports to the client; zero if the result contains no
    /// revision.
    pub const fn seen_revision(&self) -> Revision {
        match self {
            Self::Done { revision, .. } => *revision,
            Self::Refused(_) | Self::Invalid(_) | Self::Unknown => Revision::ZERO,
        }
    }
}
