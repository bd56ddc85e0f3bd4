//! Client I/O of a simulated process. A *turn* corresponds to one iteration of the production event
//! loop: it reads requests, passes them to the replica and writes replies.

use crate::callers::doors::{At, Door, Doors};
use crate::check::{Check, Violation, ensure};
use crate::world::dice::Dice;
use crate::world::host::Process;
use crate::world::net::Packet;
use crate::world::{Occur, World, codec, place, size, wide};
use std::collections::BTreeMap;
use zabkeeper_core::App;
use zabkeeper_core::mutants::{self, Mutant};
use zabkeeper_core::replica::{ClientRequest, Input, Replica, Request};
use zabkeeper_core::service::{
    Arrived, Asked, Fault, Load, Received, Reply, Sent, Service, Transport,
};
use zabkeeper_core::store::{
    Answer, Command, Effect, Op, Query, Transacted, Tree, Txn, request_cost,
};
use zabkeeper_core::words::{ConnId, End, Instant, Micros, Moment, NodeId, Revision, Rng};
use zabkeeper_core::zab::{Event, Status};
use zabkeeper_proto::client::ClientReply;

/// Number of request bytes that count as one unit of work. The work of a turn is limited.
const WORK: usize = 512;
/// Work that each check and step of a transaction causes, expressed as a number of bytes. The check
/// of a turn's work does not use [`request_cost`], because it must notice mistakes there.
const ELEMENT: usize = 64;
/// Maximum size in bytes of a watch event that may be sent without reserving memory for it.
const PIECE: usize = 8 << 10;
/// Number of watch events by which a turn may exceed its limit, because it does not check the limit
/// after every event.
const ALL_OF_ONE: usize = 64;

/// Simulated transport through which the service of a process reads, writes and closes client
/// connections.
pub(super) struct Phase<'a> {
    doors: &'a mut BTreeMap<ConnId, Door>,
    replica: &'a Replica<Tree>,
    /// If set, some randomly chosen calls of `is_late` return true, as if the time of the turn had
    /// run out.
    rng: Option<&'a mut Rng>,
    moved: Vec<Moved>,
    /// Total work of the requests that the service has taken, and work of the largest one, in
    /// bytes.
    taken: (usize, usize),
    /// See [`Doors::deepest_watch`].
    deepest_watch: &'a mut usize,
    /// Memory budget of all connections, in bytes.
    memory: usize,
    /// True once the service has asked to free unused buffers, as it does while memory is short.
    was_short: bool,
    /// Number of watch events sent since the service last checked the time, and the highest value
    /// that this number has reached.
    events: (usize, usize),
    /// Description of the first violation, if any.
    wrong: Option<String>,
}

/// Change to a client connection that the simulation must handle after the service has run.
pub(super) enum Moved {
    /// A reply was sent on a connection of the simulated network.
    Reply(ConnId, ClientReply),
    /// A reply waits for a slow client. The simulation must schedule the client's next read.
    Drains(ConnId),
    /// The service has closed a connection.
    Closed(Door, Option<Fault>),
}

impl Transport for Phase<'_> {
    fn read(&mut self, conn: ConnId, max: usize, expected: usize) -> Option<Arrived> {
        let door = self.doors.get_mut(&conn)?;
        let max = if expected > 0 { expected.saturating_sub(door.partial).max(1) } else { max };
        let mut bytes = 0;
        while bytes < max
            && let Some(next) = door.inbox.front()
        {
            let whole = size::asked(&next.op);
            // The last byte of some requests never arrives.
            let arrived = whole - usize::from(door.stops_amid());
            let part = (arrived - door.partial).min(max - bytes);
            door.partial += part;
            bytes += part;
            if door.partial < whole {
                break;
            }
            door.partial = 0;
            door.read.extend(door.inbox.pop_front());
        }
        Some(Arrived { bytes, more: bytes >= max, ended: door.ended })
    }

    fn next_request(&mut self, conn: ConnId) -> Received {
        let Some(door) = self.doors.get_mut(&conn) else { return Received::Invalid };
        let Some(next) = door.read.pop_front() else {
            let partial = door.inbox.front().filter(|_| door.partial > 0);
            return Received::Partial(partial.map_or(0, |next| size::asked(&next.op)));
        };
        let (length, elements) = (size::asked(&next.op), size::elements(&next.op));
        let work = length.max(ELEMENT * elements);
        self.taken = (self.taken.0 + work, self.taken.1.max(work));
        if let Op::Read { query: Query::Watch { watch, .. }, .. } = &next.op {
            *self.deepest_watch = watch.path.segments().count().max(*self.deepest_watch);
        }
        let wait = Micros::millis(u64::from(next.timeout_ms));
        let bytes = request_cost(length, elements);
        let op = match &door.at {
            At::Guest(guest) if guest.is_confused() => {
                Err(Box::new(End::Invalid("no".to_string())))
            }
            _ => Ok(next.op),
        };
        Received::Request(Asked { id: next.id, wait, bytes, op })
    }

    fn reply(&mut self, conn: ConnId, reply: Reply<'_>) -> usize {
        let bytes = size::ending(reply.end);
        if reply.is_event && bytes > PIECE {
            let used = bytes + self.doors.values().map(Door::memory).sum::<usize>();
            if used > self.memory {
                let what = format!("a change of {bytes} bytes is reported, which makes {used}");
                self.wrong.get_or_insert(what);
            }
        }
        let Some(door) = self.doors.get_mut(&conn) else { return 0 };
        let (Reply { id, end, is_event }, idle) = (reply, door.outbox.is_empty());
        self.events.0 += usize::from(is_event);
        self.events.1 = self.events.1.max(self.events.0);
        match end {
            End::Done { answer: Answer::Changes(changes), .. } if is_event => {
                let late = changes.told.iter().find(|told| told.revision <= door.shown);
                if let Some(told) = late {
                    let (change, shown) = (told.revision, door.shown);
                    let what = format!("{conn} gets the change {change} after a reply at {shown}");
                    self.wrong.get_or_insert(what);
                }
            }
            End::Done { revision, .. } => door.shown = door.shown.max(*revision),
            _ => {}
        }
        door.outbox.push_back((ClientReply { id, end: end.clone() }, bytes));
        door.backlog += bytes;
        if idle && door.takes.is_some() {
            self.moved.push(Moved::Drains(conn));
        }
        door.backlog
    }

    fn write(&mut self, conn: ConnId) -> Option<Sent> {
        let door = self.doors.get_mut(&conn)?;
        if door.takes.is_none() {
            while let Some((reply, bytes)) = door.outbox.pop_front() {
                (door.taken, door.backlog) = (door.taken + bytes, door.backlog - bytes);
                if let At::Net(net) = door.at {
                    self.moved.push(Moved::Reply(net, reply));
                }
            }
        }
        Some(Sent { bytes: std::mem::take(&mut door.taken), left: door.backlog })
    }

    fn memory(&mut self, conn: ConnId, trim: bool) -> usize {
        self.was_short |= trim;
        self.doors.get(&conn).map_or(0, Door::memory)
    }

    fn close(&mut self, conn: ConnId, why: Option<Fault>) {
        self.moved.extend(self.doors.remove(&conn).map(|door| Moved::Closed(door, why)));
    }

    fn status(&mut self) -> Status {
        self.replica.status()
    }

    fn page_bytes(&mut self, query: &Query) -> usize {
        self.replica.app().page_bytes(query)
    }

    fn implied_keys(&mut self, command: &Command, enough: usize) -> usize {
        self.replica.app().implied_keys(command, enough)
    }

    fn is_late(&mut self) -> bool {
        self.events.0 = 0;
        self.rng.as_mut().is_some_and(|rng| rng.chance(100_000))
    }
}

impl World {
    /// Calls `act` with the service of a process and its connections, then carries out and checks
    /// the effects.
    pub(super) fn with_service<T>(
        &mut self,
        node: NodeId,
        act: impl FnOnce(&mut Service, Instant, &mut Phase<'_>) -> T,
    ) -> Result<Option<T>, Violation> {
        let small = self.plan.options.service.is_some();
        let now = self.now;
        let host = &mut self.hosts[place(node)];
        let clock = host.clock(now).at;
        let rng = small.then_some(&mut host.rng);
        let Some(Process { doors, replica, .. }) = &mut host.process else { return Ok(None) };
        let Doors { service, doors, deepest_watch, .. } = doors;
        let (moved, wrong) = (Vec::new(), None);
        let (taken, memory) = ((0, 0), service.limits().memory);
        let mut phase = Phase {
            doors,
            replica,
            rng,
            moved,
            taken,
            deepest_watch,
            memory,
            was_short: false,
            events: (0, 0),
            wrong,
        };
        let result = act(service, clock, &mut phase);
        let Phase { moved, taken, events: (_, events), wrong, .. } = phase;
        if let Some(what) = wrong {
            return Err(Violation::new("changes are reported in time and within the budget", what));
        }
        // A turn may exceed its limits, because it always completes the request or the watches that
        // it has begun to handle.
        let ((taken, largest), batch) = (taken, service.limits().batch);
        let dismissed = |moved: &&Moved| matches!(moved, Moved::Closed(_, Some(_)));
        let requests = 2 + 2 * moved.iter().filter(dismissed).count();
        let (work, most) = (taken / WORK, 2 * batch + requests * (2 + largest / WORK));
        ensure!(work <= most, "the work of a turn is limited", "{node} took {work}, not {most}");
        let most = batch + ALL_OF_ONE;
        ensure!(
            events <= most,
            "the work of a turn is limited",
            "{node} sent {events} events at once"
        );
        for moved in moved {
            match moved {
                Moved::Reply(net, reply) => self.send_reply(net, reply),
                Moved::Drains(conn) => self.next_drain(node, conn),
                Moved::Closed(door, why) => self.door_closed(node, &door, why)?,
            }
        }
        Ok(Some(result))
    }

    /// Passes the changes of an applied command to the watches of a process. Checks that the work
    /// to find the watches depends on the depth of the watches, not on the depth of the changed
    /// keys.
    pub(crate) fn tell_watches(&mut self, node: NodeId, at: Revision, effects: &[Effect]) -> Check {
        let Some(doors) = self.doors(node) else { return Ok(()) };
        let searches = mutants::watch_searches(|| doors.service.applied(at, effects));
        // Each change needs at most one search for its key, one for each level down to the deepest
        // watch, and one for the root.
        let (changes, levels) = (effects.len(), doors.deepest_watch);
        ensure!(
            searches <= changes * (levels + 2),
            "the work of a turn is limited",
            "{node} searched its watches {searches} times for {changes} changes, although no watch \
             is more than {levels} levels deep"
        );
        if searches > 0 && effects.last().is_some_and(|it| it.path().segments().count() > 100) {
            self.mark("watch: a deep key has changed");
        }
        Ok(())
    }

    fn send_reply(&mut self, net: ConnId, reply: ClientReply) {
        let reply = if self.plan.options.codec { codec::reply(reply) } else { reply };
        self.net.push(net, Packet::Reply(Box::new(reply)), self.now, &mut self.queue);
    }

    /// Runs a turn of a node's client service: reads requests, passes them to the replica and
    /// writes replies.
    pub(crate) fn serve(&mut self, node: NodeId) -> Check {
        let (now, load, boot) = (self.now, self.load(node), self.host(node).boots);
        let host = &mut self.hosts[place(node)];
        let clock = host.clock(now).at;
        let Some(process) = &mut host.process else { return Ok(()) };
        if !std::mem::take(&mut process.doors.due) {
            return Ok(());
        }
        process.doors.next_turn = now + 1;
        for call in std::mem::take(&mut process.doors.calls) {
            let op = &self.clients.calls[call].op;
            let wait = Micros::new(op.patience);
            let asked = Asked { id: call as u64, wait, bytes: 0, op: Ok(self.clients.op(call)) };
            self.trace.see(|view| view.request(now, call));
            let Process { doors, replica, .. } = process;
            doors.service.call(clock, asked, || replica.status());
        }
        self.with_service(node, |service, now, phase| read(service, now, load, phase))?
            .transpose()?;
        self.submit_requests(node)?;
        if self.is_life(node, boot) {
            self.with_service(node, |service, now, phase| service.write(now, phase))?;
            self.answer_own(node);
            self.sweep(node)?;
            self.look_at_doors(node)?;
            self.door_turn(node);
        }
        Ok(())
    }

    /// Passes requests from the service to the replica.
    fn submit_requests(&mut self, node: NodeId) -> Check {
        let now = self.now;
        let host = self.host_mut(node);
        let (boot, clock) = (host.boots, host.clock(now));
        let Some(process) = &mut host.process else { return Ok(()) };
        process.replica.keep_alive(clock, process.doors.service.take_signs());
        let forgotten = process.doors.service.take_forgotten();
        let mut requests = process.doors.service.take_requests();
        let Doors { service, deletions, .. } = &mut process.doors;
        deletions.started(service, process.replica.app(), &requests)?;
        if mutants::is_planted(Mutant::JudgeAtArrival) {
            let next = process.replica.status().revision.next();
            judge(process.replica.app(), next, &mut requests);
        }
        for request in &requests {
            let asker = process.doors.service.asker(request.ticket);
            // Before the service lists keys, it may have to wait until the replica's state is fresh
            // enough. For this purpose, it sends the replica a query that returns nothing. Such a
            // query belongs to no simulated call.
            let waits = |request: &Request<Query>| {
                matches!(request, Request::Read { query: Query::Sessions { limit: 0, .. }, .. })
            };
            let asker = asker.filter(|_| !waits(&request.request));
            let call = asker.and_then(|(conn, id)| process.doors.call_of(conn, id));
            process.tickets.insert(request.ticket, call);
        }
        for ticket in &forgotten {
            process.tickets.remove(ticket);
            process.forgotten.insert(*ticket);
        }
        if !forgotten.is_empty() {
            self.step(node, Input::Event(Event::Forget(forgotten)))?;
        }
        if self.is_life(node, boot) && !requests.is_empty() {
            self.note_refusable(node, &requests);
            self.step(node, Input::Requests(requests))?;
        }
        Ok(())
    }

    /// Passes results to callers that use the process directly, without a client connection.
    fn answer_own(&mut self, node: NodeId) {
        while let Some((call, ending)) = self.doors(node).and_then(|d| d.service.next_own()) {
            let call = call as usize;
            let client = self.clients.calls[call].op.client;
            if let Some(delay) = self.net.client_delay(client, node, false) {
                let ending = Box::new(ending);
                self.queue.push(self.now + delay, Occur::Answer { call, ending });
            }
        }
    }

    /// Schedules the end of a slow client's next read.
    fn next_drain(&mut self, node: NodeId, conn: ConnId) {
        let (now, boot) = (self.now, self.host(node).boots);
        let Some(door) = self.doors(node).and_then(|doors| doors.doors.get(&conn)) else { return };
        let rate = door.takes.filter(|rate| *rate > 0);
        if let Some(((_, bytes), rate)) = door.outbox.front().zip(rate) {
            let at = now + wide::time(piece(*bytes, rate) as u64, rate);
            self.queue.push(at, Occur::Drained { node, boot, conn });
        }
    }

    /// Handles a slow client that has read an answer or a piece of one.
    pub(crate) fn drained(&mut self, node: NodeId, boot: u64, conn: ConnId) -> Check {
        if !self.is_life(node, boot) {
            return Ok(());
        }
        let Some(doors) = self.doors(node) else { return Ok(()) };
        let Some(door) = doors.doors.get_mut(&conn) else { return Ok(()) };
        let Some(((_, left), rate)) = door.outbox.front_mut().zip(door.takes) else {
            return Ok(());
        };
        let piece = piece(*left, rate);
        *left -= piece;
        let whole = *left == 0;
        (door.taken, door.backlog) = (door.taken + piece, door.backlog - piece);
        if whole
            && let Some((reply, _)) = door.outbox.pop_front()
            && let At::Net(net) = door.at
        {
            self.send_reply(net, reply);
        }
        if let Some(doors) = self.doors(node) {
            doors.service.writable(conn);
        }
        self.next_drain(node, conn);
        self.door_turn(node);
        Ok(())
    }
}

/// Lets a service read requests. Checks that it starts no large transaction while many steps are in
/// progress, unless memory is short.
fn read(service: &mut Service, now: Instant, load: Load, phase: &mut Phase<'_>) -> Check {
    let before = service.steps();
    service.read(now, load, phase);
    let after = service.steps();
    // A closed connection makes room for others.
    let has_closed = phase.moved.iter().any(|moved| matches!(moved, Moved::Closed(..)));
    ensure!(
        before <= 2 * service.limits().batch || after <= before || phase.was_short || has_closed,
        "the transactions in progress are limited",
        "{before} steps were in progress, and now {after} are"
    );
    Ok(())
}

/// Number of bytes that a client reads next from an answer with `left` bytes remaining. The client
/// reads a large answer in pieces, as from a socket.
fn piece(left: usize, rate: u64) -> usize {
    const SMALL: u64 = 1 << 10;
    left.min((rate / 50).max(SMALL) as usize)
}

/// Planted bug: evaluates the conditions of transactions when they arrive, instead of when they are
/// applied.
fn judge(tree: &Tree, revision: Revision, requests: &mut [ClientRequest<Query>]) {
    let judged = |txn: Txn| {
        let checks = Txn { checks: txn.checks, ..Txn::default() };
        let at = Moment { revision, ..Moment::default() };
        let seen = tree.clone().apply(at, &Command::Transact(checks).encode());
        let held = matches!(seen, Answer::Transacted(Transacted { held: true, .. }));
        let then = if held { txn.then } else { txn.otherwise };
        Command::Transact(Txn { then, ..Txn::default() })
    };
    for request in requests {
        let Request::Write(body) = &mut request.request else { continue };
        match Command::decode(body) {
            Ok(Command::Transact(txn)) => *body = judged(txn).encode(),
            Ok(Command::Numbered(number, command)) => {
                if let Command::Transact(txn) = *command {
                    *body = Command::Numbered(number, Box::new(judged(txn))).encode();
                }
            }
            _ => {}
        }
    }
}
