//! Runs a measurement, and determines the CPU time and the memory that the nodes used during it.

use crate::driver::Driver;
use crate::engine::{Engine, to_micros};
use crate::error::Error;
use crate::stats::RequestStats;
use crate::usage;
use serde_json::{Map, Value, json};
use std::fmt;
use std::time::Duration;

/// The duration and the rate of a measurement.
#[derive(Clone, Copy, Debug)]
pub struct MeasurementTiming {
    /// Requests per second in an open loop. `None` for a closed loop.
    pub requests_per_second: Option<u32>,
    /// Time for which the load runs before the measurement.
    pub warmup: Duration,
    /// Duration of the measurement, without the warm-up.
    pub duration: Duration,
}

/// The process of a node.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct NodeProcess {
    pub name: String,
    pub pid: u32,
}

/// The result of a measurement.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct Measurement {
    pub connections: u32,
    /// Requests per second in an open loop. `None` for a closed loop.
    pub target_requests_per_second: Option<u32>,
    /// Duration of the measurement in microseconds.
    pub duration_micros: u64,
    pub stats: RequestStats,
    /// Number of requests of an open loop that were due, but not yet sent at the end.
    pub overdue_request_count: u64,
    /// CPU time of the generator.
    pub generator_cpu_time: Duration,
    /// Resources that the nodes used. Nodes whose processes cannot be inspected are omitted.
    pub nodes: Vec<NodeUsage>,
}

/// Resources that a node used.
#[derive(Clone, Debug)]
pub struct NodeUsage {
    /// The name of the node, as in [`NodeProcess::name`].
    pub name: String,
    /// CPU time, in user and kernel mode.
    pub cpu_time: Duration,
    /// Resident memory at the end, in bytes.
    pub rss_bytes: u64,
    /// Proportional set size (PSS) at the end, in bytes: memory that several processes share is
    /// divided among them. `None` if the kernel does not report it.
    pub pss_bytes: Option<u64>,
}

impl<D: Driver> Engine<D> {
    /// Runs the load on existing keys. `print_progress` receives a progress line every second.
    pub fn measure(
        &mut self,
        timing: &MeasurementTiming,
        nodes: &[NodeProcess],
        print_progress: &dyn Fn(fmt::Arguments<'_>),
    ) -> Result<Measurement, Error> {
        self.measure_at_least(0, timing, nodes, print_progress)
    }

    /// Like [`Self::measure`], but continues after the duration until `request_count` requests have
    /// succeeded, or one has failed.
    pub fn measure_at_least(
        &mut self,
        request_count: u64,
        timing: &MeasurementTiming,
        nodes: &[NodeProcess],
        print_progress: &dyn Fn(fmt::Arguments<'_>),
    ) -> Result<Measurement, Error> {
        self.start(timing.requests_per_second);
        self.run_for(timing.warmup)?;
        let mut stats = RequestStats::default();
        stats.merge(&self.stats);
        self.stats.reset();
        let (cpu_before, generator_cpu_before) = (cpu_times(nodes), usage::own_cpu_time());
        let begin = self.now_micros();
        self.run_measured_phase(
            begin,
            begin + to_micros(timing.duration),
            &mut stats,
            print_progress,
        )?;
        while stats.success_count() < request_count
            && stats.errors.total() == 0
            && !self.is_stopped()
        {
            let now = self.now_micros();
            self.run_measured_phase(now, now + 1_000_000, &mut stats, print_progress)?;
        }
        let end = self.now_micros();
        let backlog = self.overdue_request_count(end);
        let generator_cpu = usage::own_cpu_time().saturating_sub(generator_cpu_before);
        let nodes = usage_since(nodes, &cpu_before);
        // In an open loop, also record the latencies of requests that are answered after the end of
        // the measurement, so that a stall at the end is included.
        self.is_measuring = timing.requests_per_second.is_some();
        self.drain()?;
        stats.merge(&self.stats);
        self.stats.reset();
        self.is_measuring = false;
        Ok(Measurement {
            connections: self.connection_count(),
            target_requests_per_second: timing.requests_per_second,
            duration_micros: end - begin,
            stats,
            overdue_request_count: backlog,
            generator_cpu_time: generator_cpu,
            nodes,
        })
    }

    /// Calls `inject_failure` to cause a failure, and measures how long writes are interrupted. The
    /// interruption ends with the first acknowledgement of a write that was sent after the failure.
    /// Returns `None` if no such acknowledgement arrives within `timeout`, or if a stop is
    /// requested.
    pub fn measure_write_outage<E: From<Error>>(
        &mut self,
        timeout: Duration,
        inject_failure: impl FnOnce() -> Result<(), E>,
    ) -> Result<Option<Duration>, E> {
        self.recovered_at_micros = None;
        let failure_at = self.now_micros();
        inject_failure()?;
        self.failure_at_micros = Some(failure_at);
        let run_result = self.run_until(failure_at + to_micros(timeout));
        self.failure_at_micros = None;
        run_result?;
        Ok(self
            .recovered_at_micros
            .map(|recovered_at| Duration::from_micros(recovered_at - failure_at)))
    }

    /// Runs the measured part of the load, and reports the progress every second.
    fn run_measured_phase(
        &mut self,
        begin: u64,
        end: u64,
        total: &mut RequestStats,
        print_progress: &dyn Fn(fmt::Arguments<'_>),
    ) -> Result<(), Error> {
        self.is_measuring = true;
        let mut interval_start = begin;
        while interval_start < end && !self.is_stopped() {
            self.run_until(end.min(interval_start + 1_000_000))?;
            let now = self.now_micros();
            report_progress(&self.stats, now - begin, now - interval_start, print_progress);
            total.merge(&self.stats);
            self.stats.reset();
            interval_start = now;
        }
        self.is_measuring = false;
        Ok(())
    }
}

/// Reports the results of the last `interval_micros` microseconds in one line. `elapsed_micros` is
/// the time since the start of the measurement, in microseconds.
#[allow(clippy::cast_precision_loss, reason = "for people")]
fn report_progress(
    stats: &RequestStats,
    elapsed_micros: u64,
    interval_micros: u64,
    print_progress: &dyn Fn(fmt::Arguments<'_>),
) {
    let histogram = stats.combined_histogram();
    let ms = |percentile| histogram.value_at_percentile(percentile) as f64 / 1e3;
    print_progress(format_args!(
        "{:>6.1} s {:>9.0}/s   p50 {:.2} ms   p99 {:.2} ms   errors: {}",
        elapsed_micros as f64 / 1e6,
        histogram.len() as f64 * 1e6 / interval_micros.max(1) as f64,
        ms(50.0),
        ms(99.0),
        stats.errors.summary(),
    ));
}

fn cpu_times(nodes: &[NodeProcess]) -> Vec<Option<Duration>> {
    nodes.iter().map(|node| usage::process_cpu_time(node.pid)).collect()
}

/// Resources that each node used. `cpu_before` contains the CPU times at the start of the
/// measurement. Nodes whose processes cannot be inspected are omitted.
fn usage_since(nodes: &[NodeProcess], cpu_before: &[Option<Duration>]) -> Vec<NodeUsage> {
    let node_usage = |(node, cpu_before): (&NodeProcess, &Option<Duration>)| {
        let cpu = usage::process_cpu_time(node.pid)?.saturating_sub((*cpu_before)?);
        let (rss, pss) = usage::memory_usage(node.pid)?;
        Some(NodeUsage { name: node.name.clone(), cpu_time: cpu, rss_bytes: rss, pss_bytes: pss })
    };
    nodes.iter().zip(cpu_before).filter_map(node_usage).collect()
}

impl Measurement {
    /// Successful requests per second.
    #[allow(clippy::cast_precision_loss, reason = "for people")]
    pub fn ops_per_second(&self) -> f64 {
        self.stats.success_count() as f64 * 1e6 / self.duration_micros.max(1) as f64
    }

    /// Divides `spent` by the number of successful requests. The result is in microseconds.
    #[allow(clippy::cast_precision_loss, reason = "for people")]
    pub fn micros_per_op(&self, spent: Duration) -> f64 {
        spent.as_secs_f64() * 1e6 / self.stats.success_count().max(1) as f64
    }

    /// CPU time of all nodes.
    pub fn total_node_cpu(&self) -> Duration {
        self.nodes.iter().map(|node| node.cpu_time).sum()
    }

    /// The complete result as JSON. Times are in microseconds, and memory is in bytes.
    pub fn to_json(&self) -> Map<String, Value> {
        let mut fields = Map::new();
        let mut put = |name: &str, value: Value| fields.insert(name.to_owned(), value);
        put("connections", self.connections.into());
        put("rate", self.target_requests_per_second.into());
        put("micros", self.duration_micros.into());
        put("ops", self.stats.success_count().into());
        put("per_second", round_to_hundredths(self.ops_per_second()));
        put("errors", self.stats.errors.to_json());
        put("backlog", self.overdue_request_count.into());
        put("latency", self.stats.to_json());
        put(
            "generator_cpu_per_op",
            round_to_hundredths(self.micros_per_op(self.generator_cpu_time)),
        );
        if !self.nodes.is_empty() {
            put("nodes_cpu_per_op", round_to_hundredths(self.micros_per_op(self.total_node_cpu())));
            let node = |node: &NodeUsage| {
                json!({
                    "node": node.name,
                    "cpu_micros": to_micros(node.cpu_time),
                    "rss": node.rss_bytes,
                    "pss": node.pss_bytes,
                })
            };
            put("nodes", self.nodes.iter().map(node).collect());
        }
        fields
    }
}

fn round_to_hundredths(number: f64) -> Value {
    json!((number * 100.0).round() / 100.0)
}
