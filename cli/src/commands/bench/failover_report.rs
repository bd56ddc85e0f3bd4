//! The results of `zabkeeper bench failover`: a table for people, or JSON.

use super::args::{FailoverArgs, FailureMode, value_name};
use crate::output::{self, pluralize, print_table};
use serde_json::json;
use std::io::{self, Write};
use std::time::Duration;

/// The measured times of one round, in which the leader fails once.
#[derive(Debug)]
pub(super) struct FailoverRound {
    /// The leader that failed.
    pub(super) leader: String,
    /// Time from the failure until the first acknowledgement of a write that was sent after the
    /// failure. If the leader stops cleanly, this is the longest time that a write took while the
    /// leader was stopping.
    pub(super) write_gap: Duration,
    /// Time from the restart or resumption of the failed leader until all nodes serve clients
    /// again.
    pub(super) recovery_time: Duration,
}

/// Prints a table of the failover rounds, and the minimum, median and maximum time until the next
/// successful write.
pub(super) fn print_failover_table(
    out: &mut impl Write,
    args: &FailoverArgs,
    rounds: &[FailoverRound],
) -> io::Result<()> {
    let ms = |duration: Duration| format!("{:.1}", duration.as_secs_f64() * 1e3);
    let mut rows =
        vec![["round", "leader", "next write ms", "all serve again ms"].map(str::to_owned)];
    for (number, round) in (1..).zip(rounds) {
        let write_gap = ms(round.write_gap);
        let recovery_time = ms(round.recovery_time);
        rows.push([u64::to_string(&number), round.leader.clone(), write_gap, recovery_time]);
    }
    let rows: Vec<_> = rows.into_iter().map(Vec::from).collect();
    print_table(out, &rows)?;
    let caption = match args.how {
        FailureMode::Kill => "Next acknowledged write after the leader was killed (kill -9)",
        FailureMode::Pause => "Next acknowledged write after the leader was paused (SIGSTOP)",
        FailureMode::Stop => "Longest wait for a write while the leader stops (SIGTERM)",
    };
    if let Some([min, median, max]) = min_median_max(rounds) {
        writeln!(
            out,
            "\n{caption}: min {} ms, median {} ms, max {} ms ({}).",
            ms(min),
            ms(median),
            ms(max),
            pluralize(rounds.len(), "round"),
        )?;
    }
    Ok(())
}

/// Prints a JSON object with all rounds. Times are in microseconds.
pub(super) fn print_failover_json(
    out: &mut impl Write,
    args: &FailoverArgs,
    rounds: &[FailoverRound],
) -> io::Result<()> {
    let micros = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
    let round = |round: &FailoverRound| {
        let write_gap = micros(round.write_gap);
        let recovery_time = micros(round.recovery_time);
        json!({"leader": round.leader, "next_write": write_gap, "all_serve": recovery_time})
    };
    let [min, median, max] =
        min_median_max(rounds).map_or([None; 3], |all| all.map(|duration| Some(micros(duration))));
    let fields = json!({
        "how": value_name(args.how),
        "nodes": args.local,
        "down": args.down,
        "connections": args.connections,
        "rounds": rounds.iter().map(round).collect::<Vec<_>>(),
        "min": min,
        "median": median,
        "max": max,
    });
    output::print_json(out, fields)
}

/// The minimum, median and maximum time from a leader's failure to the next successful write.
fn min_median_max(rounds: &[FailoverRound]) -> Option<[Duration; 3]> {
    let mut gaps: Vec<_> = rounds.iter().map(|round| round.write_gap).collect();
    gaps.sort_unstable();
    let low = gaps.len().saturating_sub(1) / 2;
    let high = gaps.len() / 2;
    let median = (*gaps.get(low)? + *gaps.get(high)?) / 2;
    Some([*gaps.first()?, median, *gaps.last()?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_of_an_even_number_is_an_average() {
        let min_median_max = |gaps: &[u64]| {
            let round = |&write_gap| {
                let write_gap = Duration::from_micros(write_gap);
                FailoverRound { leader: "n1".to_owned(), write_gap, recovery_time: Duration::ZERO }
            };
            let rounds: Vec<_> = gaps.iter().map(round).collect();
            min_median_max(&rounds).map(|all| all.map(|duration| duration.as_micros()))
        };
        assert_eq!(min_median_max(&[]), None);
        assert_eq!(min_median_max(&[9]), Some([9, 9, 9]));
        assert_eq!(min_median_max(&[9, 1, 5]), Some([1, 5, 9]));
        assert_eq!(min_median_max(&[9, 1, 5, 2]), Some([1, 3, 9]));
    }
}
