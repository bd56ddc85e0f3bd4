//! Leadership transfer without an election. The leader stops proposing, and waits until its
//! followers have the whole log and know that it is committed. Then it asks one follower to claim
//! the next epoch, and tells the others to follow that node.
//!
//! Promises and histories are checked as usual, so a bad choice of the successor is harmless.

mod slow_disk;
pub(super) mod state;

use super::{FollowerConn, Leading};
use crate::types::{ConnId, Micros, NodeId, Version};
use crate::zab::context::{Context, Transition};
use crate::zab::message::Message;
use crate::zab::note::{LeaveReason, Note};
use alloc::vec::Vec;
use state::LeaderTransfer;

/// The first protocol version that contains the message LEADER-TRANSFER.
const MIN_TRANSFER_VERSION: Version = Version::new(2);

/// The leader first waits for all followers to be up to date, but at most for the `sync` timeout
/// divided by this number. After that, one up-to-date follower suffices.
const CATCH_UP_TIMEOUT_DIVISOR: u64 = 8;
/// The leader stops waiting for its own disk when the time left is the `sync` timeout divided by
/// this number.
const FLUSH_DEADLINE_MARGIN_DIVISOR: u64 = 4;

impl Leading {
    /// Transfers the leadership because an operator or a runtime has requested it. Proposes the
    /// collected writes first, because otherwise their clients would have to wait for the
    /// successor.
    pub(crate) fn transfer_leadership(
        &mut self,
        cx: &mut Context<'_>,
        to: Option<NodeId>,
    ) -> Transition {
        let next = self.propose_queued_writes(cx);
        if next == Transition::Stay {
            self.begin_transfer(cx, to);
        }
        next
    }

    /// Begins to transfer the leadership to the node `to`, or to any follower if `to` is `None`.
    /// Fails at once if no follower is suitable.
    pub(super) fn begin_transfer(&mut self, cx: &mut Context<'_>, to: Option<NodeId>) {
        let is_sole_voter = cx.state.ensemble.voters().all(|node| node == cx.state.node());
        if self.is_transferring() || is_sole_voter {
            return;
        }
        let formed = !cx.state.ensemble.is_forming();
        if !self.established || !formed || self.eligible_successors(cx, to).next().is_none() {
            return cx.note(Note::TransferFailed { to });
        }
        let sync_timeout = cx.state.cfg.timeouts.sync;
        let wait_for_all_until =
            cx.now.at.after(Micros::new(sync_timeout.get() / CATCH_UP_TIMEOUT_DIVISOR));
        let deadline = cx.now.at.after(sync_timeout);
        self.transfer = Some(LeaderTransfer {
            target: to,
            catch_up_deadline: wait_for_all_until,
            deadline,
            successor: None,
        });
        self.maybe_choose_successor(cx);
    }

    pub(crate) fn is_transferring(&self) -> bool {
        self.transfer.is_some()
    }

    /// False during a transfer. If the application's commands, such as deletions of expired keys,
    /// arrived faster than one commit takes, no follower would ever have the whole log.
    pub(crate) fn accepts_commands(&self) -> bool {
        mutant!(ExpireDuringTransfer => return !self.has_successor());
        !self.is_transferring()
    }

    /// True once a follower was asked to take over. From then on, the leader must not propose
    /// entries.
    pub(super) fn has_successor(&self) -> bool {
        self.transfer.as_ref().is_some_and(|transfer| transfer.successor.is_some())
    }

    /// The followers that can take over the leadership once they are up to date. If `to` is set,
    /// only that node is considered.
    fn eligible_successors<'a>(
        &'a self,
        cx: &'a Context<'_>,
        to: Option<NodeId>,
    ) -> impl Iterator<Item = (ConnId, &'a FollowerConn)> {
        self.synced_followers().filter(move |(_, follower)| {
            let node = follower.peer.node;
            // Followers that run an older release do not support LEADER-TRANSFER. They begin an
            // election, and vote for themselves if they have a higher id than the successor. The
            // successor may then lack a quorum, for example if this node is shutting down. So
            // unless `to` names the successor, the successor must have a higher id than these
            // followers.
            let is_rival = |(_, other): (ConnId, &FollowerConn)| {
                other.peer.version < MIN_TRANSFER_VERSION && other.peer.node > node
            };
            let is_acceptable = match to {
                Some(to) => to == node,
                None => !self.synced_followers().any(is_rival),
            };
            is_acceptable
                && follower.peer.version >= MIN_TRANSFER_VERSION
                && cx.state.ensemble.is_voter(node)
        })
    }

    /// Chooses a successor among the followers that have the whole log, and asks it to take over.
    /// Prefers followers with free space, and among these the one with the highest id, which would
    /// also win an election.
    pub(super) fn maybe_choose_successor(&mut self, cx: &mut Context<'_>) {
        let Some(LeaderTransfer {
            target: to,
            catch_up_deadline: wait_for_all_until,
            deadline,
            successor: None,
        }) = self.transfer
        else {
            return;
        };
        if deadline <= cx.now.at {
            // The transfer is about to be cancelled, so it is too late to ask a follower.
            return;
        }
        let last = cx.state.log.last().txid;
        let is_caught_up = |(_, follower): &(ConnId, &FollowerConn)| {
            let is_caught_up =
                follower.progress.durable_txid() == last && follower.commit_sent == last;
            mutant!(TransferBeforeCatchUp, is_caught_up => true)
        };
        // Wait until this node's own log is on disk, so that this node can answer its clients, and
        // join its successor at once. Stop waiting shortly before the deadline, because a slow disk
        // must not prevent the transfer.
        let margin = Micros::new(cx.state.cfg.timeouts.sync.get() / FLUSH_DEADLINE_MARGIN_DIVISOR);
        let waits_for_flush = cx.state.durable_txid < last && deadline.since(cx.now.at) > margin;
        let must_wait = waits_for_flush
            || cx.now.at < wait_for_all_until
                && !self.synced_followers().all(|it| is_caught_up(&it));
        mutant!(TransferBeforeCatchUp: must_wait = false);
        if must_wait {
            return;
        }
        let candidates = self.eligible_successors(cx, to).filter(is_caught_up);
        let best =
            candidates.max_by_key(|(_, follower)| (!follower.is_out_of_space, follower.peer.node));
        let Some((conn, successor)) = best.map(|(conn, it)| (conn, it.peer.node)) else { return };
        cx.send(conn, Message::LeaderTransfer { epoch: self.epoch, successor });
        if let Some(transfer) = &mut self.transfer {
            transfer.successor = Some((conn, successor));
        }
    }

    /// Handles the closed connection `closed_conn`. The chosen successor closes its connection when
    /// it begins to take over. If `closed_conn` is that connection, this node tells the other
    /// followers to join the successor, and gives up its leadership.
    pub(super) fn maybe_complete_transfer(
        &mut self,
        cx: &mut Context<'_>,
        closed_conn: ConnId,
    ) -> Transition {
        let chosen = self.transfer.as_ref().and_then(|transfer| transfer.successor);
        let Some((_, successor)) = chosen.filter(|(conn, _)| *conn == closed_conn) else {
            return Transition::Stay;
        };
        let epoch = self.epoch;
        let others = self
            .synced_followers()
            .filter(|(_, follower)| follower.peer.version >= MIN_TRANSFER_VERSION);
        let others: Vec<ConnId> = others.map(|(conn, _)| conn).collect();
        cx.send_all(others, Message::LeaderTransfer { epoch, successor });
        cx.note(Note::LeadershipTransferred { epoch, to: successor });
        // A node can join a leader only once the node's own log is on disk.
        if cx.state.durable_txid < cx.state.log.last().txid {
            Transition::StartElection(LeaveReason::Disconnected)
        } else {
            Transition::FollowSuccessor(successor)
        }
    }

    /// Tries again to choose a successor. Cancels the transfer if it has taken too long.
    pub(super) fn on_transfer_tick(&mut self, cx: &mut Context<'_>) -> Transition {
        self.maybe_choose_successor(cx);
        let Some(transfer) = self.transfer.take_if(|it| it.deadline <= cx.now.at) else {
            return Transition::Stay;
        };
        cx.note(Note::TransferFailed { to: transfer.target });
        self.step_down_unless_voter(cx).or_else(|| self.propose_boot_tokens(cx))
    }

    /// Decides whether this node continues to lead after a transfer has failed. A node that no
    /// longer votes leaves the choice to an election, because each further attempt would delay all
    /// writes again.
    pub(super) fn step_down_unless_voter(&self, cx: &Context<'_>) -> Transition {
        mutant!(RemovedLeaderRetries => return Transition::Stay);
        if self.is_transferring() || cx.state.ensemble.is_voter(cx.state.node()) {
            return Transition::Stay;
        }
        Transition::StartElection(LeaveReason::InitTimeout)
    }
}
