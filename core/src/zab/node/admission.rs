//! Admission of client requests: queues requests as long as the configured limits allow, and
//! refuses further requests.

use crate::types::{Instant, RefuseReason, RequestId, Revision};
use crate::zab::context::Context;
use crate::zab::event::{Actions, NodeEvent, ReplicaEvent, Submission, Upcall};
use alloc::vec::Vec;

/// Queues client writes, but refuses those that exceed a limit. `is_unavailable` is true if the
/// node has no leader and its disk hangs. In that case, only the writes that wait until they are
/// cancelled are queued.
pub(super) fn admit_writes(
    cx: &mut Context<'_>,
    submissions: Vec<Submission>,
    is_unavailable: bool,
) {
    for submission in submissions {
        let limits = &cx.state.cfg.limits;
        let why = if is_unavailable && submission.deadline != Instant::UNTIL_CANCELLED {
            RefuseReason::NoLeader
        } else if submission.body.len() > limits.command_bytes {
            RefuseReason::TooLarge
        } else if !(cx.state.cfg.command_filter.0)(&submission.body) {
            RefuseReason::Unsupported
        } else if cx.state.is_request_queue_full()
            || cx.state.requests.write_bytes() >= limits.pending_bytes
        {
            RefuseReason::Busy
        } else {
            let leader_deadline = leader_deadline(cx, submission.deadline);
            cx.state.requests.queue_write(submission, leader_deadline);
            continue;
        };
        cx.out.upcall(Upcall::Refuse { ticket: submission.ticket, why });
    }
}

/// Queues linearizable reads, or refuses them if too many requests wait. `is_unavailable` is true
/// if the node has no leader and its disk hangs. In that case, only the reads that wait until they
/// are cancelled are queued.
pub(super) fn admit_reads(
    cx: &mut Context<'_>,
    reads: Vec<(RequestId, Instant)>,
    is_unavailable: bool,
) {
    for (request_id, deadline) in reads {
        if is_unavailable && deadline != Instant::UNTIL_CANCELLED {
            let why = RefuseReason::NoLeader;
            cx.out.upcall(Upcall::Refuse { ticket: request_id, why });
        } else if cx.state.is_request_queue_full() {
            cx.out.upcall(Upcall::Refuse { ticket: request_id, why: RefuseReason::Busy });
        } else {
            let leader_deadline = leader_deadline(cx, deadline);
            cx.state.requests.queue_read(request_id, leader_deadline, deadline);
        }
    }
}

/// The time until which a new request with this deadline waits for a leader.
fn leader_deadline(cx: &Context<'_>, deadline: Instant) -> Instant {
    if deadline == Instant::UNTIL_CANCELLED {
        return deadline;
    }
    cx.now.at.after(cx.state.cfg.timeouts.hold)
}

/// Handles local reads. Each read waits until this node has applied the newest revision that the
/// client has seen. If too many requests wait already, a read that would have to wait is refused.
pub(super) fn admit_local_reads(cx: &mut Context<'_>, reads: Vec<(RequestId, Instant, Revision)>) {
    let leader_deadline = cx.now.at.after(cx.state.cfg.timeouts.hold);
    for (request_id, deadline, min_revision) in reads {
        if min_revision <= cx.state.applied.revision {
            cx.out.upcall(Upcall::Readable(request_id));
        } else if let Some(why) = cx.state.local_read_refusal() {
            cx.out.upcall(Upcall::Refuse { ticket: request_id, why });
        } else {
            cx.state.requests.queue_local_read(
                request_id,
                deadline.min(leader_deadline),
                min_revision,
            );
        }
    }
}

/// Refuses all client requests that `event` contains, because the node has halted.
pub(super) fn refuse_all(event: NodeEvent, out: &mut Actions) {
    let NodeEvent::Replica(event) = event else { return };
    let request_ids: Vec<RequestId> = match event {
        ReplicaEvent::Submit(requests) => {
            requests.into_iter().map(|submission| submission.ticket).collect()
        }
        ReplicaEvent::Read(requests) => {
            requests.into_iter().map(|(request_id, _)| request_id).collect()
        }
        ReplicaEvent::Await(requests) => {
            requests.into_iter().map(|(request_id, _, _)| request_id).collect()
        }
        _ => return,
    };
    for request_id in request_ids {
        out.upcall(Upcall::Refuse { ticket: request_id, why: RefuseReason::Stopping });
    }
}
