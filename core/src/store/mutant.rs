//! Deliberately wrong code: bugs planted in the store, which tests must find.

use super::watch::history::History;

impl History {
    /// Planted bug: a checkpoint contains the history as it is when the checkpoint ends, instead of
    /// when it begins.
    pub(super) fn begin_checkpoint_late(&mut self) {
        if !self.is_checkpointing() {
            self.begin_checkpoint();
        }
    }
}
