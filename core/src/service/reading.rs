//! Reads requests from the connections, and decides when each request starts.
//!
//! In each turn of the event loop, the node starts only a limited number of requests from each
//! connection. So a client with a single request does not have to wait until all requests from the
//! other clients have started.

use super::budget::SMALL;
use super::conn::{Conn, FEW_STEPS, Open, Waits};
use super::transport::{Asked, Received, Transport};
use super::{ITSELF, Load, PLACE_BITS, Service};
use crate::replica::{ClientRequest, Request};
use crate::store::{Answer, Op, Query};
use crate::words::{ConnId, End, Instant, Micros, ReadLevel, RefuseReason, Ticket, place_of};
use crate::zab::Status;
use alloc::boxed::Box;
use core::mem;

/// A request counts as one unit of work, plus one unit for each full `WORK` bytes of its size.
const WORK: usize = 512;
/// Maximum number of bytes read from a connection in one turn of the event loop.
const READ: usize = 256 << 10;
/// Work of measuring a page, in small requests. It also limits the pages per turn that could
/// outgrow their reservations before the replica reads them.
const PAGE_MEASUREMENT_WORK: usize = 16;
/// Longest timeout that a client may set for a request.
const LONGEST_WAIT: Micros = Micros::millis(3_600_000);

impl Service {
    /// Must be called when data has arrived on a connection. The data counts as a keepalive.
    pub fn readable(&mut self, now: Instant, conn: ConnId) {
        if let Some(it) = self.conns.get_mut(conn) {
            (it.progress, it.signed) = (now, now);
            self.signs.extend(it.session);
        }
        self.ended(conn);
    }

    /// Must be called when a connection has failed, or when the client has closed it. The service
    /// reads the remaining data, and closes the connection. The data counts as a keepalive, but the
    /// end of the connection does not: the client may have stopped long before the connection
    /// failed.
    pub fn ended(&mut self, conn: ConnId) {
        let Some(it) = self.conns.get_mut(conn) else { return };
        it.unread = true;
        if it.waits == Waits::Nothing {
            self.queue_for_reading(conn);
        }
    }

    /// Reads requests from the queued connections, up to the limits of work and time for one turn
    /// of the event loop.
    pub fn read(&mut self, now: Instant, load: Load, transport: &mut impl Transport) {
        (self.now, self.load) = (now, load);
        if self.admits_all(load) {
            for conn in mem::take(&mut self.blocked) {
                planted!(KeepBlocked, self.resume(conn) => ());
            }
        }
        self.resume_costly_writes();
        self.reserve();
        self.dismiss_surplus(transport);
        let waiting = self.reading.len();
        for index in 0..waiting {
            let is_full = self.work + load.put_off >= self.limits.batch;
            if is_full || index > 0 && transport.is_late() {
                break;
            }
            if let Some((conn, _)) = self.reading.pop_front() {
                self.read_one(conn, self.share(waiting), transport);
            }
        }
        self.reserve();
    }

    /// True if no write must wait. Every node applies writes in the order of the log, so each
    /// transaction in progress delays the writes of all other clients.
    ///
    /// While memory is short, transactions do not wait for each other: a waiting transaction is
    /// decoded, and needs many times the memory of one that has started.
    pub(super) const fn admits_all(&self, load: Load) -> bool {
        let has_room = self.budget.all.steps <= 2 * self.limits.batch;
        !self.limits.is_behind(load) && (has_room || self.budget.is_short())
    }

    /// Maximum number of requests or replies that the node processes for one connection in a turn
    /// of the event loop, if `waiting` connections are queued.
    pub(super) fn share(&self, waiting: usize) -> usize {
        (self.limits.batch / waiting.max(1)).max(self.limits.batch / 256 + 1)
    }

    /// Starts up to `share` requests of one connection. Reads from its socket at most once.
    pub(super) fn read_one(&mut self, conn: ConnId, share: usize, transport: &mut impl Transport) {
        let (upto, mut has_read) = (self.work + share, false);
        self.active = self.now;
        let more = loop {
            let short = self.budget.is_short();
            let Some(it) = self.conns.get_mut(conn) else { return };
            it.queued = false;
            if planted!(TakeAll, it.must_pause(&self.limits, short) => false) {
                it.waits = Waits::Replies;
                break false;
            }
            if self.work >= upto {
                break true;
            }
            let is_new = it.next.is_none();
            if is_new {
                it.deadline = self.now;
            }
            match it.next.take().map_or_else(|| transport.next_request(conn), Received::Request) {
                Received::Request(asked) => {
                    (it.partial, it.progress) = (None, self.now);
                    planted!(KeepGrant, it.incoming = 0 => ());
                    let work = 1 + planted!(CountEveryRequestOnce, asked.bytes / WORK => 0);
                    let has_started = self.start(conn, asked, transport);
                    // A request that continues to wait is neither decoded nor encoded.
                    self.work += if has_started || is_new { work } else { 1 };
                    if !has_started {
                        break false;
                    }
                }
                Received::Partial(whole) => {
                    it.partial = (whole > 0).then(|| it.partial.unwrap_or(self.now));
                    let large = self.limits.large();
                    if whole > self.budget.buffer(large).min(large) && whole > it.incoming {
                        self.suspend(conn, Waits::Memory(whole), None);
                        break false;
                    }
                    if has_read || !it.unread {
                        break it.unread;
                    }
                    has_read = true;
                    let most = READ.min(self.limits.memory / 16).max(SMALL);
                    let max = if it.incoming == 0 { self.budget.buffer(most) } else { READ };
                    let Some(arrived) = transport.read(conn, max, it.incoming) else {
                        return self.close(conn, None, transport);
                    };
                    it.unread = arrived.more;
                    it.ended |= arrived.ended;
                    if arrived.bytes > 0 {
                        it.progress = self.now;
                        // The end of a connection does not count as a keepalive, but data received
                        // before it does.
                        self.signs.extend(it.session.filter(|_| arrived.ended));
                    }
                }
                Received::Invalid => return self.close(conn, None, transport),
            }
        };
        if more {
            self.queue_for_reading(conn);
        }
        self.settle_buffers(conn, transport);
        if self.conns.get(conn).is_some_and(Conn::is_finished) {
            self.close(conn, None, transport);
        }
    }

    /// Starts a request. Returns false if the request must wait.
    fn start(&mut self, conn: ConnId, mut asked: Asked, transport: &mut impl Transport) -> bool {
        let Some(it) = self.conns.get_mut(conn) else { return true };
        // If a client slot is free, the status-only connection becomes a normal one. So its client
        // need not reconnect to send other requests.
        let wants_slot = it.control && asked.op != Ok(Op::Status);
        if wants_slot && it.addr.is_some_and(|addr| self.slots.take(addr)) {
            it.control = false;
            self.controls.retain(|other| *other != conn);
        }
        if it.deadline == self.now {
            it.deadline = self.now.after(asked.wait.min(LONGEST_WAIT));
        }
        let session = asked.op.as_ref().ok().and_then(Op::session);
        if session.is_some() {
            (it.session, it.signed) = (session, self.now);
        }
        let Conn { control, leaderless, deadline, steps: earlier, .. } = *it;
        self.refuse(&mut asked.op, control, leaderless && self.load.cut_off);
        let steps = if let Ok(Op::Write(write)) = &asked.op { write.elements() } else { 0 };
        let is_large = planted!(AdmitAllSteps, steps > 0 && earlier + steps > FEW_STEPS => false);
        let mut keys = 0;
        let waits = match &asked.op {
            Ok(Op::Write(_)) if self.limits.is_behind(self.load) => Waits::Disk,
            Ok(Op::Write(_)) if is_large && !self.admits_all(self.load) => Waits::Disk,
            Ok(Op::Write(write)) => match self.admit_keys(conn, write, transport) {
                Some(admitted) => {
                    keys = admitted;
                    Waits::Nothing
                }
                None => Waits::CostlyWrites,
            },
            Ok(Op::Read { query, level }) if query.is_paged() => {
                self.page_waits(conn, query, *level, transport)
            }
            _ => Waits::Nothing,
        };
        if waits != Waits::Nothing {
            self.suspend(conn, waits, Some(asked));
            return false;
        }
        let (id, bytes, ticket) = (asked.id, asked.bytes, self.last);
        let mut open = Open { id, ticket, session, bytes, steps, keys, ..Open::default() };
        // This sends the connection to the end of the queue, so that costly clients take turns.
        self.work += keys;
        match asked.op {
            Err(end) => open.end = Some(*end),
            Ok(Op::Status) => open.end = Some(status(transport.status())),
            Ok(op) => self.ask(conn, &mut open, deadline, op),
        }
        if open.end.is_some() {
            self.queue_for_writing(conn);
        }
        let Some(it) = self.conns.get_mut(conn) else { return true };
        it.open(open);
        if keys > 0 {
            self.settle(conn, None);
        }
        true
    }

    /// Replaces a request with its refusal, if there is a reason to refuse it. `control` is true on
    /// a status-only connection. `leaderless` is true if an earlier listing on the connection has
    /// timed out, and there is still no leader.
    fn refuse(&self, asked: &mut Result<Op, Box<End<Answer>>>, control: bool, leaderless: bool) {
        let why = match &*asked {
            Ok(Op::Status) | Err(_) => return,
            Ok(_) if control => RefuseReason::Full,
            Ok(Op::Read { query, level })
                if leaderless && query.is_paged() && !self.has_reached(query.level(*level)) =>
            {
                RefuseReason::NoLeader
            }
            Ok(_) if self.stops => RefuseReason::Stopping,
            Ok(Op::Write(write)) if write.value_bytes() > self.limits.value => {
                RefuseReason::TooLarge
            }
            Ok(_) => return,
        };
        *asked = Err(Box::new(End::Refused(why)));
    }

    /// Stops reading a connection until `waits` is over. `next` is the request that must wait, if
    /// it has arrived completely.
    fn suspend(&mut self, conn: ConnId, waits: Waits, next: Option<Asked>) {
        let Some(it) = self.conns.get_mut(conn) else { return };
        (it.next, it.waits) = (next, waits);
        match waits {
            Waits::Disk => self.blocked.push(conn),
            Waits::CostlyWrites => self.throttle.waiting.push(conn),
            Waits::Memory(_) => self.reserving.push_back(conn),
            Waits::Nothing | Waits::Replies | Waits::State(_) => {}
        }
    }

    /// True if the state of this node is fresh enough for a read at this level.
    fn has_reached(&self, level: ReadLevel) -> bool {
        matches!(level, ReadLevel::Local(seen) if seen <= self.applied)
    }

    /// Returns what a request for a page must wait for. The request reserves memory last, so that
    /// it holds none while it waits for a leader.
    fn page_waits(
        &mut self,
        conn: ConnId,
        query: &Query,
        level: ReadLevel,
        transport: &mut impl Transport,
    ) -> Waits {
        let (level, page) = (query.level(level), self.limits.page());
        let reached = self.has_reached(level);
        let Some(it) = self.conns.get_mut(conn) else { return Waits::Nothing };
        if !reached {
            let (query, deadline) = (Query::Sessions { after: None, limit: 0 }, it.deadline);
            return Waits::State(self.submit(place_of(conn), deadline, Op::Read { query, level }));
        }
        if it.lists {
            // A connection can have only one listing in progress.
            return Waits::Replies;
        }
        if it.outgoing >= page {
            it.outgoing = page;
            return Waits::Nothing;
        }
        if self.reserving.is_empty() && self.budget.may_reserve(page) {
            it.outgoing = page;
            it.has_overtaken = false;
            return Waits::Nothing;
        }
        // Most pages are far smaller than a full one, and need not wait behind large requests.
        self.work += PAGE_MEASUREMENT_WORK;
        let bytes = transport.page_bytes(query).max(SMALL).min(page);
        if it.outgoing >= bytes {
            return Waits::Nothing;
        }
        // An earlier reservation is too small if the page has grown. Keeping it while waiting for
        // a larger one could cause a deadlock.
        if it.ready().is_none() {
            it.outgoing = 0;
        }
        Waits::Memory(bytes)
    }

    /// Passes a request to the replica. A watch that cannot be set is refused instead.
    fn ask(&mut self, conn: ConnId, open: &mut Open, deadline: Instant, op: Op) {
        if let Op::Read { query, .. } = &op {
            open.page = query.is_paged();
            if let Query::Watch { watch, .. } = query {
                (open.end, open.watch) = (self.begin_watch((conn, open.id), watch), true);
            }
        } else {
            // The size of a write does not count towards the connection's memory usage, since the
            // total size of pending writes has a limit of its own.
            open.bytes = 0;
        }
        if open.end.is_none() {
            open.ticket = self.submit(place_of(conn), deadline, op);
        }
    }

    /// Queues a request for the replica, and returns its ticket.
    fn submit(&mut self, place: usize, deadline: Instant, op: Op) -> Ticket {
        let request = match op {
            Op::Write(command) => {
                // Encodes the command into a reused buffer, and then copies it. So the request
                // needs only one allocation, of exactly the right size.
                self.scratch.clear();
                command.put(&mut self.scratch);
                Request::Write(self.scratch.as_slice().into())
            }
            Op::Read { query, level } => Request::Read { level: query.level(level), query },
            Op::Status => unreachable!("the service answers it"),
        };
        let count = (self.last.get() >> PLACE_BITS) + 1;
        self.last = Ticket::new(count << PLACE_BITS | place as u64);
        self.requests.push(ClientRequest { ticket: self.last, deadline, request });
        self.last
    }

    /// Accepts a request of this process itself. [`Service::next_own`] returns the reply.
    ///
    /// Such a request is queued for the replica immediately, and does not count against the memory
    /// budget.
    pub fn call(&mut self, now: Instant, mut own: Asked, status_now: impl FnOnce() -> Status) {
        self.refuse(&mut own.op, false, false);
        match own.op {
            Err(end) => self.own.push_back((own.id, *end)),
            Ok(Op::Status) => self.own.push_back((own.id, status(status_now()))),
            Ok(op) => {
                let ticket = self.submit(ITSELF, now.after(own.wait.min(LONGEST_WAIT)), op);
                self.calls.insert(ticket, own.id);
            }
        }
    }

    /// Cancels a request of this process itself.
    pub fn abandon(&mut self, ticket: Ticket) {
        self.forgotten.extend(self.calls.remove(&ticket).map(|_| ticket));
    }

    /// Ends the wait of a connection, and queues the connection for reading.
    pub(super) fn resume(&mut self, conn: ConnId) {
        let Some(it) = self.conns.get_mut(conn) else { return };
        it.waits = Waits::Nothing;
        self.queue_for_reading(conn);
    }

    fn queue_for_reading(&mut self, conn: ConnId) {
        if self.conns.get_mut(conn).is_some_and(|it| !mem::replace(&mut it.queued, true)) {
            self.reading.push_back((conn, self.now));
        }
    }
}

fn status(status: Status) -> End<Answer> {
    End::Done { revision: status.revision, answer: Answer::Status(Box::new(status)) }
}
