//! State of the search: machines, messages in transit, and the past events that the checks need.

use super::fingerprint::{Fingerprinted, InternPool};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Debug;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use zabkeeper_core::types::{
    BootToken, ConnId, Epoch, Incarnation, Instant, MemberListDigest, Micros, NodeId, Txid,
};
use zabkeeper_core::zab::{
    BootTokens, Config, Identity, JoinInfo, JournalState, LogBase, Member, Membership, Message,
    Node, Position, Record, Vote,
};

/// Current time of all nodes in every state. It never advances, so that equivalent states compare
/// equal: see [`Node::rebase`].
pub(super) const FROZEN_NOW: Instant = Instant::from_micros(1_000_000_000);

/// Duration that is longer than all timeouts of a node.
pub(super) const BEYOND_ALL_TIMEOUTS: Micros = Micros::millis(100_000);

/// Maximum number of events of some kinds. [`VoterChange`](super::VoterChange) limits further
/// kinds. The number of other events is not limited.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Budget {
    /// Number of writes that clients send to an established leader.
    pub proposals: u8,
    /// Number of power cuts. Each affects one machine.
    pub crashes: u8,
    /// Number of lost datagrams and broken connections.
    pub network_faults: u8,
    /// Number of times that all timeouts of a node expire.
    pub timeouts: u8,
}

/// Additional orders of events that a search can try.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ExtraOrderings {
    /// If true, all datagrams that are not lost arrive. Otherwise, a new datagram replaces an older
    /// one that is still in transit between the same sender and receiver.
    pub deliver_superseded_votes: bool,
    /// If true, the search tries all times at which a connection can open. Otherwise, connections
    /// open immediately, which reduces the number of states without hiding violations.
    pub interleave_connects: bool,
}

/// State of the search: everything that determines the next steps and their checks.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct World {
    pub(super) machines: Vec<Fingerprinted<Machine>>,
    /// Connections, including those that only one end still considers open.
    pub(super) links: BTreeMap<ConnId, Fingerprinted<Link>>,
    /// Datagrams in transit from one node to another, in the order of sending.
    pub(super) votes_in_flight: BTreeMap<(u8, u8), Fingerprinted<VecDeque<Vote>>>,
    /// Pending connection attempts: the node that connects, and its peer.
    pub(super) pending_connects: BTreeSet<(u8, u8)>,
    pub(super) budget: Budget,
    /// Remaining number of times that a leader's timer may fire and advance a membership change.
    pub(super) leader_ticks_left: u8,
    /// Number of additional membership changes that may still be requested while one is in
    /// progress.
    pub(super) extra_requests_left: u8,
    pub(super) history: Fingerprinted<History>,
}

/// Pools of values that several states share. Machines need no pool, because the cache in
/// `transition.rs` already shares them.
#[derive(Debug, Default)]
pub(super) struct WorldPools {
    pub(super) links: InternPool<Link>,
    pub(super) votes: InternPool<VecDeque<Vote>>,
    pub(super) histories: InternPool<History>,
}

/// A machine consists of its disk and, while it has power, its node.
#[derive(Clone, Debug)]
pub(super) struct Machine {
    pub(super) id: NodeId,
    pub(super) node: Option<Node>,
    /// Durable content of the journal.
    pub(super) disk: JournalState,
    /// Journal records that are not durable yet, oldest first.
    pub(super) pending_writes: VecDeque<Record>,
    /// Content of the journal, including the records that are not durable yet.
    pub(super) issued_journal: JournalState,
    pub(super) boot_count: u8,
    /// Last position that the node has acknowledged, with the epoch of the acknowledgement.
    pub(super) last_acked: Option<(Epoch, Position)>,
    /// The ensemble that the machine joined. `None` for the initial members.
    pub(super) join_info: Option<JoinInfo>,
}

/// Connection between two machines.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Link {
    /// Machine that opened the connection, and machine that accepted it.
    pub(super) ends: [u8; 2],
    /// Traffic in each direction: `channels[i]` carries the messages that `ends[i]` sends.
    pub(super) channels: [Channel; 2],
}

/// One direction of a connection.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Channel {
    pub(super) queue: VecDeque<Arc<Message>>,
    pub(super) state: ChannelState,
}

/// State of one direction of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum ChannelState {
    Open,
    /// The sender has closed the connection. The receiver still gets all messages in transit, and
    /// then learns that the connection has ended.
    Closed,
    /// The connection broke, or the sender lost power. The receiver may still get some of the
    /// messages in transit, and then learns that the connection has ended.
    Broken,
    /// The receiver accepts no further messages.
    Done,
}

/// Past events that the checks compare with new events.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct History {
    /// Committed entries in order.
    pub(super) committed: Vec<CommittedEntry>,
    /// For each epoch, the established leader, and the end of the epoch's initial history.
    pub(super) established_epochs: BTreeMap<Epoch, (NodeId, Position)>,
    /// Result of each write from the point of view of its client.
    pub(super) write_outcomes: Vec<WriteOutcome>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct CommittedEntry {
    pub(super) position: Position,
    /// Id of the client's write. `None` if the entry is not a write.
    pub(super) write_id: Option<u8>,
}

/// What a client knows about the result of its write.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum WriteOutcome {
    Open,
    Done(Txid),
    Refused,
    Unknown,
}

impl World {
    /// Creates the machines `1..=nodes` with empty disks and without power.
    pub(super) fn empty(nodes: u8) -> Self {
        let members = (1..=nodes).map(|id| (NodeId::new(id.into()), make_member(id)));
        let membership = Arc::new(Membership::initial(members.collect()));
        let ids = (1..=nodes).map(|id| NodeId::new(id.into()));
        let machines = ids
            .map(|id| Fingerprinted::new(Machine::with_empty_disk(id, membership.clone(), None)));
        Self {
            machines: machines.collect(),
            links: BTreeMap::new(),
            votes_in_flight: BTreeMap::new(),
            pending_connects: BTreeSet::new(),
            budget: Budget { proposals: 0, crashes: 0, network_faults: 0, timeouts: 0 },
            leader_ticks_left: 0,
            extra_requests_left: 0,
            history: Fingerprinted::new(History::default()),
        }
    }

    /// Computes the fingerprints of those parts of the state that have changed.
    pub(super) fn refresh_fingerprints(&mut self) {
        self.links.values_mut().for_each(Fingerprinted::refresh_fingerprint);
        self.votes_in_flight.values_mut().for_each(Fingerprinted::refresh_fingerprint);
        self.history.refresh_fingerprint();
    }

    /// Returns the lowest free id for a connection between these nodes.
    pub(super) fn unused_conn_id(&self, from: u8, to: u8) -> ConnId {
        let base = u64::from(from + 1) * 100 + u64::from(to + 1) * 10;
        let mut ids = (base..).map(ConnId::new);
        ids.find(|id| !self.links.contains_key(id)).unwrap_or_default()
    }
}

/// The hash omits `issued_journal` and `joined`, because other fields determine them:
/// `issued_journal` follows from the disk and the pending records, and `joined` from the id.
impl Hash for Machine {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.id, &self.node, &self.disk, &self.pending_writes, self.boot_count, self.last_acked)
            .hash(state);
    }
}

impl Machine {
    /// Creates a machine with an empty disk and without power.
    pub(super) fn with_empty_disk(
        id: NodeId,
        membership: Arc<Membership>,
        joined: Option<JoinInfo>,
    ) -> Self {
        let mut disk = JournalState::new(LogBase { at: Position::ZERO, membership });
        // A real node draws a new boot token at each start, which serves only to recognise copied
        // disks. The search copies no disks, so each machine keeps a single token.
        disk.lives = BootTokens::first(BootToken::new(id.get().into()));
        Self {
            id,
            node: None,
            issued_journal: disk.clone(),
            disk,
            pending_writes: VecDeque::new(),
            boot_count: 0,
            last_acked: None,
            join_info: joined,
        }
    }

    /// Returns the identity of the machine's disk. `list_digest` is the digest of the node's list
    /// of members.
    pub(super) fn identity(&self, list_digest: MemberListDigest) -> Identity {
        let incarnation = Incarnation::new(self.id.get().into());
        Identity { list: list_digest, node: self.id, incarnation }
    }
}

impl Link {
    pub(super) fn open(from: u8, to: u8) -> Self {
        let channel = Channel { queue: VecDeque::new(), state: ChannelState::Open };
        Self { ends: [from, to], channels: [channel.clone(), channel] }
    }

    /// Index of the direction in which `node` sends.
    pub(super) fn direction_from(&self, node: u8) -> usize {
        usize::from(self.ends[0] != node)
    }

    /// Closes the connection at `node`. The node then neither receives nor sends messages on this
    /// connection.
    pub(super) fn close_end(&mut self, node: u8, state: ChannelState) {
        let from = self.direction_from(node);
        self.channels[1 - from].discard_and_close();
        let outgoing = &mut self.channels[from];
        if outgoing.state == ChannelState::Open {
            outgoing.state = state;
        }
    }

    /// True if both directions have ended, so that the connection can be removed.
    pub(super) fn is_finished(&self) -> bool {
        self.channels.iter().all(|channel| channel.state == ChannelState::Done)
    }
}

impl Channel {
    /// Drops all messages in transit. The receiver accepts no further messages.
    pub(super) fn discard_and_close(&mut self) {
        self.queue.clear();
        self.state = ChannelState::Done;
    }

    /// True if the receiver can be notified of the end of the connection.
    pub(super) fn can_notify_closed(&self) -> bool {
        match self.state {
            ChannelState::Open | ChannelState::Done => false,
            ChannelState::Closed => self.queue.is_empty(),
            ChannelState::Broken => true,
        }
    }
}

pub(super) fn make_member(id: u8) -> Member {
    let name = format!("n{id}");
    Member::initial(name.clone(), name)
}

/// Configuration of a node. Elections and new connections are not delayed, and client requests wait
/// for a leader without a time limit. Other timeouts expire only in steps that count against the
/// budget.
pub(super) fn node_config(node: NodeId, joined: Option<JoinInfo>) -> Config {
    let mut config = Config::new(node);
    config.joined = joined;
    config.timeouts.finalize = Micros::new(0);
    config.timeouts.redial = Micros::new(0);
    config.timeouts.hold = Micros::new(u64::MAX);
    config.timeouts.settle = Micros::new(u64::MAX);
    config.disables_replay_guard = true;
    // Propose each write immediately. If writes waited for each other, fewer of them would be in
    // progress at the same time.
    config.limits.batch_bytes = 0;
    config
}

pub(super) fn machine_index(id: NodeId) -> usize {
    id.get() as usize - 1
}
