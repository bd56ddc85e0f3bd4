//! Reads that keep their place among the writes of their client.
//!
//! A local read is not enough for that: the replica may postpone it past later entries. And holding
//! each read until the preceding write is answered would cost one commit per write.
//!
//! An ordered read is a call in the queue of committed entries. If the preceding write is in
//! progress, the read joins the front of that queue when the write is answered. Otherwise, it joins
//! the back, which is ahead of every write that is submitted later.

use super::application::Application;
use super::{PendingRead, Replica};
use crate::types::RequestId;
use crate::zab::{Actions, Upcall};

impl<A: Application> Replica<A> {
    pub(super) fn submit_ordered_read(
        &mut self,
        request_id: RequestId,
        query: A::Query,
        previous_write: A::CommandId,
        actions: &mut Actions,
    ) {
        let read = PendingRead { query, received_at: None, is_ordered: true };
        self.pending_reads.insert(request_id, read);
        let must_wait = self.in_flight_commands.contains(&previous_write);
        mutant!(ReadBeforeOwnWrite: must_wait = false);
        if must_wait {
            self.in_flight_commands.add_waiting_read(previous_write, request_id);
        } else {
            actions.upcall(Upcall::Readable(request_id));
        }
    }

    /// Queues the reads whose preceding writes were just answered or cancelled.
    pub(super) fn queue_released_reads(&mut self) {
        let reads = self.in_flight_commands.take_released_reads();
        mutant!(ReadAfterLaterWrite => return self.pending_upcalls.extend(reads.into_iter().map(Upcall::Readable)));
        for request_id in reads.into_iter().rev() {
            self.pending_upcalls.push_front(Upcall::Readable(request_id));
        }
    }

    /// The part of [`Self::deferred_reads`] that `Limits::pending_requests` bounds. Ordered reads
    /// are bounded by the service.
    #[doc(hidden)]
    pub fn deferred_unordered_reads(&self) -> usize {
        self.deferred_reads.len()
    }

    /// True if the next call is an ordered read for which this step has no budget left. Nothing may
    /// overtake it.
    pub(super) fn is_blocked_by_ordered_read(&self) -> bool {
        if self.budget.read_cost > 0 {
            return false;
        }
        let Some(Upcall::Readable(request_id)) = self.pending_upcalls.front() else { return false };
        self.pending_reads.get(request_id).is_some_and(|read| read.is_ordered)
    }
}
