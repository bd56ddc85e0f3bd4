//! State of one connection: its unanswered requests in order, its watches, and its memory.

use super::budget::{MAX_UNRESERVED_BYTES, ResourceCharge};
use super::limits::Limits;
use super::transport::{ClientFault, InboundRequest, SocketWriteResult};
use crate::api::{RequestResult, Response, Watch};
use crate::types::{Instant, Micros, RequestId, SessionId};
use alloc::collections::{BTreeMap, VecDeque};
use core::mem;
use core::net::IpAddr;

/// Expected size of the first reply on a connection, in bytes.
const INITIAL_REPLY_ESTIMATE_BYTES: usize = 16 << 10;
/// Number of requests that a connection may have in progress even if their replies are expected to
/// be large.
const MIN_PIPELINE_DEPTH: usize = 4;
/// While a connection's unanswered transactions have at most this number of checks and steps, they
/// count as ordinary writes: they neither wait for large transactions nor delay them.
pub(super) const MAX_EXEMPT_TXN_STEPS: usize = 64;
/// Approximate memory of a path with its metadata, or of any small message, in bytes.
const MESSAGE_OVERHEAD_BYTES: usize = 256;

/// What a connection must wait for before it is read again.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum BlockedOn {
    /// The connection waits for nothing: it is read as soon as data arrives.
    #[default]
    Nothing,
    /// The connection waits until some of its replies are sent.
    UnsentReplies,
    /// The next write waits until the disk has caught up, or until other transactions are done.
    Disk,
    /// The next write is costly, and waits until other costly writes are done.
    CostlyWrites,
    /// The connection waits until this number of bytes is reserved for its next request, or for the
    /// reply to that request.
    Memory(usize),
    /// The next request waits until the node's state is recent enough for it. To find out when this
    /// is the case, the service has sent the replica a read with this ticket.
    FreshState(RequestId),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Conn {
    /// IP address of the client. The number of clients with the same address is limited.
    pub(super) addr: Option<IpAddr>,
    /// True if this is a status-only connection: the client can only ask for the node's status.
    pub(super) status_only: bool,
    /// True once the client has closed its sending side. The client can still receive replies.
    pub(super) is_read_closed: bool,
    pub(super) blocked_on: BlockedOn,
    /// The next request, if it has arrived but cannot start yet.
    pub(super) next_request: Option<InboundRequest>,
    /// Time by which the next request must start.
    pub(super) start_deadline: Instant,
    /// True if the socket may have unread data.
    pub(super) has_unread_data: bool,
    /// True while the connection is queued for reading.
    pub(super) is_read_queued: bool,
    /// True while the connection is queued for writing.
    pub(super) is_write_queued: bool,
    /// True while the next reply waits for memory.
    pub(super) reply_awaits_memory: bool,
    /// The session that last used the connection.
    pub(super) session: Option<SessionId>,
    /// Last time at which the node decided whether the connection's data counts as a keepalive.
    pub(super) last_keepalive: Instant,
    /// True once a listing has timed out waiting for a leader. Until there is a leader, further
    /// listings are refused immediately.
    pub(super) timed_out_without_leader: bool,
    /// Requests whose replies have not been sent, oldest first.
    pub(super) requests: VecDeque<PendingRequest>,
    /// Watches, by the ids that the client gave them.
    pub(super) watches: BTreeMap<u64, ActiveWatch>,
    /// True if a watch has changes to report for which the send buffer had no space.
    pub(super) has_watch_backlog: bool,
    /// Size of the connection's buffers in bytes, as reported by the transport.
    pub(super) buffer_bytes: usize,
    /// Memory reserved for a large request, in bytes.
    pub(super) request_reservation: usize,
    /// Memory reserved for a large reply, in bytes.
    pub(super) reply_reservation: usize,
    /// True if the last reservation overtook others.
    pub(super) has_overtaken: bool,
    /// True from the start of a listing until its page is in the send buffer.
    pub(super) is_listing: bool,
    pub(super) watch_bytes: usize,
    /// Memory of the requests in progress, in bytes.
    request_bytes: usize,
    /// Memory of the replies that are not encoded yet, in bytes.
    pub(super) unencoded_reply_bytes: usize,
    /// Number of checks and steps in unanswered transactions.
    pub(super) txn_steps: usize,
    /// Number of keys that unanswered writes touch beyond those that they name.
    pub(super) implicit_keys: usize,
    /// Moving average of a reply's size, in bytes.
    avg_reply_bytes: usize,
    /// Memory usage of the connection, as counted in the memory budget.
    pub(super) charge: ResourceCharge,
    /// Number of bytes in the send buffer.
    pub(super) unsent_bytes: usize,
    /// Time at which the connection last made progress, for example by receiving or sending data.
    pub(super) last_progress_at: Instant,
    /// Time at which the first part of an incomplete request arrived.
    pub(super) partial_request_since: Option<Instant>,
    /// Measures how fast the client reads its replies: the start of the current interval, the bytes
    /// sent since then, and the bytes left after the last write. `None` if nothing is left to send.
    send_window: Option<(Instant, usize, usize)>,
    /// True once [`Conn::needs_write_probe`] has asked for an attempt to write.
    has_probed_write: bool,
}

/// A request whose reply has not been sent.
#[derive(Clone, Debug, Default)]
pub(super) struct PendingRequest {
    pub(super) wire_id: u64,
    pub(super) request_id: RequestId,
    /// The session to which the request belongs.
    pub(super) session: Option<SessionId>,
    /// True if the reply starts a watch.
    pub(super) starts_watch: bool,
    /// True if the reply is a page of a listing.
    pub(super) is_page: bool,
    /// The reply, once it is known.
    pub(super) result: Option<RequestResult<Response>>,
    /// Memory of the reply in bytes, or of the request while the reply is unknown.
    pub(super) bytes: usize,
    /// Number of checks and steps, if the request is a transaction.
    pub(super) txn_steps: usize,
    /// Number of keys that a write touches beyond those that it names.
    pub(super) implicit_keys: usize,
}

#[derive(Clone, Debug)]
pub(super) struct ActiveWatch {
    pub(super) watch: Watch,
    /// Id of this watch's topic, which collects the changes for all watches with the same keys and
    /// options. `None` until the node has set the watch.
    pub(super) topic_id: Option<u64>,
    /// True once the reply that starts the watch is in the send buffer.
    pub(super) is_started: bool,
}

impl ActiveWatch {
    /// Approximate memory of the watch in bytes, including its entry in the index of topics.
    pub(super) fn memory_bytes(&self) -> usize {
        MESSAGE_OVERHEAD_BYTES + 2 * self.watch.path.as_str().len()
    }
}

impl Conn {
    pub(super) fn new(addr: IpAddr, status_only: bool, now: Instant) -> Self {
        Self {
            addr: Some(addr),
            status_only,
            last_progress_at: now,
            avg_reply_bytes: INITIAL_REPLY_ESTIMATE_BYTES,
            ..Self::default()
        }
    }

    /// Adds a request, which may already have a reply.
    pub(super) fn add_request(&mut self, request: PendingRequest) {
        let bytes = request
            .result
            .as_ref()
            .map_or(MESSAGE_OVERHEAD_BYTES + request.bytes, reply_memory_bytes);
        *if request.result.is_some() {
            &mut self.unencoded_reply_bytes
        } else {
            &mut self.request_bytes
        } += bytes;
        self.is_listing |= request.is_page;
        self.txn_steps += request.txn_steps;
        self.implicit_keys += request.implicit_keys;
        self.requests.push_back(PendingRequest { bytes, ..request });
        // A refused listing needs no memory for its page.
        if !self.needs_reply_reservation() {
            self.reply_reservation = 0;
        }
    }

    /// Finds the unanswered request with this ticket. `requests` is sorted by ticket.
    pub(super) fn find_unanswered(&mut self, request_id: RequestId) -> Option<&mut PendingRequest> {
        let index = self.requests.partition_point(|request| request.request_id < request_id);
        self.requests
            .get_mut(index)
            .filter(|request| request.request_id == request_id && request.result.is_none())
    }

    /// Stores the reply to a request.
    pub(super) fn set_result(&mut self, request_id: RequestId, result: RequestResult<Response>) {
        let Some(request) = self.find_unanswered(request_id) else { return };
        let bytes = reply_memory_bytes(&result);
        let request_bytes = mem::replace(&mut request.bytes, bytes);
        request.result = Some(result);
        let (steps, keys) = (request.txn_steps, request.implicit_keys);
        self.txn_steps -= steps;
        self.implicit_keys -= keys;
        (self.request_bytes, self.unencoded_reply_bytes) =
            (self.request_bytes - request_bytes, self.unencoded_reply_bytes + bytes);
        self.avg_reply_bytes = self.avg_reply_bytes - self.avg_reply_bytes / 8 + bytes / 8;
        mutant!(AnswerAsReady => self.requests.make_contiguous().sort_by_key(|it| it.result.is_none()));
    }

    /// The oldest request, if its reply is ready to be sent.
    pub(super) fn ready_reply(&self) -> Option<(&PendingRequest, &RequestResult<Response>)> {
        let request = self.requests.front()?;
        Some((request, request.result.as_ref()?))
    }

    /// True if the connection may still need the memory that is reserved for a large reply.
    pub(super) fn needs_reply_reservation(&self) -> bool {
        self.is_listing || self.next_request.is_some() || self.ready_reply().is_some()
    }

    /// True if the connection may start one more request. This depends on the number of its open
    /// requests, the expected size of their replies, and the free memory. A connection without open
    /// requests or unsent replies may always start one.
    pub(super) fn may_start_request(&self, limits: &Limits, under_pressure: bool) -> bool {
        let pending_count = self.requests.len();
        let expected_unsent =
            self.unsent_bytes + self.unencoded_reply_bytes + pending_count * self.avg_reply_bytes;
        let uses_too_much = under_pressure && self.memory_bytes() > MAX_UNRESERVED_BYTES;
        let is_within_limits = pending_count < limits.max_pending_requests
            && !uses_too_much
            && (expected_unsent < limits.max_unsent_bytes || pending_count < MIN_PIPELINE_DEPTH);
        is_within_limits || pending_count == 0 && self.unsent_bytes == 0
    }

    /// True if the next request must wait until replies are sent. A request that already occupies
    /// memory does not wait: the replies may need this memory before they can be sent, so waiting
    /// could cause a deadlock.
    pub(super) fn must_pause(&self, limits: &Limits, under_pressure: bool) -> bool {
        self.request_reservation == 0
            && self.next_request.is_none()
            && !self.may_start_request(limits, under_pressure)
    }

    /// True if all requests of this connection are answered, and all replies are sent.
    pub(super) fn is_idle(&self) -> bool {
        self.requests.is_empty() && self.unsent_bytes == 0 && self.next_request.is_none()
    }

    /// True if the connection can be closed: the client sends nothing more, and has received all
    /// replies.
    pub(super) fn is_finished(&self) -> bool {
        self.is_read_closed
            && self.is_idle()
            && !self.is_read_queued
            && self.blocked_on == BlockedOn::Nothing
    }

    pub(super) fn compute_charge(&self, limits: &Limits) -> ResourceCharge {
        let next_request_bytes = self.next_request.as_ref().map_or(0, |request| request.bytes);
        let buffered = self.buffer_bytes.max(self.request_reservation) + self.reply_reservation;
        // In these cases, the request may depend on others that still need memory. If its own
        // memory counted as reserved, it could block them, and cause a deadlock.
        let is_stuck = matches!(
            self.blocked_on,
            BlockedOn::Memory(_) | BlockedOn::FreshState(_) | BlockedOn::UnsentReplies
        );
        // If overtaking reservations counted, a stream of them could keep a large one waiting
        // forever.
        let in_order_bytes =
            if self.has_overtaken { 0 } else { self.request_reservation + self.reply_reservation };
        ResourceCharge {
            used_bytes: buffered + next_request_bytes + self.request_bytes + self.watch_bytes,
            reserved_bytes: in_order_bytes + if is_stuck { 0 } else { next_request_bytes },
            // A send buffer keeps its size until the client has read all of it.
            unsent_bytes: if self.unsent_bytes > 0 {
                self.buffer_bytes.max(self.unsent_bytes)
            } else {
                0
            },
            watch_bytes: self.watch_bytes,
            unencoded_reply_bytes: self.unencoded_reply_bytes,
            txn_steps: if self.txn_steps > MAX_EXEMPT_TXN_STEPS { self.txn_steps } else { 0 },
            costly_keys: if self.implicit_keys > limits.max_exempt_keys() {
                self.implicit_keys
            } else {
                0
            },
        }
    }

    /// Memory that the connection uses, including unsent replies, in bytes.
    pub(super) const fn memory_bytes(&self) -> usize {
        self.charge.used_bytes + self.charge.unencoded_reply_bytes
    }

    /// Memory that the connection waits for, in bytes: the total, and the part that must still be
    /// reserved.
    pub(super) fn wanted_memory(&self) -> (usize, usize) {
        let reply = self
            .ready_reply()
            .filter(|_| self.reply_awaits_memory)
            .map(|(request, _)| request.bytes);
        match (reply, self.blocked_on) {
            (Some(bytes), _) => (bytes, bytes),
            (None, BlockedOn::Memory(bytes)) if self.next_request.is_some() => (bytes, bytes),
            (None, BlockedOn::Memory(bytes)) => (bytes, bytes.saturating_sub(self.buffer_bytes)),
            _ => (0, 0),
        }
    }

    /// Records how much data the socket has accepted, and how much is left to send.
    pub(super) fn on_sent(
        &mut self,
        SocketWriteResult { bytes, unsent }: SocketWriteResult,
        now: Instant,
    ) {
        if bytes > 0 {
            self.last_progress_at = now;
        }
        self.unsent_bytes = unsent;
        self.send_window = match self.send_window {
            _ if unsent == 0 => None,
            Some((since, sent, unsent_before)) if bytes < unsent_before => {
                Some((since, sent + bytes, unsent))
            }
            // The socket has accepted all bytes that were left after the last write, so a new
            // interval for measuring the client's speed begins.
            _ => Some((now, 0, unsent)),
        };
        self.has_probed_write &= self.send_window.is_some_and(|(since, ..)| since < now);
    }

    /// True if the node must try to write, to find out whether the client reads its replies too
    /// slowly. The socket alone does not show this: it reports free space only when much of its
    /// buffer is free.
    pub(super) fn needs_write_probe(&mut self, now: Instant, limits: &Limits) -> bool {
        let send_window = self.send_window.filter(|_| !self.is_write_queued);
        let is_overdue =
            send_window.is_some_and(|(since, ..)| now.since(since) > limits.stall_timeout);
        is_overdue && !mem::replace(&mut self.has_probed_write, true)
    }

    /// Returns the reason to close the connection, if there is one: it is idle, a request has not
    /// arrived completely in time, or the client reads its replies too slowly.
    pub(super) fn detect_fault(&mut self, now: Instant, limits: &Limits) -> Option<ClientFault> {
        let idle_for = now.since(self.last_progress_at);
        let is_idle = self.is_idle() && self.watches.is_empty() && !self.is_read_queued;
        let status_only_expired =
            self.status_only && idle_for.get() > limits.stall_timeout.get() / 2;
        if status_only_expired || is_idle && idle_for > limits.idle_timeout {
            return Some(ClientFault::Idle);
        }
        // The deadline for an incomplete request is suspended while the node does not read from the
        // connection.
        if self.blocked_on != BlockedOn::Nothing || self.is_read_queued {
            self.partial_request_since = self.partial_request_since.map(|_| now);
        }
        if self.partial_request_since.is_some_and(|since| now.since(since) > limits.receive_timeout)
        {
            return Some(ClientFault::IncompleteRequest);
        }
        // While the connection is queued for writing, the delay is caused by the node, not by the
        // client.
        let (since, sent, unsent) = self.send_window.filter(|_| !self.is_write_queued)?;
        let elapsed = now.since(since);
        if elapsed <= limits.stall_timeout {
            return None;
        }
        (self.send_window, self.has_probed_write) = (Some((now, 0, unsent)), false);
        let min_bytes =
            limits.min_read_bytes_per_second as u128 * u128::from(elapsed.get()) / 1_000_000;
        ((sent as u128) < min_bytes).then_some(ClientFault::SlowReader)
    }

    /// True if the node does not read the connection because its client has not read any replies
    /// after the time `since`.
    pub(super) fn is_blocked_by_client(&self, since: Instant) -> bool {
        self.blocked_on == BlockedOn::UnsentReplies
            && self.unsent_bytes > 0
            && !self.is_write_queued
            && self.last_progress_at <= since
    }

    /// True if the connection uses more than `large_bytes` bytes, and has made no progress for
    /// `min_stall` because it waits for its client.
    pub(super) fn is_stalled_with_memory(
        &self,
        now: Instant,
        min_stall: Micros,
        large_bytes: usize,
    ) -> bool {
        let is_being_read = self.blocked_on == BlockedOn::Nothing && !self.is_read_queued;
        let waits_for_client = self.send_window.is_some() && !self.is_write_queued
            || self.partial_request_since.is_some() && is_being_read;
        waits_for_client
            && self.memory_bytes() > large_bytes
            && now.since(self.last_progress_at) >= min_stall
    }
}

/// Approximate memory of a reply that is not encoded yet, in bytes.
pub(super) fn reply_memory_bytes(result: &RequestResult<Response>) -> usize {
    MESSAGE_OVERHEAD_BYTES
        + if let RequestResult::Done { response: answer, .. } = result {
            answer.memory_bytes(MESSAGE_OVERHEAD_BYTES)
        } else {
            0
        }
}
