//! The numbered writes of a session: sending, repeating and answering them.

use super::pending_write::{CallerRequest, PendingWrite, SendState, noop_command};
use super::{INNER_REQUEST_TIMEOUT, MAX_WRITES_IN_FLIGHT, RequestPurpose, Session, SessionState};
use crate::api::{
    Command, Op, Refusal, RequestResult, Response, SessionError, SessionInfo, SessionSeq,
    StepResult,
};
use crate::client::connection::denial_reason;
use crate::client::types::Action;
use alloc::boxed::Box;
use alloc::vec::Vec;
use zabkeeper_core::types::{ConnId, Instant};

/// Number of successful writes after which [`Session::in_flight_write_limit`] grows by one.
const WRITES_PER_WINDOW_INCREASE: u64 = 32;

/// Minimum size of a large write, in bytes. Its transfer may take long on a slow link.
const LARGE_WRITE_BYTES: usize = 64 << 10;

impl Session {
    /// Gives a write the next sequence number.
    pub(super) fn queue_write(&mut self, write: PendingWrite) {
        if let Some(caller) = write.caller {
            self.deadlines.insert((caller.deadline, self.next_sequence));
        }
        self.writes.insert(self.next_sequence, write);
        self.next_sequence += 1;
    }

    /// Sends the writes that are due, in order.
    pub(super) fn send_writes(&mut self, out: &mut Vec<Action<Op, Response>>) {
        let SessionState::Open(SessionInfo { attachment, .. }, _) = self.state else {
            return;
        };
        if self.needs_claim {
            return;
        }
        let Some(oldest_sequence) = self.writes.keys().next().copied() else { return };
        let due_sequence = |(sequence, write): (&u64, &PendingWrite)| {
            // A write that the ensemble could not apply yet waits until an earlier write is
            // answered. If there is no earlier write, it is sent again immediately.
            let is_due = match write.send_state {
                SendState::NeverSent | SendState::NeedsResend => true,
                SendState::AwaitsEarlierWrite => *sequence == oldest_sequence,
                SendState::InFlight => false,
            };
            is_due.then_some(*sequence)
        };
        let due_sequences: Vec<u64> =
            self.writes.iter().take(self.in_flight_write_limit).filter_map(due_sequence).collect();
        // Renew the lease before a large write, because no keepalive can overtake the write.
        // Besides, the node then knows which session sends the data, and counts the data as a
        // keepalive.
        if !self.awaits_session_reply
            && due_sequences
                .iter()
                .any(|sequence| self.writes.get(sequence).is_some_and(is_large_write))
        {
            self.send_keepalive(out);
        }
        for sequence in due_sequences {
            let Some(write) = self.writes.get_mut(&sequence) else { continue };
            write.send_state = SendState::InFlight;
            let session_seq = SessionSeq { attachment, sequence, first_unacked: oldest_sequence };
            let op = Op::Write(Command::Sequenced(session_seq, Box::new(write.command.clone())));
            let caller_deadline =
                write.caller.map_or(Instant::from_micros(u64::MAX), |it| it.deadline);
            let deadline = self.now.after(INNER_REQUEST_TIMEOUT).min(caller_deadline);
            self.submit_inner(RequestPurpose::Write(sequence), op, deadline, out);
        }
    }

    /// Makes a keepalive the first request on the new connection `conn`, if a large write waits for
    /// this connection.
    pub(super) fn prioritize_keepalive(
        &mut self,
        conn: ConnId,
        out: &mut Vec<Action<Op, Response>>,
    ) {
        let is_large_in_flight =
            |write: &PendingWrite| write.send_state == SendState::InFlight && is_large_write(write);
        if !self.client.is_connecting(conn) || !self.writes.values().any(is_large_in_flight) {
            return;
        }
        if !self.awaits_session_reply {
            self.send_keepalive(out);
        }
        let mut requests = self.inner_requests.iter_mut();
        if let Some((id, purpose)) =
            requests.find(|(_, purpose)| matches!(purpose, RequestPurpose::Keepalive(_)))
            && self.client.move_to_queue_front(*id)
        {
            // The keepalive is sent at this moment, not when it was queued. So its response renews
            // the lease from this moment.
            *purpose = RequestPurpose::Keepalive(self.now);
        }
    }

    /// If this response proves that a copy of a write had no effect, reduces the number of copies
    /// that may have taken effect.
    pub(super) fn record_refusal(&mut self, conn: ConnId, result: &RequestResult<Response>) {
        let purpose =
            self.client.oldest_unanswered_id(conn).and_then(|id| self.inner_requests.get(&id));
        if let (
            Some(RequestPurpose::FetchRevision | RequestPurpose::OpenSession(_)),
            RequestResult::Refused(reason),
        ) = (purpose, result)
        {
            self.last_open_refusal = Some(*reason);
        }
        let Some(RequestPurpose::Write(sequence)) = purpose else { return };
        let Some(write) = self.writes.get_mut(sequence) else { return };
        match result {
            RequestResult::Refused(reason) => write.last_refusal = Some(*reason),
            RequestResult::Invalid(_)
            | RequestResult::Done { response: Response::Session(Err(_)), .. } => {}
            RequestResult::Done { .. } | RequestResult::Unknown => return,
        }
        write.unresolved_attempt_count = write.unresolved_attempt_count.saturating_sub(1);
    }

    /// Handles the result that the wrapped client reports for a write.
    pub(super) fn on_write_result(
        &mut self,
        sequence: u64,
        result: RequestResult<Response>,
        out: &mut Vec<Action<Op, Response>>,
    ) {
        let denial = denial_reason(&result);
        let waits_for_claim = self.begin_claim_if_denied(&result);
        let Some(write) = self.writes.get_mut(&sequence) else { return };
        write.send_state = SendState::NeedsResend;
        if waits_for_claim {
            return;
        }
        if let SessionState::Ended(reason) = self.state {
            let result = match result {
                RequestResult::Done { response: Response::Session(Err(_)), .. } => {
                    write.result_on_session_end(reason)
                }
                RequestResult::Done { .. } => result,
                _ => write.result_on_session_end(reason),
            };
            return self.finish_write(sequence, result, out);
        }
        match result {
            RequestResult::Done { response: Response::Session(Err(reason)), .. } => match reason {
                SessionError::Gap => write.send_state = SendState::AwaitsEarlierWrite,
                SessionError::Full => {
                    write.send_state = SendState::AwaitsEarlierWrite;
                    let earlier_writes = self.writes.range(..sequence).count();
                    self.in_flight_write_limit =
                        self.in_flight_write_limit.min(earlier_writes.max(1));
                }
                // The write took effect, but the ensemble has deleted its result.
                SessionError::Answered => self.finish_write(sequence, RequestResult::Unknown, out),
                SessionError::Gone | SessionError::Moved | SessionError::Denied => {
                    self.on_session_lost(reason, out);
                }
            },
            RequestResult::Done { .. } => {
                if sequence.is_multiple_of(WRITES_PER_WINDOW_INCREASE) {
                    self.in_flight_write_limit =
                        (self.in_flight_write_limit + 1).min(MAX_WRITES_IN_FLIGHT);
                }
                self.maybe_repeat_txn_to_fetch_values(sequence, &result);
                self.finish_write(sequence, result, out);
            }
            RequestResult::Unknown => {}
            // The write is retried until its deadline.
            RequestResult::Refused(
                Refusal::TimedOut
                | Refusal::NoLeader
                | Refusal::Busy
                | Refusal::Stopping
                | Refusal::Full
                | Refusal::Other,
            ) => {}
            // Every node would refuse this write. An empty command replaces it and keeps its
            // number, because the numbers of a session's writes must be consecutive.
            RequestResult::Refused(_) | RequestResult::Invalid(_)
                if write.command != noop_command() =>
            {
                let result = if write.unresolved_attempt_count > 0 {
                    RequestResult::Unknown
                } else {
                    result
                };
                write.command = noop_command();
                // Writes that wait behind this one then end with the same reason.
                self.last_open_refusal = denial.or(self.last_open_refusal);
                self.report_result(sequence, result, out);
            }
            RequestResult::Refused(_) | RequestResult::Invalid(_) => {}
        }
    }

    /// Submits the write `sequence` again as a new write, if the response lacks values that the
    /// write has read. The caller then gets the result of the new write.
    ///
    /// Does this only if the original write has changed nothing, and no later write was submitted.
    /// Otherwise, changes would be made twice or out of order.
    ///
    /// If a response is lost, the client sends the write again, and the ensemble returns the stored
    /// response, which lacks the values.
    fn maybe_repeat_txn_to_fetch_values(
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
        let Some(caller) = write.caller.take() else { return };
        let repeated = PendingWrite {
            is_repeat_to_fetch_values: true,
            ..PendingWrite::new(write.command.clone(), caller)
        };
        self.deadlines.remove(&(caller.deadline, sequence));
        self.queue_write(repeated);
    }

    /// Reports the result of a write, and removes the write. Later writes that the ensemble could
    /// not apply yet can then be sent again.
    pub(super) fn finish_write(
        &mut self,
        sequence: u64,
        result: RequestResult<Response>,
        out: &mut Vec<Action<Op, Response>>,
    ) {
        self.report_result(sequence, result, out);
        self.writes.remove(&sequence);
        let later_writes = self.writes.range_mut(sequence + 1..);
        for (_, write) in
            later_writes.take_while(|(_, write)| write.send_state == SendState::AwaitsEarlierWrite)
        {
            write.send_state = SendState::NeedsResend;
        }
    }

    /// Reports the result of a write to the caller, unless a result was reported before.
    pub(super) fn report_result(
        &mut self,
        sequence: u64,
        result: RequestResult<Response>,
        out: &mut Vec<Action<Op, Response>>,
    ) {
        let Some(write) = self.writes.get_mut(&sequence) else { return };
        // The original write was executed. So if the repeated write gets no result, it ends as
        // unknown, and never as refused.
        let has_write_response = matches!(
            result,
            RequestResult::Done { response: Response::Written(_) | Response::Txn(_), .. }
        );
        let result = if write.is_repeat_to_fetch_values && !has_write_response {
            RequestResult::Unknown
        } else {
            result
        };
        if let Some(CallerRequest { id, deadline }) = write.caller.take() {
            self.deadlines.remove(&(deadline, sequence));
            out.push(Action::Done { id, result });
        }
    }

    /// Renumbers the waiting writes after an existing session was attached. The session's previous
    /// client has already used the numbers up to `last_used`.
    pub(super) fn renumber_pending_writes(&mut self, last_used: u64) {
        if last_used == 0 {
            return;
        }
        let writes = core::mem::take(&mut self.writes);
        self.next_sequence = last_used + 1 + writes.len() as u64;
        self.writes = (last_used + 1..).zip(writes.into_values()).collect();
        let deadline_entry =
            |(sequence, write): (&u64, &PendingWrite)| Some((write.caller?.deadline, *sequence));
        self.deadlines = self.writes.iter().filter_map(deadline_entry).collect();
    }

    /// Drops writes that timed out before they were ever sent, and gives their numbers to later
    /// writes.
    pub(super) fn drop_expired_unsent_writes(&mut self) {
        self.expired_unsent_write_count = 0;
        let unsent = self.writes.iter().find(|(_, write)| write.send_state == SendState::NeverSent);
        let Some(mut next_sequence) = unsent.map(|(sequence, _)| *sequence) else { return };
        for (sequence, write) in self.writes.split_off(&next_sequence) {
            let Some(CallerRequest { deadline, .. }) = write.caller else { continue };
            self.deadlines.remove(&(deadline, sequence));
            self.deadlines.insert((deadline, next_sequence));
            self.writes.insert(next_sequence, write);
            next_sequence += 1;
        }
        self.next_sequence = next_sequence;
    }
}

fn is_large_write(write: &PendingWrite) -> bool {
    write.command.max_value_bytes() >= LARGE_WRITE_BYTES
}
