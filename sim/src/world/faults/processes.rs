//! Faults that pause or end a process.

use crate::model::event::WorldEvent;
use crate::model::host::host_index;
use crate::plan::fault::Fault;
use crate::rng::{RngStream, stream_rng};
use crate::violation::{CheckResult, Violation};
use crate::world::World;
use zabkeeper_core::types::{NodeId, RngExt};
use zabkeeper_core::zab::{Event, HaltReason};
use zabkeeper_tree::api::RequestResult;

impl World {
    pub(crate) fn pause_process(&mut self, node: NodeId, duration: u64) {
        let now = self.now;
        let host = self.host_mut(node);
        let boot = host.boot_count;
        let Some(process) = &mut host.process else { return };
        if process.paused_inputs.is_none() {
            process.paused_inputs = Some(Vec::new());
            host.pause(now);
            self.queue.push(now + duration, WorldEvent::ResumeProcess { node, boot });
            self.trace_event(node.get(), || "is paused".to_string());
        }
    }

    /// Asks a process to stop. The process then accepts no new requests, and is killed after
    /// `drain` microseconds.
    pub(super) fn stop_gracefully(
        &mut self,
        node: NodeId,
        drain: u64,
        downtime: u64,
    ) -> CheckResult {
        if drain == 0 {
            // The time for finishing requests is over, so kill the process. If the machine has
            // already restarted, leave its new process running.
            let is_stopping = self
                .connections_mut(node)
                .is_some_and(|connections| connections.service.is_stopping());
            return if is_stopping { self.lose_power(node, downtime) } else { Ok(()) };
        }
        self.deliver(node, Event::TransferLeadership(None))?;
        if let Some(connections) = self.connections_mut(node) {
            connections.service.begin_shutdown();
            let fault = Box::new(Fault::GracefulStop { node: node.get(), drain: 0, downtime });
            self.queue.push(self.now + drain, WorldEvent::ScheduledFault { node, fault });
        }
        Ok(())
    }

    /// Cuts the power of a machine, so that unflushed data on its disk is lost. The machine
    /// restarts after `downtime` microseconds.
    pub(crate) fn lose_power(&mut self, node: NodeId, downtime: u64) -> CheckResult {
        if self.host(node).process.is_none() {
            return Ok(());
        }
        self.trace_event(node.get(), || "crashes".to_string());
        self.count_event("crash");
        self.kill_process(node)?;
        let boot = self.host(node).boot_count;
        self.queue.push(self.now + downtime, WorldEvent::StartProcess { node, boot });
        Ok(())
    }

    /// Ends a process and loses its unflushed data, as in a power cut. If the node had halted, also
    /// schedules a restart, unless the node was removed from the ensemble or its disk was replaced.
    pub(crate) fn kill_process(&mut self, node: NodeId) -> CheckResult {
        let now = self.now;
        let seed = self.plan.seed;
        let host = self.host_mut(node);
        let Some(process) = host.process.take() else { return Ok(()) };
        let mut rng =
            stream_rng(seed, RngStream::Disk).split(u64::from(node.get())).split(host.boot_count);
        host.planned_crash = None;
        self.trace.record_diagram(|diagram| diagram.on_process_exit(now, node));
        let host = self.host_mut(node);
        host.disk
            .crash(&mut rng)
            .map_err(|detail| Violation::new("storage rules", format!("{node}: {detail}")))?;
        host.issued_journal = host.disk.journal_state.clone();
        self.net.break_process_conns(node, now, &mut self.queue);
        for call in process.connections.pending_local_calls(&process.pending_requests) {
            // For about half of the open requests, the client notices the end of the process
            // immediately. For the others, the client waits until the timeout.
            if rng.chance(500_000) {
                let result = Box::new(RequestResult::Unknown);
                self.queue.push(now + 1_000, WorldEvent::CallResult { call, result });
            }
        }
        let host = self.host(node);
        let restarts =
            host.halt_reason.as_ref().is_some_and(|reason| *reason != HaltReason::NotMember);
        if restarts && !host.disk_replaced {
            let boot = self.host(node).boot_count;
            let downtime = rng.log_uniform(1_000, 4_000_000);
            self.queue.push(now + downtime, WorldEvent::StartProcess { node, boot });
        }
        self.checks.on_disk_changed(&self.hosts, &self.hosts[host_index(node)])
    }
}
