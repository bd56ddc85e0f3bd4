//! Waits for the network, which may not be ready right after a boot.

use log::warn;
use std::time::{Duration, Instant};
use std::{fmt, thread};

/// Maximum time to wait until the node can listen on its addresses. The network may not be ready
/// right after a boot.
pub(super) const BIND_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between attempts to listen on the node's addresses.
const BIND_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Repeats attempts while the network is not ready.
pub(super) struct StartupRetry {
    started_at: Instant,
    timeout: Duration,
    has_warned: bool,
}

impl StartupRetry {
    pub(super) fn new(timeout: Duration) -> Self {
        Self { started_at: Instant::now(), timeout, has_warned: false }
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.started_at.elapsed()
    }

    pub(super) fn is_expired(&self) -> bool {
        self.elapsed() >= self.timeout
    }

    /// Waits until the next attempt is due. Logs only the first problem.
    pub(super) fn wait_for_next_attempt(&mut self, problem: impl fmt::Display) {
        if !self.has_warned {
            self.has_warned = true;
            warn!("{problem}; trying again for up to {} s", self.timeout.as_secs());
        }
        thread::sleep(BIND_RETRY_INTERVAL);
    }
}
