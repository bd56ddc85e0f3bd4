//! The figures that `mntr`, the AdminServer and the port for Prometheus all report.

use std::time::Duration;

/// Figures with their names in ZooKeeper, without the prefix `zk_` that `mntr` adds.
pub type TypedFigures = Vec<(&'static str, Figure)>;

/// What `mntr` and `isro` report, for ZooKeeper's HTTP ports.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct MonitorReport {
    pub figures: TypedFigures,
    pub refuses_writes: bool,
}

/// The value of a figure.
#[derive(Clone, Debug)]
pub enum Figure {
    /// The current value of a number or a text.
    Gauge(String),
    /// A number that only grows.
    Counter(u64),
    /// Statistics of durations, which are reported in milliseconds.
    Summary(Durations),
}

/// Statistics of all durations of one kind since the node started.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct Durations {
    pub count: u64,
    pub sum: Duration,
    pub min: Duration,
    pub max: Duration,
    /// Each has its prefix in ZooKeeper, such as `p99`.
    pub percentiles: Vec<(&'static str, Duration)>,
}

/// The keys and values of `mntr` and the AdminServer, where a summary has a key for each statistic.
pub fn flatten(figures: TypedFigures) -> Vec<(String, String)> {
    let mut entries = Vec::new();
    for (name, figure) in figures {
        match figure {
            Figure::Gauge(text) => entries.push((name.to_owned(), text)),
            Figure::Counter(count) => entries.push((name.to_owned(), count.to_string())),
            Figure::Summary(durations) => {
                for (prefix, text) in durations.statistics() {
                    entries.push((format!("{prefix}_{name}"), text));
                }
            }
        }
    }
    entries
}

impl Durations {
    fn statistics(&self) -> Vec<(&'static str, String)> {
        let average_millis = self.sum.as_secs_f64() * 1e3 / self.count.max(1) as f64;
        let mut statistics = vec![
            ("avg", format!("{average_millis:.3}")),
            ("min", self.min.as_millis().to_string()),
            // The maximum is rounded up, so that it is never below the average.
            ("max", self.max.as_micros().div_ceil(1_000).to_string()),
            ("cnt", self.count.to_string()),
            ("sum", self.sum.as_millis().to_string()),
        ];
        for (prefix, duration) in &self.percentiles {
            statistics.push((prefix, duration.as_millis().to_string()));
        }
        statistics
    }
}
