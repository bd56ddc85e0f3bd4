//! Disk writes in flight, and the messages that wait for them.
//!
//! A message that relies on durable data must wait for the disk. Each such message is planned as an
//! [`AfterFlush`], which waits until all writes issued before it are durable.

use crate::types::{Instant, Micros, Txid, WriteId};
use alloc::collections::VecDeque;

/// A task to perform once a write is durable. Tasks are dropped when the role that created them
/// ends. They are also dropped when the log is truncated or replaced by a snapshot: the messages
/// that they send would describe the old log.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum AfterFlush {
    /// Once the promise of an epoch is durable, a leader offers the epoch to its followers, and a
    /// follower acknowledges the epoch to its leader.
    EpochPromised,
    /// Once the log is durable up to this entry, a follower acknowledges the entry, and a leader
    /// checks whether it can commit the entry.
    EntriesLogged(Txid),
    /// Once the current epoch and the history before it are durable, a follower acknowledges them
    /// to its leader, and a leader counts its own disk towards a quorum.
    EpochEntered,
}

/// The disk writes in flight, and the tasks that wait for them.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct IoTracker {
    last_issued: WriteId,
    last_durable: WriteId,
    writes_in_flight: VecDeque<(WriteId, Instant)>,
    after_flush_tasks: VecDeque<(WriteId, AfterFlush)>,
    /// The start times of the pending disk reads.
    reads_in_flight: VecDeque<Instant>,
    last_write_done_at: Instant,
    last_io_done_at: Instant,
}

impl IoTracker {
    #[cfg(feature = "explore")]
    pub(crate) fn rebase(&mut self, rebase: crate::zab::testing::rebase::Rebase) {
        rebase.renumber_write(&mut self.last_issued);
        rebase.renumber_write(&mut self.last_durable);
        for (id, at) in &mut self.writes_in_flight {
            rebase.renumber_write(id);
            rebase.shift_instant(at);
        }
        self.after_flush_tasks.iter_mut().for_each(|(id, _)| rebase.renumber_write(id));
        self.reads_in_flight.iter_mut().for_each(|at| rebase.shift_instant(at));
        rebase.shift_instant(&mut self.last_write_done_at);
        rebase.shift_instant(&mut self.last_io_done_at);
    }

    /// Records the start of a disk write, and returns the id of the write.
    pub(crate) fn start_write(&mut self, now: Instant) -> WriteId {
        self.last_issued = self.last_issued.next();
        self.writes_in_flight.push_back((self.last_issued, now));
        self.last_issued
    }

    pub(crate) fn start_read(&mut self, now: Instant) {
        self.reads_in_flight.push_back(now);
    }

    pub(crate) fn complete_read(&mut self, now: Instant) {
        if self.reads_in_flight.pop_front().is_some() {
            self.last_io_done_at = self.last_io_done_at.max(now);
        }
    }

    /// Adds a task that waits until all writes so far are durable.
    pub(crate) fn schedule_after_flush(&mut self, task: AfterFlush) {
        self.after_flush_tasks.push_back((self.last_issued, task));
    }

    /// Records the completion of all writes up to `upto`. Panics if there is no such write.
    pub(crate) fn complete_writes(&mut self, upto: WriteId, now: Instant) {
        assert!(
            upto <= self.last_issued,
            "the disk completed {upto}, but only {} exist",
            self.last_issued
        );
        if upto > self.last_durable {
            self.last_durable = upto;
            self.on_write_progress(now);
        }
        while self.writes_in_flight.pop_front_if(|(id, _)| *id <= upto).is_some() {}
    }

    pub(crate) fn on_write_progress(&mut self, now: Instant) {
        self.last_write_done_at = self.last_write_done_at.max(now);
        self.last_io_done_at = self.last_io_done_at.max(now);
    }

    /// Removes and returns the next task whose write is durable.
    pub(crate) fn pop_ready_task(&mut self) -> Option<AfterFlush> {
        let last_durable = self.last_durable;
        self.after_flush_tasks.pop_front_if(|(id, _)| *id <= last_durable).map(|(_, task)| task)
    }

    #[cfg(any(test, feature = "mutants"))]
    pub(crate) fn last_issued(&self) -> WriteId {
        self.last_issued
    }

    pub(crate) fn clear_after_flush_tasks(&mut self) {
        self.after_flush_tasks.clear();
    }

    /// True if all writes are durable.
    pub(crate) fn is_flushed(&self) -> bool {
        self.last_issued == self.last_durable
    }

    pub(crate) fn oldest_write_started_at(&self) -> Option<Instant> {
        self.writes_in_flight.front().map(|(_, at)| *at)
    }

    /// How long the oldest pending write has waited. Zero if all writes are durable.
    pub(crate) fn oldest_write_age(&self, now: Instant) -> Micros {
        self.oldest_write_started_at().map(|at| now.since(at)).unwrap_or_default()
    }

    /// Handles the report that the process was suspended for the time `span`. This time does not
    /// count as a delay of the disk.
    pub(crate) fn on_process_suspended(&mut self, span: Micros) {
        if let Some(since) = self.writes_stalled_since() {
            self.last_write_done_at = since.after(span);
        }
        if let Some(since) = self.reads_stalled_since() {
            self.last_io_done_at = since.after(span);
        }
        self.last_io_done_at = self.last_io_done_at.max(self.last_write_done_at);
    }

    /// The time since which the disk has made no progress with the pending writes, or with the
    /// pending reads. If both are pending, the earlier of the two times. `None` if nothing is
    /// pending.
    ///
    /// A completed read does not count as progress of the writes, because its data may come from
    /// the page cache.
    pub(crate) fn stalled_since(&self) -> Option<Instant> {
        self.writes_stalled_since().into_iter().chain(self.reads_stalled_since()).min()
    }

    fn writes_stalled_since(&self) -> Option<Instant> {
        self.oldest_write_started_at().map(|at| at.max(self.last_write_done_at))
    }

    fn reads_stalled_since(&self) -> Option<Instant> {
        self.reads_in_flight.front().map(|at| (*at).max(self.last_io_done_at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Epoch;

    #[test]
    fn after_flush_task_waits_for_its_own_write() {
        let mut tracker = IoTracker::default();
        let txid = Txid::first(Epoch::new(1));
        let first = tracker.start_write(Instant::default());
        tracker.schedule_after_flush(AfterFlush::EntriesLogged(txid));
        let second = tracker.start_write(Instant::default());
        tracker.schedule_after_flush(AfterFlush::EpochEntered);
        assert_eq!(tracker.pop_ready_task(), None);
        tracker.complete_writes(first, Instant::default());
        assert_eq!(tracker.pop_ready_task(), Some(AfterFlush::EntriesLogged(txid)));
        assert_eq!(tracker.pop_ready_task(), None);
        assert!(!tracker.is_flushed());
        tracker.complete_writes(second, Instant::default());
        assert_eq!(tracker.pop_ready_task(), Some(AfterFlush::EpochEntered));
        assert!(tracker.is_flushed());
    }

    #[test]
    fn cleared_task_does_not_run_when_its_write_completes() {
        let mut tracker = IoTracker::default();
        let write = tracker.start_write(Instant::default());
        tracker.schedule_after_flush(AfterFlush::EpochPromised);
        tracker.clear_after_flush_tasks();
        tracker.complete_writes(write, Instant::default());
        assert_eq!(tracker.pop_ready_task(), None);
        assert!(tracker.is_flushed());
    }

    #[test]
    fn write_completions_are_cumulative_and_idempotent() {
        let mut tracker = IoTracker::default();
        tracker.start_write(Instant::from_micros(1));
        let second = tracker.start_write(Instant::from_micros(2));
        tracker.complete_writes(second, Instant::default());
        tracker.complete_writes(WriteId::new(1), Instant::default());
        assert!(tracker.is_flushed());
        assert_eq!(tracker.oldest_write_started_at(), None);
    }

    #[test]
    fn pending_read_alone_counts_as_stall() {
        let at = Instant::from_micros;
        let mut tracker = IoTracker::default();
        tracker.start_read(at(5));
        tracker.start_read(at(6));
        assert_eq!(
            (tracker.oldest_write_started_at(), tracker.stalled_since()),
            (None, Some(at(5)))
        );
        tracker.complete_read(at(50));
        assert_eq!(tracker.stalled_since(), Some(at(50)));
        tracker.complete_read(at(60));
        assert_eq!(tracker.stalled_since(), None);
    }

    #[test]
    fn completed_read_does_not_hide_stalled_write() {
        let at = Instant::from_micros;
        let mut tracker = IoTracker::default();
        let write = tracker.start_write(at(1));
        tracker.start_read(at(20));
        tracker.complete_read(at(50));
        assert_eq!(tracker.stalled_since(), Some(at(1)));
        // A completed write also counts as progress of the reads.
        tracker.start_read(at(60));
        tracker.complete_writes(write, at(90));
        assert_eq!(tracker.stalled_since(), Some(at(90)));
    }

    #[test]
    fn progress_postpones_a_stall_but_completes_no_write() {
        let at = Instant::from_micros;
        let mut tracker = IoTracker::default();
        tracker.start_write(at(1));
        tracker.schedule_after_flush(AfterFlush::EpochPromised);
        tracker.on_write_progress(at(50));
        assert_eq!(tracker.stalled_since(), Some(at(50)));
        assert_eq!(tracker.pop_ready_task(), None);
    }

    #[test]
    fn completed_write_resets_stall_time() {
        let at = Instant::from_micros;
        let mut tracker = IoTracker::default();
        let first = tracker.start_write(at(1));
        tracker.start_write(at(2));
        assert_eq!(tracker.stalled_since(), Some(at(1)));
        tracker.complete_writes(first, at(50));
        assert_eq!(
            (tracker.oldest_write_started_at(), tracker.stalled_since()),
            (Some(at(2)), Some(at(50)))
        );
        // The same completion is reported again, which is not progress.
        tracker.complete_writes(first, at(60));
        assert_eq!(tracker.stalled_since(), Some(at(50)));
        // The time for which the process was suspended does not count as a delay of the disk.
        tracker.on_process_suspended(Micros::new(1_000));
        assert_eq!(
            (tracker.oldest_write_started_at(), tracker.stalled_since()),
            (Some(at(2)), Some(at(1_050)))
        );
        tracker.complete_writes(tracker.last_issued(), at(1_070));
        assert_eq!(tracker.stalled_since(), None);
        tracker.on_process_suspended(Micros::new(1_000));
        assert_eq!(tracker.stalled_since(), None);
    }
}
