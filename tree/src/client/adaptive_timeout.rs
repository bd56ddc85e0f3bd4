//! Adapts the timeout of repeatable writes to an overloaded ensemble.
//!
//! A write that is sent again waits behind all other writes once more, and may be logged twice. So
//! a client that gives up too early on a slow node adds to the overload.

use super::types::Config;
use zabkeeper_core::types::{Instant, Micros};

/// Time for which a slow reply extends the timeout.
const EXTENSION_DURATION: Micros = Micros::millis(10_000);
/// The extended timeout is this multiple of the silence before a slow reply.
const TIMEOUT_TO_SILENCE_RATIO: u64 = 3;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AdaptiveTimeout {
    /// Time after which no extended timeout lasts. A session sets it, so that the client can still
    /// reach another node before the session ends.
    pub(super) max_deadline: Instant,
    extension: Option<TimeoutExtension>,
}

#[derive(Clone, Copy, Debug)]
struct TimeoutExtension {
    timeout: Micros,
    expires_at: Instant,
}

impl AdaptiveTimeout {
    /// Records that a node has answered a write after this silence.
    pub(super) fn record_reply(&mut self, config: &Config, now: Instant, silence: Micros) {
        if silence > config.attempt_timeout {
            let timeout = Micros::new(silence.get().saturating_mul(TIMEOUT_TO_SILENCE_RATIO));
            let timeout = self.timeout_at(now).map_or(timeout, |earlier| earlier.max(timeout));
            self.extension =
                Some(TimeoutExtension { timeout, expires_at: now.after(EXTENSION_DURATION) });
        }
    }

    /// End of the extended timeout for a silence that begins at this time, if there is one.
    pub(super) fn extended_deadline(&self, silent_since: Instant) -> Option<Instant> {
        self.timeout_at(silent_since)
            .map(|timeout| silent_since.after(timeout).min(self.max_deadline))
    }

    fn timeout_at(&self, silent_since: Instant) -> Option<Micros> {
        self.extension.filter(|it| silent_since < it.expires_at).map(|it| it.timeout)
    }
}
