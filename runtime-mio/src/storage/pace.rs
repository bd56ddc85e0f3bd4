//! Reports the progress of the state store, and adapts the size of its flushes to the disk. The
//! reports show whether a disk is merely slow or hangs.

use std::fs::File;
use std::io;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

/// Minimum size of a flush in bytes. The journal uses the same disk, so flushes of the state must
/// be short.
const LEAST: u64 = 256 << 10;
/// Bytes per flush on a fast disk. Smaller flushes would cost more processor time.
const USUAL: u64 = 1 << 20;
/// Bytes per flush on a fast disk while a snapshot is received. These flushes may be larger,
/// because the node writes no journal that they could delay.
const BULK: u64 = 4 << 20;
/// Maximum bytes per flush.
const MOST: u64 = 16 << 20;
/// A flush that takes at least this long counts as slow. While flushes are slow, other flush sizes
/// are tried.
const SLOW: Duration = Duration::from_millis(20);
/// Number of slow flushes after which another flush size is tried.
const AGAIN: u32 = 64;

/// Callback that receives the number of bytes made durable.
type Told = Box<dyn Fn(u64) + Send + Sync>;

/// Determines the size of flushes, and reports each flush to a callback. Shared by all writers of
/// the application's state.
#[derive(Clone, Default)]
pub(crate) struct Pace {
    told: Arc<OnceLock<Told>>,
    unit: Arc<Mutex<Unit>>,
    /// True for writes that do not advance a checkpoint. Their flushes are reported as 0 bytes.
    aside: bool,
}

impl Pace {
    /// A [`Pace`] for writes that do not advance a checkpoint.
    pub(crate) fn aside(&self) -> Self {
        Self { aside: true, ..self.clone() }
    }

    /// Like [`Self::aside`], but with larger flushes, for receiving a snapshot.
    pub(crate) fn bulk(&self) -> Self {
        let unit = Unit { calm: BULK, ..Unit::default() };
        Self { unit: Arc::new(Mutex::new(unit)), ..self.aside() }
    }

    /// Sets the callback that receives the number of bytes made durable by each flush. The number 0
    /// only means that the store is making progress.
    pub(crate) fn tell(&self, told: impl Fn(u64) + Send + Sync + 'static) {
        // Ignore the result, because the callback is set only once.
        let _ = self.told.set(Box::new(told));
    }

    /// Number of unflushed bytes after which a file should be flushed.
    pub(crate) fn unit(&self) -> u64 {
        self.unit_mut().bytes
    }

    /// Flushes a file, to which `bytes` bytes were written since its last flush.
    pub(crate) fn flush(&self, file: &File, bytes: u64) -> io::Result<()> {
        let begun = Instant::now();
        file.sync_data()?;
        self.unit_mut().learn(bytes, begun.elapsed());
        self.wrote(bytes);
        Ok(())
    }

    /// Reports bytes that were made durable. 0 reports other progress.
    pub(crate) fn wrote(&self, bytes: u64) {
        if let Some(told) = self.told.get() {
            told(if self.aside { 0 } else { bytes });
        }
    }

    fn unit_mut(&self) -> std::sync::MutexGuard<'_, Unit> {
        // Ignore a poisoned lock: a panic cannot leave plain numbers half-changed.
        self.unit.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Adapts the number of bytes per flush to the disk. If large flushes take hardly longer than small
/// ones, doubling the size nearly doubles the throughput. If the time grows with the size, larger
/// flushes only delay the journal.
struct Unit {
    bytes: u64,
    /// Bytes per flush while the disk is fast.
    calm: u64,
    /// Throughput in bytes per second before the flush size was last doubled. The larger size is
    /// kept only if its throughput is clearly higher.
    rate: f64,
    /// Remaining number of slow flushes before another flush size is tried.
    pause: u32,
}

impl Default for Unit {
    fn default() -> Self {
        Self { bytes: LEAST, calm: USUAL, rate: 0.0, pause: 0 }
    }
}

impl Unit {
    fn learn(&mut self, bytes: u64, took: Duration) {
        // Ignore small flushes, such as the last one of a file, because they say little about the
        // disk.
        if bytes < self.bytes {
            return;
        }
        let rate = bytes as f64 / took.as_secs_f64().max(1e-6);
        if took < SLOW {
            // While flushes are fast, approach the size for a fast disk. If the current size is
            // larger, reduce it only after a very fast flush. Otherwise, the size would oscillate
            // on a disk that is slow only at times.
            if self.bytes < self.calm {
                self.set(self.bytes * 2, 0.0, 0);
            } else if self.bytes > self.calm && took < SLOW / 4 {
                self.set(self.bytes / 2, 0.0, 0);
            }
        } else if self.pause > 0 {
            self.pause -= 1;
        } else if rate > self.rate * 1.3 {
            // At the maximum size, wait for `AGAIN` slow flushes before half that size is tried.
            let pause = if self.bytes == MOST { AGAIN } else { 0 };
            self.set(self.bytes * 2, rate, pause);
        } else {
            self.set(self.bytes / 2, 0.0, AGAIN);
        }
    }

    fn set(&mut self, bytes: u64, rate: f64, pause: u32) {
        *self = Self { bytes: bytes.clamp(LEAST, MOST), calm: self.calm, rate, pause };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The flush size after this number of flushes, on a disk with this latency and throughput.
    fn settled(latency_ms: u64, bytes_per_ms: u64, flushes: u32) -> u64 {
        let mut unit = Unit::default();
        for _ in 0..flushes {
            let took = Duration::from_millis(latency_ms + unit.bytes / bytes_per_ms);
            unit.learn(unit.bytes, took);
        }
        unit.bytes
    }

    #[test]
    fn the_flush_size_adapts_to_the_disk() {
        assert_eq!(settled(1, 500_000, 100), USUAL, "a healthy disk");
        assert!(settled(60, 200_000, 8) >= 4 << 20, "60 ms a flush");
        assert!(settled(200, 200_000, 8) >= 8 << 20, "200 ms a flush");
        assert_eq!(settled(1000, 500_000, 8), MOST, "a second a flush");
        assert!(settled(1, 2_000, 40) <= 2 * LEAST, "2 MB a second, however much at once");
        let mut bulk = Unit { calm: BULK, ..Unit::default() };
        (0..10).for_each(|_| bulk.learn(bulk.bytes, Duration::from_millis(6)));
        assert_eq!(bulk.bytes, BULK, "a state that comes in whole, on a healthy disk");
        let mut unit = Unit { bytes: MOST, rate: 1e6, ..Unit::default() };
        (0..10).for_each(|_| unit.learn(unit.bytes, Duration::from_millis(2)));
        assert_eq!(unit.bytes, USUAL, "a disk that has become quick");
    }
}
