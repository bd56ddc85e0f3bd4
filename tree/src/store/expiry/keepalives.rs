//! Timing data outside the replicated state: keepalives of sessions, and expiry of keys.

use super::earlier_timeouts::EarlierLeases;
use super::timers::ExpiryTimers;
use crate::api::{Attachment, CallerId, Key, SessionInfo};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use zabkeeper_core::types::{Instant, Revision, SessionId};

/// Timing data of a replica: the last keepalive that it received for each session, and the keys
/// that can expire.
#[derive(Clone, Debug, Default)]
pub struct Keepalives {
    pub(crate) last_received: BTreeMap<SessionId, Instant>,
    /// Sessions with keepalives that have not been reported to the leader.
    pub(crate) unreported_sessions: BTreeSet<SessionId>,
    /// The replica goes through its sessions, a few at a time, to remove the keepalives of ended
    /// ones. This is the last session that it has checked.
    pub(super) cleanup_cursor: SessionId,
    /// Next session to report to a new leader, which needs the last keepalive of every session.
    /// `None` if all were reported.
    pub(super) full_report_cursor: Option<SessionId>,
    pub(crate) key_timers: ExpiryTimers,
    pub(crate) earlier_leases: EarlierLeases,
}

/// Timing data of a leader.
#[derive(Clone, Debug, Default)]
pub struct ExpiryState {
    /// Time at which the leader next checks sessions and keys.
    pub(super) next_sweep_at: Option<Instant>,
    /// Time at which the leader continues with the sessions that its last step has left.
    pub(super) backlog_retry_at: Option<Instant>,
    /// Time before which the leader ends no session, since other replicas may still report
    /// keepalives.
    pub(super) no_expiry_before: Instant,
    /// Time of the last keepalive that counts for all imported sessions.
    pub(super) imported_keepalive_at: Instant,
    /// Revision of the last attachment that the leader has processed.
    pub(super) last_attachment: Revision,
    pub(crate) tracked_sessions: BTreeMap<SessionId, TrackedSession>,
    /// The last session that the search for ended sessions in `tracked_sessions` has checked.
    pub(super) cleanup_cursor: SessionId,
    /// Sessions by the time of their next check.
    pub(crate) session_timers: BTreeSet<(Instant, SessionId)>,
    /// The latest attachments whose end the leader has proposed, oldest first.
    pub(super) pending_session_ends: VecDeque<Attachment>,
    /// The sessions whose end the leader has proposed, until the runtime takes them for its log.
    pub(super) unreported_expiries: VecDeque<SessionInfo>,
    pub(super) caller_of_session_ends: CallerId,
    /// Expired keys whose deletion the leader has proposed, each with the revision of its last
    /// change.
    pub(super) proposed_deletions: BTreeMap<(Key, Revision), DeletionProposal>,
    /// Number of transactions that the leader has proposed to delete expired keys.
    pub(super) deletion_txn_count: u64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct TrackedSession {
    /// Time of the last keepalive or attachment.
    pub(crate) last_keepalive: Instant,
    pub(super) next_check_at: Instant,
}

/// The last proposal to delete an expired key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeletionProposal {
    /// Number that identifies the transaction.
    pub(super) txn_number: u64,
    /// Number of keys in the transaction.
    pub(super) key_count: usize,
    /// Number of sweeps since the first proposal. `None` once the key has a transaction of its own.
    pub(super) sweeps_since_first_proposal: Option<u32>,
}

impl Keepalives {
    /// Sets the time for which a container of a ZooKeeper client outlives its last child.
    #[doc(hidden)]
    pub const fn set_container_delay_millis(&mut self, millis: u64) {
        self.key_timers.container_delay_millis = Some(millis);
    }

    /// Records a keepalive that this replica has received from a client.
    pub(crate) fn record(&mut self, session: SessionId, now: Instant) {
        self.last_received.insert(session, now);
        self.unreported_sessions.insert(session);
    }
}

impl ExpiryState {
    /// Time of the leader's next step. `None` before the first one.
    pub(super) fn next_step_at(&self) -> Option<Instant> {
        self.next_sweep_at.into_iter().chain(self.backlog_retry_at).min()
    }

    pub(super) fn untrack_session(&mut self, session: SessionId) {
        if let Some(tracked) = self.tracked_sessions.remove(&session) {
            self.session_timers.remove(&(tracked.next_check_at, session));
        }
    }

    /// Records a keepalive, if the leader tracks the session.
    pub(crate) fn record_keepalive(&mut self, session: SessionId, at: Instant) {
        if let Some(tracked) = self.tracked_sessions.get_mut(&session) {
            tracked.last_keepalive = at.max(tracked.last_keepalive);
        }
    }
}
