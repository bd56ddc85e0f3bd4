//! Simulates nodes that halt. Checks that each halt is justified and final.

use crate::check::bounds::Deed;
use crate::check::{Check, Violation, members};
use crate::run::plan::DISMISSED;
use crate::world::World;
use crate::world::lane::Lane;
use zabkeeper_core::replica::Outputs;
use zabkeeper_core::store::Tree;
use zabkeeper_core::words::NodeId;
use zabkeeper_core::zab::{Action, HaltReason};

impl World {
    /// Ends the process of a node that halts. Checks that the node had a reason to halt.
    pub(super) fn halt(&mut self, node: NodeId, why: HaltReason) -> Check {
        self.tell(node.get(), || format!("halts: {why}"));
        self.mark(&format!("halt: {}", crate::report::show::name(&why)));
        self.does(node, Deed::Halt)?;
        let (now, patience) = (self.now, self.plan.options.timeouts.disk / 10 * 9);
        let removed = !self.checks.order.membership().members().contains_key(&node);
        let host = self.host_mut(node);
        let expected = match why {
            HaltReason::Storage => true,
            // A state store that makes progress is not hung, however slow it is.
            HaltReason::StateStoreStalled => host.stands(Lane::Store, now) >= patience,
            HaltReason::WrongDisk { .. }
            | HaltReason::OldDisk
            | HaltReason::TwinOfMember { .. } => host.wiped,
            HaltReason::NotMember => removed,
            _ => false,
        };
        if !expected {
            let what = format!("{node} halts without cause: {why}");
            return Err(Violation::new("no needless halt", what));
        }
        let dismissed = why == HaltReason::NotMember;
        if dismissed {
            members::needs_no_more(&self.hosts, self.checks.order.memberships(), node)?;
        }
        let host = self.host_mut(node);
        host.halted = Some(why);
        self.kill(node)?;
        if dismissed {
            self.spring(node, DISMISSED);
        }
        Ok(())
    }
}

/// Checks that a node whose disk failed does nothing but halt.
pub(super) fn halt_only(node: NodeId, out: &Outputs<Tree>) -> Check {
    let stops = out.actions.iter().any(|action| matches!(action, Action::Halt(_)));
    let talks = out.actions.iter().any(|action| {
        matches!(action, Action::Send { .. } | Action::Notify { .. } | Action::Persist { .. })
    });
    if !stops || talks {
        let what = format!("{node} goes on after its disk failed: {:?}", out.actions);
        return Err(Violation::new("HaltIsFinal (33)", what));
    }
    Ok(())
}
