//! Once the ensemble has recovered, dead sessions end and expired keys disappear in bounded time.
//! Idle clients send no keepalives in the quiet period, so all sessions are dead.

use crate::violation::{Violation, ensure};
use crate::world::World;
use zabkeeper_core::api::{KeyValue, Owner};

/// The run does not wait for longer timeouts, because simulating them takes too long.
const MAX_AWAITED_TIMEOUT_MILLIS: u64 = 3_000;

impl World {
    /// True if the run must continue until a session or key has expired. `deadline` is the time by
    /// which one with a timeout of zero must be gone.
    pub(crate) fn awaits_expiry(&self, deadline: u64) -> Result<bool, Violation> {
        let log = &self.checks.log;
        // A leader that may have missed a keepalive or a write waits for the timeout twice.
        let is_in_time = |millis: u64| self.now <= deadline + 2 * millis * 1_000;
        let sessions = log.sessions.timeouts();
        if let Some((session, millis)) = sessions.min_by_key(|(_, millis)| *millis)
            && millis <= MAX_AWAITED_TIMEOUT_MILLIS
        {
            ensure!(is_in_time(millis), "dead sessions end", "{session} of {millis} ms is open");
            return Ok(true);
        }
        let keys = log.keys_at(log.last_committed().revision);
        let expiring = keys.filter_map(|key| Some((key, lifetime_millis(key)?)));
        if let Some((key, millis)) = expiring.min_by_key(|(_, millis)| *millis)
            && millis <= MAX_AWAITED_TIMEOUT_MILLIS
        {
            ensure!(is_in_time(millis), "expired keys disappear", "{key:?} still exists");
            return Ok(true);
        }
        Ok(false)
    }
}

/// Time after which a key must be deleted. `None` if it may stay, at least for minutes.
fn lifetime_millis(key: &KeyValue) -> Option<u64> {
    match key.stat.owner {
        _ if key.stat.children > 0 => None,
        Owner::TimeToLive(millis) => Some(millis),
        Owner::Container { used: true } => Some(0),
        Owner::Container { used: false } | Owner::None | Owner::Session(_) => None,
    }
}
