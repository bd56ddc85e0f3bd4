//! Time that a process needs to handle its inputs, as a function of their size. While a process is
//! busy, its next inputs wait.

use crate::check::bounds;
use crate::model::event::WorldEvent;
use crate::model::host::host_index;
use crate::model::size;
use crate::plan::bandwidth::transfer_micros;
use crate::violation::CheckResult;
use crate::world::World;
use zabkeeper_core::replica::{ClientOutput, Input, Outputs};
use zabkeeper_core::types::{NodeId, Txid};
use zabkeeper_core::zab::{Action, Event};
use zabkeeper_tree::api::Query;
use zabkeeper_tree::store::Store;

/// Fixed work for each input, reply and simple action, expressed as a number of bytes. At 200 MB/s,
/// it takes one microsecond.
const BASE_COST_BYTES: u64 = 200;

/// Work to handle an input, measured in bytes. Each byte of contents represents `scale` real bytes.
pub(crate) fn input_cost_bytes(input: &Input<Query>, scale: u64) -> u64 {
    BASE_COST_BYTES
        + match input {
            Input::Event(Event::Received { msg, .. }) => {
                size::unscaled_bytes(size::message_bytes(msg), 1, scale)
            }
            Input::Event(Event::LogRead { entries, .. }) => {
                size::unscaled_bytes(size::entries_bytes(entries), entries.len() as u64, scale)
            }
            Input::Event(_) => 0,
            Input::Requests(requests) => {
                let bytes =
                    requests.iter().map(|request| size::request_bytes(&request.request)).sum();
                size::unscaled_bytes(bytes, requests.len() as u64, scale)
            }
        }
}

/// Work to produce the output of a step, measured in bytes.
pub(crate) fn output_cost_bytes(out: &Outputs<Store>, scale: u64) -> u64 {
    let action_cost = |action: &Action| match action {
        Action::Send { to, msg } => {
            to.len() as u64 * size::ITEM_OVERHEAD_BYTES
                + size::unscaled_bytes(size::message_bytes(msg), 1, scale)
        }
        Action::CheckpointPart { changes, .. } => size::changes_bytes(changes) * scale,
        Action::Checkpoint(checkpoint) => size::changes_bytes(&checkpoint.changes) * scale,
        Action::Note(_) => 0,
        _ => BASE_COST_BYTES,
    };
    let replies =
        out.news.iter().filter(|output| matches!(output, ClientOutput::Reply(..))).count() as u64;
    out.actions.iter().map(action_cost).sum::<u64>() + replies * BASE_COST_BYTES
}

impl World {
    /// Keeps a process busy for the duration of a step. The duration depends on `work`, in bytes,
    /// and on the size of the log entries that the step has applied. `applied` is the last entry
    /// that was applied before the step.
    pub(crate) fn charge_cpu_time(
        &mut self,
        node: NodeId,
        boot: u64,
        work: u64,
        applied: Txid,
    ) -> CheckResult {
        let scale = self.plan.options.scale();
        let now = self.now;
        let Some(rate) = self.plan.options.wide.as_ref().map(|bandwidth| bandwidth.turn_rate)
        else {
            return Ok(());
        };
        if !self.is_running(node, boot) {
            return Ok(());
        }
        let applied_now = self.host(node).process.as_ref().map(|process| process.status.applied);
        let applied =
            self.checks.log.bytes_between(applied, applied_now.unwrap_or_default()) * scale;
        let duration = transfer_micros(work + applied, rate);
        let bytes = (work + applied) / scale;
        let limit = self.queue_limits.bytes_per_loop_iteration;
        self.record_peak("bytes worked off in a turn", bytes * 100 / limit);
        bounds::check_queue_size(node, "worked off in a turn", bytes, limit)?;
        self.record_peak("milliseconds a turn", duration / 1_000);
        let Some(process) = &mut self.hosts[host_index(node)].process else { return Ok(()) };
        process.busy_until = now + duration;
        Ok(())
    }

    /// Handles the inputs that arrived while the process was busy, until it is busy again.
    pub(crate) fn run_iteration(&mut self, node: NodeId, boot: u64) -> CheckResult {
        let now = self.now;
        while self.is_running(node, boot) {
            let Some(process) = &mut self.hosts[host_index(node)].process else { break };
            // A paused process handles its inputs when it resumes.
            if process.paused_inputs.is_some() {
                break;
            }
            let at = process.busy_until;
            if at > now && !process.queued_inputs.is_empty() {
                self.queue.push(at, WorldEvent::LoopIteration { node, boot });
                break;
            }
            let Some(input) = process.next_queued_input() else {
                if at > now {
                    self.queue.push(at, WorldEvent::LoopIteration { node, boot });
                    break;
                }
                return self.serve_clients(node);
            };
            self.step(node, input)?;
        }
        Ok(())
    }
}
