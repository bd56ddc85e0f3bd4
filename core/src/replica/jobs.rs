//! Waits for the application's jobs, which prepare checkpoints and snapshots outside of the
//! replica's steps, and handles a state that cannot be saved.

use super::Replica;
use super::application::{Application, Job, LoadError, SaveError};
use crate::types::{ConnId, Now};
use crate::zab::{Actions, Event, HaltReason, Position, ReplicaEvent, Upcall};
use alloc::vec::Vec;
use core::mem;
use core::task::Poll;

impl<A: Application> Replica<A> {
    /// Leaves the application's jobs to the runtime, which must then call [`Replica::take_job`]
    /// after its inputs. By default, the replica runs them within its steps.
    pub const fn delegate_jobs(&mut self) {
        self.jobs.is_delegated = true;
    }

    /// Lets the application lend its state to a job, which saves a copy of it. Commands and reads
    /// then wait for that job, while heartbeats, elections and flushes go on.
    ///
    /// The runtime must process the replies of a step before it calls [`Replica::take_job`]. After
    /// that call, it must not look at the state while [`Application::is_state_lent`] is true. It
    /// should also hold back new requests meanwhile, because the replica refuses them as busy.
    pub fn allow_lending(&mut self) {
        self.jobs.allows_lending = true;
        self.app.allow_lending();
    }

    /// Makes the next [`Event::Tick`] begin a checkpoint, unless one is running or nothing is unsaved.
    #[doc(hidden)]
    pub const fn request_checkpoint(&mut self) {
        self.jobs.is_checkpoint_requested = true;
    }

    /// The next job to run on another thread. Pass an [`Event::Tick`] when it has ended.
    pub fn take_job(&mut self) -> Option<Job> {
        self.app.take_job().or_else(|| self.incoming_snapshot.as_mut()?.app.take_job())
    }

    /// The reason why the last checkpoint or outgoing snapshot has failed, until a checkpoint
    /// succeeds. Meanwhile, the node serves and keeps its whole log on disk, and followers that need
    /// a snapshot wait. The runtime should report this to the operator.
    pub const fn save_error(&self) -> Option<&SaveError> {
        self.jobs.error.as_ref()
    }

    /// Keeps the timeouts of this node and its peers from expiring while they wait for a job. A job
    /// only computes, so its duration says nothing about a disk or a connection.
    pub(super) fn report_job_progress(&mut self, now: Now, actions: &mut Actions) {
        let is_loading =
            self.incoming_snapshot.as_ref().is_some_and(|incoming| incoming.stage.is_some());
        if self.jobs.checkpoint.is_some() || is_loading || self.app.is_state_lent() {
            self.node.handle(now, Event::StateProgress(0), actions);
        }
        let mut waiting = Vec::from_iter(self.jobs.snapshots.keys().copied());
        if self.app.is_state_lent() {
            waiting.extend(self.pending_upcalls.iter().filter_map(|upcall| match upcall {
                Upcall::OpenSnapshot(conn) => Some(*conn),
                _ => None,
            }));
        }
        for conn in waiting {
            let empty_part = ReplicaEvent::SnapshotRead { conn, items: Vec::new(), last: false };
            self.node.handle(now, empty_part, actions);
        }
    }

    /// Continues everything whose job has ended, and retries a failed checkpoint.
    pub(super) fn poll_jobs(&mut self, now: Now, actions: &mut Actions) {
        self.poll_checkpoint(now, actions);
        for conn in Vec::from_iter(self.jobs.snapshots.keys().copied()) {
            if let Some(event) = self.poll_snapshot(now, conn) {
                self.node.handle(now, event, actions);
            }
        }
        if let Some(event) = self.poll_verification(now, actions) {
            self.node.handle(now, event, actions);
        }
        let is_requested = mem::take(&mut self.jobs.is_checkpoint_requested);
        if is_requested || self.jobs.retry_at.is_some_and(|at| at <= now.at) {
            self.node.begin_checkpoint_early(now, actions);
        }
    }

    pub(super) fn begin_checkpoint(&mut self, now: Now, at: Position, actions: &mut Actions) {
        self.app.begin_checkpoint();
        self.node.set_state_bytes(self.app.memory_bytes());
        self.jobs.checkpoint = Some((at, self.app.digest()));
        self.poll_checkpoint(now, actions);
        if self.incoming_snapshot.is_some() {
            self.abandon_unprepared_checkpoint(now, actions);
        }
    }

    fn poll_checkpoint(&mut self, now: Now, actions: &mut Actions) {
        let Some(checkpoint) = self.jobs.checkpoint else { return };
        self.jobs.run_unless_delegated(&mut self.app);
        match self.app.poll_checkpoint() {
            Poll::Ready(Ok(())) => {
                self.jobs.checkpoint = None;
                self.active_checkpoint = Some(checkpoint);
                self.jobs.last_prepared = checkpoint.0.txid;
                self.jobs.clear_error();
                self.restart_failed_snapshots(now, actions);
            }
            Poll::Ready(Err(error)) => {
                self.jobs.set_error(now, error);
                self.abandon_unprepared_checkpoint(now, actions);
            }
            Poll::Pending => {}
        }
    }

    /// Gives up the checkpoint that waits for its job, if there is one. While a snapshot arrives,
    /// no checkpoint may wait: it could reach the disk after the snapshot that replaces it.
    pub(super) fn abandon_unprepared_checkpoint(&mut self, now: Now, actions: &mut Actions) {
        if self.jobs.checkpoint.take().is_some() {
            self.node.abandon_checkpoint(now, actions);
            self.queue_upcalls(actions);
        }
    }

    /// A transfer belongs to one position in the log, so only a new connection gets a newer state.
    fn restart_failed_snapshots(&mut self, now: Now, actions: &mut Actions) {
        for conn in mem::take(&mut self.jobs.failed_snapshots) {
            self.node.close_follower(now, conn, actions);
            self.queue_upcalls(actions);
        }
    }

    pub(super) fn open_snapshot(&mut self, now: Now, conn: ConnId) -> Option<ReplicaEvent> {
        self.app.open_snapshot(conn);
        self.jobs.snapshots.insert(conn, (self.app.digest(), self.app.memory_bytes() as u64));
        self.poll_snapshot(now, conn)
    }

    fn poll_snapshot(&mut self, now: Now, conn: ConnId) -> Option<ReplicaEvent> {
        self.jobs.run_unless_delegated(&mut self.app);
        let Poll::Ready(result) = self.app.poll_snapshot(conn) else { return None };
        let (digest, bytes) = self.jobs.snapshots.remove(&conn)?;
        match result {
            Ok(()) => Some(ReplicaEvent::SnapshotOpened { conn, digest, bytes }),
            Err(error) => {
                self.jobs.set_error(now, error);
                self.jobs.failed_snapshots.insert(conn);
                None
            }
        }
    }

    pub(super) fn begin_verification(
        &mut self,
        now: Now,
        stage: u64,
        actions: &mut Actions,
    ) -> Option<ReplicaEvent> {
        let Some(incoming) = self.incoming_snapshot.as_mut().filter(|incoming| incoming.is_valid)
        else {
            return Some(ReplicaEvent::SnapshotVerified { stage, good: false });
        };
        incoming.stage = Some(stage);
        incoming.app.prepare_finish_load(incoming.header.at.revision);
        self.poll_verification(now, actions)
    }

    fn poll_verification(&mut self, now: Now, actions: &mut Actions) -> Option<ReplicaEvent> {
        let incoming = self.incoming_snapshot.as_mut()?;
        let stage = incoming.stage?;
        self.jobs.run_unless_delegated(&mut incoming.app);
        if incoming.app.poll_load().is_pending() {
            return None;
        }
        incoming.stage = None;
        match incoming.finish() {
            Ok(()) => Some(ReplicaEvent::SnapshotVerified { stage, good: true }),
            Err(error) => Some(self.reject_snapshot(now, stage, error, actions)),
        }
    }

    /// The node asks again for a damaged snapshot. If its version cannot decode an intact one, it
    /// halts, because further attempts would only burden the leader.
    pub(super) fn reject_snapshot(
        &mut self,
        now: Now,
        stage: u64,
        error: LoadError,
        actions: &mut Actions,
    ) -> ReplicaEvent {
        if let LoadError::Undecodable { reason, .. } = error {
            self.node.halt(now, HaltReason::UndecodableState { reason }, actions);
        }
        ReplicaEvent::SnapshotVerified { stage, good: false }
    }
}
