//! A client with a session. Its writes take effect exactly once and in order, even if connections,
//! nodes or leaders fail.
//!
//! The client numbers its writes, so that the ensemble recognizes copies. Each write also confirms
//! the answers that the client has received, so that the ensemble can delete the stored answers.
//!
//! A client opens a new session, or attaches an existing one. By attaching a session, it takes over
//! the session from the previous client.
//!
//! A session wraps a [`Client`](super::Client), which handles connections and retries. Both have
//! the same events and actions.
//!
//! - A write that was sent ends as [`End::Unknown`] if it times out, or if the session ends, before
//!   the answer arrives.
//! - A session that has ended is never replaced. All later writes end with a [`SessionError`].

use super::talk::is_watch;
use super::{Action, Client, Config, Event, Link};
use crate::store::{
    Answer, Attachment, Command, Op, Query, Secret, SessionCommand, SessionError, SessionInfo, Txn,
};
use crate::words::{End, Instant, Micros, ReadLevel, RefuseReason, Revision, SessionId, Ticket};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

mod lifetime;
mod repeat;
mod writes;

/// Maximum number of writes in progress at a time. The ensemble must store their results, and has
/// limited space for them.
const WINDOW: usize = 128;

/// Timeout of requests to the wrapped client. A write without an answer is submitted again after
/// this time.
const TRY: Micros = Micros::millis(60_000);

/// Pause after a failed attempt to open or attach the session, or after a failed keepalive.
const PAUSE: Micros = Micros::millis(100);

/// Maximum time until an idle client reconnects after the loss of its connection. The time is
/// random, so that the clients of a failed node do not all reconnect at the same time.
const SPREAD: Micros = Micros::millis(1_000);

/// Parameters of a session.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct SessionConfig {
    /// Time without a keepalive after which the session ends.
    pub timeout: Micros,
    /// Random bytes that prove ownership of the session.
    pub secret: Secret,
    /// Existing session to take over, instead of opening a new one. The session must have been
    /// opened with the same secret.
    pub resume: Option<SessionId>,
}

/// State of a session, as far as its client can know.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SessionState {
    /// The session is being opened or attached.
    Opening,
    /// The session is open. The client's lease lasts until the given time: the session cannot
    /// expire earlier.
    Open(SessionInfo, Instant),
    /// The session has ended, or another client has attached it.
    Ended(SessionError),
}

/// A write that has no answer yet.
#[derive(Clone, Debug)]
struct Write {
    command: Command,
    /// The caller's request and its deadline. `None` once the caller has a result.
    caller: Option<(Ticket, Instant)>,
    sent: Sent,
    /// Number of copies of this write that were sent and may have taken effect.
    open: u32,
    /// Reason for the last refusal of this write.
    refused: Option<RefuseReason>,
    /// True if this write repeats an executed write, to get the values that the stored answer
    /// lacks.
    repeated: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Sent {
    /// No copy of the write was ever sent.
    Never,
    /// The write must be sent again.
    No,
    /// The wrapped client has the write, and has not reported a result.
    Yes,
    /// The ensemble could not apply the write yet: an earlier write was missing, or there was no
    /// space for the result. The client sends the write again once an earlier write is answered.
    TooEarly,
}

impl Write {
    /// Result for the caller if the session ends before the write is answered.
    fn end(&self, why: SessionError) -> End<Answer> {
        if self.open > 0 { End::Unknown } else { ended(why) }
    }
}

/// Purpose of a request to the wrapped client.
#[derive(Clone, Copy, Debug)]
enum Asked {
    /// Asks for the newest revision, before the session is attached.
    Look,
    /// Opens or attaches the session. Contains the time of the request.
    Session(Instant),
    /// Keepalive. Contains the time of the request.
    Alive(Instant),
    /// Ends the session. Contains the caller's request.
    End(Ticket),
    /// Sends a write. Contains its sequence number.
    Write(u64),
    /// Sends a request that needs no sequence number. Contains the caller's request.
    Other(Ticket),
}

impl Asked {
    /// True if the request opens, uses or ends the session.
    const fn is_of_session(self) -> bool {
        !matches!(self, Self::Look | Self::Other(_))
    }
}

/// A client with a session. See the module's documentation.
#[derive(Clone, Debug)]
pub struct Session {
    client: Client<Op>,
    config: SessionConfig,
    state: SessionState,
    now: Instant,
    last_ticket: u64,
    asked: BTreeMap<Ticket, Asked>,
    writes: BTreeMap<u64, Write>,
    /// Requests without a sequence number that wait until an existing session is attached. If they
    /// were sent earlier, they could read an older state than the session's previous client has
    /// seen.
    held: Vec<(Ticket, Op, Instant)>,
    next: u64,
    deadlines: BTreeSet<(Instant, u64)>,
    /// Current limit on the number of writes in progress. It falls when the ensemble has no space
    /// for more results, and then slowly grows again.
    window: usize,
    /// Number of writes that timed out before they were ever sent.
    void: usize,
    /// Beginning of the current lease: the time at which the last successful keepalive was sent.
    ///
    /// Answers to writes do not renew the lease, because the ensemble may have stored an answer
    /// long ago. Such an answer does not prove that the session still exists.
    confirmed: Instant,
    /// True while the client waits for an answer that it needs to open, attach or renew the
    /// session.
    asking: bool,
    /// Earliest time at which the client can next try to open, attach or renew the session.
    again: Instant,
    /// Time at which an idle client without a connection sends a keepalive, unless the next regular
    /// keepalive is due earlier.
    reconnect: Instant,
    /// Revision in the request to attach the session. The request fails if the session was attached
    /// after this revision, so a delayed copy has no effect. `None` until the client knows the
    /// newest revision.
    upto: Option<Revision>,
    /// Requests to end the session. They are sent once the session is open.
    ends: Vec<(Ticket, Instant)>,
    /// Number of unanswered requests to end the session.
    ending: u32,
    /// True if the client does not use the session any more, because a request to end it was not
    /// answered.
    unsure: bool,
    /// Reason for the last refusal of a request to open or attach the session. `None` once the
    /// session is open.
    refused: Option<RefuseReason>,
}

impl Session {
    /// Creates a client. The client opens a session before its first write, or attaches the session
    /// in [`SessionConfig::resume`].
    pub fn new(config: Config, session: SessionConfig, seed: u64, now: Instant) -> Self {
        Self {
            client: Client { is_watch, ..Client::new(config, seed, now) },
            config: session,
            state: SessionState::Opening,
            now,
            last_ticket: 0,
            asked: BTreeMap::new(),
            writes: BTreeMap::new(),
            held: Vec::new(),
            next: 1,
            deadlines: BTreeSet::new(),
            window: WINDOW,
            void: 0,
            confirmed: now,
            asking: false,
            again: now,
            reconnect: now,
            upto: None,
            ends: Vec::new(),
            ending: 0,
            unsure: false,
            refused: None,
        }
    }

    /// Newest revision that this client has seen.
    pub const fn seen(&self) -> Revision {
        self.client.seen()
    }

    /// Number of writes in memory, including those that have timed out.
    #[cfg(test)]
    pub(super) fn remembered(&self) -> usize {
        self.writes.len()
    }

    /// Number of requests that have not ended.
    pub fn pending(&self) -> usize {
        let others = |asked: &&Asked| matches!(asked, Asked::Other(_) | Asked::End(_));
        let others = self.asked.values().filter(others).count();
        others + self.held.len() + self.ends.len() + self.deadlines.len()
    }

    /// Returns the caller's request to which the [`Action::Send`] with the id `sent` belongs.
    /// `None` if the client itself has created the request, for example as a keepalive.
    pub fn caller_of(&self, sent: Ticket) -> Option<Ticket> {
        match self.asked.get(&sent)? {
            Asked::Write(number) => Some(self.writes.get(number)?.caller?.0),
            Asked::Other(caller) | Asked::End(caller) => Some(*caller),
            Asked::Look | Asked::Session(_) | Asked::Alive(_) => None,
        }
    }

    /// Time at which the runtime must pass the next [`Event::Tick`], unless another event comes
    /// first.
    pub fn deadline(&self) -> Option<Instant> {
        let held = self.held.iter().map(|(_, _, at)| *at);
        let held = held.chain(self.ends.iter().map(|(_, at)| *at));
        let caller = self.deadlines.first().map(|(at, _)| *at).into_iter().chain(held).min();
        let opens = self.state == SessionState::Opening && !self.asking && self.wants_session();
        let sign = self.next_sign().or_else(|| opens.then_some(self.again));
        self.client.deadline().into_iter().chain(caller).chain(sign).min()
    }

    /// Time of the next keepalive. `None` if the session is not open, or if a request about the
    /// session is in progress.
    ///
    /// An idle client that has lost its connection sends the keepalive early. So it soon notices if
    /// the session has ended because the ensemble was set up again.
    fn next_sign(&self) -> Option<Instant> {
        let open = matches!(self.state, SessionState::Open(..));
        let third = Micros::new(self.config.timeout.get() / 3);
        let regular = self.confirmed.after(third);
        let cut_off = self.client.link == Link::None && self.client.pending() == 0;
        let next = if cut_off { regular.min(self.reconnect) } else { regular };
        (open && !self.asking).then(|| next.max(self.again))
    }

    /// Handles one event, and appends the resulting actions to `out`, in order.
    pub fn handle(
        &mut self,
        now: Instant,
        event: Event<Op, Answer>,
        out: &mut Vec<Action<Op, Answer>>,
    ) {
        self.now = self.now.max(now);
        match event {
            Event::Submit { id, op, deadline } => self.submit(id, op, deadline, out),
            event => {
                match &event {
                    Event::Received { conn, end } => self.note(*conn, end),
                    Event::Connected(conn) => self.renew_before_writes(*conn, out),
                    Event::Closed(_) => {
                        let pause = Micros::new(self.client.rng.below(SPREAD.get()));
                        self.reconnect = self.now.after(pause);
                    }
                    _ => {}
                }
                self.tell(event, out);
            }
        }
        self.proceed(out);
    }

    /// Ends expired requests, and sends all requests that are due.
    fn proceed(&mut self, out: &mut Vec<Action<Op, Answer>>) {
        self.expire(self.now, out);
        self.open(out);
        if self.state != SessionState::Opening {
            for (id, op, deadline) in core::mem::take(&mut self.held) {
                self.ask(Asked::Other(id), op, deadline, out);
            }
        }
        self.send_writes(out);
        self.send_ends(out);
        if self.next_sign().is_some_and(|at| at <= self.now) {
            self.ask_session(out);
        }
    }

    fn submit(&mut self, id: Ticket, op: Op, deadline: Instant, out: &mut Vec<Action<Op, Answer>>) {
        match (op, self.state) {
            (Op::Write(Command::Session(SessionCommand::End(_))), SessionState::Ended(why)) => {
                out.push(Action::Done { id, end: self.end_of(why) })
            }
            (Op::Write(_), SessionState::Ended(why)) => {
                out.push(Action::Done { id, end: ended(why) })
            }
            (Op::Write(command), _) if !matches!(command, Command::Session(_)) => {
                let caller = Some((id, deadline));
                let (sent, refused, repeated) = (Sent::Never, None, false);
                let write = Write { command, caller, sent, open: 0, refused, repeated };
                self.writes.insert(self.next, write);
                self.deadlines.insert((deadline, self.next));
                self.next += 1;
            }
            (op, SessionState::Opening) if self.config.resume.is_some() && op != Op::Status => {
                self.held.push((id, op, deadline));
            }
            (Op::Write(Command::Session(SessionCommand::End(by))), SessionState::Open(info, _))
                if by == info.attachment =>
            {
                self.ask_end(by, id, deadline, out);
            }
            (op, _) => self.ask(Asked::Other(id), op, deadline, out),
        }
    }

    /// Submits a request to the wrapped client.
    fn ask(&mut self, what: Asked, op: Op, deadline: Instant, out: &mut Vec<Action<Op, Answer>>) {
        self.last_ticket += 1;
        let id = Ticket::new(self.last_ticket);
        self.asked.insert(id, what);
        self.tell(Event::Submit { id, op, deadline }, out);
    }

    /// Passes an event to the wrapped client, and handles the resulting actions.
    fn tell(&mut self, event: Event<Op, Answer>, out: &mut Vec<Action<Op, Answer>>) {
        let mut actions = Vec::new();
        self.client.handle(self.now, event, &mut actions);
        self.take_actions(actions, out);
    }

    fn take_actions(
        &mut self,
        actions: Vec<Action<Op, Answer>>,
        out: &mut Vec<Action<Op, Answer>>,
    ) {
        for action in actions {
            match action {
                Action::Done { id, end } => self.ended(id, end, out),
                action => {
                    if let Action::Send { id, .. } = &action
                        && let Some(Asked::Write(number)) = self.asked.get(id)
                        && let Some(write) = self.writes.get_mut(number)
                    {
                        write.open += 1;
                    }
                    out.push(action);
                }
            }
        }
    }

    /// Handles the result of a request to the wrapped client.
    fn ended(&mut self, id: Ticket, end: End<Answer>, out: &mut Vec<Action<Op, Answer>>) {
        let asked = self.asked.remove(&id);
        let is_of_session = asked.is_some_and(Asked::is_of_session);
        match asked {
            Some(Asked::Other(id)) => out.push(Action::Done { id, end }),
            Some(Asked::End(id)) => self.end_answered(id, end, out),
            Some(Asked::Look) => {
                self.asking = false;
                match end {
                    End::Done { revision, .. } => self.upto = Some(revision),
                    _ => self.again = self.now.after(PAUSE),
                }
            }
            Some(Asked::Session(at) | Asked::Alive(at)) => {
                self.asking = false;
                match end {
                    // The session has already ended, so this answer does not matter.
                    _ if matches!(self.state, SessionState::Ended(_)) => {}
                    // The session was attached again, perhaps by an earlier copy of this request
                    // whose answer was lost. So the client tries again with a newer revision.
                    End::Done { answer: Answer::Session(Err(SessionError::Moved)), .. }
                        if self.state == SessionState::Opening =>
                    {
                        self.upto = None;
                    }
                    End::Done { answer: Answer::Session(Ok(info)), .. } => {
                        if self.state == SessionState::Opening {
                            self.next = self.next.max(info.last + 1);
                            self.renumber(info.last);
                        }
                        self.confirmed = at.max(self.confirmed);
                        let two_thirds = Micros::new(self.config.timeout.get() / 3 * 2);
                        self.client.patience.limit = self.confirmed.after(two_thirds);
                        self.state = SessionState::Open(info, at);
                        self.refused = None;
                    }
                    // An error that this release does not recognize is decoded as `Answered`. Such
                    // an error does not prove that the session has ended.
                    End::Done { answer: Answer::Session(Err(SessionError::Answered)), .. } => {
                        self.again = self.now.after(PAUSE);
                    }
                    End::Done { answer: Answer::Session(Err(why)), .. } => self.lose(why, out),
                    _ => self.again = self.now.after(PAUSE),
                }
            }
            Some(Asked::Write(number)) => self.answered(number, end, out),
            None => {}
        }
        if is_of_session {
            self.leave_session_link();
        }
    }

    /// Handles the end of the session. Writes in progress end when the wrapped client reports their
    /// results. All other writes end immediately.
    fn lose(&mut self, why: SessionError, out: &mut Vec<Action<Op, Answer>>) {
        self.state = SessionState::Ended(why);
        let idle = |(number, write): (&u64, &Write)| {
            (write.sent != Sent::Yes).then(|| (*number, write.end(why)))
        };
        let idle: Vec<_> = self.writes.iter().filter_map(idle).collect();
        for (number, end) in idle {
            self.finish(number, end, out);
        }
    }

    /// Ends all requests as if their deadlines had passed. The session itself continues.
    pub(super) fn expire_all(&mut self, out: &mut Vec<Action<Op, Answer>>) {
        let mut actions = Vec::new();
        self.client.expire_all(&mut actions);
        self.take_actions(actions, out);
        self.expire(Instant::from_micros(u64::MAX), out);
    }

    /// Ends requests whose deadline is not later than `now`.
    fn expire(&mut self, now: Instant, out: &mut Vec<Action<Op, Answer>>) {
        let late = End::Refused(self.refused.unwrap_or(RefuseReason::TimedOut));
        for (id, ..) in self.held.extract_if(.., |(_, _, deadline)| *deadline <= now) {
            out.push(Action::Done { id, end: late.clone() });
        }
        for (id, _) in self.ends.extract_if(.., |(_, deadline)| *deadline <= now) {
            out.push(Action::Done { id, end: late.clone() });
        }
        if self.deadlines.first().is_some_and(|(deadline, _)| *deadline <= now) {
            // The tick lets the wrapped client end its requests for the expired writes, so that it
            // does not send them again.
            self.tell(Event::Tick, out);
        }
        while let Some((deadline, number)) = self.deadlines.first().copied()
            && deadline <= now
        {
            let Some(write) = self.writes.get_mut(&number) else { return };
            // The caller gets the result of the write now, so the command must not be sent again.
            // An empty command replaces it, and keeps the number of the write.
            write.command = nothing();
            let end = match write.open > 0 {
                true => End::Unknown,
                false => {
                    self.void += usize::from(write.sent == Sent::Never);
                    End::Refused(write.refused.or(self.refused).unwrap_or(RefuseReason::TimedOut))
                }
            };
            self.conclude(number, end, out);
        }
        if self.void > WINDOW && self.void > self.writes.len() / 2 {
            self.forget_void();
        }
    }

    /// True if the client needs a session, because it has writes or must attach an existing
    /// session.
    fn wants_session(&self) -> bool {
        !self.writes.is_empty() || self.config.resume.is_some()
    }

    /// Opens or attaches the session, if it is needed and not open yet.
    fn open(&mut self, out: &mut Vec<Action<Op, Answer>>) {
        let due = self.state == SessionState::Opening && !self.asking && self.again <= self.now;
        if !due || !self.wants_session() {
            return;
        }
        let SessionConfig { timeout, secret, resume } = self.config;
        let timeout = timeout.get() / 1000;
        let command = match resume.map(|session| (session, self.upto)) {
            Some((_, None)) => {
                self.asking = true;
                let query = Query::Sessions { after: None, limit: 1 };
                let op = Op::Read { query, level: ReadLevel::Linearizable };
                return self.ask(Asked::Look, op, self.now.after(TRY), out);
            }
            Some((session, Some(upto))) => {
                SessionCommand::Attach { session, secret, timeout, upto }
            }
            None => SessionCommand::Open { secret, timeout, keeps: true },
        };
        self.asking = true;
        let deadline = self.now.after(TRY);
        let op = Op::Write(Command::Session(command));
        self.ask(Asked::Session(self.now), op, deadline, out);
    }

    /// Sends a keepalive.
    fn ask_session(&mut self, out: &mut Vec<Action<Op, Answer>>) {
        if let SessionState::Open(SessionInfo { attachment, .. }, _) = self.state {
            self.asking = true;
            let query = Query::Session(attachment);
            let op = Op::Read { query, level: ReadLevel::Linearizable };
            self.ask(Asked::Alive(self.now), op, self.now.after(TRY), out);
        }
    }

    /// Identifies the client's current attachment to the session, as [`SessionCommand::End`]
    /// requires. `None` unless the session is open.
    pub fn attachment(&self) -> Option<Attachment> {
        match self.state {
            SessionState::Open(info, _) => Some(info.attachment),
            SessionState::Opening | SessionState::Ended(_) => None,
        }
    }
}

/// Empty command. It replaces a write that must not be executed, and keeps the number of the write,
/// because the numbers of a session's writes must be consecutive.
fn nothing() -> Command {
    Command::Transact(Txn::default())
}

/// Creates the answer to a request whose session has ended.
pub(super) fn ended(why: SessionError) -> End<Answer> {
    End::Done { revision: Revision::ZERO, answer: Answer::Session(Err(why)) }
}
