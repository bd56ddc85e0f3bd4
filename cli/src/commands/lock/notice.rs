//! Tells the user why a key cannot be acquired yet.

use crate::keys::printable_path;
use crate::output;
use std::time::{Duration, Instant};
use zabkeeper_core::api::{KeyValue, Owner, Path};
use zabkeeper_runtime_mio::client::BlockReason;

/// The message for a key that is never deleted automatically.
pub(super) const PERSISTENT_KEY_MESSAGE: &str =
    "is an ordinary key, which nobody releases; choose another one, or delete it";

/// Reports after a second, and only once, why this client does not own the key yet.
pub(super) struct BlockedNotice {
    key: String,
    prefix: &'static str,
    report_at: Option<Instant>,
}

impl BlockedNotice {
    pub(super) fn new(path: &Path, prefix: &'static str) -> Self {
        Self {
            key: printable_path(path),
            prefix,
            report_at: Some(Instant::now() + Duration::from_secs(1)),
        }
    }

    pub(super) const fn is_reported(&self) -> bool {
        self.report_at.is_none()
    }

    pub(super) fn maybe_report(&mut self, block_reason: &BlockReason) {
        if self.report_at.is_some_and(|at| at <= Instant::now()) {
            self.report_now(block_reason);
        }
    }

    /// Reports at once. Used if the command has already ended, because
    /// this is the last opportunity to report the reason.
    pub(super) fn report_now(&mut self, block_reason: &BlockReason) {
        if self.is_reported() {
            return;
        }
        self.report_at = None;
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
