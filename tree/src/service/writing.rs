//! Replies to clients: their order, and when they are encoded and sent.

use super::budget::MAX_UNRESERVED_BYTES;
use super::conn::{BlockedOn, PendingRequest};
use super::outbox::{LOCAL_REQUEST_SLOT, conn_slot_of};
use super::transport::{Freshness, Reply, Transport};
use super::{Service, WatcherId};
use crate::api::{AccessError, AccessResponse, RequestResult, Response, SessionError};
use zabkeeper_core::types::{ConnId, Instant, RequestId};

impl Service {
    /// Processes the replica's result for a request.
    pub fn on_result(&mut self, request_id: RequestId, mut result: RequestResult<Response>) {
        if let RequestResult::Done { revision, .. } = &result {
            self.applied_revision = self.applied_revision.max(*revision);
        }
        let slot = conn_slot_of(request_id);
        if let RequestResult::Done { response: Response::AuditedAcl(_), .. } = &result {
            result = self.extract_acl_denial(self.conns.id_at_slot(slot), request_id, result);
        }
        match &result {
            RequestResult::Done { response: Response::Audited(audited), .. } => {
                if audited.0.is_enforced && self.repeat_local_write_with_caller(request_id) {
                    return;
                }
                result = self.extract_denial(self.conns.id_at_slot(slot), request_id, result);
            }
            RequestResult::Done { response: Response::Access(response), .. }
                if **response == AccessResponse::Failed(AccessError::UnknownCredentials)
                    && slot != LOCAL_REQUEST_SLOT =>
            {
                result = self.refuse_revoked_credential(self.conns.id_at_slot(slot), request_id);
            }
            _ => {}
        }
        self.access.audit.on_result(request_id, &result);
        if slot == LOCAL_REQUEST_SLOT {
            self.on_local_result(request_id, result);
            return;
        }
        // If a new connection has taken the slot of a closed one, the result is dropped: the new
        // connection has no request with this id.
        let Some(conn_id) = self.conns.id_at_slot(slot) else { return };
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        if conn.renewal_read() == Some(request_id) {
            self.on_renewal_result(conn_id, &result);
            return;
        }
        if conn.input.awaited_read() != Some(request_id) {
            self.complete_request(conn_id, request_id, result);
            return;
        }
        if conn.input.blocked_on() == Some(BlockedOn::FreshState(request_id)) {
            if let Some(zookeeper) = conn.protocol.zookeeper_mut()
                && matches!(result, RequestResult::Done { .. })
            {
                zookeeper.on_confirmed(zookeeper.confirmation_requested_at);
            }
            conn.input.on_fresh_state_result(result);
        } else if matches!(result, RequestResult::Done { .. }) {
            conn.access.on_looked_up();
            self.access.freshness = Freshness::CaughtUp;
        } else {
            conn.input.reject_waiting_request(result);
        }
        self.queue_for_reading(conn_id);
    }

    fn complete_request(
        &mut self,
        conn_id: ConnId,
        request_id: RequestId,
        mut result: RequestResult<Response>,
    ) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        let Some(&PendingRequest {
            wire_id,
            session,
            started_at,
            is_write,
            write_bytes,
            has_paged_reply,
            pipelined_list_bytes,
            starts_watch,
            implicit_key_count: implicit_keys,
            ..
        }) = conn.pipeline.find_unanswered(request_id)
        else {
            return;
        };
        // Further data from the client must not keep a lost session alive. But the connection may
        // have switched to another session since this request.
        if reports_lost_session(&result) && conn.session == session {
            conn.session = None;
        }
        let is_zookeeper = conn.protocol.is_zookeeper();
        // When the request started, this node may not have known whose session it is.
        if self.access.policy.is_enforced()
            && matches!(result, RequestResult::Done { response: Response::Session(Ok(_)), .. })
            && conn.session.is_none()
            && !is_zookeeper
        {
            conn.session = session;
            conn.last_keepalive = self.now;
        }
        // A refusal or a timeout does not show how long a write takes.
        if is_write && matches!(result, RequestResult::Done { .. }) {
            self.bulk_window.on_write_done(write_bytes, started_at);
        }
        if implicit_keys > self.limits.max_unthrottled_write_keys() {
            self.on_costly_write_result(implicit_keys, &result);
        }
        if starts_watch {
            self.subscribe_watch(WatcherId { conn_id, wire_id }, &result);
        }
        if pipelined_list_bytes > 0 && !self.keep_pipelined_list(conn_id, request_id, &result) {
            return;
        }
        if is_zookeeper && !self.prepare_zookeeper_reply(conn_id, request_id, &mut result) {
            return;
        }
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        // The leader receives the keepalives before a write.
        if is_write && let Some(zookeeper) = conn.protocol.zookeeper_mut() {
            zookeeper.on_confirmed(started_at);
        }
        conn.pipeline.set_result(request_id, result);
        let is_ready = conn.pipeline.has_ready_reply();
        let has_large_lists = is_zookeeper
            && conn.pipeline.unencoded_reply_bytes() > self.limits.large_request_bytes();
        if is_ready {
            self.queue_for_writing(conn_id);
        } else if has_paged_reply && conn.input.blocked_on() == Some(BlockedOn::UnsentReplies) {
            self.queue_for_reading(conn_id);
        }
        if !is_ready || has_large_lists {
            // A reply that must wait until an earlier one is sent counts towards the connection's
            // memory usage. ZooKeeper's lists count at once, because not all have a reservation.
            self.update_resource_charge(conn_id);
        }
    }

    /// Must be called when the socket of a connection accepts data again.
    pub fn on_writable(&mut self, conn_id: ConnId) {
        if self.conns.get(conn_id).is_some_and(|conn| conn.output.has_unsent_bytes()) {
            self.queue_for_writing(conn_id);
        }
    }

    pub(super) fn queue_for_writing(&mut self, conn_id: ConnId) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        if conn.output.is_queued() {
            return;
        }
        conn.output.mark_queued();
        if conn.protocol.has_watch_backlog() {
            self.write_queue.lagging_conns.push_back(conn_id);
        } else {
            self.write_queue.conns.push_back(conn_id);
        }
    }

    /// Reports changes to watches and sends replies, until the current iteration of the event loop
    /// has used up its time. Serves the connections whose watches have a backlog last.
    pub fn write_replies(&mut self, now: Instant, transport: &mut impl Transport) {
        self.now = now;
        self.refresh_access(transport);
        self.update_read_only_mode(transport);
        self.throttle.begin_pause(now);
        self.bulk_window.update(now, self.budget.total.bulk_write_bytes > 0);
        self.zookeeper_watches.clean_up();
        self.notify_watchers(transport);
        self.serve_write_queue(transport);
        self.serve_lagging_queue(transport);
        mutant!(KeepListingsWaiting => return);
        self.grant_reservations();
    }

    fn serve_write_queue(&mut self, transport: &mut impl Transport) {
        let queued_count = self.write_queue.conns.len();
        for index in 0..queued_count {
            if index > 0 && transport.is_out_of_time() {
                break;
            }
            let Some(conn_id) = self.write_queue.conns.pop_front() else { break };
            self.write_conn(conn_id, self.limits.work_units_per_conn(queued_count), transport);
        }
    }

    fn serve_lagging_queue(&mut self, transport: &mut impl Transport) {
        let queued_count = self.write_queue.lagging_conns.len();
        for index in 0..queued_count {
            if index > 0 && transport.is_out_of_time() {
                break;
            }
            let Some(conn_id) = self.write_queue.lagging_conns.pop_front() else { break };
            self.report_conn_changes(conn_id, transport);
            self.write_conn(conn_id, self.limits.work_units_per_conn(queued_count), transport);
        }
    }

    /// Sends up to `max_replies` of the replies that are ready, as long as the send buffer has
    /// space. Then closes the connection if it is finished, or queues it for further work.
    pub(super) fn write_conn(
        &mut self,
        conn_id: ConnId,
        max_replies: usize,
        transport: &mut impl Transport,
    ) {
        self.sweep_schedule.on_io(self.now);
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        conn.output.mark_dequeued();
        // A watch must report a change before any reply can show it to the same client. So the
        // watches of this connection do not wait for those of other connections.
        let must_report_first = !conn.protocol.has_watch_backlog()
            && conn.pipeline.has_ready_reply()
            && !self.fanout.is_reported_through(self.applied_revision);
        mutant!(ReplyBeforeChange: must_report_first = false);
        let is_zookeeper = conn.protocol.is_zookeeper();
        let awaits_lease = is_zookeeper && self.maybe_renew_lease(conn_id);
        let max_replies = if awaits_lease { 0 } else { max_replies };
        if must_report_first {
            self.report_conn_changes(conn_id, transport);
        }
        for _ in 0..max_replies {
            if is_zookeeper && self.encode_next_event(conn_id, transport) {
                continue;
            }
            if !self.admit_next_reply(conn_id) {
                break;
            }
            self.encode_next_reply(conn_id, transport);
        }
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        if conn.output.has_unsent_bytes() {
            let Some(written) = transport.write(conn_id) else {
                self.close(conn_id, None, transport);
                return;
            };
            conn.on_written(written, self.now);
        }
        self.update_buffer_charge(conn_id, transport);
        self.schedule_after_write(conn_id, awaits_lease, transport);
    }

    /// True if the next reply of a connection is ready and may be encoded now. If there is no
    /// memory for the reply, the connection starts to wait for memory.
    fn admit_next_reply(&mut self, conn_id: ConnId) -> bool {
        let Some(conn) = self.conns.get_mut(conn_id) else { return false };
        let is_buffer_full = conn.output.unsent_bytes()
            >= self.budget.buffer_limit_bytes(self.limits.max_unsent_bytes);
        if is_buffer_full
            || conn.memory.is_reply_waiting_for_memory()
            || conn.protocol.has_watch_backlog()
        {
            return false;
        }
        let Some((request, _)) = conn.pipeline.ready_reply() else { return false };
        let bytes = request.memory_bytes;
        let is_small =
            bytes <= MAX_UNRESERVED_BYTES.max(self.budget.max_out_of_order_grant_bytes());
        let is_reserved = || {
            conn.memory.reply_reservation_bytes() >= self.limits.min_reply_reservation_bytes(bytes)
        };
        if is_small || is_reserved() || self.budget.has_space_for_reply(bytes) {
            return true;
        }
        conn.memory.await_reply_memory();
        self.memory_waiters.push(conn_id);
        false
    }

    fn encode_next_reply(&mut self, conn_id: ConnId, transport: &mut impl Transport) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        let Some((request, result)) = conn.pipeline.ready_reply() else { return };
        let PendingRequest {
            wire_id,
            starts_watch,
            has_paged_reply: is_page,
            memory_bytes: bytes,
            ..
        } = *request;
        let unsent_bytes = transport.reply(conn_id, Reply { id: wire_id, result, is_event: false });
        conn.output.on_encoded(unsent_bytes);
        conn.pipeline.remove_ready_reply();

        let is_large = is_page || bytes > MAX_UNRESERVED_BYTES;
        let has_unneeded_reservation =
            conn.memory.reply_reservation_bytes() > 0 && !conn.needs_reply_reservation();
        if is_large || has_unneeded_reservation {
            conn.memory.consume_reply_reservation();
            self.update_buffer_charge(conn_id, transport);
        }
        if starts_watch {
            self.start_watch_notifications(WatcherId { conn_id, wire_id }, transport);
        }
    }

    fn schedule_after_write(
        &mut self,
        conn_id: ConnId,
        awaits_lease: bool,
        transport: &mut impl Transport,
    ) {
        if self.close_if_finished(conn_id, transport) {
            return;
        }
        let Some(conn) = self.conns.get(conn_id) else { return };
        let has_reply = conn.protocol.has_watch_backlog() || conn.pipeline.has_ready_reply();
        let has_output =
            conn.has_due_event() || (has_reply && !conn.memory.is_reply_waiting_for_memory());
        let can_resume_reading = conn.input.blocked_on() == Some(BlockedOn::UnsentReplies)
            && conn.may_start_request(&self.limits, &self.budget);
        mutant!(KeepPaused: can_resume_reading = false);
        if has_output && !awaits_lease && !conn.output.has_unsent_bytes() {
            self.queue_for_writing(conn_id);
        }
        if can_resume_reading {
            self.queue_for_reading(conn_id);
        }
    }
}

const fn reports_lost_session(result: &RequestResult<Response>) -> bool {
    matches!(
        result,
        RequestResult::Done {
            response: Response::Session(Err(SessionError::Gone | SessionError::Moved)),
            ..
        }
    )
}
