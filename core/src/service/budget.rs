//! Memory budget of all client connections.
//!
//! Large requests and pages of listings must reserve memory in advance. Reservations are granted in
//! the order in which they are requested, up to three quarters of the budget. Slow clients can
//! occupy this memory for a long time, so a reservation that is small compared to the remaining
//! memory may *overtake* the others.
//!
//! Replies that are not encoded yet are counted separately, since they usually share the memory of
//! their values with the replicated state.

/// Size in bytes up to which requests and replies need no reservation, even while memory is short.
pub(super) const SMALL: usize = 4 << 10;

/// A reservation that overtakes others gets at most `1 / OVERTAKING_DIVISOR` of the remaining
/// memory. So however many reservations of one size there are, there is memory for smaller ones.
const OVERTAKING_DIVISOR: usize = 8;

/// Memory that a connection uses, in bytes, and its transactions in progress.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Charge {
    /// Total memory that is used or reserved. Does not include replies that are not encoded yet.
    pub(super) used: usize,
    /// Part of `used` that is reserved without overtaking, or occupied by requests that wait for
    /// other writes.
    pub(super) reserved: usize,
    /// Part of `used` that encoded replies occupy until the clients have read them.
    pub(super) unsent: usize,
    /// Part of `used` that watches occupy.
    pub(super) watches: usize,
    /// Memory of replies that are not encoded yet. `used` does not include it.
    pub(super) replies: usize,
    /// Number of checks and steps in unanswered transactions, or 0 if they are few.
    pub(super) steps: usize,
    /// Number of keys that unanswered costly writes touch, or 0 if they are few.
    pub(super) keys: usize,
}

/// The memory budget and its current use, in bytes.
#[derive(Clone, Debug, Default)]
pub(super) struct Budget {
    limit: usize,
    pub(super) all: Charge,
    /// Size of the changes that some watches have not reported yet.
    pub(super) changes: usize,
}

impl Budget {
    pub(super) fn new(limit: usize) -> Self {
        Self { limit, all: Charge::default(), changes: 0 }
    }

    /// Updates the totals after the memory usage of a connection has changed from `before` to
    /// `now`.
    pub(super) fn replace(&mut self, before: Charge, now: Charge) {
        let all = &mut self.all;
        all.used = all.used - before.used + now.used;
        all.reserved = all.reserved - before.reserved + now.reserved;
        all.unsent = all.unsent - before.unsent + now.unsent;
        all.watches = all.watches - before.watches + now.watches;
        all.replies = all.replies - before.replies + now.replies;
        all.steps = all.steps - before.steps + now.steps;
        all.keys = all.keys - before.keys + now.keys;
    }

    /// Number of bytes that are free for large data. A quarter of the budget is kept for small
    /// requests.
    pub(super) const fn free(&self) -> usize {
        (self.limit - self.limit / 4).saturating_sub(self.used())
    }

    /// Size in bytes of the largest reservation that may overtake others. An eighth of the budget is
    /// kept for requests that need no reservation.
    pub(super) const fn overtaking_bytes(&self) -> usize {
        (self.limit - self.limit / 8).saturating_sub(self.used()) / OVERTAKING_DIVISOR
    }

    /// True if there is enough free memory to encode a reply of this size. For a very large reply,
    /// it is enough that a third of the budget is free: otherwise the reply might never be sent.
    pub(super) fn has(&self, bytes: usize) -> bool {
        bytes.min(self.limit / 3) <= self.free()
    }

    /// True if a connection may reserve this number of bytes.
    ///
    /// A reservation must fit into the free memory, unless it is the only one. Without this
    /// exception, all connections could wait for memory forever. The exception does not apply while
    /// unread replies occupy more than half of the budget: their memory becomes free when the
    /// clients read them or are disconnected.
    pub(super) fn may_reserve(&self, bytes: usize) -> bool {
        bytes <= self.free() || self.all.reserved == 0 && self.all.unsent <= self.limit / 2
    }

    /// True if a watch of this size fits into the quarter of the budget that watches may use.
    pub(super) const fn has_for_watch(&self, bytes: usize) -> bool {
        self.all.watches + bytes <= self.limit / 4 && self.used() <= self.limit
    }

    /// True if more than half of the budget is used. The node then keeps its buffers small.
    pub(super) const fn is_short(&self) -> bool {
        self.used() > self.limit / 2
    }

    /// Size at which a connection's buffer counts as full, in bytes: `most`, or only [`SMALL`]
    /// while memory is short.
    pub(super) const fn buffer(&self, most: usize) -> usize {
        if self.is_short() { SMALL } else { most }
    }

    /// True if the memory usage of the connections, including replies that are not encoded yet,
    /// exceeds the whole budget. The node then closes connections that use much memory without
    /// progress.
    pub(super) const fn is_over(&self) -> bool {
        self.used() + self.all.replies > self.limit
    }

    pub(super) const fn used(&self) -> usize {
        self.all.used + self.changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_data_leaves_a_quarter_of_the_budget() {
        let mut budget = Budget::new(100);
        let charge = |used, reserved| Charge { used, reserved, ..Charge::default() };
        budget.replace(Charge::default(), charge(50, 0));
        assert!(budget.has(25) && !budget.has(26) && !budget.is_short());
        assert!(budget.may_reserve(1000), "the first reservation");
        budget.replace(charge(50, 0), charge(101, 1));
        assert!(budget.is_short() && budget.is_over() && !budget.may_reserve(1));
        budget.replace(charge(101, 1), Charge::default());
        assert_eq!(budget.all, Charge::default());
    }
}
