//! What the replica asks of the node while the application cannot save its state.

use super::Node;
use super::role::Role;
use crate::types::{ConnId, Now, Txid};
use crate::zab::context::Context;
use crate::zab::error::CloseReason;
use crate::zab::event::{Action, Actions, Event};

impl Node {
    /// Gives up the running checkpoint, of which nothing was written. The log on disk stays whole.
    pub(crate) fn abandon_checkpoint(&mut self, now: Now, out: &mut Actions) {
        if self.is_halted() {
            return;
        }
        self.state.checkpointer.finish(now.at);
        Context { state: &mut self.state, out, now }.checkpoint_if_due();
        // This releases the writes and acknowledgements that have waited for the checkpoint.
        self.handle(now, Event::StateProgress(0), out);
    }

    /// Begins a checkpoint as soon as the journal has reached the state, unless one is running or
    /// nothing was applied since the last attempt.
    pub(crate) fn begin_checkpoint_early(&mut self, now: Now, out: &mut Actions) {
        if !self.is_halted() {
            self.state.checkpointer.request();
            Context { state: &mut self.state, out, now }.checkpoint_if_due();
        }
    }

    /// True if the state store has an older state than that at `applied`, and no snapshot is about
    /// to replace it.
    pub(crate) fn lacks_checkpoint(&self, applied: Txid) -> bool {
        applied > self.state.checkpointed_upto() && self.state.snapshot.pending_install.is_none()
    }

    /// Makes a follower connect again, whose snapshot has failed.
    pub(crate) fn close_follower(&mut self, now: Now, conn: ConnId, out: &mut Actions) {
        if matches!(&self.role, Role::Leading(leading) if leading.owns_conn(conn)) {
            out.push(Action::Close { conn, why: CloseReason::SnapshotFailed });
            self.handle(now, Event::Closed(conn), out);
        }
    }
}
