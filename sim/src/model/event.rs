//! Events of the simulation.

use super::disk::queue::DiskFile;
use crate::plan::fault::{FakeHandshake, Fault, FloodKind, VoteForgery};
use std::fmt::Debug;
use std::net::Ipv4Addr;
use std::sync::Arc;
use zabkeeper_core::types::{ConnId, NodeId, Txid};
use zabkeeper_core::zab::{Membership, Vote};
use zabkeeper_tree::api::{RequestResult, Response};

/// Request to read entries from a disk.
#[derive(Clone, Copy, Debug)]
pub struct LogReadRequest {
    /// Connection for which the entries are read.
    pub conn: ConnId,
    /// Last entry before the requested ones.
    pub after: Txid,
    /// Last entry to read.
    pub upto: Txid,
    /// Approximate size limit in bytes.
    pub max_bytes: usize,
}

/// Event of the simulation.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the fields are those of the thing that happens")]
pub enum WorldEvent {
    /// A process starts, unless the machine has been started since this event was scheduled.
    StartProcess { node: NodeId, boot: u64 },
    /// The timer of a process fires.
    Timer { node: NodeId, boot: u64, at: u64 },
    /// The flush with this number ends.
    FlushDone { node: NodeId, boot: u64, file: DiskFile, flush_seq: u64 },
    /// A node checks the free space of its disk.
    CheckFreeSpace(NodeId),
    /// A disk has finished reading entries of the log.
    LogReadDone { node: NodeId, boot: u64, read: LogReadRequest },
    /// A datagram arrives. `seq` is its sequence number, or 0 if a fault replays the datagram.
    Datagram { to: NodeId, vote: Arc<Vote>, seq: u64 },
    /// A damaged datagram arrives.
    DamagedDatagram { to: NodeId, vote: Arc<Vote>, seed: u64, seq: u64 },
    /// A process has tried to get a key for its datagrams to another node.
    KeyExchange { from: NodeId, boot: u64, to: NodeId },
    /// A connection attempt arrives.
    ConnectAttempt { from: NodeId, boot: u64, to: NodeId, refused: bool, timeout_micros: u64 },
    /// A connection attempt has failed.
    ConnectFailed { from: NodeId, boot: u64, to: NodeId },
    /// A connection attempt is refused, because no process listens on the other machine.
    ConnectRefused { from: NodeId, boot: u64, to: NodeId },
    /// The node `by` informs the node `to` that `to` does not belong to the ensemble of `by`.
    RejectionNotice { to: NodeId, by: NodeId },
    /// The node `to` receives a datagram with a newer membership than its own.
    RedirectNotice { to: NodeId, members: Arc<Membership> },
    /// The replies to a node's probes arrive.
    ProbeReplies { node: NodeId, boot: u64, targets: Vec<NodeId> },
    /// The next packet of a connection arrives.
    PacketArrival { pipe: u64, end: usize },
    /// A part of the next packet of a connection arrives.
    PartialPacket { pipe: u64, end: usize },
    /// Injects the fault with this index in the plan. If another event must trigger the fault, only
    /// arms it.
    PlannedFault(usize),
    /// Injects a fault that an earlier event has scheduled. Node 0 in the fault stands for `node`.
    ScheduledFault { node: NodeId, fault: Box<Fault> },
    /// Old votes are replayed to a node.
    ReplayVotes { to: NodeId, epochs_back: u32, until: u64 },
    /// A forged vote arrives.
    ForgedVote { to: NodeId, from: NodeId, forgery: VoteForgery },
    /// An attacker connects to the peer port of `node`, and pretends to be the node `from`.
    FakePeer { node: NodeId, from: NodeId, handshake: FakeHandshake },
    /// Many requests reach a node at the same time.
    RequestFlood { node: NodeId, kind: FloodKind, count: u32, timeout_micros: u64 },
    /// A process is no longer busy, and handles the inputs that have been waiting.
    LoopIteration { node: NodeId, boot: u64 },
    /// Links that were cut by a fault are restored.
    HealLinks(Vec<(NodeId, NodeId)>),
    /// Connections that were blocked by a fault are unblocked.
    HealStreams(Vec<(NodeId, NodeId)>),
    /// A paused process resumes.
    ResumeProcess { node: NodeId, boot: u64 },
    /// A client sends these requests to one node at the same time.
    StartCalls(Vec<usize>),
    /// Requests arrive at a node.
    DeliverCalls(Vec<usize>),
    /// An answer arrives at the client.
    CallResult { call: usize, result: Box<RequestResult<Response>> },
    /// A slow client has read an answer or a part of one.
    SlowClientRead { node: NodeId, boot: u64, conn: ConnId },
    /// A process looks for client connections that it must close.
    SweepClients { node: NodeId, boot: u64 },
    /// A client stops waiting for the answer to a call.
    CallTimeout { call: usize },
    /// A timer of a client fires.
    ClientTick { client: u32, at: u64 },
    /// A client's connection attempt arrives at a node.
    ClientConnect { client: u32, conn: ConnId, refused: bool },
    /// A client's connection attempt has failed.
    ClientConnectFailed { client: u32, conn: ConnId },
    /// A timer of a ZooKeeper client fires.
    ZooKeeperTick { client: u32, at: u64 },
    /// An operator undeletes keys.
    Undelete,
    /// A ZooKeeper client's connection attempt from `address` arrives at a node.
    ZooKeeperConnect { client: u32, address: Ipv4Addr, node: NodeId, is_refused: bool },
    /// A client that tests access control may connect or send requests.
    UserTick { client: u32 },
    /// A client's request reaches its deadline. The request must have ended by then.
    CallDeadline { call: usize },
    /// The faults end and the quiet period begins.
    StartQuietPeriod,
    /// During the quiet period, the simulation checks whether the cluster has recovered.
    CheckRecovery,
}
