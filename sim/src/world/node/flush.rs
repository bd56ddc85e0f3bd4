//! Simulation of disk flushes: when they start, how long they take, and which data they make
//! durable.

use crate::model::disk::FlushCompletion;
use crate::model::disk::queue::{DiskFile, Flush};
use crate::model::event::WorldEvent;
use crate::model::host::host_index;
use crate::model::size;
use crate::rng::{RngStream, stream_rng};
use crate::violation::{CheckResult, Violation};
use crate::world::World;
use zabkeeper_core::types::{NodeId, RngExt};
use zabkeeper_core::zab::Event;

/// Identifies the streams of random numbers for flushes. Crashes use other streams.
const FLUSH_RNG_STREAM: u64 = u64::MAX;

impl World {
    /// Begins a flush of each file that has waiting operations and no flush in progress.
    pub(crate) fn begin_flushes(&mut self, node: NodeId) {
        for file in DiskFile::ALL {
            self.begin_flush(node, file);
        }
    }

    fn begin_flush(&mut self, node: NodeId, file: DiskFile) {
        let now = self.now;
        let options = &self.plan.options;
        let is_healed = self
            .quiet_period
            .as_ref()
            .is_some_and(|quiet| quiet.has_random_cuts || quiet.healthy_nodes.contains(&node));
        let rng = stream_rng(self.plan.seed, RngStream::Disk).split(u64::from(node.get()));
        let scale = options.scale();
        let host = &mut self.hosts[host_index(node)];
        let Some(Flush { bytes, completed_ops }) =
            host.disk.begin_flush(file, options.disk.batch, scale)
        else {
            return;
        };
        host.record_progress(file, now);
        host.free_space.consume_reserve(bytes * scale, now);
        let flush_seq = host.disk.queue(file).flush_count;
        let mut rng = rng.split(FLUSH_RNG_STREAM - file as u64).split(flush_seq);
        let mut duration = rng.between(options.disk.flush_min, options.disk.flush_max);
        if !is_healed && rng.chance(options.disk.slow) {
            duration += rng.log_uniform(1_000, options.disk.slow_max.max(1_001));
        }
        duration += host.disk_speed.flush_micros(
            file,
            size::unscaled_bytes(bytes, completed_ops as u64, scale),
            now,
        );
        let at = (now + duration).max(host.disk.stalled_until(file));
        let boot = host.boot_count;
        self.queue.push(at, WorldEvent::FlushDone { node, boot, file, flush_seq });
    }

    /// Completes a flush, or postpones its completion while the disk is stalled. Does nothing if
    /// the flush has already completed or its process has ended.
    pub(crate) fn on_flushed(
        &mut self,
        node: NodeId,
        boot: u64,
        file: DiskFile,
        flush_seq: u64,
    ) -> CheckResult {
        let now = self.now;
        let host = self.host_mut(node);
        if !host.disk.queue(file).is_flushing(flush_seq)
            || host.boot_count != boot
            || host.process.is_none()
        {
            return Ok(());
        }
        if host.disk.stalled_until(file) > now {
            let at = host.disk.stalled_until(file);
            self.queue.push(at, WorldEvent::FlushDone { node, boot, file, flush_seq });
            return Ok(());
        }
        if host.free_space.is_exhausted(now) {
            // The disk is full. The flush continues when there is free space again.
            return Ok(());
        }
        if std::mem::take(&mut host.disk.fail_next_flush) {
            self.trace_event(node.get(), || "a flush fails".to_string());
            return self.deliver(node, Event::StorageFailed);
        }
        let written = host.disk.queue(file).flushing_bytes();
        let completions = host
            .disk
            .end_flush(file)
            .map_err(|detail| Violation::new("storage rules", format!("{node}: {detail}")))?;
        host.record_progress(file, now);
        let saw_membership = host.process.as_ref().is_some_and(|process| process.saw_membership);
        host.formation_is_durable |=
            saw_membership && host.disk.queue(DiskFile::Journal).is_empty();
        self.checks.on_disk_changed(&self.hosts, &self.hosts[host_index(node)])?;
        self.begin_flushes(node);
        if file == DiskFile::Store {
            // The core compares this with the size of its entries, so it has the same scale.
            self.deliver(node, Event::StateProgress(written))?;
        }
        for completion in completions {
            if let FlushCompletion::Persisted(id) = completion {
                self.trace.record_diagram(|diagram| diagram.on_writes_durable(now, node, id));
            }
            if !self.is_running(node, boot) {
                break;
            }
            let event = match completion {
                FlushCompletion::Persisted(id) => Event::Persisted(id),
                FlushCompletion::Checkpointed(txid) => Event::Checkpointed(txid),
                FlushCompletion::Sealed(stage) => Event::Sealed(stage),
                FlushCompletion::Staged(stage, parts) => Event::Staged { stage, parts },
            };
            self.deliver(node, event)?;
        }
        Ok(())
    }

    /// Continues the current flushes after the end of a stall, or when a full disk has free space
    /// again.
    pub(crate) fn resume_flushes(&mut self, node: NodeId) {
        let now = self.now;
        let host = self.host(node);
        let boot = host.boot_count;
        let flushes = DiskFile::ALL.map(|file| (file, host.disk.queue(file).flush_count));
        for (file, flush_seq) in flushes {
            self.queue.push(now, WorldEvent::FlushDone { node, boot, file, flush_seq });
        }
    }
}
