//! Decides when a warning about the lines or the members goes to the log.

use std::collections::BTreeMap;
use std::time::Duration;

/// Ordinary elections and changes end sooner, and need no line in the log.
const LOG_DELAY: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Warnings {
    /// The current warnings, each with the time of its beginning until it has been logged.
    unlogged_since: BTreeMap<String, Option<Duration>>,
}

impl Warnings {
    /// Replaces the current warnings. Returns those that must be logged now.
    pub(super) fn update<'a>(&mut self, now: Duration, current: &'a [String]) -> Vec<&'a String> {
        self.unlogged_since.retain(|text, _| current.contains(text));
        let is_due = |text: &&String| {
            let since = self.unlogged_since.entry((*text).clone()).or_insert(Some(now));
            since.take_if(|since| now >= *since + LOG_DELAY).is_some()
        };
        current.iter().filter(is_due).collect()
    }
}
