//! Limits how often each kind of line is logged.

use crate::metrics::Counter;
use log::Level;
use std::collections::BTreeMap;
use zabkeeper_core::types::{Instant, Micros};

/// Limits the number of log lines of each kind, so that other machines cannot fill the disk by
/// causing log lines.
#[derive(Debug, Default)]
pub(crate) struct LogRateLimiter {
    windows: BTreeMap<Counter, RateWindow>,
}

#[derive(Clone, Copy, Debug)]
struct RateWindow {
    started_at: Instant,
    logged_lines: u32,
    suppressed_lines: u64,
}

impl LogRateLimiter {
    const MAX_LINES_PER_WINDOW: u32 = 10;
    const WINDOW_LENGTH: Micros = Micros::millis(60_000);

    /// Returns `None` if the current time window already has the maximum number of lines of this
    /// kind. Otherwise, counts the line, and returns how many suppressed lines have not been
    /// reported yet.
    pub(crate) fn try_acquire(&mut self, kind: Counter, now: Instant) -> Option<u64> {
        let new_window = RateWindow { started_at: now, logged_lines: 0, suppressed_lines: 0 };
        let window = self.windows.entry(kind).or_insert(new_window);
        let mut unreported = 0;
        if now.since(window.started_at) > Self::WINDOW_LENGTH {
            unreported = window.suppressed_lines;
            *window = new_window;
        }
        if window.logged_lines < Self::MAX_LINES_PER_WINDOW {
            window.logged_lines += 1;
            return Some(unreported);
        }
        window.suppressed_lines += 1;
        None
    }

    /// Logs a line and returns true. Returns false if there were too many lines of this kind.
    pub(crate) fn log(&mut self, kind: Counter, level: Level, now: Instant, text: &str) -> bool {
        match self.try_acquire(kind, now) {
            None => return false,
            Some(0) => log::log!(level, "{text}"),
            Some(unreported) => log::log!(level, "{text} ({unreported} more like this in between)"),
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_log_lines_of_one_kind_are_limited() {
        let mut limiter = LogRateLimiter::default();
        let at = |s: u64| Instant::from_micros(s * 1_000_000);
        let passed =
            (0..100).filter(|_| limiter.try_acquire(Counter::PeerSilent, at(1)).is_some()).count();
        assert_eq!(passed, 10);
        assert_eq!(limiter.try_acquire(Counter::PeerBroken, at(1)), Some(0));
        assert_eq!(limiter.try_acquire(Counter::PeerSilent, at(62)), Some(90));
        assert_eq!(limiter.try_acquire(Counter::PeerSilent, at(62)), Some(0));
    }
}
