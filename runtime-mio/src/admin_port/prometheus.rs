//! The metrics of a node in the text format of Prometheus.

use super::node::Seen;
use crate::build_info;
use crate::metrics::{Meaning, Metrics, Span, Spans, Unit};
use crate::server::Observation;
use crate::survey::role;
use std::collections::BTreeMap;
use std::fmt::{Display, Write};
use zabkeeper_core::words::{Micros, NodeId};
use zabkeeper_core::zab::{MemberKind, Obstacle, RoleStatus, Status};

/// Upper bounds of the histogram buckets, as exponents: from 2^5 to 2^23 microseconds (8.4
/// seconds).
const BOUNDS: std::ops::RangeInclusive<u32> = 5..=23;
/// Groups of counters. Each group is exported as one metric with labels. A row contains the common
/// prefix of the counters' names, and the metric's name, explanation and labels.
const FAMILIES: [(&str, &str, &str, &[&str]); 3] = [
    (
        "request.",
        "zabkeeper_requests_total",
        "Answered requests of clients, by kind and result.",
        &["kind", "result"],
    ),
    (
        "loss.",
        "zabkeeper_leader_losses_total",
        "Times that this node lost its leader or stopped leading, which starts an election, by reason.",
        &["reason"],
    ),
    (
        "note.",
        "zabkeeper_events_total",
        "Events of the protocol, such as elections, by event.",
        &["event"],
    ),
];

/// All metrics. If the node does not answer, those that describe its current state are missing.
pub(super) fn text(seen: &Seen, metrics: &Metrics) -> String {
    let mut out = Text::default();
    out.release();
    out.begin("zabkeeper_up", "gauge", "1 if the node answers within half a second.");
    out.sample("zabkeeper_up", &[], u8::from(matches!(seen, Seen::Running(_))));
    if let Seen::Running(observation) = seen {
        out.state(observation);
    }
    out.counters(metrics);
    for span in Span::ALL {
        out.histogram(span.meaning(), &metrics.spans(*span));
    }
    out.0
}

/// The metrics of a node that is starting, or waits to be added to the ensemble.
pub(super) fn starting() -> String {
    let mut out = Text::default();
    out.release();
    out.serving(false);
    out.0
}

/// Collects metrics in the text format of Prometheus.
#[derive(Default)]
struct Text(String);

impl Text {
    fn begin(&mut self, name: &str, kind: &str, help: &str) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        let labels: Vec<_> =
            labels.iter().map(|(name, value)| format!("{name}=\"{value}\"")).collect();
        let _ = match labels.is_empty() {
            true => writeln!(self.0, "{name} {value}"),
            false => writeln!(self.0, "{name}{{{}}} {value}", labels.join(",")),
        };
    }

    fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.begin(name, "gauge", help);
        self.sample(name, &[], value);
    }

    fn release(&mut self) {
        let labels = [("version", build_info::VERSION), ("commit", build_info::COMMIT)];
        self.begin("zabkeeper_build_info", "gauge", "The release and the commit of this node.");
        self.sample("zabkeeper_build_info", &labels, 1);
    }

    fn serving(&mut self, serving: bool) {
        self.gauge("zabkeeper_serving", "1 if the node serves clients.", u8::from(serving));
    }

    /// Writes the metrics of the node's current state.
    fn state(&mut self, observation: &Observation) {
        let status = &observation.status;
        let name = "zabkeeper_ensemble_info";
        self.begin(name, "gauge", "The id of the ensemble, as a label. Empty until it has formed.");
        let ensemble = status.membership.cluster().map(|id| id.to_string()).unwrap_or_default();
        self.sample(name, &[("ensemble", &ensemble)], 1);
        let name = "zabkeeper_role";
        self.begin(name, "gauge", "The role of the node, as a label. The value is always 1.");
        self.sample(name, &[("role", role(status))], 1);
        self.serving(status.role.is_serving());
        let (name, epoch) = ("zabkeeper_epoch", status.current.get());
        self.begin(name, "gauge", "The epoch. It grows with each new leader.");
        // A new node has epoch 0 until it has received the state of the ensemble. Omit the metric
        // until then: a jump from 0 to the current epoch would look like many changes of the
        // leader.
        if epoch > 0 {
            self.sample(name, &[], epoch);
        }
        let help = "The revision of the node's state. It grows with each write.";
        self.gauge("zabkeeper_revision", help, status.revision.get());
        if let Some(led) = status.led {
            let help = "Time since the node last heard a leader while it was up to date. Local reads \
                        may miss the writes of this period.";
            self.gauge("zabkeeper_state_age_seconds", help, seconds(led));
        }
        let help = "The longest turn of the event loop in the last 10 to 20 s. Nothing is answered meanwhile.";
        self.gauge("zabkeeper_turn_longest_seconds", help, seconds(status.longest_turn));
        let name = "zabkeeper_members";
        self.begin(name, "gauge", "Members of the ensemble by kind.");
        for (kind, label) in [(MemberKind::Voter, "voter"), (MemberKind::Learner, "learner")] {
            let members = status.membership.members().values();
            self.sample(
                name,
                &[("kind", label)],
                members.filter(|member| member.kind == kind).count(),
            );
        }
        let name = "zabkeeper_follower_lag_entries";
        self.begin(name, "gauge", "Log entries that a follower lacks. Only the leader reports it.");
        for follower in &status.followers {
            self.sample(name, &[("follower", &follower.node.to_string())], follower.lag);
        }
        let name = "zabkeeper_follower_ready";
        let help = "1 if a follower is up to date, 0 if it is catching up or absent. Only the leader reports it.";
        self.begin(name, "gauge", help);
        for (follower, ready) in follower_readiness(status) {
            self.sample(name, &[("follower", &follower.to_string())], u8::from(ready));
        }
        let name = "zabkeeper_problem";
        self.begin(name, "gauge", "1 for each problem that `zabkeeper status` shows.");
        let present: Vec<_> = status.obstacles.iter().map(problem).collect();
        for label in PROBLEMS {
            self.sample(name, &[("problem", label)], u8::from(present.contains(&label)));
        }
        if let Some(disk) = observation.disk {
            let help = "Free space on the file system of the data directory.";
            self.gauge("zabkeeper_disk_free_bytes", help, disk.free);
            let help = "Size of the file system of the data directory.";
            self.gauge("zabkeeper_disk_size_bytes", help, disk.size);
        }
        for (gauge, value) in &observation.gauges {
            let Meaning { unit, help, .. } = gauge.meaning();
            let name = named(gauge.meaning().name);
            let name = if *unit == Unit::Bytes { format!("{name}_bytes") } else { name };
            self.gauge(&name, help, value);
        }
    }

    fn counters(&mut self, metrics: &Metrics) {
        for (counter, count) in metrics.counters() {
            let Meaning { name, unit, help } = counter.meaning();
            if FAMILIES.iter().any(|(prefix, ..)| name.starts_with(prefix)) {
                continue;
            }
            let name = match unit {
                Unit::Bytes => format!("{}_bytes", named(&name.replace("bytes_", ""))),
                _ => named(name),
            };
            self.begin(&format!("{name}_total"), "counter", help);
            self.sample(&format!("{name}_total"), &[], count);
        }
        for (prefix, name, help, labels) in FAMILIES {
            self.begin(name, "counter", help);
            for (counter, count) in metrics.counters() {
                if let Some(values) = counter.meaning().name.strip_prefix(prefix) {
                    let values = values.splitn(labels.len(), '_');
                    let labels: Vec<_> = labels.iter().copied().zip(values).collect();
                    self.sample(name, &labels, count);
                }
            }
        }
    }

    fn histogram(&mut self, meaning: &Meaning, spans: &Spans) {
        let name = format!("{}_seconds", named(meaning.name));
        self.begin(&name, "histogram", meaning.help);
        let buckets: Vec<_> = spans.buckets().collect();
        for power in BOUNDS {
            let upto = u128::from(1_u64 << power);
            let below = buckets.iter().filter(|(end, _)| end.as_micros() < upto);
            let count: u64 = below.map(|(_, count)| count).sum();
            let bound = (upto as f64 / 1e6).to_string();
            self.sample(&format!("{name}_bucket"), &[("le", &bound)], count);
        }
        self.sample(&format!("{name}_bucket"), &[("le", "+Inf")], spans.count());
        self.sample(&format!("{name}_sum"), &[], spans.sum().as_secs_f64());
        self.sample(&format!("{name}_count"), &[], spans.count());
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
const PROBLEMS: [&str; 9] = [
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

fn problem(obstacle: &Obstacle) -> &'static str {
    match obstacle {
        Obstacle::Forming { .. } => "forming",
        Obstacle::NoLeader { .. } => "no_leader",
        Obstacle::CatchingUp { .. } | Obstacle::Installing { .. } => "catching_up",
        Obstacle::TakingOver { .. } => "taking_over",
        Obstacle::Disk { .. } => "slow_disk",
        Obstacle::Halted => "halted",
        Obstacle::DiskFull => "disk_full",
        Obstacle::StateFull => "state_full",
        Obstacle::EnsembleFull => "ensemble_full",
    }
}

fn named(name: &str) -> String {
    format!("zabkeeper_{}", name.replace('.', "_"))
}

fn seconds(span: Micros) -> f64 {
    span.get() as f64 / 1e6
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Counter;
    use crate::server::ExitReason;

    #[test]
    fn counters_and_histograms_are_written_in_the_text_format() {
        let metrics = Metrics::default();
        metrics.add(Counter::PeerBytesSent, 7);
        metrics.add(Counter::NoteElected, 2);
        metrics.add(Counter::RequestWriteDone, 3);
        metrics.add(Counter::LossSlowDisk, 1);
        for micros in [31, 32, 40_000, 20_000_000] {
            metrics.took(Span::DiskFlush, Micros::new(micros));
        }
        let text = text(&Seen::Ended(ExitReason::Stopped), &metrics);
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
