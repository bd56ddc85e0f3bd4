//! Plans. A plan lists all faults and requests of a run. The run depends on the plan alone, so a
//! plan can be saved, edited, shrunk and replayed.

use crate::run::options::Options;
use serde::{Deserialize, Serialize};

/// Complete description of a run.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Plan {
    /// Seed for the choices that the plan leaves open, such as the fate of each message and flush.
    pub seed: u64,
    /// Name of the mutant that is active, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mutant: Option<String>,
    /// Timeouts, limits, the number of nodes, and the frequency of random faults.
    pub options: Options,
    /// Faults with their times.
    pub faults: Vec<Planned>,
    /// Requests from clients in chronological order.
    pub ops: Vec<Op>,
}

/// Fault with its time.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Planned {
    /// Time of the fault in microseconds. If `on` is set, the earliest time of the fault.
    pub at: u64,
    /// Event that triggers the fault: the name of a [`Note`], or [`DISMISSED`]. The fault strikes
    /// when the event occurs at any node after the time `at`. Each occurrence triggers only one
    /// fault.
    ///
    /// [`Note`]: zabkeeper_core::zab::Note
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on: Option<String>,
    /// Fault to inject.
    pub fault: Fault,
}

/// Fault to inject. Nodes are numbered from 1. The number 0 stands for the node at which the
/// triggering event occurred or, if no event triggered the fault, for the newest leader. Durations
/// are in microseconds.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the fields are nodes and spans as described")]
pub enum Fault {
    /// The machine loses power and restarts after `down`.
    Crash { node: u32, down: u64 },
    /// The machine loses power in the middle of a step, after `actions` actions of that step.
    CrashInStep { node: u32, actions: u32, down: u64 },
    /// The process is asked to stop: it accepts no new requests, and ends after `drain`. It starts
    /// again `down` later.
    Stop { node: u32, drain: u64, down: u64 },
    /// The node is asked to transfer its leadership to the node `to`, or to any node if `to` is 0.
    Transfer { node: u32, to: u32 },
    /// All machines lose power at the same time. Each restarts within `down`.
    PowerCut { down: u64 },
    /// The process is paused. When it resumes, it handles all inputs that arrived during the pause.
    Pause { node: u32, lasts: u64 },
    /// All traffic to the node, from the node, or in both directions is blocked.
    Isolate { node: u32, inbound: bool, outbound: bool, lasts: u64 },
    /// All messages from the first to the second node of each pair are blocked.
    Cut { links: Vec<(u32, u32)>, lasts: u64 },
    /// All connections between the nodes `a` and `b` break.
    Break { a: u32, b: u32 },
    /// Connections carry no data from the first to the second node of each pair. The data waits
    /// until the fault ends, and no new connection opens. Datagrams are delivered.
    CutStreams { links: Vec<(u32, u32)>, lasts: u64 },
    /// The bandwidth from the first to the second node of each pair is limited to `rate` bytes per
    /// second.
    SlowLinks { links: Vec<(u32, u32)>, rate: u64, lasts: u64 },
    /// Each flush takes `latency` longer, and the disk writes at most `rate` bytes per second.
    SlowDisk { node: u32, latency: u64, rate: u64, lasts: u64 },
    /// The state store completes no operations for a while. The journal continues to work.
    StoreStall { node: u32, lasts: u64 },
    /// Another program fills the disk for a while. The node can still write `reserve` bytes.
    FullDisk { node: u32, reserve: u64, lasts: u64 },
    /// The node `to` receives forged votes that seem to come from the node `from`. They contain the
    /// real disk id of `from`, but make a false claim.
    Forge { to: u32, from: u32, forgery: Forgery },
    /// A process outside the ensemble connects to a node, and pretends to be the node `from`.
    Stranger { node: u32, from: u32, tale: Tale },
    /// A node receives `count` requests at the same time.
    Flood { node: u32, kind: FloodKind, count: u32, patience: u64 },
    /// `count` misbehaving clients connect to a node, and each sends `requests` requests. If
    /// `apart` is true, each client has its own address. Otherwise, they share one address.
    Guests { node: u32, kind: GuestKind, count: u32, requests: u32, apart: bool },
    /// The machine is suspended: its clock stands still, and all events reach it late.
    Suspend { node: u32, lasts: u64 },
    /// The disk completes no operations for a while.
    DiskStall { node: u32, lasts: u64 },
    /// The next flush fails. The process ends and is started again after a while.
    DiskFail { node: u32 },
    /// The machine restarts with an empty disk.
    Wipe { node: u32, down: u64 },
    /// The machine restarts with a disk that belongs to another ensemble on the same addresses.
    ForeignDisk { node: u32, down: u64 },
    /// The machine loses power, and its disk is copied. After `after` microseconds, the copy
    /// replaces the disk, but only if the other nodes can tell that the copy is old.
    OldDisk { node: u32, down: u64, after: u64 },
    /// The copy from an earlier `OldDisk` fault replaces the disk.
    PutBack { node: u32, down: u64 },
    /// All machines get new disks and form another ensemble on the same addresses, while the
    /// clients keep sending requests.
    SetUpAgain { down: u64 },
    /// Old votes are replayed to the node repeatedly. `back` selects their epoch: 0 is the newest
    /// epoch with an established leader, 1 the one before it, and so on.
    Echo { node: u32, back: u32, lasts: u64 },
    /// The wall clock jumps.
    WallStep { node: u32, millis: i64 },
    /// An operator requests a membership change from the leader. `choice` selects the affected
    /// nodes.
    ChangeMembers { change: MemberChange, choice: u32 },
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
pub struct Forgery {
    pub lie: Lie,
    pub knows: Knows,
    pub count: u32,
    /// Time between two votes in microseconds.
    pub gap: u64,
}

/// What a forged vote claims.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Lie {
    /// The vote claims that the sender is a candidate with a longer history than it really has.
    OwnMore,
    /// The vote claims that the sender is a candidate without any history, as if it had lost its
    /// data.
    OwnLess,
    /// The vote is for the receiver, and claims that the receiver has a longer history than it
    /// really has.
    YoursMore,
    /// The vote is for a third node, and claims that the third node has a longer history than it
    /// really has.
    OthersMore,
    /// The vote claims that the sender is in a round far later than the current one.
    FarRound,
    /// The vote claims that the sender is in the last possible round.
    LastRound,
    /// The vote claims that the sender leads an epoch that does not exist yet.
    Leads,
}

/// What a forger knows about the stamps by which nodes recognise old datagrams.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Knows {
    /// The forger knows no stamp and guesses one.
    Nothing,
    /// The forger reuses the stamp of an earlier datagram from the sender.
    Old,
    /// The forger sees the sender's datagrams, and uses a later sequence number.
    Present {
        /// How far the forged sequence number is ahead of the sender's real one.
        ahead: u64,
    },
}

/// What a stranger sends to the peer port of a node. A stranger is a process that is not a node of
/// the ensemble. It pretends to be a follower. The first message of a real follower is a
/// `FollowerInfo`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Tale {
    /// Nothing: the stranger connects and stays silent.
    Silence,
    /// A `FollowerInfo` that claims a promise for an epoch far in the future.
    Promised {
        /// Number of epochs by which the claimed promise is ahead of the real follower's promise.
        ahead: u64,
    },
    /// A `FollowerInfo` with the id of a different disk.
    OtherDisk,
    /// A `FollowerInfo` from a process that runs on a copy of the real follower's disk.
    Cloned,
    /// A valid `FollowerInfo`, followed by an acknowledgement of the receiver's whole log.
    Acknowledged,
    /// An acknowledgement without a `FollowerInfo` before it.
    OutOfTurn,
}

/// Kind of the requests in a flood.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FloodKind {
    /// Commands that set keys.
    Writes,
    /// Linearizable reads.
    Reads,
    /// Local reads.
    Local,
    /// Local reads that wait for a revision that will never exist.
    Future,
    /// Writes of many keys below one parent, followed by several commands that delete them.
    Bulk,
}

/// Behaviour of a misbehaving client.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum GuestKind {
    /// Sends nothing.
    Silent,
    /// Begins a request and does not finish it.
    Unfinished,
    /// Sends requests, but never reads the replies.
    Deaf,
    /// Sends requests, and reads the replies slowly.
    Slow,
    /// Requests the status of the node.
    Curious,
    /// Sends many reads without waiting for the replies.
    Eager,
    /// Sends invalid requests.
    Confused,
    /// Watches one key many times, and then writes a large value to it.
    Watching,
    /// Watches one key many times, and then writes a small value to it.
    WatchingSmall,
    /// Asks for keys with thousands of path segments.
    Deep,
    /// Sends transactions with hundreds of tiny checks and steps.
    Transacting,
    /// Sets watches above and beside a key that is hundreds of levels deep, and then writes to it.
    WritingDeep,
    /// Begins to upload a large value, and does not finish.
    Uploading,
    /// Creates a subtree, and sends transactions that delete it and are then rolled back.
    Deleting,
}

/// Value of [`Planned::on`] for faults that strike when a node learns that it was removed.
pub const DISMISSED: &str = "Dismissed";

/// Number of spare machines in a run that changes the members.
const SPARES: u32 = 6;

impl Plan {
    /// Number of machines, including spare ones for new members.
    pub fn machines(&self) -> u32 {
        let changes = |planned: &Planned| matches!(planned.fault, Fault::ChangeMembers { .. });
        let spares = if self.faults.iter().any(changes) { SPARES } else { 0 };
        self.options.nodes + spares
    }
}

impl Fault {
    /// Class of the fault. Summaries count faults by class, and shrinking a plan removes whole
    /// classes.
    pub fn class(&self) -> &'static str {
        match self {
            Self::Crash { .. } => "crash",
            Self::Stop { .. } => "stop",
            Self::Transfer { .. } => "leadership transfer",
            Self::CrashInStep { .. } => "crash in a step",
            Self::PowerCut { .. } => "power cut",
            Self::Pause { .. } => "pause",
            Self::Isolate { .. } => "isolation",
            Self::Cut { .. } => "partition",
            Self::Break { .. } => "broken connections",
            Self::CutStreams { .. } => "cut connections",
            Self::SlowLinks { .. } => "slow links",
            Self::SlowDisk { .. } => "slow disk",
            Self::StoreStall { .. } => "state store stall",
            Self::FullDisk { .. } => "full disk",
            Self::Suspend { .. } => "suspended machine",
            Self::Forge { .. } => "forged votes",
            Self::Stranger { .. } => "stranger",
            Self::Flood { .. } => "flood",
            Self::Guests { .. } => "guests",
            Self::DiskStall { .. } => "disk stall",
            Self::DiskFail { .. } => "disk failure",
            Self::Wipe { .. } => "wiped disk",
            Self::ForeignDisk { .. } => "disk of another ensemble",
            Self::OldDisk { .. } => "copied disk",
            Self::PutBack { .. } => "old disk",
            Self::SetUpAgain { .. } => "set up again",
            Self::Echo { .. } => "echoes of old votes",
            Self::WallStep { .. } => "wall clock step",
            Self::ChangeMembers { .. } => "change of the members",
        }
    }
}

/// Request of a client.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Op {
    /// Time of the request in microseconds.
    pub at: u64,
    /// Client that sends the request.
    pub client: u32,
    /// Node to which the request is sent.
    pub node: u32,
    /// Command or query that the client sends.
    pub kind: OpKind,
    /// Number of the key that the request reads or changes.
    pub key: u32,
    /// Size of a written value in bytes.
    pub size: u32,
    /// Longest time that the client waits for an answer, in microseconds.
    pub patience: u64,
}

/// Operation of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names of the commands")]
pub enum OpKind {
    Set,
    Add,
    Delete,
    /// A linearizable read.
    Get,
    /// A read of the node's own state, which may be old. Some clients limit the age of this state.
    Peek,
    /// A linearizable listing.
    List,
    /// A local listing, which may return an old state.
    PeekList,
    /// A transaction on keys that the linearizability search ignores.
    Transact,
}

impl OpKind {
    /// True if the operation changes the state.
    pub fn is_write(self) -> bool {
        matches!(self, Self::Set | Self::Add | Self::Delete | Self::Transact)
    }

    /// True if the operation reads the local state of the node, which may be old.
    pub fn is_local(self) -> bool {
        matches!(self, Self::Peek | Self::PeekList)
    }
}

/// Lowest key that transactions use. The linearizability search ignores this key and all higher
/// ones, because it checks each key separately, but a transaction can use several keys.
pub const TRANSACTED: u32 = 1_000;

/// Each transaction on this key creates a new key below it, which expires after three seconds.
pub(crate) const EXPIRING: u32 = 1_170;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_survives_its_json() {
        for seed in 0..50 {
            let plan = Plan::draw(seed);
            let text = serde_json::to_string(&plan).expect("plans are plain data");
            assert_eq!(serde_json::from_str::<Plan>(&text).expect("its own text"), plan);
        }
    }

    #[test]
    fn the_same_seed_means_the_same_plan() {
        assert_eq!(Plan::draw(7), Plan::draw(7));
        assert_ne!(Plan::draw(7), Plan::draw(8));
    }
}
