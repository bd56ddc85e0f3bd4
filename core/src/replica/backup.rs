//! Copies of the application's state for purposes outside the protocol, such as backups.

use super::{Application, Replica};
use crate::types::{ConnId, Digest};
use crate::zab::{Position, SnapshotItem};
use alloc::vec::Vec;

impl<A: Application> Replica<A> {
    /// Freezes the current state, and returns its position and digest. `id` identifies the copy. It
    /// must differ from all connection ids, which identify the snapshots for followers.
    ///
    /// If the node installs a snapshot, the copy is lost, and the caller must discard the elements
    /// that it has read. [`Replica::read_backup`] does not report the loss: it returns true, as at
    /// the end of a copy.
    pub fn begin_backup(&mut self, id: ConnId) -> (Position, Digest) {
        self.app.open_snapshot(id);
        (self.applied_position, self.app.digest())
    }

    /// Reads the next elements of a copy: about `max_bytes` in total. Returns true if these are the
    /// last elements. The result may contain no elements although more follow.
    pub fn read_backup(&mut self, id: ConnId, max_bytes: usize) -> (Vec<SnapshotItem>, bool) {
        self.app.read_snapshot(id, max_bytes)
    }

    /// Releases the copy with this id. Does nothing if there is none.
    pub fn end_backup(&mut self, id: ConnId) {
        self.app.close_snapshot(id);
    }
}
