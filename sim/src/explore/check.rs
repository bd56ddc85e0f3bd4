//! Invariants that are checked in every state. `docs/internals/simulation.md` explains their
//! numbers. The checks compare new events with the past events in [`History`]. The history must be
//! small, because it is part of every state.

use super::world::{CommittedEntry, History, Machine, World, WriteOutcome};
use crate::check::quorum::{has_history, is_quorum, required_memberships};
use crate::check::read_rounds::check_read_index_covers;
use crate::violation::{CheckResult, Violation, ensure};
use zabkeeper_core::types::{Epoch, NodeId, RequestId, Txid};
use zabkeeper_core::zab::{
    Entry, EntryBody, EpochAck, JournalState, Message, Node, Note, Position, Record, RoleStatus,
};

impl History {
    /// Returns the position of the last committed entry.
    fn last_committed(&self) -> Position {
        self.committed.last().map_or(Position::ZERO, |last| last.position)
    }

    /// Returns the position of a committed entry. Txid zero stands for the start of the history.
    fn committed_position(&self, txid: Txid) -> Option<Position> {
        if txid.is_zero() {
            return Some(Position::ZERO);
        }
        self.find(txid).map(|committed| committed.position)
    }

    fn find(&self, txid: Txid) -> Option<&CommittedEntry> {
        self.committed.iter().find(|committed| committed.position.txid == txid)
    }

    /// Returns the txid of the entry that contains the write with this id, if that entry is
    /// committed.
    fn txid_of_write(&self, write: u8) -> Option<Txid> {
        self.committed
            .iter()
            .find(|committed| committed.write_id == Some(write))
            .map(|committed| committed.position.txid)
    }
}

impl World {
    fn is_formed(&self) -> bool {
        !self.history.committed.is_empty()
    }

    /// True if the machines for which `predicate` returns true form a quorum, according to the
    /// memberships in this journal.
    fn is_quorum(&self, journal: &JournalState, predicate: impl Fn(&Machine) -> bool) -> bool {
        let predicate = |node| predicate(self.machine(node));
        let memberships = required_memberships(journal, Txid::ZERO);
        memberships.iter().all(|members| is_quorum(members, self.is_formed(), predicate))
    }

    /// Checks a record that a node adds to its journal. `before` is the machine's state before this
    /// record.
    pub(super) fn check_record(&self, before: &Machine, record: &Record) -> CheckResult {
        let id = before.id;
        let log = &before.issued_journal.log;
        if let Record::Truncate(to) = record {
            let mut truncated = log.entries_after(to.txid);
            let lost = truncated.find(|entry| {
                self.history.committed_position(entry.txid) == Some(entry.position())
            });
            ensure!(
                lost.is_none(),
                "TruncSafe (19)",
                "{id} cuts its log from {} to {}, with the committed {}",
                log.last().txid,
                to.txid,
                lost.map_or(Txid::ZERO, |entry| entry.txid)
            );
        }
        let Record::Append { entries, .. } = record else { return Ok(()) };
        entries.iter().try_for_each(|entry| self.check_entry(id, entry))
    }

    /// Checks an entry that a node adds to its log. A leader must have been established in the
    /// entry's epoch, and all nodes that have the entry must agree on the entries before it.
    fn check_entry(&self, id: NodeId, entry: &Entry) -> CheckResult {
        let txid = entry.txid;
        ensure!(
            self.history.established_epochs.contains_key(&txid.epoch()),
            "EpochBeforeEntries (11)",
            "{id} logs {txid} but nobody was established in {}",
            txid.epoch()
        );
        for other in self.machines.iter().filter(|other| other.id != id) {
            let other_position = other.issued_journal.log.position_at(txid);
            ensure!(
                other_position.is_none_or(|at| at == entry.position()),
                "LogMatching (9)",
                "{id} logs {txid} with another history than {}",
                other.id
            );
        }
        Ok(())
    }

    /// Checks an event that a node reports.
    pub(super) fn check_note(&mut self, id: NodeId, note: &Note) -> CheckResult {
        match note {
            Note::Established { epoch, last } => self.check_established(id, *epoch, *last),
            Note::PeerFault { fault, .. } => {
                let message = format!("{id} complains of {fault:?}");
                Err(Violation::new("no peer breaks the protocol", message))
            }
            _ => Ok(()),
        }
    }

    fn check_established(&mut self, id: NodeId, epoch: Epoch, last: Txid) -> CheckResult {
        let log = &self.machine(id).issued_journal.log;
        let end = log.position_at(last);
        let history = &self.history;
        if let Some((other, _)) = history.established_epochs.get(&epoch) {
            let message = format!("{id} is established in {epoch}, as {other} was");
            return Err(Violation::new("LeaderUnique (7)", message));
        }
        let earlier = history
            .committed
            .iter()
            .rev()
            .find(|committed| committed.position.txid.epoch() < epoch);
        let earlier = earlier.map_or(Position::ZERO, |committed| committed.position);
        ensure!(
            end.is_some()
                && earlier.txid <= last
                && has_history(&self.machine(id).issued_journal, earlier),
            "PrimaryIntegrity (6)",
            "{id} is established in {epoch} on the history up to {last}, without the committed {}",
            earlier.txid
        );
        let end = end.unwrap_or_default();
        ensure!(
            self.is_quorum(&self.machine(id).issued_journal, |machine| {
                machine.disk.current >= epoch && has_history(&machine.disk, end)
            }),
            "EpochBeforeEntries (11)",
            "{id} is established in {epoch} on {last} without a quorum of disks that entered it"
        );
        self.history.make_mut().established_epochs.insert(epoch, (id, end));
        self.machines
            .iter()
            .try_for_each(|machine| self.check_history_before_epoch(machine.id, &machine.disk))
    }

    fn check_history_before_epoch(&self, id: NodeId, disk: &JournalState) -> CheckResult {
        let established = self.history.established_epochs.get(&disk.current);
        let Some((_, history)) = established else { return Ok(()) };
        ensure!(
            has_history(disk, *history),
            "HistoryBeforeEpoch (12)",
            "{id}'s disk is in {} without its initial history up to {}; its log ends at {}",
            disk.current,
            history.txid,
            disk.log.last().txid
        );
        Ok(())
    }

    /// Checks that no other node leads the same epoch as the node `id`. `led_epoch` is the epoch
    /// that this node leads, if any.
    pub(super) fn check_unique_leader(&self, id: NodeId, led_epoch: Option<Epoch>) -> CheckResult {
        let others = self.machines.iter().filter(|other| other.id != id && led_epoch.is_some());
        for other in others {
            let other_epoch = other.node.as_ref().and_then(|node| node.leader_epoch());
            ensure!(
                other_epoch != led_epoch,
                "LeaderUnique (7)",
                "{id} and {} lead the same epoch, {:?}",
                other.id,
                other_epoch
            );
        }
        Ok(())
    }

    /// Checks that all entries up to a node's commit index agree with the committed sequence. If
    /// the index is beyond the end of the sequence, extends the sequence.
    pub(super) fn extend_committed(&mut self, id: NodeId, upto: Txid) -> CheckResult {
        let machine = self.machine(id);
        let log = &machine.issued_journal.log;
        let end = self.history.last_committed();
        let common = upto.min(end.txid);
        ensure!(
            self.history.committed_position(common).is_some(),
            "TotalOrder (2)",
            "{id} holds {upto} to be committed, which is not among the committed entries up to {}",
            end.txid
        );
        ensure!(
            log.position_at(common) == self.history.committed_position(common),
            "Agreement (3)",
            "{id} holds {upto} to be committed on another history than the committed one"
        );
        if upto <= end.txid {
            return Ok(());
        }
        ensure!(
            log.position_at(upto).is_some(),
            "TotalOrder (2)",
            "{id} holds {upto} to be committed but does not have it"
        );
        let new: Vec<CommittedEntry> = log
            .entries_after(end.txid)
            .take_while(|entry| entry.txid <= upto)
            .map(to_committed)
            .collect();
        for entry in new {
            self.record_commit(id, entry)?;
        }
        self.check_commit_quorum(id, end.txid)?;
        self.check_committed_never_lost()
    }

    pub(super) fn check_read_indexes(&self) -> CheckResult {
        let Some(epoch) = self.history.established_epochs.keys().max() else { return Ok(()) };
        let committed = self.history.last_committed().txid;
        let mut nodes = self.machines.iter().filter_map(|machine| machine.node.as_ref());
        nodes.try_for_each(|node| check_read_index_covers(node, *epoch, committed))
    }

    fn record_commit(&mut self, id: NodeId, entry: CommittedEntry) -> CheckResult {
        if let Some(write) = entry.write_id {
            let first = self.history.txid_of_write(write);
            ensure!(
                first.is_none(),
                "Integrity (1)",
                "{id} commits write {write} as {}, it is committed as {first:?} already",
                entry.position.txid
            );
            let outcome = self.history.write_outcomes.get(usize::from(write));
            ensure!(
                outcome.is_some_and(|outcome| *outcome != WriteOutcome::Refused),
                "AnsweredIsCommitted (26)",
                "{id} commits write {write}, but its client received {outcome:?}"
            );
        }
        self.history.make_mut().committed.push(entry);
        Ok(())
    }

    /// Checks that the entries committed after `before` are on a quorum of disks. A new membership
    /// also needs a quorum of the previous membership.
    fn check_commit_quorum(&self, id: NodeId, before: Txid) -> CheckResult {
        let log = &self.machine(id).issued_journal.log;
        let end = self.history.last_committed();
        let new = log.entries_after(before).take_while(|entry| entry.txid <= end.txid);
        let mut last = before;
        let mut required = Vec::new();
        for entry in new {
            if let EntryBody::Membership(_) = entry.body {
                required.push((log.membership_at(last), entry.position()));
            }
            last = entry.txid;
        }
        required.push((log.membership_at(end.txid), end));
        for (members, at) in required {
            let predicate = |node| has_history(&self.machine(node).disk, at);
            ensure!(
                is_quorum(&members, !members.version().is_zero(), predicate),
                "CommitNeedsQuorum (17)",
                "{} is committed without being on a quorum of disks",
                at.txid
            );
        }
        Ok(())
    }

    /// Checks that a power cut at this moment cannot lose a committed entry. After the power cut, a
    /// quorum elects its member with the greatest durable epoch and txid. That member must
    /// therefore have all committed entries.
    fn check_committed_never_lost(&self) -> CheckResult {
        let end = self.history.last_committed();
        let election_rank =
            |machine: &Machine| (machine.disk.current, machine.disk.log.last().txid);
        for machine in self.machines.iter().filter(|machine| !has_history(&machine.disk, end)) {
            let would_vote = |other: &Machine| election_rank(other) <= election_rank(machine);
            ensure!(
                !self.is_quorum(&machine.disk, would_vote),
                "CommittedNeverLost (10)",
                "{} is committed, but a quorum of disks would elect {}, whose disk ends at {} in {}",
                end.txid,
                machine.id,
                machine.disk.log.last().txid,
                machine.disk.current
            );
        }
        Ok(())
    }

    /// Checks the disk of a machine after its contents have changed.
    pub(super) fn check_disk(&self, machine: &Machine) -> CheckResult {
        self.check_history_before_epoch(machine.id, &machine.disk)?;
        self.check_committed_never_lost()
    }

    /// Checks that the entry that a node applies is the next one in the committed sequence.
    pub(super) fn check_delivery(&self, id: NodeId, after: Txid, txid: Txid) -> CheckResult {
        let order = &self.history.committed;
        let next = order.iter().find(|committed| committed.position.txid > after);
        ensure!(
            next.is_some_and(|next| next.position.txid == txid),
            "TotalOrder (2)",
            "{id} applies {txid} after {after}, the committed sequence goes on with {:?}",
            next.map(|next| next.position.txid)
        );
        Ok(())
    }

    /// True if an established leader has a quorum of serving followers, and has committed its whole
    /// log.
    pub(super) fn has_serving_leader(&self) -> bool {
        let nodes = || self.machines.iter().filter_map(|machine| machine.node.as_ref());
        let is_fully_committed = |node: &&Node| node.status().committed == node.log().last().txid;
        nodes().filter(|node| node.is_established()).filter(is_fully_committed).any(|leader| {
            let following = RoleStatus::Following { leader: leader.id(), serving: true };
            leader.ensemble().is_quorum(|node| {
                let role = self.machine(node).node.as_ref().map(|node| node.status().role);
                node == leader.id() || role == Some(following)
            })
        })
    }

    /// Checks a node's answer to the client that requested a write.
    pub(super) fn check_response(
        &mut self,
        id: NodeId,
        request_id: RequestId,
        outcome: WriteOutcome,
    ) -> CheckResult {
        let write = u8::try_from(request_id.get()).unwrap_or(u8::MAX);
        let committed_txid = self.history.txid_of_write(write);
        let is_valid = match outcome {
            WriteOutcome::Open => false,
            WriteOutcome::Done(txid) => committed_txid == Some(txid),
            WriteOutcome::Refused => committed_txid.is_none(),
            WriteOutcome::Unknown => true,
        };
        ensure!(
            is_valid,
            "AnsweredIsCommitted (26)",
            "{id} answers write {write} with {outcome:?}, it is committed as {committed_txid:?}"
        );
        let recorded = self.history.make_mut().write_outcomes.get_mut(usize::from(write));
        let before = recorded.map(|recorded| std::mem::replace(recorded, outcome));
        ensure!(
            before == Some(WriteOutcome::Open),
            "one answer a request",
            "{id} answers write {write} with {outcome:?} after {before:?}"
        );
        Ok(())
    }

    /// Checks the claims in a message: promises and log positions must be durable on the sender's
    /// disk, and the commit index must be the txid of a committed entry.
    pub(super) fn check_message(&self, id: NodeId, to: NodeId, msg: &Message) -> CheckResult {
        match msg {
            Message::EpochAck(ack) => self.check_epoch_ack(id, to, ack),
            Message::LeaderInfo { epoch, .. } => {
                let durable = self.machine(id).disk.promise;
                ensure!(
                    durable.is_some_and(|promise| promise.epoch == *epoch && promise.leader == id),
                    "DurableBeforeAck (14)",
                    "{id} offers {epoch} but its disk holds the promise {durable:?}"
                );
                Ok(())
            }
            Message::Commit { upto: commit, .. }
            | Message::UpToDate { commit, .. }
            | Message::Ping { commit, .. } => {
                ensure!(
                    self.history.committed_position(*commit).is_some(),
                    "TotalOrder (2)",
                    "{id} tells {to} that {commit} is committed, which it is not"
                );
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn check_epoch_ack(&self, id: NodeId, to: NodeId, ack: &EpochAck) -> CheckResult {
        let disk = &self.machine(id).disk;
        let promise = disk.promise;
        ensure!(
            !ack.counted
                || promise
                    .is_some_and(|promise| promise.epoch == ack.epoch && promise.leader == to),
            "DurableBeforeAck (14)",
            "{id} promises {} to {to} but its disk holds the promise {promise:?}",
            ack.epoch
        );
        ensure!(
            ack.last == disk.log.last() && ack.current == disk.current,
            "DurableBeforeAck (14)",
            "{id} reports its history as {} in {} but its disk ends at {} in {}",
            ack.last.txid,
            ack.current,
            disk.log.last().txid,
            disk.current
        );
        Ok(())
    }
}

/// Converts a log entry to an element of the committed sequence.
fn to_committed(entry: &Entry) -> CommittedEntry {
    let write = match &entry.body {
        EntryBody::Command(bytes) => bytes.first().copied(),
        EntryBody::Membership(_) | EntryBody::Lives(_) => None,
    };
    CommittedEntry { position: entry.position(), write_id: write }
}
