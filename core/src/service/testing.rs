//! Methods with which tests and the simulator inspect a service, and check its invariants.

use super::conn::{Conn, Waits};
use super::{ITSELF, Service};
use crate::words::{ConnId, Ticket};
use alloc::format;
use alloc::string::String;

impl Service {
    /// Connection and id of the unanswered request with this ticket. The connection is `None` if
    /// this process itself sent the request.
    pub fn asker(&self, ticket: Ticket) -> Option<(Option<ConnId>, u64)> {
        if let Some(id) = self.calls.get(&ticket) {
            return Some((None, *id));
        }
        let conn = self.conns.at(ticket.get() as usize & ITSELF)?;
        let requests = &self.conns.get(conn)?.requests;
        let open = requests.iter().find(|open| open.ticket == ticket && open.end.is_none())?;
        Some((Some(conn), open.id))
    }

    /// True if a connection will be read again even without a new event from its socket.
    pub fn is_waiting(&self, conn: ConnId) -> bool {
        self.conns.get(conn).is_some_and(|it| it.queued || it.waits != Waits::Nothing)
    }

    /// True if a client's write request waits for the disk, or for other transactions.
    pub const fn waits_for_disk(&self) -> bool {
        !self.blocked.is_empty()
    }

    /// Number of checks and steps in the large transactions that are in progress.
    pub fn steps(&self) -> usize {
        self.conns.iter().map(|(_, it)| it.charge(&self.limits).steps).sum()
    }

    /// Size in bytes of the smallest reservation for which a connection waits.
    pub fn smallest_memory_wait(&self) -> Option<usize> {
        let waiters = self.reserving.iter().filter_map(|conn| self.conns.get(*conn));
        waiters.map(|waiter| waiter.wants().0).filter(|bytes| *bytes > 0).min()
    }

    /// Describes the memory usage of all connections together, and of the largest one.
    pub fn memory(&self) -> String {
        let most = self.conns.iter().max_by_key(|(_, it)| it.uses()).map(|(_, it)| it);
        let of = |it: &Conn| (it.charged, it.buffers, it.incoming, it.outgoing, it.requests.len());
        format!(
            "{:?} by {} connections; the largest has {:?}",
            self.budget,
            self.conns.len(),
            most.map(of)
        )
    }

    /// Asserts the invariants that hold between two turns of the event loop.
    pub fn check(&self) {
        let all = || self.conns.iter().map(|(_, it)| it);
        let charges: usize = all().map(|it| it.charged.used).sum();
        assert_eq!(self.budget.all.used, charges, "the budget counts what connections use");
        let placed = all().filter(|it| !it.control).count();
        let (taken, most) = (self.slots.taken, self.slots.most);
        assert!(placed == taken && taken <= most, "{placed} clients have {taken} of {most} slots");
        let set = all().flat_map(|it| it.watches.values()).filter(|it| it.topic.is_some()).count();
        assert_eq!(self.topics.watches(), set, "watches that report changes");
        for (conn, it) in self.conns.iter() {
            let open = it.requests.len();
            assert!(open <= self.limits.requests, "{open} requests on a connection");
            let wakes = match it.waits {
                Waits::Nothing => it.next.is_none() || it.queued,
                Waits::Replies => open > 0 || it.backlog > 0,
                Waits::Disk => self.blocked.contains(&conn),
                Waits::CostlyWrites => self.throttle.waiting.contains(&conn),
                Waits::Memory(_) => self.reserving.contains(&conn),
                Waits::State(_) => it.next.is_some(),
            };
            assert!(wakes, "a client waits for nothing: {it:?}");
            let reads = it.partial.is_some() || it.waits != Waits::Nothing || it.queued;
            assert!(it.incoming == 0 || reads, "memory is reserved for no request: {it:?}");
            assert!(
                it.outgoing == 0 || it.needs_outgoing(),
                "memory is reserved for no reply: {it:?}"
            );
            let hidden = it.unread && it.session.is_some() && it.signed < self.swept;
            assert!(!hidden, "the session of a waiting client ends: {it:?}");
            let sends = it.due || it.starved || it.backlog > 0;
            assert!(sends || it.ready().is_none(), "a reply waits for nothing");
        }
        let first = self.reserving.front().and_then(|conn| self.conns.get(*conn));
        let is_free = first.is_some_and(|it| self.budget.may_reserve(it.wants().1));
        assert!(!is_free, "a client waits for memory that is free");
    }
}
