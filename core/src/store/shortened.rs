//! Sessions whose timeout was shortened when another client attached them. The earlier client may
//! still rely on the longer timeout, so the session must not expire until that timeout has passed.
//!
//! Every replica measures this time with its monotonic clock, since it may become the leader. None
//! of this data is part of the replicated state.

use crate::words::{Instant, Micros, Revision, SessionId};
use alloc::collections::BTreeMap;
use core::ops::Bound;

/// The earlier timeouts of open sessions, recorded when commands are applied.
#[derive(Clone, Debug, Default)]
pub(super) struct EarlierTimeouts {
    /// For each session, the revision that last shortened its timeout, and its longest timeout.
    by_session: BTreeMap<SessionId, (Revision, Micros)>,
    by_revision: BTreeMap<Revision, SessionId>,
}

impl EarlierTimeouts {
    pub(super) fn record(&mut self, session: SessionId, revision: Revision, timeout: Micros) {
        let longest = self.remove(session).map_or(timeout, |earlier| earlier.max(timeout));
        self.by_session.insert(session, (revision, longest));
        self.by_revision.insert(revision, session);
    }

    pub(super) fn remove(&mut self, session: SessionId) -> Option<Micros> {
        let (revision, timeout) = self.by_session.remove(&session)?;
        self.by_revision.remove(&revision);
        Some(timeout)
    }
}

/// The times until which earlier clients may rely on their sessions.
#[derive(Clone, Debug, Default)]
pub(super) struct EarlierLeases {
    /// Revision of the last shortening that was processed.
    seen: Revision,
    ends: BTreeMap<SessionId, Instant>,
}

impl EarlierLeases {
    /// Starts the timers of the sessions whose timeouts were shortened since the last call.
    pub(super) fn update(&mut self, timeouts: &EarlierTimeouts, now: Instant) {
        let unseen = (Bound::Excluded(self.seen), Bound::Unbounded);
        for (revision, session) in timeouts.by_revision.range(unseen) {
            self.seen = *revision;
            if let Some((_, timeout)) = timeouts.by_session.get(session) {
                self.ends.insert(*session, now.after(*timeout));
            }
        }
        // Waiting until most timers are outdated keeps the average cost of a call constant.
        if self.ends.len() > 2 * timeouts.by_session.len() {
            self.ends.retain(|session, _| timeouts.by_session.contains_key(session));
        }
    }

    /// Time before which the session must not expire.
    pub(super) fn end(&self, session: SessionId) -> Instant {
        self.ends.get(&session).copied().unwrap_or_default()
    }
}
