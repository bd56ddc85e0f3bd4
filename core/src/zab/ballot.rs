//! Creates this node's votes, and handles rejections by other members.

use crate::words::{NodeId, Round, Txid};
use crate::zab::cx::{Cx, Next};
use crate::zab::error::HaltReason;
use crate::zab::event::Action;
use crate::zab::membership::change::CHANGES_SINCE;
use crate::zab::membership::list::Membership;
use crate::zab::membership::lives::Lives;
use crate::zab::message::{Candidate, Rejection, Stance, Vote};
use crate::zab::note::Note;
use crate::zab::state::State;
use alloc::sync::Arc;
use alloc::vec::Vec;

impl Cx<'_> {
    /// Creates the vote that this node sends to `to`. The vote answers the replay-protection
    /// challenge `asked`. If `asked` is `None`, it answers the challenge in the last accepted vote
    /// from `to`.
    pub(crate) fn ballot(
        &mut self,
        to: NodeId,
        asked: Option<u64>,
        stance: Stance,
        round: Round,
        candidate: Candidate,
    ) -> Vote {
        let stamp = self.s.fresh.stamp(to, asked);
        let s = &*self.s;
        Vote {
            from: s.node(),
            cluster: s.cluster(),
            list: s.identity.list,
            incarnation: s.identity.incarnation,
            stance,
            round,
            candidate,
            own: s.claim,
            abstains: s.standing.abstains(self.now.at) || !s.ensemble.is_voter(s.node()),
            hears: false,
            membership: s.ensemble.committed().version(),
            lives: Lives {
                drawn: if s.lives.drawn.len() <= TOLD { s.lives.drawn.clone() } else { Vec::new() },
                ..s.lives
            },
            stamp,
        }
    }

    /// Returns true if the rate limit allows another answer to the member `to` now, and counts this
    /// answer.
    pub(crate) fn may_answer(&mut self, to: NodeId) -> bool {
        let span = self.s.cfg.timeouts.resend_min;
        let may = self.s.fresh.may_answer(to, self.now.at, span);
        planted!(AnswerWithoutEnd, may => true)
    }

    /// Sends the memberships in force to a node that may have missed membership changes. Without
    /// this message, a node that knows only removed members could not find the ensemble again.
    ///
    /// A pending membership is not enough: it lacks removed voters that still count, and its
    /// addresses may never come into use.
    pub(crate) fn send_members(&mut self, to: NodeId) {
        let ensemble = &self.s.ensemble;
        let in_force = [Some(ensemble.committed().clone()), ensemble.pending().cloned()];
        for members in in_force.into_iter().flatten() {
            if !members.changes().is_empty() {
                self.push_members(to, members);
            }
        }
    }

    /// Sends the newest membership to an absent member, even if the members have never changed: a
    /// node of another ensemble may run at its address. Release 0.1.0 cannot decode the datagram.
    pub(crate) fn invite(&mut self, to: NodeId) {
        planted!(NoInvitation => return);
        if self.s.ensemble.committed().level() >= CHANGES_SINCE {
            self.push_members(to, self.s.ensemble.latest().clone());
        }
    }

    fn push_members(&mut self, to: NodeId, members: Arc<Membership>) {
        let members = members.without_lives();
        self.out.push(Action::NotifyRejected { to, why: Rejection::Redirect { members } });
    }

    /// Remembers a newer membership that another node has reported, so that this node can ask the
    /// new members which node leads. Returns false if the membership is not new, or belongs to
    /// another ensemble.
    pub(crate) fn redirected(&mut self, members: Arc<Membership>) -> bool {
        let is_ours = match self.s.recorded_cluster() {
            Some(ours) => members.cluster() == Some(ours),
            // This node does not know its ensemble's id yet. It accepts a membership that contains
            // the id of its data directory, because only its own ensemble can have recorded that
            // id.
            None => {
                let own = members.members().get(&self.s.node());
                own.is_some_and(|own| own.incarnation == Some(self.s.identity.incarnation))
            }
        };
        is_ours && self.s.ensemble.advertise(members)
    }

    /// Handles a rejection that a member sent over TCP. A single member may be wrong, so this node
    /// halts only if a majority of the voters rejects it for the same reason.
    pub(crate) fn denied(&mut self, by: NodeId, why: Rejection) -> Next {
        if let Rejection::Redirect { members } = why {
            self.s.rejections.explain(by, &members);
            self.redirected(members);
            // A node with an empty disk cannot tell whether a membership belongs to its ensemble.
            // It trusts a majority of the configured voters, so that it can ask the present ones.
            if self.s.recorded_cluster().is_none()
                && let Some(removal) = self.s.rejections.likely_removal(&self.s.ensemble)
            {
                self.s.ensemble.advertise(removal);
            }
            return self.halt_if_rejected();
        }
        self.note(Note::RejectedBy { peer: Some(by), why: why.clone() });
        // The rejecting member may not yet have received the membership that added this node. In
        // that case, ignore the rejection.
        if let (Rejection::NotMember { version }, Some(added)) = (&why, self.last_included())
            && *version < added
        {
            return planted!(StaleRejectionHalts, Next::Stay => Next::Halt(HaltReason::NotMember));
        }
        self.s.rejections.insert(by, why, &self.s.ensemble);
        self.halt_if_rejected()
    }

    /// The version of the newest membership that is known to contain this node.
    fn last_included(&self) -> Option<Txid> {
        let joined = self.s.cfg.joined.map(|joined| joined.version);
        self.s.ensemble.version_with(self.s.node()).max(joined)
    }

    fn halt_if_rejected(&self) -> Next {
        let State { rejections, ensemble, identity, .. } = &*self.s;
        if rejections.prove_wrong_disk(ensemble) {
            Next::Halt(HaltReason::WrongDisk { ours: identity.incarnation })
        } else if rejections.prove_removal(self.last_included(), ensemble) {
            Next::Halt(HaltReason::NotMember)
        } else {
            Next::Stay
        }
    }
}

/// Returns this node as a candidate, with the current epoch and the last entry on its disk.
pub(crate) fn own(s: &State) -> Candidate {
    let txid = planted!(VoteUnflushed, s.durable => s.log.last().txid);
    let epoch = planted!(VoteByLastEntry, s.current => txid.epoch());
    Candidate { epoch, txid, node: s.node() }
}

/// The maximum number of lives (see [`Lives`]) in a vote, so that the vote fits in one datagram. A
/// longer list is omitted completely.
const TOLD: usize = 16;
