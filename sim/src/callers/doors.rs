//! Client connections of a simulated process. The simulation buffers data as a kernel does, and the
//! production service decides which connections are served or closed.
//!
//! A *turn* corresponds to one iteration of the production event loop.

use crate::callers::guests::Guest;
use crate::callers::sessions::OWN;
use crate::check::fairness::{self, LargeDeletions};
use crate::check::{Check, ensure};
use crate::world::dice::Dice;
use crate::world::lane::Lane;
use crate::world::net::{Packet, Side};
use crate::world::{Occur, World, place, size};
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr};
use zabkeeper_core::service::{Fault, Limits, Load, Service};
use zabkeeper_core::words::{ConnId, Instant, Micros, NodeId, Revision, Ticket};
use zabkeeper_proto::client::{ClientReply, ClientRequest};

/// Assumed maximum size in bytes of an answer without its values. To allow for the values, the
/// simulation adds four times the size of the largest value.
const LARGEST: usize = 48 << 10;

/// Size in bytes up to which a request or reply needs no reservation in the memory budget.
const PIECE: usize = 4 << 10;

/// Microseconds between two searches for clients that are too slow.
const SWEEP: u64 = 20_000;

/// Client connections of a process.
#[derive(Debug)]
pub struct Doors {
    /// Production service, which admits, serves and drops clients.
    pub service: Service,
    /// All connections, by the id that the service uses for them.
    pub(super) doors: BTreeMap<ConnId, Door>,
    /// Maps the id of each connection in the simulated network to the id that the service uses.
    by_net: BTreeMap<ConnId, ConnId>,
    /// Calls that were made without a client connection, and wait for the next turn.
    pub(super) calls: Vec<usize>,
    /// Number of path segments of the deepest watch that a client has requested from this process.
    pub(super) deepest_watch: usize,
    pub(super) deletions: LargeDeletions,
    /// True while a turn is scheduled.
    pub(super) due: bool,
    /// Earliest time of the next turn: one microsecond after the last turn.
    pub(super) next_turn: u64,
    /// True if the next turn searches for clients that are too slow.
    sweeps: bool,
    /// Time at which the next search for slow clients is scheduled.
    sweep_at: Option<u64>,
}

/// Client connection, with the data that a kernel would buffer.
#[derive(Debug)]
pub(super) struct Door {
    pub(super) at: At,
    /// Requests that the process has not read, oldest first.
    pub(super) inbox: VecDeque<ClientRequest>,
    /// Number of bytes of the first request in `inbox` that the process has read.
    pub(super) partial: usize,
    /// Complete requests that the process has read, but that the service has not taken yet.
    pub(super) read: VecDeque<ClientRequest>,
    /// True once the client has closed its sending side.
    pub(super) ended: bool,
    /// Newest revision that a reply has shown to the client.
    pub(super) shown: Revision,
    /// Answers that the client has not read, oldest first, with their sizes in bytes.
    pub(super) outbox: VecDeque<(ClientReply, usize)>,
    /// Read rate of the client in bytes per second. `None` means that the client reads everything
    /// immediately, and 0 that it reads nothing.
    pub(super) takes: Option<u64>,
    pub(super) backlog: usize,
    /// Number of bytes that the client has read since the service last wrote to the connection.
    pub(super) taken: usize,
}

/// Client at the other end of a connection.
#[derive(Clone, Debug)]
pub(super) enum At {
    /// Regular client, with the id of its connection in the simulated network.
    Net(ConnId),
    /// Misbehaving client.
    Guest(Guest),
}

impl Doors {
    /// Creates the service of a process, without connections. Request ids (tickets) of different
    /// processes never coincide.
    pub fn new(limits: Limits, node: NodeId, boot: u64) -> Self {
        let after = Ticket::new(u64::from(node.get()) << 58 | boot << 43);
        Self {
            service: Service::new(limits, after),
            doors: BTreeMap::new(),
            by_net: BTreeMap::new(),
            calls: Vec::new(),
            deepest_watch: 0,
            deletions: LargeDeletions::default(),
            due: false,
            next_turn: 0,
            sweeps: false,
            sweep_at: None,
        }
    }

    /// Id of the simulated call to which a request belongs, or `None` if it belongs to none.
    pub(super) fn call_of(&self, conn: Option<ConnId>, id: u64) -> Option<usize> {
        let guest = conn.and_then(|conn| self.doors.get(&conn)).is_some_and(Door::is_guests);
        (!guest && id < OWN).then_some(id as usize)
    }

    /// Unanswered calls that were made without a client connection: those in `tickets`, which the
    /// replica has received, and those that wait for the next turn.
    pub fn own<'a>(
        &'a self,
        tickets: &'a BTreeMap<Ticket, Option<usize>>,
    ) -> impl Iterator<Item = usize> + 'a {
        let own = |ticket: &Ticket| matches!(self.service.asker(*ticket), Some((None, _)));
        let asked = tickets.iter().filter(move |(ticket, _)| own(ticket));
        let asked = asked.filter_map(|(_, call)| *call);
        asked.chain(self.calls.iter().copied())
    }
}

impl Door {
    /// True if the client never completes its request.
    pub(super) fn stops_amid(&self) -> bool {
        matches!(&self.at, At::Guest(guest) if guest.stops_amid())
    }

    /// Number of bytes that the process buffers for this connection.
    pub(super) fn memory(&self) -> usize {
        self.partial
            + self.read.iter().map(|request| size::asked(&request.op)).sum::<usize>()
            + self.backlog
    }

    const fn is_guests(&self) -> bool {
        matches!(self.at, At::Guest(_))
    }
}

impl World {
    /// Opens a client's connection to a node.
    pub(crate) fn open_door(&mut self, node: NodeId, net: ConnId, client: u32) {
        let [_, _, c, d] = client.to_be_bytes();
        let addr = IpAddr::V4(Ipv4Addr::new(10, 1, c, d));
        let _ = self.admit_door(node, At::Net(net), addr);
    }

    /// Opens the connection of a misbehaving client from this address.
    pub(crate) fn open_guest(&mut self, node: NodeId, guest: Guest, addr: IpAddr) {
        let asks = guest.asks();
        let Some(conn) = self.admit_door(node, At::Guest(guest), addr) else { return };
        let now = self.now;
        let host = self.host_mut(node);
        let clock = host.clock(now).at;
        let Some(process) = &mut host.process else { return };
        if let Some(door) = process.doors.doors.get_mut(&conn) {
            door.inbox.extend(asks);
        }
        process.doors.service.readable(clock, conn);
        self.door_turn(node);
    }

    fn admit_door(&mut self, node: NodeId, at: At, addr: IpAddr) -> Option<ConnId> {
        let (now, slow) = (self.now, self.plan.options.service.as_ref().map(|it| it.stall));
        let largest = LARGEST as u64 + 4 * self.largest;
        let host = self.host_mut(node);
        let clock = host.clock(now).at;
        let takes = match &at {
            At::Guest(guest) => guest.takes(),
            // Some clients are slow, but read every answer quickly enough that the service does not
            // drop them.
            At::Net(_) => slow
                .filter(|_| host.rng.chance(300_000))
                .map(|stall| host.rng.magnitude(1, 50) * largest * 2_000_000 / stall),
        };
        let doors = &mut host.process.as_mut()?.doors;
        let (conn, placed) = doors.service.opened(clock, addr);
        if let At::Net(net) = at {
            doors.by_net.insert(net, conn);
        }
        let door = Door {
            at,
            inbox: VecDeque::new(),
            partial: 0,
            read: VecDeque::new(),
            ended: false,
            shown: Revision::ZERO,
            outbox: VecDeque::new(),
            takes,
            backlog: 0,
            taken: 0,
        };
        doors.doors.insert(conn, door);
        self.mark(if placed { "client: has a place" } else { "client: all places are taken" });
        Some(conn)
    }

    /// Handles a packet that reaches a node on a client's connection.
    pub(crate) fn at_door(&mut self, end: &Side, packet: Packet) -> Check {
        let now = self.now;
        let host = self.host_mut(end.node);
        let (clock, broken) = (host.clock(now).at, host.rng.chance(500_000));
        let Some(process) = &mut host.process else { return Ok(()) };
        let Some(conn) = process.doors.by_net.get(&end.conn).copied() else { return Ok(()) };
        let Some(door) = process.doors.doors.get_mut(&conn) else { return Ok(()) };
        match packet {
            Packet::Request(request) => {
                let call = request.id as usize;
                door.inbox.push_back(*request);
                self.trace.see(|view| view.request(now, call));
            }
            // At random, the process learns immediately that the connection is broken, or sees only
            // that the client has stopped sending.
            Packet::Fin if broken => {
                self.close_door(end.node, conn);
                self.door_turn(end.node);
                return Ok(());
            }
            Packet::Fin => door.ended = true,
            Packet::Open | Packet::Message(..) | Packet::Reply(_) => return Ok(()),
        }
        if let Some(process) = &mut self.host_mut(end.node).process {
            process.doors.service.readable(clock, conn);
        }
        self.door_turn(end.node);
        Ok(())
    }

    /// Adds calls that go directly to a process, without a client connection.
    pub(crate) fn call(&mut self, node: NodeId, calls: Vec<usize>) {
        if let Some(process) = &mut self.host_mut(node).process {
            process.doors.calls.extend(calls);
        }
        self.door_turn(node);
    }

    /// Abandons a call that was made without a client connection, because its caller no longer
    /// waits for the result.
    pub(crate) fn abandon(&mut self, node: NodeId, call: usize) {
        let Some(process) = &mut self.host_mut(node).process else { return };
        process.doors.calls.retain(|other| *other != call);
        let ticket =
            process.tickets.iter().find(|(_, asked)| **asked == Some(call)).map(|(t, _)| *t);
        if let Some(ticket) = ticket {
            process.doors.service.abandon(ticket);
        }
        self.door_turn(node);
    }

    /// Schedules a turn of a process, if its service has work to do.
    pub(crate) fn door_turn(&mut self, node: NodeId) {
        let (now, load) = (self.now, self.load(node));
        let host = &mut self.hosts[place(node)];
        let boot = host.boots;
        let Some(process) = &mut host.process else { return };
        let doors = &mut process.doors;
        let busy = doors.service.is_busy(load) || !doors.calls.is_empty() || doors.sweeps;
        if busy && process.paused.is_none() && !std::mem::replace(&mut doors.due, true) {
            let at = process.busy_until.max(now).max(doors.next_turn);
            self.queue.push(at, Occur::Turn { node, boot });
        }
        self.next_sweep(node);
    }

    /// Schedules a turn in which the process searches for clients that are too slow.
    pub(crate) fn sweep_doors(&mut self, node: NodeId, boot: u64) -> Check {
        if self.is_life(node, boot)
            && let Some(doors) = self.doors(node)
        {
            doors.sweep_at = None;
            doors.sweeps = true;
            self.door_turn(node);
        }
        Ok(())
    }

    /// Closes the connections of clients that are too slow, if a search is due. The caller must
    /// first write all pending answers, as the production event loop does.
    pub(super) fn sweep(&mut self, node: NodeId) -> Check {
        let sweeps = self.doors(node).is_some_and(|doors| std::mem::take(&mut doors.sweeps));
        if sweeps {
            self.with_service(node, |service, now, phase| service.sweep(now, phase))?;
        }
        Ok(())
    }

    /// Checks that the service had a reason to close a connection, and closes it in the network.
    pub(super) fn door_closed(&mut self, node: NodeId, door: &Door, why: Option<Fault>) -> Check {
        if let Some(fault) = why {
            self.mark(&format!("client: dropped, {fault:?}"));
        }
        let At::Net(net) = door.at else { return Ok(()) };
        if let Some(fault) = why {
            let waits: Vec<usize> = door.outbox.iter().map(|(_, bytes)| *bytes).collect();
            ensure!(
                matches!(fault, Fault::Idle | Fault::Greedy | Fault::Surplus),
                "no client is dropped without cause",
                "{node} drops a client as {fault:?}, which does all it should: it takes {:?} bytes a second, and \
                 answers of {waits:?} bytes wait",
                door.takes
            );
        }
        if let Some(doors) = self.doors(node) {
            doors.by_net.remove(&net);
        }
        self.net.close(net, self.now, &mut self.queue);
        Ok(())
    }

    /// Closes the connections of all misbehaving clients.
    pub(crate) fn see_guests_off(&mut self, node: NodeId) {
        let Some(doors) = self.doors(node) else { return };
        let guests = doors.doors.iter().filter(|(_, door)| door.is_guests());
        let guests: Vec<ConnId> = guests.map(|(conn, _)| *conn).collect();
        for conn in guests {
            self.close_door(node, conn);
        }
        self.door_turn(node);
    }

    /// Removes a client's connection from the process, and closes it in the network.
    pub(super) fn close_door(&mut self, node: NodeId, conn: ConnId) {
        let Some(doors) = self.doors(node) else { return };
        doors.service.closed(conn);
        if let Some(Door { at: At::Net(net), .. }) = doors.doors.remove(&conn) {
            doors.by_net.remove(&net);
            self.net.close(net, self.now, &mut self.queue);
        }
    }

    /// Checks the invariants of the service between two turns.
    pub(super) fn look_at_doors(&mut self, node: NodeId) -> Check {
        let largest = self.largest as usize;
        let Some(doors) = self.doors(node) else { return Ok(()) };
        doors.service.check();
        fairness::small_requests_get_memory(&doors.service)?;
        for (conn, door) in &doors.doors {
            let is_read = door.inbox.is_empty() && door.read.is_empty();
            ensure!(
                is_read || door.stops_amid() || doors.service.is_waiting(*conn),
                "nobody is forgotten",
                "{node} has not read all of {conn}, and will not"
            );
        }
        let (used, limits) = (doors.service.used(), doors.service.limits().clone());
        // Small requests and replies need no reservation, so each connection may use some memory
        // beyond the budget.
        let one = 5 * PIECE + 2 * largest;
        let most = limits.memory + (limits.clients + limits.controls) * one;
        ensure!(
            used <= most,
            "bounded queues (L6)",
            "clients of {node} use {used} bytes, not {most}: {}",
            doors.service.memory()
        );
        if doors.service.waits_for_disk() {
            self.mark("client: waits for the disk");
        }
        Ok(())
    }

    fn next_sweep(&mut self, node: NodeId) {
        let now = self.now;
        let host = &mut self.hosts[place(node)];
        let (clock, boot) = (host.clock(now).at, host.boots);
        let soon = clock.after(Micros::new(SWEEP));
        let wanted = host.process.as_ref().and_then(|it| it.doors.service.next_sweep(soon));
        let Some(at) = wanted.map(|at: Instant| host.when(at).max(now + 1)) else { return };
        let Some(process) = &mut host.process else { return };
        let set = process.doors.sweep_at;
        // Schedule no event if the next turn searches for slow clients anyway.
        let idle = process.paused.is_none() && !process.doors.sweeps;
        if idle && set.is_none_or(|set| at < set) {
            process.doors.sweep_at = Some(at);
            self.queue.push(at, Occur::Sweep { node, boot });
        }
    }

    /// Current load of a process. If the load is too high, the service accepts no more client
    /// requests.
    pub(super) fn load(&self, node: NodeId) -> Load {
        let host = self.host(node);
        let Some(process) = &host.process else { return Load::default() };
        Load {
            disk: usize::try_from(host.disk.line(Lane::Journal).bytes()).unwrap_or(usize::MAX),
            waiting: process.replica.node().waiting_bytes(),
            put_off: process.replica.put_off(),
            cut_off: !process.replica.node().is_serving(),
        }
    }

    pub(crate) fn doors(&mut self, node: NodeId) -> Option<&mut Doors> {
        self.hosts[place(node)].process.as_mut().map(|process| &mut process.doors)
    }
}
