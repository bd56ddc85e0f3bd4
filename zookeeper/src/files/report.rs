//! What a load reports besides the tree.

use super::error::{FileError, Location};
use std::fmt;

/// The state of a running load.
#[derive(Clone, Copy, Debug)]
pub struct Progress<'a> {
    /// The file that is being read.
    pub file: &'a str,
    /// The current number of nodes.
    pub nodes: usize,
    /// The number of transactions that have been applied.
    pub transactions: u64,
}

/// The number of nodes or transactions between two reports of [`Progress`].
pub(super) const PROGRESS_INTERVAL_RECORDS: u64 = 4096;

/// The sources of a loaded tree.
#[derive(Debug, Default)]
pub struct LoadReport {
    /// The snapshot with which the replay began, if there was one.
    pub snapshot: Option<String>,
    /// The logs that were read, in order.
    pub logs: Vec<String>,
    /// The number of transactions that were applied.
    pub transactions: u64,
    /// True if the tree matches the digest that ZooKeeper, since 3.6, adds to its transactions.
    pub is_digest_verified: bool,
    /// Irregularities that the user should know about.
    pub notes: Vec<Note>,
}

/// An irregularity that also occurs when no data is missing.
#[derive(Debug)]
#[allow(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum Note {
    IgnoredFile(String),
    SkippedSnapshot(FileError),
    NoSnapshot,
    EmptyLog(String),
    TornRecord(Location),
    SnapshotDetachedFromLogs { zxid: i64 },
    EpochsWithoutTxns { previous: i64, next: i64 },
    OldTtlEncoding { nodes: usize },
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::IgnoredFile(file) => {
                write!(f, "ignored {file}, because ZooKeeper gives no file such a name")
            }
            Self::SkippedSnapshot(damage) => {
                f.write_str("replayed the logs in place of an incomplete snapshot: ")?;
                damage.write_cause(f)
            }
            Self::NoSnapshot => f.write_str("without a snapshot, the logs began at an empty tree"),
            Self::EmptyLog(file) => write!(f, "{file} contains no transaction"),
            Self::TornRecord(location) => {
                write!(f, "{location}: ignored a last record that was not written completely")
            }
            Self::SnapshotDetachedFromLogs { zxid } => write!(
                f,
                "no log contains the snapshot's zxid {zxid:#x} or the next one. Either the \
                 snapshot came from the leader, or a log is missing"
            ),
            Self::EpochsWithoutTxns { previous, next } => write!(
                f,
                "zxid {next:#x} follows {previous:#x}. Either the epochs between them had no \
                 transactions, or a log is missing"
            ),
            Self::OldTtlEncoding { nodes } => {
                write!(f, "nodes that were read as TTL nodes of ZooKeeper 3.5.3: {nodes}")
            }
        }
    }
}
