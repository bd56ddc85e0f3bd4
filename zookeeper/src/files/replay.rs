//! Applies the logs to a snapshot, and checks that no transaction is missing.
//!
//! Within an epoch, consecutive zxids prove this. But nothing marks the end of an epoch, so a log
//! that is missing there shows only in versions that skip a number, and in ZooKeeper's digests.

use super::error::{FileError, Location, Problem};
use super::fuzzy_tree::FuzzyTree;
use super::input::FileOpener;
use super::log::{LogItem, LogReader};
use super::names::DataFile;
use super::report::{LoadReport, Note, PROGRESS_INTERVAL_RECORDS, Progress};
use super::snapshot::Snapshot;
use super::tree_digest::matches_digest;
use super::txn::{RawTxn, Txn, TxnHeader};
use super::zxid::{epoch, is_epoch_start, is_first, is_successor};
use crate::data_tree::DataTree;
use std::collections::VecDeque;
use std::mem;

/// Each check takes two passes over the tree. After this many, only the last digest is checked.
const MAX_CHECKED_EPOCH_CHANGES: usize = 8;

/// Ten times ZooKeeper's default `globalOutstandingLimit`.
const MAX_RECENT_TXNS: usize = 10_000;

/// The headers and checksums of a log's latest transactions, sorted by zxid. A follower can log the
/// proposals twice that were outstanding when it got a snapshot from its leader.
#[derive(Default)]
struct RecentTxns(VecDeque<(TxnHeader, u64)>);

impl RecentTxns {
    /// Returns false for a repetition.
    fn insert(&mut self, txn: &RawTxn<'_>) -> bool {
        let entry = (txn.header, txn.checksum);
        if self.0.back().is_some_and(|(last, _)| last.zxid >= txn.header.zxid) {
            let index = self.0.partition_point(|(header, _)| header.zxid < txn.header.zxid);
            return self.0.get(index) != Some(&entry);
        }
        if self.0.len() == MAX_RECENT_TXNS {
            self.0.pop_front();
        }
        self.0.push_back(entry);
        true
    }
}

pub(super) struct Replay<'a> {
    tree: FuzzyTree,
    report: LoadReport,
    snapshot_zxid: i64,
    last_zxid: i64,
    /// The newest trace of a transaction in the snapshot.
    required_zxid: Option<(i64, Location)>,
    /// Damaged snapshots whose transaction has not been applied. A snapshot from the leader may be
    /// the only copy of the transactions before it, so the logs must contain exactly its zxid.
    uncovered_snapshots: Vec<DataFile<'a>>,
    /// True if a log has the snapshot's transaction or the next one, or is named after the next.
    has_log_at_snapshot: bool,
    last_logged_zxid: i64,
    /// What the digest of the tree should be now, and the record that says so.
    digest: Option<(i64, Location)>,
    /// True if the tree was right before a change of epoch, and no digest has followed yet. Later
    /// writes can hide a mismatch that begins there.
    must_match_next_digest: bool,
    checked_epoch_changes: usize,
    /// Doubts that a matching digest removes.
    doubts: Vec<Note>,
}

impl<'a> Replay<'a> {
    pub(super) fn from_snapshot(file: DataFile<'_>, snapshot: Snapshot) -> Self {
        let mut replay = Self::new(snapshot.tree, file.zxid);
        replay.report.snapshot = Some(file.name.into());
        replay.required_zxid = Some((snapshot.newest_zxid, snapshot.newest_zxid_location));
        replay
    }

    pub(super) fn without_snapshot(max_value_bytes: usize) -> Self {
        let mut replay = Self::new(FuzzyTree::with_built_in_nodes(max_value_bytes), 0);
        replay.report.notes.push(Note::NoSnapshot);
        replay.tree.checks_versions = true;
        replay.must_match_next_digest = true;
        replay
    }

    fn new(tree: FuzzyTree, snapshot_zxid: i64) -> Self {
        Self {
            tree,
            report: LoadReport::default(),
            snapshot_zxid,
            last_zxid: snapshot_zxid,
            required_zxid: None,
            uncovered_snapshots: Vec::new(),
            has_log_at_snapshot: false,
            last_logged_zxid: 0,
            digest: None,
            must_match_next_digest: false,
            checked_epoch_changes: 0,
            doubts: Vec::new(),
        }
    }

    /// `logs` and `skipped_snapshots` are sorted by zxid.
    pub(super) fn run(
        mut self,
        opener: &dyn FileOpener,
        logs: &[DataFile<'_>],
        skipped_snapshots: &[DataFile<'a>],
        progress: &mut dyn FnMut(Progress<'_>),
    ) -> Result<(DataTree, LoadReport), FileError> {
        let newer = skipped_snapshots.iter().filter(|file| file.zxid > self.snapshot_zxid);
        self.uncovered_snapshots = newer.rev().copied().collect();
        for log in &logs[self.first_needed_log(opener, logs)?..] {
            self.read_log(opener, *log, progress)?;
        }
        self.finish()
    }

    /// The last log that has transactions, and begins no later than directly after the snapshot.
    fn first_needed_log(
        &self,
        opener: &dyn FileOpener,
        logs: &[DataFile<'_>],
    ) -> Result<usize, FileError> {
        let early_logs = logs.iter().rev().filter(|log| log.zxid - 1 <= self.snapshot_zxid);
        for log in early_logs {
            if matches!(LogReader::open(opener, *log)?.read()?, LogItem::Txn(..)) {
                // Both directories can have a log of this name.
                return Ok(logs.partition_point(|other| other.zxid < log.zxid));
            }
        }
        Ok(0)
    }

    fn read_log(
        &mut self,
        opener: &dyn FileOpener,
        log: DataFile<'_>,
        progress: &mut dyn FnMut(Progress<'_>),
    ) -> Result<(), FileError> {
        self.report.logs.push(log.name.into());
        let mut reader = LogReader::open(opener, log)?;
        let mut records = 0_u64;
        let mut recent = RecentTxns::default();
        let torn_record = loop {
            if records.is_multiple_of(PROGRESS_INTERVAL_RECORDS) {
                let transactions = self.report.transactions;
                progress(Progress { file: log.name, nodes: self.tree.tree.len(), transactions });
            }
            match reader.read()? {
                LogItem::Txn(txn, _) if !recent.insert(&txn) => {}
                LogItem::Txn(txn, at) => self.handle_txn(&txn, &at).map_err(|it| at.error(it))?,
                LogItem::End { torn_record } => break torn_record,
            }
            records += 1;
        };
        // The name of an empty log still shows how far the server had come.
        if records == 0 && log.zxid > self.last_zxid {
            self.check_successor(log.zxid).map_err(|it| Location::start_of(log.name).error(it))?;
            self.has_log_at_snapshot |= log.zxid - 1 == self.snapshot_zxid;
        }
        if let Some(location) = torn_record {
            self.report.notes.push(Note::TornRecord(location));
        } else if records == 0 {
            self.report.notes.push(Note::EmptyLog(log.name.into()));
        }
        Ok(())
    }

    fn handle_txn(&mut self, raw: &RawTxn<'_>, location: &Location) -> Result<(), Problem> {
        let zxid = raw.header.zxid;
        self.last_logged_zxid = self.last_logged_zxid.max(zxid);
        if zxid == self.snapshot_zxid || Some(zxid) == self.snapshot_zxid.checked_add(1) {
            self.has_log_at_snapshot = true;
        }
        // Gaps do not matter here. A server that gets a snapshot from the leader continues its log.
        if zxid <= self.snapshot_zxid && self.report.transactions == 0 {
            if zxid == self.snapshot_zxid
                && let Ok((txn, digest)) = raw.decode()
            {
                self.expect_digest(&txn, digest, location);
            }
            return Ok(());
        }
        self.check_successor(zxid)?;
        if zxid - 1 != self.last_zxid {
            self.enter_epoch(zxid);
        }
        let (txn, digest) = raw.decode()?;
        self.tree.apply(raw.header, &txn, location)?;
        self.expect_digest(&txn, digest, location);
        let has_new_digest = digest.is_some() && !matches!(txn, Txn::Error { .. });
        if has_new_digest && mem::take(&mut self.must_match_next_digest) && self.has_wrong_digest()
        {
            return Err(Problem::DigestMismatch);
        }
        while self.uncovered_snapshots.pop_if(|file| file.zxid == zxid).is_some() {}
        self.last_zxid = zxid;
        self.report.transactions += 1;
        Ok(())
    }

    fn check_successor(&self, next: i64) -> Result<(), Problem> {
        let previous = self.last_zxid;
        if next <= previous {
            return Err(Problem::Overlap { previous, next });
        }
        if !is_successor(previous, next) {
            return Err(Problem::Gap { previous, next });
        }
        if self.report.snapshot.is_none() && previous == 0 && !is_first(next) {
            return Err(Problem::NoBeginning { first_zxid: next });
        }
        Ok(())
    }

    fn enter_epoch(&mut self, next: i64) {
        self.tree.checks_versions = true;
        if self.digest.is_some() && self.checked_epoch_changes < MAX_CHECKED_EPOCH_CHANGES {
            self.checked_epoch_changes += 1;
            self.must_match_next_digest = self.has_expected_digest();
        }
        // An earlier digest says nothing about transactions that may be missing here.
        self.digest = None;
        if epoch(next) - epoch(self.last_zxid) > 1 {
            self.doubts.push(Note::EpochsWithoutTxns { previous: self.last_zxid, next });
        }
    }

    fn expect_digest(&mut self, txn: &Txn<'_>, digest: Option<i64>, location: &Location) {
        // An error changes nothing, and the bytes after it are no digest.
        if !matches!(txn, Txn::Error { .. }) {
            self.digest = digest.map(|digest| (digest, location.clone()));
        }
    }

    fn has_expected_digest(&self) -> bool {
        self.digest.as_ref().is_some_and(|(digest, _)| matches_digest(&self.tree.tree, *digest))
    }

    fn has_wrong_digest(&self) -> bool {
        self.tree.has_all_values() && !self.has_expected_digest()
    }

    /// Logs that end before the snapshot may be left over from before a `dataLogDir` was set.
    fn check_logs_reach_snapshot(&self) -> Result<(), FileError> {
        let (Some(snapshot), Some((newest_zxid, _))) = (&self.report.snapshot, &self.required_zxid)
        else {
            return Ok(());
        };
        let zxid = self.snapshot_zxid;
        let last_txn_zxid = if is_epoch_start(zxid) { *newest_zxid } else { zxid };
        if self.has_log_at_snapshot || self.last_logged_zxid >= last_txn_zxid.min(zxid) {
            return Ok(());
        }
        let next_zxid = zxid.saturating_add(1);
        Err(Location::start_of(snapshot).error(Problem::NoLogs { next_zxid }))
    }

    fn finish(mut self) -> Result<(DataTree, LoadReport), FileError> {
        if let Some(file) = self.uncovered_snapshots.last() {
            let problem = Problem::SkippedSnapshotNotCovered { zxid: file.zxid };
            return Err(Location::start_of(file.name).error(problem));
        }
        self.check_logs_reach_snapshot()?;
        if let Some((zxid, location)) = self.required_zxid.take()
            && zxid > self.last_zxid
        {
            let problem = Problem::SnapshotAheadOfLogs { zxid, last_zxid: self.last_zxid };
            return Err(location.error(problem));
        }
        if !self.has_log_at_snapshot && !is_epoch_start(self.snapshot_zxid) {
            self.doubts.push(Note::SnapshotDetachedFromLogs { zxid: self.snapshot_zxid });
        }
        self.report.is_digest_verified = self.has_expected_digest();
        let first_doubt = self.tree.first_doubt.take();
        let mut tree = self.tree.finish(&mut self.report.notes)?;
        tree.set_last_zxid(self.last_zxid);
        if !self.report.is_digest_verified {
            if let Some(error) = first_doubt {
                return Err(error);
            }
            if let Some((_, location)) = self.digest {
                return Err(location.error(Problem::FinalDigestMismatch));
            }
            self.report.notes.append(&mut self.doubts);
        }
        Ok((tree, self.report))
    }
}
