//! What a replica remembers about the jobs of its application.

use super::application::{Application, SaveError};
use crate::types::{ConnId, Digest, Instant, Micros, Now, Txid};
use crate::zab::Position;
use alloc::collections::{BTreeMap, BTreeSet};

/// After a failure, the next checkpoint begins at the usual limits, or after this time. Each attempt
/// costs as much as a checkpoint, so attempts must be rare.
pub(super) const CHECKPOINT_RETRY_DELAY: Micros = Micros::millis(60_000);

#[derive(Clone, Debug, Default)]
pub(super) struct JobState {
    /// See [`Replica::delegate_jobs`](super::Replica::delegate_jobs).
    pub(super) is_delegated: bool,
    /// See [`Replica::allow_lending`](super::Replica::allow_lending).
    pub(super) allows_lending: bool,
    /// The position of the last checkpoint that the application has prepared since the start.
    pub(super) last_prepared: Txid,
    /// The position and digest of the checkpoint that cannot be read yet.
    pub(super) checkpoint: Option<(Position, Digest)>,
    /// The digest and size of each snapshot that cannot be announced to its follower yet.
    pub(super) snapshots: BTreeMap<ConnId, (Digest, u64)>,
    /// The followers that wait until the state can be saved again.
    pub(super) failed_snapshots: BTreeSet<ConnId>,
    pub(super) error: Option<SaveError>,
    pub(super) retry_at: Option<Instant>,
    /// See [`Replica::request_checkpoint`](super::Replica::request_checkpoint).
    pub(super) is_checkpoint_requested: bool,
}

impl JobState {
    pub(super) fn forget_snapshot(&mut self, conn: ConnId) {
        self.snapshots.remove(&conn);
        self.failed_snapshots.remove(&conn);
    }

    pub(super) fn clear_error(&mut self) {
        self.error = None;
        self.retry_at = None;
    }

    pub(super) fn set_error(&mut self, now: Now, error: SaveError) {
        self.error = Some(error);
        self.retry_at = Some(now.at.after(CHECKPOINT_RETRY_DELAY));
    }

    /// Runs the application's jobs on this thread, unless the runtime runs them.
    pub(super) fn run_unless_delegated(&self, app: &mut impl Application) {
        while !self.is_delegated
            && let Some(job) = app.take_job()
        {
            job();
            app.reclaim_state();
        }
    }
}
