//! The lease of a key, and the time by which a command must end because of it.

use super::guard::uptime;
use std::time::{Duration, Instant};
use zabkeeper_client::Lock;

/// Time between SIGTERM and SIGKILL if somebody has deleted the key.
const KEY_LOSS_KILL_DELAY: Duration = Duration::from_secs(1);

/// The [`uptime`] at which the lease ends. `None` if the lock is lost.
pub(super) fn lease_end(lock: &Lock) -> Option<Duration> {
    // Read the clock first, and then the remaining time of the lease. In this order, the result is
    // never later than the real end, even if the machine is suspended between the two steps.
    let now = uptime();
    Some(now + lock.lease_expiry()?.saturating_duration_since(Instant::now()))
}

/// Decides when a command must end because its key is lost, or about to be lost.
///
/// All times are values of [`uptime`], because an [`Instant`] stands still while the machine
/// is suspended.
pub(super) struct KillDeadline {
    session_timeout: Duration,
    /// The time at which the lease ends, as of the last update. `None` if the key was already lost.
    lease_end: Option<Duration>,
    /// The time at which the command gets SIGKILL. `None` while the key is safe.
    pub(super) kill_at: Option<Duration>,
}

impl KillDeadline {
    /// Creates the time limit for a command that has just started. If the key is lost before the
    /// first update, the lease is treated as expired, so the command is killed at once.
    pub(super) const fn new(session_timeout: Duration) -> Self {
        Self { session_timeout, lease_end: Some(Duration::ZERO), kill_at: None }
    }

    /// Updates the time of SIGKILL. `lease` is the current end of the lease, or `None` if the key
    /// is lost.
    pub(super) fn update(&mut self, now: Duration, lease: Option<Duration>) {
        let kill_at = match (lease, self.lease_end) {
            (Some(end), _) if end >= now + self.session_timeout / 4 => None,
            (Some(end), _) => Some(end.min(now + self.session_timeout / 5)),
            // The lease has expired, so another client may already have the key.
            (None, Some(end)) if end <= now => Some(now),
            // Somebody has deleted the key, or ended the session.
            (None, Some(_)) => Some(now + KEY_LOSS_KILL_DELAY),
            (None, None) => None,
        };
        self.lease_end = lease;
        if let Some(new) = kill_at
            && self.kill_at.is_none_or(|old| new < old)
        {
            self.kill_at = Some(new);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the time at which a command gets SIGKILL. Its session has a timeout of 100 s. Each
    /// update consists of the current time and the end of the lease. All times are in seconds.
    fn kill_at(updates: &[(u64, Option<u64>)]) -> Option<u64> {
        let mut deadline = KillDeadline::new(Duration::from_secs(100));
        for (now, lease) in updates {
            deadline.update(Duration::from_secs(*now), lease.map(Duration::from_secs));
        }
        deadline.kill_at.map(|at| at.as_secs())
    }

    #[test]
    fn a_command_is_killed_before_its_lease_ends_or_at_once_after_a_suspension() {
        assert_eq!(kill_at(&[(0, Some(90)), (65, Some(90))]), None);
        assert_eq!(kill_at(&[(0, Some(90)), (66, Some(90))]), Some(86));
        // The machine resumed shortly before the lease ended, or after it had ended.
        assert_eq!(kill_at(&[(0, Some(90)), (80, Some(90))]), Some(90));
        assert_eq!(kill_at(&[(0, Some(90)), (200, None), (201, None)]), Some(200));
        // The machine was suspended after SIGTERM.
        assert_eq!(kill_at(&[(0, Some(90)), (66, Some(90)), (200, None)]), Some(86));
    }

    #[test]
    fn a_command_has_a_second_to_end_after_its_key_was_deleted() {
        assert_eq!(kill_at(&[(0, Some(90)), (10, None), (11, None), (95, None)]), Some(11));
        // The key was deleted after SIGTERM.
        assert_eq!(kill_at(&[(0, Some(90)), (66, Some(90)), (70, None)]), Some(71));
    }
}
