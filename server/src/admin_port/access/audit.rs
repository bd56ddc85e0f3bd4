//! Writes the admin port's refusals to the log, at a limited rate.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::sleep;
use zabkeeper_runtime_mio::parts::{AUDIT_SUMMARY_INTERVAL, AuditLimiter};

/// Further addresses share one line for each event.
const MAX_SUBJECTS_WITH_ADDRESS: usize = 256;

type SuppressedCounts = Mutex<AuditLimiter<String, ()>>;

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
        if suppressed.len() >= MAX_SUBJECTS_WITH_ADDRESS && !suppressed.contains(&subject) {
            subject = format!("{event} from other addresses");
        }
        if suppressed.admit(subject.clone(), 1, ()).is_none() {
            return;
        }
        log::warn!("audit: {event} from {from}: {reason}");
        let suppressed = Arc::clone(&self.suppressed);
        tokio::spawn(async move {
            loop {
                sleep(Duration::from_micros(AUDIT_SUMMARY_INTERVAL.get())).await;
                let Some(count) = take_count(&suppressed, &subject) else { return };
                log::warn!("audit: {subject}: {count} more in the last minute");
            }
        });
    }
}

fn take_count(suppressed: &SuppressedCounts, subject: &str) -> Option<u64> {
    let mut suppressed = suppressed.lock().unwrap_or_else(PoisonError::into_inner);
    suppressed.take_summary(subject).map(|summary| summary.count)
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
