//! Changes of the membership: the leader admits new members, waits until they have the log, and
//! then applies the new roles. `membership/change.rs` describes the log entries of a change.

use super::Leading;
use crate::types::{ConnId, NodeId, Version};
use crate::zab::context::{Context, Transition};
use crate::zab::error::CloseReason;
use crate::zab::history::entry::EntryBody;
use crate::zab::membership::change::{AdminRequest, ChangeError};
use crate::zab::membership::change_status::{
    ChangeOutcome, ChangeRecord, ChangeStage, ChangeStatus,
};
use crate::zab::membership::config::Membership;
use crate::zab::message::{Message, Rejection};
use crate::zab::note::{LeaveReason, Note};
use crate::zab::state::NodeState;
use alloc::sync::Arc;
use alloc::vec::Vec;

impl Leading {
    /// Checks an operator's request. Returns the membership to propose, or `None` for a leadership
    /// transfer or a repeated request.
    pub(crate) fn check_admin_request(
        &self,
        state: &NodeState,
        request: &AdminRequest,
    ) -> Result<Option<Membership>, ChangeError> {
        if !self.established || state.ensemble.is_forming() || self.is_transferring() {
            return Err(ChangeError::NotLeading);
        }
        let current = state.ensemble.committed();
        mutant!(SecondChangeWhilePending: current = state.ensemble.latest());
        mutant!(CancelWhileCommitting => {
            if let (AdminRequest::Cancel(id), Some(version)) = (request, self.next_txid(state)) {
                return current.cancel_change(version, *id).map(Some);
            }
        });
        if let Some(pending) = state.ensemble.pending().filter(|pending| *pending != current)
            && !matches!(request, AdminRequest::MoveLeader(_))
        {
            let recent = &pending.changes().recent;
            return match recent.last() {
                _ if recent.iter().any(|known| is_repeated_request(request, known)) => Ok(None),
                Some(last) if !matches!(request, AdminRequest::Cancel(_)) => {
                    Err(ChangeError::Running(last.id))
                }
                Some(last) if last.outcome != ChangeOutcome::Running => {
                    Err(ChangeError::Committing(last.id))
                }
                _ => Err(ChangeError::Stale(pending.version())),
            };
        }
        let Some(version) = self.next_txid(state) else { return Err(ChangeError::NotLeading) };
        match request {
            AdminRequest::MoveLeader(None) => Ok(None),
            AdminRequest::MoveLeader(Some(to)) => {
                let is_ready =
                    self.synced_followers().any(|(_, follower)| follower.peer.node == *to);
                match state.ensemble.member(*to) {
                    None => Err(ChangeError::Unknown(*to)),
                    Some(_) if *to == state.node() => Err(ChangeError::NoEffect),
                    Some(_) if !is_ready || !state.ensemble.is_voter(*to) => {
                        Err(ChangeError::NoSuccessor(*to))
                    }
                    Some(_) => Ok(None),
                }
            }
            AdminRequest::Change(change) => {
                if current.changes().recent.iter().any(|it| it.id == change.id) {
                    return Ok(None);
                }
                current.begin_change(version, change).map(Some)
            }
            AdminRequest::Cancel(id) => current.cancel_change(version, *id).map(Some),
            AdminRequest::RaiseLevel(level) => {
                self.check_level_supported(state, *level)?;
                current.raise_level(version, *level).map(Some)
            }
        }
    }

    /// Checks that all connected members support this feature level, and that they form a quorum.
    ///
    /// Disconnected members are not checked. Otherwise, a member that is lost for good would block
    /// the new level.
    fn check_level_supported(&self, state: &NodeState, level: Version) -> Result<(), ChangeError> {
        if level > state.cfg.versions.newest() {
            return Err(ChangeError::Unsupported(state.node()));
        }
        mutant!(RaiseWithoutAllMembers => return Ok(()));
        let outdated = self.connected_peers().find(|(_, peer)| peer.version < level);
        if let Some((_, peer)) = outdated {
            return Err(ChangeError::Unsupported(peer.node));
        }
        let is_ready = |node| {
            node == state.node()
                || self.synced_followers().any(|(_, follower)| follower.peer.node == node)
        };
        let absent = state.ensemble.voters().find(|node| !is_ready(*node));
        if let Some(node) = absent
            && !state.ensemble.is_quorum(is_ready)
        {
            return Err(ChangeError::Unsupported(node));
        }
        Ok(())
    }

    /// Executes an operator's request. An invalid request has no effect.
    pub(crate) fn on_admin_request(
        &mut self,
        cx: &mut Context<'_>,
        request: &AdminRequest,
    ) -> Transition {
        match (self.check_admin_request(cx.state, request), request) {
            (Err(_), _) => Transition::Stay,
            (Ok(_), AdminRequest::MoveLeader(to)) => self.transfer_leadership(cx, *to),
            (Ok(None), _) => Transition::Stay,
            (Ok(Some(next)), _) => self.propose_membership(cx, next),
        }
    }

    fn propose_membership(&mut self, cx: &mut Context<'_>, next: Membership) -> Transition {
        cx.note(Note::MembershipProposed(next.version()));
        let next = mutant!(ForgetLives, cx.state.ensemble.carry_over_boot_tokens(next) => next);
        self.propose(cx, alloc::vec![(None, EntryBody::Membership(Arc::new(next)))])
    }

    /// Continues the running membership change. If this node is not a voter any more, transfers the
    /// leadership instead.
    pub(super) fn continue_membership_change(&mut self, cx: &mut Context<'_>) -> Transition {
        if !self.established || cx.state.ensemble.is_forming() || self.is_transferring() {
            return Transition::Stay;
        }
        if !cx.state.ensemble.is_voter(cx.state.node()) {
            self.begin_transfer(cx, None);
            return self.step_down_unless_voter(cx);
        }
        if cx.state.ensemble.pending().is_some() {
            return Transition::Stay;
        }
        self.disconnect_removed_members(cx);
        let current = cx.state.ensemble.committed().clone();
        if current.changes().running().is_none() || !self.lagging_voters(cx.state).is_empty() {
            return Transition::Stay;
        }
        // If the entry numbers of this epoch are used up, the next leader continues the change.
        let Some(version) = self.next_txid(cx.state) else {
            return Transition::StartElection(LeaveReason::CounterFull);
        };
        self.propose_membership(cx, current.finish_change(version))
    }

    /// The lagging voters for which the running change waits. The change needs all new voters, and
    /// a quorum of the new membership, to be up to date and reachable.
    fn lagging_voters(&self, state: &NodeState) -> Vec<NodeId> {
        let current = state.ensemble.committed();
        let target = current.finish_change(current.version());
        let last = state.log.last().txid;
        let window = state.cfg.limits.window_bytes;
        let keeps_voters = target.voters().eq(current.voters());
        let is_ready = |node| {
            let mut ready = self
                .synced_followers()
                .filter(|(_, follower)| follower.peer.node == node && !follower.is_paused);
            let has_log = node == state.node()
                || ready.any(|(_, follower)| follower.progress.can_send_after(last, window));
            has_log && (keeps_voters || is_reachable(state, node))
        };
        mutant!(PromoteBeforeCatchUp => return Vec::new());
        let lagging = || target.voters().filter(|node| !is_ready(*node));
        let lagging_new: Vec<NodeId> = lagging().filter(|node| !current.is_voter(*node)).collect();
        if lagging_new.is_empty() && !target.is_quorum(is_ready) {
            lagging().collect()
        } else {
            lagging_new
        }
    }

    /// True once a quorum of the voters has recorded on disk that the current membership is
    /// committed. Removed members are not needed for any quorum after that.
    fn is_membership_durable(&self, state: &NodeState) -> bool {
        let version = state.ensemble.committed().version();
        mutant!(DoneBeforeActivation => return true);
        state.ensemble.committed().is_quorum(|node| {
            if node == state.node() {
                state.commit.durable_membership_version >= version
            } else {
                self.synced_followers().any(|(_, follower)| {
                    follower.peer.node == node && follower.durable_membership_version >= version
                })
            }
        })
    }

    /// Disconnects nodes that were removed from the membership, once they are not needed any more.
    fn disconnect_removed_members(&mut self, cx: &mut Context<'_>) {
        let current = cx.state.ensemble.committed().clone();
        let is_removed = |node: NodeId| !current.members().contains_key(&node);
        let removed = self.connected_peers().filter(|(_, peer)| is_removed(peer.node));
        let removed: Vec<ConnId> = removed.map(|(conn, _)| conn).collect();
        if removed.is_empty() || !self.is_membership_durable(cx.state) {
            return;
        }
        for conn in removed {
            let why = Rejection::NotMember { version: current.version() };
            cx.send(conn, Message::Rejected(why));
            self.remove_conn(cx, conn, Some(CloseReason::Rejected));
        }
    }

    /// The progress of the latest membership change; `None` if it is complete.
    ///
    /// A change is complete once a quorum of the voters has recorded its result on disk. Until
    /// then, the removed nodes may still be needed. The next change can begin before the previous
    /// one is complete. In that case, the previous change is reported until it is complete, or
    /// until the first entry of the next change is committed.
    pub(crate) fn change_status(&self, state: &NodeState) -> Option<ChangeStatus> {
        let last = *state.ensemble.latest().changes().recent.last()?;
        let previous = state.ensemble.committed().changes().recent.last();
        if let Some(previous) =
            previous.filter(|it| it.id != last.id && !self.is_membership_durable(state))
        {
            let id = previous.id;
            let stage = ChangeStage::Activating;
            return Some(ChangeStatus { id, stage, waiting_for: Vec::new() });
        }
        let (stage, waiting_for) = match last.outcome {
            _ if state.ensemble.pending().is_some() => (ChangeStage::Committing, Vec::new()),
            ChangeOutcome::Running => (ChangeStage::CatchingUp, self.lagging_voters(state)),
            ChangeOutcome::Applied(_) | ChangeOutcome::Cancelled => {
                if self.is_membership_durable(state) {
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
fn is_reachable(state: &NodeState, node: NodeId) -> bool {
    mutant!(PromoteUnreachable => return true);
    let Some(report) = &state.reachable_members else { return true };
    let is_current = report.version == state.ensemble.committed().version();
    is_current && report.nodes.contains(&node)
}

/// True if `request` repeats the request for the change `known`.
fn is_repeated_request(request: &AdminRequest, known: &ChangeRecord) -> bool {
    match request {
        AdminRequest::Change(change) => change.id == known.id,
        AdminRequest::Cancel(id) => *id == known.id && known.outcome == ChangeOutcome::Cancelled,
        AdminRequest::MoveLeader(_) | AdminRequest::RaiseLevel(_) => false,
    }
}
