//! Measures how long the requests of a connection wait for their replies.

use std::collections::VecDeque;
use zabkeeper_core::types::{Instant, Micros};
use zabkeeper_runtime_mio::metrics::{Counter, Metrics, Timer};
use zabkeeper_tree::api::{Op, RequestResult, ZkRequest};

/// The start times of the requests that wait for a reply, oldest first. The oldest entry is
/// stored outside the queue, so that a client with one request at a time causes no allocation.
#[derive(Debug, Default)]
pub(super) struct LatencyTracker {
    /// The console's reads count as monitoring, so that its charts do not show them.
    pub(super) is_console: bool,
    oldest_batch: Option<RequestBatch>,
    newer_batches: VecDeque<RequestBatch>,
}

#[derive(Debug)]
struct RequestBatch {
    received_at: Instant,
    timer: Timer,
    request_count: u32,
}

/// The counter for requests of kind `timer` with the result `result`.
pub(super) const fn result_counter<T>(timer: Timer, result: &RequestResult<T>) -> Counter {
    match (timer, result) {
        (Timer::ClientWrite, RequestResult::Done { .. }) => Counter::RequestWriteDone,
        (Timer::ClientWrite, RequestResult::Refused(_)) => Counter::RequestWriteRefused,
        (Timer::ClientWrite, RequestResult::Invalid(_)) => Counter::RequestWriteInvalid,
        (Timer::ClientWrite, RequestResult::Unknown) => Counter::RequestWriteUnknown,
        (_, RequestResult::Done { .. }) => Counter::RequestReadDone,
        (_, RequestResult::Refused(_)) => Counter::RequestReadRefused,
        (_, RequestResult::Invalid(_)) => Counter::RequestReadInvalid,
        (_, RequestResult::Unknown) => Counter::RequestReadUnknown,
    }
}

/// The kind of an operation, for the metrics.
pub(super) const fn timer_for(op: &Op) -> Timer {
    match op {
        Op::Write(_)
        | Op::ZooKeeper(ZkRequest::Write(_) | ZkRequest::Connect(_) | ZkRequest::CloseSession) => {
            Timer::ClientWrite
        }
        Op::Status | Op::Operator(_) | Op::Authenticate(_) | Op::SessionClients(_) => {
            Timer::ClientMonitoring
        }
        _ => Timer::ClientRead,
    }
}

impl LatencyTracker {
    /// Records a new request.
    pub(super) fn on_request(&mut self, now: Instant, mut timer: Timer) {
        if self.is_console && timer == Timer::ClientRead {
            timer = Timer::ClientMonitoring;
        }
        let batch = RequestBatch { received_at: now, timer, request_count: 1 };
        match self.newer_batches.back_mut().or(self.oldest_batch.as_mut()) {
            Some(last) if last.received_at == now && last.timer == timer => last.request_count += 1,
            Some(_) => self.newer_batches.push_back(batch),
            None => self.oldest_batch = Some(batch),
        }
    }

    /// Records the reply to the oldest request, and returns its latency.
    pub(super) fn on_reply<T>(
        &mut self,
        now: Instant,
        result: &RequestResult<T>,
        metrics: &Metrics,
    ) -> Micros {
        let Some(oldest) = &mut self.oldest_batch else { return Micros::new(0) };
        let latency = now.since(oldest.received_at);
        metrics.record_duration(oldest.timer, latency);
        metrics.increment(result_counter(oldest.timer, result));
        oldest.request_count -= 1;
        if oldest.request_count == 0 {
            self.oldest_batch = self.newer_batches.pop_front();
        }
        latency
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use zabkeeper_tree::api::Refusal;

    #[test]
    fn latency_is_measured_from_request_to_reply() {
        let at = |millis: u64| Instant::from_micros(millis * 1000);
        let (metrics, mut tracker) = (Metrics::default(), LatencyTracker::default());
        for (received, timer) in
            [(0, Timer::ClientWrite), (0, Timer::ClientWrite), (2, Timer::ClientRead)]
        {
            tracker.on_request(at(received), timer);
        }
        let outcomes = [
            RequestResult::Unknown,
            RequestResult::Refused(Refusal::Busy),
            RequestResult::Invalid(String::new()),
        ];
        for (answered, result) in [3, 4, 5].into_iter().zip(outcomes) {
            tracker.on_reply::<()>(at(answered), &result, &metrics);
        }
        let counted = metrics.counters().filter(|(_, count)| *count > 0);
        let counted: Vec<_> = counted.map(|(counter, _)| counter).collect();
        let results = [
            Counter::RequestReadInvalid,
            Counter::RequestWriteRefused,
            Counter::RequestWriteUnknown,
        ];
        assert_eq!(counted, results);
        let measured = [Timer::ClientWrite, Timer::ClientRead].map(|timer| {
            let histogram = metrics.histogram(timer);
            (histogram.count(), histogram.sum())
        });
        assert_eq!(measured, [(2, Duration::from_millis(7)), (1, Duration::from_millis(3))]);
    }
}
