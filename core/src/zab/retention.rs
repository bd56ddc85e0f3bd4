//! Limits the size of the log: checkpoints of the application's state, pruning, and flow control
//! for new entries.

use crate::words::{Instant, Micros, Txid};
use crate::zab::compaction::Compaction;
use crate::zab::cx::Cx;
use crate::zab::event::Action;
use crate::zab::history::storage::{Base, Keep, Record};
use crate::zab::note::Note;
use crate::zab::state::{Pin, State};

impl State {
    /// The last entry whose effects are known to be durable in the state store.
    pub(crate) fn checkpointed(&self) -> Txid {
        self.compaction.durable
    }

    /// The start of the log on disk.
    pub(crate) fn pruned(&self) -> Txid {
        self.compaction.start
    }

    /// The time at which the node halts because its state store hangs, unless the store makes
    /// progress first. `None` if no checkpoint is being written, or if the node can accept entries
    /// without waiting for the store.
    pub(crate) fn choked_at(&self) -> Option<Instant> {
        let patience = Micros::new(self.cfg.timeouts.disk.get().saturating_mul(2));
        let hangs_at = self.compaction.hangs_at(patience);
        hangs_at.filter(|_| self.compaction.room(self.log_limit()) == 0)
    }

    /// True if this node's disk or memory has no room for more data.
    pub(crate) fn is_short_of_space(&self) -> bool {
        self.disk_short || self.state_full
    }

    /// The size in bytes of the new entries that this node can accept now. The size depends on the
    /// backlogs of the node's journal, application and state store.
    pub(crate) fn room(&self) -> usize {
        let limit = self.log_limit();
        self.compaction.room(limit).min(limit / 4).saturating_sub(self.backlog())
    }

    /// True if the node should receive no more history for now, because too many applied entries
    /// are not saved in the state store yet.
    pub(crate) fn is_behind(&self) -> bool {
        self.compaction.room(self.log_limit()) == 0
    }

    /// The size in bytes of the entries that are logged but not applied.
    fn backlog(&self) -> usize {
        self.log.bytes() - self.applied_bytes
    }

    /// Flow control: the size in bytes of the entries that this node can accept, as reported to its
    /// leader. `None` if no limit is needed.
    pub(crate) fn short_of_room(&self) -> Option<u64> {
        let room = self.compaction.room(self.log_limit()).saturating_sub(self.backlog());
        (room < self.log_limit() / 4).then_some(room as u64)
    }

    /// The maximum total size in bytes of the log entries that are not saved in the state store
    /// yet.
    fn log_limit(&self) -> usize {
        let limits = &self.cfg.limits;
        limits.retain_bytes.max(limits.checkpoint_bytes).saturating_mul(4)
    }

    /// The log entries that stay on disk for followers when the log is pruned. `None` if the size
    /// of the state is unknown.
    ///
    /// For absent followers, the disk keeps the newest entries, up to a share of the state's size.
    /// A follower that needs older entries gets a snapshot, which is cheaper. For a follower that
    /// is connected, the limit is higher, and grows with the follower's progress. But it never
    /// exceeds the size of a large state, so that a slow follower cannot fill this node's disk.
    fn keep(&self, pin: Option<Pin>) -> Option<Keep> {
        const SHARE: usize = 3;
        /// The limit for a connected follower if the state is smaller than this.
        const SMALL_STATE: usize = 96 << 20;
        let limits = &self.cfg.limits;
        let weight = self.weight?;
        let share = (weight / SHARE).max(limits.checkpoint_bytes).min(limits.journal_bytes);
        planted!(KeepNothing: pin = None);
        let worth = pin.map_or(0, |pin| pin.worth.min(weight));
        let lag = limits.journal_bytes.min(weight.max(SMALL_STATE));
        let most = lag.max(self.log_limit() / 2).max(worth);
        Some(Keep { after: pin.map(|pin| pin.at), most: most as u64, bytes: share as u64 })
    }

    /// The size in bytes up to which the log in memory keeps applied entries that followers need.
    /// If the log grows larger, its oldest entries are removed from memory, and followers get them
    /// from disk.
    pub(crate) fn pin_limit(&self) -> usize {
        self.cfg.limits.retain_bytes.saturating_mul(4)
    }
}

impl Cx<'_> {
    /// Handles a finished checkpoint: the state store has everything up to `upto`.
    pub(crate) fn checkpointed(&mut self, upto: Txid, pin: Option<Pin>) {
        let base = self.s.compaction.finish(self.now.at);
        if upto < self.s.compaction.start || self.s.installing.is_some() {
            return; // This checkpoint began before the last snapshot was installed.
        }
        self.s.compaction.durable = self.s.compaction.durable.max(upto);
        self.prune(base, pin);
        self.checkpoint_if_due();
    }

    /// Allows the disk to delete the log entries up to the start of the log in memory, or up to the
    /// last checkpoint if that is older. `saved` is the position of the checkpoint that has just
    /// finished. The disk still keeps the entries that a follower needs (`pin`).
    pub(crate) fn prune(&mut self, saved: Option<Base>, pin: Option<Pin>) {
        let Compaction { durable, start, .. } = self.s.compaction;
        let memory = self.s.log.base();
        let in_memory = planted!(PruneUnsaved, memory.at.txid <= durable => true);
        let base = match saved {
            _ if in_memory => memory.clone(),
            Some(saved) if saved.at.txid <= durable => saved,
            _ => return,
        };
        if base.at.txid > start {
            self.s.compaction.start = base.at.txid;
            self.note(Note::Pruned(base.at.txid));
            self.s.kept = None;
            self.keep_log(pin);
            self.persist(Record::Prune(base));
        }
    }

    /// Tells the disk which old log entries the followers need, if that has changed. While space is
    /// short, the disk removes the other old entries.
    pub(crate) fn keep_log(&mut self, pin: Option<Pin>) {
        let keep = self.s.keep(pin);
        if let Some(keep) = keep.filter(|_| keep != self.s.kept) {
            self.s.kept = Some(keep);
            self.out.push(Action::KeepLog(keep));
        }
    }

    /// If the log in memory exceeds one of its limits by more than an eighth, removes the oldest
    /// applied entries until the log is within the limits. Keeps the entries that a follower needs,
    /// unless the log is larger than [`State::pin_limit`].
    pub(crate) fn forget(&mut self, pin: impl FnOnce() -> Option<Pin>) {
        let limits = &self.s.cfg.limits;
        let (mut bytes, mut entries) = (self.s.log.bytes(), self.s.log.len());
        if bytes <= limits.retain_bytes / 8 * 9 && entries <= limits.retain_entries / 8 * 9 {
            return;
        }
        let most = planted!(FollowerPinsLog, self.s.pin_limit() => usize::MAX);
        let pin = pin().filter(|_| bytes <= most);
        let applied = self.s.applied.txid;
        let limit = pin.map_or(applied, |pin| pin.at).min(applied);
        let mut to = self.s.log.base().at;
        for entry in self.s.log.iter() {
            let enough = bytes <= limits.retain_bytes && entries <= limits.retain_entries;
            if enough || entry.txid > limit {
                break;
            }
            bytes -= entry.size();
            entries -= 1;
            to = entry.position();
        }
        if to.txid > self.s.log.base().at.txid {
            let before = self.s.log.bytes();
            self.s.log.prune(to);
            self.s.applied_bytes -= before - self.s.log.bytes();
        }
    }
}
