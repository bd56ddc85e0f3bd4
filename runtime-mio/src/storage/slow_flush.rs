//! Notices a disk that stays slow. Clients do not wait for one such disk, so only the status and
//! the metrics show it.

use std::time::Duration;

pub(super) const SLOW_FLUSH_THRESHOLD: Duration = Duration::from_millis(50);
const MIN_CONSECUTIVE_FLUSHES: u32 = 10;
/// A large flush is not slow if it reaches 50 MB/s.
const MIN_BYTES_PER_MILLISECOND: u64 = 50_000;

#[derive(Default)]
pub(super) struct SlowFlushDetector {
    consecutive_flushes: u32,
}

impl SlowFlushDetector {
    /// Returns the milliseconds of this flush if all recent ones were slow, and otherwise 0.
    pub(super) fn record(&mut self, duration: Duration, bytes: usize) -> u64 {
        let transfer_time = Duration::from_millis(bytes as u64 / MIN_BYTES_PER_MILLISECOND);
        let is_slow = duration > SLOW_FLUSH_THRESHOLD.max(transfer_time);
        self.consecutive_flushes =
            if is_slow { self.consecutive_flushes.saturating_add(1) } else { 0 };
        if self.consecutive_flushes < MIN_CONSECUTIVE_FLUSHES {
            return 0;
        }
        u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_series_of_flushes_that_are_slow_for_their_size_is_reported() {
        let mut detector = SlowFlushDetector::default();
        let mut record = |millis, bytes| detector.record(Duration::from_millis(millis), bytes);
        for (healthy_millis, healthy_bytes) in [(50, 100), (130, 16 << 20)] {
            for _ in 0..9 {
                assert_eq!(record(100, 100), 0);
            }
            assert_eq!(record(100, 100), 100);
            assert_eq!(record(healthy_millis, healthy_bytes), 0);
        }
    }
}
