//! The requests of a connection that have started, and whose replies are not encoded yet.

use super::written_values::WrittenValues;
use crate::api::{RequestResult, Response};
use crate::service::budget::{MESSAGE_OVERHEAD_BYTES, reply_memory_bytes};
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use zabkeeper_core::types::{Instant, RequestId, SessionId};

/// Expected size of the first reply on a connection.
const INITIAL_REPLY_ESTIMATE_BYTES: usize = 16 << 10;

/// Two sizes have 32 bits, because copying more than 256 bytes costs a read 1 % more instructions.
#[derive(Clone, Debug, Default)]
pub(crate) struct PendingRequest {
    /// The id that the client gave the request.
    pub(crate) wire_id: u64,
    /// The id by which the replica knows the request. A request that the service answers itself
    /// repeats the last id, so that the pipeline stays sorted.
    pub(crate) request_id: RequestId,
    pub(crate) session: Option<SessionId>,
    pub(crate) started_at: Instant,
    /// The kind of request, for the audit log.
    pub(crate) operation: &'static str,
    pub(crate) is_write: bool,
    /// True for a query that the replica answers.
    pub(crate) is_read: bool,
    pub(crate) starts_watch: bool,
    /// True if the reply is a page of a listing, or of the changes that a watch has missed.
    pub(crate) has_paged_reply: bool,
    /// `None` until the request is answered.
    pub(crate) result: Option<RequestResult<Response>>,
    /// Memory of the reply, or of the request while it is unanswered.
    pub(crate) memory_bytes: usize,
    /// Number of checks and steps, if the request is a transaction.
    pub(crate) txn_steps: usize,
    /// Number of keys that a write touches beyond those that it names.
    pub(crate) implicit_key_count: usize,
    /// Size of the request, if it is a write.
    pub(crate) write_bytes: usize,
    /// True for a ZooKeeper client's read whose reply depends on the number of children or entries.
    pub(crate) is_list: bool,
    /// True if the result takes a round trip to another node, or a flush.
    pub(crate) needs_quorum: bool,
    /// Size of the names and ACLs that a write adds.
    pub(crate) list_growth_bytes: u32,
    /// Expected, and later actual, size of a pipelined list. See `zookeeper/lists.rs`.
    pub(crate) pipelined_list_bytes: usize,
    /// Expected size of the values in the reply, or 0 if they are known to be small.
    pub(crate) read_value_bytes: u32,
}

/// Running totals over the unanswered requests.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UnansweredTotals {
    pub(crate) request_bytes: usize,
    pub(crate) txn_steps: usize,
    pub(crate) implicit_keys: usize,
    pub(crate) write_bytes: usize,
    pub(crate) list_count: usize,
    pub(crate) page_count: usize,
    pub(crate) quorum_request_count: usize,
    pub(crate) list_growth_bytes: usize,
    pub(crate) read_value_bytes: usize,
}

impl UnansweredTotals {
    const fn add(&mut self, request: &PendingRequest) {
        self.request_bytes += request.memory_bytes;
        self.txn_steps += request.txn_steps;
        self.implicit_keys += request.implicit_key_count;
        self.write_bytes += request.write_bytes;
        self.list_count += request.is_list as usize;
        self.page_count += request.has_paged_reply as usize;
        self.quorum_request_count += request.needs_quorum as usize;
        self.list_growth_bytes += request.list_growth_bytes as usize;
        self.read_value_bytes += request.read_value_bytes as usize;
    }

    const fn remove(&mut self, request: &PendingRequest) {
        self.request_bytes -= request.memory_bytes;
        self.txn_steps -= request.txn_steps;
        self.implicit_keys -= request.implicit_key_count;
        self.write_bytes -= request.write_bytes;
        self.list_count -= request.is_list as usize;
        self.page_count -= request.has_paged_reply as usize;
        self.quorum_request_count -= request.needs_quorum as usize;
        self.list_growth_bytes -= request.list_growth_bytes as usize;
        self.read_value_bytes -= request.read_value_bytes as usize;
    }
}

/// Pending requests, oldest first, and running totals over them.
#[derive(Clone, Debug)]
pub(crate) struct Pipeline {
    requests: VecDeque<PendingRequest>,
    unanswered: UnansweredTotals,
    unencoded_reply_bytes: usize,
    /// Moving average of a reply's size.
    average_reply_bytes: usize,
    page_count: usize,
    pipelined_list_bytes: usize,
    pub(crate) written_values: WrittenValues,
}

impl Pipeline {
    pub(crate) fn new() -> Self {
        Self {
            requests: VecDeque::new(),
            unanswered: UnansweredTotals::default(),
            unencoded_reply_bytes: 0,
            average_reply_bytes: INITIAL_REPLY_ESTIMATE_BYTES,
            page_count: 0,
            pipelined_list_bytes: 0,
            written_values: WrittenValues::default(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.requests.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Adds a request, which may already have a result.
    pub(crate) fn push(&mut self, mut request: PendingRequest) {
        if let Some(result) = &request.result {
            request.memory_bytes = reply_memory_bytes(result);
            self.unencoded_reply_bytes += request.memory_bytes;
        } else {
            request.memory_bytes += MESSAGE_OVERHEAD_BYTES;
            self.unanswered.add(&request);
        }
        self.page_count += usize::from(request.has_paged_reply);
        self.pipelined_list_bytes += request.pipelined_list_bytes;
        self.requests.push_back(request);
    }

    pub(crate) fn unanswered_requests(&self) -> impl Iterator<Item = &PendingRequest> {
        self.requests.iter().filter(|request| request.result.is_none())
    }

    pub(crate) fn find_unanswered(&self, request_id: RequestId) -> Option<&PendingRequest> {
        self.requests.get(self.unanswered_index(request_id)?)
    }

    fn unanswered_index(&self, request_id: RequestId) -> Option<usize> {
        let index = if self.oldest_request_id() == Some(request_id) {
            0
        } else {
            self.requests.partition_point(|request| request.request_id < request_id)
        };
        let request = self.requests.get(index)?;
        (request.request_id == request_id && request.result.is_none()).then_some(index)
    }

    pub(crate) fn set_result(&mut self, request_id: RequestId, result: RequestResult<Response>) {
        let Some(index) = self.unanswered_index(request_id) else { return };
        let Some(request) = self.requests.get_mut(index) else { return };
        self.unanswered.remove(request);
        if request.is_write {
            self.written_values.remove(request_id);
        }

        request.memory_bytes = reply_memory_bytes(&result);
        request.result = Some(result);
        self.unencoded_reply_bytes += request.memory_bytes;
        self.average_reply_bytes -= self.average_reply_bytes / 8;
        self.average_reply_bytes += request.memory_bytes / 8;
        mutant!(AnswerAsReady => self.requests.make_contiguous().sort_by_key(|it| it.result.is_none()));
    }

    /// Gives all reads this result, even those that have one. Returns them as they were.
    pub(crate) fn replace_read_results(
        &mut self,
        result: &RequestResult<Response>,
    ) -> Vec<PendingRequest> {
        let mut replaced = Vec::new();
        for request in self.requests.iter_mut().filter(|request| request.is_read) {
            if request.result.is_some() {
                self.unencoded_reply_bytes -= request.memory_bytes;
            } else {
                self.unanswered.remove(request);
            }
            let previous = request.result.take();
            replaced.push(PendingRequest { result: previous, ..request.clone() });
            request.result = Some(result.clone());
            request.is_read = false;
            request.starts_watch = false;
            request.memory_bytes = reply_memory_bytes(result);
            self.unencoded_reply_bytes += request.memory_bytes;
        }
        replaced
    }

    /// The oldest request and its result, if it is answered.
    pub(crate) fn ready_reply(&self) -> Option<(&PendingRequest, &RequestResult<Response>)> {
        let request = self.requests.front()?;
        Some((request, request.result.as_ref()?))
    }

    pub(crate) fn has_ready_reply(&self) -> bool {
        self.ready_reply().is_some()
    }

    /// Removes the request of [`Self::ready_reply`], once its reply is in the send buffer.
    pub(crate) fn remove_ready_reply(&mut self) {
        let Some(request) = self.requests.pop_front() else { return };
        self.unencoded_reply_bytes -= request.memory_bytes;
        self.page_count -= usize::from(request.has_paged_reply);
        self.pipelined_list_bytes -= request.pipelined_list_bytes;
    }

    pub(crate) fn oldest_request_id(&self) -> Option<RequestId> {
        self.requests.front().map(|request| request.request_id)
    }

    /// Removes the newest request, unless its id is below `first`.
    pub(crate) fn pop_newest_from(&mut self, first: RequestId) -> Option<PendingRequest> {
        let request = self.requests.pop_back_if(|request| request.request_id >= first)?;
        if request.result.is_some() {
            self.unencoded_reply_bytes -= request.memory_bytes;
        } else {
            self.unanswered.remove(&request);
        }
        self.page_count -= usize::from(request.has_paged_reply);
        self.pipelined_list_bytes -= request.pipelined_list_bytes;
        Some(request)
    }

    pub(crate) const fn has_pending_page(&self) -> bool {
        self.page_count > 0
    }

    pub(crate) const fn pipelined_list_bytes(&self) -> usize {
        self.pipelined_list_bytes
    }

    /// Replaces the expected size of an unanswered list with the actual one.
    pub(crate) fn resize_pipelined_list(&mut self, request_id: RequestId, bytes: usize) {
        let Some(index) = self.unanswered_index(request_id) else { return };
        let Some(request) = self.requests.get_mut(index) else { return };
        self.pipelined_list_bytes =
            self.pipelined_list_bytes - request.pipelined_list_bytes + bytes;
        request.pipelined_list_bytes = bytes;
    }

    pub(crate) const fn unanswered(&self) -> &UnansweredTotals {
        &self.unanswered
    }

    pub(crate) const fn unencoded_reply_bytes(&self) -> usize {
        self.unencoded_reply_bytes
    }

    /// The memory that the replies to all pending requests are known to need.
    pub(crate) const fn known_reply_bytes(&self) -> usize {
        self.unencoded_reply_bytes + self.unanswered.read_value_bytes
    }

    /// A generous estimate of that memory. The average covers the replies of unknown size.
    pub(crate) fn expected_reply_bytes(&self) -> usize {
        let average_bytes = self.len() * self.average_reply_bytes;
        self.unencoded_reply_bytes + average_bytes.max(self.unanswered.read_value_bytes)
    }
}
