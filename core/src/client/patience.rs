//! Adapts the timeout of repeatable writes to an overloaded ensemble.
//!
//! A write that is sent again waits behind all other writes once more, and may be logged twice. So
//! a client that gives up too early on a slow node adds to the overload.

use super::types::Config;
use crate::words::{Instant, Micros};

/// Time for which a slow answer extends the timeout.
const MEMORY: Micros = Micros::millis(10_000);
/// The extended timeout is this multiple of the silence before a slow answer.
const MARGIN: u64 = 3;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Patience {
    /// Time after which no extended timeout lasts. A session sets it, so that the client can still
    /// reach another node before the session ends.
    pub(super) limit: Instant,
    /// The extended timeout, and the time until which it applies.
    extended: Option<(Micros, Instant)>,
}

impl Patience {
    /// Records that a node has answered a write after this silence.
    pub(super) fn answered(&mut self, config: &Config, now: Instant, silence: Micros) {
        if silence > config.attempt_timeout {
            let timeout = Micros::new(silence.get().saturating_mul(MARGIN));
            let timeout = self.at(now).map_or(timeout, |earlier| earlier.max(timeout));
            self.extended = Some((timeout, now.after(MEMORY)));
        }
    }

    /// End of the extended timeout for a silence that begins at this time, if there is one.
    pub(super) fn until(&self, since: Instant) -> Option<Instant> {
        self.at(since).map(|timeout| since.after(timeout).min(self.limit))
    }

    fn at(&self, since: Instant) -> Option<Micros> {
        self.extended.filter(|(_, until)| since < *until).map(|(timeout, _)| timeout)
    }
}
