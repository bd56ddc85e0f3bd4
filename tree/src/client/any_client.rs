//! A client, with or without a session.

use super::connection::NodeEnsemble;
use super::session::{Session, SessionConfig, session_ended_result};
use super::sessionless::Client;
use super::types::{Action, Config, Event};
use crate::api::{Op, Refusal, Response, SessionError};
use alloc::boxed::Box;
use alloc::vec::Vec;
use zabkeeper_core::types::{ConnId, Instant, RequestId};

/// A client, with or without a session. This is the type that a runtime drives.
#[derive(Clone, Debug)]
pub enum AnyClient {
    /// A client that never resends an unanswered write.
    Sessionless(Box<Client<Op>>),
    /// A client whose writes are retried, and take effect exactly once.
    Session(Box<Session>),
}

impl AnyClient {
    /// Creates a client, with a session if `session` is given. Panics if there is no endpoint.
    pub fn new(config: Config, session: Option<SessionConfig>, seed: u64, now: Instant) -> Self {
        match session {
            None => Self::Sessionless(Box::new(Client::with_watches(config, seed, now))),
            Some(session) => Self::Session(Box::new(Session::new(config, session, seed, now))),
        }
    }

    /// Handles one event, and appends the resulting actions to `out`, in order.
    pub fn handle(
        &mut self,
        now: Instant,
        event: Event<Op, Response>,
        out: &mut Vec<Action<Op, Response>>,
    ) {
        match self {
            Self::Sessionless(client) => client.handle(now, event, out),
            Self::Session(session) => session.handle(now, event, out),
        }
    }

    /// Records the progress of a transfer. See [`Client::on_transfer_progress`].
    pub fn on_transfer_progress(&mut self, now: Instant, conn: ConnId) {
        match self {
            Self::Sessionless(client) => client.on_transfer_progress(now, conn),
            Self::Session(session) => session.on_transfer_progress(now, conn),
        }
    }

    /// Handles [`Event::Connected`]. `ensemble` is the result of
    /// [`ClientConnection::ensemble`](super::ClientConnection::ensemble).
    pub fn on_connected(
        &mut self,
        now: Instant,
        conn: ConnId,
        ensemble: NodeEnsemble,
        out: &mut Vec<Action<Op, Response>>,
    ) {
        match self {
            Self::Sessionless(client) => client.on_connected(now, conn, ensemble, out),
            Self::Session(session) => session.on_connected(now, conn, ensemble, out),
        }
    }

    /// Handles [`ReplyAction::Refused`](super::ReplyAction::Refused). See
    /// [`Client::on_handshake_refused`].
    pub fn on_handshake_refused(
        &mut self,
        now: Instant,
        conn: ConnId,
        reason: Refusal,
        out: &mut Vec<Action<Op, Response>>,
    ) {
        match self {
            Self::Sessionless(client) => client.on_handshake_refused(now, conn, reason, out),
            Self::Session(session) => session.on_handshake_refused(now, conn, reason, out),
        }
    }

    /// Ends the session, if there is one, and reports the result with the id `id`. See
    /// [`Session::end`].
    pub fn end_session(
        &mut self,
        now: Instant,
        id: RequestId,
        deadline: Instant,
        out: &mut Vec<Action<Op, Response>>,
    ) {
        match self {
            Self::Sessionless(_) => {
                let result = session_ended_result(SessionError::Gone);
                out.push(Action::Done { id, result });
            }
            Self::Session(session) => session.end(now, id, deadline, out),
        }
    }

    /// Ends all requests as if their deadlines had passed. The runtime calls this if it knows that
    /// waiting is useless.
    pub fn expire_all(&mut self, out: &mut Vec<Action<Op, Response>>) {
        match self {
            Self::Sessionless(client) => client.expire_all(out),
            Self::Session(session) => session.expire_all(out),
        }
    }

    /// Time at which the runtime must pass the next [`Event::Tick`], unless another event comes
    /// first.
    pub fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Sessionless(client) => client.deadline(),
            Self::Session(session) => session.deadline(),
        }
    }

    /// Number of requests that have not ended.
    pub fn pending_count(&self) -> usize {
        match self {
            Self::Sessionless(client) => client.pending_count(),
            Self::Session(session) => session.pending_count(),
        }
    }

    /// Returns the caller's request to which the [`Action::Send`] with the id `sent_id` belongs.
    /// `None` if the client itself has created the request, for example as a keepalive.
    pub fn caller_request_id(&self, sent_id: RequestId) -> Option<RequestId> {
        match self {
            Self::Sessionless(_) => Some(sent_id),
            Self::Session(session) => session.caller_request_id(sent_id),
        }
    }
}
