//! Writes the admin port's refusals to the log, at a limited rate.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::sleep;

const SUMMARY_INTERVAL: Duration = Duration::from_secs(60);
/// Further addresses share one line for each event.
const MAX_SUBJECTS_WITH_ADDRESS: usize = 256;

/// For each subject that was logged recently, the number of lines suppressed since then.
type SuppressedCounts = Mutex<BTreeMap<String, u64>>;

#[derive(Debug, Default)]
pub(super) struct AuditLog {
    suppressed: Arc<SuppressedCounts>,
}

impl AuditLog {
    /// Logs the first `event` of each address at once, and then the number of further ones each
    /// minute. Strangers must not be able to choose `event`, since each one takes memory.
    pub(super) fn record(&self, event: &str, from: IpAddr, reason: &str) {
        let mut suppressed = self.suppressed.lock().unwrap_or_else(PoisonError::into_inner);
        let mut subject = format!("{event} from {from}");
        if suppressed.len() >= MAX_SUBJECTS_WITH_ADDRESS && !suppressed.contains_key(&subject) {
            subject = format!("{event} from other addresses");
        }
        if let Some(count) = suppressed.get_mut(&subject) {
            *count += 1;
            return;
        }
        log::warn!("audit: {event} from {from}: {reason}");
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
        for (event, host) in [("a", 1), ("a", 1), ("b", 1), ("a", 2), ("a", 1)] {
            log.record(event, [10, 0, 0, host].into(), "");
        }
        let subjects = ["a from 10.0.0.1", "b from 10.0.0.1", "a from 10.0.0.2", "a from 10.0.0.1"];
        let counts = subjects.map(|subject| take_count(&log.suppressed, subject));
        assert_eq!(counts, [Some(2), None, None, None]);
        assert!(log.suppressed.lock().unwrap().is_empty());

        for address in 0..1000_u32 {
            log.record("a", address.to_be_bytes().into(), "");
        }
        assert_eq!(log.suppressed.lock().unwrap().len(), MAX_SUBJECTS_WITH_ADDRESS + 1);
    }
}
