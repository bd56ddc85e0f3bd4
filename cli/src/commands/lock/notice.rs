//! Tells the user why a key cannot be acquired yet.

use crate::keys::printable_path;
use crate::output;
use std::time::{Duration, Instant};
use zabkeeper_client::BlockReason;
use zabkeeper_tree::api::{KeyValue, Owner, Path};

/// The message for a key that is never deleted automatically.
pub(super) const PERSISTENT_KEY_MESSAGE: &str =
    "is an ordinary key, which nobody releases; choose another one, or delete it";

/// A shorter wait is not reported.
const FIRST_REPORT_DELAY: Duration = Duration::from_secs(1);
/// Another kind of reason is reported once it has lasted this long. An election takes less time.
const CHANGE_REPORT_DELAY: Duration = Duration::from_secs(5);

/// Reasons of the same kind share one report, because cron sends a mail for any output.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ReasonKind {
    OtherClient,
    PersistentKey,
    Failure,
}

impl ReasonKind {
    fn of(block_reason: &BlockReason) -> Self {
        match block_reason {
            BlockReason::Failed(_) => Self::Failure,
            BlockReason::Held(entry) if entry.stat.owner == Owner::None => Self::PersistentKey,
            _ => Self::OtherClient,
        }
    }
}

/// Reports why this client does not own the key yet, and again if the kind of reason changes.
pub(super) struct BlockedNotice {
    key: String,
    prefix: &'static str,
    reported: Option<ReasonKind>,
    /// The earliest time of the next report.
    report_at: Instant,
}

impl BlockedNotice {
    pub(super) fn new(path: &Path, prefix: &'static str) -> Self {
        Self {
            key: printable_path(path),
            prefix,
            reported: None,
            report_at: Instant::now() + FIRST_REPORT_DELAY,
        }
    }

    pub(super) const fn is_reported(&self) -> bool {
        self.reported.is_some()
    }

    pub(super) fn maybe_report(&mut self, block_reason: &BlockReason) {
        if self.observe(ReasonKind::of(block_reason), Instant::now()) {
            self.print(block_reason);
        }
    }

    /// Records the present reason. Returns true if it must be printed.
    fn observe(&mut self, kind: ReasonKind, now: Instant) -> bool {
        let has_changed = self.reported != Some(kind);
        if has_changed && now < self.report_at {
            return false;
        }
        self.reported = Some(kind);
        // The delay begins while the old reason still holds, because a single attempt can take a
        // whole timeout to fail.
        self.report_at = now + CHANGE_REPORT_DELAY;
        has_changed
    }

    /// Reports at once. Used if the command has already ended, because
    /// this is the last opportunity to report the reason.
    pub(super) fn report_now(&mut self, block_reason: &BlockReason) {
        if !self.is_reported() {
            self.reported = Some(ReasonKind::of(block_reason));
            self.print(block_reason);
        }
    }

    fn print(&self, block_reason: &BlockReason) {
        let key = &self.key;
        let prefix = self.prefix;
        match block_reason {
            BlockReason::Held(entry) if entry.stat.owner == Owner::None => {
                output::print_stderr(format_args!(
                    "zabkeeper: {prefix}: {key} {PERSISTENT_KEY_MESSAGE}"
                ));
            }
            BlockReason::Held(entry) => {
                output::print_stderr(format_args!(
                    "zabkeeper: {prefix}: {key} is held by {}",
                    printable_value(entry)
                ));
            }
            BlockReason::Queued(ticket) => {
                output::print_stderr(format_args!(
                    "zabkeeper: {prefix}: {key} {}",
                    describe_queued(ticket)
                ));
            }
            BlockReason::Failed(error) => {
                let reason = error.to_string();
                output::print_stderr(format_args!(
                    "zabkeeper: {prefix}: {key}: {}",
                    output::escape_controls(&reason)
                ));
            }
            _ => {}
        }
    }
}

/// Says why a fair waiter does not take a free key. The text follows the name of the key.
pub(super) fn describe_queued(ticket: &KeyValue) -> String {
    format!("is free, but {} is ahead in the queue", printable_value(ticket))
}

/// The value of a key that another client holds.
pub(super) fn printable_value(entry: &KeyValue) -> String {
    output::printable(entry.value.as_deref().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::ReasonKind::{Failure, OtherClient, PersistentKey};
    use super::*;
    use std::iter;

    /// Takes each reason with its duration in seconds, and returns those that are printed.
    fn reports(periods: &[(ReasonKind, usize)]) -> Vec<ReasonKind> {
        let mut now = Instant::now();
        let mut notice = BlockedNotice::new(&Path::root(), "waiting");
        let mut printed = Vec::new();
        for kind in periods.iter().flat_map(|(kind, seconds)| iter::repeat_n(*kind, *seconds)) {
            if notice.observe(kind, now) {
                printed.push(kind);
            }
            now += Duration::from_secs(1);
        }
        printed
    }

    #[test]
    fn each_lasting_reason_is_reported_once() {
        let kinds = [OtherClient, Failure, OtherClient, PersistentKey];
        assert_eq!(reports(&kinds.map(|kind| (kind, 600))), kinds);
    }

    #[test]
    fn short_waits_and_short_changes_are_not_reported() {
        assert_eq!(reports(&[(OtherClient, 1)]), []);
        assert_eq!(reports(&[(OtherClient, 600), (Failure, 3)].repeat(10)), [OtherClient]);
        assert_eq!(reports(&[(Failure, 600), (OtherClient, 3)].repeat(10)), [Failure]);
    }
}
