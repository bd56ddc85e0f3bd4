//! Changes of the membership: the leader admits new members, waits until they have the log, and
//! then applies the new roles. `membership/change.rs` describes the log entries of a change.

use super::Reigning;
use crate::words::{ConnId, NodeId, Version};
use crate::zab::cx::{Cx, Next};
use crate::zab::error::CloseReason;
use crate::zab::history::entry::Body;
use crate::zab::membership::change::{AdminRequest, ChangeError};
use crate::zab::membership::changes::{ChangeOutcome, ChangeRecord, ChangeStage, ChangeStatus};
use crate::zab::membership::list::Membership;
use crate::zab::message::{Message, Rejection};
use crate::zab::note::{LeaveReason, Note};
use crate::zab::state::State;
use alloc::sync::Arc;
use alloc::vec::Vec;

impl Reigning {
    /// Checks an operator's request. Returns the membership to propose, or `None` for a leadership
    /// transfer or a repeated request.
    pub(crate) fn check_admin(
        &self,
        s: &State,
        request: &AdminRequest,
    ) -> Result<Option<Membership>, ChangeError> {
        if !self.established || s.ensemble.is_forming() || self.is_transferring() {
            return Err(ChangeError::NotLeading);
        }
        let now = s.ensemble.committed();
        planted!(SecondChangeWhilePending: now = s.ensemble.latest());
        planted!(CancelWhileCommitting => {
            if let (AdminRequest::Cancel(id), Some(version)) = (request, self.next_txid(s)) {
                return now.cancel_change(version, *id).map(Some);
            }
        });
        if let Some(pending) = s.ensemble.pending().filter(|pending| *pending != now)
            && !matches!(request, AdminRequest::MoveLeader(_))
        {
            let recent = &pending.changes().recent;
            return match recent.last() {
                _ if recent.iter().any(|known| is_repeated(request, known)) => Ok(None),
                Some(last) if !matches!(request, AdminRequest::Cancel(_)) => {
                    Err(ChangeError::Running(last.id))
                }
                Some(last) if last.outcome != ChangeOutcome::Running => {
                    Err(ChangeError::Committing(last.id))
                }
                _ => Err(ChangeError::Stale(pending.version())),
            };
        }
        let Some(version) = self.next_txid(s) else { return Err(ChangeError::NotLeading) };
        match request {
            AdminRequest::MoveLeader(None) => Ok(None),
            AdminRequest::MoveLeader(Some(to)) => {
                let is_ready = self.ready().any(|(_, follower)| follower.guest.node == *to);
                match s.ensemble.member(*to) {
                    None => Err(ChangeError::Unknown(*to)),
                    Some(_) if *to == s.node() => Err(ChangeError::NoEffect),
                    Some(_) if !is_ready || !s.ensemble.is_voter(*to) => {
                        Err(ChangeError::NoSuccessor(*to))
                    }
                    Some(_) => Ok(None),
                }
            }
            AdminRequest::Change(change) => {
                if now.changes().recent.iter().any(|it| it.id == change.id) {
                    return Ok(None);
                }
                now.begin_change(version, change).map(Some)
            }
            AdminRequest::Cancel(id) => now.cancel_change(version, *id).map(Some),
            AdminRequest::RaiseLevel(level) => {
                self.all_support(s, *level)?;
                now.raise_level(version, *level).map(Some)
            }
        }
    }

    /// Checks that all connected members support this feature level, and that they form a quorum.
    ///
    /// Disconnected members are not checked. Otherwise, a member that is lost for good would block
    /// the new level.
    fn all_support(&self, s: &State, level: Version) -> Result<(), ChangeError> {
        if level > s.cfg.versions.newest() {
            return Err(ChangeError::Unsupported(s.node()));
        }
        planted!(RaiseWithoutAllMembers => return Ok(()));
        let old = self.conns().find(|(_, guest)| guest.version < level);
        if let Some((_, guest)) = old {
            return Err(ChangeError::Unsupported(guest.node));
        }
        let is_ready = |node| node == s.node() || self.ready().any(|(_, it)| it.guest.node == node);
        let absent = s.ensemble.voters().find(|node| !is_ready(*node));
        match absent.filter(|_| !s.ensemble.is_quorum(is_ready)) {
            Some(node) => Err(ChangeError::Unsupported(node)),
            None => Ok(()),
        }
    }

    /// Executes an operator's request. An invalid request has no effect.
    pub(crate) fn administer(&mut self, cx: &mut Cx<'_>, request: &AdminRequest) -> Next {
        match (self.check_admin(cx.s, request), request) {
            (Err(_), _) => Next::Stay,
            (Ok(_), AdminRequest::MoveLeader(to)) => self.transfer_leadership(cx, *to),
            (Ok(None), _) => Next::Stay,
            (Ok(Some(next)), _) => self.propose_members(cx, next),
        }
    }

    fn propose_members(&mut self, cx: &mut Cx<'_>, next: Membership) -> Next {
        cx.note(Note::MembershipProposed(next.version()));
        let next = planted!(ForgetLives, cx.s.ensemble.keep_lives(next) => next);
        self.propose(cx, alloc::vec![(None, Body::Membership(Arc::new(next)))])
    }

    /// Continues the running membership change. If this node is not a voter any more, transfers the
    /// leadership instead.
    pub(super) fn continue_change(&mut self, cx: &mut Cx<'_>) -> Next {
        if !self.established || cx.s.ensemble.is_forming() || self.is_transferring() {
            return Next::Stay;
        }
        if !cx.s.ensemble.is_voter(cx.s.node()) {
            self.begin_transfer(cx, None);
            return self.step_down_unless_voter(cx);
        }
        if cx.s.ensemble.pending().is_some() {
            return Next::Stay;
        }
        self.dismiss_removed(cx);
        let now = cx.s.ensemble.committed().clone();
        if now.changes().running().is_none() || !self.lagging(cx.s).is_empty() {
            return Next::Stay;
        }
        // If the entry numbers of this epoch are used up, the next leader continues the change.
        let Some(version) = self.next_txid(cx.s) else {
            return Next::Look(LeaveReason::CounterFull);
        };
        self.propose_members(cx, now.finish_change(version))
    }

    /// The lagging voters for which the running change waits. The change needs all new voters, and
    /// a quorum of the new membership, to be up to date and reachable.
    fn lagging(&self, s: &State) -> Vec<NodeId> {
        let now = s.ensemble.committed();
        let after = now.finish_change(now.version());
        let (last, window) = (s.log.last().txid, s.cfg.limits.window_bytes);
        let keeps_voters = after.voters().eq(now.voters());
        let is_ready = |node| {
            let mut ready = self.ready().filter(|(_, it)| it.guest.node == node && !it.busy);
            let has_log = node == s.node() || ready.any(|(_, it)| it.feed.is_live_at(last, window));
            has_log && (keeps_voters || is_reachable(s, node))
        };
        let new = after.voters().filter(|node| !now.is_voter(*node) && !is_ready(*node));
        let new: Vec<NodeId> = planted!(PromoteBeforeCatchUp, new.collect() => Vec::new());
        match new.is_empty() && !planted!(PromoteBeforeCatchUp, after.is_quorum(is_ready) => true) {
            true => after.voters().filter(|node| !is_ready(*node)).collect(),
            false => new,
        }
    }

    /// True once a quorum of the voters has recorded on disk that the current membership is
    /// committed. Removed members are not needed for any quorum after that.
    fn is_activated(&self, s: &State) -> bool {
        let version = s.ensemble.committed().version();
        planted!(DoneBeforeActivation => return true);
        s.ensemble.committed().is_quorum(|node| match node == s.node() {
            true => s.activated >= version,
            false => self.ready().any(|(_, it)| it.guest.node == node && it.activated >= version),
        })
    }

    /// Disconnects nodes that were removed from the membership, once they are not needed any more.
    fn dismiss_removed(&mut self, cx: &mut Cx<'_>) {
        let now = cx.s.ensemble.committed().clone();
        let is_gone = |node: NodeId| !now.members().contains_key(&node);
        let gone = self.conns().filter(|(_, guest)| is_gone(guest.node));
        let gone: Vec<ConnId> = gone.map(|(conn, _)| conn).collect();
        if gone.is_empty() || !self.is_activated(cx.s) {
            return;
        }
        for conn in gone {
            let why = Rejection::NotMember { version: now.version() };
            cx.send(conn, Message::Rejected(why));
            self.drop_conn(cx, conn, Some(CloseReason::Rejected));
        }
    }

    /// The progress of the latest membership change; `None` if it is complete.
    ///
    /// A change is complete once a quorum of the voters has recorded its result on disk. Until
    /// then, the removed nodes may still be needed. The next change can begin before the previous
    /// one is complete. In that case, the previous change is reported until it is complete, or
    /// until the first entry of the next change is committed.
    pub(crate) fn change_status(&self, s: &State) -> Option<ChangeStatus> {
        let last = *s.ensemble.latest().changes().recent.last()?;
        let previous = s.ensemble.committed().changes().recent.last();
        if let Some(previous) = previous.filter(|it| it.id != last.id && !self.is_activated(s)) {
            let (id, stage) = (previous.id, ChangeStage::Activating);
            return Some(ChangeStatus { id, stage, waiting_for: Vec::new() });
        }
        let (stage, waiting_for) = match last.outcome {
            _ if s.ensemble.pending().is_some() => (ChangeStage::Committing, Vec::new()),
            ChangeOutcome::Running => (ChangeStage::CatchingUp, self.lagging(s)),
            ChangeOutcome::Applied(_) | ChangeOutcome::Cancelled => {
                if self.is_activated(s) {
                    return None;
                }
                (ChangeStage::Activating, Vec::new())
            }
        };
        Some(ChangeStatus { id: last.id, stage, waiting_for })
    }
}

/// True if the runtime has reached the ports of a member, or does not probe ports. That a follower
/// has the log proves nothing about its ports, which are first needed in the next election.
fn is_reachable(s: &State, node: NodeId) -> bool {
    planted!(PromoteUnreachable => return true);
    let Some(report) = &s.reachable else { return true };
    let is_current = report.version == s.ensemble.committed().version();
    is_current && report.nodes.contains(&node)
}

/// True if `request` repeats the request for the change `known`.
fn is_repeated(request: &AdminRequest, known: &ChangeRecord) -> bool {
    match request {
        AdminRequest::Change(change) => change.id == known.id,
        AdminRequest::Cancel(id) => *id == known.id && known.outcome == ChangeOutcome::Cancelled,
        AdminRequest::MoveLeader(_) | AdminRequest::RaiseLevel(_) => false,
    }
}
