//! The faults of a plan.

use serde::{Deserialize, Serialize};
use std::fmt::Debug;

/// Fault with its time.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PlannedFault {
    /// Time of the fault in microseconds. If `trigger` is set, the earliest time of the fault.
    pub at: u64,
    /// Event that triggers the fault: the name of a [`Note`], or [`REMOVED_TRIGGER`]. The fault
    /// is injected when the event occurs at any node after the time `at`. Each occurrence triggers
    /// only one fault.
    ///
    /// [`Note`]: zabkeeper_core::zab::Note
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "on")]
    pub trigger: Option<String>,
    /// Fault to inject.
    pub fault: Fault,
}

/// Value of [`PlannedFault::trigger`] for faults that are injected when a node learns that it was
/// removed.
pub const REMOVED_TRIGGER: &str = "Dismissed";

/// Fault to inject. Nodes are numbered from 1. The number 0 stands for the node at which the
/// triggering event occurred or, if no event triggered the fault, for the newest leader. Durations
/// are in microseconds.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the fields are nodes and spans as described")]
pub enum Fault {
    /// The machine loses power and restarts after `downtime`.
    Crash {
        node: u32,
        #[serde(rename = "down")]
        downtime: u64,
    },
    /// The machine loses power in the middle of a step, after `actions` actions of that step.
    CrashInStep {
        node: u32,
        actions: u32,
        #[serde(rename = "down")]
        downtime: u64,
    },
    /// The process is asked to stop: it accepts no new requests, and ends after `drain`. It starts
    /// again `downtime` later.
    #[serde(rename = "Stop")]
    GracefulStop {
        node: u32,
        drain: u64,
        #[serde(rename = "down")]
        downtime: u64,
    },
    /// The node is asked to transfer its leadership to the node `to`, or to any node if `to` is 0.
    #[serde(rename = "Transfer")]
    TransferLeadership { node: u32, to: u32 },
    /// All machines lose power at the same time. Each restarts within `downtime`.
    PowerCut {
        #[serde(rename = "down")]
        downtime: u64,
    },
    /// The process is paused. When it resumes, it handles all inputs that arrived during the pause.
    Pause {
        node: u32,
        #[serde(rename = "lasts")]
        duration: u64,
    },
    /// All traffic to the node, from the node, or in both directions is blocked.
    Isolate {
        node: u32,
        inbound: bool,
        outbound: bool,
        #[serde(rename = "lasts")]
        duration: u64,
    },
    /// All messages from the first to the second node of each pair are blocked.
    #[serde(rename = "Cut")]
    CutLinks {
        links: Vec<(u32, u32)>,
        #[serde(rename = "lasts")]
        duration: u64,
    },
    /// All connections between the nodes `a` and `b` break.
    #[serde(rename = "Break")]
    BreakConnections { a: u32, b: u32 },
    /// Connections carry no data from the first to the second node of each pair. The data waits
    /// until the fault ends, and no new connection opens. Datagrams are delivered.
    CutStreams {
        links: Vec<(u32, u32)>,
        #[serde(rename = "lasts")]
        duration: u64,
    },
    /// The bandwidth from the first to the second node of each pair is limited to `rate` bytes per
    /// second.
    SlowLinks {
        links: Vec<(u32, u32)>,
        rate: u64,
        #[serde(rename = "lasts")]
        duration: u64,
    },
    /// Each flush takes `latency` longer, and the disk writes at most `rate` bytes per second.
    SlowDisk {
        node: u32,
        latency: u64,
        rate: u64,
        #[serde(rename = "lasts")]
        duration: u64,
    },
    /// The state store completes no operations for a while. The journal continues to work.
    StoreStall {
        node: u32,
        #[serde(rename = "lasts")]
        duration: u64,
    },
    /// Another program fills the disk for a while. The node can still write `reserve` bytes.
    FullDisk {
        node: u32,
        reserve: u64,
        #[serde(rename = "lasts")]
        duration: u64,
    },
    /// The node `to` receives forged votes that seem to come from the node `from`. They contain the
    /// real disk id of `from`, but make a false claim.
    #[serde(rename = "Forge")]
    ForgeVotes { to: u32, from: u32, forgery: VoteForgery },
    /// A process outside the ensemble connects to a node, and pretends to be the node `from`.
    #[serde(rename = "Stranger")]
    FakePeer {
        node: u32,
        from: u32,
        #[serde(rename = "tale")]
        handshake: FakeHandshake,
    },
    /// A node receives `count` requests at the same time.
    Flood {
        node: u32,
        kind: FloodKind,
        count: u32,
        #[serde(rename = "patience")]
        timeout: u64,
    },
    /// `count` misbehaving clients connect to a node, and each sends `requests` requests. If
    /// `distinct_addresses` is true, each client has its own address. Otherwise, they share one
    /// address.
    #[serde(rename = "Guests")]
    HostileClients {
        node: u32,
        kind: HostileKind,
        count: u32,
        requests: u32,
        #[serde(rename = "apart")]
        distinct_addresses: bool,
    },
    /// The machine is suspended: its clock stands still, and all events reach it late.
    Suspend {
        node: u32,
        #[serde(rename = "lasts")]
        duration: u64,
    },
    /// The disk completes no operations for a while.
    DiskStall {
        node: u32,
        #[serde(rename = "lasts")]
        duration: u64,
    },
    /// The next flush fails. The process ends and is started again after a while.
    DiskFail { node: u32 },
    /// The machine restarts with an empty disk.
    #[serde(rename = "Wipe")]
    WipeDisk {
        node: u32,
        #[serde(rename = "down")]
        downtime: u64,
    },
    /// The machine restarts with a disk that belongs to another ensemble on the same addresses.
    ForeignDisk {
        node: u32,
        #[serde(rename = "down")]
        downtime: u64,
    },
    /// The machine loses power, and its disk is copied. After `after` microseconds, the copy
    /// replaces the disk, but only if the other nodes can tell that the copy is old.
    OldDisk {
        node: u32,
        #[serde(rename = "down")]
        downtime: u64,
        after: u64,
    },
    /// The copy from an earlier `OldDisk` fault replaces the disk.
    #[serde(rename = "PutBack")]
    RestoreDiskCopy {
        node: u32,
        #[serde(rename = "down")]
        downtime: u64,
    },
    /// All machines get new disks and form another ensemble on the same addresses, while the
    /// clients keep sending requests.
    #[serde(rename = "SetUpAgain")]
    RecreateEnsemble {
        #[serde(rename = "down")]
        downtime: u64,
    },
    /// Old votes are replayed to the node repeatedly. `epochs_back` selects their epoch: 0 is the
    /// newest epoch with an established leader, 1 the one before it, and so on.
    #[serde(rename = "Echo")]
    ReplayVotes {
        node: u32,
        #[serde(rename = "back")]
        epochs_back: u32,
        #[serde(rename = "lasts")]
        duration: u64,
    },
    /// The wall clock jumps.
    #[serde(rename = "WallStep")]
    WallClockJump { node: u32, millis: i64 },
    /// An operator requests a membership change from the leader. `choice` selects the affected
    /// nodes.
    ChangeMembers { change: MemberChange, choice: u32 },
    /// An operator asks the leader for the feature level of the ZooKeeper port.
    RaiseFeatureLevel,
    /// Like [`Self::Isolate`], for a node to which a ZooKeeper client is connected. The node is first
    /// paused for the time `pause`, so that it notices the isolation late. Faults that wait for a
    /// trigger are dropped, so that the other nodes can go on.
    IsolateZooKeeperNode { inbound: bool, outbound: bool, duration: u64, pause: u64 },
    /// The node that triggers this fault is paused for the time `pause`. The answers to its last
    /// messages still arrive, and then it is isolated.
    PauseAndIsolate { pause: u64, duration: u64 },
    /// Isolates every node. In a plan with this fault, the nodes have ZooKeeper's read-only mode from
    /// the start, and their clients accept it.
    ForceReadOnlyMode { duration: u64 },
}

impl Fault {
    /// Class of the fault. Summaries count faults by class, and shrinking a plan removes whole
    /// classes.
    pub fn class(&self) -> &'static str {
        match self {
            Self::Crash { .. } => "crash",
            Self::GracefulStop { .. } => "stop",
            Self::TransferLeadership { .. } => "leadership transfer",
            Self::CrashInStep { .. } => "crash in a step",
            Self::PowerCut { .. } => "power cut",
            Self::Pause { .. } => "pause",
            Self::Isolate { .. } => "isolation",
            Self::CutLinks { .. } => "partition",
            Self::BreakConnections { .. } => "broken connections",
            Self::CutStreams { .. } => "cut connections",
            Self::SlowLinks { .. } => "slow links",
            Self::SlowDisk { .. } => "slow disk",
            Self::StoreStall { .. } => "state store stall",
            Self::FullDisk { .. } => "full disk",
            Self::Suspend { .. } => "suspended machine",
            Self::ForgeVotes { .. } => "forged votes",
            Self::FakePeer { .. } => "stranger",
            Self::Flood { .. } => "flood",
            Self::HostileClients { .. } => "guests",
            Self::DiskStall { .. } => "disk stall",
            Self::DiskFail { .. } => "disk failure",
            Self::WipeDisk { .. } => "wiped disk",
            Self::ForeignDisk { .. } => "disk of another ensemble",
            Self::OldDisk { .. } => "copied disk",
            Self::RestoreDiskCopy { .. } => "old disk",
            Self::RecreateEnsemble { .. } => "set up again",
            Self::ReplayVotes { .. } => "echoes of old votes",
            Self::WallClockJump { .. } => "wall clock step",
            Self::ChangeMembers { .. } => "change of the members",
            Self::RaiseFeatureLevel => "raise of the feature level",
            Self::IsolateZooKeeperNode { .. } => "isolation of a ZooKeeper client's node",
            Self::PauseAndIsolate { .. } => "pause and isolation",
            Self::ForceReadOnlyMode { .. } => "isolation of all nodes",
        }
    }
}

/// Membership change that an operator requests. New members run on spare machines.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names describe the changes")]
pub enum MemberChange {
    AddVoter,
    AddLearner,
    Remove,
    /// Replaces a voter with a new one.
    Replace,
    /// Replaces all voters with new ones.
    ReplaceAll,
    /// Replaces all voters except one.
    ReplaceOthers,
    /// Turns a learner into a voter.
    Promote,
    /// Turns a voter into a learner.
    Demote,
    Cancel,
    /// Changes the addresses of a member.
    Move,
}

/// Series of forged votes with the same false claim.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct VoteForgery {
    #[serde(rename = "lie")]
    pub claim: ForgedClaim,
    #[serde(rename = "knows")]
    pub stamp: ForgedStamp,
    pub count: u32,
    /// Time between two votes in microseconds.
    #[serde(rename = "gap")]
    pub vote_interval_micros: u64,
}

/// What a forged vote claims.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ForgedClaim {
    /// The vote claims that the sender is a candidate with a longer history than it really has.
    #[serde(rename = "OwnMore")]
    SenderInflated,
    /// The vote claims that the sender is a candidate without any history, as if it had lost its
    /// data.
    #[serde(rename = "OwnLess")]
    SenderEmpty,
    /// The vote is for the receiver, and claims that the receiver has a longer history than it
    /// really has.
    #[serde(rename = "YoursMore")]
    ReceiverInflated,
    /// The vote is for a third node, and claims that the third node has a longer history than it
    /// really has.
    #[serde(rename = "OthersMore")]
    ThirdNodeInflated,
    /// The vote claims that the sender is in a round far later than the current one.
    FarRound,
    /// The vote claims that the sender is in the last possible round.
    LastRound,
    /// The vote claims that the sender leads an epoch that does not exist yet.
    #[serde(rename = "Leads")]
    FalseLeader,
}

/// What a forger knows about the stamps by which nodes recognise old datagrams.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ForgedStamp {
    /// The forger knows no stamp and guesses one.
    #[serde(rename = "Nothing")]
    Guessed,
    /// The forger reuses the stamp of an earlier datagram from the sender.
    #[serde(rename = "Old")]
    Reused,
    /// The forger sees the sender's datagrams, and uses a later sequence number.
    #[serde(rename = "Present")]
    Advanced {
        /// How far the forged sequence number is ahead of the sender's real one.
        ahead: u64,
    },
}

/// What an attacker sends to the peer port of a node. The attacker is not a node of the ensemble,
/// but pretends to be a follower. The first message of a real follower is a
/// `FollowerInfo`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FakeHandshake {
    /// Nothing: the attacker connects and stays silent.
    Silence,
    /// A `FollowerInfo` that claims a promise for an epoch far in the future.
    #[serde(rename = "Promised")]
    FuturePromise {
        /// Number of epochs by which the claimed promise is ahead of the real follower's promise.
        ahead: u64,
    },
    /// A `FollowerInfo` with the id of a different disk.
    OtherDisk,
    /// A `FollowerInfo` from a process that runs on a copy of the real follower's disk.
    #[serde(rename = "Cloned")]
    ClonedDisk,
    /// A valid `FollowerInfo`, followed by an acknowledgement of the receiver's whole log.
    #[serde(rename = "Acknowledged")]
    FalseAck,
    /// An acknowledgement without a `FollowerInfo` before it.
    #[serde(rename = "OutOfTurn")]
    AckWithoutInfo,
}

/// Kind of the requests in a flood.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FloodKind {
    /// Commands that set keys.
    Writes,
    /// Linearizable reads.
    Reads,
    /// Local reads.
    #[serde(rename = "Local")]
    LocalReads,
    /// Local reads that wait for a revision that will never exist.
    #[serde(rename = "Future")]
    FutureReads,
    /// Writes of many keys below one parent, followed by several commands that delete them.
    #[serde(rename = "Bulk")]
    BulkKeys,
}

/// Behaviour of a misbehaving client.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum HostileKind {
    /// Sends nothing.
    Silent,
    /// Begins a request and does not finish it.
    Unfinished,
    /// Sends requests, but never reads the replies.
    #[serde(rename = "Deaf")]
    NeverReading,
    /// Sends requests, and reads the replies slowly.
    #[serde(rename = "Slow")]
    SlowReading,
    /// Requests the status of the node.
    #[serde(rename = "Curious")]
    StatusPolling,
    /// Sends many reads without waiting for the replies.
    #[serde(rename = "Eager")]
    Pipelining,
    /// Sends invalid requests.
    #[serde(rename = "Confused")]
    InvalidRequests,
    /// Watches one key many times, and then writes a large value to it.
    #[serde(rename = "Watching")]
    WatchingLarge,
    /// Watches one key many times, and then writes a small value to it.
    WatchingSmall,
    /// Asks for keys with thousands of path segments.
    #[serde(rename = "Deep")]
    DeepPaths,
    /// Sends transactions with hundreds of tiny checks and steps.
    Transacting,
    /// Sets watches above and beside a key that is hundreds of levels deep, and then writes to it.
    WritingDeep,
    /// Begins to upload a large value, and does not finish.
    Uploading,
    /// Creates a subtree, and sends transactions that delete it and are then rolled back.
    Deleting,
    /// Uses ZooKeeper's protocol.
    ZooKeeper(ZkHostileKind),
}

/// Behaviour of a misbehaving ZooKeeper client.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ZkHostileKind {
    /// Sends no handshake.
    Silent,
    /// Stops sending at a random byte.
    Unfinished,
    /// Watches all keys and sends requests, but never reads events or replies.
    NeverReading,
    /// Sends packets in which some bytes are random.
    Garbage,
    /// Sets hundreds of watches.
    Watching,
    /// Sends multis with a hundred operations.
    Transacting,
    /// Sends a four-letter word.
    FourLetterWord,
}
