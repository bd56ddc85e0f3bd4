//! Checks the calls that clients made to real daemons in `zabkeeper-sim real`. Unlike in a
//! simulation, the committed log is unknown, so the checks use only what the clients observed.

use super::client;
use super::linearizability::{KeyOp, KeyOpKind, Verdict, check_linearizable, histories_by_key};
use crate::clients::commands;
use crate::clients::history::CallHistory;
use crate::plan::op::{FIRST_TXN_KEY, OpKind, PlannedOp};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Debug, Write};
use zabkeeper_core::types::Revision;
use zabkeeper_sim_real::{HistoryChecker, RequestKind, WorkloadRequest};
use zabkeeper_tree::api::{Op, RequestResult, Response};

/// Maximum number of states that the linearizability search visits for each key.
const MAX_SEARCH_STATES: usize = 300_000;

/// Calls to real daemons, with their times and results.
#[derive(Debug, Default)]
pub struct RealHistoryChecker {
    history: CallHistory,
}

impl HistoryChecker for RealHistoryChecker {
    fn key_count(&self) -> u32 {
        FIRST_TXN_KEY - 1
    }

    fn record_request(&mut self, request: WorkloadRequest, now: u64) -> (usize, Op) {
        let kind = match request.kind {
            RequestKind::Set => OpKind::Set,
            RequestKind::Add => OpKind::Add,
            RequestKind::Delete => OpKind::Delete,
            RequestKind::Get => OpKind::Get,
            RequestKind::LocalGet => OpKind::LocalGet,
        };
        let id = self.history.add(PlannedOp {
            at: now,
            client: request.client,
            node: 0,
            kind,
            key: request.key,
            value_bytes: request.value_bytes,
            timeout_micros: request.timeout_micros,
        });
        self.history.record_start(id, now);
        let op = self.history.base_op(id);
        // Values can be large, and long runs have millions of calls, so the command is not stored.
        // The id of a call is enough to recognise its value.
        self.history.calls[id].command = None;
        (id, op)
    }

    fn record_result(
        &mut self,
        id: usize,
        result: RequestResult<Response>,
        now: u64,
    ) -> Result<(), String> {
        let verdict = client::check_real_time_order(&self.history.calls[id], &result);
        self.history.record_result(id, now, result);
        verdict.map_err(|violation| format!("call {id}: {violation}"))
    }

    fn check_linearizable(&self) -> Result<(), String> {
        let ordered = linearize_by_revision(&self.history)?;
        let original = histories_by_key(&self.history);
        for (key, mut key_ops) in histories_by_key(&ordered) {
            complete_observed_writes(&mut key_ops);
            narrow_unknown_write_intervals(&mut key_ops);
            let original_ops = original.get(&key).map_or(&[][..], Vec::as_slice);
            match check_linearizable(&key_ops, MAX_SEARCH_STATES) {
                Verdict::Linearizable => {}
                verdict => return Err(explain_violation(key, verdict, original_ops)),
            }
        }
        Ok(())
    }

    fn to_text(&self) -> String {
        let mut calls: Vec<_> = self.history.calls.iter().enumerate().collect();
        calls.sort_by_key(|(id, call)| (call.op.key, call.started_at, *id));
        let mut text = String::from("# key: call client kind asked..ended (microseconds) ending\n");
        for (id, call) in calls {
            let invoked_at = call.started_at.unwrap_or(0);
            let op = call.op.kind;
            let key = call.op.key;
            let _ = write!(text, "k/{key}: {id} c{} {op:?} {invoked_at}..", call.op.client);
            let _ = match &call.outcome {
                None => writeln!(text, " never ended"),
                Some((
                    at,
                    RequestResult::Done { revision, response: Response::Written(outcome) },
                )) => {
                    let outcome = outcome.as_ref().map(|_| "done");
                    writeln!(text, "{at} {revision} {outcome:?}")
                }
                Some((at, RequestResult::Done { revision: applied, response })) => {
                    writeln!(text, "{at} at {applied} v{:?}", commands::observed_writer(response))
                }
                Some((at, result)) => writeln!(text, "{at} {result:?}"),
            };
        }
        text
    }
}

/// The order of the fields is the order of linearization: a read follows the write of its revision.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct CompletedCall {
    revision: Revision,
    is_read: bool,
    ended_at: u64,
    id: usize,
}

/// Assigns a linearization point to each answered write and linearizable read, in the order of the
/// revisions in the replies. The search then only has to place calls with an unknown outcome. An
/// order that respects these points is also valid for the original calls.
fn linearize_by_revision(history: &CallHistory) -> Result<CallHistory, String> {
    /// Number of time units in a microsecond, so that points in the same microsecond can differ.
    const TICKS_PER_MICRO: u64 = 1 << 20;
    let mut ordered = CallHistory::default();
    ordered.calls.clone_from(&history.calls);
    let mut order = Vec::new();
    for (id, call) in ordered.calls.iter_mut().enumerate() {
        call.started_at = call.started_at.map(|invoked_at| invoked_at * TICKS_PER_MICRO);
        let Some((at, result)) = &mut call.outcome else { continue };
        *at = (*at + 1) * TICKS_PER_MICRO;
        match result {
            RequestResult::Done { revision, response: Response::Written(_) } => {
                order.push(CompletedCall {
                    revision: *revision,
                    is_read: false,
                    ended_at: *at,
                    id,
                });
            }
            RequestResult::Done { revision, .. } if call.op.kind == OpKind::Get => {
                order.push(CompletedCall { revision: *revision, is_read: true, ended_at: *at, id });
            }
            _ => {}
        }
    }
    order.sort_unstable();
    // Each point is as late as possible, to leave room before it for calls with an unknown outcome.
    let mut point = u64::MAX;
    for CompletedCall { revision, ended_at, id, .. } in order.into_iter().rev() {
        point = ended_at.min(point) - 1;
        let call = &mut ordered.calls[id];
        if call.started_at > Some(point) {
            return Err(format!(
                "Linearizable (23): call {id} at {revision} was asked when a call had ended that \
                 comes after it in the order of revisions"
            ));
        }
        call.started_at = Some(point);
        call.outcome = call.outcome.take().map(|(_, result)| (point, result));
    }
    Ok(ordered)
}

/// Excludes impossible times from the search. This concerns writes without a reply whose value was
/// read. The last answered call before the first such read found or wrote another value, so the
/// write took effect after that call.
fn narrow_unknown_write_intervals(key_ops: &mut [KeyOp]) {
    let has_point = |op: &&KeyOp| op.ended_at == Some(op.started_at);
    // A failed Add shows that the key had a value, but not which one.
    let reveals_value = |op: &&KeyOp| !matches!(op.kind, KeyOpKind::Add(_, Some(false)));
    let points: BTreeSet<u64> =
        key_ops.iter().filter(has_point).filter(reveals_value).map(|op| op.started_at).collect();
    for op in key_ops.iter_mut() {
        if let Some(ended_at) = op.ended_at
            && let Some(before) = points.range(..ended_at).next_back()
        {
            op.started_at = op.started_at.max(*before + 1);
        }
    }
}

/// Explains why the calls on a key failed the linearizability check. Repeats the search for a valid
/// order while ignoring the revisions, to find out whether any valid order exists.
fn explain_violation(key: u32, ordered_verdict: Verdict, key_ops: &[KeyOp]) -> String {
    let mut key_ops = key_ops.to_vec();
    complete_observed_writes(&mut key_ops);
    let count = key_ops.len();
    let message = format!("the results of the {count} client calls on k/{key}");
    match (check_linearizable(&key_ops, MAX_SEARCH_STATES), ordered_verdict) {
        (Verdict::Violated, _) => {
            format!("Linearizable (23): no order whatever explains {message}")
        }
        (other, Verdict::Violated) => format!(
            "Linearizable (23): the order of the revisions does not explain {message}; the search for \
             another order ends with: {other:?}"
        ),
        _ => format!(
            "undecided: the search for an order that explains {message} was given up after {MAX_SEARCH_STATES} \
             states, because too many outcomes are unknown; run another seed"
        ),
    }
}

/// Treats a write without a reply as successful if its value was read. Each value is written only
/// once, so the write took effect before the end of that read. This does not change any verdict,
/// but makes the search much faster.
fn complete_observed_writes(key_ops: &mut [KeyOp]) {
    let mut first_read_at: BTreeMap<usize, u64> = BTreeMap::new();
    for op in key_ops.iter() {
        if let (KeyOpKind::Get(Some(value)), Some(ended_at)) = (op.kind, op.ended_at) {
            let first = first_read_at.entry(value).or_insert(ended_at);
            *first = ended_at.min(*first);
        }
    }
    for op in key_ops.iter_mut().filter(|op| op.ended_at.is_none()) {
        let (KeyOpKind::Set(value) | KeyOpKind::Add(value, _)) = op.kind else { continue };
        if let Some(at) = first_read_at.get(&value) {
            op.ended_at = Some(*at);
            if let KeyOpKind::Add(_, succeeded) = &mut op.kind {
                *succeeded = Some(true);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_tree::api::{CommandError, KeyValue, Refusal, Stat};

    fn value_response(call: usize) -> Response {
        let value = Some(commands::unique_value(call, 0));
        Response::KeyValue(Some(KeyValue {
            path: commands::key_path(1),
            value,
            stat: Stat::default(),
        }))
    }

    fn write_result(revision: u64) -> RequestResult<Response> {
        RequestResult::Done {
            revision: Revision::new(revision),
            response: Response::Written(Ok(Stat::default())),
        }
    }

    /// Checks a history of calls on one key. Each call begins when the previous call has ended.
    fn check(calls: Vec<(RequestKind, RequestResult<Response>)>) -> Result<(), String> {
        let mut checker = RealHistoryChecker::default();
        for (now, (kind, result)) in (0..).zip(calls) {
            let request =
                WorkloadRequest { client: 0, kind, key: 1, value_bytes: 0, timeout_micros: 1 };
            let (id, _) = checker.record_request(request, now);
            checker.record_result(id, result, now)?;
        }
        checker.check_linearizable()
    }

    fn read_call(revision: u64, response: Response) -> (RequestKind, RequestResult<Response>) {
        (RequestKind::Get, RequestResult::Done { revision: Revision::new(revision), response })
    }

    #[test]
    fn history_explained_by_unknown_writes_is_accepted() {
        let response = Response::Written(Err(CommandError::Exists));
        let exists = RequestResult::Done { revision: Revision::new(3), response };
        let calls = vec![
            (RequestKind::Set, write_result(1)),
            (RequestKind::Delete, RequestResult::Unknown),
            (RequestKind::Add, RequestResult::Unknown),
            read_call(2, Response::KeyValue(None)),
            (RequestKind::Add, exists),
            read_call(3, value_response(2)),
        ];
        assert_eq!(check(calls), Ok(()));
    }

    #[test]
    fn many_unknown_writes_stay_within_search_budget() {
        let mut calls: Vec<_> =
            (0..40).map(|_| (RequestKind::Set, RequestResult::Unknown)).collect();
        for round in 1..20 {
            calls.push(read_call(100 * round, value_response(2 * round as usize)));
            calls.extend((1..80).map(|n| (RequestKind::Set, write_result(100 * round + n))));
        }
        assert_eq!(check(calls), Ok(()));
    }

    #[test]
    fn late_observed_write_stays_within_search_budget() {
        let mut calls = vec![(RequestKind::Set, write_result(1))];
        calls.extend((0..30).map(|_| (RequestKind::Set, RequestResult::Unknown)));
        calls.extend((0..5).map(|_| (RequestKind::Delete, RequestResult::Unknown)));
        calls.push(read_call(50, Response::KeyValue(None)));
        calls.push(read_call(60, value_response(7)));
        assert_eq!(check(calls), Ok(()));
    }

    #[test]
    fn lost_write_is_detected() {
        let calls =
            vec![(RequestKind::Set, write_result(1)), read_call(1, Response::KeyValue(None))];
        let violation = check(calls).expect_err("the write is lost");
        assert!(violation.contains("no order whatever"), "{violation}");
    }

    #[test]
    fn executed_refused_write_is_detected() {
        let refused = RequestResult::Refused(Refusal::NoLeader);
        let calls = vec![(RequestKind::Set, refused), read_call(1, value_response(0))];
        assert!(check(calls).is_err());
    }

    #[test]
    fn decreasing_revision_is_detected() {
        let calls = vec![(RequestKind::Set, write_result(2)), (RequestKind::Set, write_result(1))];
        let violation = check(calls).expect_err("the order contradicts the times");
        assert!(violation.contains("Linearizable (23)"), "{violation}");
    }
}
