//! The requests of this process itself that are in progress.

use super::delayed_writes::DelayedWrites;
use crate::api::{RequestResult, Response};
use alloc::collections::{BTreeMap, VecDeque};
use zabkeeper_core::types::RequestId;

#[derive(Clone, Debug, Default)]
pub(super) struct LocalRequests {
    /// The ids that the caller gave its requests, by request id.
    pub(super) unanswered: BTreeMap<RequestId, u64>,
    /// Replies that `Service::next_local_reply` has not returned yet.
    pub(super) replies: VecDeque<(u64, RequestResult<Response>)>,
    pub(super) delayed: DelayedWrites,
}

impl LocalRequests {
    pub(super) fn is_drained(&self) -> bool {
        self.unanswered.is_empty() && self.replies.is_empty() && self.delayed.is_empty()
    }

    #[cfg(any(test, feature = "mutants"))]
    pub(super) fn caller_id(&self, request_id: RequestId) -> Option<u64> {
        self.unanswered.get(&request_id).copied()
    }
}
