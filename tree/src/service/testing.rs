//! Methods with which tests and the simulator inspect a service, and check its invariants.

use super::Service;
use super::conn::{BlockedOn, Conn, ReadState, ServiceLevel, ZkConn};
use super::outbox::conn_slot_of;
use alloc::format;
use alloc::string::String;
use zabkeeper_core::types::{ConnId, RequestId};

impl Service {
    /// Connection and id of the unanswered request with this request id. The connection is `None`
    /// if this process itself sent the request.
    pub fn request_origin(&self, request_id: RequestId) -> Option<(Option<ConnId>, u64)> {
        if let Some(id) = self.local_requests.caller_id(request_id) {
            return Some((None, id));
        }
        let conn_id = self.conns.id_at_slot(conn_slot_of(request_id))?;
        let mut unanswered = self.conns.get(conn_id)?.pipeline.unanswered_requests();
        let request = unanswered.find(|request| request.request_id == request_id)?;
        Some((Some(conn_id), request.wire_id))
    }

    /// True if a connection will be read again even without a new event from its socket.
    pub fn is_waiting(&self, conn_id: ConnId) -> bool {
        self.conns.get(conn_id).is_some_and(|conn| conn.input.state() != ReadState::AwaitingData)
    }

    /// True if a ZooKeeper connection is no longer read, and closes once its replies are sent.
    pub fn is_closing(&self, conn_id: ConnId) -> bool {
        self.conns.get(conn_id).is_some_and(|conn| conn.protocol.is_closing())
    }

    /// True if a client's write request waits for the disk, or for other transactions.
    pub const fn waits_for_disk(&self) -> bool {
        !self.throttle.disk_waiters().is_empty()
    }

    /// Number of checks and steps in the large transactions that are in progress.
    pub fn txn_steps_in_flight(&self) -> usize {
        self.conns.iter().map(|(_, conn)| conn.compute_charge(&self.limits).txn_steps).sum()
    }

    /// Size in bytes of the smallest reservation for which a connection waits.
    pub fn smallest_memory_wait(&self) -> Option<usize> {
        let waiters = self.memory_waiters.iter().filter_map(|conn_id| self.conns.get(conn_id));
        waiters.map(|waiter| waiter.wanted_memory().total_bytes).filter(|bytes| *bytes > 0).min()
    }

    /// Describes the memory usage of all connections together, and of the largest one.
    pub fn describe_memory(&self) -> String {
        let largest = self.conns.iter().max_by_key(|(_, conn)| conn.memory.total_bytes());
        let mut text = format!("{:?} by {} connections", self.budget, self.conns.len());
        if let Some((_, conn)) = largest {
            text += &format!(
                "; the largest has {:?} and {} requests",
                conn.memory,
                conn.pipeline.len()
            );
        }
        text
    }

    /// Asserts the invariants that hold between two iterations of the event loop.
    pub fn check_invariants(&self) {
        let conns = || self.conns.iter().map(|(_, conn)| conn);
        let charges: usize = conns().map(|conn| conn.memory.charge().used_bytes).sum();
        assert_eq!(self.budget.total.used_bytes, charges, "the budget counts what connections use");

        let with_slot = conns().filter(|conn| conn.level == ServiceLevel::Full).count();
        let taken = self.slots.used_slot_count;
        let capacity = self.slots.capacity;
        assert!(
            with_slot == taken && taken <= capacity,
            "{with_slot} clients have {taken} of {capacity} slots"
        );

        let unauthenticated_count = conns().filter(|conn| conn.is_unauthenticated()).count();
        assert_eq!(self.access.unauthenticated_conns.len(), unauthenticated_count);

        let watches = conns().flat_map(|conn| conn.protocol.watches());
        let subscribed_count = watches.filter(|(_, watch)| watch.topic_id().is_some()).count();
        assert_eq!(self.fanout.watch_count(), subscribed_count, "watches that report changes");

        let zookeeper_conns = || conns().filter_map(|conn| conn.protocol.zookeeper());
        let counts = self.zookeeper_watches.counts();
        assert_eq!(self.zookeeper_availability.conn_count(), zookeeper_conns().count());
        assert_eq!(counts.watches, zookeeper_conns().map(|conn| conn.watches.len()).sum::<usize>());
        assert_eq!(counts.bytes, zookeeper_conns().map(ZkConn::memory_bytes).sum::<usize>());
        assert!(counts.bytes <= self.limits.zookeeper_watch_bytes, "watches exceed their budget");

        for (conn_id, conn) in self.conns.iter() {
            self.check_conn_invariants(conn_id, conn);
        }
        if let Some(first_waiter) =
            self.memory_waiters.iter().next().and_then(|conn_id| self.conns.get(conn_id))
        {
            let is_free = self.budget.may_reserve(first_waiter.wanted_memory().missing_bytes);
            assert!(!is_free, "a client waits for memory that is free");
        }
    }

    fn check_conn_invariants(&self, conn_id: ConnId, conn: &Conn) {
        let Conn { input, pipeline, output, memory, .. } = conn;
        let pending_count = pipeline.len();
        assert!(
            pending_count <= self.limits.max_pending_requests,
            "{pending_count} requests on a connection"
        );

        let will_resume = match input.state() {
            ReadState::AwaitingData => !input.has_waiting_request(),
            ReadState::Queued => true,
            ReadState::Blocked(reason) => match reason {
                BlockedOn::UnsentReplies => pending_count > 0 || output.has_unsent_bytes(),
                BlockedOn::Disk => self.throttle.disk_waiters().contains(&conn_id),
                BlockedOn::CostlyWrites => self.throttle.costly_waiters().contains(&conn_id),
                BlockedOn::Memory(_) => self.memory_waiters.iter().any(|waiter| waiter == conn_id),
                BlockedOn::FreshState(_) | BlockedOn::UserLookup(_) => input.has_waiting_request(),
                BlockedOn::Handshake => pending_count > 0,
                BlockedOn::Leader => {
                    self.zookeeper_availability.leader_waiters().contains(&conn_id)
                }
            },
        };
        assert!(will_resume, "a client waits for nothing: {conn:?}");

        let is_reading = input.awaits_rest_of_request() || input.state() != ReadState::AwaitingData;
        assert!(
            memory.request_reservation_bytes() == 0 || is_reading,
            "memory is reserved for no request: {conn:?}"
        );
        assert!(
            memory.reply_reservation_bytes() == 0 || conn.needs_reply_reservation(),
            "memory is reserved for no reply: {conn:?}"
        );

        let misses_keepalive = input.may_have_unread_data()
            && conn.session.is_some()
            && conn.last_keepalive < self.sweep_schedule.last_sweep_at();
        assert!(!misses_keepalive, "the session of a waiting client ends: {conn:?}");

        let will_write =
            output.is_queued() || output.has_unsent_bytes() || conn.renewal_read().is_some();
        let will_send = will_write || memory.is_reply_waiting_for_memory();
        assert!(will_send || !pipeline.has_ready_reply(), "a reply waits for nothing");
        assert!(will_write || !conn.has_due_event(), "an event waits for nothing");
    }
}
