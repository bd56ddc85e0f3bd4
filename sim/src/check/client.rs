//! Answers to clients: NoUncommittedRead (22), Linearizable (23), SessionMonotone (25),
//! AnsweredIsCommitted (26).
//!
//! Each answer contains a revision: that of the write, or that of the state that was read.
//! Linearizability therefore needs only two checks: each answer must match the committed order at
//! its revision, and the revisions must agree with the times at which calls began and ended.
//!
//! A second checker, which does not use revisions, is in [`super::linearizability`].

use super::access::reads::is_correct_read;
use super::global_log::{GlobalLog, without_session_seq};
use super::sessions::is_same_response;
use crate::clients::history::{CallHistory, ClientCall};
use crate::plan::op::OpKind;
use crate::violation::{CheckResult, ensure, fail};
use zabkeeper_core::types::Revision;
use zabkeeper_tree::api::{RequestResult, Response};

/// Checks a node's answer to a call.
pub fn check_response(
    call: &ClientCall,
    result: &RequestResult<Response>,
    log: &GlobalLog,
) -> CheckResult {
    match result {
        RequestResult::Done {
            revision,
            response: response @ (Response::Written(_) | Response::Txn(_)),
        } => {
            let committed = log.command_at(*revision);
            let committed = committed.map(|command| without_session_seq(&command).encode());
            ensure!(
                committed.is_some() && committed == call.command,
                "AnsweredIsCommitted (26)",
                "{:?} is acknowledged as {revision}, where something else or nothing is committed",
                call.op
            );
            ensure!(
                log.response(*revision).is_some_and(|first| is_same_response(first, response)),
                "AnsweredIsCommitted (26)",
                "{:?} at {revision} led to {:?}, but the client received {response:?}",
                call.op,
                log.response(*revision)
            );
        }
        // A write that the session refused must not have taken effect.
        RequestResult::Done { response: Response::Session(Err(_)), .. } => {
            check_not_committed(call, log)?
        }
        RequestResult::Done { revision: applied, response } => {
            ensure!(
                *applied == Revision::ZERO || log.entry_at_revision(*applied).is_some(),
                "NoUncommittedRead (22)",
                "{:?} is answered from a state at {applied}, which is not committed",
                call.op
            );
            ensure!(
                call.callers.iter().any(|it| is_correct_read(
                    log,
                    *it,
                    &call.query,
                    *applied,
                    response
                )),
                "NoUncommittedRead (22)",
                "{:?} at {applied} differs from the response to {:?}: {response:?}",
                call.query,
                call.op
            );
        }
        RequestResult::Refused(_) => check_not_committed(call, log)?,
        RequestResult::Invalid(error) => {
            fail!("requests make sense", "{:?} is invalid: {error}", call.op)
        }
        RequestResult::Unknown => {}
    }
    Ok(())
}

/// Checks the result that a client receives: the order of revisions must agree with the order of
/// calls.
pub fn check_real_time_order(call: &ClientCall, result: &RequestResult<Response>) -> CheckResult {
    match result {
        RequestResult::Done { revision, response: Response::Written(_) | Response::Txn(_) } => {
            ensure!(
                *revision > call.min_revision,
                "Linearizable (23)",
                "{:?} became {revision}, but {} had been answered before it was asked",
                call.op,
                call.min_revision
            );
        }
        RequestResult::Done { response: Response::Session(Err(_)), .. } => {}
        RequestResult::Done { revision: applied, .. } => {
            ensure!(
                *applied >= call.min_revision,
                "Linearizable (23)",
                "{:?} saw {applied}, but {} had been answered before, or so long before as it allows",
                call.op,
                call.min_revision
            );
            ensure!(
                *applied >= call.seen_revision,
                "SessionMonotone (25)",
                "{:?} saw {applied}, but its client had seen {}",
                call.op,
                call.seen_revision
            );
        }
        RequestResult::Refused(_) | RequestResult::Invalid(_) | RequestResult::Unknown => {}
    }
    Ok(())
}

/// Checks that a call ends only once and before its deadline. `now` is the time of its end.
pub fn check_call_completes_once(call: &ClientCall, now: u64) -> CheckResult {
    ensure!(
        call.outcome.is_none(),
        "one end a request",
        "{:?} ends again, after {:?}",
        call.op,
        call.outcome
    );
    let deadline = call.started_at.map(|started_at| started_at + call.op.timeout_micros);
    ensure!(
        deadline.is_some_and(|deadline| now <= deadline),
        "one end a request",
        "{:?} ends at {now}, after its deadline {deadline:?}",
        call.op
    );
    Ok(())
}

/// Checks that a call has ended by its deadline.
pub fn check_ended_by_deadline(call: &ClientCall) -> CheckResult {
    ensure!(
        call.outcome.is_some(),
        "one end a request",
        "{:?} of {:?} has not ended at its deadline",
        call.op,
        call.started_at
    );
    Ok(())
}

/// Checks at the end of a run that no refused request took effect.
pub fn check_refused_calls(history: &CallHistory, log: &GlobalLog) -> CheckResult {
    for call in history.calls.iter().filter(|call| !call.from_old_ensemble) {
        let is_refusal = |result: &RequestResult<Response>| {
            matches!(
                result,
                RequestResult::Refused(_)
                    | RequestResult::Done { response: Response::Session(_), .. }
            )
        };
        if call.outcome.as_ref().is_some_and(|(_, result)| is_refusal(result)) {
            check_not_committed(call, log)?;
        }
    }
    Ok(())
}

fn check_not_committed(call: &ClientCall, log: &GlobalLog) -> CheckResult {
    // Skip deletions, and calls with key 0. Another call may have the same command, so it would be
    // unclear which of the two was committed.
    let is_unique = call.op.kind != OpKind::Delete && call.op.key > 0;
    if is_unique && let Some(command) = &call.command {
        let committed_as = log.txid_of_command(command);
        ensure!(
            committed_as.is_none(),
            "AnsweredIsCommitted (26)",
            "{:?} was refused, but it is committed as {:?}",
            call.op,
            committed_as
        );
    }
    Ok(())
}
