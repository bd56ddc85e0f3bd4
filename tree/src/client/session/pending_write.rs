//! A write of a session, from its submission to its result.

use crate::api::{Command, Refusal, RequestResult, Response, SessionError, Txn};
use zabkeeper_core::types::{Instant, RequestId, Revision};

/// A request for whose result the caller waits.
#[derive(Clone, Copy, Debug)]
pub(super) struct CallerRequest {
    pub(super) id: RequestId,
    pub(super) deadline: Instant,
}

/// A write that has no response yet.
#[derive(Clone, Debug)]
pub(super) struct PendingWrite {
    pub(super) command: Command,
    /// `None` once the caller has a result.
    pub(super) caller: Option<CallerRequest>,
    pub(super) send_state: SendState,
    /// Number of copies of this write that were sent and may have taken effect.
    pub(super) unresolved_attempt_count: u32,
    /// Reason for the last refusal of this write.
    pub(super) last_refusal: Option<Refusal>,
    /// True if this write repeats an executed write, to get the values that the stored response
    /// lacks.
    pub(super) is_repeat_to_fetch_values: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SendState {
    /// No copy of the write was ever sent.
    NeverSent,
    /// The write must be sent again.
    NeedsResend,
    /// The wrapped client has the write, and has not reported a result.
    InFlight,
    /// The ensemble could not apply the write yet: an earlier write was missing, or there was no
    /// space for the result. The client sends the write again once an earlier write is answered.
    AwaitsEarlierWrite,
}

impl PendingWrite {
    pub(super) const fn new(command: Command, caller: CallerRequest) -> Self {
        Self {
            command,
            caller: Some(caller),
            send_state: SendState::NeverSent,
            unresolved_attempt_count: 0,
            last_refusal: None,
            is_repeat_to_fetch_values: false,
        }
    }

    /// Result for the caller if the session ends before the write is answered.
    pub(super) fn result_on_session_end(&self, reason: SessionError) -> RequestResult<Response> {
        if self.unresolved_attempt_count > 0 {
            RequestResult::Unknown
        } else {
            session_ended_result(reason)
        }
    }
}

/// Empty command. It replaces a write that must not be executed, and keeps the number of the write,
/// because the numbers of a session's writes must be consecutive.
pub(super) fn noop_command() -> Command {
    Command::Txn(Txn::default())
}

/// Creates the response to a request whose session has ended.
pub(crate) fn session_ended_result(reason: SessionError) -> RequestResult<Response> {
    RequestResult::Done { revision: Revision::ZERO, response: Response::Session(Err(reason)) }
}
