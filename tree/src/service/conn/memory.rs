//! The memory account of a connection: its buffers, its reservations, and its share of the budget.

use crate::service::budget::{MemoryBudget, ResourceCharge};

/// How a reservation was granted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum MemoryGrantOrder {
    #[default]
    InOrder,
    /// Ahead of earlier, larger reservations.
    Overtaking,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum ReplyMemory {
    #[default]
    Unreserved,
    /// The next reply is ready, and waits until there is memory to encode it.
    Awaited,
    /// This number of bytes is reserved for a large reply.
    Reserved(usize),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ConnMemory {
    /// Size of the connection's buffers, as last reported by the transport.
    buffer_bytes: usize,
    /// Bytes reserved for receiving a large request.
    request_reservation_bytes: usize,
    reply: ReplyMemory,
    last_grant_order: MemoryGrantOrder,
    /// What the budget currently counts for this connection.
    charge: ResourceCharge,
}

impl ConnMemory {
    pub(crate) const fn buffer_bytes(&self) -> usize {
        self.buffer_bytes
    }

    pub(crate) const fn set_buffer_bytes(&mut self, bytes: usize) {
        self.buffer_bytes = bytes;
    }

    pub(crate) const fn request_reservation_bytes(&self) -> usize {
        self.request_reservation_bytes
    }

    pub(crate) const fn reserve_for_request(&mut self, bytes: usize, order: MemoryGrantOrder) {
        self.request_reservation_bytes = bytes;
        self.last_grant_order = order;
    }

    /// Ends the reservation of a request that has arrived completely.
    pub(crate) fn consume_request_reservation(&mut self) {
        mutant!(KeepGrant => return);
        self.request_reservation_bytes = 0;
    }

    pub(crate) const fn reply_reservation_bytes(&self) -> usize {
        match self.reply {
            ReplyMemory::Reserved(bytes) => bytes,
            ReplyMemory::Unreserved | ReplyMemory::Awaited => 0,
        }
    }

    pub(crate) const fn is_reply_waiting_for_memory(&self) -> bool {
        matches!(self.reply, ReplyMemory::Awaited)
    }

    /// Gives up any smaller reservation, because keeping it while waiting could cause a deadlock.
    pub(crate) const fn await_reply_memory(&mut self) {
        self.reply = ReplyMemory::Awaited;
    }

    /// Ends the wait of a reply that was dropped.
    pub(crate) const fn stop_awaiting_reply_memory(&mut self) {
        if self.is_reply_waiting_for_memory() {
            self.reply = ReplyMemory::Unreserved;
        }
    }

    pub(crate) const fn reserve_for_reply(&mut self, bytes: usize, order: MemoryGrantOrder) {
        self.reply = ReplyMemory::Reserved(bytes);
        self.last_grant_order = order;
    }

    pub(crate) fn shrink_reply_reservation(&mut self, max_bytes: usize) {
        if let ReplyMemory::Reserved(bytes) = &mut self.reply {
            *bytes = max_bytes.min(*bytes);
        }
    }

    /// Ends the reservation of a reply that is now in the send buffer.
    pub(crate) fn consume_reply_reservation(&mut self) {
        mutant!(KeepPage => return);
        self.cancel_reply_reservation();
    }

    pub(crate) const fn cancel_reply_reservation(&mut self) {
        if let ReplyMemory::Reserved(_) = self.reply {
            self.reply = ReplyMemory::Unreserved;
        }
    }

    /// Bytes that the buffers occupy, or will occupy once the reservations are used.
    pub(crate) fn buffered_or_reserved_bytes(&self) -> usize {
        self.buffer_bytes.max(self.request_reservation_bytes) + self.reply_reservation_bytes()
    }

    /// Reserved bytes that delay later reservations. If overtaking reservations counted, a stream
    /// of them could keep a large one waiting forever.
    pub(crate) const fn reserved_in_order_bytes(&self) -> usize {
        match self.last_grant_order {
            MemoryGrantOrder::InOrder => {
                self.request_reservation_bytes + self.reply_reservation_bytes()
            }
            MemoryGrantOrder::Overtaking => 0,
        }
    }

    pub(crate) const fn charge(&self) -> &ResourceCharge {
        &self.charge
    }

    pub(crate) fn set_charge(&mut self, charge: ResourceCharge, budget: &mut MemoryBudget) {
        budget.replace_charge(self.charge, charge);
        self.charge = charge;
    }

    /// Returns the memory of a closed connection to the budget.
    pub(crate) fn release(self, budget: &mut MemoryBudget) {
        mutant!(KeepCharge => return);
        budget.replace_charge(self.charge, ResourceCharge::default());
    }

    /// Memory that the connection is charged for, including replies that are not encoded yet.
    pub(crate) const fn total_bytes(&self) -> usize {
        self.charge.used_bytes + self.charge.unencoded_reply_bytes
    }
}
