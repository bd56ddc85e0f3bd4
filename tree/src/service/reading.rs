//! Reads requests from the connections.
//!
//! In each iteration of the event loop, the node starts only a limited number of requests from each
//! connection. So a client with a single request does not have to wait until all requests from the
//! other clients have started.

use super::Service;
use super::admission::RequestStartOutcome;
use super::budget::MAX_UNRESERVED_BYTES;
use super::conn::{BlockedOn, ReadState, ReceivedRequest};
use super::limits::NodeBacklog;
use super::transport::{ClientFault, NextRequest, Transport};
use core::ops::ControlFlow;
use zabkeeper_core::types::{ConnId, Instant};

/// A request counts as one unit of work, plus one unit for each full `BYTES_PER_WORK_UNIT` bytes of
/// its size.
const BYTES_PER_WORK_UNIT: usize = 512;
/// Maximum number of bytes read from a connection in one iteration of the event loop.
const MAX_READ_BYTES: usize = 256 << 10;

/// Why the service stops reading a connection in this iteration of the event loop.
#[derive(Clone, Copy, Debug)]
enum ReadStopReason {
    /// The connection has had its share, and may have further requests.
    ShareUsed,
    /// The connection waits for data, or is blocked.
    Waiting,
    /// The connection has failed, or has sent invalid data.
    Broken,
}

impl Service {
    /// Must be called when data has arrived on a connection. The data counts as a keepalive.
    pub fn on_readable(&mut self, now: Instant, conn_id: ConnId) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        conn.last_progress_at = now;
        conn.last_keepalive = now;
        self.outbox.keep_alive(conn.session);
        self.schedule_socket_read(conn_id);
    }

    /// Must be called when a connection has failed, or when the client has closed it. The service
    /// reads the remaining data, and closes the connection. The data counts as a keepalive, but the
    /// end of the connection does not: the client may have stopped long before the connection
    /// failed.
    pub fn on_read_closed(&mut self, conn_id: ConnId) {
        self.schedule_socket_read(conn_id);
    }

    pub(super) fn schedule_socket_read(&mut self, conn_id: ConnId) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        conn.input.on_readable();
        if conn.input.state() == ReadState::AwaitingData {
            self.queue_for_reading(conn_id);
        }
    }

    /// Queues a connection for reading, and so ends any wait.
    pub(super) fn queue_for_reading(&mut self, conn_id: ConnId) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        if conn.input.state() != ReadState::Queued {
            conn.input.mark_queued();
            self.read_queue.push_back((conn_id, self.now));
        }
    }

    /// Reads requests from the queued connections, up to the limits of work and time for one
    /// iteration of the event loop.
    pub fn read_requests(
        &mut self,
        now: Instant,
        backlog: NodeBacklog,
        transport: &mut impl Transport,
    ) {
        self.now = now;
        self.backlog = backlog;
        self.refresh_access(transport);
        self.submit_delayed_local_writes();
        self.track_leader();
        self.update_read_only_mode(transport);
        self.resume_disk_waiters();
        self.resume_costly_writes();
        self.grant_reservations();
        self.close_excess_status_only_conns(transport);
        let queued_count = self.read_queue.len();
        let unfinished_work =
            backlog.deferred_reads + self.budget.total.list_count * self.limits.list_work_units();
        for index in 0..queued_count {
            if self.work_units_done + unfinished_work >= self.limits.work_per_iteration {
                break;
            }
            if index > 0 && transport.is_out_of_time() {
                break;
            }
            if let Some((conn_id, _)) = self.read_queue.pop_front() {
                self.read_conn(conn_id, self.limits.work_units_per_conn(queued_count), transport);
            }
        }
        if self.has_excess_unauthenticated_conns() {
            self.close_excess_unauthenticated_conns(transport);
        }
        self.grant_reservations();
    }

    fn resume_disk_waiters(&mut self) {
        if !self.admits_all_writes(self.backlog) {
            return;
        }
        for conn_id in self.throttle.take_disk_waiters() {
            mutant!(KeepBlocked => continue);
            self.queue_for_reading(conn_id);
        }
    }

    /// Starts requests of one connection, up to `share` units of work. Then queues the connection
    /// again if it has more, or closes it if it is finished.
    pub(super) fn read_conn(
        &mut self,
        conn_id: ConnId,
        share: usize,
        transport: &mut impl Transport,
    ) {
        self.sweep_schedule.on_io(self.now);
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        conn.input.mark_dequeued();
        match self.start_requests(conn_id, share, transport) {
            ReadStopReason::ShareUsed => self.queue_for_reading(conn_id),
            ReadStopReason::Waiting => {}
            ReadStopReason::Broken => {
                self.close(conn_id, None, transport);
                return;
            }
        }
        self.update_buffer_charge(conn_id, transport);
        self.close_if_finished(conn_id, transport);
    }

    /// Reads from the socket at most once.
    fn start_requests(
        &mut self,
        conn_id: ConnId,
        share: usize,
        transport: &mut impl Transport,
    ) -> ReadStopReason {
        let work_limit = self.work_units_done + share;
        let mut has_read_socket = false;
        loop {
            let Some(conn) = self.conns.get_mut(conn_id) else { return ReadStopReason::Broken };
            if conn.protocol.is_closing() {
                return ReadStopReason::Waiting;
            }
            let must_pause = conn.must_pause_reading(&self.limits, &self.budget);
            mutant!(TakeAll: must_pause = false);
            if must_pause {
                conn.input.block(BlockedOn::UnsentReplies, None);
                return ReadStopReason::Waiting;
            }
            if self.work_units_done >= work_limit {
                return ReadStopReason::ShareUsed;
            }
            let is_new = !conn.input.has_waiting_request();
            let request = match conn.input.take_waiting_request() {
                Some(request) => request,
                None => match transport.next_request(conn_id) {
                    NextRequest::Request(inbound) => {
                        let deadline = conn.on_received(&inbound, self.now);
                        ReceivedRequest { inbound, deadline }
                    }
                    NextRequest::Partial(total_bytes) => {
                        let flow = self.read_rest_of_request(
                            conn_id,
                            total_bytes,
                            has_read_socket,
                            transport,
                        );
                        if let ControlFlow::Break(stop) = flow {
                            return stop;
                        }
                        has_read_socket = true;
                        continue;
                    }
                    NextRequest::Invalid => return ReadStopReason::Broken,
                },
            };
            conn.input.stop_receive_timer();
            conn.memory.consume_request_reservation();
            conn.last_progress_at = self.now;

            let coding_work = request.inbound.bytes / BYTES_PER_WORK_UNIT;
            mutant!(CountEveryRequestOnce: coding_work = 0);
            let outcome = self.start_request(conn_id, request, transport);
            self.work_units_done += 1;
            // A request that continues to wait is neither decoded nor encoded.
            if is_new || outcome == RequestStartOutcome::Started {
                self.work_units_done += coding_work;
            }
            if outcome == RequestStartOutcome::Blocked {
                if !is_new {
                    self.throttle.restore_place(conn_id);
                }
                return ReadStopReason::Waiting;
            }
        }
    }

    /// Reads from the socket of a connection whose next request is incomplete, if it may.
    /// `total_bytes` is the number in [`NextRequest::Partial`].
    fn read_rest_of_request(
        &mut self,
        conn_id: ConnId,
        total_bytes: usize,
        has_read_socket: bool,
        transport: &mut impl Transport,
    ) -> ControlFlow<ReadStopReason> {
        let Some(conn) = self.conns.get_mut(conn_id) else {
            return ControlFlow::Break(ReadStopReason::Broken);
        };
        if total_bytes > 0 {
            conn.input.start_receive_timer(self.now);
        } else {
            conn.input.stop_receive_timer();
        }
        if total_bytes > MAX_UNRESERVED_BYTES && conn.is_unauthenticated() {
            let fault = conn.access.refusal().map(ClientFault::Refused);
            self.close(conn_id, fault, transport);
            return ControlFlow::Break(ReadStopReason::Broken);
        }
        let reserved_bytes = conn.memory.request_reservation_bytes();
        let large_bytes = self.limits.large_request_bytes();
        let max_unreserved_bytes = self.budget.buffer_limit_bytes(large_bytes).min(large_bytes);
        if total_bytes > max_unreserved_bytes && total_bytes > reserved_bytes {
            self.block_conn(conn_id, BlockedOn::Memory(total_bytes), None);
            return ControlFlow::Break(ReadStopReason::Waiting);
        }
        if !conn.input.may_have_unread_data() {
            return ControlFlow::Break(ReadStopReason::Waiting);
        }
        if has_read_socket {
            return ControlFlow::Break(ReadStopReason::ShareUsed);
        }

        let max_bytes = if reserved_bytes > 0 {
            MAX_READ_BYTES
        } else if conn.is_unauthenticated() {
            MAX_UNRESERVED_BYTES
        } else {
            let chunk_bytes = self.limits.memory_bytes / 16;
            self.budget.buffer_limit_bytes(chunk_bytes.clamp(MAX_UNRESERVED_BYTES, MAX_READ_BYTES))
        };
        let Some(read) = transport.read(conn_id, max_bytes, reserved_bytes) else {
            return ControlFlow::Break(ReadStopReason::Broken);
        };
        conn.input.on_read(read);
        if read.bytes > 0 {
            conn.last_progress_at = self.now;
            // The end of a connection does not count as a keepalive, but data received before it
            // does.
            if read.is_eof {
                self.outbox.keep_alive(conn.session);
            }
        }
        ControlFlow::Continue(())
    }
}
