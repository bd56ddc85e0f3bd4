//! A client for Zabkeeper, a distributed key-value store for coordination.
//!
//! Most programs need [`kv::Client`]:
//!
//! ```no_run
//! use zabkeeper_client::kv::Client;
//!
//! let client = Client::connect("127.0.0.1:4213,127.0.0.1:4223")?;
//! client.set("answer", "42")?;
//! assert_eq!(client.get("answer")?.expect("it was just set").value(), b"42");
//! # Ok::<(), zabkeeper_client::kv::Error>(())
//! ```
//!
//! If a node fails, the client continues with another one. No write is executed twice: without a
//! session, the client repeats a write only if it was certainly not executed. With a session, the
//! nodes recognise repeated writes.
//!
//! The other clients of this crate offer sessions, transactions that read, and the metadata of
//! keys:
//!
//! - [`Shared`] is for any number of threads, and [`AsyncClient`] for async programs.
//! - [`Client`] belongs to one thread, and starts other threads only to look up host names and to
//!   compare its endpoints. With [`Client::submit`] and [`Client::collect`], it can have many
//!   requests in progress at the same time.
#![cfg_attr(not(doctest), doc = "\n", doc = include_str!("../README.md"))]
//!

mod async_client;
mod calls;
mod clock;
mod conn;
mod endpoint;
mod endpoints;
mod error;
pub mod kv;
mod lock;
mod member_cache;
mod names;
mod options;
mod prefix;
mod random;
mod renewal;
mod shared;
mod slot;
mod socket;
mod sockets;
mod trace;
mod typed;
mod walk;
mod watching;

pub use async_client::{AsyncClient, AsyncWatching, Reply};
pub use calls::{Calls, Compared, Deleted, Listing, Read, Written};
pub use endpoint::endpoint_list;
pub use error::{ClientError, Tried};
pub use lock::{Blocked, Lock};
pub use member_cache::MemberCache;
pub use options::{ClientOptions, Notice, SessionOptions};
pub use shared::Shared;
pub use slot::Asked;
pub use trace::{Count, Counters, Hook, Traced};
pub use walk::Walk;
pub use watching::{Canceller, Watching};
pub use zabkeeper_core::client::{Heard, Position, PositionError, SessionState};
pub use zabkeeper_core::zab::{FollowerStatus, Membership, Obstacle, RoleStatus, Status, Stray};
pub use zabkeeper_core::{store, words};

use clock::Clock;
use options::{config, micros};
use prefix::Prefix;
use rand::RngExt;
use sockets::{News, Sockets};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant as StdInstant};
use zabkeeper_core::client::{Action, Caller, ENSEMBLE_REPLACED, Event, NodeEnsemble};
use zabkeeper_core::store::{
    Answer, Attachment, Command, MAX_VALUE_BYTES, Op, SessionCommand, Step,
};
use zabkeeper_core::words::{End, Instant, Micros, RefuseReason, Revision, SessionId, Ticket};
use zabkeeper_proto::client::ClientRequest;

/// Modules that the nodes also use. They are not part of the stable API.
#[doc(hidden)]
pub mod parts {
    pub use crate::clock::Clock;
    pub use crate::conn::{Conn, Drained};
}

/// Maximum time to wait for events while a timer is running. While the machine is suspended, the
/// clock of the timers continues, but the timeout of the wait stands still. So without this limit,
/// a keepalive could be late.
const LONGEST_WAIT: Duration = Duration::from_secs(1);
/// Maximum time for which [`Client::submit`] may queue requests without sending them.
const TURN: Duration = Duration::from_millis(10);
/// Time limit of [`Client::look_for_members`].
const LOOK: Micros = Micros::millis(10_000);

fn has_wrong_prefix(step: &Step) -> bool {
    matches!(step, Step::Next { prefix, .. } if prefix.contains(['/', '\0']))
}

/// The result of an operation that was executed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Done {
    /// For a write, the revision of its log entry. For a read, the revision of the state that was
    /// read.
    pub revision: Revision,
    /// The answer. If a command was rejected, for example because its key already exists, this
    /// contains the reason.
    pub answer: Answer,
}

/// The ticket of a submitted operation, and its result.
pub type Completed = (Ticket, Result<Done, ClientError>);

/// A client of an ensemble. The [crate documentation](self) has an example.
#[derive(Debug)]
pub struct Client {
    machine: Caller,
    sockets: Sockets,
    prefix: Prefix,
    options: ClientOptions,
    clock: Clock,
    next: u64,
    asked: BTreeMap<Ticket, Asking>,
    results: BTreeMap<Ticket, Result<Done, ClientError>>,
    actions: Vec<Action<Op, Answer>>,
    /// The time of the last call of [`Sockets::wait`], which sends requests and receives answers.
    waited: StdInstant,
}

/// A request in progress.
#[derive(Debug)]
struct Asking {
    begun: StdInstant,
    timeout: Duration,
    /// Number of times that the request was sent.
    sent: u32,
}

impl Calls for Client {
    fn call(&mut self, op: Op) -> Result<Done, ClientError> {
        self.wait_for(op)
    }
}

impl Client {
    /// Creates a client. The first request opens the connection.
    pub fn connect(options: ClientOptions) -> Result<Self, ClientError> {
        Self::connect_with(options, &MemberCache::new())
    }

    /// Like [`Client::connect`], but shares what it learns about the ensemble with other clients.
    pub fn connect_with(options: ClientOptions, cache: &MemberCache) -> Result<Self, ClientError> {
        let sockets = Sockets::open(&options, cache)?;
        let (seed, config, now) =
            (random::generator().random(), config(&options), Instant::default());
        let session = options.session.as_ref().map(|session| session.config()).transpose()?;
        let machine = Caller::new(config, session, seed, now);
        Ok(Self {
            machine,
            sockets,
            prefix: Prefix::new(options.prefix.clone()),
            options,
            clock: Clock::start(),
            next: 0,
            asked: BTreeMap::new(),
            results: BTreeMap::new(),
            actions: Vec::new(),
            waited: StdInstant::now(),
        })
    }

    /// The state of the session. `None` if the client has no session.
    pub fn session(&self) -> Option<SessionState> {
        match &self.machine {
            Caller::Plain(_) => None,
            Caller::Session(session) => Some(session.state()),
        }
    }

    /// Sets the time limit for later requests.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.options.timeout = timeout;
    }

    /// The counters of this client, which any thread can read.
    pub fn counters(&self) -> Arc<Counters> {
        Arc::clone(&self.sockets.trace().counters)
    }

    fn wait_for(&mut self, op: Op) -> Result<Done, ClientError> {
        let writes = matches!(op, Op::Write(_));
        if self.options.fail_fast {
            // Forget the failures of earlier calls, because the nodes may work again. First process
            // the pending events: they may report that a connection was closed since the last call.
            self.take_events(Some(Duration::ZERO))?;
            self.sockets.forget_failures();
        }
        let ticket = self.submit(op)?;
        let result = self.wait_for_ticket(ticket, writes);
        // If the call has failed before its time limit, the node may still answer. `ended` removes
        // the request, so that the client ignores this answer.
        self.ended(ticket, &result);
        result
    }

    /// Reports to the hook and the counters that a request has ended. Returns false if this was
    /// already reported.
    fn ended(&mut self, request: Ticket, outcome: &Result<Done, ClientError>) -> bool {
        let Some(asking) = self.asked.remove(&request) else { return false };
        let took = asking.begun.elapsed();
        self.sockets.trace().tell(Traced::Ended { request, took, outcome });
        true
    }

    fn wait_for_ticket(&mut self, ticket: Ticket, writes: bool) -> Result<Done, ClientError> {
        let mut notice = self.options.notice.map(|n| (self.now().after(micros(n.after)), n.tell));
        loop {
            if let Some(result) = self.results.remove(&ticket) {
                return result;
            }
            if let Some((_, tell)) = notice.take_if(|(at, _)| *at <= self.now()) {
                tell(&self.sockets.endpoints().waits_for(self.options.timeout));
            }
            // If waiting fails, the result of a write is unknown, because the write may already
            // have been sent.
            let turned = self.turn(notice.map(|(at, _)| at));
            turned.map_err(|why| if writes { ClientError::Unknown } else { why })?;
            // Only reads can be given up early: a queued write cannot be cancelled, and might still
            // be executed.
            let may_leave = !writes && !self.results.contains_key(&ticket);
            if may_leave
                && self.options.fail_fast
                && let Some(why) = self.sockets.endpoints().early_failure()
            {
                return Err(why);
            }
        }
    }

    /// Submits an operation without waiting for its result, which [`Client::collect`] returns. With
    /// a session, writes take effect in the order in which they were submitted. A read may see
    /// writes that were submitted after it.
    pub fn submit(&mut self, op: Op) -> Result<Ticket, ClientError> {
        self.submit_within(self.options.timeout, op)
    }

    fn submit_within(&mut self, timeout: Duration, mut op: Op) -> Result<Ticket, ClientError> {
        if let Op::Write(command) = &op
            && command.value_bytes() > MAX_VALUE_BYTES
        {
            return Err(ClientError::TooLarge { bytes: command.value_bytes() as u64 });
        }
        if let Op::Write(Command::Transact(txn)) = &op
            && txn.steps().any(has_wrong_prefix)
        {
            let why = "the beginning of a numbered key's name must not contain `/` or NUL";
            return Err(ClientError::Options(why.to_owned()));
        }
        // If no request is in progress, check whether the node has closed the connection. If the
        // caller submits many requests in quick succession, regularly send them and receive the
        // answers.
        if self.asked.is_empty() || self.waited.elapsed() >= TURN {
            self.take_events(Some(Duration::ZERO))?;
        }
        let shown = self.options.hook.is_some().then(|| op.clone());
        self.prefix.enter(&mut op)?;
        let (id, deadline) = self.begin(timeout, shown.as_ref().unwrap_or(&op));
        self.handle(Event::Submit { id, op, deadline });
        Ok(id)
    }

    /// Submits the request to end the client's session. Does not wait for the result.
    fn submit_end(&mut self, timeout: Duration) -> Ticket {
        let none = Attachment { session: SessionId::new(0), since: Revision::ZERO };
        let attached = match self.session() {
            Some(SessionState::Open(info, _)) => info.attachment,
            _ => none,
        };
        let op = Op::Write(Command::Session(SessionCommand::End(attached)));
        let (id, deadline) = self.begin(timeout, &op);
        self.drive(|machine, now, out| machine.end_session(now, id, deadline, out));
        id
    }

    /// Assigns a ticket and a deadline to a request, and reports its start to the hook.
    fn begin(&mut self, timeout: Duration, op: &Op) -> (Ticket, Instant) {
        self.next += 1;
        self.sockets.quiet = false;
        let request = Ticket::new(self.next);
        self.asked.insert(request, Asking { begun: StdInstant::now(), timeout, sent: 0 });
        self.sockets.trace().tell(Traced::Begun { request, op });
        (request, self.now().after(micros(timeout)))
    }

    /// Asks a node for its status if no request is in progress, so that an idle client learns the
    /// current members. No caller has submitted this request, so it is not reported to the hook.
    /// Connection failures during this request are reported only if a session is open.
    fn look_for_members(&mut self) {
        if self.machine.pending() > 0 {
            return;
        }
        self.next += 1;
        let (id, deadline) = (Ticket::new(self.next), self.now().after(LOOK));
        // An open session needs a connection, so report connection failures even if no caller
        // waits.
        self.sockets.quiet = !matches!(self.session(), Some(SessionState::Open(..)));
        self.handle(Event::Submit { id, op: Op::Status, deadline });
    }

    /// Waits until one of the submitted operations has ended, and returns its result. Returns
    /// `None` if all results were collected.
    pub fn collect(&mut self) -> Result<Option<Completed>, ClientError> {
        loop {
            if let Some(result) = self.results.pop_first() {
                return Ok(Some(result));
            }
            if self.asked.is_empty() {
                return Ok(None);
            }
            self.turn(None)?;
        }
    }

    /// Waits for the sockets or the next timer, but not longer than `until`. Then handles all
    /// events.
    fn turn(&mut self, until: Option<Instant>) -> Result<(), ClientError> {
        let now = self.now();
        let left = |at: Instant| Duration::from_micros(at.since(now).get());
        let timer = self.machine.deadline().map(|at| left(at).min(LONGEST_WAIT));
        self.take_events(timer.into_iter().chain(until.map(left)).min())?;
        self.handle(Event::Tick);
        Ok(())
    }

    fn take_events(&mut self, longest: Option<Duration>) -> Result<(), ClientError> {
        let events = self.sockets.wait(longest);
        self.waited = StdInstant::now();
        for news in events.map_err(ClientError::sockets)? {
            match news {
                News::Event(event) => self.handle(event),
                News::Progress(conn) => self.machine.progressed(self.now(), conn),
                News::Connected(conn, ensemble) => {
                    let ensemble = self.accepted(ensemble);
                    self.drive(|machine, now, out| {
                        machine.connected_to(now, conn, ensemble, out);
                    });
                }
                News::MixedEnsembles(nodes) => self.fail_all(&ClientError::MixedEnsembles(nodes)),
            }
        }
        Ok(())
    }

    /// Ends all requests with this error, unless they may have been executed.
    fn fail_all(&mut self, error: &ClientError) {
        let mut actions = Vec::new();
        self.machine.expire_all(&mut actions);
        for action in actions {
            match action {
                Action::Done { id, end: End::Refused(_) } => self.finish(id, Err(error.clone())),
                action => self.execute(action),
            }
        }
    }

    /// Returns the ensemble to report to the state machine for a newly connected node. If the node
    /// belongs to another ensemble than before, and no request is in progress, returns
    /// [`NodeEnsemble::Unformed`]. The client then switches to the new ensemble only after the next
    /// request has begun. So it can detect whether that request contains a revision of the old
    /// ensemble.
    fn accepted(&self, ensemble: NodeEnsemble) -> NodeEnsemble {
        let known = match &self.machine {
            Caller::Plain(client) if self.asked.is_empty() => client.ensemble(),
            _ => None,
        };
        match ensemble {
            NodeEnsemble::Of(its) if known.is_some_and(|known| known != its) => {
                NodeEnsemble::Unformed
            }
            _ => ensemble,
        }
    }

    fn handle(&mut self, event: Event<Op, Answer>) {
        self.drive(|machine, now, out| machine.handle(now, event, out));
    }

    fn drive(&mut self, step: impl FnOnce(&mut Caller, Instant, &mut Vec<Action<Op, Answer>>)) {
        let now = self.now();
        let mut actions = std::mem::take(&mut self.actions);
        step(&mut self.machine, now, &mut actions);
        for action in actions.drain(..) {
            self.execute(action);
        }
        self.actions = actions;
    }

    fn execute(&mut self, action: Action<Op, Answer>) {
        match action {
            Action::Connect { conn, endpoint } => self.sockets.connect(conn, endpoint),
            Action::Close(conn) => self.sockets.close(conn),
            Action::Send { conn, id, op, wait } => {
                self.sent(id);
                let timeout_ms = u32::try_from(wait.get() / 1000).unwrap_or(u32::MAX);
                self.sockets.send(conn, &ClientRequest { id: id.get(), timeout_ms, op });
            }
            Action::Done { id, end } => {
                let Some(timeout) = self.asked.get(&id).map(|asking| asking.timeout) else {
                    // This may be the request of `look_for_members`. Once a node has answered it,
                    // report connection failures again.
                    self.sockets.quiet &= !matches!(end, End::Done { .. });
                    return;
                };
                let outcome = self.conclude(end, timeout);
                self.finish(id, outcome);
            }
        }
    }

    fn finish(&mut self, id: Ticket, outcome: Result<Done, ClientError>) {
        if self.ended(id, &outcome) {
            self.results.insert(id, outcome);
        }
    }

    /// Counts how often a request was sent, and reports each repetition to the hook.
    fn sent(&mut self, id: Ticket) {
        // Do not count requests that only open the session or keep it alive, because no caller has
        // submitted them.
        let Some(request) = self.machine.caller_of(id) else { return };
        if let Some(asking) = self.asked.get_mut(&request) {
            asking.sent += 1;
            if asking.sent > 1 {
                self.sockets.trace().tell(Traced::Retried { request, sent: asking.sent });
            }
        }
    }

    fn conclude(&self, end: End<Answer>, timeout: Duration) -> Result<Done, ClientError> {
        match end {
            End::Done { revision, mut answer } => {
                self.prefix.leave(&mut answer);
                Ok(Done { revision, answer })
            }
            End::Refused(RefuseReason::TimedOut) => Err(self.sockets.endpoints().failure(timeout)),
            End::Refused(why) => Err(ClientError::Refused(why)),
            End::Invalid(why) if why == ENSEMBLE_REPLACED => Err(ClientError::EnsembleReplaced),
            End::Invalid(why) => Err(ClientError::Invalid(why)),
            End::Unknown => Err(ClientError::Unknown),
        }
    }

    fn now(&self) -> Instant {
        self.clock.at()
    }
}
