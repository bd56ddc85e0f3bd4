//! The rules of an election, without the rest of the node.

mod connections;
mod ranking;
mod rounds;
mod tally;

use super::*;
use crate::zab::membership::quorum::Ensemble;
use crate::zab::testing::test_context::{
    LEARNER, LOG_END, TestContext, VOTERS, conn, membership, node, txid,
};
use alloc::sync::Arc;

const MINUTE: Micros = Micros::millis(60_000);

struct Election {
    test: TestContext,
    looking: Looking,
}

impl Election {
    fn new(id: u32) -> Self {
        Self::with(id, |_| {})
    }

    fn with(id: u32, prepare: impl FnOnce(&mut NodeState)) -> Self {
        let mut test = TestContext::new(id);
        prepare(&mut test.state);
        let looking = Looking::start(&mut test.cx());
        test.out.actions.clear();
        Self { test, looking }
    }

    /// Node 1 before it has logged the first membership.
    fn forming() -> Self {
        let members = Arc::new(membership(1, &VOTERS).to_initial());
        Self::with(1, |state| state.ensemble = Ensemble::new(members))
    }

    /// A vote of the current round, among nodes that all have the same log.
    fn vote(&mut self, from: u32, voted_for: u32) -> Vote {
        let (own, round) = (own_candidate(&self.test.state), self.test.state.round);
        let candidate = Candidate { node: node(voted_for), ..own };
        let vote =
            self.test.cx().build_vote(node(from), None, PeerState::Looking, round, candidate);
        Vote { from: node(from), abstains: false, hears: true, ..vote }
    }

    fn receive(&mut self, from: u32, voted_for: u32) -> Transition {
        self.receive_with(from, voted_for, |_| {})
    }

    fn receive_with(
        &mut self,
        from: u32,
        voted_for: u32,
        edit: impl FnOnce(&mut Vote),
    ) -> Transition {
        let mut vote = self.vote(from, voted_for);
        edit(&mut vote);
        self.looking.on_vote(&mut self.test.cx(), vote, Freshness::Fresh)
    }

    /// The vote of a node that has ended an earlier election.
    fn leader_vote(&mut self, from: u32, leader: u32, epoch: u64) -> Vote {
        let epoch = Some(Epoch::new(epoch));
        let stance =
            if from == leader { PeerState::Leading(epoch) } else { PeerState::Following(epoch) };
        Vote { stance, round: Round::new(0), ..self.vote(from, leader) }
    }

    fn receive_leader(&mut self, from: u32, leader: u32, epoch: u64) -> Transition {
        let vote = self.leader_vote(from, leader, epoch);
        self.looking.on_vote(&mut self.test.cx(), vote, Freshness::Fresh)
    }

    /// Also checks that the tick leaves nothing due, because the runtime would then spin.
    fn tick_after(&mut self, delay: Micros) -> Transition {
        self.test.advance(delay);
        let next = self.looking.on_tick(&mut self.test.cx());
        assert!(next != Transition::Stay || self.time_to_deadline() > Micros::new(0));
        next
    }

    fn tick(&mut self) -> Transition {
        self.tick_after(self.time_to_deadline())
    }

    fn time_to_deadline(&self) -> Micros {
        self.looking.deadline(&self.test.state).unwrap().since(self.test.now.at)
    }

    fn take_votes(&mut self) -> Vec<Vote> {
        self.test.take(|action| match action {
            Action::Notify { vote, .. } => Some(vote),
            _ => None,
        })
    }

    fn voted_for(&self) -> u32 {
        self.looking.vote.node.get()
    }
}

fn followed(next: &Transition) -> Option<u32> {
    match next {
        Transition::Follow(vote) => Some(vote.candidate.node.get()),
        _ => None,
    }
}
