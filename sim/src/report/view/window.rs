//! The period of a run that a diagram shows.

use crate::report::RunReport;
use std::fmt::Debug;

/// Period of a run that the diagram shows, in microseconds from the start of the run. It includes
/// both `start_micros` and `end_micros`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct TimeWindow {
    pub start_micros: u64,
    pub end_micros: u64,
}

impl TimeWindow {
    /// Returns the period from `from` to `to`. By default, the period is the last second before a
    /// violation, or the first three seconds of a run without one.
    pub fn for_report(report: &RunReport, from: Option<u64>, to: Option<u64>) -> Self {
        let end = report.virtual_micros;
        let to = to.unwrap_or(match (&report.violation, from) {
            (Some(_), _) => end,
            (None, Some(from)) => (from + 3_000_000).min(end),
            (None, None) => end.min(3_000_000),
        });
        let from = from.unwrap_or_else(|| match report.violation {
            Some(_) => to.saturating_sub(1_000_000),
            None => to.saturating_sub(3_000_000),
        });
        Self { start_micros: from.min(to), end_micros: to }
    }

    /// True if the period includes the time `at`.
    pub fn contains(self, at: u64) -> bool {
        (self.start_micros..=self.end_micros).contains(&at)
    }
}
