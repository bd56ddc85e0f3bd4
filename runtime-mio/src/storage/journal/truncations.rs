//! Records where the log was truncated, so that a reader of the journal can skip removed entries.

use zabkeeper_core::types::Txid;
use zabkeeper_core::zab::{LogBase, Position, Record};

/// Maximum number of truncations in [`Truncations`]. One more truncation clears the list, and
/// entries written before that truncation can no longer be read.
const MAX_TRUNCATIONS: usize = 32;

/// The truncations in the readable part of the journal.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Truncations {
    /// The LSN at which the readable part of the journal begins.
    pub start_lsn: u64,
    /// The end of the log at `start_lsn`. If the record at `start_lsn` is a truncation or installs
    /// a snapshot, this is the end of the log after that record.
    pub log_end: Position,
    /// The truncations after `start_lsn`.
    pub points: Vec<TruncationPoint>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct TruncationPoint {
    pub lsn: u64,
    pub last_kept: Txid,
}

impl Truncations {
    /// Records a truncation or an installed snapshot at `lsn`.
    pub(crate) fn on_record(&mut self, record: &Record, lsn: u64) {
        match record {
            Record::Truncate(to) if self.points.len() < MAX_TRUNCATIONS => {
                self.points.push(TruncationPoint { lsn, last_kept: to.txid })
            }
            Record::Truncate(at) | Record::Install { base: LogBase { at, .. }, .. } => {
                *self = Self { start_lsn: lsn, log_end: *at, points: Vec::new() };
            }
            _ => {}
        }
    }

    /// Forgets truncations before the LSN `start_lsn`, because the older segments no longer exist.
    /// `log_end` is the end of the log at that LSN.
    pub(crate) fn forget_before(&mut self, start_lsn: u64, log_end: Position) {
        if self.points.iter().any(|point| point.lsn < start_lsn) {
            self.points.retain(|point| point.lsn >= start_lsn);
            self.start_lsn = start_lsn;
            self.log_end = log_end;
        }
    }

    /// True if no later truncation has removed the entry `txid`, which was written at `lsn`.
    pub(super) fn entry_survives(&self, lsn: u64, txid: Txid) -> bool {
        !self.points.iter().any(|point| point.lsn >= lsn && point.last_kept < txid)
    }
}
