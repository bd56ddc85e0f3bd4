//! The state of one connection. Each part keeps its own fields consistent. [`Conn`] has the rules
//! that depend on several parts.

mod access;
mod input;
mod memory;
mod output;
mod pipeline;
mod protocol;
mod watches;
mod written_values;
mod zookeeper;

pub(super) use access::AccessPolicy;
pub(super) use input::{BlockedOn, ReadState, ReceivedRequest};
pub(super) use memory::MemoryGrantOrder;
pub(super) use pipeline::{PendingRequest, UnansweredTotals};
pub(super) use protocol::Protocol;
pub(super) use watches::{ActiveWatch, ReportingTopic};
pub(super) use written_values::WrittenValues;
pub(super) use zookeeper::{LeaseRenewal, ResultAction, ZkConn, ZkStage};

use super::budget::{MAX_UNRESERVED_BYTES, MemoryBudget, ResourceCharge};
use super::limits::Limits;
use super::transport::{ClientFault, InboundRequest, MAX_REQUEST_TIMEOUT, SocketWriteResult};
use crate::api::Refusal;
use access::ConnAccess;
use core::net::IpAddr;
use input::ConnInput;
use memory::ConnMemory;
use output::ConnOutput;
use pipeline::Pipeline;
use watches::ConnWatches;
use zabkeeper_core::types::{Instant, Micros, RequestId, SessionId};

/// Number of requests that a connection may have in progress even if their replies are expected to
/// be large.
const MIN_PIPELINE_DEPTH: usize = 4;
/// While a connection's unanswered transactions have at most this number of checks and steps, they
/// count as ordinary writes: they neither wait for large transactions nor delay them.
pub(super) const MAX_UNTHROTTLED_TXN_STEPS: usize = 64;

/// The requests that a connection may send.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ServiceLevel {
    /// The connection has one of the client slots.
    Full,
    /// The client can only ask for the node's status, and send the requests of operators.
    StatusOnly,
    /// The client can only try to authenticate.
    Unauthenticated(EvictionRank),
}

/// What the requests of a connection have shown so far.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ConnPurpose {
    Unknown,
    /// It has only asked for the status, as other servers do, and so needs no slot.
    StatusPoller,
    Client,
}

/// Orders the unauthenticated connections. Those in plain text are closed first, because they cost
/// an attacker the least, and cannot authenticate anyway.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct EvictionRank {
    pub(super) is_encrypted: bool,
    pub(super) since: Instant,
}

#[derive(Clone, Debug)]
pub(super) struct Conn {
    pub(super) client_ip: IpAddr,
    pub(super) level: ServiceLevel,
    pub(super) purpose: ConnPurpose,
    pub(super) access: ConnAccess,
    /// The session that last used the connection.
    pub(super) session: Option<SessionId>,
    /// Last time at which the node decided whether the connection's data counts as a keepalive.
    pub(super) last_keepalive: Instant,
    /// Time at which the connection last made progress, for example by receiving or sending data.
    pub(super) last_progress_at: Instant,
    pub(super) input: ConnInput,
    pub(super) pipeline: Pipeline,
    pub(super) output: ConnOutput,
    pub(super) memory: ConnMemory,
    pub(super) protocol: Protocol,
}

/// The reservation for which a connection waits.
#[derive(Clone, Copy, Debug)]
pub(super) struct WantedMemory {
    pub(super) total_bytes: usize,
    /// The part that the connection's buffers do not occupy yet.
    pub(super) missing_bytes: usize,
}

impl Conn {
    pub(super) fn new(client_ip: IpAddr, level: ServiceLevel, now: Instant) -> Self {
        Self {
            client_ip,
            level,
            purpose: ConnPurpose::Unknown,
            access: ConnAccess::default(),
            session: None,
            last_keepalive: Instant::default(),
            last_progress_at: now,
            input: ConnInput::default(),
            pipeline: Pipeline::new(),
            output: ConnOutput::default(),
            memory: ConnMemory::default(),
            protocol: Protocol::Native(ConnWatches::default()),
        }
    }

    pub(super) const fn is_status_only(&self) -> bool {
        matches!(self.level, ServiceLevel::StatusOnly)
    }

    pub(super) const fn is_unauthenticated(&self) -> bool {
        matches!(self.level, ServiceLevel::Unauthenticated(_))
    }

    /// True if an event of a ZooKeeper watch is the next thing to send.
    pub(super) fn has_due_event(&self) -> bool {
        let Protocol::ZooKeeper(conn) = &self.protocol else { return false };
        conn.has_event_before(self.pipeline.oldest_request_id())
    }

    /// The read with which the lease of a ZooKeeper client is being renewed.
    pub(super) fn renewal_read(&self) -> Option<RequestId> {
        Some(self.protocol.zookeeper()?.renewal?.request_id)
    }

    pub(super) fn add_request(&mut self, request: PendingRequest) {
        self.pipeline.push(request);
        // A refused listing needs no memory for its page.
        if !self.needs_reply_reservation() {
            self.memory.cancel_reply_reservation();
        }
    }

    /// True if the connection may still need the memory that is reserved for a large reply.
    pub(super) fn needs_reply_reservation(&self) -> bool {
        self.pipeline.has_pending_page()
            || self.input.has_waiting_request()
            || self.pipeline.has_ready_reply()
    }

    /// True if the connection may start one more request. This depends on the number of its pending
    /// requests, the expected size of their replies, and the free memory. A connection without
    /// pending requests or unsent replies may always start one.
    pub(super) fn may_start_request(&self, limits: &Limits, budget: &MemoryBudget) -> bool {
        if self.pipeline.is_empty() && !self.output.has_unsent_bytes() {
            return true;
        }
        if self.pipeline.len() >= limits.max_pending_requests || self.is_unauthenticated() {
            return false;
        }
        if budget.is_under_pressure() && self.memory.total_bytes() > MAX_UNRESERVED_BYTES {
            return false;
        }
        // A client that pauses keeps the values in its replies alive, so large ones need free memory.
        let known_bytes = self.output.unsent_bytes() + self.pipeline.known_reply_bytes();
        if known_bytes > limits.large_request_bytes()
            && !budget.allows_large_replies(self.output.has_unsent_bytes())
        {
            return false;
        }
        if self.pipeline.len() < MIN_PIPELINE_DEPTH {
            return true;
        }
        let expected_unsent = self.output.unsent_bytes() + self.pipeline.expected_reply_bytes();
        expected_unsent < limits.max_unsent_bytes || self.may_extend_pipeline(limits, budget)
    }

    /// True if the replies wait for a quorum rather than for the client, and there is memory for
    /// more of them. To stop reading would then cost a round trip.
    pub(super) fn may_extend_pipeline(&self, limits: &Limits, budget: &MemoryBudget) -> bool {
        let reply_bytes =
            self.pipeline.expected_reply_bytes().max(self.pipeline.pipelined_list_bytes());
        self.pipeline.unanswered().quorum_request_count > 0
            && self.output.unsent_bytes() < limits.max_unsent_bytes
            && reply_bytes < limits.max_pipeline_bytes()
            && budget.allows_long_pipelines()
    }

    /// The size of a page is known only once it is read, so one page is read at a time.
    pub(super) fn may_start_page(&self, limits: &Limits, budget: &MemoryBudget) -> bool {
        if !self.pipeline.has_pending_page() {
            return true;
        }
        self.pipeline.unanswered().page_count == 0
            && !self.memory.is_reply_waiting_for_memory()
            && self.may_extend_pipeline(limits, budget)
    }

    /// True if the next request must wait until replies are sent. A request that already occupies
    /// memory does not wait: the replies may need this memory before they can be sent, so waiting
    /// could cause a deadlock.
    pub(super) fn must_pause_reading(&self, limits: &Limits, budget: &MemoryBudget) -> bool {
        let occupies_memory =
            self.memory.request_reservation_bytes() > 0 || self.input.has_waiting_request();
        !occupies_memory && !self.may_start_request(limits, budget)
    }

    /// True if all requests of this connection are answered, and all replies are sent.
    pub(super) fn is_drained(&self) -> bool {
        self.pipeline.is_empty()
            && !self.output.has_unsent_bytes()
            && !self.input.has_waiting_request()
    }

    /// True if the connection can be closed: the client sends nothing more, and has received all
    /// replies.
    pub(super) fn is_finished(&self) -> bool {
        let has_read_everything =
            self.input.has_reached_eof() && self.input.state() == ReadState::AwaitingData;
        // The client has turned to another node, whose resume this one must not undo.
        let has_abandoned_handshake = has_read_everything && self.protocol.is_connecting();
        has_abandoned_handshake
            || (has_read_everything || self.protocol.is_closing()) && self.is_drained()
    }

    pub(super) fn compute_charge(&self, limits: &Limits) -> ResourceCharge {
        let mut charge = ResourceCharge {
            used_bytes: self.memory.buffered_or_reserved_bytes()
                + self.input.waiting_request_bytes()
                + self.pipeline.unanswered().request_bytes
                + self.protocol.watch_bytes(),
            reserved_bytes: self.memory.reserved_in_order_bytes(),
            watch_bytes: self.protocol.watch_bytes(),
            unencoded_reply_bytes: self.pipeline.unencoded_reply_bytes(),
            list_count: self.pipeline.unanswered().list_count,
            list_growth_bytes: self.pipeline.unanswered().list_growth_bytes,
            pipelined_list_bytes: self.pipeline.pipelined_list_bytes(),
            expected_reply_bytes: self.pipeline.expected_reply_bytes(),
            known_reply_bytes: self.pipeline.known_reply_bytes(),
            ..ResourceCharge::default()
        };
        // If such a request counted as reserved, it could block the requests on which it depends,
        // and cause a deadlock.
        let may_depend_on_memory = matches!(
            self.input.blocked_on(),
            Some(
                BlockedOn::Memory(_)
                    | BlockedOn::FreshState(_)
                    | BlockedOn::UserLookup(_)
                    | BlockedOn::UnsentReplies
                    | BlockedOn::Leader
                    | BlockedOn::Handshake
            )
        );
        if !may_depend_on_memory {
            charge.reserved_bytes += self.input.waiting_request_bytes();
        }
        if self.output.has_unsent_bytes() {
            // A send buffer keeps its size until the client has read all of it.
            charge.unsent_bytes = self.memory.buffer_bytes().max(self.output.unsent_bytes());
        }
        if self.pipeline.unanswered().txn_steps > MAX_UNTHROTTLED_TXN_STEPS {
            charge.txn_steps = self.pipeline.unanswered().txn_steps;
        }
        if self.pipeline.unanswered().implicit_keys > limits.max_unthrottled_write_keys() {
            charge.costly_write_key_count = self.pipeline.unanswered().implicit_keys;
        }
        if self.pipeline.unanswered().write_bytes > limits.large_request_bytes() {
            charge.bulk_write_bytes = self.pipeline.unanswered().write_bytes;
        }
        charge
    }

    /// Both sizes are 0 if the connection waits for no memory. If a reply and a request both wait,
    /// the reply comes first.
    pub(super) fn wanted_memory(&self) -> WantedMemory {
        if self.memory.is_reply_waiting_for_memory()
            && let Some((request, _)) = self.pipeline.ready_reply()
        {
            return WantedMemory {
                total_bytes: request.memory_bytes,
                missing_bytes: request.memory_bytes,
            };
        }
        let Some(BlockedOn::Memory(total_bytes)) = self.input.blocked_on() else {
            return WantedMemory { total_bytes: 0, missing_bytes: 0 };
        };
        let missing_bytes = if self.input.has_waiting_request() {
            total_bytes
        } else {
            total_bytes.saturating_sub(self.memory.buffer_bytes())
        };
        WantedMemory { total_bytes, missing_bytes }
    }

    /// Reserves the memory for which a connection in [`BlockedOn::Memory`] waits.
    pub(super) fn grant_request_memory(
        &mut self,
        bytes: usize,
        order: MemoryGrantOrder,
        now: Instant,
    ) {
        if self.input.has_waiting_request() {
            self.memory.reserve_for_reply(bytes.max(self.memory.reply_reservation_bytes()), order);
        } else {
            self.memory.reserve_for_request(bytes, order);
        }
        // The time limit for receiving the request does not include the wait for memory.
        self.input.stop_receive_timer();
        self.last_progress_at = now;
    }

    pub(super) fn on_written(&mut self, written: SocketWriteResult, now: Instant) {
        if written.bytes > 0 {
            self.last_progress_at = now;
            if let Protocol::ZooKeeper(conn) = &mut self.protocol {
                conn.last_served_at = now;
            }
        }
        self.output.on_written(written, now);
    }

    /// Returns the deadline of a request that has just arrived. A ZooKeeper client waits for as
    /// long as it gets other replies, so its requests have none of their own.
    pub(super) fn on_received(&mut self, request: &InboundRequest, now: Instant) -> Instant {
        let is_drained = self.is_drained();
        let Protocol::ZooKeeper(conn) = &mut self.protocol else { return request.deadline(now) };
        if is_drained {
            conn.last_served_at = now;
        }
        // The refusal of a request would close the connection before its wait for a leader ends.
        if conn.sync_limit.is_some() && !matches!(conn.stage, ZkStage::Accepted(_)) {
            return Instant::UNTIL_CANCELLED;
        }
        now.after(MAX_REQUEST_TIMEOUT)
    }

    /// Passes the start of each time limit for the client to `postpone`.
    pub(super) fn postpone_timers(&mut self, postpone: impl Fn(&mut Instant) + Copy) {
        postpone(&mut self.last_progress_at);
        postpone(&mut self.last_keepalive);
        self.input.postpone_receive_timer(postpone);
        self.output.postpone_window(postpone);
        if let ServiceLevel::Unauthenticated(rank) = &mut self.level {
            postpone(&mut rank.since);
        }
        if let Some(ZkStage::Accepted(at)) = self.protocol.zookeeper_mut().map(|it| &mut it.stage) {
            postpone(at);
        }
    }

    /// Returns the reason to close the connection, if there is one. The next call may not report
    /// the same fault again.
    pub(super) fn detect_fault(&mut self, now: Instant, limits: &Limits) -> Option<ClientFault> {
        let receive_timeout = self.protocol.stall_limit(limits.receive_timeout);
        let stall_timeout = self.protocol.stall_limit(limits.stall_timeout);
        if let ServiceLevel::Unauthenticated(rank) = self.level
            && now.since(rank.since) > limits.stall_timeout
            && self.pipeline.unanswered_requests().next().is_none()
        {
            self.access.refusal().map(ClientFault::Refused)
        } else if self.is_idle_for_too_long(now, limits) {
            Some(ClientFault::Idle)
        } else if self.input.check_receive_timeout(now, receive_timeout) {
            Some(ClientFault::IncompleteRequest)
        } else if self.output.check_slow_reader(
            now,
            stall_timeout,
            limits.min_read_bytes_per_second,
        ) {
            Some(ClientFault::SlowReader)
        } else if self.has_waited_too_long_for_reply(now) {
            Some(ClientFault::Refused(Refusal::TimedOut))
        } else {
            None
        }
    }

    /// True if a request of a ZooKeeper client may wait through a stall. The client will rely on its
    /// session from the time of the reply, and may send no ping until then.
    pub(super) fn may_get_late_reply(&self) -> bool {
        let Protocol::ZooKeeper(conn) = &self.protocol else { return false };
        conn.sync_limit.is_some() && self.pipeline.unanswered_requests().next().is_some()
    }

    /// True if a ZooKeeper client should try another node, since this one has had no leader for
    /// `duration`.
    pub(super) fn has_waited_too_long_for_leader(
        &self,
        now: Instant,
        duration: Micros,
        limits: &Limits,
    ) -> bool {
        mutant!(PingWithoutLeader => return false);
        let Protocol::ZooKeeper(conn) = &self.protocol else { return false };
        if conn.is_read_only() {
            return false;
        }
        if matches!(conn.stage, ZkStage::Established(_)) && conn.is_session_in_doubt(now) {
            return true;
        }
        if let (ZkStage::Established(_), Some(sync_limit)) = (conn.stage, conn.sync_limit) {
            // A reply vouches for the session for two ping intervals. A client that has no timer of
            // its own must learn then that it cannot rely on the session any more.
            let is_reply_too_old = duration >= conn.ping_interval()
                && now.since(conn.last_answered_at).get() >= 2 * conn.ping_interval().get();
            return is_reply_too_old || duration >= sync_limit;
        }
        let has_sent_handshake =
            !matches!(conn.stage, ZkStage::Accepted(_)) || self.input.has_waiting_request();
        has_sent_handshake && duration >= limits.leader_wait.min(conn.ping_interval())
    }

    /// True if a ZooKeeper client has received nothing for its session timeout. It has given up by
    /// then, but the node may not read the connection, and would keep the session alive.
    fn has_waited_too_long_for_reply(&self, now: Instant) -> bool {
        let Protocol::ZooKeeper(conn) = &self.protocol else { return false };
        let waits_for_node = !self.is_drained() && !self.output.has_unsent_bytes();
        waits_for_node && now.since(conn.last_served_at) > conn.session_timeout
    }

    fn is_idle_for_too_long(&self, now: Instant, limits: &Limits) -> bool {
        let idle_time = now.since(self.last_progress_at);
        if self.is_status_only() && idle_time.get() > limits.stall_timeout.get() / 2 {
            return true;
        }
        match &self.protocol {
            Protocol::Native(watches) => {
                let is_idle = self.is_drained()
                    && watches.is_empty()
                    && self.input.state() != ReadState::Queued;
                is_idle && idle_time > limits.idle_timeout
            }
            Protocol::ZooKeeper(conn) => {
                let is_overdue = match conn.stage {
                    ZkStage::Accepted(at) => now.since(at) > limits.stall_timeout,
                    ZkStage::Connecting => false,
                    ZkStage::Established(_) | ZkStage::ReadOnly => {
                        now.since(self.last_keepalive) > conn.session_timeout
                    }
                };
                is_overdue && self.pipeline.is_empty() && !self.input.may_have_unhandled_data()
            }
        }
    }

    /// True if the node does not read the connection because its client has not read any replies
    /// after the time `since`.
    pub(super) fn is_blocked_by_client(&self, since: Instant) -> bool {
        self.input.blocked_on() == Some(BlockedOn::UnsentReplies)
            && self.output.has_unsent_bytes()
            && !self.output.is_queued()
            && self.last_progress_at <= since
    }

    /// True if the connection uses much memory, and has made no progress for `min_stall` because it
    /// waits for its client.
    pub(super) fn is_stalled_with_memory(
        &self,
        now: Instant,
        min_stall: Micros,
        limits: &Limits,
    ) -> bool {
        let waits_for_client =
            self.output.waits_for_client() || self.input.awaits_rest_of_request();
        waits_for_client
            && self.memory.total_bytes() > limits.large_request_bytes()
            && now.since(self.last_progress_at) >= min_stall
    }
}
