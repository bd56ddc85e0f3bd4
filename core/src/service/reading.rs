//! Reads requests from the connections, and decides when each request starts.
//!
//! In each turn of the event loop, the node starts only a limited number of requests from each
//! connection. So a client with a single request does not have to wait until all requests from the
//! other clients have started.

use super::budget::MAX_UNRESERVED_BYTES;
use super::conn::{BlockedOn, Conn, MAX_EXEMPT_TXN_STEPS, PendingRequest};
use super::transport::{InboundRequest, NextRequest, Transport};
use super::{LOCAL_SLOT, NodeBacklog, SLOT_BITS, Service};
use crate::api::{Op, Query, Refusal, RequestResult, Response};
use crate::replica::{ClientRequest, Request};
use crate::types::{ConnId, Instant, Micros, Operation, ReadLevel, RequestId, slot_index};
use crate::zab::Status;
use alloc::boxed::Box;
use core::mem;

/// A request counts as one unit of work, plus one unit for each full `BYTES_PER_WORK_UNIT` bytes of
/// its size.
const BYTES_PER_WORK_UNIT: usize = 512;
/// Maximum number of bytes read from a connection in one turn of the event loop.
const MAX_READ_BYTES: usize = 256 << 10;
/// Work of measuring a page, in small requests. It also limits the pages per turn that could
/// outgrow their reservations before the replica reads them.
const PAGE_MEASUREMENT_WORK: usize = 16;
/// Longest timeout that a client may set for a request.
const MAX_REQUEST_TIMEOUT: Micros = Micros::millis(3_600_000);

impl Service {
    /// Must be called when data has arrived on a connection. The data counts as a keepalive.
    pub fn on_readable(&mut self, now: Instant, conn_id: ConnId) {
        if let Some(conn) = self.conns.get_mut(conn_id) {
            (conn.last_progress_at, conn.last_keepalive) = (now, now);
            self.keepalives.extend(conn.session);
        }
        self.on_read_closed(conn_id);
    }

    /// Must be called when a connection has failed, or when the client has closed it. The service
    /// reads the remaining data, and closes the connection. The data counts as a keepalive, but the
    /// end of the connection does not: the client may have stopped long before the connection
    /// failed.
    pub fn on_read_closed(&mut self, conn_id: ConnId) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        conn.has_unread_data = true;
        if conn.blocked_on == BlockedOn::Nothing {
            self.queue_for_reading(conn_id);
        }
    }

    /// Reads requests from the queued connections, up to the limits of work and time for one turn
    /// of the event loop.
    pub fn read_requests(
        &mut self,
        now: Instant,
        backlog: NodeBacklog,
        transport: &mut impl Transport,
    ) {
        (self.now, self.backlog) = (now, backlog);
        if self.admits_all_writes(backlog) {
            for conn_id in mem::take(&mut self.disk_waiters) {
                mutant!(KeepBlocked, self.unblock_conn(conn_id) => ());
            }
        }
        self.resume_costly_writes();
        self.grant_reservations();
        self.close_surplus_status_only(transport);
        let queued = self.read_queue.len();
        for index in 0..queued {
            let is_full = self.work_done + backlog.deferred_reads >= self.limits.work_per_iteration;
            if is_full || index > 0 && transport.is_out_of_time() {
                break;
            }
            if let Some((conn_id, _)) = self.read_queue.pop_front() {
                self.read_conn(conn_id, self.fair_share(queued), transport);
            }
        }
        self.grant_reservations();
    }

    /// True if no write must wait. Every node applies writes in the order of the log, so each
    /// transaction in progress delays the writes of all other clients.
    ///
    /// While memory is short, transactions do not wait for each other: a waiting transaction is
    /// decoded, and needs many times the memory of one that has started.
    pub(super) const fn admits_all_writes(&self, backlog: NodeBacklog) -> bool {
        let has_capacity = self.budget.total.txn_steps <= 2 * self.limits.work_per_iteration;
        !self.limits.is_backlog_too_large(backlog)
            && (has_capacity || self.budget.is_under_pressure())
    }

    /// Maximum number of requests or replies that the node processes for one connection in a turn
    /// of the event loop, if `queued` connections are queued.
    pub(super) fn fair_share(&self, queued: usize) -> usize {
        (self.limits.work_per_iteration / queued.max(1))
            .max(self.limits.work_per_iteration / 256 + 1)
    }

    /// Starts up to `share` requests of one connection. Reads from its socket at most once.
    pub(super) fn read_conn(
        &mut self,
        conn_id: ConnId,
        share: usize,
        transport: &mut impl Transport,
    ) {
        let (work_limit, mut has_read) = (self.work_done + share, false);
        self.last_io_at = self.now;
        let has_more = loop {
            let under_pressure = self.budget.is_under_pressure();
            let Some(conn) = self.conns.get_mut(conn_id) else { return };
            conn.is_read_queued = false;
            if mutant!(TakeAll, conn.must_pause(&self.limits, under_pressure) => false) {
                conn.blocked_on = BlockedOn::UnsentReplies;
                break false;
            }
            if self.work_done >= work_limit {
                break true;
            }
            let is_new = conn.next_request.is_none();
            if is_new {
                conn.start_deadline = self.now;
            }
            match conn
                .next_request
                .take()
                .map_or_else(|| transport.next_request(conn_id), NextRequest::Request)
            {
                NextRequest::Request(request) => {
                    (conn.partial_request_since, conn.last_progress_at) = (None, self.now);
                    mutant!(KeepGrant, conn.request_reservation = 0 => ());
                    let work = 1
                        + mutant!(CountEveryRequestOnce, request.bytes / BYTES_PER_WORK_UNIT => 0);
                    let has_started = self.start_request(conn_id, request, transport);
                    // A request that continues to wait is neither decoded nor encoded.
                    self.work_done += if has_started || is_new { work } else { 1 };
                    if !has_started {
                        break false;
                    }
                }
                NextRequest::Partial(total_bytes) => {
                    conn.partial_request_since =
                        (total_bytes > 0).then(|| conn.partial_request_since.unwrap_or(self.now));
                    let large_bytes = self.limits.large_request_bytes();
                    if total_bytes > self.budget.buffer_limit(large_bytes).min(large_bytes)
                        && total_bytes > conn.request_reservation
                    {
                        self.block_conn(conn_id, BlockedOn::Memory(total_bytes), None);
                        break false;
                    }
                    if has_read || !conn.has_unread_data {
                        break conn.has_unread_data;
                    }
                    has_read = true;
                    let chunk_bytes =
                        MAX_READ_BYTES.min(self.limits.memory_bytes / 16).max(MAX_UNRESERVED_BYTES);
                    let max_bytes = if conn.request_reservation == 0 {
                        self.budget.buffer_limit(chunk_bytes)
                    } else {
                        MAX_READ_BYTES
                    };
                    let Some(progress) =
                        transport.read(conn_id, max_bytes, conn.request_reservation)
                    else {
                        return self.close(conn_id, None, transport);
                    };
                    conn.has_unread_data = progress.has_more;
                    conn.is_read_closed |= progress.is_eof;
                    if progress.bytes > 0 {
                        conn.last_progress_at = self.now;
                        // The end of a connection does not count as a keepalive, but data received
                        // before it does.
                        self.keepalives.extend(conn.session.filter(|_| progress.is_eof));
                    }
                }
                NextRequest::Invalid => return self.close(conn_id, None, transport),
            }
        };
        if has_more {
            self.queue_for_reading(conn_id);
        }
        self.update_buffer_charge(conn_id, transport);
        if self.conns.get(conn_id).is_some_and(Conn::is_finished) {
            self.close(conn_id, None, transport);
        }
    }

    /// Starts a request. Returns false if the request must wait.
    fn start_request(
        &mut self,
        conn_id: ConnId,
        mut request: InboundRequest,
        transport: &mut impl Transport,
    ) -> bool {
        let Some(conn) = self.conns.get_mut(conn_id) else { return true };
        // If a client slot is free, the status-only connection becomes a normal one. So its client
        // need not reconnect to send other requests.
        let wants_slot = conn.status_only && !request.op.as_ref().is_ok_and(Op::is_about_node);
        if wants_slot && conn.addr.is_some_and(|addr| self.slots.try_acquire(addr)) {
            conn.status_only = false;
            self.status_only.retain(|other| *other != conn_id);
        }
        if conn.start_deadline == self.now {
            conn.start_deadline = self.now.after(request.timeout.min(MAX_REQUEST_TIMEOUT));
        }
        let session = request.op.as_ref().ok().and_then(Op::session);
        if session.is_some() {
            (conn.session, conn.last_keepalive) = (session, self.now);
        }
        let Conn {
            status_only,
            timed_out_without_leader: leaderless,
            start_deadline: deadline,
            txn_steps: pending_steps,
            ..
        } = *conn;
        self.maybe_refuse(&mut request.op, status_only, leaderless && self.backlog.is_leaderless);
        let steps =
            if let Ok(Op::Write(write)) = &request.op { write.txn_element_count() } else { 0 };
        let is_large = mutant!(AdmitAllSteps, steps > 0 && pending_steps + steps > MAX_EXEMPT_TXN_STEPS => false);
        let mut keys = 0;
        let blocked_on = match &request.op {
            Ok(Op::Write(_)) if self.limits.is_backlog_too_large(self.backlog) => BlockedOn::Disk,
            Ok(Op::Write(_)) if is_large && !self.admits_all_writes(self.backlog) => {
                BlockedOn::Disk
            }
            Ok(Op::Write(write)) => match self.admit_write_keys(conn_id, write, transport) {
                Some(admitted) => {
                    keys = admitted;
                    BlockedOn::Nothing
                }
                None => BlockedOn::CostlyWrites,
            },
            Ok(Op::Read { query, level }) if query.is_paged() => {
                self.prepare_page(conn_id, query, *level, transport)
            }
            _ => BlockedOn::Nothing,
        };
        if blocked_on != BlockedOn::Nothing {
            self.block_conn(conn_id, blocked_on, Some(request));
            return false;
        }
        let (id, bytes, request_id) = (request.id, request.bytes, self.last_request_id);
        let mut pending = PendingRequest {
            wire_id: id,
            request_id,
            session,
            bytes,
            txn_steps: steps,
            implicit_keys: keys,
            ..PendingRequest::default()
        };
        // This sends the connection to the end of the queue, so that costly clients take turns.
        self.work_done += keys;
        match request.op {
            Err(result) => pending.result = Some(*result),
            Ok(Op::Status) => pending.result = Some(status(transport.status())),
            Ok(Op::Operator(request)) => {
                pending.result = Some(match transport.execute_operator_request(*request) {
                    Ok(()) => status(transport.status()),
                    Err(result) => *result,
                });
            }
            Ok(op) => self.pass_to_replica(conn_id, &mut pending, deadline, op),
        }
        if pending.result.is_some() {
            self.queue_for_writing(conn_id);
        }
        let Some(conn) = self.conns.get_mut(conn_id) else { return true };
        conn.add_request(pending);
        if keys > 0 {
            self.update_charge(conn_id, None);
        }
        true
    }

    /// Replaces a request with its refusal, if there is a reason to refuse it. `status_only` is
    /// true on a status-only connection. `leaderless` is true if an earlier listing on the
    /// connection has timed out, and there is still no leader.
    fn maybe_refuse(
        &self,
        op: &mut Result<Op, Box<RequestResult<Response>>>,
        status_only: bool,
        leaderless: bool,
    ) {
        let reason = match &*op {
            Ok(Op::Status | Op::Operator(_)) | Err(_) => return,
            Ok(_) if status_only => Refusal::Full,
            Ok(Op::Read { query, level })
                if leaderless
                    && query.is_paged()
                    && !self.is_fresh_enough(query.effective_level(*level)) =>
            {
                Refusal::NoLeader
            }
            Ok(_) if self.is_stopping => Refusal::Stopping,
            Ok(Op::Write(write)) if write.max_value_bytes() > self.limits.max_value_bytes => {
                Refusal::TooLarge
            }
            Ok(_) => return,
        };
        *op = Err(Box::new(RequestResult::Refused(reason)));
    }

    /// Stops reading a connection until `blocked_on` is over. `next` is the request that must wait,
    /// if it has arrived completely.
    fn block_conn(&mut self, conn_id: ConnId, blocked_on: BlockedOn, next: Option<InboundRequest>) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        (conn.next_request, conn.blocked_on) = (next, blocked_on);
        match blocked_on {
            BlockedOn::Disk => self.disk_waiters.push(conn_id),
            BlockedOn::CostlyWrites => self.throttle.waiters.push(conn_id),
            BlockedOn::Memory(_) => self.memory_waiters.push_back(conn_id),
            BlockedOn::Nothing | BlockedOn::UnsentReplies | BlockedOn::FreshState(_) => {}
        }
    }

    /// True if the state of this node is fresh enough for a read at this level.
    fn is_fresh_enough(&self, level: ReadLevel) -> bool {
        matches!(level, ReadLevel::Local(seen) if seen <= self.applied_revision)
    }

    /// Returns what a request for a page must wait for. The request reserves memory last, so that
    /// it holds none while it waits for a leader.
    fn prepare_page(
        &mut self,
        conn_id: ConnId,
        query: &Query,
        level: ReadLevel,
        transport: &mut impl Transport,
    ) -> BlockedOn {
        let (level, page_bytes) =
            (query.effective_level(level), self.limits.page_reservation_bytes());
        let is_fresh = self.is_fresh_enough(level);
        let Some(conn) = self.conns.get_mut(conn_id) else { return BlockedOn::Nothing };
        if !is_fresh {
            let (query, deadline) =
                (Query::Sessions { after: None, limit: 0 }, conn.start_deadline);
            return BlockedOn::FreshState(self.submit(
                slot_index(conn_id),
                deadline,
                Op::Read { query, level },
            ));
        }
        if conn.is_listing {
            // A connection can have only one listing in progress.
            return BlockedOn::UnsentReplies;
        }
        if conn.reply_reservation >= page_bytes {
            conn.reply_reservation = page_bytes;
            return BlockedOn::Nothing;
        }
        if self.memory_waiters.is_empty() && self.budget.may_reserve(page_bytes) {
            conn.reply_reservation = page_bytes;
            conn.has_overtaken = false;
            return BlockedOn::Nothing;
        }
        // Most pages are far smaller than a full one, and need not wait behind large requests.
        self.work_done += PAGE_MEASUREMENT_WORK;
        let bytes = transport.page_bytes(query).max(MAX_UNRESERVED_BYTES).min(page_bytes);
        if conn.reply_reservation >= bytes {
            return BlockedOn::Nothing;
        }
        // An earlier reservation is too small if the page has grown. Keeping it while waiting for
        // a larger one could cause a deadlock.
        if conn.ready_reply().is_none() {
            conn.reply_reservation = 0;
        }
        BlockedOn::Memory(bytes)
    }

    /// Passes a request to the replica. A watch that cannot be set is refused instead.
    fn pass_to_replica(
        &mut self,
        conn_id: ConnId,
        pending: &mut PendingRequest,
        deadline: Instant,
        op: Op,
    ) {
        if let Op::Read { query, .. } = &op {
            pending.is_page = query.is_paged();
            if let Query::Watch { watch, .. } = query {
                (pending.result, pending.starts_watch) =
                    (self.register_watch((conn_id, pending.wire_id), watch), true);
            }
        } else {
            // The size of a write does not count towards the connection's memory usage, since the
            // total size of pending writes has a limit of its own.
            pending.bytes = 0;
        }
        if pending.result.is_none() {
            pending.request_id = self.submit(slot_index(conn_id), deadline, op);
        }
    }

    /// Queues a request for the replica, and returns its ticket.
    fn submit(&mut self, slot: usize, deadline: Instant, op: Op) -> RequestId {
        let request = match op {
            Op::Write(command) => {
                // Encodes the command into a reused buffer, and then copies it. So the request
                // needs only one allocation, of exactly the right size.
                self.scratch.clear();
                command.encode_into(&mut self.scratch);
                Request::Write(self.scratch.as_slice().into())
            }
            Op::Read { query, level } => {
                Request::Read { level: query.effective_level(level), query }
            }
            Op::Status | Op::Operator(_) => unreachable!("the service answers it"),
        };
        let count = (self.last_request_id.get() >> SLOT_BITS) + 1;
        self.last_request_id = RequestId::new(count << SLOT_BITS | slot as u64);
        self.replica_requests.push(ClientRequest {
            ticket: self.last_request_id,
            deadline,
            request,
        });
        self.last_request_id
    }

    /// Accepts a request of this process itself. [`Service::next_local_reply`] returns the reply.
    ///
    /// Such a request is queued for the replica immediately, and does not count against the memory
    /// budget.
    pub fn submit_local(
        &mut self,
        now: Instant,
        mut request: InboundRequest,
        get_status: impl FnOnce() -> Status,
    ) {
        self.maybe_refuse(&mut request.op, false, false);
        match request.op {
            Err(result) => self.local_replies.push_back((request.id, *result)),
            Ok(Op::Status) => self.local_replies.push_back((request.id, status(get_status()))),
            Ok(Op::Operator(_)) => {
                let reason = "send requests of operators to the node's client port".into();
                self.local_replies.push_back((request.id, RequestResult::Invalid(reason)));
            }
            Ok(op) => {
                let request_id = self.submit(
                    LOCAL_SLOT,
                    now.after(request.timeout.min(MAX_REQUEST_TIMEOUT)),
                    op,
                );
                self.local_requests.insert(request_id, request.id);
            }
        }
    }

    /// Cancels a request of this process itself.
    pub fn cancel_local(&mut self, request_id: RequestId) {
        self.cancelled.extend(self.local_requests.remove(&request_id).map(|_| request_id));
    }

    /// Ends the wait of a connection, and queues the connection for reading.
    pub(super) fn unblock_conn(&mut self, conn_id: ConnId) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        conn.blocked_on = BlockedOn::Nothing;
        self.queue_for_reading(conn_id);
    }

    fn queue_for_reading(&mut self, conn_id: ConnId) {
        if self
            .conns
            .get_mut(conn_id)
            .is_some_and(|conn| !mem::replace(&mut conn.is_read_queued, true))
        {
            self.read_queue.push_back((conn_id, self.now));
        }
    }
}

fn status(status: Status) -> RequestResult<Response> {
    RequestResult::Done { revision: status.revision, response: Response::Status(Box::new(status)) }
}
