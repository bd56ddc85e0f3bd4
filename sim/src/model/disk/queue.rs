//! The two files of a disk, and the operations that wait for each.

use super::op::{DiskOp, disk_op_bytes};
use std::collections::VecDeque;
use std::fmt::Debug;

/// One of the two files of a disk. The operations on each file are flushed in order, but
/// independently of the other file. A slow state store therefore does not delay the journal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DiskFile {
    /// Records of the journal.
    Journal,
    /// Checkpoints and staged snapshots.
    Store,
}

impl DiskFile {
    /// Both files of a disk.
    pub const ALL: [Self; 2] = [Self::Journal, Self::Store];
}

/// Operation that waits to be flushed.
#[derive(Clone, Debug)]
pub struct QueuedOp {
    /// Sequence number among all operations of the disk.
    pub seq: u64,
    /// Size in bytes.
    pub bytes: u64,
    /// Operation to carry out.
    pub op: DiskOp,
}

/// A flush either completes one or more operations, or writes a part of a large one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Flush {
    /// Number of bytes that the flush writes.
    pub bytes: u64,
    /// Number of operations that are durable after the flush.
    pub completed_ops: usize,
}

/// Queue of operations for one file, with the current flush.
#[derive(Clone, Debug, Default)]
pub struct DiskQueue {
    ops: VecDeque<QueuedOp>,
    bytes: u64,
    current_flush: Option<Flush>,
    /// Number of bytes of the first waiting operation that are already written.
    front_bytes_written: u64,
    /// Number of flushes that have begun.
    pub flush_count: u64,
}

impl DiskQueue {
    /// Queues an operation.
    pub fn push(&mut self, seq: u64, op: DiskOp) {
        let bytes = disk_op_bytes(&op);
        self.bytes += bytes;
        self.ops.push_back(QueuedOp { seq, bytes, op });
    }

    /// Waiting operations, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &QueuedOp> {
        self.ops.iter()
    }

    /// Number of waiting operations.
    pub fn len(&self) -> usize {
        self.ops.len()
    }

    /// True if no operation waits.
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Bytes of all waiting operations.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Begins a flush of at most `max_ops` operations and `max_bytes` bytes. An operation of more
    /// than `max_bytes` bytes takes several flushes. Returns `None` if another flush is in progress
    /// or no operation waits.
    pub fn begin_flush(&mut self, max_ops: u64, max_bytes: u64) -> Option<Flush> {
        if self.current_flush.is_some() || self.ops.is_empty() {
            return None;
        }
        let mut flush = Flush::default();
        for queued in self.ops.iter().take(max_ops as usize) {
            let written = if flush.completed_ops == 0 { self.front_bytes_written } else { 0 };
            let remaining = queued.bytes - written;
            if flush.bytes + remaining > max_bytes {
                break;
            }
            flush.completed_ops += 1;
            flush.bytes += remaining;
        }
        if flush.completed_ops == 0 {
            flush.bytes = max_bytes;
        }
        self.current_flush = Some(flush);
        self.flush_count += 1;
        Some(flush)
    }

    /// Bytes that the current flush writes.
    pub fn flushing_bytes(&self) -> u64 {
        self.current_flush.map_or(0, |flush| flush.bytes)
    }

    /// True if the flush with this number is in progress.
    pub fn is_flushing(&self, flush_seq: u64) -> bool {
        self.current_flush.is_some() && self.flush_count == flush_seq
    }

    /// Ends the current flush. Returns the operations that it completed.
    pub fn end_flush(&mut self) -> Vec<QueuedOp> {
        let flush = self.current_flush.take().unwrap_or_default();
        if flush.completed_ops > 0 {
            self.front_bytes_written = 0;
        } else {
            self.front_bytes_written += flush.bytes;
        }
        let completed: Vec<QueuedOp> = self.ops.drain(..flush.completed_ops).collect();
        self.bytes -= completed.iter().map(|queued| queued.bytes).sum::<u64>();
        completed
    }

    /// Simulates a power loss. Returns the first `surviving_ops` operations, which survive, and
    /// drops the rest.
    pub fn crash(&mut self, surviving_ops: usize) -> VecDeque<QueuedOp> {
        let mut survivors = std::mem::take(&mut self.ops);
        survivors.truncate(surviving_ops);
        *self = Self { flush_count: self.flush_count, ..Self::default() };
        survivors
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue_with_sizes(sizes: &[usize]) -> DiskQueue {
        let mut queue = DiskQueue::default();
        for (seq, size) in sizes.iter().enumerate() {
            let items = vec![zabkeeper_core::zab::SnapshotItem {
                key: Vec::new().into(),
                value: vec![0; *size].into(),
            }];
            queue.push(seq as u64, DiskOp::Stage(1, items));
        }
        queue
    }

    #[test]
    fn short_operations_share_a_flush() {
        let mut queue = queue_with_sizes(&[236, 36, 36]);
        assert_eq!(queue.begin_flush(10, 200), Some(Flush { bytes: 200, completed_ops: 0 }));
        assert_eq!(queue.begin_flush(10, 200), None, "one is under way");
        assert!(queue.end_flush().is_empty());
        assert_eq!(
            queue.begin_flush(10, 250),
            Some(Flush { bytes: 200, completed_ops: 2 }),
            "what is left, and the next"
        );
        assert_eq!(queue.end_flush().len(), 2);
        assert_eq!(queue.bytes(), 100);
        assert_eq!(queue.begin_flush(10, 250), Some(Flush { bytes: 100, completed_ops: 1 }));
    }
}
