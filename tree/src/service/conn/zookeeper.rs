//! The state that only a connection of a ZooKeeper client has.

use crate::api::{
    Attachment, Key, MIN_SESSION_MILLIS, Path, VerifiedIdentity, ZkEvent, ZkIds, ZkWatchFilter,
    ZkWatchKind,
};
use crate::service::budget::MESSAGE_OVERHEAD_BYTES;
use crate::service::transport::ClientFault;
use alloc::collections::{BTreeSet, VecDeque};
use zabkeeper_core::types::{Instant, Micros, RequestId, Revision};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ZkStage {
    /// The client has not sent its handshake since this time.
    Accepted(Instant),
    /// The command that opens or resumes the session is in progress.
    Connecting,
    Established(Attachment),
    /// The connection has no session, and can only read.
    ReadOnly,
}

/// What the service must do when a request gets its result.
#[derive(Clone, Debug)]
pub(crate) enum ResultAction {
    Establish {
        has_derived_password: bool,
    },
    /// Answers the handshake of a read-only connection.
    ConfirmReadOnly,
    /// Tells the client that its session, which the request has ended, has expired.
    ReportExpiry,
    /// Sets a watch if the read succeeds. [`ZkWatchKind::Exists`] is set on a missing node too.
    SetWatch(Path, ZkWatchKind),
    CheckWatches(Path, ZkWatchFilter),
    RemoveWatches(Path, ZkWatchFilter),
    Close,
    /// ZooKeeper's clients lose their connection if a multiRead is too large for them. Some split
    /// their batch only then.
    CloseIfTooLarge,
}

/// A linearizable read that follows a keepalive, and for which the connection's output waits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseRenewal {
    pub(crate) request_id: RequestId,
    pub(crate) started_at: Instant,
}

#[derive(Clone, Debug)]
struct QueuedEvent {
    event: ZkEvent,
    /// The change that has caused the event. Zero if setWatches has, as in ZooKeeper.
    revision: Revision,
    /// The last request that was answered before the event occurred.
    after_request: RequestId,
}

impl QueuedEvent {
    fn memory_bytes(&self) -> usize {
        MESSAGE_OVERHEAD_BYTES + self.event.path.as_str().len()
    }
}

#[derive(Clone, Debug)]
pub(crate) struct ZkConn {
    pub(crate) stage: ZkStage,
    pub(crate) session_timeout: Micros,
    /// When the node sent the last keepalive that the leader has confirmed.
    pub(crate) confirmed_at: Instant,
    /// When the node sent the last read of [`BlockedOn::FreshState`](super::BlockedOn::FreshState).
    pub(crate) confirmation_requested_at: Instant,
    pub(crate) renewal: Option<LeaseRenewal>,
    /// When the node last sent data to the client, or got a request while it owed no reply.
    pub(crate) last_served_at: Instant,
    /// When the last request got its result.
    pub(crate) last_answered_at: Instant,
    /// See [`Service::set_zookeeper_sync_limit`](crate::service::Service::set_zookeeper_sync_limit).
    pub(crate) sync_limit: Option<Micros>,
    pub(crate) ids: ZkIds,
    /// What the client's certificate proves to the node. It never affects ACLs.
    pub(crate) certificate: VerifiedIdentity,
    /// Sequence number of the last write that was received.
    pub(crate) last_sequence: u64,
    pub(crate) last_answered: RequestId,
    /// The action of the request that is being started, and has no request id yet.
    pub(crate) next_action: Option<ResultAction>,
    /// The actions of unanswered requests, oldest first.
    pub(crate) actions: VecDeque<(RequestId, ResultAction)>,
    /// True if no further request is read. The connection closes once its replies are sent.
    pub(crate) is_closing: bool,
    /// The reason for closing, unless the client has asked for it.
    pub(crate) fault: Option<ClientFault>,
    /// Only the index of all watches changes this set and its memory.
    pub(crate) watches: BTreeSet<(Key, ZkWatchKind)>,
    pub(crate) watch_bytes: usize,
    events: VecDeque<QueuedEvent>,
    event_bytes: usize,
}

impl ZkConn {
    pub(crate) fn new(now: Instant, sync_limit: Option<Micros>) -> Self {
        Self {
            stage: ZkStage::Accepted(now),
            session_timeout: Micros::millis(MIN_SESSION_MILLIS),
            confirmed_at: now,
            confirmation_requested_at: now,
            renewal: None,
            last_served_at: now,
            last_answered_at: now,
            sync_limit,
            ids: ZkIds::default(),
            certificate: VerifiedIdentity::Anonymous,
            last_sequence: 0,
            last_answered: RequestId::default(),
            next_action: None,
            actions: VecDeque::new(),
            is_closing: false,
            fault: None,
            watches: BTreeSet::new(),
            watch_bytes: 0,
            events: VecDeque::new(),
            event_bytes: 0,
        }
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.stage == ZkStage::ReadOnly
    }

    /// The interval in which a client pings. It gives up on a node after two such intervals.
    pub(crate) const fn ping_interval(&self) -> Micros {
        Micros::new(self.session_timeout.get() / 3)
    }

    /// Of the third of the timeout that the client leaves, a twelfth remains for the drift of clocks.
    pub(crate) fn lease_end(&self) -> Instant {
        self.confirmed_at.after(Micros::new(self.session_timeout.get() / 4))
    }

    /// A result proves only that the session was alive when the request started.
    pub(crate) fn on_confirmed(&mut self, request_started_at: Instant) {
        self.confirmed_at = self.confirmed_at.max(request_started_at);
    }

    /// True if a client of a node without a leader may still rely on a session that can soon expire.
    pub(crate) fn is_session_in_doubt(&self, now: Instant) -> bool {
        mutant!(ReplyAfterStall => return false);
        self.last_served_at > self.lease_end()
            && now.since(self.lease_end()).get() >= 2 * self.ping_interval().get()
    }

    pub(crate) fn take_action(&mut self, request_id: RequestId) -> Option<ResultAction> {
        let index = self.actions.binary_search_by_key(&request_id, |(id, _)| *id).ok()?;
        self.actions.remove(index).map(|(_, action)| action)
    }

    /// Memory of the watches and of the queued events.
    pub(crate) const fn memory_bytes(&self) -> usize {
        self.watch_bytes + self.event_bytes
    }

    /// Queues an event behind the replies that are known so far. Returns its memory.
    pub(crate) fn push_event(&mut self, event: ZkEvent, revision: Revision) -> usize {
        let queued = QueuedEvent { event, revision, after_request: self.last_answered };
        let bytes = queued.memory_bytes();
        self.event_bytes += bytes;
        self.events.push_back(queued);
        bytes
    }

    /// True if an event precedes the reply to `next_request`, the oldest request in the pipeline.
    pub(crate) fn has_event_before(&self, next_request: Option<RequestId>) -> bool {
        let Some(queued) = self.events.front() else { return false };
        mutant!(EventBeforeWatchReply => return true);
        mutant!(EventAfterReply => return next_request.is_none());
        match next_request {
            Some(request_id) => queued.after_request < request_id,
            None => !self.is_closing,
        }
    }

    /// Removes the oldest event, and returns it with its revision and its memory.
    pub(crate) fn pop_event(&mut self) -> Option<(ZkEvent, Revision, usize)> {
        let queued = self.events.pop_front()?;
        let bytes = queued.memory_bytes();
        self.event_bytes -= bytes;
        if self.events.is_empty() {
            // The capacity that a burst has left behind is not charged to any budget.
            self.events.shrink_to(8);
        }
        Some((queued.event, queued.revision, bytes))
    }

    /// Drops all events, and returns their memory.
    pub(crate) fn clear_events(&mut self) -> usize {
        self.events = VecDeque::new();
        core::mem::take(&mut self.event_bytes)
    }
}
