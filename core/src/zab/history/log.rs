//! The log in memory: a start position, and the consecutive entries after it.

use crate::types::{BootToken, NodeId, Txid};
use crate::zab::history::entry::{ContinuityError, Entry, EntryBody, Position};
use crate::zab::history::record::LogBase;
use crate::zab::membership::config::Membership;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The part of the log that is in memory: all entries after `base`, without a gap.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Log {
    base: LogBase,
    entries: VecDeque<Entry>,
    bytes: usize,
}

impl Log {
    /// An empty log that starts at `base`.
    pub fn new(base: LogBase) -> Self {
        Self { base, entries: VecDeque::new(), bytes: 0 }
    }

    /// The start of the log: the position before its first entry, and the membership there.
    pub fn base(&self) -> &LogBase {
        &self.base
    }

    /// The position of the last entry, or the start if the log is empty.
    pub fn last(&self) -> Position {
        self.entries.back().map_or(self.base.at, Entry::position)
    }

    /// The number of entries in memory.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// True if no entries are in memory.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The size of all entries in bytes, as counted by [`Entry::size`].
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// All entries in memory, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Entry> + ExactSizeIterator {
        self.entries.iter()
    }

    /// The entries after `txid`, oldest first.
    pub fn entries_after(
        &self,
        txid: Txid,
    ) -> impl DoubleEndedIterator<Item = &Entry> + ExactSizeIterator {
        self.entries.range(self.count_upto(txid)..)
    }

    /// Copies entries after `from`, up to and including `upto`. Their total size is at most
    /// `max_bytes`, unless the first entry alone is larger.
    pub fn copy_batch(&self, from: Txid, upto: Txid, max_bytes: usize) -> Vec<Entry> {
        let mut budget = max_bytes;
        let mut batch = Vec::new();
        for entry in self.entries_after(from) {
            let fits = batch.is_empty() || entry.size() <= budget;
            if entry.txid > upto || !fits {
                break;
            }
            budget = budget.saturating_sub(entry.size());
            batch.push(entry.clone());
        }
        batch
    }

    /// The position of `txid`, if it is the start of the log or one of its entries.
    pub fn position_at(&self, txid: Txid) -> Option<Position> {
        let floor = self.floor(txid)?;
        (floor.txid == txid).then_some(floor)
    }

    /// The last position in the log at or before `txid`; `None` if `txid` is before the start of
    /// the log.
    pub fn floor(&self, txid: Txid) -> Option<Position> {
        if txid < self.base.at.txid {
            return None;
        }
        let entry = self.count_upto(txid).checked_sub(1).and_then(|index| self.entries.get(index));
        Some(entry.map_or(self.base.at, Entry::position))
    }

    /// The number of entries after `from`, up to and including `upto`.
    pub fn count_between(&self, from: Txid, upto: Txid) -> u64 {
        self.count_upto(upto).saturating_sub(self.count_upto(from)) as u64
    }

    /// The last membership at or before `txid`, with each member's [`BootToken`] updated from the
    /// log entries up to `txid`.
    pub fn membership_at(&self, txid: Txid) -> Arc<Membership> {
        let count = self.count_upto(txid);
        let last = self.entries.range(..count).rposition(|entry| entry_membership(entry).is_some());
        let start = last.and_then(|index| entry_membership(self.entries.get(index)?));
        let start = start.unwrap_or(&self.base.membership).clone();
        let later_entries = self.entries.range(last.unwrap_or(0)..count);
        start.with_boot_tokens(
            later_entries.filter_map(|entry| Some((entry.txid, entry_boot_tokens(entry)?))),
        )
    }

    /// Appends an entry, or fails if the entry does not continue the log.
    pub fn append(&mut self, entry: Entry) -> Result<(), ContinuityError> {
        entry.check_follows(self.last())?;
        self.push(entry);
        Ok(())
    }

    /// Appends an entry without computing its digest again. The caller must have checked the entry,
    /// or created it for this log.
    pub(crate) fn push(&mut self, entry: Entry) {
        assert_eq!(entry.prev, self.last().txid, "entries are checked before they are appended");
        debug_assert_eq!(entry.check_follows(self.last()), Ok(()));
        self.bytes += entry.size();
        self.entries.push_back(entry);
    }

    /// Asserts that the first and the last entry continue the history. The entries in between need
    /// no check: each was checked when it was appended, and only the ends of the log can change.
    pub fn assert_ends_chained(&self) {
        let Some(last) = self.entries.back() else { return };
        let before = self.entries.len().checked_sub(2).and_then(|index| self.entries.get(index));
        let end = before.map_or(self.base.at, Entry::position);
        assert_eq!(last.check_follows(end), Ok(()), "the log has a hole");
        if before.is_some()
            && let Some(first) = self.entries.front()
        {
            assert_eq!(
                first.check_follows(self.base.at),
                Ok(()),
                "the log does not follow its start"
            );
        }
    }

    /// Removes all entries after `to`. Panics if `to` is not a position of this log.
    pub fn truncate(&mut self, to: Position) {
        assert_eq!(self.position_at(to.txid), Some(to), "truncation to a position not in the log");
        let count = self.count_upto(to.txid);
        self.bytes -= self.entries.range(count..).map(Entry::size).sum::<usize>();
        self.entries.truncate(count);
        assert_eq!(self.last(), to, "truncation must end exactly where it was asked to");
    }

    /// Removes all entries up to and including `upto`. Panics if `upto` is not a position of this
    /// log.
    pub fn prune(&mut self, upto: Position) {
        assert_eq!(self.position_at(upto.txid), Some(upto), "prune to a position not in the log");
        self.base.at = upto;
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.txid <= upto.txid) {
            self.bytes -= entry.size();
            match &entry.body {
                EntryBody::Membership(membership) => self.base.membership = membership.clone(),
                EntryBody::Lives(boot_tokens) => {
                    let recorded = [(entry.txid, boot_tokens.as_slice())];
                    self.base.membership = self.base.membership.clone().with_boot_tokens(recorded);
                }
                EntryBody::Command(_) => {}
            }
        }
    }

    /// The number of entries at or before `txid`.
    fn count_upto(&self, txid: Txid) -> usize {
        match self.entries.back() {
            Some(last) if last.txid <= txid => self.entries.len(),
            // Most calls ask about the last epoch. They need no search: the entries of an epoch are
            // numbered without gaps, so the distance to the last entry gives the result.
            Some(last) if last.txid.epoch() == txid.epoch() => {
                let later = last.txid.counter() - txid.counter();
                self.entries.len().saturating_sub(usize::try_from(later).unwrap_or(usize::MAX))
            }
            _ => self.entries.partition_point(|entry| entry.txid <= txid),
        }
    }
}

/// The membership that an entry introduces, if any.
pub(crate) fn entry_membership(entry: &Entry) -> Option<&Arc<Membership>> {
    match &entry.body {
        EntryBody::Membership(membership) => Some(membership),
        EntryBody::Command(_) | EntryBody::Lives(_) => None,
    }
}

/// The content of an entry that records the current [`BootToken`] of one or more nodes; `None` for
/// any other entry.
pub(crate) fn entry_boot_tokens(entry: &Entry) -> Option<&[(NodeId, BootToken)]> {
    match &entry.body {
        EntryBody::Lives(boot_tokens) => Some(boot_tokens),
        EntryBody::Command(_) | EntryBody::Membership(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Epoch, WallTime};
    use alloc::collections::BTreeMap;

    #[test]
    fn count_upto_matches_linear_scan_across_epochs() {
        let at = |epoch, counter| Txid::new(Epoch::new(epoch), counter).unwrap();
        for base in [Txid::ZERO, at(1, 2), at(1, 3), at(2, 1), at(4, 1)] {
            let members = Arc::new(Membership::initial(BTreeMap::new()));
            let start = Position { txid: base, ..Position::ZERO };
            let mut log = Log::new(LogBase { at: start, membership: members.clone() });
            let all =
                [(1, 1), (1, 2), (1, 3), (2, 1), (4, 1), (4, 2), (4, 3)].map(|(e, c)| at(e, c));
            for txid in all.into_iter().filter(|txid| *txid > base) {
                let body = EntryBody::Membership(members.clone());
                let entry = Entry::new(log.last(), txid, WallTime::default(), None, body);
                log.append(entry).unwrap();
            }
            for txid in (1..6).flat_map(|epoch| (1..5).map(move |counter| at(epoch, counter))) {
                let expected = log.iter().filter(|entry| entry.txid <= txid).count();
                assert_eq!(log.count_upto(txid), expected, "{txid} in a log after {base}");
            }
            log.assert_ends_chained();
        }
    }
}
