//! Recovery: rebuilds a node's state by applying the records of its journal one by one. Real and
//! simulated disks share this code.

use crate::types::{BootToken, Epoch, NodeId, Txid};
use crate::zab::history::entry::{ContinuityError, Position};
use crate::zab::history::log::Log;
use crate::zab::history::record::{EpochPromise, Identity, LogBase, Record, RecoveredState};
use crate::zab::membership::boot_tokens::BootTokens;
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

/// The protocol state of a node that results from the journal records applied so far.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct JournalState {
    /// The highest promised epoch, and the leader to which it was promised.
    pub promise: Option<EpochPromise>,
    /// The last entered epoch: `current_epoch`.
    pub current: Epoch,
    /// A lower bound on the commit index.
    pub committed: Txid,
    /// The boot tokens of this disk: random numbers, one for each start of the node. They
    /// distinguish the disk from older copies.
    pub lives: BootTokens,
    /// True if the node has entered an epoch since its last start. In that case, a leader may have
    /// recorded the current boot token in its log.
    pub entered: bool,
    /// The log: all entries after the last pruned position or installed snapshot.
    pub log: Log,
    /// The id of the snapshot that was installed last, if any.
    pub installed: Option<u64>,
}

/// A record that contradicts the records before it. The journal is damaged, or was written by
/// faulty code. An automatic repair could lose acknowledged data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ReplayError {
    /// A promise of an epoch that is not above the previously promised epoch.
    Promise(Epoch),
    /// An entered epoch that is below the current epoch or above the promised one.
    Enter(Epoch),
    /// Entries that do not continue the log.
    Append(ContinuityError),
    /// A truncation to a position that is not in the log, or is below the known commit index.
    Truncate(Position),
    /// A prune to a position that is not in the log.
    Prune(Position),
    /// A snapshot whose last entry is not after the end of the log.
    Install(Position),
    /// A commit index beyond the end of the log.
    Commit(Txid),
}

impl fmt::Display for ReplayError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Promise(epoch) => write!(f, "a promise of {epoch} below an earlier promise"),
            Self::Enter(epoch) => write!(f, "epoch {epoch} was entered without its promise"),
            Self::Append(gap) => write!(f, "{gap}"),
            Self::Truncate(to) => write!(f, "a truncation to {}, which is not there", to.txid),
            Self::Prune(to) => write!(f, "a prune to {}, which is not there", to.txid),
            Self::Install(at) => write!(f, "a snapshot at {}, behind the log's end", at.txid),
            Self::Commit(txid) => write!(f, "a commit of {txid}, beyond the log's end"),
        }
    }
}

impl core::error::Error for ReplayError {}

impl JournalState {
    /// The state of a node whose journal has no records yet: an empty log that starts at `base`.
    pub fn new(base: LogBase) -> Self {
        Self {
            promise: None,
            current: Epoch::ZERO,
            committed: Txid::ZERO,
            lives: BootTokens::default(),
            entered: false,
            log: Log::new(base),
            installed: None,
        }
    }

    /// True if the node has never promised an epoch. In that case, no ensemble has formed with this
    /// disk, because an ensemble forms only after all initial voters have promised an epoch.
    pub fn is_blank(&self) -> bool {
        self.promise.is_none()
            && self.current == Epoch::ZERO
            && self.installed.is_none()
            && self.log.last() == Position::ZERO
    }

    /// Applies the next record. Fails if it contradicts the records before it.
    pub fn apply(&mut self, record: &Record) -> Result<(), ReplayError> {
        match record {
            Record::Promise(promise) => {
                if self.promise.is_some_and(|previous| previous.epoch >= promise.epoch) {
                    return Err(ReplayError::Promise(promise.epoch));
                }
                self.promise = Some(*promise);
            }
            Record::Append { entries, commit } => {
                for entry in entries {
                    self.log.append(entry.clone()).map_err(ReplayError::Append)?;
                }
                self.commit(*commit)?;
            }
            Record::Truncate(to) => {
                if self.log.position_at(to.txid) != Some(*to) || to.txid < self.committed {
                    return Err(ReplayError::Truncate(*to));
                }
                self.log.truncate(*to);
            }
            Record::Enter(epoch) => {
                let promised = self.promise.map_or(Epoch::ZERO, |promise| promise.epoch);
                if *epoch < self.current || *epoch > promised {
                    return Err(ReplayError::Enter(*epoch));
                }
                self.current = *epoch;
                self.entered = true;
            }
            Record::Install { base, stage: stage_id, .. } => {
                if base.at.txid <= self.log.last().txid {
                    return Err(ReplayError::Install(base.at));
                }
                self.log = Log::new(base.clone());
                self.installed = Some(*stage_id);
            }
            Record::Prune(base) => {
                if self.log.position_at(base.at.txid) != Some(base.at) {
                    return Err(ReplayError::Prune(base.at));
                }
                self.log.prune(base.at);
            }
            Record::Commit(txid) => self.commit(*txid)?,
            Record::Begin(boot_tokens) => {
                self.lives = boot_tokens.clone();
                self.entered = false;
            }
        }
        Ok(())
    }

    fn commit(&mut self, upto: Txid) -> Result<(), ReplayError> {
        if upto > self.log.last().txid {
            return Err(ReplayError::Commit(upto));
        }
        self.committed = self.committed.max(upto);
        Ok(())
    }

    /// Creates the record that holds the boot token of the node's next start. `boot_token` must be
    /// a new random number. The record must be durable before the node sends anything.
    pub fn boot_record(&self, node: NodeId, boot_token: BootToken) -> Record {
        let membership = self.log.membership_at(self.committed);
        let recorded = membership.members().get(&node).and_then(|member| member.life);
        Record::Begin(self.lives.after_boot(recorded, self.entered, boot_token))
    }

    /// The records of a shorter journal with the same content. The first is a [`Record::Prune`]:
    /// pass its base to [`Self::new`] when you replay them.
    ///
    /// They contain no [`Record::Install`]. So they may replace the journal only after the state
    /// store has durably switched to the snapshot [`Self::installed`].
    pub fn to_records(&self) -> Vec<Record> {
        let mut records = vec![Record::Prune(self.log.base().clone())];
        records.extend(self.promise.map(Record::Promise));
        if !self.entered && self.current != Epoch::ZERO {
            records.push(Record::Enter(self.current));
        }
        records.push(Record::Begin(self.lives.clone()));
        if self.entered {
            records.push(Record::Enter(self.current));
        }
        records.extend(self.log.iter().map(|entry| Record::append(vec![entry.clone()])));
        if self.committed != Txid::ZERO {
            records.push(Record::Commit(self.committed));
        }
        records
    }

    /// Completes the recovery, and returns the content of the disk, from which the node is
    /// restored. `applied` is the position of the last entry that the state store contains.
    pub fn into_recovered(self, identity: Identity, applied: Position) -> RecoveredState {
        RecoveredState {
            identity,
            promise: self.promise,
            current: self.current,
            committed: self.committed,
            lives: self.lives,
            base: self.log.base().clone(),
            entries: self.log.iter().cloned().collect(),
            applied,
        }
    }
}
