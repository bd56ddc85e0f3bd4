//! Leadership transfer without an election. The leader stops proposing, and waits until its
//! followers have the whole log and know that it is committed. Then it asks one follower to claim
//! the next epoch, and tells the others to follow that node.
//!
//! Promises and histories are checked as usual, so a bad choice of the successor is harmless.

use super::{Follower, Reigning};
use crate::words::{ConnId, Micros, NodeId, Version};
use crate::zab::cx::{Cx, Next};
use crate::zab::message::Message;
use crate::zab::note::{LeaveReason, Note};
use crate::zab::roles::leading::successor::Transfer;
use alloc::vec::Vec;

/// The first protocol version that contains the message LEADER-TRANSFER.
const SINCE: Version = Version::new(2);

/// The leader first waits for all followers to be up to date, but at most for the `sync` timeout
/// divided by this number. After that, one up-to-date follower suffices.
const SHARE: u64 = 8;

impl Reigning {
    /// Transfers the leadership because an operator or a runtime has requested it. Proposes the
    /// collected writes first, because otherwise their clients would have to wait for the successor.
    pub(crate) fn transfer_leadership(&mut self, cx: &mut Cx<'_>, to: Option<NodeId>) -> Next {
        let next = self.propose_waiting(cx);
        if next == Next::Stay {
            self.begin_transfer(cx, to);
        }
        next
    }

    /// Begins to transfer the leadership to the node `to`, or to any follower if `to` is `None`.
    /// Fails at once if no follower is suitable.
    pub(super) fn begin_transfer(&mut self, cx: &mut Cx<'_>, to: Option<NodeId>) {
        let alone = cx.s.ensemble.voters().all(|node| node == cx.s.node());
        if self.is_transferring() || alone {
            return;
        }
        let formed = !cx.s.ensemble.is_forming();
        if !self.established || !formed || self.successors(cx, to).next().is_none() {
            return cx.note(Note::TransferFailed { to });
        }
        let sync = cx.s.cfg.timeouts.sync;
        let (patient, until) =
            (cx.now.at.after(Micros::new(sync.get() / SHARE)), cx.now.at.after(sync));
        self.transfer = Some(Transfer { to, patient, until, asked: None });
        self.name_successor(cx);
    }

    pub(crate) fn is_transferring(&self) -> bool {
        self.transfer.is_some()
    }

    /// False during a transfer. If the application's commands, such as deletions of expired keys,
    /// arrived faster than one commit takes, no follower would ever have the whole log.
    pub(crate) fn accepts_commands(&self) -> bool {
        planted!(ExpireDuringTransfer => return !self.has_successor());
        !self.is_transferring()
    }

    /// True once a follower was asked to take over. From then on, the leader must not propose
    /// entries.
    pub(super) fn has_successor(&self) -> bool {
        self.transfer.as_ref().is_some_and(|transfer| transfer.asked.is_some())
    }

    /// The followers that can take over the leadership once they are up to date. If `to` is set,
    /// only that node is considered.
    fn successors<'a>(
        &'a self,
        cx: &'a Cx<'_>,
        to: Option<NodeId>,
    ) -> impl Iterator<Item = (ConnId, &'a Follower)> {
        self.ready().filter(move |(_, follower)| {
            let node = follower.guest.node;
            // Followers that run an older release do not support LEADER-TRANSFER. They begin an
            // election, and vote for themselves if they have a higher id than the successor. The
            // successor may then lack a quorum, for example if this node is shutting down. So
            // unless `to` names the successor, the successor must have a higher id than these
            // followers.
            let is_rivalled = |(_, other): (ConnId, &Follower)| {
                other.guest.version < SINCE && other.guest.node > node
            };
            let wanted = match to {
                Some(to) => to == node,
                None => !self.ready().any(is_rivalled),
            };
            wanted && follower.guest.version >= SINCE && cx.s.ensemble.is_voter(node)
        })
    }

    /// Chooses a successor among the followers that have the whole log, and asks it to take over.
    /// Prefers followers with free space, and among these the one with the highest id, which would
    /// also win an election.
    pub(super) fn name_successor(&mut self, cx: &mut Cx<'_>) {
        let Some(Transfer { to, patient, until, asked: None }) = self.transfer else { return };
        if until <= cx.now.at {
            // The transfer is about to be cancelled, so it is too late to ask a follower.
            return;
        }
        let last = cx.s.log.last().txid;
        let has_all = |(_, follower): &(ConnId, &Follower)| {
            let has_all = follower.feed.held() == last && follower.told == last;
            planted!(TransferBeforeCatchUp, has_all => true)
        };
        // Wait until this node's own log is on disk, so that this node can answer its clients, and
        // join its successor at once. Stop waiting shortly before the deadline, because a slow disk
        // must not prevent the transfer.
        let spare = Micros::new(cx.s.cfg.timeouts.sync.get() / 4);
        let flushes = cx.s.durable < last && until.since(cx.now.at) > spare;
        let waits = flushes || cx.now.at < patient && !self.ready().all(|it| has_all(&it));
        if planted!(TransferBeforeCatchUp, waits => false) {
            return;
        }
        let able = self.successors(cx, to).filter(has_all);
        let best = able.max_by_key(|(_, follower)| (!follower.full, follower.guest.node));
        let Some((conn, successor)) = best.map(|(conn, it)| (conn, it.guest.node)) else { return };
        cx.send(conn, Message::LeaderTransfer { epoch: self.epoch, successor });
        if let Some(transfer) = &mut self.transfer {
            transfer.asked = Some((conn, successor));
        }
    }

    /// Handles the closed connection `gone`. The chosen successor closes its connection when it
    /// begins to take over. If `gone` is that connection, this node tells the other followers to
    /// join the successor, and gives up its leadership.
    pub(super) fn hand_over(&mut self, cx: &mut Cx<'_>, gone: ConnId) -> Next {
        let asked = self.transfer.as_ref().and_then(|transfer| transfer.asked);
        let Some((_, successor)) = asked.filter(|(conn, _)| *conn == gone) else {
            return Next::Stay;
        };
        let epoch = self.epoch;
        let others = self.ready().filter(|(_, follower)| follower.guest.version >= SINCE);
        let others: Vec<ConnId> = others.map(|(conn, _)| conn).collect();
        cx.send_all(others, Message::LeaderTransfer { epoch, successor });
        cx.note(Note::LeadershipTransferred { epoch, to: successor });
        // A node can join a leader only once the node's own log is on disk.
        match cx.s.durable < cx.s.log.last().txid {
            true => Next::Look(LeaveReason::Disconnected),
            false => Next::FollowSuccessor(successor),
        }
    }

    /// Tries again to choose a successor. Cancels the transfer if it has taken too long.
    pub(super) fn end_late_transfer(&mut self, cx: &mut Cx<'_>) -> Next {
        self.name_successor(cx);
        let Some(transfer) = self.transfer.take_if(|it| it.until <= cx.now.at) else {
            return Next::Stay;
        };
        cx.note(Note::TransferFailed { to: transfer.to });
        match self.step_down_unless_voter(cx) {
            Next::Stay => self.record_lives(cx),
            next => next,
        }
    }

    /// Decides whether this node continues to lead after a transfer has failed. A node that no
    /// longer votes leaves the choice to an election, because each further attempt would delay all
    /// writes again.
    pub(super) fn step_down_unless_voter(&self, cx: &Cx<'_>) -> Next {
        planted!(RemovedLeaderRetries => return Next::Stay);
        if self.is_transferring() || cx.s.ensemble.is_voter(cx.s.node()) {
            return Next::Stay;
        }
        Next::Look(LeaveReason::InitTimeout)
    }
}
