//! Lifetime of a session: the lease that its client can rely on, and the end of the session.

use super::pending_write::{CallerRequest, session_ended_result};
use super::{RequestPurpose, Session, SessionState};
use crate::api::{
    Attachment, Command, Op, Refusal, RequestResult, Response, SessionCommand, SessionError,
    SessionInfo,
};
use crate::client::connection::NodeEnsemble;
use crate::client::types::Action;
use alloc::vec::Vec;
use zabkeeper_core::types::{ConnId, Instant, Micros, RequestId};

/// The client's lease is shorter than the timeout by this fraction of it. This allows
/// for clocks that run at different speeds, for example while chrony corrects one of them.
const CLOCK_DRIFT_DIVISOR: u64 = 10;

impl Session {
    /// Current state of the session. While the client is ending the session, the lease is reported
    /// as expired.
    pub fn state(&self) -> SessionState {
        match self.state {
            SessionState::Open(info, _) if self.end_requests_in_flight > 0 => {
                SessionState::Open(info, Instant::default())
            }
            SessionState::Open(info, _) => SessionState::Open(info, self.lease_expiry(&info)),
            state => state,
        }
    }

    fn lease_expiry(&self, info: &SessionInfo) -> Instant {
        let timeout = self.config.timeout.min(Micros::millis(info.timeout)).get();
        self.lease_start.after(Micros::new(timeout - timeout / CLOCK_DRIFT_DIVISOR))
    }

    /// Ends the session. If the session is still being opened, the client waits until it is open.
    ///
    /// The client first sends the writes that were submitted earlier, up to the maximum number of
    /// writes in progress. Writes beyond this limit may fail.
    ///
    /// The result is reported as [`Action::Done`] with the id `id`. It has the same form as the
    /// response to [`SessionCommand::End`].
    pub fn end(
        &mut self,
        now: Instant,
        id: RequestId,
        deadline: Instant,
        out: &mut Vec<Action<Op, Response>>,
    ) {
        self.now = self.now.max(now);
        match self.state {
            SessionState::Ended(reason) => {
                out.push(Action::Done { id, result: self.repeated_end_result(reason) })
            }
            SessionState::Opening if !self.awaits_session_reply && !self.needs_session() => {
                out.push(Action::Done { id, result: session_ended_result(SessionError::Gone) });
            }
            SessionState::Opening | SessionState::Open(..) => {
                self.queued_end_requests.push(CallerRequest { id, deadline })
            }
        }
        self.run_due_work(out);
    }

    /// Sends the requests to end the session, once it is open.
    pub(super) fn send_queued_end_requests(&mut self, out: &mut Vec<Action<Op, Response>>) {
        if self.state == SessionState::Opening || self.is_claiming() {
            return;
        }
        for CallerRequest { id, deadline } in core::mem::take(&mut self.queued_end_requests) {
            match self.state {
                SessionState::Open(info, _) => {
                    self.send_end_request(info.attachment, id, deadline, out)
                }
                SessionState::Ended(reason) => {
                    out.push(Action::Done { id, result: self.repeated_end_result(reason) })
                }
                SessionState::Opening => {}
            }
        }
    }

    pub(super) fn send_end_request(
        &mut self,
        attachment: Attachment,
        id: RequestId,
        deadline: Instant,
        out: &mut Vec<Action<Op, Response>>,
    ) {
        self.end_requests_in_flight += 1;
        let op = Op::Write(Command::Session(SessionCommand::End(attachment)));
        self.submit_inner(
            RequestPurpose::EndSession(CallerRequest { id, deadline }),
            op,
            deadline,
            out,
        );
    }

    /// Handles the response to a request to end the session.
    ///
    /// If the request may have taken effect, the client stops using the session. If the session
    /// still exists, it then expires for lack of keepalives.
    pub(super) fn on_end_result(
        &mut self,
        caller: CallerRequest,
        result: RequestResult<Response>,
        out: &mut Vec<Action<Op, Response>>,
    ) {
        self.end_requests_in_flight -= 1;
        if self.begin_claim_if_denied(&result) {
            return self.queued_end_requests.push(caller);
        }
        let result = match (self.state, result) {
            // The request had no effect, but the client has already stopped using the session.
            (
                SessionState::Ended(reason),
                RequestResult::Refused(_) | RequestResult::Invalid(_),
            ) => self.repeated_end_result(reason),
            (_, result) => result,
        };
        let end_reason = match &result {
            RequestResult::Refused(_) | RequestResult::Invalid(_) => None,
            RequestResult::Done { response: Response::Session(Err(reason)), .. } => match reason {
                SessionError::Gone | SessionError::Moved | SessionError::Denied => Some(*reason),
                SessionError::Gap | SessionError::Answered | SessionError::Full => None,
            },
            RequestResult::Done { .. } | RequestResult::Unknown => Some(SessionError::Gone),
        };
        if let Some(reason) = end_reason
            && !matches!(self.state, SessionState::Ended(_))
        {
            self.is_end_unconfirmed = result == RequestResult::Unknown;
            self.on_session_lost(reason, out);
        }
        out.push(Action::Done { id: caller.id, result });
    }

    /// The result of a request to end a session that the client has already stopped using. It is
    /// unknown if an earlier request to end the session was not answered, because the session may
    /// then still exist.
    pub(super) fn repeated_end_result(&self, reason: SessionError) -> RequestResult<Response> {
        if self.is_end_unconfirmed { RequestResult::Unknown } else { session_ended_result(reason) }
    }

    /// Makes the client open a new connection once it has stopped using the session, and no request
    /// of the session is in progress. The session may still exist, and further requests on the old
    /// connection would keep it alive.
    pub(super) fn maybe_retire_ended_session_conn(&mut self) {
        let is_session_idle =
            !self.inner_requests.values().any(|purpose| purpose.belongs_to_session());
        if matches!(self.state, SessionState::Ended(_)) && is_session_idle {
            self.client.retire_active_conn();
        }
    }

    /// Records the progress of a transfer. See
    /// [`Client::on_transfer_progress`](crate::client::Client::on_transfer_progress).
    pub fn on_transfer_progress(&mut self, now: Instant, conn: ConnId) {
        self.client.on_transfer_progress(now, conn);
    }

    /// Handles [`ReplyAction::Refused`](crate::client::ReplyAction::Refused). See
    /// [`Client::on_handshake_refused`](crate::client::Client::on_handshake_refused).
    pub fn on_handshake_refused(
        &mut self,
        now: Instant,
        conn: ConnId,
        reason: Refusal,
        out: &mut Vec<Action<Op, Response>>,
    ) {
        self.now = self.now.max(now);
        let mut actions = Vec::new();
        self.client.on_handshake_refused(self.now, conn, reason, &mut actions);
        self.handle_inner_actions(actions, out);
        self.run_due_work(out);
    }

    /// Handles [`Event::Connected`](crate::client::Event::Connected). `ensemble` is the result of
    /// [`ClientConnection::ensemble`](crate::client::ClientConnection::ensemble). If another
    /// ensemble has replaced the earlier one, the session is lost.
    pub fn on_connected(
        &mut self,
        now: Instant,
        conn: ConnId,
        ensemble: NodeEnsemble,
        out: &mut Vec<Action<Op, Response>>,
    ) {
        self.now = self.now.max(now);
        let known = self.client.ensemble();
        if self.client.is_connecting(conn)
            && let NodeEnsemble::Serving(ensemble) = ensemble
            && known.is_some_and(|known| known != ensemble)
        {
            self.attach_revision = None;
            if matches!(self.state, SessionState::Open(..)) {
                self.on_session_lost(SessionError::Gone, out);
            }
        }
        self.prioritize_keepalive(conn, out);
        let mut actions = Vec::new();
        self.client.on_connected(self.now, conn, ensemble, &mut actions);
        self.handle_inner_actions(actions, out);
        self.run_due_work(out);
    }
}
