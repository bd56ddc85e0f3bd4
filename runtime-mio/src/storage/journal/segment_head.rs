//! Summarises all earlier segments in the head of a new segment.

use super::truncations::Truncations;
use std::sync::Arc;
use zabkeeper_core::types::{Epoch, Txid, Version};
use zabkeeper_core::zab::{
    BootTokens, ContinuityError, EntryBody, EpochPromise, Identity, JournalState, LogBase,
    Membership, Position, Record, ReplayError,
};

/// The first record of every segment: the protocol's state at the start of the segment, without the
/// log entries. Recovery begins with the head of the oldest segment, and reads the log entries from
/// the records after it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct HeadRecord {
    /// The node and the disk to which the journal belongs.
    pub identity: Identity,
    /// The membership with which the directory was initialised.
    pub initial_membership: Arc<Membership>,
    /// The highest promised epoch, and its leader.
    pub promise: Option<EpochPromise>,
    /// The epoch that the node entered last (`current_epoch`).
    pub current_epoch: Epoch,
    /// The last entry that is known to be committed.
    pub committed: Txid,
    /// The random numbers that the node chose at its most recent starts. They distinguish this disk
    /// from older copies.
    pub boot_tokens: BootTokens,
    /// True if the node has entered an epoch since its last start.
    pub has_entered_epoch: bool,
    /// The current generation of the state store.
    pub generation: u64,
    /// The start of the log. Recovery uses it to detect missing segments.
    pub log_base: Txid,
    /// The truncations of the log. The reader of archived segments uses them to skip truncated
    /// entries.
    pub truncations: Truncations,
    /// The end of the log when the segment begins, and the membership at this position.
    pub log_end: LogBase,
}

/// Tracks the node's state, which is written to the head of the next segment.
#[derive(Clone, Debug)]
pub(crate) struct HeadTracker {
    head: HeadRecord,
    /// Memberships that a truncation could restore, oldest first. Each is stored with the position
    /// of the entry that created it. No truncation goes back beyond the first position.
    memberships: Vec<(Txid, Arc<Membership>)>,
}

impl HeadTracker {
    /// Starts to track the node's state, beginning with the state in the head of a segment.
    pub(crate) fn new(head: HeadRecord) -> Self {
        let membership = (head.log_end.at.txid, head.log_end.membership.clone());
        Self { head, memberships: vec![membership] }
    }

    /// The head for a segment that begins at the current end of the journal.
    pub(crate) fn head(&self) -> &HeadRecord {
        &self.head
    }

    /// Forgets the truncations before the LSN `start_lsn`. `log_end` is the end of the log at that
    /// LSN. Call this only at the start of a new segment, because that is where recovery repeats
    /// the call.
    pub(crate) fn forget_truncations(&mut self, start_lsn: u64, log_end: Position) {
        self.head.truncations.forget_before(start_lsn, log_end);
    }

    /// The end of the log.
    pub(crate) fn last_position(&self) -> Position {
        self.head.log_end.at
    }

    /// A feature level that the ensemble has certainly reached. An entry that is only appended does
    /// not count, because it can still be truncated.
    pub(crate) fn committed_level(&self) -> Version {
        let committed = self.head.committed.max(self.head.log_base);
        let membership = self.memberships.iter().rfind(|(at, _)| *at <= committed);
        // A node that joins knows the level before it receives the state.
        let initial_level = self.head.initial_membership.level();
        membership.map_or(initial_level, |(_, membership)| membership.level().max(initial_level))
    }

    /// The protocol's state from which recovery starts if the oldest segment has this head.
    pub(crate) fn to_journal_state(&self) -> JournalState {
        let mut state = JournalState::new(self.head.log_end.clone());
        state.promise = self.head.promise;
        state.current = self.head.current_epoch;
        state.committed = self.head.committed;
        state.lives = self.head.boot_tokens.clone();
        state.entered = self.head.has_entered_epoch;
        state.installed = (self.head.generation > 0).then_some(self.head.generation);
        state
    }

    /// Applies a record at `lsn`. Refuses entries that do not continue the log, because a journal
    /// with such entries could not be read again.
    pub(crate) fn apply(&mut self, record: &Record, lsn: u64) -> Result<(), ReplayError> {
        self.head.truncations.on_record(record, lsn);
        match record {
            Record::Promise(promise) => self.head.promise = Some(*promise),
            Record::Enter(epoch) => {
                self.head.current_epoch = *epoch;
                self.head.has_entered_epoch = true;
            }
            Record::Commit(txid) => self.head.committed = self.head.committed.max(*txid),
            Record::Begin(boot_tokens) => {
                self.head.boot_tokens = boot_tokens.clone();
                self.head.has_entered_epoch = false;
            }
            Record::Append { entries, commit } => {
                self.head.committed = self.head.committed.max(*commit);
                for entry in entries {
                    let last_txid = self.last_position().txid;
                    if entry.prev != last_txid {
                        let claimed_prev = entry.prev;
                        return Err(ReplayError::Append(ContinuityError::NotNext {
                            claims: claimed_prev,
                            ends: last_txid,
                        }));
                    }
                    match &entry.body {
                        EntryBody::Membership(membership) => {
                            self.memberships.push((entry.txid, membership.clone()));
                        }
                        EntryBody::Lives(boot_tokens) => {
                            if let Some((_, membership)) = self.memberships.last() {
                                let boot_tokens = [(entry.txid, boot_tokens.as_slice())];
                                let membership = membership.clone().with_boot_tokens(boot_tokens);
                                self.memberships.push((entry.txid, membership));
                            }
                        }
                        EntryBody::Command(_) => {}
                    }
                    self.head.log_end.at = entry.position();
                }
            }
            Record::Truncate(to) => {
                if to.txid > self.last_position().txid {
                    return Err(ReplayError::Truncate(*to));
                }
                self.head.log_end.at = *to;
                while self.memberships.len() > 1
                    && self.memberships.last().is_some_and(|(at, _)| *at > to.txid)
                {
                    self.memberships.pop();
                }
            }
            Record::Install { base, stage, .. } => {
                self.head.generation = *stage;
                self.head.log_base = base.at.txid;
                self.head.log_end.at = base.at;
                self.memberships = vec![(base.at.txid, base.membership.clone())];
            }
            Record::Prune(base) => {
                let is_pruned = |(at, _): &&(Txid, _)| *at <= base.at.txid;
                let pruned_count = self.memberships.iter().take_while(is_pruned).count();
                self.memberships.drain(..pruned_count.saturating_sub(1));
                self.head.log_base = base.at.txid;
            }
        }
        if let Some((_, membership)) = self.memberships.last() {
            self.head.log_end.membership = membership.clone();
        }
        Ok(())
    }
}
