//! Cancels the requests of clients that no longer wait.
//!
//! Some writes are useless unless their client gets the response. For example, nobody can use a new
//! session without its id. If such a write is cancelled too late to stop it, it becomes an
//! *orphan*: the replica waits for the response, and then submits a command that undoes the write.

use super::Replica;
use super::application::Application;
use crate::types::{Micros, Now, Payload, RequestId};
use crate::zab::{Actions, EntryBody, ReplicaEvent, Submission, Upcall};
use alloc::collections::BTreeSet;
use alloc::vec;
use alloc::vec::Vec;

/// Timeout of a command that undoes an orphan.
const UNDO_TIMEOUT: Micros = Micros::millis(60_000);

impl<A: Application> Replica<A> {
    /// Cancels requests, including those whose entries are committed but not applied yet. Returns
    /// the request ids that the caller must also cancel at the consensus node.
    pub(super) fn cancel_requests(&mut self, candidates: Vec<RequestId>) -> Vec<RequestId> {
        let mut request_ids = Vec::new();
        for request_id in candidates {
            if self.orphaned_writes.contains(&request_id) {
                continue;
            }
            let has_other_waiters = self.in_flight_commands.cancel(request_id);
            if !has_other_waiters {
                self.pending_reads.remove(&request_id);
                request_ids.push(request_id);
            }
        }
        self.queue_released_reads();
        let mut cancelled: BTreeSet<RequestId> = request_ids.iter().copied().collect();
        let committed = self.pending_upcalls.iter().filter_map(|upcall| match upcall {
            Upcall::Deliver { ticket: request_id, body: EntryBody::Command(command), .. } => {
                request_id.zip(Some(command))
            }
            _ => None,
        });
        for (request_id, command) in self.node.sent_writes().chain(committed) {
            if A::needs_undo_if_unanswered(command) && cancelled.remove(&request_id) {
                self.orphaned_writes.insert(request_id);
            }
        }
        self.pending_upcalls.retain_mut(|upcall| match upcall {
            Upcall::Deliver { ticket: request_id, .. } => {
                request_id.take_if(|request_id| cancelled.contains(request_id));
                true
            }
            Upcall::Refuse { ticket: request_id, .. } | Upcall::Unknown(request_id) => {
                !cancelled.contains(request_id)
            }
            _ => true,
        });
        request_ids.retain(|request_id| cancelled.contains(request_id));
        request_ids
    }

    /// Handles the response to an orphan, or to the command that undoes one. Both have the same
    /// request id, and nobody receives their responses.
    pub(super) fn undo_orphan(
        &mut self,
        now: Now,
        request_id: RequestId,
        command: &Payload,
        response: &A::Response,
        actions: &mut Actions,
    ) {
        let needs_undo = A::needs_undo_if_unanswered(command);
        let undo_command = if needs_undo { A::undo_command(command, response) } else { None };
        let Some(body) = undo_command else {
            self.orphaned_writes.remove(&request_id);
            return;
        };
        let deadline = now.at.after(UNDO_TIMEOUT);
        let submission = Submission { ticket: request_id, body, deadline, grows: false };
        self.node.handle(now, ReplicaEvent::Submit(vec![submission]), actions);
        self.queue_upcalls(actions);
    }
}
