//! History of all requests and replies. A [`HistoryChecker`] decides whether it is valid.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use zabkeeper_tree::api::{Op, RequestResult, Response};

/// Operation of a request on a single key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the names of the commands")]
pub enum RequestKind {
    Set,
    Add,
    Delete,
    /// A linearizable read.
    Get,
    /// A read of the node's own state, which may be old.
    LocalGet,
}

/// Request that a client is about to send.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct WorkloadRequest {
    pub client: u32,
    pub kind: RequestKind,
    /// Number of the key, from 1 to [`HistoryChecker::key_count`].
    pub key: u32,
    pub value_bytes: u32,
    pub timeout_micros: u64,
}

/// Records the calls of a run and checks them. Times are microseconds since the start of the run.
pub trait HistoryChecker: Send {
    /// Number of different keys that clients may use.
    fn key_count(&self) -> u32;

    /// Returns the id of the new call, and the operation that the client must send. The checker
    /// chooses the written value, so that it can recognise the value later.
    fn record_request(&mut self, request: WorkloadRequest, now: u64) -> (usize, Op);

    /// Returns an error if the result contradicts that of an earlier call.
    fn record_result(
        &mut self,
        id: usize,
        result: RequestResult<Response>,
        now: u64,
    ) -> Result<(), String>;

    /// Checks that the calls on each key are linearizable.
    fn check_linearizable(&self) -> Result<(), String>;

    /// Returns all calls, sorted by key and time, with one call on each line.
    fn to_text(&self) -> String;
}

/// Number of requests by outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RequestCounts {
    /// Requests that were answered.
    pub answered: u64,
    /// Requests that were certainly not executed.
    pub refused: u64,
    /// Requests that may have been executed.
    pub unknown: u64,
}

/// History of a run. All clients add their requests to it.
pub(crate) struct History {
    start: Instant,
    state: Mutex<HistoryState>,
}

struct HistoryState {
    checker: Box<dyn HistoryChecker>,
    used_keys: BTreeSet<u32>,
    first_violation: Option<String>,
    counts: RequestCounts,
}

impl History {
    /// Creates an empty history of a run that began at `start`.
    pub(crate) fn new(start: Instant, checker: Box<dyn HistoryChecker>) -> Self {
        let state = HistoryState {
            checker,
            used_keys: BTreeSet::new(),
            first_violation: None,
            counts: RequestCounts::default(),
        };
        Self { start, state: Mutex::new(state) }
    }

    /// Returns the time since the start of the run.
    pub(crate) fn now_micros(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    pub(crate) fn key_count(&self) -> u32 {
        self.lock().checker.key_count()
    }

    /// Returns the id of the call, and the operation that the client must send.
    pub(crate) fn record_request(&self, request: WorkloadRequest) -> (usize, Op) {
        // The clock is read under the lock, so that the checker sees times in ascending order.
        let mut state = self.lock();
        state.used_keys.insert(request.key);
        state.checker.record_request(request, self.now_micros())
    }

    pub(crate) fn record_result(&self, id: usize, result: RequestResult<Response>) {
        let mut state = self.lock();
        match &result {
            RequestResult::Refused(_) | RequestResult::Invalid(_) => state.counts.refused += 1,
            RequestResult::Unknown => state.counts.unknown += 1,
            RequestResult::Done { .. } => state.counts.answered += 1,
        }
        if let Err(violation) = state.checker.record_result(id, result, self.now_micros()) {
            state.first_violation.get_or_insert(violation);
        }
    }

    pub(crate) fn record_violation(&self, message: impl Into<String>) {
        self.lock().first_violation.get_or_insert_with(|| message.into());
    }

    pub(crate) fn first_violation(&self) -> Option<String> {
        self.lock().first_violation.clone()
    }

    pub(crate) fn counts(&self) -> RequestCounts {
        self.lock().counts
    }

    pub(crate) fn used_keys(&self) -> Vec<u32> {
        self.lock().used_keys.iter().copied().collect()
    }

    /// Returns the first violation as an error.
    pub(crate) fn check_linearizable(&self) -> Result<(), String> {
        let state = self.lock();
        match &state.first_violation {
            Some(violation) => Err(violation.clone()),
            None => state.checker.check_linearizable(),
        }
    }

    pub(crate) fn to_text(&self) -> String {
        self.lock().checker.to_text()
    }

    fn lock(&self) -> MutexGuard<'_, HistoryState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Objects to every result, but finds the history linearizable.
    struct AlwaysRejectingChecker;

    impl HistoryChecker for AlwaysRejectingChecker {
        fn key_count(&self) -> u32 {
            1
        }

        fn record_request(&mut self, _: WorkloadRequest, _: u64) -> (usize, Op) {
            (0, Op::Status)
        }

        fn record_result(
            &mut self,
            id: usize,
            _: RequestResult<Response>,
            _: u64,
        ) -> Result<(), String> {
            Err(format!("call {id}"))
        }

        fn check_linearizable(&self) -> Result<(), String> {
            Ok(())
        }

        fn to_text(&self) -> String {
            String::new()
        }
    }

    #[test]
    fn the_first_invalid_result_fails_the_run() {
        let history = History::new(Instant::now(), Box::new(AlwaysRejectingChecker));
        assert_eq!(history.check_linearizable(), Ok(()));
        history.record_result(0, RequestResult::Unknown);
        history.record_result(1, RequestResult::Unknown);
        assert_eq!(history.check_linearizable(), Err("call 0".to_string()));
        assert_eq!(history.counts().unknown, 2);
    }
}
