//! Deliberate bugs in the replica. Test builds activate them to prove that the simulator finds
//! them.

use super::{Application, Replica};
use crate::types::Digest;
use crate::zab::Position;

impl<A: Application> Replica<A> {
    /// Planted bug: raises the application's feature level when the new level is logged, not when
    /// it is committed.
    pub(super) fn apply_uncommitted_feature_level(&mut self) {
        let ensemble = self.node.ensemble();
        if ensemble.latest().level() > ensemble.committed().level() {
            self.app.set_feature_level(ensemble.latest().level());
        }
    }

    /// Planted bug: returns the position and digest that the state has when the checkpoint ends,
    /// not those that it had when the checkpoint began (`position`).
    pub(super) fn position_and_digest_at_checkpoint_end(
        &self,
        position: Position,
    ) -> (Position, Digest) {
        (self.node.log().floor(self.applied_position.txid).unwrap_or(position), self.app.digest())
    }
}
