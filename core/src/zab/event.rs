//! The inputs and outputs of a node: events, actions, and calls to the application. All are plain
//! data, so that a run can be printed, compared, recorded and replayed.

use crate::types::{
    ConnId, Digest, Instant, Micros, NodeId, Payload, RefuseReason, RequestId, Revision, Txid,
    Version, WriteId,
};
use crate::zab::error::{CloseReason, HaltReason};
use crate::zab::history::entry::{Entry, EntryBody, Position};
use crate::zab::history::record::{Checkpoint, ItemChange, Record, Retention};
use crate::zab::membership::change::AdminRequest;
use crate::zab::membership::config::Membership;
use crate::zab::message::{Message, Rejection, SnapshotHeader, SnapshotItem, Vote};
use crate::zab::note::Note;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// Describes which client keepalives may be unknown to the leader, because other nodes received
/// them and have not reported them. The leader must consider this before it ends a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeepaliveGrace {
    /// The follower timeout: how long a node continues to serve clients without hearing from its
    /// leader.
    pub silence: Micros,
    /// Until this time, another node can accept client keepalives without reporting them to this
    /// leader.
    pub blind: Instant,
}

/// A write that a client of this node requests.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Submission {
    /// The request id, which identifies the request when its outcome is reported.
    pub ticket: RequestId,
    /// The command, which only the application interprets.
    pub body: Payload,
    /// The time at which the client stops waiting.
    pub deadline: Instant,
    /// True if the write makes the state grow, and arrived while the node had no leader. Such a
    /// write waits for a leader, and is then refused if space is short.
    pub grows: bool,
}

/// An input of the node from its runtime. Each event results in a list of actions.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub enum Event {
    /// Time has passed. The node runs the timers that have expired. An early or unnecessary tick is
    /// harmless.
    Tick,
    /// A vote arrived.
    Notified(Vote),
    /// Another process has connected to this node.
    Accepted(ConnId),
    /// The connection that [`Action::Connect`] asked for is open.
    Connected {
        conn: ConnId,
        /// The node at the other end of the connection.
        to: NodeId,
    },
    /// The connection that [`Action::Connect`] asked for could not be opened.
    ConnectFailed(NodeId),
    /// The other host refused the connection that [`Action::Connect`] asked for, because no process
    /// listens at the address.
    ConnectRefused(NodeId),
    /// A rejection, which may be forged, says that this node does not belong to the ensemble. The
    /// value is the alleged sender.
    Denied(NodeId),
    /// A datagram contains a newer membership than this node knows. The datagram may be forged.
    Redirected(Arc<Membership>),
    /// A message arrived, in order, on a connection.
    Received { conn: ConnId, msg: Message },
    /// Part of a message arrived on a connection, so the peer is alive.
    Heard(ConnId),
    /// A connection is closed. Nothing more arrives on it, and messages sent on it may be lost.
    Closed(ConnId),
    /// All records up to this write are on disk, and survive a power cut.
    Persisted(WriteId),
    /// The application's state up to this entry is durable in the state store.
    Checkpointed(Txid),
    /// The state store makes progress, so it counts as slow, not as hung. The value is the number
    /// of bytes of the checkpoint that were written since the last report, and can be 0.
    StateProgress(u64),
    /// The state store has stored parts of an incoming snapshot, as [`Action::Stage`] requested.
    /// While it executes [`Action::Seal`], it repeats this event with the same number of parts to
    /// show progress.
    Staged {
        /// Identifies the staged snapshot.
        stage: u64,
        /// The number of parts stored since [`Action::StageOpen`].
        parts: u64,
    },
    /// This snapshot is durable and was read back correctly, as [`Action::Seal`] requested.
    Sealed(u64),
    /// The disk has too little free space (true), or enough again (false). While space is short,
    /// the node refuses writes that make the state grow. It accepts deletions, because they free
    /// space.
    SpaceShort(bool),
    /// Log entries that the journal has read from disk, as [`Action::ReadLog`] requested.
    LogRead {
        /// The connection that [`Action::ReadLog`] named.
        conn: ConnId,
        /// The last position in the log on disk at or before the requested `after`. `None` if the
        /// log on disk starts later.
        from: Option<Position>,
        /// Consecutive entries after `from`, limited to the requested size. Empty if they cannot be
        /// read.
        entries: Vec<Entry>,
    },
    /// A write or flush failed.
    StorageFailed,
    /// Transfer the leadership to this voter or, if `None`, to any voter that can take over.
    /// Ignored unless this node leads.
    TransferLeadership(Option<NodeId>),
    /// An operator's request. [`Node::check_admin`](crate::zab::Node::check_admin) checks in
    /// advance whether it will be accepted. Ignored unless this node leads.
    Administer(AdminRequest),
    /// Cancels these requests: their clients no longer wait for a response.
    Forget(Vec<RequestId>),
}

/// An input of the node from its [`Replica`](crate::Replica), which speaks for the application and
/// its clients. A runtime never creates one.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub enum ReplicaEvent {
    /// Clients of this node request writes, in this order.
    Submit(Vec<Submission>),
    /// The application proposes these commands. They are dropped unless this node leads.
    Propose(Vec<Payload>),
    /// Clients of this node request linearizable reads, each with a deadline. [`Upcall::Readable`]
    /// follows for each read that can be answered.
    Read(Vec<(RequestId, Instant)>),
    /// Local reads: clients request reads of this node's own state. Each read has a deadline, and
    /// the lowest revision at which it can be answered. [`Upcall::Readable`] follows for each read
    /// that can be answered.
    Await(Vec<(RequestId, Instant, Revision)>),
    /// The application has frozen its current state for reading, as [`Upcall::OpenSnapshot`]
    /// requested.
    SnapshotOpened {
        /// The connection that [`Upcall::OpenSnapshot`] named.
        conn: ConnId,
        /// The digest of the frozen state.
        digest: Digest,
        /// The approximate size of the frozen state in memory, in bytes.
        bytes: u64,
    },
    /// A part of the application's state, as [`Upcall::ReadSnapshot`] requested.
    SnapshotRead {
        /// The connection that [`Upcall::ReadSnapshot`] named.
        conn: ConnId,
        items: Vec<SnapshotItem>,
        /// True for the last part.
        last: bool,
    },
    /// The application has verified a received snapshot, as [`Upcall::VerifyInstall`] requested, or
    /// has failed to load a part of it.
    SnapshotVerified {
        /// Identifies the staged snapshot.
        stage: u64,
        /// True if the snapshot was loaded completely and has the announced digest.
        good: bool,
    },
}

/// Any input of [`Node::handle`](crate::zab::Node::handle).
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the types describe the variants")]
pub enum NodeEvent {
    Runtime(Event),
    Replica(ReplicaEvent),
}

impl From<Event> for NodeEvent {
    fn from(event: Event) -> Self {
        Self::Runtime(event)
    }
}

impl From<ReplicaEvent> for NodeEvent {
    fn from(event: ReplicaEvent) -> Self {
        Self::Replica(event)
    }
}

/// An output of the node for the runtime. The runtime must keep the order of the actions on the
/// same connection, and the order of the actions on the disk. Apart from these two rules, it can
/// perform actions in any order.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub enum Action {
    /// Send a vote, which may be lost, to each of the node's
    /// [election addresses](crate::zab::Ensemble::election_addresses).
    Notify { to: NodeId, vote: Vote },
    /// Send a rejection: tell a node why its datagrams are rejected, or that the membership has
    /// changed. Transports that cannot do this ignore the action.
    NotifyRejected { to: NodeId, why: Rejection },
    /// Open a connection; answer with [`Event::Connected`], [`Event::ConnectFailed`] or
    /// [`Event::ConnectRefused`].
    Connect(NodeId),
    /// Send a message on each of these connections.
    Send {
        to: Vec<ConnId>,
        /// The message, which is encoded only once for all connections.
        msg: Message,
    },
    /// Encode all later messages on this connection in this protocol version. Messages before this
    /// action use the first version.
    Speak { conn: ConnId, version: Version },
    /// Close a connection. No [`Event::Closed`] follows.
    Close {
        conn: ConnId,
        /// The reason for closing the connection, for log messages.
        why: CloseReason,
    },
    /// Write a record to the journal; answer with [`Event::Persisted`] after a flush.
    Persist { id: WriteId, record: Record },
    /// Set the retention: which old log entries stay on disk for followers, although this node does
    /// not need them for a restart. The runtime must keep the order of this action and all
    /// [`Action::Persist`] actions.
    KeepLog(Retention),
    /// Read log entries from disk; answer with [`Event::LogRead`]. The requested entries are
    /// committed and durable. Each connection has at most one pending request.
    ReadLog {
        /// The connection that [`Event::LogRead`] must name.
        conn: ConnId,
        /// The requested entries begin after this txid. The log need not contain an entry with this
        /// txid.
        after: Txid,
        /// The last requested entry.
        upto: Txid,
        /// The approximate maximum size of the answer in bytes. The answer contains at least one
        /// entry, however large.
        max_bytes: usize,
    },
    /// Begin to store an incoming snapshot beside the current state, under this id. Drop any
    /// snapshot that was staged earlier.
    StageOpen(u64),
    /// Store a part of the incoming snapshot; answer with [`Event::Staged`].
    Stage {
        /// Identifies the staged snapshot.
        stage: u64,
        items: Vec<SnapshotItem>,
    },
    /// Make the complete snapshot durable beside the current state; answer with [`Event::Sealed`].
    /// Sealing can take a long time, and must not delay the journal. After a restart, a sealed
    /// snapshot is valid only if a durable [`Record::Install`] names it.
    Seal {
        /// Identifies the staged snapshot.
        stage: u64,
        /// The last entry contained in the snapshot.
        at: Position,
        digest: Digest,
    },
    /// Delete a staged snapshot, whether it is sealed or not. Never requested after a
    /// [`Record::Install`] that names the snapshot.
    StageDrop(u64),
    /// Write a part of the next checkpoint in advance. The part takes effect only when
    /// [`Action::Checkpoint`] completes the checkpoint. If the node crashes earlier, recovery
    /// ignores the part. No other checkpoint or snapshot is written between the parts.
    CheckpointPart {
        /// The last entry that the checkpoint will contain.
        at: Txid,
        /// A part of the changes since the previous checkpoint.
        changes: Vec<ItemChange>,
    },
    /// Complete a checkpoint in the state store; answer with [`Event::Checkpointed`]. The
    /// checkpoint includes the parts that [`Action::CheckpointPart`] wrote in advance.
    Checkpoint(Checkpoint),
    /// Report a transition of this node, such as a change of its role, for logs and tests.
    Note(Note),
    /// Stop this node permanently. The runtime must not send any message that the node outputs
    /// after this action.
    Halt(HaltReason),
}

/// A call to the application. The replica makes the calls in order, but can postpone them to a
/// later step.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub enum Upcall {
    /// Apply this committed entry. Entries come in order, each exactly once.
    Deliver {
        at: Position,
        body: EntryBody,
        /// The id of the request at this node that waits for the result, if there is one.
        ticket: Option<RequestId>,
    },
    /// Answer this read now: everything that it must see is applied.
    Readable(RequestId),
    /// Refuse this request: it was not executed, and never will be.
    Refuse {
        /// The request id.
        ticket: RequestId,
        why: RefuseReason,
    },
    /// Report the outcome of this request as unknown: it may have been executed, or may be executed
    /// later.
    Unknown(RequestId),
    /// Freeze the current state for reading in parts; answer with [`ReplicaEvent::SnapshotOpened`].
    OpenSnapshot(ConnId),
    /// Read the next part of the frozen state; answer with [`ReplicaEvent::SnapshotRead`].
    ReadSnapshot {
        /// The connection that [`ReplicaEvent::SnapshotRead`] must name.
        conn: ConnId,
        /// The approximate size of the part in bytes.
        max_bytes: usize,
    },
    /// Release the frozen state.
    CloseSnapshot(ConnId),
    /// Begin to build a second state from an incoming snapshot, beside the current state.
    BeginInstall(SnapshotHeader),
    /// Load a part of the incoming snapshot. If that fails, answer at once with
    /// [`ReplicaEvent::SnapshotVerified`].
    InstallItems {
        /// Identifies the snapshot.
        stage: u64,
        items: Vec<SnapshotItem>,
    },
    /// Verify the complete snapshot with this id; answer with [`ReplicaEvent::SnapshotVerified`].
    VerifyInstall(u64),
    /// Replace the current state with the incoming snapshot, which is durable.
    FinishInstall,
    /// Drop the incoming snapshot.
    AbortInstall,
    /// Make a checkpoint of the current state.
    Checkpoint(Position),
}

/// The outputs of one step. Each list is in chronological order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Actions {
    /// Actions for the runtime.
    pub actions: Vec<Action>,
    /// Calls to the application.
    pub upcalls: Vec<Upcall>,
    /// Reports that this leader has received from followers, for the application: see
    /// [`Application::build_keepalive_report`](crate::replica::application::Application::build_keepalive_report).
    pub reports: Vec<Payload>,
}

impl Actions {
    /// Creates empty outputs.
    pub const fn new() -> Self {
        Self { actions: Vec::new(), upcalls: Vec::new(), reports: Vec::new() }
    }

    pub(crate) fn push(&mut self, action: Action) {
        self.actions.push(action);
    }

    pub(crate) fn upcall(&mut self, upcall: Upcall) {
        self.upcalls.push(upcall);
    }

    pub(crate) fn note(&mut self, note: Note) {
        self.actions.push(Action::Note(note));
    }

    pub(crate) fn send(&mut self, conn: ConnId, msg: Message) {
        self.actions.push(Action::Send { to: alloc::vec![conn], msg });
    }
}
