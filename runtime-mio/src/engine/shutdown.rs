//! The stages through which a node passes after a stop request.

use super::disk::DiskQueue;
use super::frontend::AppContext;
use crate::storage::StorageCommand;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{Instant, Micros};
use zabkeeper_core::zab::Action;

/// Maximum time for which a stopping server waits for pending replies.
const DRAIN_TIMEOUT: Micros = Micros::millis(1_000);
/// A stopping server refuses new requests. It closes its connections once no request has arrived
/// for this duration. If it closed them earlier, clients could not know whether their last requests
/// were executed.
const SHUTDOWN_LINGER: Micros = Micros::millis(50);

#[derive(Debug)]
pub(super) enum ShutdownStage {
    NotRequested,
    /// A leader first transfers its leadership, so that its clients need not wait for an election.
    TransferringLeadership,
    Draining(ClientDrain),
}

/// The wait for the last replies to clients.
#[derive(Debug)]
pub(super) struct ClientDrain {
    deadline: Instant,
    /// The time at which the node may end if no further request arrives.
    linger_ends_at: Instant,
    /// Number of requests that had arrived when `linger_ends_at` was set.
    request_count: u64,
}

pub(super) struct ClientActivity {
    /// Number of requests since the node started.
    pub(super) request_count: u64,
    pub(super) has_pending_replies: bool,
    pub(super) has_connections: bool,
}

impl ShutdownStage {
    /// The time at which the event loop must check whether it may end.
    pub(super) fn next_check_at(&self) -> Option<Instant> {
        match self {
            Self::Draining(drain) => Some(drain.deadline.min(drain.linger_ends_at)),
            Self::NotRequested | Self::TransferringLeadership => None,
        }
    }
}

impl ClientDrain {
    pub(super) fn begin(now: Instant) -> Self {
        Self {
            deadline: now.after(DRAIN_TIMEOUT),
            linger_ends_at: Instant::default(),
            request_count: 0,
        }
    }

    /// Records the clients' activity. Returns true if the event loop may end.
    pub(super) fn poll_finished(&mut self, now: Instant, clients: &ClientActivity) -> bool {
        if clients.has_pending_replies || clients.request_count != self.request_count {
            self.linger_ends_at = now.after(SHUTDOWN_LINGER);
            self.request_count = clients.request_count;
        }
        if self.deadline <= now {
            return true;
        }
        !clients.has_pending_replies && (!clients.has_connections || self.linger_ends_at <= now)
    }
}

/// Saves the state of a user's application, whose next version may apply commands differently. The
/// event loop and all jobs must have ended.
pub(super) fn enqueue_final_checkpoint<A: Application + 'static>(
    cx: &mut AppContext<A>,
    disk: &mut DiskQueue,
) {
    // The state can be ahead of the journal, which another thread writes.
    disk.submit_barrier(cx);
    for action in cx.replica.final_checkpoint(cx.now) {
        match action {
            Action::CheckpointPart { at, changes } => {
                disk.enqueue(StorageCommand::CheckpointPart { at, changes });
            }
            Action::Checkpoint(checkpoint) => disk.enqueue(StorageCommand::Checkpoint(checkpoint)),
            _ => {}
        }
    }
    if let Some(error) = cx.replica.save_error() {
        log::error!(
            "{} stops without a checkpoint of its state, because {error}. Its next start applies \
             the commands since the last checkpoint again",
            cx.shared.node
        );
    }
}
