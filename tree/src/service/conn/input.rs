//! The receiving side of a connection: whether it is read, and the request that waits to start.

use crate::api::{Op, Query, Refusal, RequestResult, Response};
use crate::service::transport::{InboundRequest, SocketReadResult};
use alloc::boxed::Box;
use zabkeeper_core::types::{Instant, Micros, ReadLevel, RequestId, Revision};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum ReadState {
    /// The connection is read as soon as data arrives.
    #[default]
    AwaitingData,
    /// The connection is in the service's read queue.
    Queued,
    Blocked(BlockedOn),
}

/// What a connection must wait for before it is read again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum BlockedOn {
    /// The connection waits until some of its replies are sent.
    UnsentReplies,
    /// The next write waits until the disk has caught up, or until other transactions or bulk
    /// writes are done.
    Disk,
    /// The next write is costly, and waits until other costly writes are done.
    CostlyWrites,
    /// The connection waits until this number of bytes is reserved for its next request, or for the
    /// reply to that request.
    Memory(usize),
    /// The next request waits until the node's state is recent enough for it. To find out when this
    /// is the case, the service has sent the replica a read with this id.
    FreshState(RequestId),
    /// The next request waits until the node knows all users. The id is that of a linearizable read.
    UserLookup(RequestId),
    /// The next request of a ZooKeeper client waits until its session is open.
    Handshake,
    /// The next request of a ZooKeeper client waits until the node has a leader.
    Leader,
}

/// A request that has arrived completely, but has not started.
#[derive(Clone, Debug)]
pub(crate) struct ReceivedRequest {
    pub(crate) inbound: InboundRequest,
    pub(crate) deadline: Instant,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ConnInput {
    state: ReadState,
    may_have_unread_data: bool,
    has_read_socket: bool,
    /// True once the client has closed its sending side. The client can still receive replies.
    has_reached_eof: bool,
    /// Time at which the first part of an incomplete request arrived.
    partial_request_since: Option<Instant>,
    /// The next request, if it could not start immediately.
    waiting_request: Option<ReceivedRequest>,
    /// The level of the last read in [`BlockedOn::FreshState`], and the revision that satisfies it.
    /// The socket has not been read since the node asked, so this holds for all buffered requests.
    confirmation: Option<(ReadLevel, Revision)>,
    /// True once a listing has timed out waiting for a leader. Until there is a leader, further
    /// listings are refused immediately.
    has_timed_out_without_leader: bool,
}

impl ConnInput {
    pub(crate) const fn state(&self) -> ReadState {
        self.state
    }

    pub(crate) const fn blocked_on(&self) -> Option<BlockedOn> {
        match self.state {
            ReadState::Blocked(reason) => Some(reason),
            ReadState::AwaitingData | ReadState::Queued => None,
        }
    }

    /// The read that the service has sent to learn when the waiting request may start.
    pub(crate) const fn awaited_read(&self) -> Option<RequestId> {
        match self.state {
            ReadState::Blocked(BlockedOn::FreshState(id) | BlockedOn::UserLookup(id)) => Some(id),
            _ => None,
        }
    }

    /// True if the connection is queued, and its socket was never read.
    pub(crate) fn awaits_first_read(&self) -> bool {
        self.state == ReadState::Queued && !self.has_read_socket
    }

    /// Ends any wait. The caller must add the connection to the read queue.
    pub(crate) const fn mark_queued(&mut self) {
        self.state = ReadState::Queued;
    }

    pub(crate) fn mark_dequeued(&mut self) {
        if self.state == ReadState::Queued {
            self.state = ReadState::AwaitingData;
        }
    }

    /// Stops reading. `request` is the request that must wait, if it has arrived completely.
    pub(crate) fn block(&mut self, reason: BlockedOn, request: Option<ReceivedRequest>) {
        self.state = ReadState::Blocked(reason);
        self.waiting_request = request;
    }

    /// Drops the waiting request, and ends any wait, since no further request will be read.
    pub(crate) fn discard_input(&mut self) {
        if self.state != ReadState::Queued {
            self.state = ReadState::AwaitingData;
        }
        self.waiting_request = None;
        self.partial_request_since = None;
    }

    pub(crate) const fn may_have_unread_data(&self) -> bool {
        self.may_have_unread_data
    }

    pub(crate) const fn has_reached_eof(&self) -> bool {
        self.has_reached_eof
    }

    pub(crate) const fn on_readable(&mut self) {
        self.may_have_unread_data = true;
    }

    pub(crate) fn on_read(&mut self, result: SocketReadResult) {
        mutant!(ReuseConfirmation, self.discard_confirmation() => ());
        self.may_have_unread_data = result.has_more;
        self.has_read_socket = true;
        if result.is_eof {
            self.has_reached_eof = true;
        }
    }

    /// True if the client may have sent data that the node has not handled yet. A connection that
    /// waits for its own replies counts only if its socket has data.
    pub(crate) const fn may_have_unhandled_data(&self) -> bool {
        match self.state {
            ReadState::AwaitingData | ReadState::Blocked(BlockedOn::UnsentReplies) => {
                self.may_have_unread_data
            }
            ReadState::Queued | ReadState::Blocked(_) => true,
        }
    }

    /// Starts to measure how long an incomplete request takes to arrive, unless that has begun.
    pub(crate) const fn start_receive_timer(&mut self, now: Instant) {
        if self.partial_request_since.is_none() {
            self.partial_request_since = Some(now);
        }
    }

    pub(crate) fn postpone_receive_timer(&mut self, postpone: impl Fn(&mut Instant)) {
        self.partial_request_since.iter_mut().for_each(postpone);
    }

    pub(crate) const fn stop_receive_timer(&mut self) {
        self.partial_request_since = None;
    }

    /// True if the node is ready for the rest of a request, and the client has not sent it.
    pub(crate) fn awaits_rest_of_request(&self) -> bool {
        self.partial_request_since.is_some() && self.state == ReadState::AwaitingData
    }

    /// True if an incomplete request has not arrived within `timeout`. Restarts the timer if the
    /// node itself does not read from the connection.
    pub(crate) fn check_receive_timeout(&mut self, now: Instant, timeout: Micros) -> bool {
        let Some(since) = &mut self.partial_request_since else { return false };
        if self.state != ReadState::AwaitingData {
            *since = now;
        }
        now.since(*since) > timeout
    }

    pub(crate) const fn has_waiting_request(&self) -> bool {
        self.waiting_request.is_some()
    }

    pub(crate) fn waiting_request_bytes(&self) -> usize {
        self.waiting_request.as_ref().map_or(0, |request| request.inbound.bytes)
    }

    pub(crate) const fn take_waiting_request(&mut self) -> Option<ReceivedRequest> {
        self.waiting_request.take()
    }

    /// Replaces the waiting request with a refusal, and returns true, if its deadline has passed.
    pub(crate) fn refuse_if_overdue(&mut self, now: Instant) -> bool {
        // The replica enforces the deadline of a request that waits for a fresh state.
        if self.awaited_read().is_some() {
            return false;
        }
        let Some(request) = &mut self.waiting_request else { return false };
        if now < request.deadline {
            return false;
        }
        request.inbound.op = Err(Box::new(RequestResult::Refused(Refusal::TimedOut)));
        request.inbound.bytes = 0;
        true
    }

    /// Passes the result of the read in [`BlockedOn::FreshState`] to the waiting request. If it is
    /// an error, it becomes the reply.
    pub(crate) fn on_fresh_state_result(&mut self, result: RequestResult<Response>) {
        let Some(request) = &mut self.waiting_request else { return };
        self.has_timed_out_without_leader = result == RequestResult::Refused(Refusal::NoLeader);
        match (result, &mut request.inbound.op) {
            (RequestResult::Done { revision, .. }, Ok(Op::Read { level, .. })) => {
                if !matches!(level, ReadLevel::Local(_)) {
                    self.confirmation = Some((*level, revision));
                }
                *level = ReadLevel::Local(revision);
            }
            (result, op) => *op = Err(Box::new(result)),
        }
    }

    /// Turns a read into a local one if the leader has confirmed the state after the read arrived.
    pub(crate) fn share_confirmation(&self, request: &mut InboundRequest) {
        if let Some((confirmed_level, revision)) = self.confirmation
            && let Ok(Op::Read { query, level }) = &mut request.op
            && *level == confirmed_level
            // Other reads do not stop the connection, and a keepalive must reach the leader.
            && (query.is_paged() || matches!(query, Query::ZooKeeper(_)))
        {
            *level = ReadLevel::Local(revision);
        }
    }

    pub(crate) const fn discard_confirmation(&mut self) {
        self.confirmation = None;
    }

    /// Makes `result` the reply to the waiting request.
    pub(crate) fn reject_waiting_request(&mut self, result: RequestResult<Response>) {
        if let Some(request) = &mut self.waiting_request {
            request.inbound.op = Err(Box::new(result));
        }
    }

    pub(crate) const fn has_timed_out_without_leader(&self) -> bool {
        self.has_timed_out_without_leader
    }
}
