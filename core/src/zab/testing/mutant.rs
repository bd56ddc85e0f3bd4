//! Deliberate bugs in the protocol. Test builds activate them to prove that the simulator finds
//! them.

use crate::types::{Epoch, NodeId, RefuseReason, Txid};
use crate::zab::context::{Context, Transition};
use crate::zab::event::{Actions, Upcall};
use crate::zab::history::entry::{Entry, Position};
use crate::zab::history::record::Record;
use crate::zab::membership::quorum::Ensemble;
use crate::zab::message::{Candidate, EpochAck, Message, Vote};
use crate::zab::note::LeaveReason;
use crate::zab::state::RetentionHold;
use crate::zab::sync_plan::SyncPlan;

impl Context<'_> {
    /// Planted bug: the leader steps down if a removed node looks for a leader.
    pub(crate) fn step_down_for_removed_node(&self, vote: &Vote) -> Transition {
        let is_ours = vote.cluster == self.state.cluster();
        if is_ours && self.state.ensemble.member(vote.from).is_none() {
            Transition::StartElection(LeaveReason::Silence)
        } else {
            Transition::Stay
        }
    }

    /// Planted bug: prunes the log on disk together with the log in memory, without waiting for a
    /// checkpoint.
    pub(crate) fn prune_without_checkpoint(&mut self, hold: Option<RetentionHold>) {
        let before = self.state.log.base().at;
        self.trim_memory_log(|| hold.map(|hold| hold.after));
        if self.state.log.base().at != before {
            self.prune_journal(None, hold);
        }
    }

    /// Planted bug: tells clients that writes were refused, although these writes were already sent
    /// to a leader, which may have executed them.
    pub(crate) fn refuse_sent_writes(&mut self) {
        let mut lost = Actions::new();
        self.state.requests.fail_sent_as_unknown(&mut lost);
        for call in lost.upcalls {
            let Upcall::Unknown(request_id) = call else { continue };
            self.out.upcall(Upcall::Refuse { ticket: request_id, why: RefuseReason::NoLeader });
        }
    }

    /// Planted bug: replaces the epoch of a candidate with 0, so that elections compare only the
    /// last entries of the candidates.
    pub(crate) fn without_epoch(&self, candidate: Candidate) -> Candidate {
        Candidate { epoch: Epoch::ZERO, ..candidate }
    }

    /// Planted bug: a new leader truncates its log to its commit index.
    pub(crate) fn truncate_uncommitted(&mut self) {
        self.truncate(self.state.log.floor(self.state.commit.index).unwrap_or(Position::ZERO));
    }

    /// Planted bug: truncates one entry too many.
    pub(crate) fn truncate_too_far(&mut self, to: Position) {
        let shorter = self.state.log.iter().rev().find(|entry| entry.txid < to.txid);
        self.truncate(shorter.map_or(to, |entry| entry.position()));
    }

    /// Planted bug: a follower writes the new epoch to disk before it has the leader's history.
    pub(crate) fn enter_epoch_early(&mut self, epoch: Epoch) {
        self.persist(Record::Enter(epoch));
    }

    /// Planted bug: a leader that is being removed counts its own acknowledgements as those of the
    /// last voter in the new membership.
    pub(crate) fn count_self_as_last_voter(&self, voter: NodeId, reached: Txid) -> Txid {
        let new = self.state.ensemble.latest();
        let replaces = !new.is_voter(self.state.node()) && new.voters().last() == Some(voter);
        if replaces { reached.max(self.state.durable_txid) } else { reached }
    }

    /// Planted bug: acknowledges proposed entries before they are on disk.
    pub(crate) fn premature_ack(&self, epoch: Epoch) -> Message {
        Message::Ack { epoch, upto: self.state.log.last().txid }
    }

    /// Planted bug: acknowledges entries of the leader's history before they are on disk.
    pub(crate) fn premature_entries_ack(&self, pending: &[Entry]) -> Message {
        let end = pending.last().map_or(self.state.log.last(), Entry::position);
        Message::LogEntriesAck { upto: end.txid }
    }

    /// Planted bug: if the txid of a follower's last entry is in the range of the leader's log,
    /// sends only the later entries, without checking that the leader has the follower's last
    /// entry.
    pub(crate) fn plan_diff_without_prefix_check(
        &self,
        ack: &EpochAck,
        plan: SyncPlan,
    ) -> SyncPlan {
        let range = self.state.log.base().at.txid..=self.state.log.last().txid;
        if range.contains(&ack.last.txid) { SyncPlan::Diff(ack.last) } else { plan }
    }

    /// Planted bug: sends a snapshot to every follower whose last entry differs from the leader's
    /// last entry, even if log entries or a truncation would suffice.
    pub(crate) fn plan_snapshot_unless_logs_equal(
        &self,
        ack: &EpochAck,
        plan: SyncPlan,
    ) -> SyncPlan {
        if ack.last == self.state.log.last() { plan } else { SyncPlan::Snap }
    }
}

impl Ensemble {
    /// Planted bug: accepts half of the voters as a quorum. True if `includes` returns true for at
    /// least half of them.
    pub(crate) fn is_half_of_voters(&self, includes: impl Fn(NodeId) -> bool) -> bool {
        if self.is_forming() {
            return self.is_quorum(includes);
        }
        self.voters().filter(|id| includes(*id)).count() * 2 >= self.voters().count()
    }
}
