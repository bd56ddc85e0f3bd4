//! Simulated processes that use the production client. The simulation carries out the client's
//! actions, such as opening a connection, and checks every answer that the client returns to its
//! caller.

use crate::callers::calls::PROBER;
use crate::check::watches::Hearing;
use crate::check::{Check, client, ensure};
use crate::report::trace::What;
use crate::run::options::ClientOptions;
use crate::run::plan::Plan;
use crate::world::dice::{Dice, Stream, stream};
use crate::world::net::{Packet, Side, machine_of};
use crate::world::{Occur, World, codec};
use std::collections::{BTreeMap, BTreeSet};
use zabkeeper_core::client::{
    Action, Caller, Event, GREETING_WAIT, Heard, NodeEnsemble, Session as Keeper, SessionConfig,
    SessionState, Talk, Told, Watcher,
};
use zabkeeper_core::store::{Answer, Attachment, Op, Secret, SessionError};
use zabkeeper_core::words::{
    ConnId, End, Instant, Micros, NodeId, Operation, Rng, SessionId, Ticket,
};
use zabkeeper_proto::client::ClientRequest;

/// All simulated processes that use the production client, by client number.
#[derive(Debug)]
pub struct Sessions {
    options: Option<ClientOptions>,
    rng: Rng,
    all: BTreeMap<u32, Session>,
    /// For each client that restarts, the session that it resumes.
    resume: BTreeMap<u32, SessionId>,
}

/// Simulated process that uses the production client.
#[derive(Debug)]
struct Session {
    machine: Machine,
    endpoints: Vec<NodeId>,
    wires: BTreeMap<ConnId, Wire>,
    /// Time at which the client's timer fires.
    tick_at: Option<u64>,
    /// Writes that were sent and not refused. A client must not send them again, because they may
    /// have taken effect.
    out: BTreeSet<Ticket>,
    /// Session that the client had when a new ensemble replaced the old one.
    past: Option<Attachment>,
}

/// State machine of the production client.
#[derive(Debug)]
pub(super) enum Machine {
    /// Client that sends requests.
    Caller(Caller),
    /// Client that watches keys. Each reported change is checked.
    Watcher(Box<Watcher>, Hearing),
}

impl Machine {
    const fn is_plain(&self) -> bool {
        matches!(self, Self::Caller(Caller::Plain(_)))
    }

    const fn session(&self) -> Option<&Keeper> {
        match self {
            Self::Caller(Caller::Session(session)) => Some(session),
            _ => None,
        }
    }

    fn pending(&self) -> usize {
        match self {
            Self::Caller(caller) => caller.pending(),
            Self::Watcher(..) => 0,
        }
    }

    fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Caller(caller) => caller.deadline(),
            Self::Watcher(watcher, _) => Some(watcher.deadline()),
        }
    }

    fn caller_of(&self, sent: Ticket) -> Option<Ticket> {
        match self {
            Self::Caller(caller) => caller.caller_of(sent),
            Self::Watcher(..) => None,
        }
    }
}

/// Connection of a client.
#[derive(Debug)]
struct Wire {
    node: NodeId,
    /// Id of the connection in the simulated network; `None` until the connection is open.
    net: Option<ConnId>,
    /// State of the client protocol; `None` until the connection is open.
    talk: Option<Talk>,
    /// True while a watch is set on the connection.
    watches: bool,
}

/// Id of the first request on each connection, which asks for the node's status.
const GREETING: u64 = u64::MAX;

/// Offset that is added to the request ids of watching clients and of clients with a session. These
/// ids therefore differ from the numbers of planned calls, which other clients use as request ids.
pub(crate) const OWN: u64 = 1 << 40;

impl Sessions {
    /// Creates an empty set of clients with the options of a plan.
    pub fn new(plan: &Plan) -> Self {
        Self {
            options: plan.options.clients.clone(),
            rng: stream(plan.seed, Stream::Clients).split(0),
            all: BTreeMap::new(),
            resume: BTreeMap::new(),
        }
    }

    /// Creates a client that tries these endpoints in order. Does nothing if the client already
    /// exists.
    pub fn open(&mut self, client: u32, endpoints: Vec<NodeId>) {
        let Some(options) = &self.options else { return };
        let config = options.config(endpoints.len());
        let seed = self.rng.split(u64::from(client)).next_u64();
        // The clients that probe the ensemble at the end of a run use no session, because it could
        // expire.
        let has_session = options.session_timeout > 0 && client < PROBER;
        let session = has_session.then(|| SessionConfig {
            timeout: Micros::new(options.session_timeout),
            secret: Secret::new([client as u8; 16]),
            resume: self.resume.remove(&client),
        });
        let machine = Caller::new(config, session, seed, Instant::default());
        self.all
            .entry(client)
            .or_insert_with(|| Session::new(Machine::Caller(machine), endpoints, None));
    }

    /// Adds a client whose first timer fires at `at`.
    pub(super) fn begin(&mut self, client: u32, machine: Machine, endpoints: Vec<NodeId>, at: u64) {
        self.all.insert(client, Session::new(machine, endpoints, Some(at)));
    }

    /// Returns the random number generator of a client.
    pub(super) fn rng_of(&self, client: u32) -> Rng {
        self.rng.split(u64::from(client))
    }

    /// Events that the watching clients have received.
    pub(super) fn hearings(&self) -> impl Iterator<Item = &Hearing> {
        self.all.values().filter_map(|session| match &session.machine {
            Machine::Watcher(_, hearing) => Some(hearing),
            Machine::Caller(_) => None,
        })
    }

    /// Returns a client that waits for an answer, or `None` if no client waits.
    pub fn waiting(&self) -> Option<u32> {
        let mut all = self.all.iter();
        all.find(|(_, session)| session.machine.pending() > 0).map(|(client, _)| *client)
    }
}

impl Session {
    fn new(machine: Machine, endpoints: Vec<NodeId>, tick_at: Option<u64>) -> Self {
        let (wires, out) = (BTreeMap::new(), BTreeSet::new());
        Self { machine, endpoints, wires, tick_at, out, past: None }
    }
}

impl World {
    /// Breaks the connections of all clients, because a new ensemble replaces the old one.
    pub(crate) fn break_client_connections(&mut self) -> Check {
        self.sessions.resume.clear();
        let mut broken = Vec::new();
        for (client, session) in &mut self.sessions.all {
            if let Machine::Watcher(watcher, hearing) = &mut session.machine
                && watcher.ensemble().is_some()
            {
                hearing.start_over();
            }
            session.past = session.machine.session().and_then(Keeper::attachment);
            broken.extend(session.wires.keys().map(|conn| (*client, *conn)));
        }
        // The clients learn one after another that their connections are broken. Until a client
        // learns this, it may still send requests on a broken connection.
        for (client, conn) in broken {
            let session = self.sessions.all.get_mut(&client);
            let Some(wire) = session.and_then(|it| it.wires.remove(&conn)) else { continue };
            if let Some(net) = wire.net {
                self.net.close(net, self.now, &mut self.queue);
            }
            let open = wire.talk.as_ref().is_some_and(Talk::is_open);
            let event = if open { Event::Closed(conn) } else { Event::ConnectFailed(conn) };
            self.drive(client, event)?;
        }
        Ok(())
    }

    /// Passes planned calls to the clients that make them. A new client first tries the node that
    /// its first call names.
    pub(crate) fn submit(&mut self, calls: Vec<usize>) -> Check {
        for call in calls {
            let now = self.now;
            let (client, node) =
                (self.clients.calls[call].op.client, self.clients.calls[call].op.node);
            self.begin_session(client, node);
            self.clients.ask(call, now);
            let op = &self.clients.calls[call].op;
            self.trace.see(|view| view.asked(now, call, op));
            let deadline = now + op.patience;
            self.tell(0, || format!("client {client} submits {call}"));
            self.queue.push(deadline + 1, Occur::Overdue { call });
            let op = self.clients.first_op(call);
            let (id, deadline) = (Ticket::new(call as u64), Instant::from_micros(deadline));
            self.drive(client, Event::Submit { id, op, deadline })?;
        }
        Ok(())
    }

    fn begin_session(&mut self, client: u32, first: u32) {
        self.give_up_session(client);
        if self.sessions.all.contains_key(&client) {
            return;
        }
        let nodes = self.hosts.len() as u32;
        let endpoints = (0..nodes).map(|n| NodeId::new((first - 1 + n) % nodes + 1));
        self.sessions.open(client, endpoints.collect());
        let seated = self.plan.options.clients.as_ref().is_some_and(|options| options.seated);
        if seated && self.quiet.is_none() {
            self.net.seat_client(client, NodeId::new(first));
        }
    }

    /// Removes a client whose session has ended, so that a new client can take its number. At
    /// random, also removes an idle client whose session is open. The new client then resumes that
    /// session.
    fn give_up_session(&mut self, client: u32) {
        let over = |session: &Session| {
            let ended = |it: &Keeper| matches!(it.state(), SessionState::Ended(_));
            session.machine.session().is_some_and(ended) && session.machine.pending() == 0
        };
        if let Some(session) = self.sessions.all.get(&client)
            && let Some(machine) = session.machine.session()
            && let SessionState::Open(info, _) = machine.state()
            && machine.pending() == 0
            && self.sessions.rng.chance(50_000)
        {
            // The client's process restarts and resumes its session. Requests that the old process
            // had abandoned may still reach a node.
            self.mark("client: goes on with its session");
            self.sessions.resume.insert(client, info.attachment.session);
        } else if self.sessions.all.get(&client).is_none_or(|session| !over(session)) {
            return;
        } else {
            self.mark("client: its session has ended");
            self.clients.forget(client);
        }
        let Some(session) = self.sessions.all.remove(&client) else { return };
        for net in session.wires.into_values().filter_map(|wire| wire.net) {
            self.net.close(net, self.now, &mut self.queue);
        }
    }

    /// Passes an event to a client and carries out its actions.
    fn drive(&mut self, client: u32, event: Event<Op, Answer>) -> Check {
        self.drive_told(client, event, NodeEnsemble::Unknown)
    }

    /// Passes an event to a client and carries out its actions. For a new connection, `ensemble` is
    /// what the node reports about its ensemble.
    fn drive_told(
        &mut self,
        client: u32,
        event: Event<Op, Answer>,
        ensemble: NodeEnsemble,
    ) -> Check {
        let now = Instant::from_micros(self.now);
        let quiet = self.quiet.is_some();
        let Some(session) = self.sessions.all.get_mut(&client) else { return Ok(()) };
        let mut actions = Vec::new();
        match &mut session.machine {
            Machine::Caller(caller) => {
                // In the quiet period, an idle client ignores most events. But it must learn of
                // closed connections. Otherwise, it would send its next request on one of them.
                let tells = matches!(event, Event::Submit { .. } | Event::Closed(_));
                if quiet && caller.pending() == 0 && !tells {
                    return Ok(());
                }
                match event {
                    Event::Connected(conn) => {
                        caller.connected_to(now, conn, ensemble, &mut actions);
                    }
                    event => caller.handle(now, event, &mut actions),
                }
            }
            Machine::Watcher(watcher, hearing) => {
                let mut heard = Vec::new();
                match event {
                    Event::Connected(conn) => {
                        watcher.connected_to(now, conn, ensemble, &mut actions, &mut heard);
                    }
                    event => watcher.handle(now, event, &mut actions, &mut heard),
                }
                for heard in heard {
                    self.trace.keep(self.now, 0, || {
                        What::Reply(format!("client {client} hears {heard:?}"))
                    });
                    let mark = match &heard {
                        Heard::Changes(_) => "watch: hears of changes",
                        Heard::Lost(_) => "watch: what happened is not known any more",
                        _ => "watch: hears something else",
                    };
                    *self.marks.entry(mark.to_string()).or_default() += 1;
                    hearing.hear(heard, &self.checks.order)?;
                }
            }
        }
        for action in actions {
            self.obey(client, action)?;
        }
        let Some(session) = self.sessions.all.get_mut(&client) else { return Ok(()) };
        if let Some(machine) = session.machine.session()
            && let SessionState::Open(info, until) = machine.state()
            && session.past != Some(info.attachment)
        {
            self.checks.order.sessions.lives(info.attachment.session, until.as_micros())?;
        }
        let due = session.machine.deadline().map(Instant::as_micros);
        // A third of the clients hang while they have no pending request, so that their sessions
        // can expire.
        let caller = matches!(session.machine, Machine::Caller(_));
        let hangs = client % 3 == 2 && session.machine.pending() == 0 && caller;
        if let Some(at) = due.filter(|_| !hangs)
            && session.tick_at.is_none_or(|set| at < set)
        {
            session.tick_at = Some(at);
            self.queue.push(at, Occur::ClientTick { client, at });
        }
        Ok(())
    }

    pub(crate) fn client_tick(&mut self, client: u32, at: u64) -> Check {
        match self.sessions.all.get_mut(&client) {
            Some(session) if session.tick_at == Some(at) => session.tick_at = None,
            _ => return Ok(()),
        }
        self.drive(client, Event::Tick)
    }

    fn obey(&mut self, client: u32, action: Action<Op, Answer>) -> Check {
        let now = self.now;
        let Some(session) = self.sessions.all.get_mut(&client) else { return Ok(()) };
        match action {
            Action::Connect { conn, endpoint } => {
                let node = session.endpoints[endpoint];
                session.wires.insert(conn, Wire { node, net: None, talk: None, watches: false });
                let (delay, refused) = self.net.client_dial(client, node);
                self.tell(0, || format!("client {client} calls {node} on {conn}"));
                self.mark("client: calls a node");
                self.queue.push(now + delay, Occur::Knock { client, conn, refused });
            }
            Action::Close(conn) => {
                let wire = session.wires.remove(&conn);
                if let Some(net) = wire.and_then(|wire| wire.net) {
                    self.net.close(net, now, &mut self.queue);
                }
                self.tell(0, || format!("client {client} closes {conn}"));
            }
            Action::Send { conn, id, op, wait } => {
                return self.send_request(client, conn, (id, op), wait);
            }
            Action::Done { id, end } => return self.conclude(id, end),
        }
        Ok(())
    }

    fn send_request(
        &mut self,
        client: u32,
        conn: ConnId,
        (id, op): (Ticket, Op),
        wait: Micros,
    ) -> Check {
        let Some(session) = self.sessions.all.get_mut(&client) else { return Ok(()) };
        let called = session.machine.caller_of(id);
        // The id of a request equals the number of its planned call only if the client has no
        // session.
        let plain = session.machine.is_plain();
        let id = if plain { id } else { Ticket::new(OWN + id.get()) };
        ensure!(
            !op.is_write() || session.out.insert(id),
            "one write a request",
            "client {client} sends the write {id} again, though it may be done"
        );
        let timeout_ms = (wait.get() / 1000) as u32;
        let wire = session.wires.get_mut(&conn);
        let open = wire.and_then(|wire| Some((wire.node, wire.net?, wire.talk.as_mut()?)));
        let Some((node, net, talk)) = open.filter(|(_, _, talk)| talk.is_open()) else {
            let what = format!("client {client} sends {id} on {conn}, which is not open");
            return Err(crate::check::Violation::new("clients keep to their connections", what));
        };
        talk.ask(id.get(), &op);
        let now = self.now;
        let call = called.map_or(usize::MAX, |call| call.get() as usize);
        self.trace.see(|view| view.asks(call, node));
        self.tell(0, || format!("client {client} sends {call} to {node} on {conn}: {op:?}"));
        let request = ClientRequest { id: id.get(), timeout_ms, op };
        let request = if self.plan.options.codec { codec::request(request) } else { request };
        self.net.push(net, Packet::Request(Box::new(request)), now, &mut self.queue);
        Ok(())
    }

    /// Handles a client's attempt to connect to a node. If the link is cut, the client gets no
    /// reply.
    pub(crate) fn knock(&mut self, client: u32, conn: ConnId, refused: bool) -> Check {
        let session = self.sessions.all.get(&client);
        let Some(wire) = session.and_then(|session| session.wires.get(&conn)) else {
            return Ok(());
        };
        let (machine, node) = (machine_of(client), wire.node);
        if self.net.is_stream_cut(machine, node) || self.net.is_stream_cut(node, machine) {
            return Ok(());
        }
        let boot = self.host(node).boots;
        let process = self.host(node).process.as_ref();
        let closed = process.is_none_or(|process| process.doors.service.is_stopping());
        if refused && self.quiet.is_none() || closed || self.host(node).twin {
            self.queue.push(self.now + 100, Occur::Turned { client, conn });
            return Ok(());
        }
        let [net, door] = self.net.open((machine, 0), (node, boot), self.now, &mut self.queue);
        let session = self.sessions.all.get_mut(&client);
        if let Some(wire) = session.and_then(|session| session.wires.get_mut(&conn)) {
            wire.net = Some(net);
        }
        self.open_door(node, door, client);
        Ok(())
    }

    /// Handles a failed connection attempt.
    pub(crate) fn turned(&mut self, client: u32, conn: ConnId) -> Check {
        let session = self.sessions.all.get_mut(&client);
        match session.and_then(|session| session.wires.remove(&conn)) {
            Some(_) => self.drive(client, Event::ConnectFailed(conn)),
            None => Ok(()),
        }
    }

    /// Handles a packet that reaches a client.
    pub(crate) fn hear(&mut self, client: u32, end: &Side, packet: Packet) -> Check {
        let Some(session) = self.sessions.all.get_mut(&client) else { return Ok(()) };
        let mut wires = session.wires.iter_mut();
        let Some((conn, wire)) = wires.find(|(_, wire)| wire.net == Some(end.conn)) else {
            return Ok(());
        };
        let conn = *conn;
        let event = match packet {
            Packet::Open => {
                let (talk, op) = Talk::begin(GREETING);
                wire.talk = Some(talk);
                let timeout_ms = (GREETING_WAIT.get() / 1000) as u32;
                let request = Box::new(ClientRequest { id: GREETING, timeout_ms, op });
                self.net.push(end.conn, Packet::Request(request), self.now, &mut self.queue);
                return Ok(());
            }
            Packet::Reply(reply) => {
                if let Machine::Watcher(_, hearing) = &session.machine {
                    hearing.is_told_first(&mut wire.watches, &reply.end, &self.checks.order)?;
                }
                let told = wire.talk.as_mut().and_then(|it| it.hear(reply.id, reply.end.clone()));
                ensure!(
                    told.is_some(),
                    "answers come in the order of the requests",
                    "client {client} is told {reply:?} by {}, and waits for another answer",
                    wire.node
                );
                match told {
                    Some(Told::Open) => {
                        let ensemble =
                            wire.talk.as_ref().map_or(NodeEnsemble::Unknown, Talk::ensemble);
                        return self.drive_told(client, Event::Connected(conn), ensemble);
                    }
                    Some(Told::TurnedAway(_)) => {
                        session.wires.remove(&conn);
                        self.net.close(end.conn, self.now, &mut self.queue);
                        return self.drive(client, Event::ConnectFailed(conn));
                    }
                    _ => {}
                }
                let forgotten = Answer::Session(Err(SessionError::Answered));
                let told = matches!(&reply.end, End::Done { answer, .. } if *answer == forgotten);
                let own = Ticket::new(reply.id.saturating_sub(OWN));
                ensure!(
                    !told || session.machine.caller_of(own).is_none(),
                    "SessionExactlyOnce (24)",
                    "client {client} asks again for an answer that it awaits, and it is forgotten"
                );
                if matches!(reply.end, End::Refused(_)) {
                    session.out.remove(&Ticket::new(reply.id));
                }
                Event::Received { conn, end: reply.end }
            }
            Packet::Fin => {
                let open = wire.talk.as_ref().is_some_and(Talk::is_open);
                session.wires.remove(&conn);
                if open { Event::Closed(conn) } else { Event::ConnectFailed(conn) }
            }
            Packet::Request(_) | Packet::Message(..) => return Ok(()),
        };
        self.drive(client, event)
    }

    /// Checks the result that a client reports to its caller.
    fn conclude(&mut self, id: Ticket, ending: End<Answer>) -> Check {
        let call = id.get() as usize;
        let asked = &self.clients.calls[call];
        client::ends_once(asked, self.now)?;
        client::answered(asked, &ending, &self.checks.order)?;
        self.trace.feed(&(self.now, call));
        self.answer(call, ending)
    }
}
