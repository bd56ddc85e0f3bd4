//! The configuration of a node: timeouts, limits and versions.

use crate::types::{ClusterId, Micros, NodeId, Txid, VersionRange};
use crate::zab::history::entry::{Entry, EntryBody};
use crate::zab::membership::config::Membership;
use crate::zab::message::SUPPORTED_VERSIONS;
use alloc::string::String;
use core::fmt;
use core::hash::{Hash, Hasher};

/// Timeouts. They affect liveness, never safety.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Timeouts {
    /// The first delay before this node retransmits its vote. The delay doubles each time, up to
    /// `resend_max`.
    pub resend_min: Micros,
    /// The maximum delay before this node retransmits its vote.
    pub resend_max: Micros,
    /// How long a candidate must keep a quorum of votes to win an election. If all voters agree,
    /// the candidate wins at once.
    pub finalize: Micros,
    /// How long a node tolerates silence or a lack of progress while it joins a leader, or while it
    /// takes over the leadership.
    pub init: Micros,
    /// How long a leader and an up-to-date follower tolerate silence from each other.
    pub sync: Micros,
    /// The interval at which a leader sends heartbeats.
    pub ping: Micros,
    /// How long a client's request waits for a leader before this node refuses it. The client can
    /// then try another node.
    pub hold: Micros,
    /// The pause between two attempts to connect to an elected leader. This is also the first
    /// back-off after a failed attempt to lead or follow. Each further failure doubles the
    /// back-off, up to a limit.
    pub redial: Micros,
    /// The time without progress after which a disk with pending work counts as hung. The node then
    /// stops leading or following.
    pub disk: Micros,
    /// How long the log must be idle before a new commit index is written to disk in a record of
    /// its own. While entries arrive, their records contain the commit index.
    pub settle: Micros,
}

impl Timeouts {
    /// How long the leader and the follower keep an interrupted snapshot transfer, so that it can
    /// resume.
    pub(crate) fn snapshot_resume_timeout(&self) -> Micros {
        const INIT_TIMEOUT_MULTIPLIER: u64 = 10;
        Micros::new(self.init.get().saturating_mul(INIT_TIMEOUT_MULTIPLIER))
    }
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            resend_min: Micros::millis(50),
            resend_max: Micros::millis(500),
            finalize: Micros::millis(40),
            init: Micros::millis(3000),
            sync: Micros::millis(800),
            ping: Micros::millis(100),
            hold: Micros::millis(2000),
            redial: Micros::millis(20),
            disk: Micros::millis(5000),
            settle: Micros::millis(50),
        }
    }
}

/// Limits for everything that can grow.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Limits {
    /// The maximum total size in bytes of the log entries that are kept in memory for absent
    /// followers.
    pub retain_bytes: usize,
    /// The maximum number of log entries that are kept in memory for absent followers.
    pub retain_entries: usize,
    /// The maximum total size in bytes of the old log entries that are kept on disk for absent
    /// followers, in addition to the entries that a restart needs. If the state is small, fewer
    /// entries are kept, because a snapshot is cheaper to send.
    ///
    /// While a follower is being synchronised, more entries can be kept on disk for it.
    pub journal_bytes: usize,
    /// The total size in bytes of the applied entries after which the next checkpoint begins. A
    /// lower value shortens a restart, which applies the entries since the last checkpoint again.
    ///
    /// With `None`, the node chooses: it begins with 16 MiB, and raises both that and
    /// `checkpoint_entries` up to fourfold, within a quarter of the state's size. With `Some`, both
    /// limits are exact.
    pub checkpoint_bytes: Option<usize>,
    /// The number of applied entries after which the next checkpoint begins.
    pub checkpoint_entries: usize,
    /// The number of changed elements that one step reads for a checkpoint. A higher number
    /// completes the checkpoint in fewer steps, but makes each step longer.
    pub checkpoint_part: usize,
    /// The maximum total weight of the reads answered in one step, see
    /// [`Application::response_cost`](crate::replica::application::Application::response_cost). The
    /// last read can exceed the limit. Further reads wait for the next step, so that the node stays
    /// responsive.
    pub read_part: usize,
    /// The maximum total effort of the commands applied in one step, see
    /// [`Application::last_apply_cost`](crate::replica::application::Application::last_apply_cost).
    /// The last command can exceed the limit. Further commands wait for a later step. Several steps
    /// can share one limit, see
    /// [`Replica::share_step_limits`](crate::replica::Replica::share_step_limits).
    ///
    /// The total size of these commands is also limited, to `window_bytes`.
    pub apply_part: usize,
    /// The approximate maximum size in bytes of the application's state in memory, see
    /// [`Application::memory_bytes`](crate::replica::application::Application::memory_bytes). Above
    /// this limit, the node refuses new client requests that make the state grow. It still applies
    /// all logged commands, because every node must apply the same commands.
    pub state_bytes: usize,
    /// The approximate maximum number of elements in the application's state, see
    /// [`Application::element_count`](crate::replica::application::Application::element_count).
    /// Reaching this limit has the same effect as reaching `state_bytes`.
    pub state_elements: usize,
    /// While earlier writes are being stored, the leader collects new ones. It proposes them
    /// together once the earlier writes are stored, or once the new ones reach this total size in
    /// bytes. With 0, the leader proposes each write at once.
    pub batch_bytes: usize,
    /// The maximum total size of the entries in one message, in bytes. A larger entry is sent in a
    /// message of its own.
    pub message_bytes: usize,
    /// Flow control: the approximate maximum total size in bytes of the entries that were sent to a
    /// follower, but are not acknowledged yet.
    pub window_bytes: usize,
    /// Flow control: the maximum number of unacknowledged snapshot parts per follower.
    pub window_chunks: u64,
    /// The maximum number of client requests that wait for a leader or for an entry to be applied.
    /// Local reads that wait for newer entries can use at most a sixteenth of this limit.
    ///
    /// Reads that are postponed because a step has reached the limit `read_part` do not count
    /// towards this limit. They have a separate limit of the same size.
    pub pending_requests: usize,
    /// The maximum total size of the client requests that wait at a node, in bytes.
    pub pending_bytes: usize,
    /// The maximum size of one command in bytes.
    pub command_bytes: usize,
    /// The highest number that an entry can have in its epoch. After this entry, a new epoch
    /// begins.
    pub counter_max: u64,
}

impl Limits {
    /// Number of bytes by which `command_bytes` should exceed the maximum size of a value. This is
    /// enough for the longest path and the other fields of a command.
    pub const COMMAND_OVERHEAD: usize = 8 << 10;

    /// `checkpoint_bytes`, or the lowest value that the node chooses without it.
    pub fn min_checkpoint_bytes(&self) -> usize {
        self.checkpoint_bytes.unwrap_or(16 << 20)
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            retain_bytes: 512 << 10,
            retain_entries: 100_000,
            journal_bytes: 1 << 30,
            checkpoint_bytes: None,
            checkpoint_entries: 200_000,
            checkpoint_part: 256,
            read_part: 1000,
            apply_part: 10_000,
            state_bytes: usize::MAX,
            state_elements: usize::MAX,
            batch_bytes: 4 << 10,
            message_bytes: 256 << 10,
            window_bytes: 4 << 20,
            window_chunks: 16,
            pending_requests: 65_536,
            pending_bytes: 64 << 20,
            command_bytes: (1 << 20) + Self::COMMAND_OVERHEAD,
            counter_max: u64::MAX - (1 << 20),
        }
    }
}

impl Limits {
    /// The total size in bytes at which a message with writes counts as full: a proposal, or a
    /// message to the leader. Runtimes send much longer messages in pieces, which takes more
    /// processor time.
    pub(crate) fn write_message_bytes(&self) -> usize {
        const MAX_WRITE_MESSAGE_BYTES: usize = 48 << 10;
        self.message_bytes.min(MAX_WRITE_MESSAGE_BYTES)
    }
}

/// A function that returns true if this release of the application supports a command. Unsupported
/// commands are not accepted, logged or applied.
///
/// All values of this type compare as equal, because the function is not part of a node's state.
#[derive(Clone, Copy)]
pub struct CommandFilter(pub fn(&[u8]) -> bool);

impl PartialEq for CommandFilter {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for CommandFilter {}

impl Hash for CommandFilter {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl fmt::Debug for CommandFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CommandFilter")
    }
}

/// Identifies the ensemble of a node that was added after the ensemble had formed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct JoinInfo {
    /// The id of the ensemble.
    pub cluster: ClusterId,
    /// The version of the first membership that the node received. This membership contains the
    /// node.
    pub version: Txid,
}

impl JoinInfo {
    /// Identifies the ensemble that has this membership; `None` if the ensemble has not formed yet.
    pub fn new(members: &Membership) -> Option<Self> {
        Some(Self { cluster: members.cluster()?, version: members.version() })
    }
}

/// A node's configuration.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct Config {
    pub node: NodeId,
    /// This node's address for clients, which other nodes show in status tables.
    pub client_addr: String,
    pub timeouts: Timeouts,
    /// The limits for memory, disk space and messages.
    pub limits: Limits,
    /// The protocol versions that this node supports. The default is all versions that this release
    /// supports.
    pub versions: VersionRange,
    /// Identifies the ensemble, if this node was added after the ensemble had formed. Needed until
    /// the node's log contains the ensemble's membership.
    pub joined: Option<JoinInfo>,
    /// Decides which commands this node supports. The default is all commands.
    pub command_filter: CommandFilter,
    /// Turns off replay protection for votes. Only for the exhaustive state-space search, in which
    /// no datagram is late or forged.
    #[cfg(feature = "explore")]
    pub disables_replay_guard: bool,
}

impl Config {
    /// The txid of the first entry in `entries` that this release does not support; `None` if it
    /// supports all of them.
    pub(crate) fn first_unsupported<'a>(
        &self,
        entries: impl IntoIterator<Item = &'a Entry>,
    ) -> Option<Txid> {
        let is_unsupported = |entry: &&Entry| match &entry.body {
            EntryBody::Command(command) => !(self.command_filter.0)(command),
            EntryBody::Membership(membership) => membership.level() > self.versions.newest(),
            EntryBody::Lives(_) => false,
        };
        entries.into_iter().find(is_unsupported).map(|entry| entry.txid)
    }

    /// The default configuration of `node`.
    pub fn new(node: NodeId) -> Self {
        Self {
            node,
            client_addr: String::new(),
            timeouts: Timeouts::default(),
            limits: Limits::default(),
            versions: SUPPORTED_VERSIONS,
            joined: None,
            command_filter: CommandFilter(|_| true),
            #[cfg(feature = "explore")]
            disables_replay_guard: false,
        }
    }
}
