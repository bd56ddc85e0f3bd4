//! Opens or attaches a session, and renews its lease with keepalives.

use super::{
    INNER_REQUEST_TIMEOUT, RETRY_DELAY, RequestPurpose, Session, SessionConfig, SessionState,
};
use crate::api::{Command, Op, Query, RequestResult, Response, SessionCommand, SessionError};
use crate::client::connection::{denial_reason, handshake_denial_result};
use crate::client::types::Action;
use alloc::vec::Vec;
use zabkeeper_core::types::{Instant, Micros, ReadLevel};

impl Session {
    /// True if the client needs a session, because it has writes or must attach an existing
    /// session.
    pub(super) fn needs_session(&self) -> bool {
        !self.writes.is_empty() || self.config.resume.is_some()
    }

    /// `None` if the session is open or not needed, or if an attempt is in progress.
    pub(super) fn next_open_attempt_at(&self) -> Option<Instant> {
        let should_open = self.state == SessionState::Opening
            && !self.awaits_session_reply
            && self.needs_session();
        should_open.then_some(self.session_retry_at)
    }

    /// Opens or attaches the session, if it is needed and not open yet.
    pub(super) fn maybe_open(&mut self, out: &mut Vec<Action<Op, Response>>) {
        if self.next_open_attempt_at().is_none_or(|at| at > self.now) {
            return;
        }
        let SessionConfig { timeout, secret, resume } = self.config;
        let timeout = timeout.get() / 1000;
        let command = match resume.map(|session| (session, self.attach_revision)) {
            Some((_, None)) => {
                self.awaits_session_reply = true;
                let query = Query::Sessions { after: None, limit: 1 };
                let op = Op::Read { query, level: ReadLevel::Linearizable };
                return self.submit_inner(
                    RequestPurpose::FetchRevision,
                    op,
                    self.now.after(INNER_REQUEST_TIMEOUT),
                    out,
                );
            }
            Some((session, Some(attach_revision))) => SessionCommand::Attach {
                session,
                secret,
                timeout,
                max_attached_at: attach_revision,
            },
            None => SessionCommand::Open { secret, timeout, stores_results: true },
        };
        self.awaits_session_reply = true;
        let deadline = self.now.after(INNER_REQUEST_TIMEOUT);
        let op = Op::Write(Command::Session(command));
        self.submit_inner(RequestPurpose::OpenSession(self.now), op, deadline, out);
    }

    /// Time of the next keepalive. `None` if the session is not open, or if a request about the
    /// session is in progress.
    ///
    /// An idle client that has lost its connection sends the keepalive early. So it soon notices if
    /// the session has ended because the ensemble was set up again.
    pub(super) fn next_keepalive_at(&self) -> Option<Instant> {
        let is_open = matches!(self.state, SessionState::Open(..));
        let interval = Micros::new(self.config.timeout.get() / 3);
        let regular_at = if self.needs_claim { self.now } else { self.lease_start.after(interval) };
        let is_disconnected = !self.client.has_active_conn() && self.client.pending_count() == 0;
        let next_at = if is_disconnected { regular_at.min(self.reconnect_at) } else { regular_at };
        (is_open && !self.awaits_session_reply).then(|| next_at.max(self.session_retry_at))
    }

    /// Sends a keepalive, or the claim without which a keepalive would be denied.
    pub(super) fn send_keepalive(&mut self, out: &mut Vec<Action<Op, Response>>) {
        let Some(attachment) = self.attachment() else { return };
        self.awaits_session_reply = true;
        let (purpose, op) = if self.needs_claim {
            let claim = SessionCommand::Claim { attachment, secret: self.config.secret };
            (RequestPurpose::Claim, Op::Write(Command::Session(claim)))
        } else {
            let query = Query::Session(attachment);
            (
                RequestPurpose::Keepalive(self.now),
                Op::Read { query, level: ReadLevel::Linearizable },
            )
        };
        self.submit_inner(purpose, op, self.now.after(INNER_REQUEST_TIMEOUT), out);
    }

    pub(super) const fn is_claiming(&self) -> bool {
        self.needs_claim && matches!(self.state, SessionState::Open(..))
    }

    /// Returns true if an open session has denied a request, which must be repeated after a claim.
    pub(super) fn begin_claim_if_denied(&mut self, result: &RequestResult<Response>) -> bool {
        let RequestResult::Done { response: Response::Session(Err(error)), .. } = result else {
            return false;
        };
        let is_denied = *error == SessionError::Denied && self.attachment().is_some();
        self.needs_claim |= is_denied;
        is_denied
    }

    /// A claim does not renew the lease, since it does not count as a keepalive.
    pub(super) fn on_claim_result(
        &mut self,
        result: RequestResult<Response>,
        out: &mut Vec<Action<Op, Response>>,
    ) {
        self.awaits_session_reply = false;
        match result {
            _ if !self.is_claiming() => {}
            RequestResult::Done { response: Response::Session(Ok(_)), .. } => {
                self.needs_claim = false
            }
            RequestResult::Done { response: Response::Session(Err(reason)), .. } => {
                self.on_session_lost(reason, out);
            }
            // This node's release has no users, so a claim cannot help.
            RequestResult::Invalid(_) => {
                self.on_session_lost(SessionError::Denied, out);
            }
            _ => self.session_retry_at = self.now.after(RETRY_DELAY),
        }
    }

    /// Handles a failed attempt to open the session. If the client is not allowed to open one, ends
    /// the requests that wait for it.
    pub(super) fn on_open_failed(
        &mut self,
        result: &RequestResult<Response>,
        out: &mut Vec<Action<Op, Response>>,
    ) {
        self.session_retry_at = self.now.after(RETRY_DELAY);
        let Some(reason) = denial_reason(result) else { return };
        self.last_open_refusal = Some(reason);
        if self.state != SessionState::Opening {
            return;
        }
        let mut results = Vec::new();
        self.expire_overdue_requests(Instant::from_micros(u64::MAX), &mut results);
        for action in &mut results {
            if let Action::Done { result, .. } = action
                && *result == RequestResult::Refused(reason)
                && let Some(denial) = handshake_denial_result(reason)
            {
                *result = denial;
            }
        }
        out.append(&mut results);
        self.drop_expired_unsent_writes();
    }

    /// Handles the result of a keepalive, or of a request to open or attach the session.
    pub(super) fn on_renewal_result(
        &mut self,
        sent_at: Instant,
        result: RequestResult<Response>,
        out: &mut Vec<Action<Op, Response>>,
    ) {
        self.awaits_session_reply = false;
        if self.begin_claim_if_denied(&result) {
            return;
        }
        match result {
            // The session has already ended, so this response does not matter.
            _ if matches!(self.state, SessionState::Ended(_)) => {}
            // The session was attached again, perhaps by an earlier copy of this request
            // whose response was lost. So the client tries again with a newer revision.
            RequestResult::Done {
                response: Response::Session(Err(SessionError::Moved)), ..
            } if self.state == SessionState::Opening => {
                self.attach_revision = None;
            }
            RequestResult::Done { response: Response::Session(Ok(info)), .. } => {
                if self.state == SessionState::Opening {
                    self.next_sequence = self.next_sequence.max(info.last + 1);
                    self.renumber_pending_writes(info.last);
                }
                self.lease_start = sent_at.max(self.lease_start);
                let two_thirds = Micros::new(self.config.timeout.get() / 3 * 2);
                self.client.adaptive_timeout.max_deadline = self.lease_start.after(two_thirds);
                self.state = SessionState::Open(info, sent_at);
                self.last_open_refusal = None;
            }
            // An error that this release does not recognize is decoded as `Answered`. Such
            // an error does not prove that the session has ended.
            RequestResult::Done {
                response: Response::Session(Err(SessionError::Answered)),
                ..
            } => {
                self.session_retry_at = self.now.after(RETRY_DELAY);
            }
            RequestResult::Done { response: Response::Session(Err(reason)), .. } => {
                self.on_session_lost(reason, out)
            }
            result => self.on_open_failed(&result, out),
        }
    }
}
