//! The counters and durations that ZooKeeper has too, with its names for them.

use zabkeeper_runtime_mio::metrics::{Counter, Metrics, Timer};
use zabkeeper_zookeeper::words::{Durations, Figure, TypedFigures};

/// Each figure is the sum of its counters.
const COUNTERS: &[(&str, &[Counter])] = &[
    ("looking_count", &[Counter::NoteLooking]),
    ("proposal_count", &[Counter::LeaderProposals]),
    ("commit_count", &[Counter::LeaderCommits]),
    ("diff_count", &[Counter::LeaderLogSyncs]),
    ("snap_count", &[Counter::LeaderSnapshotSyncs]),
    ("stale_sessions_expired", &[Counter::SessionExpired]),
    ("connection_request_count", &[Counter::ZooKeeperHandshakes]),
    ("connection_revalidate_count", &[Counter::ZooKeeperResumes]),
    ("connection_drop_count", &[Counter::ZooKeeperDropped]),
    ("connection_rejected", &[Counter::ClientTooMany, Counter::ClientBroken]),
    ("unsuccessful_handshake", &[Counter::TlsRefusedCertificate, Counter::TlsRefusedProtocol]),
    ("bytes_received_count", &[Counter::ClientBytesReceived]),
    ("response_bytes", &[Counter::ClientBytesSent]),
];

/// The prefixes of percentiles, and their fractions.
type Percentiles = &'static [(&'static str, f64)];

const PERCENTILES: Percentiles = &[("p50", 0.5), ("p95", 0.95), ("p99", 0.99), ("p999", 0.999)];

const SUMMARIES: &[(&str, Timer, Percentiles)] = &[
    ("election_time", Timer::Election, &[]),
    ("fsynctime", Timer::DiskFsync, &[]),
    ("snapshottime", Timer::DiskCheckpoint, &[]),
    ("readlatency", Timer::ClientRead, PERCENTILES),
    ("updatelatency", Timer::ClientWrite, PERCENTILES),
];

/// The part of ZooKeeper's figures that a node has even while it does not serve.
pub(crate) fn zookeeper_figures(metrics: &Metrics) -> TypedFigures {
    let mut figures = TypedFigures::new();
    for (name, counters) in COUNTERS {
        let sum = counters.iter().map(|counter| metrics.count(*counter)).sum();
        figures.push((name, Figure::Counter(sum)));
    }
    for (name, timer, percentiles) in SUMMARIES {
        figures.push((name, Figure::Summary(durations(metrics, *timer, percentiles))));
    }
    figures
}

fn durations(metrics: &Metrics, timer: Timer, percentiles: Percentiles) -> Durations {
    let histogram = metrics.histogram(timer);
    let (count, sum) = (histogram.count(), histogram.sum());
    let (min, max) = (histogram.min(), histogram.max());
    let mut durations = Durations { count, sum, min, max, percentiles: Vec::new() };
    for (prefix, fraction) in percentiles {
        // A quantile is the upper bound of a bucket, which may exceed every duration.
        let quantile = histogram.quantile(*fraction).unwrap_or_default().min(max);
        durations.percentiles.push((prefix, quantile));
    }
    durations
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::types::Micros;
    use zabkeeper_zookeeper::words::flatten;

    #[test]
    fn summaries_have_the_keys_and_the_unit_of_zookeeper() {
        let metrics = Metrics::default();
        for micros in [3_500, 1_200, 100_300] {
            metrics.record_duration(Timer::ClientWrite, Micros::new(micros));
        }
        let statistics = |name: &str| {
            let mut lines = Vec::new();
            for (key, value) in flatten(zookeeper_figures(&metrics)) {
                if let Some(prefix) = key.strip_suffix(name) {
                    lines.push(format!("{prefix}={value}"));
                }
            }
            lines.join(" ")
        };
        let writes = "avg=35.000 min=1 max=101 cnt=3 sum=105 p50=3 p95=100 p99=100 p999=100";
        assert_eq!(statistics("_updatelatency"), writes);
        assert_eq!(statistics("_snapshottime"), "avg=0.000 min=0 max=0 cnt=0 sum=0");
    }
}
