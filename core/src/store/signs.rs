//! Timing data outside the replicated state: keepalives of sessions, and expiry of keys.

use super::expiry::Timers;
use super::key::Key;
use super::session::Attachment;
use super::shortened::EarlierLeases;
use crate::words::{Instant, Revision, SessionId};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

/// Timing data of a replica: the last keepalive that it received for each session, and the keys
/// that can expire.
#[derive(Clone, Debug, Default)]
pub struct Signs {
    pub(super) heard: BTreeMap<SessionId, Instant>,
    /// Sessions with keepalives that have not been reported to the leader.
    pub(super) fresh: BTreeSet<SessionId>,
    /// The replica goes through its sessions, a few at a time, to remove the keepalives of ended
    /// ones. This is the last session that it has checked.
    pub(super) checked: SessionId,
    /// Next session to report to a new leader, which needs the last keepalive of every session.
    /// `None` if all were reported.
    pub(super) repeat: Option<SessionId>,
    pub(super) timers: Timers,
    pub(super) earlier_leases: EarlierLeases,
}

/// Timing data of a leader.
#[derive(Clone, Debug, Default)]
pub struct Reign {
    /// Time at which the leader next checks sessions and keys.
    pub(super) next: Option<Instant>,
    /// Time at which the leader continues with the sessions that its last step has left.
    pub(super) soon: Option<Instant>,
    /// Time before which the leader ends no session, since other replicas may still report
    /// keepalives.
    pub(super) patient: Instant,
    /// Revision of the last attachment that the leader has processed.
    pub(super) seen: Revision,
    /// For each session, the time of its last keepalive or attachment, and the time of its next
    /// check.
    pub(super) heard: BTreeMap<SessionId, (Instant, Instant)>,
    /// The last session that the search for ended sessions in `heard` has checked.
    pub(super) checked: SessionId,
    /// Sessions by the time of their next check.
    pub(super) timers: BTreeSet<(Instant, SessionId)>,
    /// The latest attachments whose end the leader has proposed, oldest first.
    pub(super) ending: VecDeque<Attachment>,
    /// Expired keys whose deletion the leader has proposed, each with the revision of its last
    /// change.
    pub(super) expired: BTreeMap<(Key, Revision), Proposed>,
    /// Number of transactions that the leader has proposed to delete expired keys.
    pub(super) deletions: u64,
}

/// The last proposal to delete an expired key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Proposed {
    /// Number that identifies the transaction.
    pub(super) txn: u64,
    /// Number of keys in the transaction.
    pub(super) keys: usize,
    /// Number of checks since the first proposal. `None` once the key has a transaction of its own.
    pub(super) checks: Option<u32>,
}

impl Signs {
    /// Records a keepalive that this replica has received from a client.
    pub(super) fn hear(&mut self, session: SessionId, now: Instant) {
        self.heard.insert(session, now);
        self.fresh.insert(session);
    }
}

impl Reign {
    /// Time of the leader's next step. `None` before the first one.
    pub(super) fn wakes(&self) -> Option<Instant> {
        self.next.into_iter().chain(self.soon).min()
    }

    /// Stops tracking a session.
    pub(super) fn forget(&mut self, session: SessionId) {
        if let Some((_, next_check)) = self.heard.remove(&session) {
            self.timers.remove(&(next_check, session));
        }
    }

    /// Records a keepalive, if the leader tracks the session.
    pub(super) fn hear(&mut self, session: SessionId, at: Instant) {
        if let Some((heard, _)) = self.heard.get_mut(&session) {
            *heard = at.max(*heard);
        }
    }
}
