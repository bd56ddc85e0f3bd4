//! Shows the progress of a long run on stderr. If stderr is a terminal, shows a progress bar.
//! Otherwise, prints a line every ten seconds.

use std::io::{IsTerminal, Write};
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Progress display of a run.
#[derive(Debug)]
pub(crate) struct ProgressBar {
    start: Instant,
    is_terminal: bool,
    last_shown_at: Mutex<Instant>,
}

/// Width of the bar in characters.
const BAR_WIDTH_CHARS: u64 = 30;

impl ProgressBar {
    /// Starts the display and its clock.
    #[expect(clippy::disallowed_methods, reason = "measures the wall time of a run")]
    pub(crate) fn new() -> Self {
        let start = Instant::now();
        Self {
            start,
            is_terminal: std::io::stderr().is_terminal(),
            last_shown_at: Mutex::new(start),
        }
    }

    /// Shows that `completed` of `total` seeds have run. Does nothing if the last update was too
    /// recent.
    pub(crate) fn show(&self, completed: u64, total: u64, failed: u64) {
        let interval = Duration::from_millis(if self.is_terminal { 100 } else { 10_000 });
        let Ok(mut last_shown_at) = self.last_shown_at.try_lock() else { return };
        let elapsed = last_shown_at.elapsed();
        if elapsed < interval {
            return;
        }
        *last_shown_at += elapsed;
        let line = format_line(completed, total, failed, self.start.elapsed());
        if self.is_terminal {
            eprint!("\r{line}  ");
            let _ = std::io::stderr().flush();
        } else {
            eprintln!("{line}");
        }
    }

    /// Prints a message on a separate line below the progress bar.
    pub(crate) fn print(&self, line: &str) {
        self.finish();
        eprintln!("{line}");
    }

    /// Ends the line that contains the progress bar.
    pub(crate) fn finish(&self) {
        if self.is_terminal {
            eprintln!();
        }
    }
}

fn format_line(completed: u64, total: u64, failed: u64, elapsed: Duration) -> String {
    let rate = completed as f64 / elapsed.as_secs_f64().max(0.001);
    let filled = (completed * BAR_WIDTH_CHARS / total.max(1)).min(BAR_WIDTH_CHARS) as usize;
    let bar = format!("{}{}", "#".repeat(filled), ".".repeat(BAR_WIDTH_CHARS as usize - filled));
    let remaining_secs = total.saturating_sub(completed) as f64 / rate.max(0.001);
    format!(
        "[{bar}] {completed}/{total} seeds, {rate:.0}/s, {remaining_secs:.0} s left, {failed} failed"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_progress_line_shows_the_remaining_time() {
        assert_eq!(
            format_line(500, 2000, 1, Duration::from_secs(5)),
            "[#######.......................] 500/2000 seeds, 100/s, 15 s left, 1 failed"
        );
        assert!(format_line(0, 0, 0, Duration::ZERO).contains("0/0 seeds"));
    }
}
