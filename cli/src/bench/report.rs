//! Output of the results: a table for people, or JSON.

use super::args::{FailoverArgs, How, LoadArgs};
use super::failover::Round;
use crate::output::{count, table};
use serde_json::{Value, json};
use std::io::{self, Write};
use std::time::Duration;
use zabkeeper_load::{Outcome, PERCENTILES};

/// The JSON object of a measurement. Latencies are in microseconds, and memory is in bytes.
pub(super) fn json(load: &LoadArgs, outcome: &Outcome) -> Value {
    let mut fields = outcome.json();
    let mut put = |name: &str, value: Value| fields.insert(name.to_owned(), value);
    put("load", load.load.name().into());
    put("target", load.target.name().into());
    put("outstanding", load.outstanding.into());
    put("keys", load.keys.into());
    put("value_bytes", load.value_size.into());
    Value::Object(fields)
}

/// Prints a table with all measurements, and notes on errors and overload.
pub(super) fn text(out: &mut impl Write, load: &LoadArgs, outcomes: &[Outcome]) -> io::Result<()> {
    let write_share = match load.load {
        super::args::Load::Mixed => format!(" ({} of them writes)", load.write_share),
        _ => String::new(),
    };
    writeln!(
        out,
        "Load: {}{write_share}, {} of {}, connections to {}, {} outstanding each.",
        load.load.name(),
        count(load.keys, "key"),
        count(load.value_size, "byte"),
        match load.target {
            super::args::Target::Spread => "all nodes in turn",
            super::args::Target::Leader => "the leader alone",
        },
        load.outstanding,
    )?;
    writeln!(out, "Latencies in milliseconds.\n")?;
    let mut rows = vec![head(outcomes)];
    for outcome in outcomes {
        rows.extend(lines(outcome));
    }
    table(out, &rows)?;
    for outcome in outcomes {
        notes(out, outcome)?;
    }
    Ok(())
}

fn head(outcomes: &[Outcome]) -> Vec<String> {
    let mut head = vec!["connections", "rate", "of", "done/s", "p50", "p90", "p99", "p99.9", "max"];
    head.push("errors");
    head.push("own CPU µs/op");
    if outcomes.iter().any(|outcome| !outcome.nodes.is_empty()) {
        head.extend(["nodes' CPU µs/op", "nodes' memory MB"]);
    }
    head.into_iter().map(str::to_owned).collect()
}

/// The table rows for a measurement: one for all requests and, if the load is mixed, one for each
/// kind of request.
#[allow(clippy::cast_precision_loss, reason = "for people")]
fn lines(outcome: &Outcome) -> Vec<Vec<String>> {
    let ms = |micros: u64| format!("{:.2}", micros as f64 / 1e3);
    let mut lines = Vec::new();
    for (name, part) in outcome.tally.parts() {
        let first = name == "all";
        let per_second = part.len() as f64 * 1e6 / outcome.micros.max(1) as f64;
        let rate = outcome.rate.map_or_else(|| "-".to_owned(), |rate| rate.to_string());
        let mut line = vec![outcome.connections.to_string(), rate, name.to_owned()];
        line.push(format!("{per_second:.0}"));
        line.extend(PERCENTILES.map(|(percentile, _)| ms(part.value_at_percentile(percentile))));
        line.push(ms(part.max()));
        if first {
            line.push(outcome.tally.errors.total().to_string());
            line.push(format!("{:.2}", outcome.per_op(outcome.own_cpu)));
            if !outcome.nodes.is_empty() {
                let memory: u64 = outcome.nodes.iter().map(|n| n.pss.unwrap_or(n.rss)).sum();
                line.push(format!("{:.2}", outcome.per_op(outcome.nodes_cpu())));
                line.push(format!("{:.1}", memory as f64 / 1e6));
            }
        }
        lines.push(line);
    }
    lines
}

fn notes(out: &mut impl Write, outcome: &Outcome) -> io::Result<()> {
    let Outcome { connections, rate, .. } = outcome;
    if outcome.tally.errors.total() > 0 {
        writeln!(
            out,
            "\nErrors with {connections} connections: {}.",
            outcome.tally.errors.words()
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

/// Prints a table of the failover rounds, and the minimum, median and maximum time until the next
/// successful write.
pub(super) fn failover_text(
    out: &mut impl Write,
    args: &FailoverArgs,
    rounds: &[Round],
) -> io::Result<()> {
    let ms = |span: Duration| format!("{:.1}", span.as_secs_f64() * 1e3);
    let mut rows =
        vec![["round", "leader", "next write ms", "all serve again ms"].map(str::to_owned)];
    for (number, round) in (1..).zip(rounds) {
        let (gap, back) = (ms(round.gap), ms(round.back));
        rows.push([u64::to_string(&number), round.leader.clone(), gap, back]);
    }
    let rows: Vec<_> = rows.into_iter().map(Vec::from).collect();
    table(out, &rows)?;
    let what = match args.how {
        How::Kill => "Next acknowledged write after the leader was killed (kill -9)",
        How::Pause => "Next acknowledged write after the leader was paused (SIGSTOP)",
        How::Stop => "Longest wait for a write while the leader stops (SIGTERM)",
    };
    if let Some([min, median, max]) = spread(rounds) {
        writeln!(
            out,
            "\n{what}: min {} ms, median {} ms, max {} ms ({}).",
            ms(min),
            ms(median),
            ms(max),
            count(rounds.len(), "round"),
        )?;
    }
    Ok(())
}

/// Prints a JSON object with all rounds. Times are in microseconds.
pub(super) fn failover_json(
    out: &mut impl Write,
    args: &FailoverArgs,
    rounds: &[Round],
) -> io::Result<()> {
    let micros = |span: Duration| u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
    let round = |round: &Round| {
        let (gap, back) = (micros(round.gap), micros(round.back));
        json!({"leader": round.leader, "next_write": gap, "all_serve": back})
    };
    let [min, median, max] =
        spread(rounds).map_or([None; 3], |all| all.map(|span| Some(micros(span))));
    let fields = json!({
        "how": args.how.name(),
        "nodes": args.local,
        "down": args.down,
        "connections": args.connections,
        "rounds": rounds.iter().map(round).collect::<Vec<_>>(),
        "min": min,
        "median": median,
        "max": max,
    });
    writeln!(out, "{fields}")
}

/// The minimum, median and maximum time from a leader's failure to the next successful write.
fn spread(rounds: &[Round]) -> Option<[Duration; 3]> {
    let mut gaps: Vec<_> = rounds.iter().map(|round| round.gap).collect();
    gaps.sort_unstable();
    let (low, high) = (gaps.len().saturating_sub(1) / 2, gaps.len() / 2);
    let median = (*gaps.get(low)? + *gaps.get(high)?) / 2;
    Some([*gaps.first()?, median, *gaps.last()?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_of_an_even_number_is_an_average() {
        let spread = |gaps: &[u64]| {
            let round = |&gap| {
                let gap = Duration::from_micros(gap);
                Round { leader: "n1".to_owned(), gap, back: Duration::ZERO }
            };
            let rounds: Vec<_> = gaps.iter().map(round).collect();
            spread(&rounds).map(|all| all.map(|span| span.as_micros()))
        };
        assert_eq!(spread(&[]), None);
        assert_eq!(spread(&[9]), Some([9, 9, 9]));
        assert_eq!(spread(&[9, 1, 5]), Some([1, 5, 9]));
        assert_eq!(spread(&[9, 1, 5, 2]), Some([1, 3, 9]));
    }
}
