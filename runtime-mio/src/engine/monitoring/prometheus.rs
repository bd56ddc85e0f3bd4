//! The metrics of a node in the text format of Prometheus.

use super::observation::Observation;
use super::role_name::role_name;
use crate::build_info;
use crate::metrics::{DurationHistogram, MetricInfo, Metrics, Timer, Unit};
use std::collections::BTreeMap;
use std::fmt::{Display, Write};
use zabkeeper_core::types::{Micros, NodeId};
use zabkeeper_core::zab::{HealthIssue, MemberKind, RoleStatus, Status};

/// Upper bounds of the histogram buckets, as exponents: from 2^5 to 2^23 microseconds (8.4
/// seconds).
const BUCKET_EXPONENTS: std::ops::RangeInclusive<u32> = 5..=23;

/// A group of counters that is exported as one metric with labels.
struct CounterFamily {
    /// The common prefix of the counters' names.
    prefix: &'static str,
    name: &'static str,
    help: &'static str,
    labels: &'static [&'static str],
}

const COUNTER_FAMILIES: [CounterFamily; 4] = [
    CounterFamily {
        prefix: "request.",
        name: "zabkeeper_requests_total",
        help: "Answered requests of clients, by kind and result.",
        labels: &["kind", "result"],
    },
    CounterFamily {
        prefix: "loss.",
        name: "zabkeeper_leader_losses_total",
        help: "Times that this node lost its leader or stopped leading, which starts an election, by reason.",
        labels: &["reason"],
    },
    CounterFamily {
        prefix: "note.",
        name: "zabkeeper_events_total",
        help: "Events of the protocol, such as elections, by event.",
        labels: &["event"],
    },
    CounterFamily {
        prefix: "zookeeper_close.",
        name: "zabkeeper_zookeeper_closes_total",
        help: "Closed connections on the ZooKeeper port, by reason.",
        labels: &["reason"],
    },
];

/// All metrics. If the node does not answer, those that describe its current state are missing.
pub fn render_metrics(observation: Option<&Observation>, metrics: &Metrics) -> String {
    let mut out = MetricsWriter::default();
    out.write_build_info();
    out.write_header("zabkeeper_up", "gauge", "1 if the node answers within half a second.");
    out.write_sample("zabkeeper_up", &[], u8::from(observation.is_some()));
    if let Some(observation) = observation {
        out.write_node_state(observation);
    }
    out.write_counters(metrics);
    for timer in Timer::ALL {
        out.write_histogram(timer.info(), &metrics.histogram(*timer));
    }
    out.0
}

/// The metrics of a node that is starting, or waits to be added to the ensemble.
pub fn render_starting() -> String {
    let mut out = MetricsWriter::default();
    out.write_build_info();
    out.write_serving(false);
    out.0
}

/// Collects metrics in the text format of Prometheus.
#[derive(Default)]
struct MetricsWriter(String);

impl MetricsWriter {
    fn write_header(&mut self, name: &str, kind: &str, help: &str) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    fn write_sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        let labels: Vec<_> =
            labels.iter().map(|(name, value)| format!("{name}=\"{value}\"")).collect();
        let _ = if labels.is_empty() {
            writeln!(self.0, "{name} {value}")
        } else {
            writeln!(self.0, "{name}{{{}}} {value}", labels.join(","))
        };
    }

    fn write_gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.write_header(name, "gauge", help);
        self.write_sample(name, &[], value);
    }

    fn write_build_info(&mut self) {
        let labels = [("version", build_info::VERSION), ("commit", build_info::COMMIT)];
        self.write_header(
            "zabkeeper_build_info",
            "gauge",
            "The release and the commit of this node.",
        );
        self.write_sample("zabkeeper_build_info", &labels, 1);
    }

    fn write_serving(&mut self, serving: bool) {
        self.write_gauge("zabkeeper_serving", "1 if the node serves clients.", u8::from(serving));
    }

    /// Writes the metrics of the node's current state.
    fn write_node_state(&mut self, observation: &Observation) {
        self.write_progress(&observation.status);
        self.write_members(&observation.status);
        self.write_problems(&observation.status);
        self.write_resources(observation);
    }

    fn write_progress(&mut self, status: &Status) {
        let name = "zabkeeper_ensemble_info";
        self.write_header(
            name,
            "gauge",
            "The id of the ensemble, as a label. Empty until it has formed.",
        );
        let ensemble = status.membership.cluster().map(|id| id.to_string()).unwrap_or_default();
        self.write_sample(name, &[("ensemble", &ensemble)], 1);
        let name = "zabkeeper_role";
        self.write_header(
            name,
            "gauge",
            "The role of the node, as a label. The value is always 1.",
        );
        self.write_sample(name, &[("role", role_name(status))], 1);
        self.write_serving(status.role.is_serving());
        let name = "zabkeeper_epoch";
        let epoch = status.current.get();
        self.write_header(name, "gauge", "The epoch. It grows with each new leader.");
        // A new node has epoch 0 until it has received the state of the ensemble. Omit the metric
        // until then: a jump from 0 to the current epoch would look like many changes of the
        // leader.
        if epoch > 0 {
            self.write_sample(name, &[], epoch);
        }
        let help = "The revision of the node's state. It grows with each write.";
        self.write_gauge("zabkeeper_revision", help, status.revision.get());
        if let Some(state_age) = status.since_leader_contact {
            let help = "Time since the node last heard a leader while it was up to date. Local reads \
                        may miss the writes of this period.";
            self.write_gauge("zabkeeper_state_age_seconds", help, to_seconds(state_age));
        }
        let help = "The longest turn of the event loop in the last 10 to 20 s. Nothing is answered meanwhile.";
        self.write_gauge(
            "zabkeeper_turn_longest_seconds",
            help,
            to_seconds(status.longest_iteration),
        );
    }

    fn write_members(&mut self, status: &Status) {
        let name = "zabkeeper_members";
        self.write_header(name, "gauge", "Members of the ensemble by kind.");
        for (kind, label) in [(MemberKind::Voter, "voter"), (MemberKind::Learner, "learner")] {
            let members = status.membership.members().values();
            self.write_sample(
                name,
                &[("kind", label)],
                members.filter(|member| member.kind == kind).count(),
            );
        }
        let name = "zabkeeper_follower_lag_entries";
        self.write_header(
            name,
            "gauge",
            "Log entries that a follower lacks. Only the leader reports it.",
        );
        for follower in &status.followers {
            self.write_sample(name, &[("follower", &follower.node.to_string())], follower.lag);
        }
        let name = "zabkeeper_follower_ready";
        let help = "1 if a follower is up to date, 0 if it is catching up or absent. Only the leader reports it.";
        self.write_header(name, "gauge", help);
        for (follower, ready) in follower_readiness(status) {
            self.write_sample(name, &[("follower", &follower.to_string())], u8::from(ready));
        }
    }

    fn write_problems(&mut self, status: &Status) {
        let name = "zabkeeper_problem";
        self.write_header(name, "gauge", "1 for each problem that `zabkeeper status` shows.");
        let active: Vec<_> = status.obstacles.iter().map(problem_label).collect();
        for label in PROBLEM_LABELS {
            self.write_sample(name, &[("problem", label)], u8::from(active.contains(&label)));
        }
    }

    fn write_resources(&mut self, observation: &Observation) {
        if let Some(disk) = observation.disk {
            let help = "Free space on the file system of the data directory.";
            self.write_gauge("zabkeeper_disk_free_bytes", help, disk.free);
            let help = "Size of the file system of the data directory.";
            self.write_gauge("zabkeeper_disk_size_bytes", help, disk.size);
        }
        for (gauge, value) in &observation.gauges {
            let MetricInfo { unit, help, .. } = gauge.info();
            let name = metric_name(gauge.info().name);
            let name = match unit {
                Unit::Bytes => format!("{name}_bytes"),
                Unit::Seconds => format!("{name}_seconds"),
                Unit::Times => name,
            };
            self.write_gauge(&name, help, value);
        }
    }

    fn write_counters(&mut self, metrics: &Metrics) {
        for (counter, count) in metrics.counters() {
            let MetricInfo { name, unit, help } = counter.info();
            if COUNTER_FAMILIES.iter().any(|family| name.starts_with(family.prefix)) {
                continue;
            }
            let name = match unit {
                Unit::Bytes => format!("{}_bytes", metric_name(&name.replace("bytes_", ""))),
                _ => metric_name(name),
            };
            self.write_header(&format!("{name}_total"), "counter", help);
            self.write_sample(&format!("{name}_total"), &[], count);
        }
        for CounterFamily { prefix, name, help, labels } in COUNTER_FAMILIES {
            self.write_header(name, "counter", help);
            for (counter, count) in metrics.counters() {
                if let Some(values) = counter.info().name.strip_prefix(prefix) {
                    let values = values.splitn(labels.len(), '_');
                    let labels: Vec<_> = labels.iter().copied().zip(values).collect();
                    self.write_sample(name, &labels, count);
                }
            }
        }
    }

    fn write_histogram(&mut self, info: &MetricInfo, histogram: &DurationHistogram) {
        let name = format!("{}_seconds", metric_name(info.name));
        self.write_header(&name, "histogram", info.help);
        let buckets: Vec<_> = histogram.buckets().collect();
        for exponent in BUCKET_EXPONENTS {
            let upper_micros = u128::from(1_u64 << exponent);
            let below = buckets.iter().filter(|(end, _)| end.as_micros() < upper_micros);
            let count: u64 = below.map(|(_, count)| count).sum();
            let bound = (upper_micros as f64 / 1e6).to_string();
            self.write_sample(&format!("{name}_bucket"), &[("le", &bound)], count);
        }
        self.write_sample(&format!("{name}_bucket"), &[("le", "+Inf")], histogram.count());
        self.write_sample(&format!("{name}_sum"), &[], histogram.sum().as_secs_f64());
        self.write_sample(&format!("{name}_count"), &[], histogram.count());
    }
}

/// For each follower of a leader, whether it is up to date. Members that are not connected are
/// included, because their own metrics may disappear with them.
fn follower_readiness(status: &Status) -> BTreeMap<NodeId, bool> {
    let mut readiness = BTreeMap::new();
    if status.role == (RoleStatus::Leading { established: true }) {
        let others = status.membership.members().keys().filter(|node| **node != status.node);
        readiness.extend(others.map(|node| (*node, false)));
    }
    readiness.extend(status.followers.iter().map(|follower| (follower.node, follower.ready)));
    readiness
}

/// The labels of all problems that the status of a node can report.
const PROBLEM_LABELS: [&str; 9] = [
    "forming",
    "no_leader",
    "catching_up",
    "taking_over",
    "slow_disk",
    "halted",
    "disk_full",
    "state_full",
    "ensemble_full",
];

fn problem_label(issue: &HealthIssue) -> &'static str {
    match issue {
        HealthIssue::Forming { .. } => "forming",
        HealthIssue::NoLeader { .. } => "no_leader",
        HealthIssue::CatchingUp { .. } | HealthIssue::Installing { .. } => "catching_up",
        HealthIssue::TakingOver { .. } => "taking_over",
        HealthIssue::Disk { .. } => "slow_disk",
        HealthIssue::Halted => "halted",
        HealthIssue::DiskFull => "disk_full",
        HealthIssue::StateFull => "state_full",
        HealthIssue::EnsembleFull => "ensemble_full",
    }
}

fn metric_name(name: &str) -> String {
    format!("zabkeeper_{}", name.replace('.', "_"))
}

fn to_seconds(duration: Micros) -> f64 {
    duration.get() as f64 / 1e6
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Counter;

    #[test]
    fn counters_and_histograms_are_written_in_the_text_format() {
        let metrics = Metrics::default();
        metrics.add(Counter::PeerBytesSent, 7);
        metrics.add(Counter::NoteElected, 2);
        metrics.add(Counter::RequestWriteDone, 3);
        metrics.add(Counter::LossSlowDisk, 1);
        for micros in [31, 32, 40_000, 20_000_000] {
            metrics.record_duration(Timer::DiskFlush, Micros::new(micros));
        }
        let text = render_metrics(None, &metrics);
        for line in [
            "zabkeeper_up 0",
            "# TYPE zabkeeper_peer_sent_bytes_total counter",
            "zabkeeper_peer_sent_bytes_total 7",
            "zabkeeper_events_total{event=\"elected\"} 2",
            "zabkeeper_requests_total{kind=\"write\",result=\"done\"} 3",
            "zabkeeper_leader_losses_total{reason=\"slow_disk\"} 1",
            "zabkeeper_disk_flush_seconds_bucket{le=\"0.000032\"} 1",
            "zabkeeper_disk_flush_seconds_bucket{le=\"0.000064\"} 2",
            "zabkeeper_disk_flush_seconds_bucket{le=\"8.388608\"} 3",
            "zabkeeper_disk_flush_seconds_bucket{le=\"+Inf\"} 4",
            "zabkeeper_disk_flush_seconds_sum 20.040063",
        ] {
            assert!(text.lines().any(|it| it == line), "{line} is missing in\n{text}");
        }
    }
}
