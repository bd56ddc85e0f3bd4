//! The replicated application: a state machine that applies committed commands.

use super::inputs::Request;
use crate::types::{
    ConnId, Digest, EntryMeta, Instant, Now, Payload, Revision, SessionId, Version,
};
use crate::zab::{ItemChange, KeepaliveGrace, SnapshotItem};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::task::Poll;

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
    /// The elements are undamaged, but this version of the application cannot decode its state. A
    /// node that receives such a state halts.
    Undecodable {
        /// The name of the application.
        name: &'static str,
        /// The decoder's message.
        reason: String,
    },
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
            Self::Undecodable { name, reason } => {
                write!(f, "this version of {name} cannot decode the state: {reason}")
            }
        }
    }
}

impl core::error::Error for LoadError {}

/// The reason why a state cannot become a checkpoint or a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum SaveError {
    /// The state cannot be encoded. Contains the encoder's message.
    Unencodable(String),
    /// The encoded state cannot be decoded again. Contains the decoder's message.
    Undecodable(String),
}

impl fmt::Display for SaveError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unencodable(reason) => write!(f, "it cannot be encoded: {reason}"),
            Self::Undecodable(reason) => write!(f, "it does not read back: {reason}"),
        }
    }
}

impl core::error::Error for SaveError {}

/// Long work of an application that needs no access to it, and so can run on any thread. See
/// [`Application::take_job`].
pub type Job = Box<dyn FnOnce() + Send>;

/// A deterministic state machine. For a small state, [`StateMachine`](super::StateMachine) is
/// easier to implement.
///
/// The result of a command may depend only on the state, on the command, and on the revision and
/// time of its log entry. So every replica gets the same result. Clocks and randomness must not
/// influence it.
pub trait Application: Clone + fmt::Debug {
    /// A query that reads the state.
    type Query: Clone + fmt::Debug + PartialEq;
    /// Response to a query, or result of a command.
    type Response: Clone + fmt::Debug + PartialEq;
    /// A change that a command made to the state. Watches report such changes to clients.
    type Effect: Clone + fmt::Debug + PartialEq;
    /// Data that the application keeps while this node leads. It is not replicated, and starts
    /// empty each time the node becomes the leader.
    type LeaderState: Clone + fmt::Debug + Default;

    /// The keepalives that this node has received from its clients. Unlike
    /// [`Application::LeaderState`], they are kept when the node becomes the leader or stops
    /// leading.
    type Keepalives: Clone + fmt::Debug + Default;

    /// Identifies a command of which a client may send several copies. Only the first copy that is
    /// applied has an effect.
    type CommandId: Ord + Clone + fmt::Debug;

    /// False if [`Application::digest`] does not cover the state, but for example the commands that
    /// led to it. Tools then do not compare the states of the nodes by their digests.
    const HAS_STATE_DIGEST: bool = true;

    /// The initial state, before the first command.
    fn empty() -> Self;

    /// True if this release can execute the command.
    ///
    /// If an unsupported command is committed, the node halts: if it skipped the command, its state
    /// would differ from that of the other replicas.
    fn supports(command: &[u8]) -> bool;

    /// Sets the feature level of the ensemble for all following commands.
    ///
    /// Every replica makes this call at the same position in the log, so the effect of a command
    /// may depend on the level.
    fn set_feature_level(&mut self, _level: Version) {}

    /// Applies a committed command that [`Application::supports`] accepts. `meta` is the revision
    /// and time of its entry. Must never panic, and must have the same effect and response on every
    /// replica.
    fn apply(&mut self, meta: EntryMeta, command: &Payload) -> Self::Response;

    /// Announces the next commands, so that the application can load their data into the
    /// processor's cache. Returns for how many of them it needs no further call.
    fn prefetch<'a>(&self, _commands: impl Iterator<Item = &'a Payload>) -> usize {
        usize::MAX
    }

    /// Like [`Application::apply`], but may add to the response why the command was refused. Used
    /// after [`Replica::audit_refusals`](super::Replica::audit_refusals).
    fn apply_audited(&mut self, meta: EntryMeta, command: &Payload) -> Self::Response {
        self.apply(meta, command)
    }

    /// The same for [`Application::query`].
    fn query_audited(&self, query: &Self::Query) -> Self::Response {
        self.query(query)
    }

    /// Lets the application keep a response for equal queries. That must not change its state.
    fn on_answered(&mut self, _query: &Self::Query, _response: &Self::Response) {}

    /// Removes and returns the changes that the last command made, in an order in which a client
    /// can apply them to its own copy of the state.
    fn drain_effects(&mut self) -> impl Iterator<Item = Self::Effect> {
        core::iter::empty()
    }

    /// Identifies a command of which a client may send several copies. `None` for all other
    /// commands.
    fn command_id(_command: &[u8]) -> Option<Self::CommandId> {
        None
    }

    /// If a query must keep its place among the commands of its client, returns the id of the last
    /// command before it. The query then sees that command, and none that was submitted after the
    /// query. Its read level is ignored.
    fn ordered_read(_query: &Self::Query) -> Option<Self::CommandId> {
        None
    }

    /// Returns the response to a command that need not be logged, and the revision of the entry
    /// that determined this response. `None` if the command must be logged.
    ///
    /// There are two reasons not to log a command. Either a copy of it was already applied, or it
    /// must fail because the client's previous command is missing: that command is neither applied
    /// nor in progress. `is_in_flight` returns true for a command that is in progress.
    fn known_response(
        &self,
        _command: &[u8],
        _is_in_flight: impl Fn(&Self::CommandId) -> bool,
    ) -> Option<(Revision, Self::Response)> {
        None
    }

    /// If the last command was a copy of an earlier one, the revision at which the original was
    /// applied.
    fn original_revision(&self) -> Option<Revision> {
        None
    }

    /// True if the effect of this command is useless unless its client gets the response. If the
    /// client stops waiting, the replica passes the response to [`Application::undo_command`]
    /// instead.
    fn needs_undo_if_unanswered(_command: &[u8]) -> bool {
        false
    }

    /// Returns a command that undoes `command`, whose response no client has received.
    /// The replica tries to commit it, but gives up if the node stops, is overloaded, or has no
    /// leader.
    fn undo_command(_command: &[u8], _response: &Self::Response) -> Option<Payload> {
        None
    }

    /// Returns commands that the application itself proposes, and the time by which this method
    /// must be called again.
    ///
    /// Called after each step while this node leads. If the node loses its leadership, the commands
    /// can be lost.
    fn on_leader_step(
        &self,
        _leader_state: &mut Self::LeaderState,
        _keepalives: &mut Self::Keepalives,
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
    fn on_request(
        &self,
        _keepalives: &mut Self::Keepalives,
        _now: Now,
        _request: &Request<Self::Query>,
    ) {
    }

    /// Records that the client of a session has sent data to this node, which counts as a
    /// keepalive.
    fn keep_alive(&self, _keepalives: &mut Self::Keepalives, _now: Now, _session: SessionId) {}

    /// Called regularly while this node follows a leader and has caught up with it. The application
    /// can start the timers that it will need if the node becomes the leader.
    fn update_timers(&self, _keepalives: &mut Self::Keepalives, _now: Now) {}

    /// Returns the keepalives that this node must report to its leader. `include_all` is true in
    /// the first call for a new leader, which needs the keepalives from all clients. If they do not
    /// fit into one report, the following calls return the rest.
    fn build_keepalive_report(
        &self,
        _keepalives: &mut Self::Keepalives,
        _now: Now,
        _include_all: bool,
    ) -> Option<Payload> {
        None
    }

    /// Handles the keepalives that a follower has reported, while this node leads. The application
    /// must validate the report.
    fn on_keepalive_report(
        &self,
        _leader_state: &mut Self::LeaderState,
        _now: Now,
        _report: &[u8],
    ) {
    }

    /// Returns a response if a query must be refused as it arrives, whatever its read level.
    fn refusal_on_arrival(&self, _query: &Self::Query) -> Option<Self::Response> {
        None
    }

    /// Answers a query from the current state.
    fn query(&self, query: &Self::Query) -> Self::Response;

    /// The cost of producing `response`, relative to the cheapest response.
    /// [`Limits::read_part`](crate::zab::Limits::read_part) limits the total cost in a step.
    fn response_cost(response: &Self::Response) -> usize;

    /// Cost of applying the last command, relative to the cheapest command.
    /// [`Limits::apply_part`](crate::zab::Limits::apply_part) limits the total cost in a step.
    fn last_apply_cost(&self) -> usize {
        1
    }

    /// True if applying this command may take long. Before such a command is applied, the runtime
    /// sends all pending messages.
    fn is_slow_to_apply(&self, _command: &[u8]) -> bool {
        false
    }

    /// The approximate size of the current state in memory, in bytes.
    fn memory_bytes(&self) -> usize {
        0
    }

    /// The number of elements in the current state.
    fn element_count(&self) -> usize {
        0
    }

    /// True if the command may increase the memory usage of the state. A node whose state has
    /// reached its limit refuses such commands before they are logged.
    fn may_grow(&self, _command: &[u8]) -> bool {
        true
    }

    /// True if the command contains data, however short. A node whose disk is full refuses such
    /// commands, even if they only overwrite data: the old data stays on the disk for a while.
    fn writes_data(&self, command: &[u8]) -> bool {
        self.may_grow(command)
    }

    /// The digest of the current state. Equal states have equal digests.
    fn digest(&self) -> Digest;

    /// Called before the first entry of each epoch, and so at the same positions on every replica.
    fn on_new_epoch(&mut self) {}

    /// A few digests of recent responses, each with the revision at which it was taken. Tools warn
    /// if two nodes have different digests for one revision. The state is at `applied`.
    fn response_digests(&self, _applied: Revision) -> BTreeMap<Revision, Digest> {
        BTreeMap::new()
    }

    /// For the last revisions of some epochs, the wrapping sum of the digests of all epochs since a
    /// point that can differ between nodes. Tools warn if the sums of two nodes have grown
    /// differently between two revisions.
    fn response_digest_sums(&self) -> BTreeMap<Revision, Digest> {
        BTreeMap::new()
    }

    /// The number of bytes that this node has dropped of the last state that it has received,
    /// because its version of the application did not know them. Tools warn unless this is 0.
    fn dropped_state_bytes(&self) -> u64 {
        0
    }

    /// Permits the application to lend its state to jobs. See
    /// [`Replica::allow_lending`](super::Replica::allow_lending).
    fn allow_lending(&mut self) {}

    /// True from the beginning of a checkpoint or snapshot whose job needs the state itself, until
    /// [`Application::reclaim_state`] gets it back. Meanwhile, the replica passes no commands or
    /// queries to any method. The digest must remain available.
    fn is_state_lent(&self) -> bool {
        false
    }

    /// Takes the state back if the job that has borrowed it has ended.
    fn reclaim_state(&mut self) {}

    /// Hands out work that [`Application::begin_checkpoint`], [`Application::open_snapshot`] or
    /// [`Application::prepare_finish_load`] has left. Until that job has ended, the matching `poll_`
    /// method returns [`Poll::Pending`]. See [`Replica::delegate_jobs`](super::Replica::delegate_jobs).
    fn take_job(&mut self) -> Option<Job> {
        None
    }

    /// Freezes the elements that have changed since the last call, for
    /// [`Application::read_checkpoint`]. Commands continue to be applied, but do not affect the
    /// frozen elements.
    ///
    /// The caller must read all frozen elements before it calls this method again, unless
    /// [`Application::poll_checkpoint`] has not reported success. The next checkpoint must then
    /// contain these changes too.
    fn begin_checkpoint(&mut self);

    /// Reports whether the checkpoint can be read. After an error, the node keeps its log, and tries
    /// another checkpoint later.
    fn poll_checkpoint(&mut self) -> Poll<Result<(), SaveError>> {
        Poll::Ready(Ok(()))
    }

    /// Reads about `max` frozen elements, but at least one if any are left. Returns true if these
    /// are the last elements.
    fn read_checkpoint(&mut self, max: usize) -> (Vec<ItemChange>, bool);

    /// Freezes the current state for [`Application::read_snapshot`]. Commands continue to be
    /// applied, but do not affect the frozen state.
    fn open_snapshot(&mut self, id: ConnId);

    /// Reports whether the frozen state with this id can be read.
    fn poll_snapshot(&mut self, _id: ConnId) -> Poll<Result<(), SaveError>> {
        Poll::Ready(Ok(()))
    }

    /// Reads the next elements of a frozen state: about `max_bytes` in total. Returns true if these
    /// are the last elements. The result may contain no elements although more follow.
    fn read_snapshot(&mut self, id: ConnId, max_bytes: usize) -> (Vec<SnapshotItem>, bool);

    /// Releases the frozen state with this id. Does nothing if there is none.
    fn close_snapshot(&mut self, id: ConnId);

    /// Adds an element of a snapshot or checkpoint to a state that began as [`Application::empty`].
    /// The elements can come in any order.
    fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), LoadError>;

    /// True if this element of a checkpoint concerns only the node that wrote it. Snapshots do not
    /// contain such elements.
    fn is_node_local(_key: &[u8]) -> bool {
        false
    }

    /// Lets a job do the work of [`Application::finish_load`] in advance. The caller may omit this
    /// call. Otherwise, it waits for [`Application::poll_load`].
    fn prepare_finish_load(&mut self, _revision: Revision) {}

    /// Reports whether the job of [`Application::prepare_finish_load`] has ended.
    fn poll_load(&mut self) -> Poll<()> {
        Poll::Ready(())
    }

    /// Completes the loading of a state at revision `revision`. Checks that the elements are
    /// consistent, and that none is newer than `revision`.
    fn finish_load(&mut self, revision: Revision) -> Result<(), LoadError>;
}
