//! Limits the bulk writes in progress by the time that they take.
//!
//! All writes share one log, so a small write waits behind the bulk writes of every node. A fixed
//! limit in bytes would make that wait as long as the disks are slow. So the limit follows the delay
//! of this node's writes, like the congestion window of FAST TCP.
//!
//! Round trips and flushes take their time however small the window is, so a smaller one would only
//! lower the rate. Therefore, only the time beyond the fastest recent write counts as queueing.

use super::limits::Limits;
use zabkeeper_core::types::{Instant, Micros};

/// The window shrinks while writes take this much longer than the fastest one. A write can wait for
/// several flushes, so the margin is twice the fastest write if that lies between these limits.
const MIN_QUEUEING_DELAY: Micros = Micros::millis(400);
const MAX_QUEUEING_DELAY: Micros = Micros::millis(800);
/// If no write has been faster than this for [`IDLE_TIMEOUT`], the flushes may have become slower.
/// That cannot be measured behind a queue, so this delay then counts as that of the fastest write.
const SLOW_BASE_DELAY: Micros = Micros::millis(400);
/// The smallest window is the largest one divided by this number. Each node also adds that much to
/// what completes in time, so that the nodes get equal shares.
const MIN_WINDOW_DIVISOR: usize = 16;
/// The network or the disks may have changed after this time without bulk writes, so the window
/// starts afresh. A measurement of the fastest write also lasts this long.
const IDLE_TIMEOUT: Micros = Micros::millis(10_000);
/// The first window is the largest one divided by this number, because the disks' speed is unknown.
const INITIAL_WINDOW_DIVISOR: usize = 4;
/// If even the fastest write takes this long, the round trips in which the window grows would be
/// noticeable, so it starts at its largest size.
const MIN_BASE_DELAY_FOR_FULL_WINDOW: Micros = Micros::millis(40);

#[derive(Clone, Debug)]
pub(super) struct BulkWindow {
    max_bytes: usize,
    bytes: usize,
    /// Size of the writes in progress that need no window. Bulk writes may always have twice as
    /// much, because these writes cause delays too, and could otherwise starve them.
    other_write_bytes: usize,
    /// The delay of the fastest recent write.
    base_delay: Option<Micros>,
    base_delay_measured_at: Instant,
    /// The last time that a write was faster than [`SLOW_BASE_DELAY`].
    last_fast_write_at: Instant,
    /// The time from which the node counts as idle, unless it has further bulk writes.
    idle_at: Instant,
    completed: Option<CompletedWrites>,
}

/// The writes that have completed since the last [`BulkWindow::update`].
#[derive(Clone, Debug)]
struct CompletedWrites {
    bytes: usize,
    first_started_at: Instant,
    last_started_at: Instant,
}

impl Default for BulkWindow {
    fn default() -> Self {
        Self::new(Limits::default().max_bulk_write_bytes())
    }
}

impl BulkWindow {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self {
            max_bytes,
            bytes: max_bytes,
            other_write_bytes: 0,
            base_delay: None,
            base_delay_measured_at: Instant::default(),
            last_fast_write_at: Instant::default(),
            idle_at: Instant::default(),
            completed: None,
        }
    }

    /// Size of the bulk writes in progress above which further ones must wait.
    pub(super) fn limit_bytes(&self) -> usize {
        self.bytes.max(self.other_write_bytes.saturating_mul(2)).min(self.max_bytes)
    }

    pub(super) const fn set_other_write_bytes(&mut self, bytes: usize) {
        self.other_write_bytes = bytes;
    }

    pub(super) fn on_write_done(&mut self, bytes: usize, started_at: Instant) {
        let completed = self.completed.get_or_insert(CompletedWrites {
            bytes: 0,
            first_started_at: started_at,
            last_started_at: started_at,
        });
        completed.bytes += bytes;
        completed.first_started_at = completed.first_started_at.min(started_at);
        completed.last_started_at = completed.last_started_at.max(started_at);
    }

    /// The next leader may be much farther away.
    pub(super) const fn on_leader_lost(&mut self) {
        self.base_delay = None;
    }

    /// Adapts the window. `now` must have been measured after the writes have completed.
    pub(super) fn update(&mut self, now: Instant, has_bulk_writes: bool) {
        mutant!(FixedBulkWindow => return);
        if has_bulk_writes {
            self.idle_at = now.after(IDLE_TIMEOUT);
        }
        let Some(completed) = self.completed.take() else { return };
        let base_delay = self.update_base_delay(now, now.since(completed.last_started_at));
        if now >= self.idle_at {
            let is_distant = base_delay >= MIN_BASE_DELAY_FOR_FULL_WINDOW;
            self.bytes = self.max_bytes / if is_distant { 1 } else { INITIAL_WINDOW_DIVISOR };
            return;
        }
        let margin =
            (2 * base_delay.get()).clamp(MIN_QUEUEING_DELAY.get(), MAX_QUEUEING_DELAY.get());
        let target = base_delay.get() + margin;
        let delay = now.since(completed.first_started_at).get();
        if delay > target || self.bytes < self.max_bytes {
            self.resize(completed.bytes, delay, target);
        }
    }

    fn update_base_delay(&mut self, now: Instant, delay: Micros) -> Micros {
        let expires_at = self.idle_at.max(self.base_delay_measured_at.after(IDLE_TIMEOUT));
        if now >= expires_at || self.base_delay.is_none_or(|base_delay| delay <= base_delay) {
            self.base_delay = Some(delay);
            self.base_delay_measured_at = now;
        }
        if delay < SLOW_BASE_DELAY {
            self.last_fast_write_at = now;
        }
        let base_delay = self.base_delay.unwrap_or(delay);
        if now.since(self.last_fast_write_at) >= IDLE_TIMEOUT {
            base_delay.max(SLOW_BASE_DELAY)
        } else {
            base_delay
        }
    }

    /// Moves the window towards the amount that completes in `target_micros`, but at most to about
    /// twice its size. It gets there once a whole window of writes has completed.
    fn resize(&mut self, completed_bytes: usize, delay_micros: u64, target_micros: u64) {
        let window = self.bytes.max(1) as u128;
        let delay_micros = delay_micros.max(target_micros / 2);
        let timely_bytes = window * u128::from(target_micros) / u128::from(delay_micros);
        let wanted_bytes = timely_bytes + (self.max_bytes / MIN_WINDOW_DIVISOR) as u128;
        let weight = window.min(completed_bytes as u128);
        let bytes = window - weight + wanted_bytes * weight / window;
        self.bytes = usize::try_from(bytes).unwrap_or(usize::MAX).min(self.max_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_BYTES: usize = 4 << 20;

    struct Pipeline {
        window: BulkWindow,
        now: Instant,
    }

    impl Pipeline {
        /// Begins after one small write that has taken `base_millis`.
        fn new(base_millis: u64) -> Self {
            let mut pipeline = Self { window: BulkWindow::new(MAX_BYTES), now: Instant::default() };
            pipeline.write(100, base_millis);
            pipeline
        }

        fn write(&mut self, bytes: usize, millis: u64) {
            self.window.on_write_done(bytes, self.now);
            self.now = self.now.after(Micros::millis(millis));
            self.window.update(self.now, bytes > 100);
        }

        /// Sends whole windows, and returns the delay of the last one in milliseconds.
        fn run(&mut self, round_count: usize, latency_millis: u64, bytes_per_milli: usize) -> u64 {
            let mut millis = 0;
            for _ in 0..round_count {
                millis = latency_millis + (self.window.bytes / bytes_per_milli) as u64;
                self.write(self.window.bytes, millis);
            }
            millis
        }
    }

    #[test]
    fn a_slow_disk_shrinks_the_window_for_as_long_as_the_load_lasts() {
        let mut pipeline = Pipeline::new(2);
        assert!(pipeline.run(1, 2, 1_000) < 1_100);
        assert!((400..700).contains(&pipeline.run(2, 2, 1_000)));
        assert!(pipeline.run(1_000, 2, 1_000) < 1_500);
        pipeline.run(1, 2, 100_000);
        assert!(pipeline.run(5, 2, 1_000) < 800, "one fast write shows that flushes are fast");
    }

    #[test]
    fn flushes_that_become_slow_under_load_shrink_the_window_only_for_a_while() {
        let mut pipeline = Pipeline::new(2);
        pipeline.run(10, 800, 100_000);
        assert!(pipeline.window.bytes < MAX_BYTES / 4);
        pipeline.run(10, 800, 100_000);
        assert_eq!(pipeline.window.bytes, MAX_BYTES);
    }

    #[test]
    fn the_window_starts_afresh_after_an_idle_time_but_not_after_a_pause() {
        let mut pipeline = Pipeline::new(2);
        pipeline.run(2, 2, 100_000);
        (0..4_000).for_each(|_| pipeline.write(100, 2));
        assert_eq!(pipeline.window.bytes, MAX_BYTES);
        (0..2_000).for_each(|_| pipeline.write(100, 2));
        assert_eq!(pipeline.window.bytes, MAX_BYTES / 4);
    }

    #[test]
    fn the_window_recovers_in_four_round_trips() {
        let mut pipeline = Pipeline::new(2);
        pipeline.run(10, 2, 1);
        assert!((MAX_BYTES / 16..MAX_BYTES / 15).contains(&pipeline.window.bytes));
        pipeline.run(4, 2, 100_000);
        assert_eq!(pipeline.window.bytes, MAX_BYTES);
    }

    #[test]
    fn long_round_trips_and_slow_flushes_do_not_shrink_the_window() {
        for (base_millis, loaded_millis) in [(160, 160), (1_200, 1_200), (400, 1_150)] {
            let mut pipeline = Pipeline::new(base_millis);
            assert_eq!(pipeline.window.bytes, MAX_BYTES, "{base_millis}");
            pipeline.run(100, loaded_millis, 100_000);
            assert_eq!(pipeline.window.bytes, MAX_BYTES, "{base_millis}");
        }
    }

    #[test]
    fn a_distant_new_leader_does_not_shrink_the_window() {
        let mut pipeline = Pipeline::new(2);
        pipeline.run(10, 2, 100_000);
        pipeline.window.on_leader_lost();
        pipeline.run(10, 1_200, 100_000);
        assert_eq!(pipeline.window.bytes, MAX_BYTES);
    }

    #[test]
    fn small_writes_show_that_the_round_trip_has_grown() {
        let mut pipeline = Pipeline::new(2);
        (0..10).for_each(|_| pipeline.write(100, 1_200));
        pipeline.run(10, 1_200, 100_000);
        assert_eq!(pipeline.window.bytes, MAX_BYTES);
    }

    #[test]
    fn a_stall_of_a_small_write_hardly_changes_the_window() {
        let mut pipeline = Pipeline::new(2);
        pipeline.run(2, 2, 100_000);
        pipeline.write(100, 5_000);
        assert!(pipeline.window.bytes >= MAX_BYTES - 100);
    }
}
