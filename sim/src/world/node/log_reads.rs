//! Simulation of reading the log from a disk: the duration, and a check of the entries read.

use crate::model::disk::queue::DiskFile;
use crate::model::event::{LogReadRequest, WorldEvent};
use crate::model::host::host_index;
use crate::model::size;
use crate::rng::{RngStream, stream_rng};
use crate::violation::{CheckResult, Violation};
use crate::world::World;
use zabkeeper_core::types::{NodeId, RngExt};
use zabkeeper_core::zab::{Entry, Event, Position, Retention};

/// Identifies the streams of random numbers for reads. Flushes and crashes use other streams.
const READ_RNG_STREAM: u64 = u64::MAX / 2;

/// Interval in microseconds at which a stalled read checks the disk again.
const STALL_POLL_MICROS: u64 = 20_000;

/// Probabilities, in parts per million, that a connection breaks while a node is reading data for
/// it: log entries or a part of a snapshot.
const BREAK_DURING_LOG_READ_PPM: u32 = 100_000;
const BREAK_DURING_SNAPSHOT_READ_PPM: u32 = 500_000;

impl World {
    /// Starts a read of log entries from a node's disk.
    pub(crate) fn begin_log_read(&mut self, node: NodeId, read: LogReadRequest) -> CheckResult {
        let now = self.now;
        let options = &self.plan.options;
        let rng = stream_rng(self.plan.seed, RngStream::Disk)
            .split(u64::from(node.get()))
            .split(READ_RNG_STREAM);
        let scale = options.scale();
        let host = &mut self.hosts[host_index(node)];
        host.log_read_count += 1;
        let mut rng = rng.split(host.log_read_count);
        let latency = rng.between(options.disk.flush_min, options.disk.flush_max);
        // The duration depends on the entries found, not on the size requested.
        let (_, entries) = host.disk.archive.read(read.after, read.upto, read.max_bytes);
        let bytes =
            size::unscaled_bytes(size::entries_bytes(&entries), entries.len() as u64, scale);
        let duration = latency + host.disk_speed.read_micros(bytes, now);
        let Some(process) = &mut host.process else { return Ok(()) };
        if process.pending_log_reads.insert(read.conn, read.after).is_some() {
            let detail = format!("{node} asks its disk for {} twice", read.conn);
            return Err(Violation::new("bounded work (L6)", detail));
        }
        let boot = host.boot_count;
        self.trace_event(node.get(), || {
            format!("reads its log after {} for {}", read.after, read.conn)
        });
        self.queue.push(now + duration, WorldEvent::LogReadDone { node, boot, read });
        self.net.maybe_break_during_read(
            read.conn,
            BREAK_DURING_LOG_READ_PPM,
            now,
            &mut self.queue,
        );
        Ok(())
    }

    /// Breaks some connections at random while a part of a snapshot is being read for them.
    pub(crate) fn maybe_break_snapshot_conns(&mut self, node: NodeId) {
        let Some(process) = &self.hosts[host_index(node)].process else { return };
        let reads = process.node().snapshot_reads();
        for conn in reads.into_iter().filter_map(|(_, conn)| conn) {
            self.count_event("a part of a state waits");
            self.net.maybe_break_during_read(
                conn,
                BREAK_DURING_SNAPSHOT_READ_PPM,
                self.now,
                &mut self.queue,
            );
        }
    }

    /// Completes a read of the log, or postpones it while the disk is stalled.
    pub(crate) fn on_log_read(
        &mut self,
        node: NodeId,
        boot: u64,
        read: LogReadRequest,
    ) -> CheckResult {
        if !self.is_running(node, boot) {
            return Ok(());
        }
        let now = self.now;
        let host = self.host_mut(node);
        let stalled_until = host.disk.stalled_until(DiskFile::Journal);
        if stalled_until > now {
            // The stall may end early, so check again soon.
            self.queue.push(
                stalled_until.min(now + STALL_POLL_MICROS),
                WorldEvent::LogReadDone { node, boot, read },
            );
            return Ok(());
        }
        let LogReadRequest { conn, after, upto, max_bytes } = read;
        if let Some(process) = &mut host.process {
            process.pending_log_reads.remove(&conn);
        }
        let (from, entries) = host.disk.archive.read(after, upto, max_bytes);
        self.count_event(if from.is_some() { "log read" } else { "log gone" });
        if let Some(from) = from {
            self.check_entries_committed(node, from, &entries)?;
        }
        self.deliver(node, Event::LogRead { conn, from, entries })
    }

    /// Checks that entries read from a disk are committed and have no gap.
    fn check_entries_committed(
        &self,
        node: NodeId,
        from: Position,
        entries: &[Entry],
    ) -> CheckResult {
        let is_committed = |at: Position| self.checks.log.committed_position(at.txid) == Some(at);
        let predecessors = std::iter::once(from).chain(entries.iter().map(Entry::position));
        let is_contiguous = entries.iter().zip(predecessors).all(|(entry, predecessor)| {
            entry.check_follows(predecessor).is_ok() && is_committed(entry.position())
        });
        if is_committed(from) && is_contiguous {
            return Ok(());
        }
        let detail = format!("{node} reads after {from:?} what is not its log: {entries:?}");
        Err(Violation::new("the log on disk is the log", detail))
    }

    /// Checks that a node does not let its disk drop log entries that the node is still reading.
    pub(crate) fn check_retention_covers_reads(
        &self,
        node: NodeId,
        retention: Retention,
    ) -> CheckResult {
        let process = self.host(node).process.as_ref();
        let oldest_read =
            process.and_then(|process| process.pending_log_reads.values().min().copied());
        match oldest_read {
            Some(oldest_read) if retention.after.is_none_or(|after| after > oldest_read) => {
                let detail =
                    format!("{node} reads after {oldest_read} and has its disk keep {retention:?}");
                Err(Violation::new("the log is kept for followers that read it", detail))
            }
            _ => Ok(()),
        }
    }
}
