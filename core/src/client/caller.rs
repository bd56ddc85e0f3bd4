//! A client, with or without a session.

use super::session::{Session, SessionConfig};
use super::talk::is_watch;
use super::{Action, Client, Config, Event, NodeEnsemble};
use crate::store::{Answer, Op, SessionError};
use crate::words::{ConnId, Instant, Ticket};
use alloc::boxed::Box;
use alloc::vec::Vec;

/// A client, with or without a session. This is the type that a runtime drives.
#[derive(Clone, Debug)]
pub enum Caller {
    /// A client that never resends an unanswered write.
    Plain(Box<Client<Op>>),
    /// A client whose writes are retried, and take effect exactly once.
    Session(Box<Session>),
}

impl Caller {
    /// Creates a client, with a session if `session` is given. Panics if there is no endpoint.
    pub fn new(config: Config, session: Option<SessionConfig>, seed: u64, now: Instant) -> Self {
        match session {
            None => Self::Plain(Box::new(Client { is_watch, ..Client::new(config, seed, now) })),
            Some(session) => Self::Session(Box::new(Session::new(config, session, seed, now))),
        }
    }

    /// Handles one event, and appends the resulting actions to `out`, in order.
    pub fn handle(
        &mut self,
        now: Instant,
        event: Event<Op, Answer>,
        out: &mut Vec<Action<Op, Answer>>,
    ) {
        match self {
            Self::Plain(client) => client.handle(now, event, out),
            Self::Session(session) => session.handle(now, event, out),
        }
    }

    /// Records the progress of a transfer. See [`Client::progressed`].
    pub fn progressed(&mut self, now: Instant, conn: ConnId) {
        match self {
            Self::Plain(client) => client.progressed(now, conn),
            Self::Session(session) => session.progressed(now, conn),
        }
    }

    /// Handles [`Event::Connected`]. `ensemble` is the result of
    /// [`Talk::ensemble`](super::Talk::ensemble).
    pub fn connected_to(
        &mut self,
        now: Instant,
        conn: ConnId,
        ensemble: NodeEnsemble,
        out: &mut Vec<Action<Op, Answer>>,
    ) {
        match self {
            Self::Plain(client) => client.connected_to(now, conn, ensemble, out),
            Self::Session(session) => session.connected_to(now, conn, ensemble, out),
        }
    }

    /// Ends the session, if there is one, and reports the result with the id `id`. See
    /// [`Session::end`].
    pub fn end_session(
        &mut self,
        now: Instant,
        id: Ticket,
        deadline: Instant,
        out: &mut Vec<Action<Op, Answer>>,
    ) {
        match self {
            Self::Plain(_) => {
                let end = super::session::ended(SessionError::Gone);
                out.push(Action::Done { id, end });
            }
            Self::Session(session) => session.end(now, id, deadline, out),
        }
    }

    /// Ends all requests as if their deadlines had passed. The runtime calls this if it knows that
    /// waiting is useless.
    pub fn expire_all(&mut self, out: &mut Vec<Action<Op, Answer>>) {
        match self {
            Self::Plain(client) => client.expire_all(out),
            Self::Session(session) => session.expire_all(out),
        }
    }

    /// Time at which the runtime must pass the next [`Event::Tick`], unless another event comes
    /// first.
    pub fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Plain(client) => client.deadline(),
            Self::Session(session) => session.deadline(),
        }
    }

    /// Number of requests that have not ended.
    pub fn pending(&self) -> usize {
        match self {
            Self::Plain(client) => client.pending(),
            Self::Session(session) => session.pending(),
        }
    }

    /// Returns the caller's request to which the [`Action::Send`] with the id `sent` belongs.
    /// `None` if the client itself has created the request, for example as a keepalive.
    pub fn caller_of(&self, sent: Ticket) -> Option<Ticket> {
        match self {
            Self::Plain(_) => Some(sent),
            Self::Session(session) => session.caller_of(sent),
        }
    }
}
