//! Epochs and their leaders: PrimaryIntegrity (6), LeaderUnique (7), PromiseUnique (8),
//! EpochBeforeEntries (11), HistoryBeforeEpoch (12), EpochMonotone (13).

use super::global_log::GlobalLog;
use super::quorum::{active_memberships, has_history, is_quorum};
use crate::model::host::{Host, host_index};
use crate::violation::{CheckResult, ensure, fail};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;
use zabkeeper_core::types::{Epoch, NodeId, Round, Txid};
use zabkeeper_core::zab::{
    Candidate, Entry, EpochAck, Membership, Message, PeerState, Position, Vote,
};

/// Epochs of a run with their leaders, promises and votes.
#[derive(Debug, Default)]
pub struct EpochChecker {
    established_leaders: BTreeMap<Epoch, (NodeId, Position)>,
    acting_leaders: BTreeMap<Epoch, NodeId>,
    promises: BTreeMap<(NodeId, Epoch), NodeId>,
    durable_epochs: BTreeMap<NodeId, DurableEpochs>,
    /// The history of each follower, as reported to a node that claims an epoch: the follower's
    /// current epoch and its last txid. The outer key contains the claiming node and the claimed
    /// epoch.
    reported_histories: BTreeMap<(NodeId, Epoch), BTreeMap<NodeId, (Epoch, Txid)>>,
    votes: BTreeSet<CastVote>,
    /// Leaders that other nodes may accept without counting a majority of votes themselves. These
    /// are nodes that counted a majority, successors in a leadership transfer, and nodes that are
    /// leaders according to a forged vote.
    accepted_leaders: BTreeSet<(Round, NodeId)>,
}

#[derive(Clone, Copy, Debug, Default)]
struct DurableEpochs {
    accepted: Epoch,
    current: Epoch,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
struct CastVote {
    round: Round,
    candidate: NodeId,
    voter: NodeId,
}

impl EpochChecker {
    /// Number of leaders that have been established in the run.
    pub fn established_count(&self) -> usize {
        self.established_leaders.len()
    }

    /// The newest established leader and its epoch.
    pub fn newest_leader(&self) -> Option<(Epoch, NodeId)> {
        self.established_leaders.iter().next_back().map(|(epoch, (leader, _))| (*epoch, *leader))
    }

    /// Checks a leader that reports that it is established.
    pub fn on_established(
        &mut self,
        hosts: &[Host],
        node: NodeId,
        epoch: Epoch,
        last: Txid,
        log: &GlobalLog,
    ) -> CheckResult {
        let host = &hosts[host_index(node)];
        if let Some((other, _)) = self.established_leaders.get(&epoch) {
            fail!("LeaderUnique (7)", "{node} is established in {epoch}, as {other} was");
        }
        let Some(end) = host.issued_journal.log.position_at(last) else {
            fail!("PrimaryIntegrity (6)", "{node} is established on {last}, not in its log");
        };
        let last_committed = log.committed_before(epoch);
        ensure!(
            last_committed.txid <= last && has_history(&host.issued_journal, last_committed),
            "PrimaryIntegrity (6)",
            "{node} is established in {epoch} on the history up to {last}, without the committed {}",
            last_committed.txid
        );
        let has_entered = |node| {
            let mut disks = hosts[host_index(node)].quorum_journals();
            disks.any(|journal| journal.current >= epoch && has_history(journal, end))
        };
        let formed = log.first_membership_txid().is_some();
        ensure!(
            active_memberships(host, &host.issued_journal).iter().all(|members| is_quorum(
                members,
                formed,
                has_entered
            )),
            "EpochBeforeEntries (11)",
            "{node} is established in {epoch} on {last} without a quorum of disks that entered it"
        );
        self.established_leaders.insert(epoch, (node, end));
        for host in hosts.iter().filter(|host| !host.is_twin) {
            self.check_history_before_epoch(host)?;
        }
        Ok(())
    }

    /// Records a vote.
    pub fn record_vote(&mut self, vote: &Vote) {
        self.votes.insert(CastVote {
            round: vote.round,
            candidate: vote.candidate.node,
            voter: vote.from,
        });
    }

    /// Checks that a node does not vote for a candidate with less history than its own: an older
    /// epoch, or the same epoch and a shorter log.
    ///
    /// Some votes are exempt. For example, a node can prefer a candidate with less history if the
    /// candidate's log contains a committed membership that the node's own log lacks. `committed`
    /// contains all committed memberships, oldest first.
    ///
    /// The caller must only pass votes that were sent to all peers, because an answer to a single
    /// peer may name an earlier candidate.
    pub fn check_vote_not_behind(vote: &Vote, committed: &[Arc<Membership>]) -> CheckResult {
        let has_newer = |candidate: &Candidate| {
            let in_range = |version| vote.own.txid < version && version <= candidate.txid;
            committed.iter().any(|membership| in_range(membership.version()))
        };
        let is_voter = committed.last().is_some_and(|newest| newest.is_voter(vote.from));
        let is_exempt = vote.abstains
            || !vote.hears
            || vote.stance != PeerState::Looking
            || has_newer(&vote.candidate)
            || !is_voter;
        let history_of = |candidate: &Candidate| (candidate.epoch, candidate.txid);
        ensure!(
            is_exempt || history_of(&vote.candidate) >= history_of(&vote.own),
            "votes are for the newest epoch and the longest log",
            "{} has {:?} and votes for {:?}",
            vote.from,
            vote.own,
            vote.candidate
        );
        Ok(())
    }

    /// Records a vote that was forged in the name of a node.
    pub fn record_forged_vote(&mut self, vote: &Vote) {
        if matches!(vote.stance, PeerState::Leading(_)) {
            self.accepted_leaders.insert((vote.round, vote.from));
        }
        self.record_vote(vote);
    }

    /// Records that leadership was transferred to a node, which will claim an epoch in `round`.
    pub fn record_transfer(&mut self, to: NodeId, round: Round) {
        self.accepted_leaders.insert((round, to));
    }

    /// Checks that a node accepts a leader only if the node or the leader has counted a majority of
    /// the votes of one round. Their counts can differ, because they may know different
    /// memberships.
    pub fn on_elected(
        &mut self,
        hosts: &[Host],
        node: NodeId,
        leader: NodeId,
        round: Round,
    ) -> CheckResult {
        let has_voted = |from: NodeId| {
            from == node || self.votes.contains(&CastVote { round, candidate: leader, voter: from })
        };
        let has_majority = |members: &Arc<Membership>| is_quorum(members, true, has_voted);
        let leader_accepted = node != leader && self.accepted_leaders.contains(&(round, leader));
        let host = &hosts[host_index(node)];
        ensure!(
            active_memberships(host, &host.issued_journal).iter().all(has_majority)
                || leader_accepted,
            "elected by a quorum of one round",
            "{node} takes {leader} for elected in {round}, in which no quorum voted for it"
        );
        if node == leader {
            self.accepted_leaders.insert((round, leader));
        }
        Ok(())
    }

    /// Records that the promise and the history of a follower have reached the node that claims an
    /// epoch.
    pub fn record_epoch_ack(&mut self, leader: NodeId, follower: NodeId, ack: &EpochAck) {
        if ack.counted {
            let histories = self.reported_histories.entry((leader, ack.epoch)).or_default();
            histories.insert(follower, (ack.current, ack.last.txid));
        }
    }

    /// Checks that a node may begin to lead. If a follower has reported a newer history than the
    /// node's own, the node must form a quorum with the followers that promised the epoch and
    /// reported no newer history.
    pub fn check_may_lead(&self, host: &Host, epoch: Epoch) -> CheckResult {
        let own_history = (host.issued_journal.current, host.issued_journal.log.last().txid);
        let reported = self.reported_histories.get(&(host.id, epoch)).into_iter().flatten();
        let newer_history = reported
            .clone()
            .find(|(_, history)| **history > own_history)
            .map(|(_, newer_history)| newer_history);
        let supporters =
            reported.filter(|(_, history)| **history <= own_history).map(|(node, _)| *node);
        let supporters: BTreeSet<NodeId> = supporters.chain([host.id]).collect();
        let has_majority =
            |members: &Arc<Membership>| is_quorum(members, true, |node| supporters.contains(&node));
        ensure!(
            newer_history.is_none()
                || active_memberships(host, &host.issued_journal).iter().all(has_majority),
            "PrimaryIntegrity (6)",
            "{} leads {epoch} with {own_history:?}, though a follower reported {newer_history:?}",
            host.id
        );
        Ok(())
    }

    /// Checks that an entry belongs to an epoch with an established leader.
    pub fn check_epoch_established(&self, node: NodeId, entry: &Entry) -> CheckResult {
        let epoch = entry.txid.epoch();
        ensure!(
            self.established_leaders.contains_key(&epoch),
            "EpochBeforeEntries (11)",
            "{node} logs {} but nobody was established in {epoch}",
            entry.txid
        );
        Ok(())
    }

    /// Checks that messages between leaders and followers name only one leader for each epoch.
    pub fn on_send(&mut self, host: &Host, to: NodeId, msg: &Message) -> CheckResult {
        let node = host.id;
        match msg {
            Message::EpochAck(ack) if ack.counted => self.check_promise_unique(node, ack.epoch, to),
            Message::LeaderInfo { epoch, .. } => self.check_promise_unique(node, *epoch, node),
            Message::NewLeader { epoch, .. }
            | Message::UpToDate { epoch, .. }
            | Message::Propose { epoch, .. }
            | Message::Commit { epoch, .. }
            | Message::Ping { epoch, .. } => {
                let leader = *self.acting_leaders.entry(*epoch).or_insert(node);
                ensure!(
                    leader == node,
                    "LeaderUnique (7)",
                    "{node} acts as the leader of {epoch}, which {leader} is"
                );
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn check_promise_unique(&mut self, node: NodeId, epoch: Epoch, leader: NodeId) -> CheckResult {
        let first = *self.promises.entry((node, epoch)).or_insert(leader);
        ensure!(
            first == leader,
            "PromiseUnique (8)",
            "{node} promises {epoch} to {leader} after it promised it to {first}"
        );
        Ok(())
    }

    /// Checks that the durable epochs of a node never decrease, and that none is newer than the
    /// epoch that the node has promised.
    pub fn on_disk_changed(&mut self, host: &Host) -> CheckResult {
        let journal = &host.disk.journal_state;
        let accepted = journal.promise.map_or(Epoch::ZERO, |promise| promise.epoch);
        let DurableEpochs { accepted: was_accepted, current: was_current } =
            self.durable_epochs.get(&host.id).copied().unwrap_or_default();
        ensure!(
            accepted >= was_accepted && journal.current >= was_current,
            "EpochMonotone (13)",
            "{}'s disk goes back from accepted {was_accepted} and current {was_current} to \
             {accepted} and {}",
            host.id,
            journal.current
        );
        ensure!(
            journal.current <= accepted,
            "EpochMonotone (13)",
            "{} has entered {} but promised only {accepted}",
            host.id,
            journal.current
        );
        ensure!(
            journal.log.last().txid.epoch() <= accepted,
            "EpochMonotone (13)",
            "{} holds {} but promised only {accepted}",
            host.id,
            journal.log.last().txid
        );
        self.durable_epochs.insert(host.id, DurableEpochs { accepted, current: journal.current });
        self.check_history_before_epoch(host)
    }

    /// Forgets the epochs of a wiped disk.
    pub fn on_disk_wiped(&mut self, node: NodeId) {
        self.durable_epochs.remove(&node);
        self.promises.retain(|(promiser, _), _| *promiser != node);
    }

    fn check_history_before_epoch(&self, host: &Host) -> CheckResult {
        let journal = &host.disk.journal_state;
        let Some((_, history)) = self.established_leaders.get(&journal.current) else {
            return Ok(());
        };
        ensure!(
            has_history(journal, *history),
            "HistoryBeforeEpoch (12)",
            "{}'s disk is in {} without its initial history up to {}; its log ends at {}",
            host.id,
            journal.current,
            history.txid,
            journal.log.last().txid
        );
        Ok(())
    }
}
