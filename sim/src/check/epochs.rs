//! Epochs and their leaders: PrimaryIntegrity (6), LeaderUnique (7), PromiseUnique (8),
//! EpochBeforeEntries (11), HistoryBeforeEpoch (12), EpochMonotone (13).

use super::order::Order;
use super::quorum::{holds, in_force, is_quorum};
use super::{Check, ensure};
use crate::world::host::Host;
use crate::world::place;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use zabkeeper_core::words::{Epoch, NodeId, Round, Txid};
use zabkeeper_core::zab::{
    Candidate, Entry, EpochAck, Membership, Message, Position, Stance, Vote,
};

/// Epochs of a run with their leaders, promises and votes.
#[derive(Debug, Default)]
pub struct Epochs {
    established: BTreeMap<Epoch, (NodeId, Position)>,
    reigns: BTreeMap<Epoch, NodeId>,
    promises: BTreeMap<(NodeId, Epoch), NodeId>,
    durable: BTreeMap<NodeId, (Epoch, Epoch)>,
    /// The history of each follower, as reported to a node that claims an epoch: the follower's
    /// current epoch and its last txid. The outer key contains the claiming node and the claimed
    /// epoch.
    reported: BTreeMap<(NodeId, Epoch), BTreeMap<NodeId, (Epoch, Txid)>>,
    /// All votes of the run, each with its round, its candidate and its voter.
    votes: BTreeSet<(Round, NodeId, NodeId)>,
    /// Leaders that other nodes may accept without counting a majority of votes themselves. These
    /// are nodes that counted a majority, successors in a leadership transfer, and nodes that are
    /// leaders according to a forged vote.
    accepted: BTreeSet<(Round, NodeId)>,
}

impl Epochs {
    /// Number of leaders that have been established in the run.
    pub fn reigns(&self) -> usize {
        self.established.len()
    }

    /// The newest established leader and its epoch.
    pub fn newest(&self) -> Option<(Epoch, NodeId)> {
        self.established.iter().next_back().map(|(epoch, (leader, _))| (*epoch, *leader))
    }

    /// Checks a leader that reports that it is established.
    pub fn established(
        &mut self,
        hosts: &[Host],
        node: NodeId,
        epoch: Epoch,
        last: Txid,
        order: &Order,
    ) -> Check {
        let host = &hosts[place(node)];
        if let Some((other, _)) = self.established.get(&epoch) {
            ensure!(false, "LeaderUnique (7)", "{node} is established in {epoch}, as {other} was");
        }
        let Some(end) = host.issued.log.position_at(last) else {
            ensure!(
                false,
                "PrimaryIntegrity (6)",
                "{node} is established on {last}, not in its log"
            );
            return Ok(());
        };
        let before = order.committed_before(epoch);
        ensure!(
            before.txid <= last && holds(&host.issued, before),
            "PrimaryIntegrity (6)",
            "{node} is established in {epoch} on the history up to {last}, without the committed {}",
            before.txid
        );
        let entered = |node| {
            let mut disks = hosts[place(node)].ever();
            disks.any(|image| image.current >= epoch && holds(image, end))
        };
        let formed = order.formed_at().is_some();
        ensure!(
            in_force(host, &host.issued).iter().all(|members| is_quorum(members, formed, entered)),
            "EpochBeforeEntries (11)",
            "{node} is established in {epoch} on {last} without a quorum of disks that entered it"
        );
        self.established.insert(epoch, (node, end));
        for host in hosts.iter().filter(|host| !host.twin) {
            self.history_before_epoch(host)?;
        }
        Ok(())
    }

    /// Records a vote.
    pub fn voted(&mut self, vote: &Vote) {
        self.votes.insert((vote.round, vote.candidate.node, vote.from));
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
    pub fn votes_for_no_less(vote: &Vote, committed: &[Arc<Membership>]) -> Check {
        let has_newer = |candidate: &Candidate| {
            let has = |version| vote.own.txid < version && version <= candidate.txid;
            committed.iter().any(|membership| has(membership.version()))
        };
        let is_voter = committed.last().is_some_and(|newest| newest.is_voter(vote.from));
        let free = vote.abstains
            || !vote.hears
            || vote.stance != Stance::Looking
            || has_newer(&vote.candidate)
            || !is_voter;
        let stands = |of: &Candidate| (of.epoch, of.txid);
        ensure!(
            free || stands(&vote.candidate) >= stands(&vote.own),
            "votes are for the newest epoch and the longest log",
            "{} has {:?} and votes for {:?}",
            vote.from,
            vote.own,
            vote.candidate
        );
        Ok(())
    }

    /// Records a vote that was forged in the name of a node.
    pub fn forged(&mut self, vote: &Vote) {
        if matches!(vote.stance, Stance::Leading(_)) {
            self.accepted.insert((vote.round, vote.from));
        }
        self.voted(vote);
    }

    /// Records that leadership was transferred to a node, which will claim an epoch in `round`.
    pub fn transferred(&mut self, to: NodeId, round: Round) {
        self.accepted.insert((round, to));
    }

    /// Checks that a node accepts a leader only if the node or the leader has counted a majority of
    /// the votes of one round. Their counts can differ, because they may know different
    /// memberships.
    pub fn elected(&mut self, hosts: &[Host], node: NodeId, leader: NodeId, round: Round) -> Check {
        let voted = |from: NodeId| from == node || self.votes.contains(&(round, leader, from));
        let majority = |members: &Arc<Membership>| is_quorum(members, true, voted);
        let told = node != leader && self.accepted.contains(&(round, leader));
        let host = &hosts[place(node)];
        ensure!(
            in_force(host, &host.issued).iter().all(majority) || told,
            "elected by a quorum of one round",
            "{node} takes {leader} for elected in {round}, in which no quorum voted for it"
        );
        if node == leader {
            self.accepted.insert((round, leader));
        }
        Ok(())
    }

    /// Records that the promise and the history of a follower have reached the node that claims an
    /// epoch.
    pub fn reported(&mut self, leader: NodeId, by: NodeId, ack: &EpochAck) {
        if ack.counted {
            let list = self.reported.entry((leader, ack.epoch)).or_default();
            list.insert(by, (ack.current, ack.last.txid));
        }
    }

    /// Checks that a node may begin to lead. If a follower has reported a newer history than the
    /// node's own, the node must form a quorum with the followers that promised the epoch and
    /// reported no newer history.
    pub fn begins(&self, host: &Host, epoch: Epoch) -> Check {
        let own = (host.issued.current, host.issued.log.last().txid);
        let reported = self.reported.get(&(host.id, epoch)).into_iter().flatten();
        let ahead = reported.clone().find(|(_, history)| **history > own).map(|(_, ahead)| ahead);
        let behind = reported.filter(|(_, history)| **history <= own).map(|(node, _)| *node);
        let behind: BTreeSet<NodeId> = behind.chain([host.id]).collect();
        let majority =
            |members: &Arc<Membership>| is_quorum(members, true, |node| behind.contains(&node));
        ensure!(
            ahead.is_none() || in_force(host, &host.issued).iter().all(majority),
            "PrimaryIntegrity (6)",
            "{} leads {epoch} with {own:?}, though a follower reported {ahead:?}",
            host.id
        );
        Ok(())
    }

    /// Checks that an entry belongs to an epoch with an established leader.
    pub fn entry_has_reign(&self, node: NodeId, entry: &Entry) -> Check {
        let epoch = entry.txid.epoch();
        ensure!(
            self.established.contains_key(&epoch),
            "EpochBeforeEntries (11)",
            "{node} logs {} but nobody was established in {epoch}",
            entry.txid
        );
        Ok(())
    }

    /// Checks that messages between leaders and followers name only one leader for each epoch.
    pub fn sent(&mut self, host: &Host, to: NodeId, msg: &Message) -> Check {
        let node = host.id;
        match msg {
            Message::EpochAck(ack) if ack.counted => self.promised(node, ack.epoch, to),
            Message::LeaderInfo { epoch, .. } => self.promised(node, *epoch, node),
            Message::NewLeader { epoch, .. }
            | Message::UpToDate { epoch, .. }
            | Message::Propose { epoch, .. }
            | Message::Commit { epoch, .. }
            | Message::Ping { epoch, .. } => {
                let leader = *self.reigns.entry(*epoch).or_insert(node);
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

    fn promised(&mut self, node: NodeId, epoch: Epoch, leader: NodeId) -> Check {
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
    pub fn disk_changed(&mut self, host: &Host) -> Check {
        let image = &host.disk.image;
        let accepted = image.promise.map_or(Epoch::ZERO, |promise| promise.epoch);
        let (was_accepted, was_current) = self.durable.get(&host.id).copied().unwrap_or_default();
        ensure!(
            accepted >= was_accepted && image.current >= was_current,
            "EpochMonotone (13)",
            "{}'s disk goes back from accepted {was_accepted} and current {was_current} to \
             {accepted} and {}",
            host.id,
            image.current
        );
        ensure!(
            image.current <= accepted,
            "EpochMonotone (13)",
            "{} has entered {} but promised only {accepted}",
            host.id,
            image.current
        );
        ensure!(
            image.log.last().txid.epoch() <= accepted,
            "EpochMonotone (13)",
            "{} holds {} but promised only {accepted}",
            host.id,
            image.log.last().txid
        );
        self.durable.insert(host.id, (accepted, image.current));
        self.history_before_epoch(host)
    }

    /// Forgets the epochs of a wiped disk.
    pub fn wiped(&mut self, node: NodeId) {
        self.durable.remove(&node);
        self.promises.retain(|(promiser, _), _| *promiser != node);
    }

    fn history_before_epoch(&self, host: &Host) -> Check {
        let image = &host.disk.image;
        let Some((_, history)) = self.established.get(&image.current) else { return Ok(()) };
        ensure!(
            holds(image, *history),
            "HistoryBeforeEpoch (12)",
            "{}'s disk is in {} without its initial history up to {}; its log ends at {}",
            host.id,
            image.current,
            history.txid,
            image.log.last().txid
        );
        Ok(())
    }
}
