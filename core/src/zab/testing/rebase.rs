//! Shifts the times in a node's state, so that exhaustive search treats two states as equal if they
//! differ only in the time at which they arose.
//!
//! A node compares the instants in its state only with its own current time. If all of them are
//! shifted by the same span, the node behaves as before. A node must work correctly even if its
//! timers fire late, so an expired timer can be set to the current time. Random jitter is ignored,
//! because it only affects when the next vote is sent.

use crate::types::{Instant, Micros, WriteId};

/// Shifts instants so that the current time becomes `new_now`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rebase {
    offset: Micros,
    new_now: Instant,
    last_durable_write: u64,
}

impl Rebase {
    /// Creates a shift that moves instants back by `offset`. `new_now` is the current time after
    /// the shift, and `last_durable_write` is the id of the last durable write.
    pub(crate) fn new(offset: Micros, new_now: Instant, last_durable_write: u64) -> Self {
        Self { offset, new_now, last_durable_write }
    }

    /// The current time after the shift.
    pub(crate) fn now(self) -> Instant {
        self.new_now
    }

    /// Shifts an instant. If the result is in the past, replaces it with the current time after the
    /// shift. Keeps the maximum value, because it means "never".
    pub(crate) fn shift_instant(self, at: &mut Instant) {
        if at.as_micros() < u64::MAX {
            let shifted = Instant::from_micros(at.as_micros().saturating_sub(self.offset.get()));
            *at = shifted.max(self.new_now);
        }
    }

    /// Renumbers a write, counting from the last durable one. All durable writes become 0.
    pub(crate) fn renumber_write(self, id: &mut WriteId) {
        *id = WriteId::new(id.get().saturating_sub(self.last_durable_write));
    }
}
