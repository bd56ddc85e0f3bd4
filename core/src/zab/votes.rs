//! Creates this node's votes, and handles rejections by other members.

use crate::types::{NodeId, Round, Txid};
use crate::zab::context::{Context, Transition};
use crate::zab::error::HaltReason;
use crate::zab::event::Action;
use crate::zab::membership::boot_tokens::BootTokens;
use crate::zab::membership::change::MIN_RECONFIG_LEVEL;
use crate::zab::membership::config::Membership;
use crate::zab::message::{Candidate, PeerState, Rejection, Vote};
use crate::zab::note::Note;
use crate::zab::state::NodeState;
use alloc::sync::Arc;
use alloc::vec::Vec;

impl Context<'_> {
    /// Creates the vote that this node sends to `to`. The vote answers the replay-protection
    /// challenge `challenge`. If `challenge` is `None`, it answers the challenge in the last
    /// accepted vote from `to`.
    pub(crate) fn build_vote(
        &mut self,
        to: NodeId,
        challenge: Option<u64>,
        peer_state: PeerState,
        round: Round,
        candidate: Candidate,
    ) -> Vote {
        let stamp = self.state.replay_guard.next_stamp(to, challenge);
        let state = &*self.state;
        Vote {
            from: state.node(),
            cluster: state.cluster(),
            list: state.identity.list,
            incarnation: state.identity.incarnation,
            stance: peer_state,
            round,
            candidate,
            own: state.own_candidate,
            abstains: self.abstains() || !state.ensemble.is_voter(state.node()),
            hears: false,
            membership: state.ensemble.committed().version(),
            lives: BootTokens {
                drawn: if state.boot_tokens.drawn.len() <= MAX_BOOT_TOKENS_PER_VOTE {
                    state.boot_tokens.drawn.clone()
                } else {
                    Vec::new()
                },
                ..state.boot_tokens
            },
            stamp,
        }
    }

    /// True if this node asks not to be elected. Without the required entry, it would ignore its
    /// victory, so it must not outrank a longer log whose node abstains for another reason.
    pub(crate) fn abstains(&self) -> bool {
        self.state.backoff.is_abstaining(self.now.at)
            || self.state.durable_txid < self.state.required_txid
    }

    /// Returns true if the rate limit allows another answer to the member `to` now, and counts this
    /// answer.
    pub(crate) fn try_acquire_reply_permit(&mut self, to: NodeId) -> bool {
        let window = self.state.cfg.timeouts.resend_min;
        let allowed = self.state.replay_guard.try_acquire_reply_permit(to, self.now.at, window);
        mutant!(AnswerWithoutEnd => return true);
        allowed
    }

    /// Sends the memberships in force to a node that may have missed membership changes. Without
    /// this message, a node that knows only removed members could not find the ensemble again.
    ///
    /// A pending membership is not enough: it lacks removed voters that still count, and its
    /// addresses may never come into use.
    pub(crate) fn send_memberships(&mut self, to: NodeId) {
        let ensemble = &self.state.ensemble;
        let in_force = [Some(ensemble.committed().clone()), ensemble.pending().cloned()];
        for members in in_force.into_iter().flatten() {
            if !members.changes().is_empty() {
                self.send_redirect(to, members);
            }
        }
    }

    /// Sends the newest membership to an absent member, even if the members have never changed: a
    /// node of another ensemble may run at its address.
    pub(crate) fn send_invitation(&mut self, to: NodeId) {
        mutant!(NoInvitation => return);
        if self.state.ensemble.committed().level() >= MIN_RECONFIG_LEVEL {
            self.send_redirect(to, self.state.ensemble.latest().clone());
        }
    }

    fn send_redirect(&mut self, to: NodeId, members: Arc<Membership>) {
        let members = members.without_boot_tokens();
        self.out.push(Action::NotifyRejected { to, why: Rejection::Redirect { members } });
    }

    /// Remembers a newer membership that another node has reported, so that this node can ask the
    /// new members which node leads. Returns false if the membership is not new, or belongs to
    /// another ensemble.
    pub(crate) fn on_redirect(&mut self, members: Arc<Membership>) -> bool {
        let is_ours = match self.state.recorded_cluster() {
            Some(ours) => members.cluster() == Some(ours),
            // This node does not know its ensemble's id yet. It accepts a membership that contains
            // the id of its data directory, because only its own ensemble can have recorded that
            // id.
            None => {
                let member = members.members().get(&self.state.node());
                member.is_some_and(|member| {
                    member.incarnation == Some(self.state.identity.incarnation)
                })
            }
        };
        is_ours && self.state.ensemble.add_advertised(members)
    }

    /// Handles a rejection that a member sent over TCP. A single member may be wrong, so this node
    /// halts only if a majority of the voters rejects it for the same reason.
    pub(crate) fn on_rejection(&mut self, by: NodeId, why: Rejection) -> Transition {
        if let Rejection::Redirect { members } = why {
            self.state.rejections.record_removal(by, &members);
            self.on_redirect(members);
            // A node with an empty disk cannot tell whether a membership belongs to its ensemble.
            // It trusts a majority of the configured voters, so that it can ask the present ones.
            if self.state.recorded_cluster().is_none()
                && let Some(removal) = self.state.rejections.likely_removal(&self.state.ensemble)
            {
                self.state.ensemble.add_advertised(removal);
            }
            return self.halt_if_rejected();
        }
        self.note(Note::RejectedBy { peer: Some(by), why: why.clone() });
        // The rejecting member may not yet have received the membership that added this node. In
        // that case, ignore the rejection.
        if let (Rejection::NotMember { version }, Some(added_in)) =
            (&why, self.last_membership_with_self())
            && *version < added_in
        {
            return mutant!(StaleRejectionHalts, Transition::Stay => Transition::Halt(HaltReason::NotMember));
        }
        self.state.rejections.insert(by, why, &self.state.ensemble);
        self.halt_if_rejected()
    }

    /// The version of the newest membership that is known to contain this node.
    fn last_membership_with_self(&self) -> Option<Txid> {
        let joined = self.state.cfg.joined.map(|joined| joined.version);
        self.state.ensemble.newest_version_containing(self.state.node()).max(joined)
    }

    fn halt_if_rejected(&self) -> Transition {
        let NodeState { rejections, ensemble, identity, .. } = &*self.state;
        if rejections.is_wrong_disk_proven(ensemble) {
            Transition::Halt(HaltReason::WrongDisk { ours: identity.incarnation })
        } else if rejections.is_removal_proven(self.last_membership_with_self(), ensemble) {
            Transition::Halt(HaltReason::NotMember)
        } else {
            Transition::Stay
        }
    }
}

/// Returns this node as a candidate, with the current epoch and the last entry on its disk.
pub(crate) fn own_candidate(state: &NodeState) -> Candidate {
    let txid = state.durable_txid;
    mutant!(VoteUnflushed: txid = state.log.last().txid);
    let epoch = state.epochs.current;
    mutant!(VoteByLastEntry: epoch = txid.epoch());
    Candidate { epoch, txid, node: state.node() }
}

/// The maximum number of boot tokens (see [`BootTokens`]) in a vote, so that the vote fits in one
/// datagram. A longer list is omitted completely.
const MAX_BOOT_TOKENS_PER_VOTE: usize = 16;
