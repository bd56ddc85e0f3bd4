//! Reads log entries from the leader's disk in pieces, for a follower that needs older entries than
//! those in memory.

use crate::types::{ConnId, Txid};
use crate::zab::context::Context;
use crate::zab::event::Action;
use crate::zab::history::entry::{Entry, Position};
use alloc::collections::VecDeque;
use alloc::vec::Vec;

/// The size of a disk read is the size of the flow-control window divided by this number.
const READS_PER_WINDOW: usize = 4;

/// Error: the log entries after this txid cannot be read from disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct UnreadableLog(pub(crate) Txid);

/// The disk reads for one follower.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct LogReader {
    /// The txid after which the pending disk read begins. `None` if no read is pending.
    pending_read_after: Option<Txid>,
    /// Entries read from disk but not yet sent.
    buffered_entries: VecDeque<Entry>,
    buffered_bytes: usize,
}

impl LogReader {
    /// Requests the entries after `after` from the disk, unless a read is pending.
    ///
    /// The request covers only entries that have left memory. These are committed, so no truncation
    /// can remove them during the read.
    pub(crate) fn request_read(&mut self, cx: &mut Context<'_>, conn: ConnId, after: Txid) {
        if self.pending_read_after.is_some() {
            return;
        }
        self.pending_read_after = Some(after);
        let max_bytes = read_size_bytes(cx);
        let upto = cx.state.log.base().at.txid;
        cx.state.io.start_read(cx.now.at);
        cx.out.push(Action::ReadLog { conn, after, upto, max_bytes });
    }

    pub(crate) fn is_read_pending(&self) -> bool {
        self.pending_read_after.is_some()
    }

    /// Returns the next entries to send, after `last_sent` and up to `upto`. The result is empty
    /// while the entries are being read from disk.
    ///
    /// The total size is at most `max_bytes`, unless the first entry alone is larger.
    pub(crate) fn next_batch(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        last_sent: Txid,
        upto: Txid,
        max_bytes: usize,
    ) -> Vec<Entry> {
        let base = cx.state.log.base().at.txid;
        let end = self.buffered_entries.back().map_or(last_sent, |entry| entry.txid);
        if end < base && end < upto && self.buffered_bytes < read_size_bytes(cx) / 2 {
            self.request_read(cx, conn, end);
        }
        if self.buffered_entries.is_empty() {
            return if last_sent < base {
                Vec::new()
            } else {
                cx.state.log.copy_batch(last_sent, upto, max_bytes)
            };
        }
        let mut batch: Vec<Entry> = Vec::new();
        let mut budget = max_bytes;
        let fits = |entry: &mut Entry, is_first: bool, budget: usize| {
            entry.txid <= upto && (is_first || entry.size() <= budget)
        };
        while let Some(entry) =
            self.buffered_entries.pop_front_if(|it| fits(it, batch.is_empty(), budget))
        {
            budget = budget.saturating_sub(entry.size());
            self.buffered_bytes -= entry.size();
            batch.push(entry);
        }
        batch
    }

    /// Handles the result of a disk read. Fails unless the entries begin right after the requested
    /// txid.
    pub(crate) fn on_read(
        &mut self,
        from: Option<Position>,
        entries: Vec<Entry>,
    ) -> Result<(), UnreadableLog> {
        let Some(pending_after) = self.pending_read_after.take() else { return Ok(()) };
        if from.is_none_or(|from| from.txid != pending_after) || entries.is_empty() {
            return Err(UnreadableLog(pending_after));
        }
        self.buffered_bytes += entries.iter().map(Entry::size).sum::<usize>();
        self.buffered_entries.extend(entries);
        Ok(())
    }

    /// Handles the result of the first disk read, which decides how to synchronise the follower.
    ///
    /// Returns the last position in this node's history that is at or before the end of the
    /// follower's log. Returns `None` if the entries after that position cannot be read.
    pub(crate) fn on_first_read(
        &mut self,
        from: Option<Position>,
        entries: Vec<Entry>,
    ) -> Option<Position> {
        self.pending_read_after.take()?;
        let from = from?;
        self.pending_read_after = Some(from.txid);
        self.on_read(Some(from), entries).ok().map(|()| from)
    }
}

fn read_size_bytes(cx: &Context<'_>) -> usize {
    let limits = &cx.state.cfg.limits;
    (limits.window_bytes / READS_PER_WINDOW).max(limits.message_bytes)
}
