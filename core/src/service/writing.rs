//! Replies to clients: their order, and when they are encoded and sent.

use super::budget::MAX_UNRESERVED_BYTES;
use super::conn::{BlockedOn, Conn};
use super::transport::{Reply, Transport};
use super::{LOCAL_SLOT, SLOT_BITS, Service};
use crate::api::{Op, Refusal, RequestResult, Response, SessionError, WatchStatus};
use crate::types::{ConnId, Instant, ReadLevel, RequestId};
use alloc::boxed::Box;

impl Service {
    /// Processes the replica's reply to a request.
    pub fn on_result(&mut self, request_id: RequestId, result: RequestResult<Response>) {
        if let RequestResult::Done { revision, .. } = &result {
            self.applied_revision = self.applied_revision.max(*revision);
        }
        let slot = (request_id.get() & ((1 << SLOT_BITS) - 1)) as usize;
        if slot == LOCAL_SLOT {
            self.local_replies.extend(
                self.local_requests.remove(&request_id).map(|id| (id, make_watch_one_shot(result))),
            );
            return;
        }
        // If a new connection has taken the index of a closed one, the reply is dropped: the new
        // connection has no request with this ticket.
        let Some(conn_id) = self.conns.id_at_slot(slot) else { return };
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        if conn.blocked_on == BlockedOn::FreshState(request_id) {
            return self.on_state_fresh(conn_id, result);
        }
        let Some(request) = conn.find_unanswered(request_id) else { return };
        let (id, session) = (request.wire_id, request.session);
        if request.implicit_keys > self.limits.max_exempt_keys() {
            match result {
                RequestResult::Done { .. } => self.throttle.on_answered(request.implicit_keys),
                RequestResult::Unknown => {
                    self.throttle.on_abandoned(request.implicit_keys, self.now)
                }
                RequestResult::Refused(_) | RequestResult::Invalid(_) => {}
            }
        }
        if request.starts_watch {
            self.subscribe_watch(conn_id, id, &result);
        }
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        if let RequestResult::Done { response: Response::Session(Err(error)), .. } = &result
            && matches!(error, SessionError::Gone | SessionError::Moved)
            // The connection may have switched to another session after this request. Data from the
            // client must still count as a keepalive for the new session.
            && conn.session == session
        {
            // The client has lost the session, so further data from it must not count as a
            // keepalive.
            conn.session = None;
        }
        conn.set_result(request_id, result);
        match conn.ready_reply().is_some() {
            true => self.queue_for_writing(conn_id),
            // This reply must wait until an earlier one is sent. In the meantime, its size counts
            // towards the connection's memory usage.
            false => self.update_charge(conn_id, None),
        }
    }

    /// Continues a read request that waited until this node's state was recent enough. If the
    /// replica has returned an error instead, the error becomes the reply.
    fn on_state_fresh(&mut self, conn_id: ConnId, result: RequestResult<Response>) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        let Some(request) = &mut conn.next_request else { return };
        match (result, &mut request.op) {
            (RequestResult::Done { revision, .. }, Ok(Op::Read { level, .. })) => {
                *level = ReadLevel::Local(revision);
                conn.timed_out_without_leader = false;
            }
            (result, op) => {
                conn.timed_out_without_leader = result == RequestResult::Refused(Refusal::NoLeader);
                *op = Err(Box::new(result));
            }
        }
        self.unblock_conn(conn_id);
    }

    /// Returns the next reply to a request that this process itself has sent, with the id of the
    /// request.
    pub fn next_local_reply(&mut self) -> Option<(u64, RequestResult<Response>)> {
        self.local_replies.pop_front()
    }

    /// Must be called when the socket of a connection accepts data again.
    pub fn on_writable(&mut self, conn_id: ConnId) {
        if self.conns.get(conn_id).is_some_and(|conn| conn.unsent_bytes > 0) {
            self.queue_for_writing(conn_id);
        }
    }

    pub(super) fn queue_for_writing(&mut self, conn_id: ConnId) {
        if let Some(conn) = self.conns.get_mut(conn_id).filter(|conn| !conn.is_write_queued) {
            conn.is_write_queued = true;
            if conn.has_watch_backlog { &mut self.lagging_queue } else { &mut self.write_queue }
                .push_back(conn_id);
        }
    }

    /// Reports changes to watches and sends replies, until the current turn of the event loop has
    /// used up its time. Serves the connections whose watches have a backlog last.
    pub fn write_replies(&mut self, now: Instant, transport: &mut impl Transport) {
        self.now = now;
        self.throttle.begin_pause(now);
        self.notify_watchers(transport);
        for is_lagging in [false, true] {
            let queued = if is_lagging { &self.lagging_queue } else { &self.write_queue }.len();
            for index in 0..queued {
                let queue =
                    if is_lagging { &mut self.lagging_queue } else { &mut self.write_queue };
                let is_late = index > 0 && transport.is_out_of_time();
                let Some(conn_id) = queue.pop_front_if(|_| !is_late) else { break };
                if is_lagging {
                    self.report_conn_changes(conn_id, transport);
                }
                self.write_conn(conn_id, self.fair_share(queued), transport);
            }
        }
        mutant!(KeepListingsWaiting, self.grant_reservations() => ());
    }

    /// Sends up to `share` of the replies that are ready, as long as the send buffer has space.
    /// Then closes the connection if it is finished, or queues it for further work.
    pub(super) fn write_conn(
        &mut self,
        conn_id: ConnId,
        share: usize,
        transport: &mut impl Transport,
    ) {
        self.last_io_at = self.now;
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        conn.is_write_queued = false;
        // A watch must report a change before any reply can show it to the same client. So the
        // watches of this connection do not wait for their turn.
        if !conn.has_watch_backlog
            && conn.ready_reply().is_some()
            && !self.fanout.is_reported_through(self.applied_revision)
        {
            mutant!(ReplyBeforeChange, self.report_conn_changes(conn_id, transport) => ());
        }
        for _ in 0..share {
            if !self.may_reply(conn_id) {
                break;
            }
            let Some(conn) = self.conns.get_mut(conn_id) else { return };
            let Some((request, result)) = conn.ready_reply() else { return };
            let (id, starts_watch, is_page, bytes) =
                (request.wire_id, request.starts_watch, request.is_page, request.bytes);
            conn.unsent_bytes = transport.reply(conn_id, Reply { id, result, is_event: false });
            conn.requests.pop_front();
            conn.unencoded_reply_bytes -= bytes;
            conn.is_listing &= !is_page;
            if bytes > MAX_UNRESERVED_BYTES
                || is_page
                || conn.reply_reservation > 0 && !conn.needs_reply_reservation()
            {
                mutant!(KeepPage, conn.reply_reservation = 0 => ());
                self.update_buffer_charge(conn_id, transport);
            }
            if starts_watch {
                self.start_reporting((conn_id, id), transport);
            }
        }
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        if conn.unsent_bytes > 0 {
            match transport.write(conn_id) {
                Some(sent) => conn.on_sent(sent, self.now),
                None => return self.close(conn_id, None, transport),
            }
        }
        self.update_buffer_charge(conn_id, transport);
        let under_pressure = self.budget.is_under_pressure();
        let Some(conn) = self.conns.get(conn_id) else { return };
        if conn.is_finished() {
            return self.close(conn_id, None, transport);
        }
        let can_resume = conn.blocked_on == BlockedOn::UnsentReplies
            && conn.may_start_request(&self.limits, under_pressure);
        if conn.unsent_bytes == 0
            && !conn.reply_awaits_memory
            && (conn.has_watch_backlog || conn.ready_reply().is_some())
        {
            self.queue_for_writing(conn_id);
        }
        if can_resume {
            mutant!(KeepPaused, self.unblock_conn(conn_id) => ());
        }
    }

    /// True if the next reply of a connection is ready and may be sent now. If there is no memory
    /// for the reply, the connection starts to wait for memory.
    fn may_reply(&mut self, conn_id: ConnId) -> bool {
        let buffer_limit = self.budget.buffer_limit(self.limits.max_unsent_bytes);
        let can_send = |conn: &&mut Conn| {
            conn.unsent_bytes < buffer_limit && !conn.reply_awaits_memory && !conn.has_watch_backlog
        };
        let Some(conn) = self.conns.get_mut(conn_id).filter(can_send) else { return false };
        let Some(bytes) = conn.ready_reply().map(|(request, _)| request.bytes) else {
            return false;
        };
        let is_large = bytes > MAX_UNRESERVED_BYTES.max(self.budget.max_overtaking_bytes());
        let is_reserved = conn.reply_reservation >= bytes.min(self.limits.page_reservation_bytes());
        conn.reply_awaits_memory =
            is_large && !is_reserved && !self.budget.has_space_for_reply(bytes);
        if conn.reply_awaits_memory {
            // Keeping a smaller reservation while waiting could cause a deadlock.
            conn.reply_reservation = 0;
            self.memory_waiters.push_back(conn_id);
        }
        !conn.reply_awaits_memory
    }

    /// Measures the buffers of a connection, and updates the connection's memory usage.
    pub(super) fn update_buffer_charge(&mut self, conn_id: ConnId, transport: &mut impl Transport) {
        if self.conns.get(conn_id).is_some() {
            let buffer_bytes = transport.buffer_bytes(conn_id, self.budget.is_under_pressure());
            self.update_charge(conn_id, Some(buffer_bytes));
        }
    }
}

/// A watch that this process itself has requested ends with its first reply. To get further
/// changes, the caller must repeat the request.
fn make_watch_one_shot(mut result: RequestResult<Response>) -> RequestResult<Response> {
    if let RequestResult::Done { response: Response::Changes(report), .. } = &mut result
        && report.status == WatchStatus::Live
    {
        report.status = WatchStatus::MustResume;
    }
    result
}
