//! Simulates nodes that halt. Checks that each halt is justified and final.

use crate::check::bounds::RateLimitedAction;
use crate::check::members;
use crate::model::disk::queue::DiskFile;
use crate::plan::fault::REMOVED_TRIGGER;
use crate::report::describe;
use crate::violation::{CheckResult, Violation};
use crate::world::World;
use zabkeeper_core::replica::Outputs;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{Action, HaltReason};
use zabkeeper_tree::store::Store;

impl World {
    /// Ends the process of a node that halts. Checks that the node had a reason to halt.
    pub(crate) fn on_halt(&mut self, node: NodeId, reason: HaltReason) -> CheckResult {
        self.trace_event(node.get(), || format!("halts: {reason}"));
        self.count_event(&format!("halt: {}", describe::variant_name(&reason)));
        self.count_action(node, RateLimitedAction::Halt)?;
        let now = self.now;
        let timeout = self.plan.options.timeouts.disk / 10 * 9;
        let is_removed = !self.checks.log.membership().members().contains_key(&node);
        let host = self.host_mut(node);
        let is_justified = match reason {
            HaltReason::Storage => true,
            // A state store that makes progress is not hung, however slow it is.
            HaltReason::StateStoreStalled => {
                host.flush_stall_micros(DiskFile::Store, now) >= timeout
            }
            HaltReason::WrongDisk { .. }
            | HaltReason::OldDisk
            | HaltReason::TwinOfMember { .. } => host.disk_replaced,
            HaltReason::NotMember => is_removed,
            _ => false,
        };
        if !is_justified {
            let detail = format!("{node} halts without cause: {reason}");
            return Err(Violation::new("no needless halt", detail));
        }
        let is_not_member = reason == HaltReason::NotMember;
        if is_not_member {
            members::check_vote_not_needed(&self.hosts, self.checks.log.memberships(), node)?;
        }
        let host = self.host_mut(node);
        host.halt_reason = Some(reason);
        self.kill_process(node)?;
        if is_not_member {
            self.trigger_armed_fault(node, REMOVED_TRIGGER);
        }
        Ok(())
    }
}

/// Checks that a node whose disk failed does nothing but halt.
pub(crate) fn check_halt_is_only_output(node: NodeId, out: &Outputs<Store>) -> CheckResult {
    let halts = out.actions.iter().any(|action| matches!(action, Action::Halt(_)));
    let sends_or_persists = out.actions.iter().any(|action| {
        matches!(action, Action::Send { .. } | Action::Notify { .. } | Action::Persist { .. })
    });
    if !halts || sends_or_persists {
        let detail = format!("{node} goes on after its disk failed: {:?}", out.actions);
        return Err(Violation::new("HaltIsFinal (33)", detail));
    }
    Ok(())
}
