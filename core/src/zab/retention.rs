//! Limits the size of the log: checkpoints of the application's state, pruning, and flow control
//! for new entries.

use crate::types::{Instant, Micros, Txid};
use crate::zab::checkpoint::{Checkpointer, interval_factor};
use crate::zab::context::Context;
use crate::zab::event::Action;
use crate::zab::history::record::{LogBase, Record, Retention};
use crate::zab::message::ROOM_TO_KEEP_UP;
use crate::zab::note::Note;
use crate::zab::state::{NodeState, RetentionHold};

impl NodeState {
    /// The last entry whose effects are known to be durable in the state store.
    pub(crate) fn checkpointed_upto(&self) -> Txid {
        self.checkpointer.checkpointed_upto
    }

    /// The start of the log on disk.
    pub(crate) fn pruned_upto(&self) -> Txid {
        self.checkpointer.log_start
    }

    pub(crate) fn is_checkpoint_due(&self) -> bool {
        let factor = interval_factor(&self.cfg.limits, self.state_bytes);
        self.checkpointer.is_due(&self.cfg.limits, factor, self.space_usage.is_disk_low)
    }

    /// The time at which the node halts because its state store hangs, unless the store makes
    /// progress first. `None` if no checkpoint is being written, or if the node can accept entries
    /// without waiting for the store.
    pub(crate) fn store_stall_deadline(&self) -> Option<Instant> {
        let timeout = Micros::new(self.cfg.timeouts.disk.get().saturating_mul(2));
        let deadline = self.checkpointer.stall_deadline(timeout)?;
        self.is_store_lagging().then_some(deadline)
    }

    /// True if this node's disk or memory has no space for more data.
    pub(crate) fn is_out_of_space(&self) -> bool {
        self.space_usage.is_disk_low || self.space_usage.is_state_full
    }

    /// The size in bytes of the new entries that this node can accept now. The size depends on the
    /// backlogs of the node's journal, application and state store.
    pub(crate) fn write_budget_bytes(&self) -> usize {
        let unflushed_bytes = mutant!(BudgetIgnoresUnflushed, self.applied_unflushed_bytes => 0);
        let journal_budget = (self.max_unsaved_bytes() / 4).saturating_sub(unflushed_bytes);
        self.apply_budget_bytes().min(journal_budget).saturating_sub(self.unapplied_bytes())
    }

    /// True if the node should receive no more history for now, because too many applied entries
    /// are not saved in the state store yet.
    pub(crate) fn is_store_lagging(&self) -> bool {
        self.apply_budget_bytes() == 0
    }

    fn apply_budget_bytes(&self) -> usize {
        self.checkpointer.apply_budget_bytes(self.scaled_max_unsaved_bytes())
    }

    /// The budget grows with the interval, or writes would stop before a checkpoint is due.
    fn scaled_max_unsaved_bytes(&self) -> usize {
        self.max_unsaved_bytes().saturating_mul(interval_factor(&self.cfg.limits, self.state_bytes))
    }

    fn unapplied_bytes(&self) -> usize {
        self.log.bytes() - self.applied_bytes
    }

    /// Flow control: the size in bytes of the entries that this node can accept, as reported to its
    /// leader. `None` if no limit is needed.
    ///
    /// The nodes write their checkpoints at different times. A follower that kept to the pace of
    /// its own would fall behind the others, and its clients would wait until it had caught up.
    pub(crate) fn advertised_budget_bytes(&self) -> Option<u64> {
        let budget = self.apply_budget_bytes().saturating_sub(self.unapplied_bytes());
        let max_budget = self.checkpointer.max_apply_budget_bytes(self.scaled_max_unsaved_bytes());
        if budget == 0 && mutant!(PaceEveryFollower, max_budget > self.unapplied_bytes() => false) {
            return Some(ROOM_TO_KEEP_UP);
        }
        (budget < self.max_unsaved_bytes() / 4).then_some(budget as u64)
    }

    /// The maximum total size in bytes of the log entries that are not saved in the state store
    /// yet, before [`interval_factor`] is applied.
    fn max_unsaved_bytes(&self) -> usize {
        let limits = &self.cfg.limits;
        limits.retain_bytes.max(limits.min_checkpoint_bytes()).saturating_mul(4)
    }

    /// The log entries that stay on disk for followers when the log is pruned. `None` if the size
    /// of the state is unknown.
    ///
    /// For absent followers, the disk keeps the newest entries, up to a share of the state's size.
    /// A follower that needs older entries gets a snapshot, which is cheaper. For a follower that
    /// is connected, the limit is higher, and grows with the follower's progress. But it never
    /// exceeds the size of a large state, so that a slow follower cannot fill this node's disk.
    fn log_retention(&self, hold: Option<RetentionHold>) -> Option<Retention> {
        const STATE_TO_RETAINED_RATIO: usize = 3;
        /// The limit for a connected follower if the state is smaller than this.
        const MIN_RETENTION_HOLD_BYTES: usize = 96 << 20;
        let limits = &self.cfg.limits;
        let state_bytes = self.state_bytes?;
        let retained_bytes = (state_bytes / STATE_TO_RETAINED_RATIO)
            .max(limits.min_checkpoint_bytes())
            .min(limits.journal_bytes);
        mutant!(KeepNothing: hold = None);
        let credit_bytes = hold.map_or(0, |hold| hold.credit_bytes.min(state_bytes));
        let max_lag_bytes = limits.journal_bytes.min(state_bytes.max(MIN_RETENTION_HOLD_BYTES));
        let max_hold_bytes = max_lag_bytes.max(self.max_unsaved_bytes() / 2).max(credit_bytes);
        Some(Retention {
            after: hold.map(|hold| hold.after),
            most: max_hold_bytes as u64,
            bytes: retained_bytes as u64,
        })
    }

    /// The size in bytes up to which the log in memory keeps applied entries that followers need.
    /// If the log grows larger, its oldest entries are removed from memory, and followers get them
    /// from disk.
    ///
    /// Reads from a saturated disk wait behind its writes, so a short delay must not send a follower
    /// there. The size includes the entries that are not flushed yet, so it is twice their limit,
    /// unless memory is short. A full disk gets no such allowance, because the disk must keep
    /// whatever is in memory.
    pub(crate) fn max_memory_log_bytes(&self) -> usize {
        const STATE_LIMIT_DIVISOR: usize = 8;
        let limits = &self.cfg.limits;
        let min_bytes = limits.retain_bytes.saturating_mul(4);
        mutant!(EvictNeededEntries => return min_bytes);
        if self.space_usage.is_disk_low {
            return min_bytes;
        }
        (self.max_unsaved_bytes() / 2).min(limits.state_bytes / STATE_LIMIT_DIVISOR).max(min_bytes)
    }
}

impl Context<'_> {
    /// Handles a finished checkpoint: the state store has everything up to `upto`.
    pub(crate) fn on_checkpointed(&mut self, upto: Txid, hold: Option<RetentionHold>) {
        let base = self.state.checkpointer.finish(self.now.at);
        if upto < self.state.checkpointer.log_start || self.state.snapshot.pending_install.is_some()
        {
            return; // This checkpoint began before the last snapshot was installed.
        }
        self.state.checkpointer.checkpointed_upto =
            self.state.checkpointer.checkpointed_upto.max(upto);
        self.prune_journal(base, hold);
        self.checkpoint_if_due();
    }

    /// Allows the disk to delete the log entries up to the start of the log in memory, or up to the
    /// last checkpoint if that is older. `checkpoint_base` is the position of the checkpoint that
    /// has just finished. The disk still keeps the entries that a follower needs (`hold`).
    pub(crate) fn prune_journal(
        &mut self,
        checkpoint_base: Option<LogBase>,
        hold: Option<RetentionHold>,
    ) {
        let Checkpointer { checkpointed_upto, log_start, .. } = self.state.checkpointer;
        let memory_base = self.state.log.base();
        let is_memory_base_saved = memory_base.at.txid <= checkpointed_upto;
        mutant!(PruneUnsaved: is_memory_base_saved = true);
        let base = match checkpoint_base {
            _ if is_memory_base_saved => memory_base.clone(),
            Some(checkpoint_base) if checkpoint_base.at.txid <= checkpointed_upto => {
                checkpoint_base
            }
            _ => return,
        };
        if base.at.txid > log_start {
            self.state.checkpointer.log_start = base.at.txid;
            self.note(Note::Pruned(base.at.txid));
            self.state.space_usage.last_retention = None;
            self.update_retention(hold);
            self.persist(Record::Prune(base));
        }
    }

    /// Tells the disk which old log entries the followers need, if that has changed. While space is
    /// short, the disk removes the other old entries.
    pub(crate) fn update_retention(&mut self, hold: Option<RetentionHold>) {
        let retention = self.state.log_retention(hold);
        if let Some(retention) = retention
            && Some(retention) != self.state.space_usage.last_retention
        {
            self.state.space_usage.last_retention = Some(retention);
            self.out.push(Action::KeepLog(retention));
        }
    }

    /// If the log in memory exceeds one of its limits by more than an eighth, removes the oldest
    /// applied entries until the log is within the limits. Of the entries that were not sent to all
    /// connected followers, keeps the newest up to [`NodeState::max_memory_log_bytes`]. So a follower
    /// that is far behind does not cost the others their entries.
    pub(crate) fn trim_memory_log(&mut self, sent_to_all: impl FnOnce() -> Option<Txid>) {
        let limits = &self.state.cfg.limits;
        let mut bytes = self.state.log.bytes();
        let mut entries = self.state.log.len();
        let with_slack = |limit: usize| limit / 8 * 9;
        if bytes <= with_slack(limits.retain_bytes) && entries <= with_slack(limits.retain_entries)
        {
            return;
        }
        let max_hold_bytes = self.state.max_memory_log_bytes();
        mutant!(FollowerPinsLog: max_hold_bytes = usize::MAX);
        let sent_to_all = sent_to_all();
        // Followers get the removed entries from the disk, so these must be there.
        let removable = self.state.applied.txid.min(self.state.durable_txid);
        mutant!(EvictUnflushed: removable = self.state.applied.txid);
        let mut to = self.state.log.base().at;
        for entry in self.state.log.iter() {
            let is_within_limits = bytes <= limits.retain_bytes && entries <= limits.retain_entries;
            let is_held =
                bytes <= max_hold_bytes && sent_to_all.is_some_and(|sent| entry.txid > sent);
            if is_within_limits || is_held || entry.txid > removable {
                break;
            }
            bytes -= entry.size();
            entries -= 1;
            to = entry.position();
        }
        if to.txid > self.state.log.base().at.txid {
            let bytes_before = self.state.log.bytes();
            self.state.log.prune(to);
            self.state.applied_bytes -= bytes_before - self.state.log.bytes();
        }
    }
}
