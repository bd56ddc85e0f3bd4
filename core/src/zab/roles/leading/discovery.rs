//! Claiming an epoch: the leader's part in the discovery phase of Zab.

use super::base::{self, JoiningPeer, LeaderBase};
use crate::types::{ConnId, Epoch, Instant, NodeId, Txid};
use crate::zab::context::{Context, Transition};
use crate::zab::error::{CloseReason, HaltReason, PeerFault};
use crate::zab::history::record::EpochPromise;
use crate::zab::io_tracker::AfterFlush;
use crate::zab::message::{EpochAck, Message, Vote};
use crate::zab::note::{LeaveReason, Note};
use crate::zab::state::{IdentifiedPeer, NodeState};
use crate::zab::status::FollowerStatus;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The role of an elected node until a quorum has promised its epoch.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Discovering {
    pub(super) base: LeaderBase,
    phase: DiscoveryPhase,
    pub(super) peers: BTreeMap<ConnId, JoiningPeer>,
    /// The EPOCH-ACK of each connected node that has sent one. Only those with `counted` set count
    /// towards the quorum.
    pub(super) promises: BTreeMap<ConnId, EpochAck>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum DiscoveryPhase {
    /// This node waits until a quorum is connected.
    AwaitingQuorum,
    /// This node waits until its own promise is durable.
    PersistingPromise(Epoch),
    /// This node has offered the epoch with LEADER-INFO, and waits for promises.
    AwaitingPromises(Epoch),
}

impl Discovering {
    /// Begins to claim an epoch after this node was elected. `early_peers` holds the followers that
    /// connected before the election ended.
    pub(crate) fn start(
        cx: &mut Context<'_>,
        early_peers: BTreeMap<ConnId, (IdentifiedPeer, Instant)>,
    ) -> (Self, Transition) {
        let mut discovering = Self {
            base: LeaderBase::new(cx),
            phase: DiscoveryPhase::AwaitingQuorum,
            peers: BTreeMap::new(),
            promises: BTreeMap::new(),
        };
        let mut next = discovering.choose_epoch(cx);
        for (conn, (identified, _)) in early_peers {
            if next == Transition::Stay {
                next = discovering.on_peer_identified(cx, conn, identified);
            } else {
                cx.close(conn, CloseReason::RoleChange);
            }
        }
        (discovering, next)
    }

    #[cfg(feature = "explore")]
    pub(crate) fn rebase(&mut self, rebase: crate::zab::testing::rebase::Rebase) {
        rebase.shift_instant(&mut self.base.last_progress_at);
        self.peers.values_mut().for_each(|peer| rebase.shift_instant(&mut peer.last_contact_at));
    }

    pub(crate) fn deadline(&self, state: &NodeState) -> Instant {
        self.base.last_progress_at.after(state.cfg.timeouts.init)
    }

    /// The claimed epoch, once it is chosen.
    pub(crate) fn epoch(&self) -> Option<Epoch> {
        match self.phase {
            DiscoveryPhase::AwaitingQuorum => None,
            DiscoveryPhase::PersistingPromise(epoch) | DiscoveryPhase::AwaitingPromises(epoch) => {
                Some(epoch)
            }
        }
    }

    pub(crate) fn owns_conn(&self, conn: ConnId) -> bool {
        self.peers.contains_key(&conn)
    }

    /// Creates the reply to a node that looks for a leader.
    pub(crate) fn build_vote_reply(
        &self,
        cx: &mut Context<'_>,
        to: NodeId,
        challenge: u64,
    ) -> Vote {
        self.base.build_vote_reply(cx, to, challenge, None)
    }

    pub(crate) fn on_tick(&mut self, cx: &mut Context<'_>) -> Transition {
        if cx.state.is_disk_stalled(cx.now.at) {
            return Transition::StartElection(LeaveReason::SlowDisk);
        }
        if cx.now.at >= self.deadline(cx.state) {
            cx.abstain();
            return Transition::StartElection(LeaveReason::InitTimeout);
        }
        Transition::Stay
    }

    /// Handles the vote of a node that still looks for a leader.
    pub(crate) fn on_looking_vote(&mut self, cx: &mut Context<'_>, vote: &Vote) -> Transition {
        self.base.on_looking_vote(cx, vote)
    }

    /// Records that the follower is alive, because part of a message has arrived.
    pub(crate) fn on_bytes_received(&mut self, cx: &Context<'_>, conn: ConnId) {
        if let Some(peer) = self.peers.get_mut(&conn) {
            peer.last_contact_at = cx.now.at;
        }
    }

    /// Accepts a connection from a member that wants to follow this leader. Closes older
    /// connections of the same member.
    pub(crate) fn on_peer_identified(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        identified: IdentifiedPeer,
    ) -> Transition {
        let info = &identified.info;
        if !self.base.check_follower_info(cx, info, self.epoch()) {
            base::reject_old_disk(cx, conn, info.node);
            cx.close(conn, CloseReason::Rejected);
            return Transition::Stay;
        }
        let older_conns = self.peers.iter().filter(|(_, peer)| peer.node == info.node);
        for conn in older_conns.map(|(conn, _)| *conn).collect::<Vec<_>>() {
            self.remove_peer(cx, conn, Some(CloseReason::Replaced));
        }
        self.peers.insert(conn, JoiningPeer::new(identified, cx.now.at));
        match self.phase {
            DiscoveryPhase::AwaitingQuorum => self.choose_epoch(cx),
            DiscoveryPhase::PersistingPromise(_) => Transition::Stay,
            DiscoveryPhase::AwaitingPromises(epoch) => {
                self.offer_epoch(cx, |new| new == conn, epoch)
            }
        }
    }

    /// Once a quorum is connected, chooses an epoch higher than any that the connected nodes have
    /// promised.
    fn choose_epoch(&mut self, cx: &mut Context<'_>) -> Transition {
        let is_connected =
            |id| id == cx.state.node() || self.peers.values().any(|peer| peer.node == id);
        if !cx.state.is_quorum(is_connected) {
            return Transition::Stay;
        }
        let promised_epochs = self.peers.values().map(|peer| peer.accepted_epoch);
        let highest =
            promised_epochs.fold(cx.state.accepted_epoch().max(cx.state.epoch_floor), Epoch::max);
        let Some(epoch) = highest.next() else {
            return Transition::Halt(HaltReason::EpochsExhausted);
        };
        cx.note(Note::EpochProposed(epoch));
        self.phase = DiscoveryPhase::PersistingPromise(epoch);
        self.base.last_progress_at = cx.now.at;
        cx.promise_epoch(EpochPromise { epoch, leader: cx.state.node() });
        mutant!(LeaderInfoUnflushed => return self.on_promise_durable(cx));
        Transition::Stay
    }

    /// Offers the epoch to all connected voters, after this node's own promise has become durable.
    fn on_promise_durable(&mut self, cx: &mut Context<'_>) -> Transition {
        let DiscoveryPhase::PersistingPromise(epoch) = self.phase else {
            return Transition::Stay;
        };
        self.phase = DiscoveryPhase::AwaitingPromises(epoch);
        // The followers still have to write their promises to disk, so the `init` timeout starts
        // again.
        self.base.last_progress_at = cx.now.at;
        self.offer_epoch(cx, |_| true, epoch).or_else(|| self.maybe_start_leading(cx, epoch))
    }

    /// Offers the epoch to the connected voters that `is_new` selects. If one of them has promised
    /// a higher epoch, steps down instead.
    fn offer_epoch(
        &mut self,
        cx: &mut Context<'_>,
        is_new: impl Fn(ConnId) -> bool,
        epoch: Epoch,
    ) -> Transition {
        let ensemble = cx.state.ensemble.clone();
        let should_offer =
            |conn: &ConnId, peer: &JoiningPeer| is_new(*conn) && ensemble.is_voter(peer.node);
        let recipients = self.peers.iter().filter(|(conn, peer)| should_offer(conn, peer));
        let highest = recipients.map(|(_, peer)| peer.accepted_epoch).max();
        if let Some(highest) = highest.filter(|highest| *highest > epoch) {
            return base::on_higher_promise(cx, highest, false);
        }
        let recipients = self.peers.iter_mut().filter(|(conn, peer)| should_offer(conn, peer));
        recipients.for_each(|(conn, peer)| base::send_leader_info(cx, *conn, peer, epoch));
        Transition::Stay
    }

    /// Checks that `got`, the epoch in a follower's message, is the epoch that this leader has
    /// offered.
    fn check_epoch(&self, got: Epoch) -> Result<(), PeerFault> {
        match self.epoch() {
            Some(expected) if got == expected => Ok(()),
            Some(expected) => Err(PeerFault::Epoch { got, expected }),
            None => Err(PeerFault::Unexpected("an epoch that nobody was offered")),
        }
    }

    pub(crate) fn on_message(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        msg: Message,
    ) -> Transition {
        let Some(peer) = self.peers.get_mut(&conn) else {
            return Transition::Stay;
        };
        peer.last_contact_at = cx.now.at;
        let fault = match msg {
            Message::EpochAck(ack) => match self.on_epoch_ack(cx, conn, ack) {
                Ok(next) => return next,
                Err(fault) => fault,
            },
            Message::EpochNack { accepted: accepted_epoch }
                if cx.is_epoch_implausible(accepted_epoch) =>
            {
                PeerFault::EpochTooFar(accepted_epoch)
            }
            Message::EpochNack { accepted: accepted_epoch } => {
                self.remove_peer(cx, conn, Some(CloseReason::StaleEpoch));
                return base::on_higher_promise(cx, accepted_epoch, false);
            }
            Message::Alive { epoch, work: progress_count } => {
                peer.progress_count = progress_count;
                match self.check_epoch(epoch) {
                    Ok(()) => return Transition::Stay,
                    Err(fault) => fault,
                }
            }
            Message::Rejected(why) => {
                cx.note(Note::RejectedBy { peer: Some(peer.node), why });
                PeerFault::Unexpected("REJECTED")
            }
            msg => base::unexpected_message(&msg),
        };
        cx.note(Note::PeerFault { conn, fault: fault.clone() });
        self.remove_peer(cx, conn, Some(CloseReason::Fault(fault)));
        Transition::Stay
    }

    /// Handles an EPOCH-ACK: a follower's promise, with a description of its log.
    fn on_epoch_ack(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        ack: EpochAck,
    ) -> Result<Transition, PeerFault> {
        self.check_epoch(ack.epoch)?;
        if self.promises.contains_key(&conn) {
            return Err(PeerFault::Unexpected("a second EPOCH-ACK"));
        }
        if !base::is_consistent_ack(&ack, ack.epoch) {
            return Err(PeerFault::Claim(ack.last.txid));
        }
        let (DiscoveryPhase::AwaitingPromises(epoch), Some(peer)) =
            (self.phase, self.peers.get(&conn))
        else {
            return Err(PeerFault::Unexpected("EPOCH-ACK"));
        };
        let node = peer.node;
        let is_ahead = ack.counted
            && (ack.current, ack.last.txid) > (cx.state.epochs.current, cx.state.durable_txid);
        mutant!(LeadThoughBehind: is_ahead = false);
        if !self.base.has_acked_entries(node, &ack, epoch) {
            base::reject_old_disk(cx, conn, node);
            self.remove_peer(cx, conn, Some(CloseReason::Rejected));
            return Ok(Transition::Stay);
        }
        let ack = EpochAck { counted: ack.counted && !is_ahead, ..ack };
        self.promises.insert(conn, ack);
        self.base.last_acked.entry(node).or_default();
        // If a follower's history is longer than this node's, it may contain committed entries that
        // this node lacks. So the follower's promise does not count. This node gives up if no
        // quorum is possible without that follower.
        if is_ahead && !self.has_quorum_without(cx, node) {
            cx.abstain();
            return Ok(Transition::StartElection(LeaveReason::Behind(node)));
        }
        self.base.last_progress_at = cx.now.at;
        if mutant!(CountUncounted, !ack.counted => false) {
            self.base.lost_voters.insert(node);
            return Ok(self.base.step_down_if_quorum_lost(cx));
        }
        self.base.lost_voters.remove(&node);
        Ok(self.maybe_start_leading(cx, epoch))
    }

    /// True if this node and the other connected nodes can still form a quorum without `node`.
    /// Nodes whose promise does not count are excluded.
    fn has_quorum_without(&self, cx: &Context<'_>, node: NodeId) -> bool {
        let counts_for_quorum =
            |conn: &ConnId| self.promises.get(conn).is_none_or(|ack| ack.counted);
        cx.state.is_quorum(|id| {
            let mut peers = self.peers.iter();
            let is_connected = peers.any(|(conn, peer)| peer.node == id && counts_for_quorum(conn));
            id == cx.state.node() || id != node && is_connected
        })
    }

    /// Begins to lead the epoch if a quorum has promised it, because then no other node can lead
    /// this epoch.
    fn maybe_start_leading(&self, cx: &mut Context<'_>, epoch: Epoch) -> Transition {
        let counts_for_quorum = |conn: &ConnId| {
            let ack = self.promises.get(conn);
            ack.is_some_and(|ack| mutant!(CountUncounted, ack.counted => true))
        };
        let has_promised = |id| {
            let mut peers = self.peers.iter();
            id == cx.state.node()
                || peers.any(|(conn, peer)| peer.node == id && counts_for_quorum(conn))
        };
        if cx.state.is_quorum(has_promised) {
            Transition::StartLeading(epoch)
        } else {
            Transition::Stay
        }
    }

    /// Handles completed disk writes: performs each [`AfterFlush`] that waited for them.
    pub(crate) fn on_persisted(&mut self, cx: &mut Context<'_>) -> Transition {
        while let Some(task) = cx.state.io.pop_ready_task() {
            match task {
                AfterFlush::EpochPromised => match self.on_promise_durable(cx) {
                    Transition::Stay => {}
                    next => return next,
                },
                AfterFlush::EntriesLogged(txid) => cx.on_log_durable(txid),
                AfterFlush::EpochEntered => {}
            }
        }
        Transition::Stay
    }

    pub(crate) fn on_closed(&mut self, cx: &mut Context<'_>, conn: ConnId) {
        if self.owns_conn(conn) {
            self.remove_peer(cx, conn, None);
        } else {
            cx.note(Note::StaleConn(conn));
        }
    }

    /// Removes a connected node, and closes its connection if `close_reason` gives a reason.
    fn remove_peer(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        close_reason: Option<CloseReason>,
    ) {
        let Some(peer) = self.peers.remove(&conn) else {
            return;
        };
        self.promises.remove(&conn);
        cx.note(Note::FollowerGone(peer.node));
        if let Some(why) = close_reason {
            cx.close(conn, why);
        }
    }

    /// Gives up the claim and closes all connections.
    pub(crate) fn leave_role(mut self, cx: &mut Context<'_>) {
        for conn in self.peers.keys().copied().collect::<Vec<_>>() {
            self.remove_peer(cx, conn, Some(CloseReason::RoleChange));
        }
    }

    /// The voters that are not connected.
    pub(crate) fn missing_voters(&self, state: &NodeState) -> Vec<NodeId> {
        let is_connected =
            |id| id == state.node() || self.peers.values().any(|peer| peer.node == id);
        state.ensemble.voters().filter(|id| !is_connected(*id)).collect()
    }

    pub(crate) fn follower_statuses(&self, state: &NodeState, now: Instant) -> Vec<FollowerStatus> {
        let peers = self.peers.values();
        peers.map(|peer| peer.status(state, now, Txid::ZERO, false)).collect()
    }
}
