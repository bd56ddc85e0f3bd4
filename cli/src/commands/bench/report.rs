//! Output of the results: a table for people, or JSON.

use super::args::{LoadArgs, LoadKind, TargetNodes, ValueKind, value_name};
use crate::output::{pluralize, print_table};
use serde_json::Value;
use std::io::{self, Write};
use zabkeeper_load::{Measurement, PERCENTILES};

/// The JSON object of a measurement. Latencies are in microseconds, and memory is in bytes.
pub(super) fn measurement_json(load: &LoadArgs, measurement: &Measurement) -> Value {
    let mut fields = measurement.to_json();
    let mut insert = |name: &str, value: Value| fields.insert(name.to_owned(), value);
    insert("load", value_name(load.load).into());
    insert("protocol", if load.uses_zookeeper() { "zookeeper" } else { "native" }.into());
    insert("target", value_name(load.target).into());
    insert("outstanding", load.outstanding.into());
    insert("keys", load.keys.into());
    insert("value_bytes", load.value_size.into());
    insert("values", value_name(load.values).into());
    Value::Object(fields)
}

/// Prints a table with all measurements, and notes on errors and overload.
pub(super) fn print_measurements(
    out: &mut impl Write,
    load: &LoadArgs,
    measurements: &[Measurement],
) -> io::Result<()> {
    let write_share = match load.load {
        LoadKind::Mixed => format!(" ({} of them writes)", load.write_share),
        _ => String::new(),
    };
    let content = if load.values == ValueKind::Json { " of JSON" } else { "" };
    writeln!(
        out,
        "Load: {}{write_share}, {} of {}{content}, connections to {}, {} outstanding each.",
        value_name(load.load),
        pluralize(load.keys, "key"),
        pluralize(load.value_size, "byte"),
        match load.target {
            TargetNodes::Spread => "all nodes in turn",
            TargetNodes::Leader => "the leader alone",
        },
        load.outstanding,
    )?;
    if load.uses_zookeeper() {
        let note = match load.load {
            LoadKind::Read | LoadKind::Mixed => " Each read is a sync followed by a getData.",
            LoadKind::Write | LoadKind::LocalRead => "",
        };
        writeln!(out, "Protocol: ZooKeeper.{note}")?;
    }
    writeln!(out, "Latencies in milliseconds.\n")?;
    let mut rows = vec![table_header(measurements)];
    for measurement in measurements {
        rows.extend(table_rows(measurement));
    }
    print_table(out, &rows)?;
    for measurement in measurements {
        print_notes(out, measurement)?;
    }
    Ok(())
}

fn table_header(measurements: &[Measurement]) -> Vec<String> {
    let mut header =
        vec!["connections", "rate", "of", "done/s", "p50", "p90", "p99", "p99.9", "max"];
    header.push("errors");
    header.push("own CPU µs/op");
    if measurements.iter().any(|measurement| !measurement.nodes.is_empty()) {
        header.extend(["nodes' CPU µs/op", "nodes' memory MB"]);
    }
    header.into_iter().map(str::to_owned).collect()
}

/// The table rows for a measurement: one for all requests and, if the load is mixed, one for each
/// kind of request.
#[allow(clippy::cast_precision_loss, reason = "for people")]
fn table_rows(measurement: &Measurement) -> Vec<Vec<String>> {
    let ms = |micros: u64| format!("{:.2}", micros as f64 / 1e3);
    let mut rows = Vec::new();
    for (name, histogram) in measurement.stats.named_histograms() {
        let is_total = name == "all";
        let per_second = histogram.len() as f64 * 1e6 / measurement.duration_micros.max(1) as f64;
        let rate = measurement
            .target_requests_per_second
            .map_or_else(|| "-".to_owned(), |rate| rate.to_string());
        let mut row = vec![measurement.connections.to_string(), rate, name.to_owned()];
        row.push(format!("{per_second:.0}"));
        row.extend(
            PERCENTILES.map(|(percentile, _)| ms(histogram.value_at_percentile(percentile))),
        );
        row.push(ms(histogram.max()));
        if is_total {
            row.push(measurement.stats.errors.total().to_string());
            row.push(format!("{:.2}", measurement.micros_per_op(measurement.generator_cpu_time)));
            if !measurement.nodes.is_empty() {
                let memory: u64 =
                    measurement.nodes.iter().map(|n| n.pss_bytes.unwrap_or(n.rss_bytes)).sum();
                row.push(format!("{:.2}", measurement.micros_per_op(measurement.total_node_cpu())));
                row.push(format!("{:.1}", memory as f64 / 1e6));
            }
        }
        rows.push(row);
    }
    rows
}

fn print_notes(out: &mut impl Write, measurement: &Measurement) -> io::Result<()> {
    let Measurement { connections, target_requests_per_second: rate, .. } = measurement;
    if measurement.stats.errors.total() > 0 {
        writeln!(
            out,
            "\nErrors with {}: {}.",
            pluralize(connections, "connection"),
            measurement.stats.errors.summary()
        )?;
    }
    if let Some(rate) = rate
        && measurement.overdue_request_count > u64::from(*rate) / 100
    {
        writeln!(
            out,
            "\nAt {rate} a second the ensemble did not keep up: {} requests were overdue at the \
             end, and more time would make their latencies longer.",
            measurement.overdue_request_count
        )?;
    }
    Ok(())
}
