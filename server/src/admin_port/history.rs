//! The rates and latencies of requests in the last ten minutes, for the console.

use super::node::NodeMonitor;
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::{MissedTickBehavior, interval};
use zabkeeper_runtime_mio::metrics::{DurationHistogram, Metrics, Timer};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// Number of samples that are kept. They cover ten minutes.
const MAX_SAMPLES: usize = 120;

/// Samples of the request rates and latencies, oldest first.
#[derive(Debug, Default)]
pub(super) struct RateHistory {
    samples: Mutex<VecDeque<RateSample>>,
}

#[derive(Clone, Copy, PartialEq, Debug)]
struct RateSample {
    timestamp_ms: u128,
    reads: RequestRate,
    writes: RequestRate,
}

/// Rate and latency of the requests between two samples.
#[derive(Clone, Copy, PartialEq, Debug)]
struct RequestRate {
    per_second: f64,
    /// The 99th percentile of the latency in milliseconds. `None` if there were no requests.
    p99_latency_ms: Option<f64>,
}

impl RateSample {
    fn to_json(self) -> Value {
        json!({
            "at_ms": self.timestamp_ms as u64,
            "reads": self.reads.to_json(),
            "writes": self.writes.to_json(),
        })
    }
}

impl RequestRate {
    fn to_json(self) -> Value {
        json!({"per_second": self.per_second, "p99_ms": self.p99_latency_ms})
    }
}

impl RateHistory {
    pub(super) fn to_json(&self) -> Value {
        let samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        samples.iter().map(|sample| sample.to_json()).collect()
    }

    fn add(&self, sample: RateSample) {
        let mut samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        if samples.len() == MAX_SAMPLES {
            samples.pop_front();
        }
        samples.push_back(sample);
    }
}

/// The rate and latency of the requests between two samples.
fn rate_between(previous: &DurationHistogram, current: &DurationHistogram) -> RequestRate {
    let buckets = current.buckets().zip(previous.buckets());
    let deltas: Vec<_> = buckets
        .map(|((upper_bound, current_count), (_, previous_count))| {
            (upper_bound, current_count.saturating_sub(previous_count))
        })
        .collect();
    let count: u64 = deltas.iter().map(|(_, count)| count).sum();
    let mut cumulative = 0;
    let mut p99_ms = None;
    for (upper_bound, bucket_count) in deltas {
        cumulative += bucket_count;
        if count > 0 && cumulative * 100 >= count * 99 {
            p99_ms = Some(upper_bound.as_secs_f64() * 1e3);
            break;
        }
    }
    RequestRate { per_second: count as f64 / SAMPLE_INTERVAL.as_secs_f64(), p99_latency_ms: p99_ms }
}

/// Regularly samples the rates and latencies of requests, until the port is closed.
pub(super) async fn run_sampler(node: &NodeMonitor, history: &RateHistory) {
    let mut ticks = interval(SAMPLE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut previous: Option<Latencies> = None;
    loop {
        ticks.tick().await;
        let Some(running) = node.attached_node() else { continue };
        let current = Latencies::from_metrics(&running.handle.metrics());
        if let Some(previous) = &previous {
            history.add(RateSample {
                timestamp_ms: SystemTime::now()
                    .duration_since(UNIX_EPOCH)
                    .unwrap_or_default()
                    .as_millis(),
                reads: rate_between(&previous.reads, &current.reads),
                writes: rate_between(&previous.writes, &current.writes),
            });
        }
        previous = Some(current);
    }
}

struct Latencies {
    reads: DurationHistogram,
    writes: DurationHistogram,
}

impl Latencies {
    fn from_metrics(metrics: &Metrics) -> Self {
        Self {
            reads: metrics.histogram(Timer::ClientRead),
            writes: metrics.histogram(Timer::ClientWrite),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::types::Micros;

    #[test]
    fn a_rate_counts_only_the_requests_of_its_interval() {
        let metrics = Metrics::default();
        let record = |millis, times| {
            (0..times)
                .for_each(|_| metrics.record_duration(Timer::ClientRead, Micros::millis(millis)));
        };
        record(1_000, 100);
        let previous = Latencies::from_metrics(&metrics).reads;
        assert_eq!(
            rate_between(&previous, &previous),
            RequestRate { per_second: 0.0, p99_latency_ms: None }
        );
        record(2, 99);
        record(500, 1);
        let RequestRate { per_second, p99_latency_ms: p99_ms } =
            rate_between(&previous, &Latencies::from_metrics(&metrics).reads);
        assert_eq!(per_second, 20.0);
        assert!(p99_ms.is_some_and(|millis| (2.0..2.3).contains(&millis)), "{p99_ms:?}");
    }
}
