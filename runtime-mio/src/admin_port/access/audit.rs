//! Writes the admin port's refusals to the log, at a limited rate.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::sleep;

const SUMMARY_INTERVAL: Duration = Duration::from_secs(60);

/// For each subject that was logged recently, the number of lines suppressed since then.
type SuppressedCounts = Mutex<BTreeMap<String, u64>>;

#[derive(Debug, Default)]
pub(super) struct AuditLog {
    suppressed: Arc<SuppressedCounts>,
}

impl AuditLog {
    /// Logs the first line about `subject` at once, and then the number of further ones each
    /// minute. Strangers must not be able to choose `subject`, since each one takes memory.
    pub(super) fn record(&self, subject: String, details: &str) {
        let mut suppressed = self.suppressed.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = suppressed.get_mut(&subject) {
            *count += 1;
            return;
        }
        log::warn!("audit: {subject}: {details}");
        suppressed.insert(subject.clone(), 0);
        let suppressed = Arc::clone(&self.suppressed);
        tokio::spawn(async move {
            loop {
                sleep(SUMMARY_INTERVAL).await;
                let Some(count) = take_count(&suppressed, &subject) else { return };
                log::warn!("audit: {subject}: {count} more in the last minute");
            }
        });
    }
}

/// Resets the count of `subject`. Forgets the subject if nothing was suppressed.
fn take_count(suppressed: &SuppressedCounts, subject: &str) -> Option<u64> {
    let mut suppressed = suppressed.lock().unwrap_or_else(PoisonError::into_inner);
    let count = suppressed.remove(subject).filter(|count| *count > 0)?;
    suppressed.insert(subject.to_owned(), 0);
    Some(count)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::runtime;

    #[test]
    fn repetitions_are_counted_and_quiet_subjects_are_forgotten() {
        let runtime = runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let _runtime_guard = runtime.enter();
        let log = AuditLog::default();
        for subject in ["a", "a", "b", "a"] {
            log.record(subject.to_owned(), "");
        }
        let counts = ["a", "b", "a"].map(|subject| take_count(&log.suppressed, subject));
        assert_eq!(counts, [Some(2), None, None]);
        assert!(log.suppressed.lock().unwrap().is_empty());
    }
}
