//! The checkpoint of a replica that stops.

use super::Replica;
use super::application::Application;
use super::outputs::Outputs;
use crate::types::Now;
use crate::zab::{Action, Actions, Upcall};
use alloc::vec::Vec;
use core::mem;

impl<A: Application> Replica<A> {
    /// Saves the state before a stop, so that the next start applies no command again, which another
    /// version of the application might do differently.
    ///
    /// All jobs that the runtime has taken must have ended, and the replica must get no more inputs.
    /// Returns only [`Action::CheckpointPart`] and [`Action::Checkpoint`], to be performed after all
    /// earlier actions. If the state cannot be saved, [`Replica::save_error`] has the reason.
    ///
    /// The state can contain entries whose [`Action::Persist`] is still pending. So store it only
    /// once these are flushed, and not at all if that fails.
    pub fn final_checkpoint(&mut self, now: Now) -> Vec<Action> {
        self.jobs.is_delegated = false;
        for conn in mem::take(&mut self.jobs.snapshots).into_keys() {
            self.app.close_snapshot(conn);
        }
        self.jobs.run_unless_delegated(&mut self.app);
        mutant!(StopWithoutReclaiming, self.app.reclaim_state() => ());
        if self.app.is_state_lent() {
            return Vec::new();
        }
        let mut actions = Actions::new();
        self.finish_checkpoint(&mut actions);
        for upcall in mem::take(&mut self.pending_upcalls) {
            if matches!(upcall, Upcall::Deliver { .. } | Upcall::FinishInstall) {
                self.run_upcall(now, upcall, &mut actions, &mut Outputs::new());
            }
        }
        let at = self.applied_position;
        if at.txid > self.jobs.last_prepared && self.node.lacks_checkpoint(at.txid) {
            self.begin_checkpoint(now, at, &mut actions);
            self.finish_checkpoint(&mut actions);
        }
        let mut actions = actions.actions;
        actions.retain(|action| {
            matches!(action, Action::CheckpointPart { .. } | Action::Checkpoint(_))
        });
        actions
    }

    fn finish_checkpoint(&mut self, actions: &mut Actions) {
        while self.active_checkpoint.is_some() {
            self.continue_checkpoint(self.node.limits().checkpoint_part, actions);
        }
    }
}
