//! Reports the progress of the state store, and adapts the size of its flushes to the disk. The
//! reports show whether a disk is merely slow or hangs.

use std::fs::File;
use std::io;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

/// Minimum size of a flush in bytes. The journal uses the same disk, so flushes of the state must
/// be short.
const MIN_FLUSH_BYTES: u64 = 256 << 10;
/// Bytes per flush on a fast disk. Smaller flushes would cost more processor time.
const DEFAULT_FLUSH_BYTES: u64 = 1 << 20;
/// Bytes per flush on a fast disk while a snapshot is received. These flushes may be larger,
/// because the node writes no journal that they could delay.
const SNAPSHOT_FLUSH_BYTES: u64 = 4 << 20;
const MAX_FLUSH_BYTES: u64 = 16 << 20;
/// A flush that takes at least this long counts as slow. While flushes are slow, other flush sizes
/// are tried.
const SLOW_FLUSH_THRESHOLD: Duration = Duration::from_millis(20);
/// Number of slow flushes after which another flush size is tried.
const SLOW_FLUSHES_PER_PROBE: u32 = 64;

/// Callback that receives the number of bytes made durable.
type ProgressCallback = Box<dyn Fn(u64) + Send + Sync>;

/// Determines the size of flushes, and reports each flush to a callback. Shared by all writers of
/// the application's state.
#[derive(Clone, Default)]
pub(crate) struct FlushPacer {
    on_progress: Arc<OnceLock<ProgressCallback>>,
    tuner: Arc<Mutex<FlushSizeTuner>>,
    /// True for writes that do not advance a checkpoint. Their flushes are reported as 0 bytes.
    is_background: bool,
}

impl FlushPacer {
    /// A [`FlushPacer`] for writes that do not advance a checkpoint.
    pub(crate) fn for_background(&self) -> Self {
        Self { is_background: true, ..self.clone() }
    }

    /// Like [`Self::for_background`], but with larger flushes, for receiving a snapshot.
    pub(crate) fn for_snapshot(&self) -> Self {
        let tuner = FlushSizeTuner {
            fast_disk_flush_bytes: SNAPSHOT_FLUSH_BYTES,
            ..FlushSizeTuner::default()
        };
        Self { tuner: Arc::new(Mutex::new(tuner)), ..self.for_background() }
    }

    /// Sets the callback that receives the number of bytes made durable by each flush. The number 0
    /// only means that the store is making progress.
    pub(crate) fn set_progress_callback(&self, callback: impl Fn(u64) + Send + Sync + 'static) {
        // Ignore the result, because the callback is set only once.
        let _ = self.on_progress.set(Box::new(callback));
    }

    /// Number of unflushed bytes after which a file should be flushed.
    pub(crate) fn flush_bytes(&self) -> u64 {
        self.lock_tuner().flush_bytes
    }

    /// Flushes a file, to which `bytes` bytes were written since its last flush.
    pub(crate) fn flush(&self, file: &File, bytes: u64) -> io::Result<()> {
        let started_at = Instant::now();
        file.sync_data()?;
        self.lock_tuner().record_flush(bytes, started_at.elapsed());
        self.report_progress(bytes);
        Ok(())
    }

    /// Reports bytes that were made durable. 0 reports other progress.
    pub(crate) fn report_progress(&self, bytes: u64) {
        if let Some(callback) = self.on_progress.get() {
            callback(if self.is_background { 0 } else { bytes });
        }
    }

    fn lock_tuner(&self) -> std::sync::MutexGuard<'_, FlushSizeTuner> {
        // Ignore a poisoned lock: a panic cannot leave plain numbers half-changed.
        self.tuner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Adapts the number of bytes per flush to the disk. If large flushes take hardly longer than small
/// ones, doubling the size nearly doubles the throughput. If the time grows with the size, larger
/// flushes only delay the journal.
struct FlushSizeTuner {
    flush_bytes: u64,
    /// Bytes per flush while the disk is fast.
    fast_disk_flush_bytes: u64,
    /// Throughput in bytes per second before the flush size was last doubled. The larger size is
    /// kept only if its throughput is clearly higher.
    previous_throughput: f64,
    /// Remaining number of slow flushes before another flush size is tried.
    flushes_until_probe: u32,
}

impl Default for FlushSizeTuner {
    fn default() -> Self {
        Self {
            flush_bytes: MIN_FLUSH_BYTES,
            fast_disk_flush_bytes: DEFAULT_FLUSH_BYTES,
            previous_throughput: 0.0,
            flushes_until_probe: 0,
        }
    }
}

impl FlushSizeTuner {
    fn record_flush(&mut self, bytes: u64, elapsed: Duration) {
        // Ignore small flushes, such as the last one of a file, because they say little about the
        // disk.
        if bytes < self.flush_bytes {
            return;
        }
        let throughput = bytes as f64 / elapsed.as_secs_f64().max(1e-6);
        if elapsed < SLOW_FLUSH_THRESHOLD {
            // While flushes are fast, approach the size for a fast disk. If the current size is
            // larger, reduce it only after a very fast flush. Otherwise, the size would oscillate
            // on a disk that is slow only at times.
            if self.flush_bytes < self.fast_disk_flush_bytes {
                self.resize(self.flush_bytes * 2, 0.0, 0);
            } else if self.flush_bytes > self.fast_disk_flush_bytes
                && elapsed < SLOW_FLUSH_THRESHOLD / 4
            {
                self.resize(self.flush_bytes / 2, 0.0, 0);
            }
        } else if self.flushes_until_probe > 0 {
            self.flushes_until_probe -= 1;
        } else if throughput > self.previous_throughput * 1.3 {
            // At the maximum size, wait for `SLOW_FLUSHES_PER_PROBE` slow flushes before half that
            // size is tried.
            let flushes_until_probe =
                if self.flush_bytes == MAX_FLUSH_BYTES { SLOW_FLUSHES_PER_PROBE } else { 0 };
            self.resize(self.flush_bytes * 2, throughput, flushes_until_probe);
        } else {
            self.resize(self.flush_bytes / 2, 0.0, SLOW_FLUSHES_PER_PROBE);
        }
    }

    fn resize(&mut self, bytes: u64, previous_throughput: f64, flushes_until_probe: u32) {
        *self = Self {
            flush_bytes: bytes.clamp(MIN_FLUSH_BYTES, MAX_FLUSH_BYTES),
            fast_disk_flush_bytes: self.fast_disk_flush_bytes,
            previous_throughput,
            flushes_until_probe,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The flush size after this number of flushes, on a disk with this latency and throughput.
    fn flush_size_after(latency_ms: u64, bytes_per_ms: u64, flushes: u32) -> u64 {
        let mut tuner = FlushSizeTuner::default();
        for _ in 0..flushes {
            let elapsed = Duration::from_millis(latency_ms + tuner.flush_bytes / bytes_per_ms);
            tuner.record_flush(tuner.flush_bytes, elapsed);
        }
        tuner.flush_bytes
    }

    #[test]
    fn the_flush_size_adapts_to_the_disk() {
        assert_eq!(flush_size_after(1, 500_000, 100), DEFAULT_FLUSH_BYTES, "a healthy disk");
        assert!(flush_size_after(60, 200_000, 8) >= 4 << 20, "60 ms a flush");
        assert!(flush_size_after(200, 200_000, 8) >= 8 << 20, "200 ms a flush");
        assert_eq!(flush_size_after(1000, 500_000, 8), MAX_FLUSH_BYTES, "a second a flush");
        assert!(
            flush_size_after(1, 2_000, 40) <= 2 * MIN_FLUSH_BYTES,
            "2 MB a second, however much at once"
        );
        let mut snapshot_tuner = FlushSizeTuner {
            fast_disk_flush_bytes: SNAPSHOT_FLUSH_BYTES,
            ..FlushSizeTuner::default()
        };
        (0..10).for_each(|_| {
            snapshot_tuner.record_flush(snapshot_tuner.flush_bytes, Duration::from_millis(6))
        });
        assert_eq!(
            snapshot_tuner.flush_bytes, SNAPSHOT_FLUSH_BYTES,
            "a state that comes in whole, on a healthy disk"
        );
        let mut tuner = FlushSizeTuner {
            flush_bytes: MAX_FLUSH_BYTES,
            previous_throughput: 1e6,
            ..FlushSizeTuner::default()
        };
        (0..10).for_each(|_| tuner.record_flush(tuner.flush_bytes, Duration::from_millis(2)));
        assert_eq!(tuner.flush_bytes, DEFAULT_FLUSH_BYTES, "a disk that has become quick");
    }
}
