//! State and rules that a leader needs both while it claims an epoch and while it leads that epoch.

use crate::types::{BootToken, ConnId, Epoch, Incarnation, Instant, NodeId, Round, Txid, Version};
use crate::zab::config::Timeouts;
use crate::zab::context::{Context, Transition};
use crate::zab::error::PeerFault;
use crate::zab::event::Action;
use crate::zab::message::{Candidate, EpochAck, FollowerInfo, Message, PeerState, Rejection, Vote};
use crate::zab::note::{LeaveReason, Note};
use crate::zab::state::{IdentifiedPeer, NodeState};
use crate::zab::status::FollowerStatus;
use crate::zab::votes::own_candidate;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;

/// The state that a leader keeps from its election until it steps down.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct LeaderBase {
    round: Round,
    candidate: Candidate,
    /// The time of the last progress towards establishment, from which the `init` timeout is
    /// measured.
    pub(super) last_progress_at: Instant,
    /// Voters that do not support this leader: they have left for a later election round, or their
    /// promise does not count.
    pub(super) lost_voters: BTreeSet<NodeId>,
    /// The last entry that each node acknowledged to this leader, on any connection. `None` if the
    /// node has only promised the epoch.
    pub(super) last_acked: BTreeMap<NodeId, Option<Txid>>,
}

/// A connected node that has identified itself, and the state of its connection.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct JoiningPeer {
    pub(super) node: NodeId,
    pub(super) incarnation: Incarnation,
    /// The node's current boot token: the random number that it chose at its last start.
    pub(super) boot_token: Option<BootToken>,
    pub(super) client_addr: String,
    /// The protocol version of the connection.
    pub(super) version: Version,
    pub(super) accepted_epoch: Epoch,
    /// The last time that bytes arrived from the node.
    pub(super) last_contact_at: Instant,
    /// The progress counter in the node's last ALIVE message.
    pub(super) progress_count: u64,
    pub(super) is_epoch_offered: bool,
}

impl JoiningPeer {
    pub(super) fn new(IdentifiedPeer { info, version }: IdentifiedPeer, now: Instant) -> Self {
        Self {
            node: info.node,
            incarnation: info.incarnation,
            boot_token: info.lives.current(),
            client_addr: info.client_addr,
            version,
            accepted_epoch: info.accepted,
            last_contact_at: now,
            progress_count: 0,
            is_epoch_offered: false,
        }
    }

    pub(super) fn status(
        &self,
        state: &NodeState,
        now: Instant,
        matched: Txid,
        ready: bool,
    ) -> FollowerStatus {
        FollowerStatus {
            node: self.node,
            client_addr: self.client_addr.clone(),
            matched,
            lag: state.log.count_between(matched, state.log.last().txid),
            heard: now.since(self.last_contact_at),
            ready,
        }
    }
}

impl LeaderBase {
    /// Creates the leader state of this node, which was elected in its current round.
    pub(super) fn new(cx: &Context<'_>) -> Self {
        Self {
            round: cx.state.round,
            candidate: own_candidate(cx.state),
            last_progress_at: cx.now.at,
            lost_voters: BTreeSet::new(),
            last_acked: BTreeMap::new(),
        }
    }

    /// Creates the reply to a node that looks for a leader. The caller sets `epoch` only if the
    /// node may join this leader now.
    pub(super) fn build_vote_reply(
        &self,
        cx: &mut Context<'_>,
        to: NodeId,
        challenge: u64,
        epoch: Option<Epoch>,
    ) -> Vote {
        let vote = cx.build_vote(
            to,
            Some(challenge),
            PeerState::Leading(epoch),
            self.round,
            self.candidate,
        );
        Vote { hears: true, ..vote }
    }

    /// Handles the vote of a node that still looks for a leader. This leader gives up if too many
    /// voters are in later election rounds, because such voters will not join this leader.
    pub(super) fn on_looking_vote(&mut self, cx: &mut Context<'_>, vote: &Vote) -> Transition {
        if vote.round <= self.round {
            return Transition::Stay;
        }
        self.lost_voters.insert(vote.from);
        self.step_down_if_quorum_lost(cx)
    }

    pub(super) fn step_down_if_quorum_lost(&self, cx: &mut Context<'_>) -> Transition {
        if cx.state.is_quorum(|id| !self.lost_voters.contains(&id)) {
            return Transition::Stay;
        }
        cx.abstain();
        Transition::StartElection(LeaveReason::Silence)
    }

    /// Checks the FOLLOWER-INFO of a node that connects. `epoch` is this leader's epoch, if it is
    /// already chosen.
    ///
    /// Returns false if the node's disk has lost the node's promise of this epoch.
    pub(super) fn check_follower_info(
        &mut self,
        cx: &mut Context<'_>,
        info: &FollowerInfo,
        epoch: Option<Epoch>,
    ) -> bool {
        if self.last_acked.contains_key(&info.node) && Some(info.accepted) < epoch {
            return false;
        }
        cx.commit_membership_if_known(info.membership);
        // A voter that promised the epoch and then disconnected may fail again for the same reason.
        // So if it is in `lost_voters`, it stays there until it makes progress.
        if !self.last_acked.contains_key(&info.node) {
            self.lost_voters.remove(&info.node);
        }
        true
    }

    /// True if the log described by an EPOCH-ACK contains everything that the node has acknowledged
    /// to this leader.
    pub(super) fn has_acked_entries(&self, node: NodeId, ack: &EpochAck, epoch: Epoch) -> bool {
        let last_acked = self.last_acked.get(&node).copied().flatten();
        last_acked.is_none_or(|upto| ack.current == epoch && ack.last.txid >= upto)
    }
}

/// True if the epochs and positions in an EPOCH-ACK do not contradict each other.
pub(super) fn is_consistent_ack(ack: &EpochAck, epoch: Epoch) -> bool {
    let last = ack.last.txid;
    ack.current <= epoch && last.epoch() <= epoch && ack.base <= last && ack.commit <= last
}

/// The error for a message that a leader does not expect at this stage of a connection.
pub(super) fn unexpected_message(msg: &Message) -> PeerFault {
    PeerFault::Unexpected(match msg {
        Message::EpochAck(_)
        | Message::EpochNack { .. }
        | Message::SnapshotChunkAck { .. }
        | Message::LogEntriesAck { .. }
        | Message::NewLeaderAck { .. }
        | Message::Ack { .. }
        | Message::Alive { .. }
        | Message::Pong { .. }
        | Message::Forward { .. }
        | Message::Report { .. }
        | Message::ReadIndex { .. } => "a message before EPOCH-ACK",
        Message::Rejected(_) => "REJECTED",
        Message::FollowerInfo(_)
        | Message::LeaderInfo { .. }
        | Message::Truncate { .. }
        | Message::Snapshot(_)
        | Message::SnapshotResume { .. }
        | Message::SnapshotChunk { .. }
        | Message::LogEntries { .. }
        | Message::NewLeader { .. }
        | Message::UpToDate { .. }
        | Message::Propose { .. }
        | Message::Commit { .. }
        | Message::Ping { .. }
        | Message::LeaderTransfer { .. }
        | Message::ForwardRefused { .. }
        | Message::ReadIndexAck { .. } => "a leader's message",
    })
}

/// Rejects a node whose disk has lost a promise or entries that the node had acknowledged. The
/// caller must close the connection.
pub(super) fn reject_old_disk(cx: &mut Context<'_>, conn: ConnId, node: NodeId) {
    cx.note(Note::OldDisk(node));
    cx.send(conn, Message::Rejected(Rejection::OldDisk));
}

/// Sends LEADER-INFO, which offers the epoch and sets the protocol version of the connection.
pub(super) fn send_leader_info(
    cx: &mut Context<'_>,
    conn: ConnId,
    peer: &mut JoiningPeer,
    epoch: Epoch,
) {
    peer.is_epoch_offered = true;
    let client_addr = cx.client_addr();
    let Timeouts { ping, sync, .. } = cx.state.cfg.timeouts;
    let version = peer.version;
    mutant!(SpeakNewest: version = cx.state.cfg.versions.newest());
    let commit = cx.state.commit.index;
    cx.send(conn, Message::LeaderInfo { epoch, version, commit, client_addr, ping, sync });
    cx.out.push(Action::Speak { conn, version });
}

/// Rejects a node that has promised a higher epoch, and tells it how long to wait before it
/// connects again. The caller must close the connection.
pub(super) fn reject_until_readmission(cx: &mut Context<'_>, conn: ConnId, epoch: Epoch) {
    let wait = cx.state.readmission_delay(cx.now.at);
    cx.send(conn, Message::Rejected(Rejection::NotBefore { epoch, wait }));
}

/// Steps down, because a node that has promised the epoch `higher_epoch` cannot follow this leader.
/// If this node is elected again, it claims an epoch above `higher_epoch`.
///
/// An established leader limits how often it steps down for this reason, because each change of
/// leader interrupts the clients.
pub(super) fn on_higher_promise(
    cx: &mut Context<'_>,
    higher_epoch: Epoch,
    established: bool,
) -> Transition {
    cx.state.epoch_floor = cx.state.epoch_floor.max(higher_epoch);
    if established && !cx.state.try_start_readmission(cx.now.at) {
        return Transition::Stay;
    }
    Transition::StartElection(LeaveReason::HigherEpoch(higher_epoch))
}
