//! Requests of this process itself. They have no connection, are queued for the replica
//! immediately, and do not count against the memory budget.

use super::Service;
use super::outbox::LOCAL_REQUEST_SLOT;
use super::transport::{InboundRequest, status_result};
use crate::api::{Command, Op, RequestResult, Response, WatchStatus};
use crate::types::{Instant, RequestId};
use crate::zab::Status;

impl Service {
    /// Accepts a request of this process itself. [`Service::next_local_reply`] returns the reply.
    pub fn submit_local(
        &mut self,
        now: Instant,
        request: InboundRequest,
        get_status: impl FnOnce() -> Status,
    ) {
        let deadline = request.deadline(now);
        let caller_id = request.id;
        if let Ok(op) = &request.op
            && let Some(refusal) = self.node_refusal(op)
        {
            self.local_replies.push_back((caller_id, RequestResult::Refused(refusal)));
            return;
        }
        match request.op {
            Ok(Op::Write(command)) if !is_native(&command) => {
                let reason = "only the node itself creates this kind of command".into();
                self.local_replies.push_back((caller_id, RequestResult::Invalid(reason)));
            }
            Ok(Op::Write(command)) => {
                let request_id = self.outbox.submit_write(LOCAL_REQUEST_SLOT, deadline, &command);
                self.local_requests.insert(request_id, caller_id);
            }
            Ok(Op::Read { query, level }) => {
                let request_id =
                    self.outbox.submit_read(LOCAL_REQUEST_SLOT, deadline, query, level);
                self.local_requests.insert(request_id, caller_id);
            }
            Ok(Op::Status) => {
                self.local_replies.push_back((caller_id, status_result(get_status())))
            }
            Ok(Op::Operator(_) | Op::Authenticate(_)) => {
                let reason = "send requests of operators to the node's client port".into();
                self.local_replies.push_back((caller_id, RequestResult::Invalid(reason)));
            }
            Ok(Op::ZooKeeper(_)) => {
                let reason = "send ZooKeeper's requests to the node's ZooKeeper port".into();
                self.local_replies.push_back((caller_id, RequestResult::Invalid(reason)));
            }
            Err(result) => self.local_replies.push_back((caller_id, *result)),
        }
    }

    /// Cancels a request of this process itself.
    pub fn cancel_local(&mut self, request_id: RequestId) {
        if self.local_requests.remove(&request_id).is_some() {
            self.outbox.cancel(request_id);
        }
    }

    /// Returns the next reply to a request that this process itself has sent, with the id of the
    /// request.
    pub fn next_local_reply(&mut self) -> Option<(u64, RequestResult<Response>)> {
        self.local_replies.pop_front()
    }

    pub(super) fn on_local_result(
        &mut self,
        request_id: RequestId,
        mut result: RequestResult<Response>,
    ) {
        let Some(caller_id) = self.local_requests.remove(&request_id) else { return };
        // A watch without a connection ends with its first reply. To get further changes, the
        // caller must repeat the request.
        if let RequestResult::Done { response: Response::Changes(report), .. } = &mut result
            && report.status == WatchStatus::Live
        {
            report.status = WatchStatus::MustResume;
        }
        self.local_replies.push_back((caller_id, result));
    }
}

/// False for the commands that may need a higher feature level, or that bypass ACLs.
fn is_native(command: &Command) -> bool {
    match command {
        Command::Sequenced(_, command) => is_native(command),
        Command::ZooKeeper(_) | Command::Expiry(_) => false,
        _ => true,
    }
}
