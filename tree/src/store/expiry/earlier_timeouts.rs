//! Sessions whose timeout was shortened when another client attached them. The earlier client may
//! still rely on the longer timeout, so the session must not expire until that timeout has passed.
//!
//! Every replica measures this time with its monotonic clock, since it may become the leader. None
//! of this data is part of the replicated state.

use alloc::collections::BTreeMap;
use core::ops::Bound;
use zabkeeper_core::types::{Instant, Micros, Revision, SessionId};

/// The earlier timeouts of open sessions, recorded when commands are applied.
#[derive(Clone, Debug, Default)]
pub(crate) struct EarlierTimeouts {
    by_session: BTreeMap<SessionId, EarlierTimeout>,
    by_revision: BTreeMap<Revision, SessionId>,
}

#[derive(Clone, Copy, Debug)]
struct EarlierTimeout {
    /// Revision that last shortened the timeout.
    shortened_at: Revision,
    longest_timeout: Micros,
}

impl EarlierTimeouts {
    pub(crate) fn record(&mut self, session: SessionId, revision: Revision, timeout: Micros) {
        let longest = self.remove(session).map_or(timeout, |earlier| earlier.max(timeout));
        self.by_session
            .insert(session, EarlierTimeout { shortened_at: revision, longest_timeout: longest });
        self.by_revision.insert(revision, session);
    }

    pub(crate) fn remove(&mut self, session: SessionId) -> Option<Micros> {
        let earlier = self.by_session.remove(&session)?;
        self.by_revision.remove(&earlier.shortened_at);
        Some(earlier.longest_timeout)
    }
}

/// The times until which earlier clients may rely on their sessions.
#[derive(Clone, Debug, Default)]
pub(crate) struct EarlierLeases {
    /// Revision of the last shortening that was processed.
    last_processed_revision: Revision,
    deadlines: BTreeMap<SessionId, Instant>,
}

impl EarlierLeases {
    /// Starts the timers of the sessions whose timeouts were shortened since the last call.
    pub(crate) fn start_new_timers(&mut self, timeouts: &EarlierTimeouts, now: Instant) {
        let unprocessed = (Bound::Excluded(self.last_processed_revision), Bound::Unbounded);
        for (revision, session) in timeouts.by_revision.range(unprocessed) {
            self.last_processed_revision = *revision;
            if let Some(earlier) = timeouts.by_session.get(session) {
                self.deadlines.insert(*session, now.after(earlier.longest_timeout));
            }
        }
        // Waiting until most timers are outdated keeps the average cost of a call constant.
        if self.deadlines.len() > 2 * timeouts.by_session.len() {
            self.deadlines.retain(|session, _| timeouts.by_session.contains_key(session));
        }
    }

    /// Time before which the session must not expire.
    pub(crate) fn deadline(&self, session: SessionId) -> Instant {
        self.deadlines.get(&session).copied().unwrap_or_default()
    }
}
