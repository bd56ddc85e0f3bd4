//! The operations that all roles share, such as appending to the log. Each operation changes the
//! node's state and outputs the matching actions.

use crate::words::{ConnId, Epoch, Instant, Micros, NodeId, Now, Txid, WriteId};
use crate::zab::error::{CloseReason, HaltReason};
use crate::zab::event::{Action, Actions, Upcall};
use crate::zab::history::entry::{Body, Entry, Origin, Position};
use crate::zab::history::log::Log;
use crate::zab::history::storage::{Base, Promise, Record};
use crate::zab::ledger::Duty;
use crate::zab::membership::lives::Lives;
use crate::zab::membership::quorum::Ensemble;
use crate::zab::message::{FollowerInfo, Message, Vote};
use crate::zab::note::{LeaveReason, Note};
use crate::zab::state::State;
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

/// The context of one step: the node's state, the outputs of the step, and the current time.
pub(crate) struct Cx<'a> {
    pub(crate) s: &'a mut State,
    pub(crate) out: &'a mut Actions,
    pub(crate) now: Now,
}

/// The role of the node after a step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Next {
    Stay,
    /// Look for a leader. The value is the reason why the node leaves its current role.
    Look(LeaveReason),
    /// Claim an epoch as leader, after winning the election.
    Lead,
    /// Lead in this epoch, which a quorum has promised.
    Reign(Epoch),
    /// Follow the candidate of this vote, which is the elected leader.
    Follow(Box<Vote>),
    /// Follow the node to which a leader transferred its leadership.
    FollowSuccessor(NodeId),
    Halt(HaltReason),
}

impl Cx<'_> {
    pub(crate) fn send(&mut self, conn: ConnId, msg: Message) {
        self.out.send(conn, msg);
    }

    pub(crate) fn send_all(&mut self, to: Vec<ConnId>, msg: Message) {
        if !to.is_empty() {
            self.out.push(Action::Send { to, msg });
        }
    }

    pub(crate) fn connect(&mut self, to: NodeId) {
        self.s.ensemble.count_dial(to);
        self.out.push(Action::Connect(to));
    }

    pub(crate) fn close(&mut self, conn: ConnId, why: CloseReason) {
        self.out.push(Action::Close { conn, why });
    }

    pub(crate) fn note(&mut self, note: Note) {
        self.out.note(note);
    }

    pub(crate) fn client_addr(&self) -> String {
        self.s.cfg.client_addr.clone()
    }

    /// Returns false if the disk of `node` is an old copy. `lives` are the start ids on that disk
    /// (see [`Lives`]). An old copy lacks the latest start id that this node's log contains for
    /// `node`.
    pub(crate) fn is_newest(&mut self, node: NodeId, lives: &Lives) -> bool {
        let known = self.s.ensemble.life_of(node);
        let newest = known.is_none_or(|known| lives.fit(known));
        if !newest {
            self.note(Note::OldDisk(node));
        }
        // The planted bug `WipedNodeCounts` accepts wiped disks. This check would reject them, so
        // the bug skips it.
        planted!(WipedNodeCounts => return true);
        planted!(OldDiskCounts, newest => true)
    }

    pub(crate) fn persist(&mut self, record: Record) -> WriteId {
        let id = self.s.ledger.issue(self.now.at);
        self.out.push(Action::Persist { id, record });
        id
    }

    /// Promises an epoch. Each promise must be for a higher epoch than the one before.
    pub(crate) fn promise(&mut self, promise: Promise) {
        assert!(promise.epoch > self.s.accepted(), "a promise below {}", self.s.accepted());
        self.s.promise = Some(promise);
        self.s.epochs_written = Some(self.persist(Record::Promise(promise)));
        self.s.ledger.then(Duty::Promised);
    }

    /// Enters an epoch. The caller must have appended the complete initial history of the epoch to
    /// the log.
    pub(crate) fn enter(&mut self, epoch: Epoch) {
        assert!(epoch >= self.s.current && epoch <= self.s.accepted(), "{epoch} was not promised");
        self.s.current = epoch;
        self.s.epochs_written = Some(self.persist(Record::Enter(epoch)));
        self.s.ledger.then(Duty::Entered);
    }

    /// Appends entries to the log. The caller must have checked that the entries continue the log.
    pub(crate) fn append(&mut self, entries: Vec<Entry>) {
        for entry in &entries {
            let before = self.s.log.last().txid;
            self.s.log.push(entry.clone());
            match &entry.body {
                Body::Membership(membership) => {
                    // A leader proposes a membership only after the previous one is committed. So
                    // the arrival of a new membership proves that the previous one is committed.
                    let previous = self.s.ensemble.pending().map(|pending| pending.version());
                    self.s.commit = self.s.commit.max(previous.unwrap_or_default());
                    self.s.ensemble.log(membership.clone(), before);
                }
                Body::Lives(lives) => self.s.ensemble.record(entry.txid, lives),
                Body::Command(_) => {}
            }
        }
        self.s.standing.stored();
        for entries in parts(entries, self.s.cfg.limits.message_bytes) {
            let last = entries.last().map_or(Txid::ZERO, |entry| entry.txid);
            let commit = self.s.noting().min(last);
            let id = self.persist(Record::Append { entries, commit });
            self.s.activates(id, commit);
        }
        // Each append record contains the commit index, so a separate record of the commit index
        // can wait.
        if let Some(at) = &mut self.s.settle_at {
            *at = self.now.at.after(self.s.cfg.timeouts.settle);
        }
        self.s.ledger.then(Duty::Logged(self.s.log.last().txid));
    }

    /// Truncates the log to `to`, which must not be below the commit index.
    pub(crate) fn truncate(&mut self, to: Position) {
        assert!(to.txid >= self.s.commit, "{} would cut committed {}", to.txid, self.s.commit);
        let from = self.s.log.last().txid;
        self.s.log.truncate(to);
        let there = self.s.log.membership_at(to.txid);
        self.s.ensemble.truncate(to.txid, &there);
        self.s.durable = self.s.durable.min(to.txid);
        self.s.ledger.drop_duties();
        self.persist(Record::Truncate(to));
        self.note(Note::Truncated { from, to: to.txid });
    }

    /// Replaces the log and the state with a snapshot. The snapshot must be durable, and must
    /// contain later entries than the log.
    pub(crate) fn install(&mut self, base: Base, stage: u64, digest: crate::words::Digest) {
        assert!(base.at.txid > self.s.log.last().txid, "a snapshot that is not beyond the log");
        self.s.log = Log::new(base.clone());
        self.s.applied_bytes = 0;
        self.s.ensemble = Ensemble::new(base.membership.clone());
        self.s.ledger.drop_duties();
        self.s.standing.stored();
        let at = base.at;
        let version = base.membership.version();
        let id = self.persist(Record::Install { base, stage, digest });
        self.s.activating = Some((id, version));
        self.s.installing = Some((id, at));
        self.s.ledger.then(Duty::Logged(at.txid));
    }

    /// Records that all disk writes up to `upto` are complete, and updates the state that does not
    /// depend on the role. The caller then performs the duties of the current role.
    pub(crate) fn completed(&mut self, upto: WriteId) {
        let covers = planted!(CompletionCoversAll, upto => self.s.ledger.issued());
        self.s.ledger.complete(covers, self.now.at);
        if let Some((_, version)) = self.s.activating.take_if(|(id, _)| *id <= upto) {
            self.s.activated = version;
        }
        if self.s.epochs_written.take_if(|id| *id <= upto).is_some() {
            self.s.durable_epochs = (self.s.accepted(), self.s.current);
        }
        if let Some((_, at)) = self.s.installing.take_if(|(id, _)| *id <= upto) {
            self.s.commit = self.s.commit.max(at.txid);
            self.s.applied = at;
            self.s.durable = self.s.durable.max(at.txid);
            self.s.compaction.installed(at.txid);
            self.out.call(Upcall::FinishInstall);
            self.s.requests.lose_sent(self.out);
            self.s.requests.readable(self.s.applied, self.out);
            self.note(Note::Installed(at.txid));
        }
        if self.s.ledger.is_clean() {
            self.s.durable = self.s.log.last().txid;
        }
    }

    /// Records that the log up to `upto` is on disk, and applies its committed entries.
    pub(crate) fn logged(&mut self, upto: Txid) {
        self.s.durable = self.s.durable.max(upto);
        self.deliver();
    }

    /// Raises the commit index, and applies the committed entries that are on disk.
    pub(crate) fn commit(&mut self, upto: Txid) {
        self.s.commit = self.s.commit.max(upto);
        let pending = self.s.ensemble.pending().map(|membership| membership.version());
        self.s.ensemble.commit(self.s.commit);
        if let Some(version) = pending.filter(|version| *version <= self.s.commit) {
            self.note_commit();
            self.note(Note::MembershipCommitted(version));
        }
        if self.s.commit > self.s.noted && self.s.settle_at.is_none() {
            self.s.settle_at = Some(self.now.at.after(self.s.cfg.timeouts.settle));
        }
        self.deliver();
    }

    /// Commits the pending membership if another node already knows that it is committed. `known`
    /// is the version of the newest committed membership that the other node knows.
    pub(crate) fn commit_pending(&mut self, known: Txid) {
        let pending = self.s.ensemble.pending().map(|membership| membership.version());
        if pending == Some(known) {
            self.commit(known);
        }
    }

    /// Writes the commit index to disk.
    fn note_commit(&mut self) {
        let upto = self.s.noting();
        if !upto.is_zero() {
            let id = self.persist(Record::Commit(upto));
            self.s.activates(id, upto);
        }
    }

    /// Writes the commit index to disk after a burst of entries, once the disk is idle. On a busy
    /// disk, this record would delay the next entries.
    pub(crate) fn settle(&mut self) {
        if self.s.settle_at.take_if(|at| *at <= self.now.at).is_none() {
            return;
        }
        if !self.s.ledger.is_clean() {
            self.s.settle_at = Some(self.now.at.after(self.s.cfg.timeouts.settle));
        } else if self.s.commit > self.s.noted {
            self.note_commit();
        }
    }

    /// Applies the committed entries that are on disk, in order. Does nothing unless the node
    /// serves clients, or is being synchronised and knows which entries are committed.
    pub(crate) fn deliver(&mut self) {
        if !self.s.serving && !self.s.catching_up {
            return;
        }
        let upto = self.s.commit.min(self.s.durable);
        planted!(ApplyBeforeDurable: upto = self.s.commit);
        self.apply(upto);
    }

    /// Applies the entries up to `upto`. The caller must know that they are committed.
    pub(crate) fn apply(&mut self, upto: Txid) {
        if upto <= self.s.applied.txid {
            return;
        }
        for entry in self.s.log.after(self.s.applied.txid) {
            if entry.txid > upto {
                break;
            }
            let ticket = entry.origin.and_then(|origin| self.s.requests.applied(origin));
            let at = entry.position();
            self.s.applied = at;
            self.s.applied_bytes += entry.size();
            self.s.compaction.applied(entry.size());
            self.out.call(Upcall::Deliver { at, body: entry.body.clone(), ticket });
        }
        self.s.requests.readable(self.s.applied, self.out);
        self.checkpoint_if_due();
    }

    pub(crate) fn checkpoint_if_due(&mut self) {
        // While a snapshot is being installed, a checkpoint of the old state is useless.
        if self.s.installing.is_some()
            || !self.s.compaction.is_due(&self.s.cfg.limits, self.s.disk_short)
        {
            return;
        }
        let at = self.s.applied;
        let base = Base { at, membership: self.s.log.membership_at(at.txid) };
        self.s.compaction.begin(base, self.now.at, self.s.identity.incarnation);
        self.out.call(Upcall::Checkpoint(at));
    }

    /// Resubmits client writes after the node has joined a leader or become the leader. Only writes
    /// that the log lacks are resubmitted: they were certainly not executed.
    pub(crate) fn rejoin(&mut self) {
        let origins: Vec<Origin> =
            self.s.log.after(self.s.applied.txid).filter_map(|entry| entry.origin).collect();
        let again = self.s.requests.rejoin(origins.into_iter());
        if again > 0 {
            self.note(Note::Resubmitted(again));
        }
    }

    /// Allows the node to serve clients.
    pub(crate) fn serves(&mut self) {
        self.s.serving = true;
        self.s.ensemble.forget_advertised();
        self.s.standing.serves(self.now.at);
    }

    /// Makes this node prefer other candidates to `node` in the next elections, because `node`
    /// refused connections.
    pub(crate) fn shun(&mut self, node: NodeId) {
        let until = self.next_elections();
        self.s.standing.shun(node, until);
    }

    /// Makes this node ask other nodes not to elect it for a while, because no quorum joined it.
    pub(crate) fn abstain(&mut self) {
        let until = self.next_elections();
        self.s.standing.abstain(until);
    }

    /// The time until which a failed attempt to lead or follow affects elections. This period is
    /// long enough for several more attempts.
    fn next_elections(&self) -> Instant {
        const ATTEMPTS: u64 = 10;
        let init = self.s.cfg.timeouts.init.get();
        self.now.at.after(Micros::new(init.saturating_mul(ATTEMPTS)))
    }

    pub(crate) fn follower_info(&self) -> FollowerInfo {
        FollowerInfo {
            node: self.s.node(),
            cluster: self.s.cluster(),
            list: self.s.identity.list,
            incarnation: self.s.identity.incarnation,
            lives: self.s.lives.clone(),
            accepted: self.s.accepted(),
            membership: self.s.ensemble.committed().version(),
            versions: self.s.cfg.versions,
            client_addr: self.client_addr(),
        }
    }

    /// True if a peer claims to have promised an epoch so far above this node's own that elections
    /// cannot explain the difference.
    pub(crate) fn is_too_far(&self, accepted: Epoch) -> bool {
        const EPOCHS: u64 = 1 << 20;
        let own = self.s.accepted().max(self.s.epoch_floor);
        accepted.get().saturating_sub(own.get()) > EPOCHS
    }
}

/// Splits entries into groups of about `most` bytes, each for one disk record. Smaller records let
/// a slow disk report progress more often.
fn parts(entries: Vec<Entry>, most: usize) -> Vec<Vec<Entry>> {
    if entries.iter().map(Entry::size).sum::<usize>() <= most {
        return alloc::vec![entries];
    }
    let (mut parts, mut part, mut bytes) = (Vec::new(), Vec::new(), 0);
    for entry in entries {
        if !part.is_empty() && bytes + entry.size() > most {
            parts.push(core::mem::take(&mut part));
            bytes = 0;
        }
        bytes += entry.size();
        part.push(entry);
    }
    parts.push(part);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::words::{Txid, WallTime};

    #[test]
    fn many_entries_are_written_in_parts() {
        let mut end = Position::ZERO;
        let mut entry = |size: usize| {
            let txid = end.txid.next().unwrap_or(Txid::first(Epoch::new(1)));
            let body = Body::Command(alloc::vec![0; size].into());
            let entry = Entry::new(end, txid, WallTime::default(), None, body);
            end = entry.position();
            entry
        };
        let entries: Vec<Entry> = [10, 10, 5_000, 10, 400, 700, 10].map(&mut entry).into();
        let sizes =
            |most| -> Vec<usize> { parts(entries.clone(), most).iter().map(Vec::len).collect() };
        assert_eq!(sizes(usize::MAX), [7]);
        assert_eq!(sizes(1_000), [2, 1, 2, 2]);
        assert_eq!(sizes(0), [1; 7]);
        assert_eq!(parts(entries.clone(), 1_000).concat(), entries);
        assert_eq!(parts(Vec::new(), 0), [[]]);
    }
}
