//! Decides whether a request is refused, must wait, or starts, and passes it on.

use super::Service;
use super::WatcherId;
use super::access::operations::{
    access_command, command_name, deleted_subtree, has_acl_check, query_as, query_name,
    without_sequence,
};
use super::access::requests::is_checked_by_store;
use super::budget::MAX_UNRESERVED_BYTES;
use super::conn::{
    BlockedOn, Conn, ConnPurpose, MAX_UNTHROTTLED_TXN_STEPS, MemoryGrantOrder, PendingRequest,
    ReceivedRequest, ServiceLevel, UnansweredTotals, WrittenValues,
};
use super::limits::{MAX_LISTS_BEHIND_WRITES, NodeBacklog};
use super::resuming::is_resume;
use super::transport::{Freshness, Transport};
use super::zookeeper::lists::list_growth_bytes;
use super::zookeeper::requests::ZkInterruption;
use crate::api::{CallerId, Command, Op, Query, Refusal, RequestResult, ZkQuery, ZkRead};
use crate::store::MAX_VALUE_BYTES;
use alloc::boxed::Box;
use zabkeeper_core::types::{ConnId, Instant, Operation, ReadLevel, slot_index};

/// Work of measuring a page, in small requests. It also limits the pages per loop iteration that
/// could outgrow their reservations before the replica reads them.
const PAGE_SIZING_WORK_UNITS: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RequestStartOutcome {
    /// The request is in its connection's pipeline, possibly with a refusal as its result.
    Started,
    Blocked,
}

/// What a request costs beyond its size.
#[derive(Clone, Copy, Debug, Default)]
struct RequestCost {
    txn_steps: usize,
    implicit_key_count: usize,
    /// True if memory is reserved for the reply.
    has_paged_reply: bool,
    is_list: bool,
    /// Size of a list that is too small for a reservation.
    list_bytes: usize,
    is_bulk_write: bool,
    list_growth_bytes: usize,
    pipelined_list_bytes: usize,
}

impl Service {
    /// Starts a request, or blocks its connection if the request must wait.
    pub(super) fn start_request(
        &mut self,
        conn_id: ConnId,
        mut request: ReceivedRequest,
        transport: &mut impl Transport,
    ) -> RequestStartOutcome {
        let is_zookeeper = self.conns.get(conn_id).is_some_and(|conn| conn.protocol.is_zookeeper());
        if is_zookeeper {
            match self.translate_zookeeper_request(conn_id, &mut request, transport) {
                Ok(()) => {}
                Err(ZkInterruption::Blocked(reason)) => {
                    self.block_conn(conn_id, reason, Some(request));
                    return RequestStartOutcome::Blocked;
                }
                Err(ZkInterruption::Failed(fault)) => {
                    self.close_after_replies(conn_id, Some(fault));
                    return RequestStartOutcome::Blocked;
                }
            }
        }
        self.start_operation(conn_id, request, transport)
    }

    fn start_operation(
        &mut self,
        conn_id: ConnId,
        mut request: ReceivedRequest,
        transport: &mut impl Transport,
    ) -> RequestStartOutcome {
        let Some(conn) = self.conns.get(conn_id) else { return RequestStartOutcome::Blocked };
        let is_caught_up = self.access.freshness == Freshness::CaughtUp;
        if !(is_caught_up && is_checked_by_store(conn, request.inbound.op.as_ref().ok()))
            && let Err(reason) = self.check_access(conn_id, &mut request, transport)
        {
            self.block_conn(conn_id, reason, Some(request));
            return RequestStartOutcome::Blocked;
        }
        self.start_permitted_operation(conn_id, request, transport)
    }

    fn start_permitted_operation(
        &mut self,
        conn_id: ConnId,
        mut request: ReceivedRequest,
        transport: &mut impl Transport,
    ) -> RequestStartOutcome {
        let op = request.inbound.op.as_ref().ok();
        if !op.is_some_and(Op::is_about_node) {
            self.try_upgrade_status_only(conn_id);
            // A probe or a refused request is answered without a slot.
            if op.is_some() {
                self.take_slot_of_busiest_addr(conn_id, transport);
            }
        }
        let lost_session =
            op.filter(|op| is_resume(op)).and_then(|op| self.on_resume(conn_id, op, transport));
        let Some(conn) = self.conns.get_mut(conn_id) else { return RequestStartOutcome::Blocked };
        if conn.purpose != ConnPurpose::Client {
            let is_poller = matches!(op, Some(Op::Status)) && !transport.is_subscribed(conn_id);
            conn.purpose = if is_poller { ConnPurpose::StatusPoller } else { ConnPurpose::Client };
            if is_poller && conn.level == ServiceLevel::Full {
                self.slots.status_pollers.insert(conn_id, conn.client_ip);
            } else {
                self.slots.status_pollers.remove(&conn_id);
            }
        }
        let session = op.and_then(Op::session);
        let mut caller = conn.access.caller();
        if let Some(session) = session {
            if conn.session != Some(session) && transport.access().may_use_session(caller, session)
            {
                conn.session = Some(session);
            }
            conn.last_keepalive = self.now;
        }
        conn.input.share_confirmation(&mut request.inbound);
        let is_pipelined = !conn.pipeline.is_empty();
        if let Ok(op) = &request.inbound.op
            && let Some(conn) = self.conns.get(conn_id)
            && let Some(refusal) = self.conn_refusal(conn, op).or_else(|| self.node_refusal(op))
        {
            request.inbound.op = Err(Box::new(RequestResult::Refused(refusal)));
        }
        let cost = match self.admit(conn_id, &request, transport) {
            Ok(cost) => cost,
            Err(reason) => {
                self.block_conn(conn_id, reason, Some(request));
                return RequestStartOutcome::Blocked;
            }
        };
        // This sends the connection to the end of the queue, so that costly clients alternate.
        self.work_units_done += cost.implicit_key_count;
        let is_any_list = cost.is_list || cost.pipelined_list_bytes > 0;
        if is_any_list {
            self.work_units_done += self.limits.list_work_units();
        }
        if let Some(attachment) = lost_session
            && let Ok(op) = &mut request.inbound.op
        {
            (caller, *op) = self.end_instead_of_resume(conn_id, attachment);
        }

        // A connection may always have one request in progress, so the first one needs no lookup.
        let read_value_bytes = match &request.inbound.op {
            Ok(op) if is_pipelined => self.read_value_bytes(conn_id, op, transport),
            _ => 0,
        };
        let mut pending = PendingRequest {
            wire_id: request.inbound.id,
            request_id: self.outbox.last_request_id(),
            session,
            started_at: self.now,
            memory_bytes: request.inbound.bytes + cost.list_bytes,
            has_paged_reply: cost.has_paged_reply,
            txn_steps: cost.txn_steps,
            implicit_key_count: cost.implicit_key_count,
            is_list: cost.is_list,
            list_growth_bytes: u32::try_from(cost.list_growth_bytes).unwrap_or(u32::MAX),
            pipelined_list_bytes: cost.pipelined_list_bytes,
            read_value_bytes: u32::try_from(read_value_bytes).unwrap_or(u32::MAX),
            ..PendingRequest::default()
        };
        self.dispatch(conn_id, caller, request, &mut pending, transport);
        if pending.result.is_some() {
            self.queue_for_writing(conn_id);
        }
        match self.conns.get_mut(conn_id) {
            Some(conn) if !conn.protocol.is_zookeeper() => conn.add_request(pending),
            _ => self.add_zookeeper_request(conn_id, pending),
        }
        let has_large_reply = is_any_list || read_value_bytes > MAX_UNRESERVED_BYTES;
        if cost.implicit_key_count > 0 || has_large_reply || cost.is_bulk_write {
            self.update_resource_charge(conn_id);
        }
        RequestStartOutcome::Started
    }

    /// Gives a status-only connection a client slot, if one is free. So its client need not
    /// reconnect to send other requests.
    pub(super) fn try_upgrade_status_only(&mut self, conn_id: ConnId) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        if !conn.is_status_only() {
            return;
        }
        if self.slots.try_acquire(conn.client_ip) {
            conn.level = ServiceLevel::Full;
            self.slots.remove_status_only(conn_id);
        }
    }

    /// The reason to refuse a request on this connection, if there is one.
    fn conn_refusal(&self, conn: &Conn, op: &Op) -> Option<Refusal> {
        if conn.is_status_only() && !op.is_about_node() {
            return Some(Refusal::Full);
        }
        if conn.input.has_timed_out_without_leader()
            && self.backlog.is_leaderless
            && let Op::Read { query, level } = op
            && query.is_paged()
            && !self.is_fresh_enough(query.effective_level(*level))
        {
            return Some(Refusal::NoLeader);
        }
        None
    }

    /// The reason to refuse a request regardless of its origin, if there is one.
    pub(super) fn node_refusal(&self, op: &Op) -> Option<Refusal> {
        match op {
            Op::Status
            | Op::Operator(_)
            | Op::ZooKeeper(_)
            | Op::Authenticate(_)
            | Op::SessionClients(_) => None,
            _ if self.is_stopping => Some(Refusal::Stopping),
            Op::Write(command @ Command::Undelete(_)) => {
                let is_too_large = command.max_value_bytes() > self.limits.max_value_bytes;
                is_too_large.then_some(Refusal::TooLarge)
            }
            // The data of ZooKeeper's clients is checked when their requests are translated.
            Op::Write(command)
                if command.max_value_bytes() > self.limits.max_value_bytes.min(MAX_VALUE_BYTES)
                    && !matches!(without_sequence(command), Command::ZooKeeper(_)) =>
            {
                Some(Refusal::TooLarge)
            }
            Op::Write(command) if !self.supports_acl_checks && has_acl_check(command) => {
                Some(Refusal::Unsupported)
            }
            Op::Write(_) | Op::Read { .. } => None,
        }
    }

    /// Returns the cost of a request that may start now, or what the request must wait for.
    fn admit(
        &mut self,
        conn_id: ConnId,
        request: &ReceivedRequest,
        transport: &mut impl Transport,
    ) -> Result<RequestCost, BlockedOn> {
        match &request.inbound.op {
            Ok(Op::Write(command)) => {
                self.admit_write(conn_id, command, request.inbound.bytes, transport)
            }
            Ok(Op::Read { query, level }) if query.is_paged() => {
                // Reserve memory last, so that none is occupied during the wait for a leader.
                self.require_fresh_state(conn_id, query.effective_level(*level), request.deadline)?;
                let full_page_bytes = self.limits.page_reservation_bytes();
                self.reserve_page_memory(conn_id, query, full_page_bytes, transport)?;
                Ok(RequestCost { has_paged_reply: true, ..RequestCost::default() })
            }
            Ok(Op::Read { query: query @ Query::ZooKeeper(read), level }) => {
                self.require_fresh_state(conn_id, *level, request.deadline)?;
                self.admit_zookeeper_read(conn_id, query, read, transport)
            }
            _ => Ok(RequestCost::default()),
        }
    }

    /// A list cannot be paged, so a large one reserves memory for its whole size. Small
    /// lists need no reservation, so that a connection can pipeline them. A scan counts as a large
    /// list: committed entries wait behind it, so a connection may have only one in progress.
    /// Behind writes, each wait would take a round trip, so lists are pipelined while they fit.
    fn admit_zookeeper_read(
        &mut self,
        conn_id: ConnId,
        query: &Query,
        read: &ZkQuery,
        transport: &mut impl Transport,
    ) -> Result<RequestCost, BlockedOn> {
        let is_scan = match read.read {
            ZkRead::GetChildren(_) | ZkRead::GetEphemerals(_) | ZkRead::GetAcl(_) => false,
            ZkRead::GetAllChildrenNumber(_) | ZkRead::Multi(_) => true,
            _ => return Ok(RequestCost::default()),
        };
        let pending = self.unanswered_totals(conn_id);
        let follows_writes = pending.write_bytes > 0;
        // A multiRead can repeat what a write adds hundreds of times, so its present size says little.
        let may_grow_too_much = follows_writes
            && (matches!(read.read, ZkRead::Multi(_))
                || self.budget.total.list_count >= MAX_LISTS_BEHIND_WRITES);
        let cost = RequestCost { is_list: true, ..RequestCost::default() };
        let list_bytes = self.page_bytes(conn_id, query, transport).min(read.max_reply_bytes);
        let large_bytes = self.limits.large_request_bytes();
        if !is_scan
            && !may_grow_too_much
            && list_bytes <= self.budget.buffer_limit_bytes(large_bytes)
            && pending.request_bytes < self.limits.max_unsent_bytes
        {
            return Ok(RequestCost { list_bytes, ..cost });
        }
        if follows_writes
            && let Some(bytes) =
                self.admit_pipelined_list(conn_id, &read.read, list_bytes, transport)
        {
            return Ok(RequestCost { pipelined_list_bytes: bytes, ..RequestCost::default() });
        }
        if may_grow_too_much {
            return Err(BlockedOn::UnsentReplies);
        }
        self.reserve_page_memory(conn_id, query, list_bytes, transport)?;
        Ok(RequestCost { has_paged_reply: true, ..cost })
    }

    fn unanswered_totals(&self, conn_id: ConnId) -> UnansweredTotals {
        self.conns.get(conn_id).map(|conn| *conn.pipeline.unanswered()).unwrap_or_default()
    }

    fn admit_write(
        &mut self,
        conn_id: ConnId,
        command: &Command,
        bytes: usize,
        transport: &mut impl Transport,
    ) -> Result<RequestCost, BlockedOn> {
        if self.limits.is_backlog_too_large(self.backlog) {
            return Err(BlockedOn::Disk);
        }
        let txn_steps = command.txn_element_count();
        let pending = self.unanswered_totals(conn_id);
        let is_large_txn =
            txn_steps > 0 && pending.txn_steps + txn_steps > MAX_UNTHROTTLED_TXN_STEPS;
        mutant!(AdmitAllSteps: is_large_txn = false);
        let is_bulk_write =
            !is_large_txn && pending.write_bytes + bytes > self.limits.large_request_bytes();
        let must_wait = if is_large_txn {
            // A waiting transaction is decoded, and needs many times the memory of a started one.
            !self.admits_all_writes(self.backlog) && !self.budget.is_under_pressure()
        } else {
            is_bulk_write && !self.admits_bulk_writes()
        };
        if must_wait {
            return Err(BlockedOn::Disk);
        }
        let implicit_key_count = self.admit_write_keys(conn_id, command, transport)?;
        let list_growth_bytes = list_growth_bytes(command);
        Ok(RequestCost {
            txn_steps,
            implicit_key_count,
            is_bulk_write,
            list_growth_bytes,
            ..RequestCost::default()
        })
    }

    /// A client gets no reply to its pings while its write waits. So the writes of clients with
    /// little data overtake those that would fill the replica's queue.
    fn admits_bulk_writes(&self) -> bool {
        self.budget.total.bulk_write_bytes <= self.bulk_window.limit_bytes()
    }

    /// True if no write must wait. Every node applies writes in the order of the log, so each
    /// transaction in progress delays the writes of all other clients.
    /// Under memory pressure, transactions do not wait for each other.
    pub(super) fn admits_all_writes(&self, backlog: NodeBacklog) -> bool {
        if self.limits.is_backlog_too_large(backlog) || !self.admits_bulk_writes() {
            return false;
        }
        self.budget.total.txn_steps <= self.limits.max_txn_steps()
            || self.budget.is_under_pressure()
    }

    /// True if the state of this node is fresh enough for a read at this level.
    fn is_fresh_enough(&self, level: ReadLevel) -> bool {
        matches!(level, ReadLevel::Local(seen) if seen <= self.applied_revision)
    }

    /// If the state is too old for `level`, sends the replica a read that returns nothing, to learn
    /// when the state is fresh.
    fn require_fresh_state(
        &mut self,
        conn_id: ConnId,
        level: ReadLevel,
        deadline: Instant,
    ) -> Result<(), BlockedOn> {
        if self.is_fresh_enough(level) {
            return Ok(());
        }
        if let Some(conn) = self.conns.get_mut(conn_id)
            && let Some(zookeeper) = conn.protocol.zookeeper_mut()
        {
            // The leader receives the keepalives before a linearizable read, so this renews the lease.
            zookeeper.confirmation_requested_at = self.now;
            self.outbox.keep_alive(conn.session);
        }
        let empty_query = self.empty_query();
        let request_id = self.outbox.submit_read(slot_index(conn_id), deadline, empty_query, level);
        Err(BlockedOn::FreshState(request_id))
    }

    fn reserve_page_memory(
        &mut self,
        conn_id: ConnId,
        query: &Query,
        full_page_bytes: usize,
        transport: &mut impl Transport,
    ) -> Result<(), BlockedOn> {
        let Some(conn) = self.conns.get_mut(conn_id) else { return Ok(()) };
        if !conn.may_start_page(&self.limits, &self.budget) {
            return Err(BlockedOn::UnsentReplies);
        }
        if conn.memory.reply_reservation_bytes() >= full_page_bytes {
            conn.memory.shrink_reply_reservation(full_page_bytes);
            return Ok(());
        }
        if self.memory_waiters.is_empty() && self.budget.may_reserve(full_page_bytes) {
            conn.memory.reserve_for_reply(full_page_bytes, MemoryGrantOrder::InOrder);
            return Ok(());
        }
        // Most pages are far smaller than a full one, and need not wait behind large requests.
        self.work_units_done += PAGE_SIZING_WORK_UNITS;
        let page_bytes = self.page_bytes(conn_id, query, transport);
        let page_bytes = page_bytes.max(MAX_UNRESERVED_BYTES).min(full_page_bytes);
        let Some(conn) = self.conns.get_mut(conn_id) else { return Ok(()) };
        if conn.memory.reply_reservation_bytes() >= page_bytes {
            return Ok(());
        }
        // An earlier reservation is too small if the page has grown. Keeping it while waiting for
        // a larger one could cause a deadlock.
        if !conn.pipeline.has_ready_reply() {
            conn.memory.cancel_reply_reservation();
        }
        Err(BlockedOn::Memory(page_bytes))
    }

    /// Stops reading a connection. `request` is the request that must wait, if it has arrived
    /// completely.
    pub(super) fn block_conn(
        &mut self,
        conn_id: ConnId,
        reason: BlockedOn,
        request: Option<ReceivedRequest>,
    ) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        conn.input.block(reason, request);
        match reason {
            BlockedOn::Disk => self.throttle.wait_for_disk(conn_id),
            BlockedOn::CostlyWrites => self.throttle.wait_for_costly_writes(conn_id),
            BlockedOn::Memory(_) => self.memory_waiters.push(conn_id),
            BlockedOn::Leader => self.zookeeper_availability.wait_for_leader(conn_id),
            BlockedOn::UnsentReplies
            | BlockedOn::FreshState(_)
            | BlockedOn::UserLookup(_)
            | BlockedOn::Handshake => {}
        }
    }

    /// Passes an admitted request to the replica, or answers it. Records either in `pending`.
    fn dispatch(
        &mut self,
        conn_id: ConnId,
        caller: CallerId,
        request: ReceivedRequest,
        pending: &mut PendingRequest,
        transport: &mut impl Transport,
    ) {
        let slot = slot_index(conn_id);
        let credential = self.credential_of(conn_id, caller);
        match request.inbound.op {
            Ok(Op::Write(command)) => {
                // The size of a write does not count towards the connection's memory usage, since
                // the total size of pending writes has a limit of its own.
                pending.memory_bytes = 0;
                pending.is_write = true;
                pending.needs_quorum = true;
                pending.write_bytes = request.inbound.bytes;
                pending.operation = command_name(&command);
                mutant!(CheckedOnReceipt: caller = super::access::requests::caller_after_check_on_receipt(caller, &command, transport.access()));
                mutant!(CheckedOnReceipt: credential = self.credential_of(conn_id, caller));
                let caller = self.logged_caller(caller);
                pending.request_id =
                    self.outbox.submit_write(slot, request.deadline, caller, credential, &command);
                if WrittenValues::may_have_large_value(pending.write_bytes)
                    && let Some(conn) = self.conns.get_mut(conn_id)
                {
                    conn.pipeline.written_values.add(pending.request_id, &command);
                }
                if let Some(change) = access_command(&command) {
                    pending.memory_bytes =
                        self.audit_change(conn_id, pending.request_id, change, transport.access());
                } else if let Some(path) = deleted_subtree(&command) {
                    self.audit_recursive_delete(conn_id, path);
                } else if let Command::Session(crate::api::SessionCommand::End(attachment)) =
                    &command
                {
                    self.audit_if_kill(conn_id, *attachment, transport.store());
                }
            }
            Ok(Op::Read { query, level }) => {
                if let Query::Watch { watch, .. } = &query {
                    pending.starts_watch = true;
                    let watcher = WatcherId { conn_id, wire_id: pending.wire_id };
                    let bypasses_acls = transport.access().bypasses_acls(caller);
                    pending.result = self.register_watch(watcher, watch, bypasses_acls);
                }
                if pending.result.is_none() {
                    pending.is_read = true;
                    pending.needs_quorum = !matches!(level, ReadLevel::Local(_));
                    pending.operation = query_name(&query);
                    let query = match credential {
                        Some(credential) => Query::WithCredential(credential, Box::new(query)),
                        None => query_as(caller, query),
                    };
                    pending.request_id =
                        self.outbox.submit_read(slot, request.deadline, query, level);
                }
            }
            Ok(Op::Status) => pending.result = Some(self.status_for(caller, transport)),
            Ok(Op::Operator(operator_request)) => {
                let sender = self.audit_actor(conn_id);
                pending.result = Some(
                    match transport.execute_operator_request_from(
                        conn_id,
                        &sender,
                        *operator_request,
                    ) {
                        Ok(()) => self.status_for(caller, transport),
                        Err(rejection) => *rejection,
                    },
                );
            }
            Ok(Op::Authenticate(_)) => {
                pending.result = Some(self.authentication_result(conn_id, transport.access()));
            }
            Ok(Op::SessionClients(sessions)) => {
                pending.result = Some(self.session_clients_for(caller, &sessions, transport));
            }
            // Only a connection that was not marked as ZooKeeper's gets here.
            Ok(Op::ZooKeeper(_)) => {
                pending.result = Some(RequestResult::Refused(Refusal::Unsupported))
            }
            Err(result) => pending.result = Some(*result),
        }
    }
}
