//! Memory budget of all client connections.
//!
//! Large requests and pages of listings must reserve memory in advance. Reservations are granted in
//! the order in which they are requested, up to three quarters of the budget. Slow clients can
//! occupy this memory for a long time, so a reservation that is small compared to the remaining
//! memory may *overtake* the others.
//!
//! Replies that are not encoded yet are counted separately, since they usually share the memory of
//! their values with the replicated state.

use crate::api::{RequestResult, Response};

/// Approximate memory of a path with its metadata, or of any small message.
pub(super) const MESSAGE_OVERHEAD_BYTES: usize = 256;

/// Size in bytes up to which requests and replies need no reservation, even under memory pressure.
pub(super) const MAX_UNRESERVED_BYTES: usize = 4 << 10;

/// A full pipeline of values up to this size fits into a connection's default buffer.
pub(super) const MAX_SMALL_VALUE_BYTES: usize = 1 << 10;

/// A reservation that overtakes others gets at most `1 / OVERTAKING_DIVISOR` of the remaining
/// memory. So however many reservations of one size there are, there is memory for smaller ones.
const OUT_OF_ORDER_GRANT_DIVISOR: usize = 8;

/// Memory that a connection uses, in bytes, and its transactions in progress.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct ResourceCharge {
    /// Total memory that is used or reserved. Does not include replies that are not encoded yet.
    pub(super) used_bytes: usize,
    /// Part of `used_bytes` that is reserved without overtaking, or occupied by requests that wait
    /// for other writes.
    pub(super) reserved_bytes: usize,
    /// Part of `used_bytes` that encoded replies occupy until the clients have read them.
    pub(super) unsent_bytes: usize,
    /// Part of `used_bytes` that watches occupy.
    pub(super) watch_bytes: usize,
    /// Memory of replies that are not encoded yet. `used_bytes` does not include it.
    pub(super) unencoded_reply_bytes: usize,
    /// Number of checks and steps in unanswered transactions, or 0 if they are few.
    pub(super) txn_steps: usize,
    /// Number of keys that unanswered costly writes touch, or 0 if they are few.
    pub(super) costly_write_key_count: usize,
    /// Size of the unanswered writes, or 0 if they are small.
    pub(super) bulk_write_bytes: usize,
    /// Number of unanswered lists of ZooKeeper's clients.
    pub(super) list_count: usize,
    /// Size of the names and ACLs that unanswered writes add.
    pub(super) list_growth_bytes: usize,
    /// Size of the pipelined lists that are not encoded yet.
    pub(super) pipelined_list_bytes: usize,
    /// Expected memory of the replies to all pending requests.
    pub(super) expected_reply_bytes: usize,
    /// Part of `expected_reply_bytes` that is known, and not derived from an average.
    pub(super) known_reply_bytes: usize,
}

/// The memory budget and its current use, in bytes.
#[derive(Clone, Debug, Default)]
pub(super) struct MemoryBudget {
    limit_bytes: usize,
    pub(super) total: ResourceCharge,
    /// Size of the changes that some watches have not reported yet.
    pub(super) unreported_change_bytes: usize,
}

impl MemoryBudget {
    pub(super) fn new(limit_bytes: usize) -> Self {
        Self { limit_bytes, total: ResourceCharge::default(), unreported_change_bytes: 0 }
    }

    /// Updates the totals after the memory usage of a connection has changed from `old` to
    /// `new`.
    pub(super) fn replace_charge(&mut self, old: ResourceCharge, new: ResourceCharge) {
        let total = &mut self.total;
        total.used_bytes = total.used_bytes - old.used_bytes + new.used_bytes;
        total.reserved_bytes = total.reserved_bytes - old.reserved_bytes + new.reserved_bytes;
        total.unsent_bytes = total.unsent_bytes - old.unsent_bytes + new.unsent_bytes;
        total.watch_bytes = total.watch_bytes - old.watch_bytes + new.watch_bytes;
        total.unencoded_reply_bytes =
            total.unencoded_reply_bytes - old.unencoded_reply_bytes + new.unencoded_reply_bytes;
        total.txn_steps = total.txn_steps - old.txn_steps + new.txn_steps;
        total.costly_write_key_count =
            total.costly_write_key_count - old.costly_write_key_count + new.costly_write_key_count;
        total.bulk_write_bytes =
            total.bulk_write_bytes - old.bulk_write_bytes + new.bulk_write_bytes;
        total.list_count = total.list_count - old.list_count + new.list_count;
        total.list_growth_bytes =
            total.list_growth_bytes - old.list_growth_bytes + new.list_growth_bytes;
        total.pipelined_list_bytes =
            total.pipelined_list_bytes - old.pipelined_list_bytes + new.pipelined_list_bytes;
        total.expected_reply_bytes =
            total.expected_reply_bytes - old.expected_reply_bytes + new.expected_reply_bytes;
        total.known_reply_bytes =
            total.known_reply_bytes - old.known_reply_bytes + new.known_reply_bytes;
    }

    /// Number of bytes that are free for large data. A quarter of the budget is kept for small
    /// requests.
    pub(super) const fn free_bytes(&self) -> usize {
        (self.limit_bytes - self.limit_bytes / 4).saturating_sub(self.used_bytes())
    }

    /// Size in bytes of the largest reservation that may overtake others. An eighth of the budget
    /// is kept for requests that need no reservation.
    pub(super) const fn max_out_of_order_grant_bytes(&self) -> usize {
        (self.limit_bytes - self.limit_bytes / 8).saturating_sub(self.used_bytes())
            / OUT_OF_ORDER_GRANT_DIVISOR
    }

    /// Size in bytes of the changes that a watch may report in one message.
    pub(super) fn max_watch_report_bytes(&self) -> usize {
        self.free_bytes().max(self.max_out_of_order_grant_bytes()).max(MAX_UNRESERVED_BYTES)
    }

    /// True if there is enough free memory to encode a reply of this size. For a very large reply,
    /// it is enough that a third of the budget is free: otherwise the reply might never be sent.
    pub(super) fn has_space_for_reply(&self, bytes: usize) -> bool {
        bytes.min(self.limit_bytes / 3) <= self.free_bytes()
    }

    /// True if a connection may reserve this number of bytes.
    ///
    /// A reservation must fit into the free memory, unless it is the only one. Without this
    /// exception, all connections could wait for memory forever. The exception does not apply while
    /// unread replies occupy more than half of the budget: their memory becomes free when the
    /// clients read them or are disconnected.
    pub(super) fn may_reserve(&self, bytes: usize) -> bool {
        let is_only_reservation = self.total.reserved_bytes == 0;
        let has_few_unsent_bytes = self.total.unsent_bytes <= self.limit_bytes / 2;
        bytes <= self.free_bytes() || (is_only_reservation && has_few_unsent_bytes)
    }

    /// True if a watch of this size fits into the quarter of the budget that watches may use.
    pub(super) const fn has_space_for_watch(&self, bytes: usize) -> bool {
        self.total.watch_bytes + bytes <= self.limit_bytes / 4
            && self.used_bytes() <= self.limit_bytes
    }

    /// True if more than half of the budget is used. The node then keeps its buffers small.
    pub(super) const fn is_under_pressure(&self) -> bool {
        self.used_bytes() > self.limit_bytes / 2
    }

    /// True if even the expected replies would cause no memory pressure.
    pub(super) const fn allows_long_pipelines(&self) -> bool {
        self.used_bytes() + self.total.expected_reply_bytes <= self.limit_bytes / 2
    }

    /// True if the replies of known size leave room for more. Clients that are behind with reading
    /// may fill only half of the budget, so that they do not hold up the others.
    pub(super) const fn allows_large_replies(&self, is_client_behind: bool) -> bool {
        if is_client_behind {
            self.used_bytes() + self.total.known_reply_bytes <= self.limit_bytes / 2
        } else {
            self.total.known_reply_bytes <= self.free_bytes()
        }
    }

    /// Size at which a connection's buffer counts as full, in bytes: `max_bytes`, or only
    /// [`MAX_UNRESERVED_BYTES`] under memory pressure.
    pub(super) const fn buffer_limit_bytes(&self, max_bytes: usize) -> usize {
        if self.is_under_pressure() { MAX_UNRESERVED_BYTES } else { max_bytes }
    }

    /// True if the memory usage of the connections, including replies that are not encoded yet,
    /// exceeds the whole budget. The node then closes connections that use much memory without
    /// progress.
    pub(super) const fn is_exceeded(&self) -> bool {
        self.used_bytes() + self.total.unencoded_reply_bytes > self.limit_bytes
    }

    pub(super) const fn used_bytes(&self) -> usize {
        self.total.used_bytes + self.unreported_change_bytes
    }
}

/// Approximate memory of a reply that is not encoded yet.
pub(super) fn reply_memory_bytes(result: &RequestResult<Response>) -> usize {
    let response_bytes = match result {
        RequestResult::Done { response, .. } => response.memory_bytes(MESSAGE_OVERHEAD_BYTES),
        _ => 0,
    };
    MESSAGE_OVERHEAD_BYTES + response_bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_allocations_leave_a_quarter_of_the_budget_free() {
        let mut budget = MemoryBudget::new(100);
        let charge = |used, reserved| ResourceCharge {
            used_bytes: used,
            reserved_bytes: reserved,
            ..ResourceCharge::default()
        };
        budget.replace_charge(ResourceCharge::default(), charge(50, 0));
        assert!(
            budget.has_space_for_reply(25)
                && !budget.has_space_for_reply(26)
                && !budget.is_under_pressure()
        );
        assert!(budget.may_reserve(1000), "the first reservation");
        budget.replace_charge(charge(50, 0), charge(101, 1));
        assert!(budget.is_under_pressure() && budget.is_exceeded() && !budget.may_reserve(1));
        budget.replace_charge(charge(101, 1), ResourceCharge::default());
        assert_eq!(budget.total, ResourceCharge::default());
    }
}
