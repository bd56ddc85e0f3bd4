//! History of all requests and replies. The simulator's checks decide whether it is valid.

use crate::check::client;
use crate::check::linearizability::{
    KeyOp, KeyOpKind, Verdict, check_linearizable, histories_by_key,
};
use crate::clients::history::CallHistory;
use crate::run::plan::{OpKind, PlannedOp};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use zabkeeper_core::api;
use zabkeeper_core::api::{RequestResult, Response};

/// Maximum number of states that the linearizability search visits for each key.
const MAX_SEARCH_STATES: usize = 300_000;

/// History of a run. All clients add their requests to it.
#[derive(Debug)]
pub(super) struct History {
    start: Instant,
    state: Mutex<HistoryState>,
}

#[derive(Debug, Default)]
struct HistoryState {
    clients: CallHistory,
    first_violation: Option<String>,
    answered: u64,
    refused: u64,
    unknown: u64,
}

/// Number of requests by outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RequestCounts {
    /// Requests that were answered.
    pub answered: u64,
    /// Requests that were certainly not executed.
    pub refused: u64,
    /// Requests that may have been executed.
    pub unknown: u64,
}

impl History {
    /// Creates an empty history of a run that began at `start`.
    pub(super) fn new(start: Instant) -> Self {
        Self { start, state: Mutex::default() }
    }

    /// Returns the time since the start of the run, in microseconds.
    pub(super) fn now_micros(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Records a request. Returns the id of the call, and the operation that the client must send.
    pub(super) fn record_request(&self, mut op: PlannedOp) -> (usize, api::Op) {
        let mut state = self.lock();
        op.at = self.now_micros();
        let at = op.at;
        let id = state.clients.add(op);
        state.clients.record_start(id, at);
        let store_op = state.clients.base_op(id);
        // Values can be large, and long runs have millions of calls, so the command is not stored.
        // The id of a call is enough to recognise its value.
        state.clients.calls[id].command = None;
        (id, store_op)
    }

    /// Records the result of a request.
    pub(super) fn record_result(&self, id: usize, result: RequestResult<Response>) {
        let mut state = self.lock();
        let now_micros = self.now_micros();
        let Some(call) = state.clients.calls.get(id).cloned() else { return };
        match &result {
            RequestResult::Refused(_) | RequestResult::Invalid(_) => state.refused += 1,
            RequestResult::Unknown => state.unknown += 1,
            RequestResult::Done { .. } => state.answered += 1,
        }
        if let Err(violation) = client::check_real_time_order(&call, &result) {
            state.first_violation.get_or_insert_with(|| format!("call {id}: {violation}"));
        }
        state.clients.record_result(id, now_micros, result);
    }

    /// Records a violation.
    pub(super) fn record_violation(&self, message: impl Into<String>) {
        self.lock().first_violation.get_or_insert_with(|| message.into());
    }

    /// Returns the first violation, if any.
    pub(super) fn first_violation(&self) -> Option<String> {
        self.lock().first_violation.clone()
    }

    /// Returns the number of requests by outcome.
    pub(super) fn counts(&self) -> RequestCounts {
        let state = self.lock();
        RequestCounts { answered: state.answered, refused: state.refused, unknown: state.unknown }
    }

    /// Returns all keys that were used.
    pub(super) fn keys(&self) -> Vec<u32> {
        let mut keys: Vec<u32> = self.lock().clients.calls.iter().map(|c| c.op.key).collect();
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// Checks that the calls on each key are linearizable. Returns the first violation as an error.
    pub(super) fn check_linearizable(&self) -> Result<(), String> {
        let state = self.lock();
        if let Some(violation) = &state.first_violation {
            return Err(violation.clone());
        }
        let ordered = linearize_by_revision(&state.clients)?;
        let original = histories_by_key(&state.clients);
        for (key, mut steps) in histories_by_key(&ordered) {
            complete_observed_writes(&mut steps);
            narrow_unknown_write_intervals(&mut steps);
            let original_steps = original.get(&key).map_or(&[][..], Vec::as_slice);
            match check_linearizable(&steps, MAX_SEARCH_STATES) {
                Verdict::Linearizable => {}
                verdict => return Err(explain_violation(key, verdict, original_steps)),
            }
        }
        Ok(())
    }

    /// Returns all calls, sorted by key and time, with one call on each line.
    pub(super) fn to_text(&self) -> String {
        let state = self.lock();
        let mut calls: Vec<_> = state.clients.calls.iter().enumerate().collect();
        calls.sort_by_key(|(id, call)| (call.op.key, call.started_at, *id));
        let mut text = String::from("# key: call client kind asked..ended (microseconds) ending\n");
        for (id, call) in calls {
            let invoked_at = call.started_at.unwrap_or(0);
            let (op, key) = (call.op.kind, call.op.key);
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
                Some((at, RequestResult::Done { revision: applied, response: answer })) => {
                    writeln!(
                        text,
                        "{at} at {applied} v{:?}",
                        crate::clients::commands::observed_writer(answer)
                    )
                }
                Some((at, result)) => writeln!(text, "{at} {result:?}"),
            };
        }
        text
    }

    fn lock(&self) -> MutexGuard<'_, HistoryState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Assigns a linearization point to each answered write and linearizable read, in the order of the
/// revisions in the replies. The search then only has to place calls with an unknown outcome. An
/// order that respects these points is also valid for the original calls.
fn linearize_by_revision(clients: &CallHistory) -> Result<CallHistory, String> {
    /// Number of time units in a microsecond, so that points in the same microsecond can differ.
    const TICKS_PER_MICRO: u64 = 1 << 20;
    let mut ordered = CallHistory::default();
    ordered.calls.clone_from(&clients.calls);
    let mut order = Vec::new();
    for (id, call) in ordered.calls.iter_mut().enumerate() {
        call.started_at = call.started_at.map(|invoked_at| invoked_at * TICKS_PER_MICRO);
        let Some((at, result)) = &mut call.outcome else { continue };
        *at = (*at + 1) * TICKS_PER_MICRO;
        match result {
            RequestResult::Done { revision, response: Response::Written(_) } => {
                order.push((*revision, false, *at, id))
            }
            RequestResult::Done { revision: applied, .. } if call.op.kind == OpKind::Get => {
                order.push((*applied, true, *at, id));
            }
            _ => {}
        }
    }
    order.sort_unstable();
    // Each point is as late as possible, to leave room before it for calls with an unknown outcome.
    let mut point = u64::MAX;
    for (revision, _, ended_at, id) in order.into_iter().rev() {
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
fn narrow_unknown_write_intervals(steps: &mut [KeyOp]) {
    let has_point = |step: &&KeyOp| step.ended_at == Some(step.started_at);
    // A failed Add shows that the key had a value, but not which one.
    let reveals_value = |step: &&KeyOp| !matches!(step.kind, KeyOpKind::Add(_, Some(false)));
    let points: BTreeSet<u64> =
        steps.iter().filter(has_point).filter(reveals_value).map(|step| step.started_at).collect();
    for step in steps.iter_mut() {
        if let Some(ended_at) = step.ended_at
            && let Some(before) = points.range(..ended_at).next_back()
        {
            step.started_at = step.started_at.max(*before + 1);
        }
    }
}

/// Explains why the calls on a key failed the linearizability check. Repeats the search for a valid
/// order while ignoring the revisions, to find out whether any valid order exists.
fn explain_violation(key: u32, ordered_verdict: Verdict, steps: &[KeyOp]) -> String {
    let mut steps = steps.to_vec();
    complete_observed_writes(&mut steps);
    let count = steps.len();
    let message = format!("what clients were told of their {count} calls on k/{key}");
    match (check_linearizable(&steps, MAX_SEARCH_STATES), ordered_verdict) {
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
fn complete_observed_writes(steps: &mut [KeyOp]) {
    let mut first_read_at: BTreeMap<usize, u64> = BTreeMap::new();
    for step in steps.iter() {
        if let (KeyOpKind::Get(Some(value)), Some(ended_at)) = (step.kind, step.ended_at) {
            let first = first_read_at.entry(value).or_insert(ended_at);
            *first = ended_at.min(*first);
        }
    }
    for step in steps.iter_mut().filter(|step| step.ended_at.is_none()) {
        let (KeyOpKind::Set(value) | KeyOpKind::Add(value, _)) = step.kind else { continue };
        if let Some(at) = first_read_at.get(&value) {
            step.ended_at = Some(*at);
            if let KeyOpKind::Add(_, succeeded) = &mut step.kind {
                *succeeded = Some(true);
            }
        }
    }
}

pub(super) fn new_op(
    client: usize,
    kind: OpKind,
    key: u32,
    size: u32,
    timeout_micros: u64,
) -> PlannedOp {
    PlannedOp { at: 0, client: client as u32, node: 0, kind, key, size, timeout: timeout_micros }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::api::{CommandError, KeyValue, Refusal, Response, Stat};
    use zabkeeper_core::types::Revision;

    fn value_answer(call: usize) -> Response {
        let value = Some(crate::clients::commands::unique_value(call, 0));
        Response::KeyValue(Some(KeyValue {
            path: crate::clients::commands::key_path(1),
            value,
            stat: Stat::default(),
        }))
    }

    fn write_result(counter: u64) -> RequestResult<Response> {
        RequestResult::Done {
            revision: Revision::new(counter),
            response: Response::Written(Ok(Stat::default())),
        }
    }

    /// Creates a history of calls on one key. Each call begins after the previous call has ended.
    fn history(calls: Vec<(OpKind, RequestResult<Response>)>) -> History {
        let history = History::new(Instant::now());
        for (kind, result) in calls {
            let (id, _) = history.record_request(new_op(0, kind, 1, 0, 1));
            history.record_result(id, result);
        }
        history
    }

    fn read_call(counter: u64, answer: Response) -> (OpKind, RequestResult<Response>) {
        (OpKind::Get, RequestResult::Done { revision: Revision::new(counter), response: answer })
    }

    #[test]
    fn history_explained_by_unknown_writes_is_accepted() {
        let answer = Response::Written(Err(CommandError::Exists));
        let exists = RequestResult::Done { revision: Revision::new(3), response: answer };
        let calls = vec![
            (OpKind::Set, write_result(1)),
            (OpKind::Delete, RequestResult::Unknown),
            (OpKind::Add, RequestResult::Unknown),
            read_call(2, Response::KeyValue(None)),
            (OpKind::Add, exists),
            read_call(3, value_answer(2)),
        ];
        assert_eq!(history(calls).check_linearizable(), Ok(()));
    }

    #[test]
    fn many_unknown_writes_stay_within_search_budget() {
        let mut calls: Vec<_> = (0..40).map(|_| (OpKind::Set, RequestResult::Unknown)).collect();
        for round in 1..20 {
            calls.push(read_call(100 * round, value_answer(2 * round as usize)));
            calls.extend((1..80).map(|n| (OpKind::Set, write_result(100 * round + n))));
        }
        assert_eq!(history(calls).check_linearizable(), Ok(()));
    }

    #[test]
    fn late_observed_write_stays_within_search_budget() {
        let mut calls = vec![(OpKind::Set, write_result(1))];
        calls.extend((0..30).map(|_| (OpKind::Set, RequestResult::Unknown)));
        calls.extend((0..5).map(|_| (OpKind::Delete, RequestResult::Unknown)));
        calls.push(read_call(50, Response::KeyValue(None)));
        calls.push(read_call(60, value_answer(7)));
        assert_eq!(history(calls).check_linearizable(), Ok(()));
    }

    #[test]
    fn lost_write_is_detected() {
        let calls = vec![(OpKind::Set, write_result(1)), read_call(1, Response::KeyValue(None))];
        let violation = history(calls).check_linearizable().expect_err("the write is lost");
        assert!(violation.contains("no order whatever"), "{violation}");
    }

    #[test]
    fn executed_refused_write_is_detected() {
        let refused = RequestResult::Refused(Refusal::NoLeader);
        let calls = vec![(OpKind::Set, refused), read_call(1, value_answer(0))];
        assert!(history(calls).check_linearizable().is_err());
    }

    #[test]
    fn decreasing_revision_is_detected() {
        let calls = vec![(OpKind::Set, write_result(2)), (OpKind::Set, write_result(1))];
        let violation =
            history(calls).check_linearizable().expect_err("the order contradicts the times");
        assert!(violation.contains("Linearizable (23)"), "{violation}");
    }
}
