//! Grants memory to the connections that wait for it, and keeps their charges up to date. The rules
//! are in `budget.rs`.

use super::Service;
use super::conn::{Conn, MemoryGrantOrder};
use super::transport::Transport;
use zabkeeper_core::types::ConnId;

impl Service {
    /// Grants memory in order as long as there is enough, and then to the connections that may
    /// overtake the others.
    pub(super) fn grant_reservations(&mut self) {
        self.visit_memory_waiters();
        // A grant can lower its connection's charge, and so free enough for an earlier waiter.
        while self.can_grant_to_first_waiter() {
            self.visit_memory_waiters();
        }
    }

    fn can_grant_to_first_waiter(&self) -> bool {
        let first_waiter =
            self.memory_waiters.conns.front().and_then(|conn_id| self.conns.get(*conn_id));
        first_waiter.is_some_and(|waiter| self.allowed_memory_grant_order(waiter, true).is_some())
    }

    fn visit_memory_waiters(&mut self) {
        let mut is_first_in_line = true;
        for _ in 0..self.memory_waiters.conns.len() {
            let Some(conn_id) = self.memory_waiters.conns.pop_front() else { break };
            let Some(waiter) = self.conns.get(conn_id) else { continue };
            if let Some(order) = self.allowed_memory_grant_order(waiter, is_first_in_line) {
                self.grant_memory(conn_id, order);
            } else {
                is_first_in_line = false;
                self.memory_waiters.conns.push_back(conn_id);
            }
        }
    }

    /// How a connection can get its memory now. `None` if it must continue to wait.
    fn allowed_memory_grant_order(
        &self,
        waiter: &Conn,
        is_first_in_line: bool,
    ) -> Option<MemoryGrantOrder> {
        let missing_bytes = waiter.wanted_memory().missing_bytes;
        let reply_fits = waiter.memory.is_reply_waiting_for_memory()
            && self.budget.has_space_for_reply(missing_bytes);
        if is_first_in_line && (reply_fits || self.budget.may_reserve(missing_bytes)) {
            return Some(MemoryGrantOrder::InOrder);
        }
        let may_overtake = missing_bytes <= self.budget.max_out_of_order_grant_bytes();
        mutant!(ReserveStrictlyInOrder: may_overtake = false);
        may_overtake.then_some(MemoryGrantOrder::Overtaking)
    }

    fn grant_memory(&mut self, conn_id: ConnId, order: MemoryGrantOrder) {
        if order == MemoryGrantOrder::InOrder {
            self.memory_waiters.reset_pressure();
        }
        let Some(waiter) = self.conns.get_mut(conn_id) else { return };
        let bytes = waiter.wanted_memory().total_bytes;
        if bytes == 0 {
            // The wait has ended in another way, for example with a timeout.
            return;
        }
        if waiter.memory.is_reply_waiting_for_memory() {
            waiter.memory.reserve_for_reply(bytes, order);
            self.queue_for_writing(conn_id);
        } else {
            waiter.grant_request_memory(bytes, order, self.now);
            self.queue_for_reading(conn_id);
        }
        self.update_resource_charge(conn_id);
    }

    /// Updates the amount of memory that the budget counts for a connection.
    pub(super) fn update_resource_charge(&mut self, conn_id: ConnId) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        let charge = conn.compute_charge(&self.limits);
        conn.memory.set_charge(charge, &mut self.budget);
    }

    /// Like [`Self::update_resource_charge`], but first measures the connection's buffers.
    pub(super) fn update_buffer_charge(&mut self, conn_id: ConnId, transport: &mut impl Transport) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        let should_trim = self.budget.is_under_pressure();
        conn.memory.set_buffer_bytes(transport.buffer_bytes(conn_id, should_trim));
        self.update_resource_charge(conn_id);
    }
}
