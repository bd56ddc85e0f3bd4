//! Timers of a process, and the end of its pauses.

use crate::check::is_serving;
use crate::model::disk::queue::DiskFile;
use crate::model::event::WorldEvent;
use crate::model::host::host_index;
use crate::violation::{CheckResult, Violation};
use crate::world::World;
use zabkeeper_core::replica::Input;
use zabkeeper_core::types::{NodeId, RngExt};
use zabkeeper_core::zab::Event;

/// Additional time in microseconds that a node may need to notice a hung disk.
const HUNG_DISK_SLACK_MICROS: u64 = 100_000;

impl World {
    pub(crate) fn on_timer(&mut self, node: NodeId, boot: u64, at: u64) -> CheckResult {
        if !self.is_running(node, boot) {
            return Ok(());
        }
        let process = self.host_mut(node).process.as_mut();
        let process = process.expect("the node is running");
        if process.tick_at != Some(at) {
            return Ok(());
        }
        process.tick_at = None;
        self.deliver(node, Event::Tick)?;
        self.check_hung_journal(node)
    }

    /// Checks that a node stops serving if its journal hangs. The check allows some delay, because
    /// the node notices the hang only when its timer fires.
    fn check_hung_journal(&self, node: NodeId) -> CheckResult {
        let host = self.host(node);
        let timeout = self.plan.options.timeouts.disk / 10 * 11 + self.plan.options.tick_late;
        let Some(process) = &host.process else { return Ok(()) };
        let idle = process.paused_inputs.is_none() && process.queued_inputs.is_empty();
        if is_serving(&process.status)
            && idle
            && host.is_journal_hung(self.now, timeout + HUNG_DISK_SLACK_MICROS)
        {
            let stalled_micros = host.flush_stall_micros(DiskFile::Journal, self.now);
            let detail = format!("{node} serves, though its disk has hung for {stalled_micros} us");
            return Err(Violation::new("nobody serves with a hung disk", detail));
        }
        Ok(())
    }

    pub(crate) fn on_resume(&mut self, node: NodeId, boot: u64) -> CheckResult {
        if !self.is_running(node, boot) {
            return Ok(());
        }
        let now = self.now;
        let host = self.host_mut(node);
        host.resume(now);
        let tick_first = host.rng.chance(500_000);
        let process = host.process.as_mut().expect("the node is running");
        let Some(backlog) = process.paused_inputs.take() else { return Ok(()) };
        self.trace_event(node.get(), || "goes on".to_string());
        let tick = Input::Event(Event::Tick);
        let inputs = if tick_first {
            [vec![tick], backlog].concat()
        } else {
            [backlog, vec![tick]].concat()
        };
        self.queue.push(now, WorldEvent::LoopIteration { node, boot });
        for input in inputs {
            if self.is_running(node, boot) {
                self.deliver_input(node, input)?;
            }
        }
        self.schedule_iteration(node);
        Ok(())
    }
}

impl World {
    pub(super) fn set_timer(&mut self, node: NodeId) {
        let now = self.now;
        let max_lateness = self.plan.options.tick_late;
        let host = &mut self.hosts[host_index(node)];
        let Some(process) = &host.process else { return };
        let Some(deadline) = process.deadline() else { return };
        let mut at = host.to_sim_time(deadline).max(now + 1);
        let Some(process) = &mut host.process else { return };
        // The timer is rescheduled only if it must fire earlier. A timer that fires too early is
        // harmless, and rescheduling at each step would cost more than the rest of the simulation.
        if process.tick_at.is_some_and(|scheduled_at| scheduled_at <= at) {
            return;
        }
        // Timers for work that is due immediately have no random delay.
        if max_lateness > 0 && at > now + 1 {
            at += host.rng.between(0, max_lateness);
        }
        process.tick_at = Some(at);
        let boot = host.boot_count;
        self.queue.push(at, WorldEvent::Timer { node, boot, at });
    }
}
