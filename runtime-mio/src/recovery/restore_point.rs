//! Records that an operator has created an ensemble with `restore` or `recover`, so that servers
//! which return with earlier data give way to it.

use serde::{Deserialize, Serialize};
use zabkeeper_core::types::Txid;
use zabkeeper_core::zab::{Entry, Log};

/// JSON in the data directory.
pub const RESTORE_POINT_FILE: &str = "restored-from";
/// Limits the size of a restore point, which is part of each report.
const MAX_EPOCHS: usize = 32;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RestorePoint {
    /// The new ensemble.
    pub cluster: u64,
    /// Comes from the clock, so no decision may rest on it. It is a part of the stored file.
    pub first_revision: u64,
    /// The ensemble from which the data comes, if any, and how far that had come.
    pub source_cluster: Option<u64>,
    pub source_epoch: u64,
    pub source_revision: u64,
    /// The last epochs in the log of the source. A backup has no log.
    #[serde(default)]
    pub source_log: Vec<EpochSummary>,
}

/// The entries that a log has of one epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EpochSummary {
    pub epoch: u64,
    pub last_counter: u64,
    /// The digest of the history up to the first of these entries, unless that has been pruned. It
    /// tells two leaders apart if old copies of directories have used the epoch again.
    pub first_digest: Option<u64>,
}

impl RestorePoint {
    /// True after `restore`, and false after `recover`.
    pub const fn is_from_backup(&self) -> bool {
        self.source_log.is_empty()
    }

    /// True if the log of the source shows that it lacks some of these entries.
    pub fn source_lacks(&self, entries: EpochSummary) -> bool {
        let Some(source) = self.source_log.iter().find(|source| source.epoch == entries.epoch)
        else {
            return self.source_log.iter().any(|source| source.epoch < entries.epoch);
        };
        let digests = source.first_digest.zip(entries.first_digest);
        source.last_counter < entries.last_counter
            || digests.is_some_and(|(one, other)| one != other)
    }
}

impl EpochSummary {
    /// `last` is the last entry that the log has of the epoch.
    pub fn of(log: &Log, last: Txid) -> Self {
        // An empty log ends in epoch 0, which has no first entry.
        let first = Txid::new(last.epoch(), 1).and_then(|txid| log.position_at(txid));
        Self {
            epoch: last.epoch().get(),
            last_counter: last.counter(),
            first_digest: first.map(|position| position.chain.get()),
        }
    }

    /// The last epochs of a log, newest first.
    pub fn list(log: &Log) -> Vec<Self> {
        let positions = log.iter().rev().map(Entry::position).chain([log.base().at]);
        let mut ends: Vec<_> = positions.map(|position| position.txid).collect();
        ends.dedup_by_key(|txid| txid.epoch());
        ends.into_iter().take(MAX_EPOCHS).map(|last| Self::of(log, last)).collect()
    }
}
