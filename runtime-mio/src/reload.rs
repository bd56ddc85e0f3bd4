//! The loop that reads files again while a node runs, and the record of its failures. Its users
//! compare contents, not timestamps, because orchestrators replace symbolic links.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{io, thread};

/// Interval at which a warning is repeated while its cause lasts.
const REMINDER_INTERVAL: Duration = Duration::from_hours(1);

/// Starts a thread that calls `reload` after `interval`, and again after each interval that it
/// returns. The thread ends when it returns `None`.
pub fn spawn_reloader(
    name: &str,
    interval: Duration,
    mut reload: impl FnMut() -> Option<Duration> + Send + 'static,
) -> io::Result<()> {
    let run = move || {
        let mut next = Some(interval);
        while let Some(interval) = next {
            thread::sleep(interval);
            next = reload();
        }
    };
    thread::Builder::new().name(name.to_owned()).spawn(run).map(drop)
}

/// The refused reloads of some files. The node keeps running with their previous contents, so
/// without a report, the mistake would show only at its next start.
#[derive(Default)]
pub struct ReloadFailures {
    count: AtomicU64,
    reminder: Mutex<Reminder>,
}

impl ReloadFailures {
    /// Records the result of a reload, and logs a new `problem`.
    pub fn record(&self, problem: Option<String>) {
        self.count.fetch_add(u64::from(problem.is_some()), Ordering::Relaxed);
        // The event loop takes this lock, so it must not be held while the log is slow.
        let due = self.lock().due_text(problem, Instant::now()).map(str::to_owned);
        if let Some(text) = due {
            log::warn!("{text}");
        }
    }

    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// The problem of the latest reload.
    pub fn current(&self) -> Option<String> {
        self.lock().text.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Reminder> {
        self.reminder.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A warning that is logged when it appears or changes, and then once per `REMINDER_INTERVAL`.
#[derive(Default)]
pub struct Reminder {
    text: Option<String>,
    logged_at: Option<Instant>,
}

impl Reminder {
    pub fn update(&mut self, text: Option<String>) {
        if let Some(text) = self.due_text(text, Instant::now()) {
            log::warn!("{text}");
        }
    }

    fn due_text(&mut self, text: Option<String>, now: Instant) -> Option<&str> {
        let is_recent = self.logged_at.is_some_and(|at| now < at + REMINDER_INTERVAL);
        if text == self.text && is_recent {
            return None;
        }
        self.text = text;
        self.logged_at = Some(now);
        self.text.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_is_logged_when_it_changes_and_every_hour() {
        let start = Instant::now();
        let mut reminder = Reminder::default();
        let mut is_logged = |text: Option<&str>, minutes: u64| {
            let now = start + Duration::from_secs(60 * minutes);
            reminder.due_text(text.map(str::to_owned), now).is_some()
        };
        assert!(is_logged(Some("a"), 0));
        assert!(!is_logged(Some("a"), 59));
        assert!(is_logged(Some("a"), 60));
        assert!(is_logged(Some("b"), 61));
        assert!(!is_logged(None, 62));
        assert!(is_logged(Some("b"), 63));
    }
}
