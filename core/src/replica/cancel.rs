//! Cancels the requests of clients that no longer wait.
//!
//! Some writes are useless unless their client gets the answer. For example, nobody can use a new
//! session without its id. If such a write is cancelled too late to stop it, it becomes an
//! *orphan*: the replica waits for the answer, and then submits a command that undoes the write.

use super::Replica;
use super::app::App;
use crate::words::{Micros, Now, Payload, Ticket};
use crate::zab::{Actions, Body, Event, Submission, Upcall};
use alloc::collections::BTreeSet;
use alloc::vec;
use alloc::vec::Vec;

/// Timeout of a command that undoes an orphan.
const UNDO_TIMEOUT: Micros = Micros::millis(60_000);

impl<A: App> Replica<A> {
    /// Cancels requests, including those whose entries are committed but not applied yet. Returns
    /// the tickets that the caller must also cancel at the consensus node.
    pub(super) fn forget(&mut self, mut tickets: Vec<Ticket>) -> Vec<Ticket> {
        tickets.retain(|ticket| !self.orphans.contains(ticket) && !self.twins.forget(*ticket));
        for ticket in &tickets {
            self.queries.remove(*ticket);
        }
        let mut gone: BTreeSet<Ticket> = tickets.iter().copied().collect();
        let committed = self.calls.iter().filter_map(|call| match call {
            Upcall::Deliver { ticket, body: Body::Command(command), .. } => {
                ticket.zip(Some(command))
            }
            _ => None,
        });
        for (ticket, command) in self.node.sent_writes().chain(committed) {
            if A::needs_answer(command) && gone.remove(&ticket) {
                self.orphans.insert(ticket);
            }
        }
        self.calls.retain_mut(|call| match call {
            Upcall::Deliver { ticket, .. } => {
                ticket.take_if(|ticket| gone.contains(ticket));
                true
            }
            Upcall::Refuse { ticket, .. } | Upcall::Unknown(ticket) => !gone.contains(ticket),
            _ => true,
        });
        tickets.retain(|ticket| gone.contains(ticket));
        tickets
    }

    /// Handles the answer to an orphan, or to the command that undoes one. Both have the same
    /// ticket, and nobody receives their answers.
    pub(super) fn undo(
        &mut self,
        now: Now,
        ticket: Ticket,
        (command, answer): (&Payload, &A::Answer),
        actions: &mut Actions,
    ) {
        let Some(body) = A::needs_answer(command).then(|| A::undo(answer)).flatten() else {
            self.orphans.remove(&ticket);
            return;
        };
        let deadline = now.at.after(UNDO_TIMEOUT);
        let submission = Submission { ticket, body, deadline, grows: false };
        self.node.handle(now, Event::Submit(vec![submission]), actions);
        self.take_calls(actions);
    }
}
