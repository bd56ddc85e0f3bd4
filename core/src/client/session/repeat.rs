//! Repeats transactions whose stored answers lack values.
//!
//! If an answer is lost, the client sends the write again, and the ensemble returns the stored
//! answer. Stored answers do not contain the values that the transaction has read.

use super::{PendingWrite, SendState, Session};
use crate::api::{Command, RequestResult, Response, StepResult};

impl Session {
    /// Submits the write `sequence` again as a new write, if the answer lacks values that the write
    /// has read. The caller then gets the result of the new write.
    ///
    /// Does this only if the original write has changed nothing, and no later write was submitted.
    /// Otherwise, changes would be made twice or out of order.
    pub(super) fn maybe_repeat_transaction(
        &mut self,
        sequence: u64,
        result: &RequestResult<Response>,
    ) {
        let RequestResult::Done { response: Response::Txn(txn_result), .. } = result else {
            return;
        };
        let (Ok(steps), Some(write)) = (&txn_result.steps, self.writes.get_mut(&sequence)) else {
            return;
        };
        let is_read =
            |step: &StepResult| matches!(step, StepResult::Read(_) | StepResult::CheckPassed);
        let lacks_value = |step: &StepResult| matches!(step, StepResult::Read(Some(key_value)) if key_value.value.is_none());
        let can_repeat = sequence + 1 == self.next_sequence && steps.iter().all(is_read);
        if !can_repeat || !steps.iter().any(lacks_value) {
            return;
        }
        let Some((id, deadline)) = write.caller.take() else { return };
        let command: Command = write.command.clone();
        let (caller, send_state) = (Some((id, deadline)), SendState::NeverSent);
        let new_write = PendingWrite {
            command,
            caller,
            send_state,
            unresolved_copies: 0,
            last_refusal: None,
            is_repeat: true,
        };
        self.deadlines.remove(&(deadline, sequence));
        self.deadlines.insert((deadline, self.next_sequence));
        self.writes.insert(self.next_sequence, new_write);
        self.next_sequence += 1;
    }
}
