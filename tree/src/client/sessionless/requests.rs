//! The requests of a client that have not ended, and the connections on which they wait.

use crate::api::Refusal;
use alloc::collections::VecDeque;
use zabkeeper_core::types::{ClusterId, Instant, Operation, RequestId};

/// A request that has not ended.
#[derive(Clone, Debug)]
pub(super) struct PendingRequest<O> {
    pub(super) id: RequestId,
    /// Requests are queued in the order of this number. It follows the order of submission, except
    /// that a retried watch moves to the end.
    pub(super) queue_order: u64,
    pub(super) op: O,
    pub(super) deadline: Instant,
    pub(super) last_refusal: Option<Refusal>,
    /// Number of attempts that timed out. Later attempts get a longer timeout, since the reply may
    /// take long to compute or to transfer.
    pub(super) timed_out_attempts: u32,
    /// Number of copies of this request that were sent and may have taken effect.
    pub(super) unresolved_attempt_count: u32,
    /// The client's ensemble when the request was submitted or last sent, if known.
    pub(super) ensemble: Option<ClusterId>,
}

/// A request that was sent on a connection.
#[derive(Clone, Debug)]
pub(super) struct SentRequest<O> {
    pub(super) sent_at: Instant,
    /// The request. `None` if it has ended or is retried elsewhere. Even then, its position among
    /// the sent requests is kept, because replies are matched to requests by their order.
    pub(super) request: Option<PendingRequest<O>>,
    /// True if the request can get more than one reply.
    pub(super) is_watch: bool,
}

#[derive(Clone, Debug)]
pub(super) struct ConnState<O> {
    pub(super) sent_requests: VecDeque<SentRequest<O>>,
    /// Number of requests at the front of `sent_requests` that are known to have ended, so that
    /// [`ConnState::unfinished_requests`] need not examine them again.
    pub(super) leading_finished_request_count: usize,
    /// Time at which a reply last arrived, or a part of a request or answer was last transferred.
    pub(super) last_progress_at: Instant,
    /// True if the node was silent for too long. The connection then gets no new requests.
    pub(super) is_abandoned: bool,
    /// False if the node does not belong to an ensemble yet. Such a node cannot answer most
    /// requests.
    pub(super) has_ensemble: bool,
    /// True if the node had no leader when the connection was opened, and has executed no request
    /// since.
    pub(super) is_leaderless: bool,
}

impl<O> ConnState<O> {
    /// The sent requests, starting with the first one that has not ended.
    pub(super) fn unfinished_requests(&mut self) -> impl Iterator<Item = &mut SentRequest<O>> {
        while self
            .sent_requests
            .get(self.leading_finished_request_count)
            .is_some_and(|sent| sent.request.is_none())
        {
            self.leading_finished_request_count += 1;
        }
        self.sent_requests.range_mut(self.leading_finished_request_count..)
    }
}

/// True for a write that the client may send more than once.
pub(super) fn is_repeatable(op: &impl Operation) -> bool {
    op.has_effect() && !op.is_write()
}

/// A refusal of the client's credentials, after which no node has accepted them.
#[derive(Clone, Copy, Debug)]
pub(super) struct CredentialRefusal {
    pub(super) reason: Refusal,
    /// Number of endpoints that the client still tries.
    pub(super) remaining_endpoint_count: usize,
}
