//! Reports of the progress on stderr.

use crate::output::{self, PROGRESS_INTERVAL};
use std::fmt;
use std::time::Instant;

/// Limits the rate of reports, so that a short run prints none.
pub(crate) struct Progress {
    last_report_at: Instant,
}

impl Progress {
    pub(crate) fn new() -> Self {
        Self { last_report_at: Instant::now() }
    }

    pub(crate) fn report(&mut self, text: fmt::Arguments<'_>) {
        if self.last_report_at.elapsed() >= PROGRESS_INTERVAL {
            self.last_report_at = Instant::now();
            let text = output::escape_controls(&text.to_string());
            output::print_stderr(format_args!("zabkeeper: {text}"));
        }
    }
}
