//! Measures for how long large values queue for the journal. The recorder reads the result, and
//! tells the journal how to behave while other copies of these values wait.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use zabkeeper_core::zab::{Entry, Retention};

/// Smaller entries never count, so that no load of small writes delays the history.
const MIN_LARGE_ENTRY_BYTES: usize = 8 << 10;
/// A smaller flush of large entries is too short to show a lack of bandwidth.
const MIN_BULK_FLUSH_BYTES: usize = 128 << 10;
/// Between the bulk flushes of several writers, some flushes have only one large entry.
const MAX_QUEUE_PAUSE: Duration = Duration::from_millis(100);
/// Small writes are slower without zeros, so these return soon after the last bulk flush.
const MAX_BULK_PAUSE: Duration = Duration::from_secs(1);

/// The large entries of one flush.
#[derive(Clone, Copy, Default)]
pub(crate) struct LargeEntries {
    count: usize,
    bytes: usize,
}

impl LargeEntries {
    pub(super) fn add(&mut self, entries: &[Entry]) {
        for bytes in entries.iter().map(Entry::size).filter(|size| *size >= MIN_LARGE_ENTRY_BYTES) {
            self.count += 1;
            self.bytes += bytes;
        }
    }

    /// A client that writes one value at a time causes no bulk flush, however large its values are.
    fn is_bulk(self) -> bool {
        self.count >= 2 && self.bytes >= MIN_BULK_FLUSH_BYTES
    }
}

/// The total size and duration of flushes.
#[derive(Clone, Copy, Default)]
pub(crate) struct FlushTotals {
    pub(crate) bytes: u64,
    pub(crate) time: Duration,
}

#[derive(Default)]
pub(crate) struct Pressure {
    /// The pruned entries that the journal keeps, because the history lacks them.
    pub(crate) history_hold: Option<Retention>,
    /// True if the journal may grow by bulk segments.
    pub(crate) allows_bulk_segments: bool,
    /// The LSN up to which the journal is durable.
    pub(crate) durable_lsn: u64,
    /// The finished flushes that count towards [`Self::busy_time`].
    pub(crate) busy_flushes: FlushTotals,
    /// The duration of a small flush.
    latency: Option<Duration>,
    running_flush: Option<RunningFlush>,
    bulk_flush_ended_at: Option<Instant>,
}

/// A flush of large entries that have queued.
#[derive(Clone, Copy)]
struct RunningFlush {
    started_at: Instant,
    is_bulk: bool,
}

impl Pressure {
    /// The total duration of the flushes for which large entries have queued, including the running
    /// one. A flush does not count if it has mostly waited for the disk's latency, because other
    /// writes then take nothing from it.
    pub(crate) fn busy_time(&self, now: Instant) -> Duration {
        self.busy_flushes.time + self.running_busy_time(now).unwrap_or_default()
    }

    fn running_busy_time(&self, now: Instant) -> Option<Duration> {
        let duration = now.saturating_duration_since(self.running_flush?.started_at);
        (duration >= 2 * self.latency.unwrap_or_default()).then_some(duration)
    }

    pub(super) fn begin_flush(&mut self, entries: LargeEntries, now: Instant) {
        let is_bulk = entries.is_bulk();
        let has_queued =
            is_bulk || (entries.count > 0 && self.had_bulk_flush(MAX_QUEUE_PAUSE, now));
        self.running_flush = has_queued.then_some(RunningFlush { started_at: now, is_bulk });
    }

    pub(super) fn end_flush(&mut self, bytes: usize, started_at: Instant, now: Instant) {
        if let Some(duration) = self.running_busy_time(now) {
            self.busy_flushes.time += duration;
            self.busy_flushes.bytes += bytes as u64;
        }
        if self.running_flush.take().is_some_and(|flush| flush.is_bulk) {
            self.bulk_flush_ended_at = Some(now);
        } else if bytes < MIN_LARGE_ENTRY_BYTES {
            // A small flush may have waited behind other files, so the estimate rises slowly.
            let duration = now.saturating_duration_since(started_at);
            self.latency = Some(self.latency.map_or(duration, |old| duration.min(old + old / 4)));
        }
    }

    pub(super) fn wants_bulk_segments(&self, now: Instant) -> bool {
        self.allows_bulk_segments && self.had_bulk_flush(MAX_BULK_PAUSE, now)
    }

    fn had_bulk_flush(&self, within: Duration, now: Instant) -> bool {
        self.bulk_flush_ended_at.is_some_and(|at| now.saturating_duration_since(at) < within)
    }
}

/// Shared by the journal's thread and the recorder.
#[derive(Clone, Default)]
pub(crate) struct SharedPressure(Arc<Mutex<Pressure>>);

impl SharedPressure {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Pressure> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::types::{Epoch, Txid, WallTime};
    use zabkeeper_core::zab::{EntryBody, Position};

    const MILLISECOND: Duration = Duration::from_millis(1);
    const BULK: LargeEntries = LargeEntries { count: 2, bytes: 1 << 20 };

    fn is_bulk(count: usize, value_bytes: usize) -> bool {
        let body = EntryBody::Command(vec![7_u8; value_bytes].into());
        let txid = Txid::first(Epoch::new(1));
        let entry = Entry::new(Position::ZERO, txid, WallTime::default(), None, body);
        let mut large_entries = LargeEntries::default();
        large_entries.add(&vec![entry; count]);
        large_entries.is_bulk()
    }

    /// Returns the time for which a bulk flush of this duration counts.
    fn counted_time(pressure: &mut Pressure, duration: Duration) -> Duration {
        let start = Instant::now();
        let before = pressure.busy_time(start);
        pressure.begin_flush(BULK, start);
        let while_running = pressure.busy_time(start + duration);
        pressure.end_flush(1 << 20, start, start + duration);
        assert_eq!(pressure.busy_time(start + 2 * duration), while_running);
        while_running - before
    }

    fn small_flush(pressure: &mut Pressure, duration: Duration) {
        let start = Instant::now();
        pressure.end_flush(100, start, start + duration);
    }

    #[test]
    fn only_several_large_entries_make_a_bulk_flush() {
        assert!(is_bulk(2, 100_000) && is_bulk(16, 10_000));
        assert!(!is_bulk(1, 1_000_000) && !is_bulk(3, 40_000) && !is_bulk(10_000, 1_000));
    }

    #[test]
    fn single_large_entries_count_only_shortly_after_a_bulk_flush() {
        let (mut pressure, mut now) = (Pressure::default(), Instant::now());
        let mut flush_for_a_second = |first: LargeEntries| {
            for index in 0..100 {
                let single = LargeEntries { count: 1, ..BULK };
                pressure.begin_flush(if index == 0 { first } else { single }, now);
                pressure.end_flush(1 << 20, now, now + 10 * MILLISECOND);
                now += 10 * MILLISECOND;
            }
            pressure.busy_time(now)
        };
        assert_eq!(flush_for_a_second(LargeEntries::default()), Duration::ZERO);
        assert_eq!(flush_for_a_second(BULK), 10 * MILLISECOND + MAX_QUEUE_PAUSE);
    }

    #[test]
    fn flush_that_mostly_waits_for_the_latency_does_not_count() {
        let mut pressure = Pressure::default();
        small_flush(&mut pressure, 10 * MILLISECOND);
        assert_eq!(counted_time(&mut pressure, 15 * MILLISECOND), Duration::ZERO);
        assert_eq!(counted_time(&mut pressure, 20 * MILLISECOND), 20 * MILLISECOND);
    }

    #[test]
    fn latency_follows_the_disk_but_not_a_single_slow_flush() {
        let mut pressure = Pressure::default();
        small_flush(&mut pressure, MILLISECOND);
        small_flush(&mut pressure, 100 * MILLISECOND);
        assert_eq!(counted_time(&mut pressure, 3 * MILLISECOND), 3 * MILLISECOND);
        (0..25).for_each(|_| small_flush(&mut pressure, 100 * MILLISECOND));
        assert_eq!(counted_time(&mut pressure, 150 * MILLISECOND), Duration::ZERO);
    }

    #[test]
    fn bulk_segments_need_permission_and_a_recent_bulk_flush() {
        let (mut pressure, now) = (Pressure::default(), Instant::now());
        pressure.begin_flush(BULK, now);
        pressure.end_flush(1 << 20, now, now);
        assert!(!pressure.wants_bulk_segments(now));
        pressure.allows_bulk_segments = true;
        assert!(pressure.wants_bulk_segments(now));
        assert!(!pressure.wants_bulk_segments(now + MAX_BULK_PAUSE));
    }
}
