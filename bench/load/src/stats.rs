//! Collects the results of requests: the latencies of successful requests, and the number of
//! errors.

use crate::driver::{Op, RequestOutcome};
use hdrhistogram::Histogram;
use serde_json::{Value, json};

/// Results of requests. Latencies range from one microsecond to one hour, with three significant
/// digits.
#[derive(Clone, Debug)]
pub struct RequestStats {
    write_latencies: Histogram<u64>,
    read_latencies: Histogram<u64>,
    /// Number of failed requests for each kind of error.
    pub errors: ErrorCounts,
}

/// Number of failed requests for each kind of error. Their latencies are not recorded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ErrorCounts {
    /// The request was not executed: there is no leader, or the node is busy or stopping.
    pub refused: u64,
    /// The node does not know whether the request was executed.
    pub unknown: u64,
    /// The command was rejected without effect. A correct load generator never causes this.
    pub rejected: u64,
    /// A read did not return a value, although the key had been written.
    pub missing: u64,
    /// The node could not understand the request, or the generator could not understand the answer.
    pub invalid: u64,
    /// The connection was closed, or there was no answer in time.
    pub lost: u64,
}

/// The percentiles in the output, with the names of their JSON fields.
pub const PERCENTILES: [(f64, &str); 4] =
    [(50.0, "p50"), (90.0, "p90"), (99.0, "p99"), (99.9, "p99_9")];

impl Default for RequestStats {
    fn default() -> Self {
        let empty = Histogram::new_with_bounds(1, 3_600_000_000, 3).expect("good bounds");
        Self {
            write_latencies: empty.clone(),
            read_latencies: empty,
            errors: ErrorCounts::default(),
        }
    }
}

impl RequestStats {
    /// Records a successful request and its latency in microseconds.
    pub fn record_success(&mut self, op: Op, latency_micros: u64) {
        if op.is_read() {
            self.read_latencies.saturating_record(latency_micros);
        } else {
            self.write_latencies.saturating_record(latency_micros);
        }
    }

    /// Number of successful requests.
    pub fn success_count(&self) -> u64 {
        self.write_latencies.len() + self.read_latencies.len()
    }

    /// Adds the results of another measurement.
    pub fn merge(&mut self, other: &Self) {
        // Ignore errors: only histograms with different bounds cannot be added, and all histograms
        // here have the same bounds.
        let _ = self.write_latencies.add(&other.write_latencies);
        let _ = self.read_latencies.add(&other.read_latencies);
        self.errors.merge(other.errors);
    }

    /// Removes all results.
    pub fn reset(&mut self) {
        self.write_latencies.reset();
        self.read_latencies.reset();
        self.errors = ErrorCounts::default();
    }

    /// The histogram of all requests.
    pub fn combined_histogram(&self) -> Histogram<u64> {
        let mut combined = self.write_latencies.clone();
        let _ = combined.add(&self.read_latencies);
        combined
    }

    /// The histograms by name: for all requests, and also for reads and for writes if there were
    /// both.
    pub fn named_histograms(&self) -> Vec<(&'static str, Histogram<u64>)> {
        let mut histograms = vec![("all", self.combined_histogram())];
        if !self.write_latencies.is_empty() && !self.read_latencies.is_empty() {
            histograms.push(("writes", self.write_latencies.clone()));
            histograms.push(("reads", self.read_latencies.clone()));
        }
        histograms
    }

    /// The histograms as JSON, by name.
    pub fn to_json(&self) -> Value {
        let to_field = |(name, histogram): (&str, Histogram<u64>)| {
            (name.to_owned(), histogram_to_json(&histogram))
        };
        self.named_histograms().into_iter().map(to_field).collect()
    }
}

impl ErrorCounts {
    /// Counts a request with this result, unless the request succeeded.
    pub fn record(&mut self, outcome: RequestOutcome) {
        let counter = match outcome {
            RequestOutcome::Success => return,
            RequestOutcome::Refused => &mut self.refused,
            RequestOutcome::Unknown => &mut self.unknown,
            RequestOutcome::Rejected => &mut self.rejected,
            RequestOutcome::Missing => &mut self.missing,
            RequestOutcome::Invalid => &mut self.invalid,
            RequestOutcome::Lost => &mut self.lost,
        };
        *counter += 1;
    }

    /// Adds the error counts of `other`.
    pub fn merge(&mut self, other: Self) {
        self.refused += other.refused;
        self.unknown += other.unknown;
        self.rejected += other.rejected;
        self.missing += other.missing;
        self.invalid += other.invalid;
        self.lost += other.lost;
    }

    fn named_counts(&self) -> [(&'static str, u64); 6] {
        [
            ("refused", self.refused),
            ("unknown", self.unknown),
            ("rejected", self.rejected),
            ("missing", self.missing),
            ("invalid", self.invalid),
            ("lost", self.lost),
        ]
    }

    /// Number of all failed requests.
    pub fn total(&self) -> u64 {
        self.named_counts().iter().map(|(_, count)| count).sum()
    }

    /// Lists the kinds of errors that occurred, with their counts, such as `1 refused, 2 lost`.
    pub fn summary(&self) -> String {
        let nonzero = self.named_counts().into_iter().filter(|(_, count)| *count > 0);
        let parts: Vec<_> = nonzero.map(|(name, count)| format!("{count} {name}")).collect();
        if parts.is_empty() { "none".to_owned() } else { parts.join(", ") }
    }

    /// The number of failed requests for each kind of error, as JSON.
    pub fn to_json(&self) -> Value {
        self.named_counts()
            .into_iter()
            .map(|(name, count)| (name.to_owned(), json!(count)))
            .collect()
    }
}

/// Converts a histogram to a JSON object. Latencies are in microseconds. The field `histogram` is a
/// list of buckets, whose upper bounds roughly double. Each bucket is a pair: its upper bound, and
/// its number of requests.
fn histogram_to_json(histogram: &Histogram<u64>) -> Value {
    let mut fields = serde_json::Map::new();
    for (percentile, name) in PERCENTILES {
        fields.insert(name.to_owned(), histogram.value_at_percentile(percentile).into());
    }
    fields.insert("max".to_owned(), histogram.max().into());
    fields.insert("mean".to_owned(), json!(histogram.mean().round()));
    let buckets = histogram.iter_log(16, 2.0);
    let buckets: Vec<_> = buckets
        .map(|bucket| (bucket.value_iterated_to(), bucket.count_since_last_iteration()))
        .filter(|(_, count)| *count > 0)
        .collect();
    fields.insert("histogram".to_owned(), json!(buckets));
    Value::Object(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_buckets_count_every_request() {
        let mut stats = RequestStats::default();
        for latency_micros in 0..5000 {
            stats.record_success(
                if latency_micros % 3 == 0 { Op::Write } else { Op::Read },
                latency_micros * 7,
            );
        }
        let mut doubled = stats.clone();
        doubled.merge(&stats);
        assert_eq!(doubled.success_count(), 10_000);
        let json = histogram_to_json(&doubled.combined_histogram());
        let buckets = json["histogram"].as_array().unwrap();
        let sum: u64 = buckets.iter().map(|bucket| bucket[1].as_u64().unwrap()).sum();
        assert_eq!(sum, 10_000);
        assert!((17_400..=17_600).contains(&json["p50"].as_u64().unwrap()), "{json}");
        doubled.reset();
        assert_eq!(doubled.success_count(), 0);
    }

    #[test]
    fn only_errors_that_occurred_are_printed() {
        let mut errors = ErrorCounts::default();
        assert_eq!(errors.summary(), "none");
        for outcome in [
            RequestOutcome::Lost,
            RequestOutcome::Success,
            RequestOutcome::Refused,
            RequestOutcome::Lost,
        ] {
            errors.record(outcome);
        }
        assert_eq!(errors.summary(), "1 refused, 2 lost");
        assert_eq!(errors.total(), 3);
    }
}
