//! Log on a simulated disk. A restart does not need pruned entries, but the disk keeps some of them
//! so that followers can catch up. It keeps no more pruned entries than the core requests.

use std::collections::VecDeque;
use std::fmt::Debug;
use zabkeeper_core::types::Txid;
use zabkeeper_core::zab::{Entry, Position, Record, Retention};

/// All log entries that can be read from the disk.
#[derive(Clone, Debug)]
pub struct LogArchive {
    start: Position,
    entries: VecDeque<Entry>,
    /// A restarted process recovers only the entries after this one. The others are kept for
    /// followers.
    pruned_upto: Txid,
    retention: Retention,
}

impl LogArchive {
    /// Creates an empty log.
    pub fn new(start: Position) -> Self {
        Self {
            start,
            entries: VecDeque::new(),
            pruned_upto: start.txid,
            retention: full_retention(),
        }
    }

    /// After a crash, keeps all entries until the next process specifies which ones to keep.
    pub fn retain_all(&mut self) {
        self.retention = full_retention();
    }

    /// Sets which pruned entries are kept for followers.
    pub fn set_retention(&mut self, retention: Retention) {
        self.retention = retention;
    }

    /// Applies a record that has become durable.
    pub fn apply(&mut self, record: &Record) {
        match record {
            Record::Append { entries, .. } => self.entries.extend(entries.iter().cloned()),
            Record::Truncate(to) => {
                while self.entries.pop_back_if(|entry| entry.txid > to.txid).is_some() {}
            }
            Record::Install { base, .. } => {
                *self = Self { retention: self.retention, ..Self::new(base.at) }
            }
            Record::Prune(base) => {
                self.pruned_upto = base.at.txid;
                self.trim_to_retention();
            }
            Record::Promise(_) | Record::Enter(_) | Record::Commit(_) | Record::Begin(_) => {}
        }
    }

    /// Drops the oldest pruned entries that the core does not want to keep for followers.
    fn trim_to_retention(&mut self) {
        let pruned = self.entries.iter().take_while(|entry| entry.txid <= self.pruned_upto);
        let mut bytes: u64 = pruned.map(|entry| entry.size() as u64).sum();
        while let Some(first) = self.entries.front().filter(|entry| entry.txid <= self.pruned_upto)
        {
            let size = first.size() as u64;
            let pinned = self.retention.after.is_some_and(|after| first.txid > after);
            if bytes - size < self.retention.bytes || pinned && bytes <= self.retention.most {
                return;
            }
            bytes -= size;
            self.start = first.position();
            self.entries.pop_front();
        }
    }

    /// Returns the entries after `after` up to `upto`, limited to about `max_bytes` bytes, and the
    /// position before the first of them. Returns `None` and no entries if some entries after
    /// `after` were dropped.
    pub fn read(
        &self,
        after: Txid,
        upto: Txid,
        max_bytes: usize,
    ) -> (Option<Position>, Vec<Entry>) {
        if after < self.start.txid {
            return (None, Vec::new());
        }
        let start_index = self.entries.partition_point(|entry| entry.txid <= after);
        let before = start_index.checked_sub(1).and_then(|last| self.entries.get(last));
        let from = before.map_or(self.start, Entry::position);
        let mut bytes = 0;
        let mut selected = Vec::new();
        for entry in self.entries.range(start_index..) {
            let fits = bytes == 0 || bytes + entry.size() <= max_bytes;
            if !fits || entry.txid > upto {
                break;
            }
            bytes += entry.size();
            selected.push(entry.clone());
        }
        (Some(from), selected)
    }
}

fn full_retention() -> Retention {
    Retention { after: Some(Txid::ZERO), most: u64::MAX, bytes: u64::MAX }
}
