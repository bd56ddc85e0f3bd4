//! Output of the results: a table for people, or JSON.

use super::args::LoadArgs;
use crate::output::{pluralize, print_table};
use serde_json::Value;
use std::io::{self, Write};
use zabkeeper_load::{Measurement, PERCENTILES};

/// The JSON object of a measurement. Latencies are in microseconds, and memory is in bytes.
pub(super) fn outcome_json(load: &LoadArgs, outcome: &Measurement) -> Value {
    let mut fields = outcome.to_json();
    let mut insert = |name: &str, value: Value| fields.insert(name.to_owned(), value);
    insert("load", load.load.name().into());
    insert("target", load.target.name().into());
    insert("outstanding", load.outstanding.into());
    insert("keys", load.keys.into());
    insert("value_bytes", load.value_size.into());
    Value::Object(fields)
}

/// Prints a table with all measurements, and notes on errors and overload.
pub(super) fn print_outcomes(
    out: &mut impl Write,
    load: &LoadArgs,
    outcomes: &[Measurement],
) -> io::Result<()> {
    let write_share = match load.load {
        super::args::LoadKind::Mixed => format!(" ({} of them writes)", load.write_share),
        _ => String::new(),
    };
    writeln!(
        out,
        "Load: {}{write_share}, {} of {}, connections to {}, {} outstanding each.",
        load.load.name(),
        pluralize(load.keys, "key"),
        pluralize(load.value_size, "byte"),
        match load.target {
            super::args::TargetNodes::Spread => "all nodes in turn",
            super::args::TargetNodes::Leader => "the leader alone",
        },
        load.outstanding,
    )?;
    writeln!(out, "Latencies in milliseconds.\n")?;
    let mut rows = vec![table_header(outcomes)];
    for outcome in outcomes {
        rows.extend(table_rows(outcome));
    }
    print_table(out, &rows)?;
    for outcome in outcomes {
        print_notes(out, outcome)?;
    }
    Ok(())
}

fn table_header(outcomes: &[Measurement]) -> Vec<String> {
    let mut header =
        vec!["connections", "rate", "of", "done/s", "p50", "p90", "p99", "p99.9", "max"];
    header.push("errors");
    header.push("own CPU µs/op");
    if outcomes.iter().any(|outcome| !outcome.nodes.is_empty()) {
        header.extend(["nodes' CPU µs/op", "nodes' memory MB"]);
    }
    header.into_iter().map(str::to_owned).collect()
}

/// The table rows for a measurement: one for all requests and, if the load is mixed, one for each
/// kind of request.
#[allow(clippy::cast_precision_loss, reason = "for people")]
fn table_rows(outcome: &Measurement) -> Vec<Vec<String>> {
    let ms = |micros: u64| format!("{:.2}", micros as f64 / 1e3);
    let mut rows = Vec::new();
    for (name, histogram) in outcome.stats.named_histograms() {
        let is_total = name == "all";
        let per_second = histogram.len() as f64 * 1e6 / outcome.duration_micros.max(1) as f64;
        let rate = outcome.rate.map_or_else(|| "-".to_owned(), |rate| rate.to_string());
        let mut row = vec![outcome.connections.to_string(), rate, name.to_owned()];
        row.push(format!("{per_second:.0}"));
        row.extend(
            PERCENTILES.map(|(percentile, _)| ms(histogram.value_at_percentile(percentile))),
        );
        row.push(ms(histogram.max()));
        if is_total {
            row.push(outcome.stats.errors.total().to_string());
            row.push(format!("{:.2}", outcome.micros_per_op(outcome.generator_cpu)));
            if !outcome.nodes.is_empty() {
                let memory: u64 = outcome.nodes.iter().map(|n| n.pss.unwrap_or(n.rss)).sum();
                row.push(format!("{:.2}", outcome.micros_per_op(outcome.total_node_cpu())));
                row.push(format!("{:.1}", memory as f64 / 1e6));
            }
        }
        rows.push(row);
    }
    rows
}

fn print_notes(out: &mut impl Write, outcome: &Measurement) -> io::Result<()> {
    let Measurement { connections, rate, .. } = outcome;
    if outcome.stats.errors.total() > 0 {
        writeln!(
            out,
            "\nErrors with {connections} connections: {}.",
            outcome.stats.errors.summary()
        )?;
    }
    if let Some(rate) = rate
        && outcome.backlog > u64::from(*rate) / 100
    {
        writeln!(
            out,
            "\nAt {rate} a second the ensemble did not keep up: {} requests were overdue at the \
             end, and more time would make their latencies longer.",
            outcome.backlog
        )?;
    }
    Ok(())
}
