//! The replicated application: a state machine that applies committed commands.

use super::inputs::Request;
use crate::types::{
    ConnId, Digest, EntryMeta, Instant, Now, Payload, Revision, SessionId, Version,
};
use crate::zab::{ItemChange, KeepaliveGrace, SnapshotItem};
use alloc::vec::Vec;
use core::fmt;

/// The reason why an element of a snapshot or checkpoint could not be loaded.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum LoadError {
    /// An element cannot be decoded.
    Malformed(&'static str),
    /// An element has a format that this release does not support. A newer release wrote it.
    Unsupported(&'static str),
    /// The elements contradict each other.
    Inconsistent(&'static str),
}

impl fmt::Display for LoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Malformed(description) => write!(f, "an element cannot be read as {description}"),
            Self::Unsupported(description) => {
                write!(f, "only a newer release can read {description}")
            }
            Self::Inconsistent(description) => {
                write!(f, "the elements do not fit together: {description}")
            }
        }
    }
}

impl core::error::Error for LoadError {}

/// A deterministic state machine.
///
/// The result of a command may depend only on the state, on the command, and on the revision and
/// time of its log entry. So every replica gets the same result. Clocks and randomness must not
/// influence it.
pub trait App: Clone + fmt::Debug {
    /// A query that reads the state.
    type Query: Clone + fmt::Debug + PartialEq;
    /// Answer to a query, or result of a command.
    type Answer: Clone + fmt::Debug + PartialEq;
    /// A change that a command made to the state. Watches report such changes to clients.
    type Effect: Clone + fmt::Debug + PartialEq;
    /// Data that the application keeps while this node leads. It is not replicated, and starts
    /// empty each time the node becomes the leader.
    type Reign: Clone + fmt::Debug + Default;

    /// The keepalives that this node has received from its clients. Unlike [`App::Reign`], they are
    /// kept when the node becomes the leader or stops leading.
    type Signs: Clone + fmt::Debug + Default;

    /// Identifies a command of which a client may send several copies. Only the first copy that is
    /// applied has an effect.
    type Name: Ord + Clone + fmt::Debug;

    /// The initial state, before the first command.
    fn empty() -> Self;

    /// True if this release can execute the command.
    ///
    /// If an unsupported command is committed, the node halts: if it skipped the command, its state
    /// would differ from that of the other replicas.
    fn knows(command: &[u8]) -> bool;

    /// Sets the feature level of the ensemble for all following commands.
    ///
    /// Every replica makes this call at the same position in the log, so the effect of a command
    /// may depend on the level.
    fn enter_level(&mut self, _level: Version) {}

    /// Announces the next few commands that the replica will apply, so that the application can
    /// load their data into the processor's cache together.
    fn prefetch<'a>(&self, _commands: impl Iterator<Item = &'a Payload>) {}

    /// Applies a committed command that [`App::knows`] accepts. `meta` is the revision and time of
    /// its entry. Must never panic, and must have the same effect and answer on every replica.
    fn apply(&mut self, meta: EntryMeta, command: &Payload) -> Self::Answer;

    /// Removes and returns the changes that the last command made, in an order in which a client
    /// can apply them to its own copy of the state.
    ///
    /// The list must cover all changes. If there are too many for watches to report, one element
    /// can stand for several changes.
    fn effects(&mut self) -> impl Iterator<Item = Self::Effect> {
        core::iter::empty()
    }

    /// Identifies a command of which a client may send several copies. `None` for all other
    /// commands.
    fn name(_command: &[u8]) -> Option<Self::Name> {
        None
    }

    /// Returns the answer to a command that need not be logged, and the revision of the entry that
    /// determined this answer. `None` if the command must be logged.
    ///
    /// There are two reasons not to log a command. Either a copy of it was already applied, or it
    /// must fail because the client's previous command is missing: that command is neither applied
    /// nor in progress. `under_way` returns true for a command that is in progress.
    fn recall(
        &self,
        _command: &[u8],
        _is_in_flight: impl Fn(&Self::Name) -> bool,
    ) -> Option<(Revision, Self::Answer)> {
        None
    }

    /// If the last command was a copy of an earlier one, the revision at which the original was
    /// applied.
    fn original(&self) -> Option<Revision> {
        None
    }

    /// True if the effect of this command is useless unless its client gets the answer. If the
    /// client stops waiting, the replica passes the answer to [`App::undo`] instead.
    fn needs_answer(_command: &[u8]) -> bool {
        false
    }

    /// Returns a command that undoes the command with this answer, which no client has received.
    /// The replica tries to commit it, but gives up if the node stops, is overloaded, or has no
    /// leader.
    fn undo(_answer: &Self::Answer) -> Option<Payload> {
        None
    }

    /// Returns commands that the application itself proposes, and the time by which this method
    /// must be called again.
    ///
    /// Called after each step while this node leads. If the node loses its leadership, the commands
    /// can be lost.
    fn reign(
        &self,
        _leader_state: &mut Self::Reign,
        _keepalives: &mut Self::Signs,
        _now: Now,
        _grace: KeepaliveGrace,
    ) -> (Vec<Payload>, Option<Instant>) {
        (Vec::new(), None)
    }

    /// True if linearizable reads must wait until this command, which the application has proposed,
    /// is applied. For example, a client must not read that its session is alive if the leader has
    /// already decided to end it.
    fn delays_reads(&self, _command: &[u8]) -> bool {
        false
    }

    /// Records that a client has sent a request to this node, which counts as a keepalive.
    fn notice(&self, _keepalives: &mut Self::Signs, _now: Now, _request: &Request<Self::Query>) {}

    /// Records that the client of a session has sent data to this node, which counts as a
    /// keepalive.
    fn keep_alive(&self, _keepalives: &mut Self::Signs, _now: Now, _session: SessionId) {}

    /// Called regularly while this node follows a leader and has caught up with it. The application
    /// can start the timers that it will need if the node becomes the leader.
    fn update_timers(&self, _keepalives: &mut Self::Signs, _now: Now) {}

    /// Returns the keepalives that this node must report to its leader. `all` is true in the first
    /// call for a new leader, which needs the keepalives from all clients. If they do not fit into
    /// one report, the following calls return the rest.
    fn report(
        &self,
        _keepalives: &mut Self::Signs,
        _now: Now,
        _include_all: bool,
    ) -> Option<Payload> {
        None
    }

    /// Handles the keepalives that a follower has reported, while this node leads. The application
    /// must validate the report.
    fn hear(&self, _leader_state: &mut Self::Reign, _now: Now, _report: &[u8]) {}

    /// Answers a query from the current state.
    fn query(&self, query: &Self::Query) -> Self::Answer;

    /// The cost of producing `answer`, relative to the cheapest answer.
    /// [`Limits::read_part`](crate::zab::Limits::read_part) limits the total cost in a step.
    fn weight(answer: &Self::Answer) -> usize;

    /// Cost of applying the last command, relative to the cheapest command.
    /// [`Limits::apply_part`](crate::zab::Limits::apply_part) limits the total cost in a step.
    fn effort(&self) -> usize {
        1
    }

    /// True if applying this command may take long. Before such a command is applied, the runtime
    /// sends all pending messages.
    fn is_long(&self, _command: &[u8]) -> bool {
        false
    }

    /// The approximate size of the current state in memory, in bytes.
    fn bytes(&self) -> usize {
        0
    }

    /// The number of elements in the current state.
    fn elements(&self) -> usize {
        0
    }

    /// True if the command may increase the memory usage of the state. A node whose state has
    /// reached its limit refuses such commands before they are logged.
    fn grows(&self, _command: &[u8]) -> bool {
        true
    }

    /// True if the command contains data, however short. A node whose disk is full refuses such
    /// commands, even if they only overwrite data: the old data stays on the disk for a while.
    fn brings_data(&self, command: &[u8]) -> bool {
        self.grows(command)
    }

    /// The digest of the current state. Equal states have equal digests.
    fn digest(&self) -> Digest;

    /// Freezes the elements that have changed since the last call, for [`App::read_changes`].
    /// Commands continue to be applied, but do not affect the frozen elements.
    ///
    /// The caller must read all frozen elements before it calls this method again.
    fn begin_changes(&mut self);

    /// Reads about `max` frozen elements, but at least one if any are left. Returns true if these
    /// are the last elements.
    fn read_changes(&mut self, max: usize) -> (Vec<ItemChange>, bool);

    /// Freezes the current state for [`App::read_snapshot`]. Commands continue to be applied, but
    /// do not affect the frozen state.
    fn open_snapshot(&mut self, id: ConnId);

    /// Reads the next elements of a frozen state: about `max_bytes` in total. Returns true if these
    /// are the last elements. The result may contain no elements although more follow.
    fn read_snapshot(&mut self, id: ConnId, max_bytes: usize) -> (Vec<SnapshotItem>, bool);

    /// Releases the frozen state with this id. Does nothing if there is none.
    fn close_snapshot(&mut self, id: ConnId);

    /// Adds an element of a snapshot or checkpoint to a state that began as [`App::empty`]. The
    /// elements can come in any order.
    fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), LoadError>;

    /// True if this element of a checkpoint concerns only the node that wrote it. Snapshots do not
    /// contain such elements.
    fn is_own(_key: &[u8]) -> bool {
        false
    }

    /// Completes the loading of a state at revision `revision`. Checks that the elements are consistent,
    /// and that none is newer than `revision`.
    fn finish_load(&mut self, revision: Revision) -> Result<(), LoadError>;
}
