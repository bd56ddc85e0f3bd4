//! Requests of this process itself. They have no connection, are queued for the replica
//! immediately, and do not count against the memory budget. Roles do not restrict them, but ACLs
//! do, except when they undelete keys.

use super::Service;
use super::access::operations::{
    FORGED_REQUEST_MESSAGE, access_command, is_forged, query_as, without_sequence,
};
use super::delayed_writes::{DelayedWrite, DelayedWrites, LocalWrite};
use super::outbox::LOCAL_REQUEST_SLOT;
use super::transport::{InboundRequest, status_result};
use crate::api::{
    CallerId, Command, Op, Refusal, RequestResult, Response, UNDELETE_FEATURE_LEVEL, WatchStatus,
};
use zabkeeper_core::types::{Instant, ReadLevel, RequestId, Revision};
use zabkeeper_core::zab::Status;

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
            self.local_requests.replies.push_back((caller_id, RequestResult::Refused(refusal)));
            return;
        }
        match request.op {
            Ok(Op::Write(command @ Command::Undelete(_))) => {
                if get_status().membership.level() >= UNDELETE_FEATURE_LEVEL {
                    self.accept_local_write(LocalWrite { caller_id, deadline, command });
                } else {
                    let refusal = RequestResult::Refused(Refusal::Unsupported);
                    self.local_requests.replies.push_back((caller_id, refusal));
                }
            }
            Ok(op) if is_forged(&op) || is_zookeeper_command(&op) => {
                let reason = FORGED_REQUEST_MESSAGE.into();
                self.local_requests.replies.push_back((caller_id, RequestResult::Invalid(reason)));
            }
            Ok(Op::Write(command)) if self.limits.is_large_command(&command) => {
                let refusal = RequestResult::Refused(Refusal::TooLarge);
                self.local_requests.replies.push_back((caller_id, refusal));
            }
            Ok(Op::Write(command)) => {
                self.accept_local_write(LocalWrite { caller_id, deadline, command });
            }
            Ok(Op::Read { query, level }) => {
                let query = query_as(CallerId::Process, query);
                let request_id =
                    self.outbox.submit_read(LOCAL_REQUEST_SLOT, deadline, query, level);
                self.local_requests.unanswered.insert(request_id, caller_id);
            }
            Ok(Op::Status) => {
                self.local_requests.replies.push_back((caller_id, status_result(get_status())))
            }
            Ok(Op::Operator(_) | Op::Authenticate(_) | Op::SessionClients(_)) => {
                let reason = "send requests of operators to the node's client port".into();
                self.local_requests.replies.push_back((caller_id, RequestResult::Invalid(reason)));
            }
            Ok(Op::ZooKeeper(_)) => {
                let reason = "send ZooKeeper's requests to the node's ZooKeeper port".into();
                self.local_requests.replies.push_back((caller_id, RequestResult::Invalid(reason)));
            }
            Err(result) => self.local_requests.replies.push_back((caller_id, *result)),
        }
    }

    fn accept_local_write(&mut self, write: LocalWrite) {
        let policy = self.access.policy;
        let is_level_doubtful =
            !policy.supports_users && !self.local_requests.delayed.has_seen_fresh_state;
        let needs_level = policy.requires_authentication || write.command.needs_access_level();
        let awaited_read = (is_level_doubtful && needs_level).then(|| {
            let (query, level) = (self.empty_query(), ReadLevel::Linearizable);
            self.outbox.submit_read(LOCAL_REQUEST_SLOT, write.deadline, query, level)
        });
        let delayed = DelayedWrite { awaited_read, refused_request: None, write };
        if self.local_requests.delayed.is_empty() && self.is_ready(&delayed) {
            self.submit_local_write(delayed.write);
        } else {
            self.local_requests.delayed.writes.push_back(delayed);
        }
    }

    fn is_ready(&self, delayed: &DelayedWrite) -> bool {
        let could_overtake = !self.local_requests.delayed.anonymous.is_empty()
            && self.local_caller(&delayed.write.command) != CallerId::Anonymous;
        delayed.awaited_read.is_none() && !could_overtake
    }

    pub(super) fn has_local_work(&self) -> bool {
        !self.local_requests.replies.is_empty() || self.has_ready_local_write()
    }

    fn has_ready_local_write(&self) -> bool {
        self.local_requests.delayed.writes.front().is_some_and(|delayed| self.is_ready(delayed))
    }

    pub(super) fn submit_delayed_local_writes(&mut self) {
        while self.has_ready_local_write()
            && let Some(delayed) = self.local_requests.delayed.writes.pop_front()
        {
            self.submit_local_write(delayed.write);
        }
    }

    /// Without security settings, the log remains as it was.
    fn local_caller(&self, command: &Command) -> CallerId {
        let needs_caller = access_command(command).is_some()
            || self.access.policy.requires_authentication
            || self.access.table_version != Revision::ZERO;
        if needs_caller { self.logged_caller(CallerId::Process) } else { CallerId::Anonymous }
    }

    fn submit_local_write(&mut self, write: LocalWrite) {
        let LocalWrite { caller_id, deadline, ref command } = write;
        if command.needs_access_level() && !self.access.policy.supports_users {
            self.local_requests
                .replies
                .push_back((caller_id, RequestResult::Refused(Refusal::Unsupported)));
            return;
        }
        let caller = self.local_caller(command);
        let request_id =
            self.outbox.submit_write(LOCAL_REQUEST_SLOT, deadline, caller, None, command);
        self.local_requests.unanswered.insert(request_id, caller_id);
        if let Some(change) = access_command(command) {
            self.audit_local_change(request_id, change);
        }
        if caller == CallerId::Anonymous {
            self.local_requests.delayed.anonymous.push_back((request_id, write));
        }
    }

    /// Handles a request that access control has refused, so that it had no effect. Returns false
    /// unless it is a write of this process without a caller.
    pub(super) fn repeat_local_write_with_caller(&mut self, request_id: RequestId) -> bool {
        let Some(write) = self.local_requests.delayed.take_anonymous(request_id) else {
            return false;
        };
        self.local_requests.unanswered.remove(&request_id);
        self.local_requests.delayed.requeue(request_id, write);
        true
    }

    fn on_awaited_read_result(&mut self, read_id: RequestId, result: RequestResult<Response>) {
        let DelayedWrites { writes, has_seen_fresh_state, .. } = &mut self.local_requests.delayed;
        let Some(index) = writes.iter().position(|it| it.awaited_read == Some(read_id)) else {
            return;
        };
        if !matches!(result, RequestResult::Done { .. }) {
            self.local_requests
                .replies
                .extend(writes.remove(index).map(|it| (it.write.caller_id, result)));
        } else if let Some(write) = writes.get_mut(index) {
            write.awaited_read = None;
            *has_seen_fresh_state = true;
        }
    }

    /// Cancels a request of this process itself.
    pub fn cancel_local(&mut self, request_id: RequestId) {
        if self.local_requests.unanswered.remove(&request_id).is_some() {
            self.local_requests.delayed.take_anonymous(request_id);
            self.outbox.cancel(request_id);
            self.access.audit.on_result(request_id, &RequestResult::Unknown);
        }
    }

    /// Returns the next reply to a request that this process itself has sent, with the id of the
    /// request.
    pub fn next_local_reply(&mut self) -> Option<(u64, RequestResult<Response>)> {
        self.local_requests.replies.pop_front()
    }

    pub(super) fn on_local_result(
        &mut self,
        request_id: RequestId,
        mut result: RequestResult<Response>,
    ) {
        let Some(caller_id) = self.local_requests.unanswered.remove(&request_id) else {
            self.on_awaited_read_result(request_id, result);
            return;
        };
        self.local_requests.delayed.take_anonymous(request_id);
        // A watch without a connection ends with its first reply. To get further changes, the
        // caller must repeat the request.
        if let RequestResult::Done { response: Response::Changes(report), .. } = &mut result
            && report.status == WatchStatus::Live
        {
            report.status = WatchStatus::MustResume;
        }
        self.local_requests.replies.push_back((caller_id, result));
    }
}

/// Such a command may need a higher feature level, and names its own ids for ACLs.
fn is_zookeeper_command(op: &Op) -> bool {
    matches!(op, Op::Write(command) if matches!(without_sequence(command), Command::ZooKeeper(_)))
}
