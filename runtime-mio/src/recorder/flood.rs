//! Decides when large values keep the journal so busy that their other copies must wait.
//!
//! A gap in the history is only worth its price if the disk lacks bandwidth, so a wait also serves
//! as a test. The history catches up if the journal calms down, or if its flushes do not get faster.
//! Each node decides for itself, so one that falls behind the others waits without a test.

use crate::storage::FlushTotals;
use std::time::{Duration, Instant};

/// The pressure grows while the journal is busy for more than this share of the time, and falls
/// otherwise.
const BUSY_PERCENT: u32 = 40;
/// The same while the history lags. Together with its other copies, no disk sustains such a load.
const BURST_BUSY_PERCENT: u32 = 50;
/// A burst begins at this pressure, and ends after a pause of this length at the latest.
const BURST_PRESSURE: Duration = Duration::from_secs(2);
/// A flood ends after a longer pause, because the history must then copy the whole state.
const FLOOD_PRESSURE: Duration = Duration::from_secs(10);
/// A wait must make the journal's flushes faster by this much.
const MIN_SPEEDUP: f64 = 1.25;
/// The speed is measured over stretches of this fraction of the longest burst.
const STRETCHES_PER_BURST: u64 = 16;
/// For this long after a useless wait, only slower flushes cause another one.
const RETEST_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Phase {
    #[default]
    Calm,
    /// The history waits, and the journal keeps the entries that it lacks.
    Burst { start_lsn: u64 },
    /// The history copies these entries in small steps.
    CatchingUp,
    /// The history has a gap, and the log may use its space.
    Flood,
    /// The history waits for the checkpoint that frees this space.
    Shrinking { end_lsn: u64 },
}

/// The state of the journal.
#[derive(Clone, Copy, Default)]
pub(super) struct Sample {
    /// The total time for which large values have queued since the start.
    pub(super) busy_time: Duration,
    pub(super) busy_flushes: FlushTotals,
    pub(super) log_start_lsn: u64,
    pub(super) end_lsn: u64,
    /// The size of the entries that the history lacks. `None` while nothing is recorded.
    pub(super) lag_bytes: Option<u64>,
    /// True if the node does not keep up with its ensemble.
    pub(super) is_behind: bool,
}

#[derive(Clone, Copy, Default)]
pub(super) struct FloodLimits {
    pub(super) max_lag_bytes: u64,
    /// The size up to which the log takes no space from the history.
    pub(super) usual_log_bytes: u64,
}

#[derive(Default)]
pub(super) struct FloodDetector {
    phase: Phase,
    pressure: Duration,
    /// The time and the `busy_time` of the previous sample.
    previous: Option<(Instant, Duration)>,
    /// The speed of the journal is measured over the flushes after these.
    earlier_flushes: FlushTotals,
    /// The speed before the current burst, until the wait has proved useful.
    speed_before_wait: Option<f64>,
    /// The end and the speed of the last wait that was tested, if that was useless.
    useless_wait: Option<(Instant, f64)>,
}

impl FloodDetector {
    pub(super) const fn phase(&self) -> Phase {
        self.phase
    }

    /// A recording that resumes can be far behind, as after a crash in a burst.
    pub(super) fn on_recording_begun(&mut self) {
        self.phase = Phase::CatchingUp;
    }

    /// True if the history is known not to slow down the journal, as on a disk with several queues.
    pub(super) const fn is_waiting_useless(&self) -> bool {
        self.useless_wait.is_some()
    }

    pub(super) fn update(&mut self, now: Instant, sample: Sample, limits: FloodLimits) {
        self.update_pressure(now, sample.busy_time);
        let next = self.next_phase(now, sample, limits);
        if next != self.phase {
            self.phase = next;
            self.earlier_flushes = sample.busy_flushes;
            self.pressure = match next {
                // If the wait calms the journal, it must end before the history is far behind.
                Phase::Burst { .. } => BURST_PRESSURE / 4,
                Phase::Flood => FLOOD_PRESSURE,
                Phase::Calm | Phase::CatchingUp | Phase::Shrinking { .. } => Duration::ZERO,
            };
        } else if self.pressure.is_zero() {
            self.earlier_flushes = sample.busy_flushes;
        }
    }

    fn update_pressure(&mut self, now: Instant, busy_time: Duration) {
        let Some((at, earlier_busy_time)) = self.previous.replace((now, busy_time)) else { return };
        let (busy_percent, max) = match self.phase {
            Phase::Burst { .. } | Phase::CatchingUp => (BURST_BUSY_PERCENT, BURST_PRESSURE),
            Phase::Flood => (BUSY_PERCENT, FLOOD_PRESSURE),
            Phase::Calm | Phase::Shrinking { .. } => (BUSY_PERCENT, BURST_PRESSURE),
        };
        let rise = busy_time.saturating_sub(earlier_busy_time) * 100 / busy_percent;
        self.pressure = (self.pressure + rise).saturating_sub(now.duration_since(at)).min(max);
    }

    fn next_phase(&mut self, now: Instant, sample: Sample, limits: FloodLimits) -> Phase {
        let Sample { log_start_lsn, end_lsn, lag_bytes, .. } = sample;
        let is_high = self.pressure >= BURST_PRESSURE;
        let is_over = self.pressure.is_zero();
        match self.phase {
            Phase::Calm | Phase::CatchingUp if is_high || (sample.is_behind && !is_over) => {
                self.maybe_begin_burst(now, sample)
            }
            Phase::Burst { .. } if is_over => Phase::CatchingUp,
            Phase::Burst { start_lsn } => self.continue_burst(now, start_lsn, sample, limits),
            Phase::CatchingUp if lag_bytes.unwrap_or(0) == 0 => Phase::Calm,
            Phase::Flood if is_over => Phase::Shrinking { end_lsn },
            Phase::Shrinking { .. } if is_high => Phase::Flood,
            Phase::Shrinking { end_lsn } if end_lsn <= log_start_lsn + limits.usual_log_bytes => {
                Phase::Calm
            }
            phase => phase,
        }
    }

    fn maybe_begin_burst(&mut self, now: Instant, sample: Sample) -> Phase {
        let speed = self.speed(sample);
        if let Some((at, waiting_speed)) = self.useless_wait
            && !sample.is_behind
            && now < at + RETEST_INTERVAL
            && waiting_speed < speed * MIN_SPEEDUP
        {
            self.pressure = Duration::ZERO;
            return self.phase;
        }
        // A node that records nothing can neither show a gain nor lose any history.
        let needs_test = sample.lag_bytes.is_some() || self.is_waiting_useless();
        self.speed_before_wait = needs_test.then_some(speed);
        Phase::Burst { start_lsn: sample.end_lsn }
    }

    fn continue_burst(
        &mut self,
        now: Instant,
        start_lsn: u64,
        sample: Sample,
        limits: FloodLimits,
    ) -> Phase {
        let burst_bytes = sample.end_lsn - start_lsn;
        let lag_bytes = sample.lag_bytes.unwrap_or(burst_bytes);
        let Some(speed_before) = self.speed_before_wait else {
            return if lag_bytes > limits.max_lag_bytes { Phase::Flood } else { self.phase };
        };
        // Checkpoints slow down the journal at times, so one fast stretch is enough.
        let stretch_bytes = sample.busy_flushes.bytes - self.earlier_flushes.bytes;
        if stretch_bytes < limits.max_lag_bytes / STRETCHES_PER_BURST {
            return self.phase;
        }
        let speed = self.speed(sample);
        self.earlier_flushes = sample.busy_flushes;
        if speed >= speed_before * MIN_SPEEDUP || sample.is_behind {
            self.speed_before_wait = None;
            self.useless_wait = None;
        } else if lag_bytes >= limits.max_lag_bytes / 2 {
            self.useless_wait = Some((now, speed));
            return Phase::CatchingUp;
        }
        self.phase
    }

    /// The bytes per second of the journal while it is busy.
    fn speed(&self, sample: Sample) -> f64 {
        let bytes = sample.busy_flushes.bytes - self.earlier_flushes.bytes;
        let time = sample.busy_flushes.time - self.earlier_flushes.time;
        bytes as f64 / time.as_secs_f64().max(f64::EPSILON)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(100);
    const LIMITS: FloodLimits = FloodLimits { max_lag_bytes: 500, usual_log_bytes: 200 };

    /// Sizes are in MB. The history keeps up unless it waits, and reduces its lag by 10 MB/s.
    struct Node {
        detector: FloodDetector,
        now: Instant,
        sample: Sample,
        /// The speed of the journal's flushes beside the history. Without it, that is 100.
        shared_speed: u64,
    }

    impl Node {
        fn new() -> Self {
            let sample = Sample { lag_bytes: Some(0), ..Sample::default() };
            let detector = FloodDetector::default();
            let mut node = Self { detector, now: Instant::now(), sample, shared_speed: 50 };
            node.run(1, 0, 0);
            node
        }

        fn run(&mut self, seconds: u32, busy_percent: u32, megabytes_per_second: u64) -> Phase {
            let bytes = megabytes_per_second / 10;
            for _ in 0..10 * seconds {
                self.now += STEP;
                self.sample.busy_time += STEP * busy_percent / 100;
                let is_recording = self.sample.lag_bytes.is_some()
                    && matches!(self.detector.phase(), Phase::Calm | Phase::CatchingUp);
                let speed = if is_recording { self.shared_speed } else { 100 };
                self.sample.busy_flushes.time += Duration::from_millis(1000 * bytes / speed);
                self.sample.busy_flushes.bytes += bytes;
                self.sample.end_lsn += bytes;
                self.sample.lag_bytes = match self.detector.phase() {
                    Phase::Burst { .. } => self.sample.lag_bytes.map(|lag| lag + bytes),
                    Phase::Flood | Phase::Shrinking { .. } => None,
                    _ => self.sample.lag_bytes.map(|lag| lag.saturating_sub(1)),
                };
                self.detector.update(self.now, self.sample, LIMITS);
            }
            self.detector.phase()
        }

        fn flooded() -> Self {
            let mut node = Self::new();
            assert_eq!(node.run(10, 100, 100), Phase::Flood);
            node
        }
    }

    #[test]
    fn journal_that_is_mostly_idle_or_only_briefly_busy_changes_nothing() {
        let mut node = Node::new();
        for _ in 0..100 {
            assert_eq!(node.run(1, 40, 50), Phase::Calm);
        }
        for _ in 0..100 {
            assert_eq!(node.run(1, 100, 100), Phase::Calm);
            assert_eq!(node.run(2, 0, 0), Phase::Calm);
        }
    }

    #[test]
    fn history_waits_during_a_burst_and_catches_up_afterwards() {
        let mut node = Node::new();
        assert_eq!(node.run(5, 100, 100), Phase::Burst { start_lsn: 140 });
        assert!(matches!(node.run(1, 0, 0), Phase::Burst { .. }));
        assert_eq!(node.run(1, 0, 0), Phase::CatchingUp);
        assert_eq!(node.run(40, 0, 0), Phase::Calm);
    }

    #[test]
    fn load_that_is_only_busy_beside_a_checkpoint_never_leaves_a_gap() {
        let mut node = Node::new();
        for _ in 0..100 {
            assert!(matches!(node.run(2, 100, 20), Phase::Burst { .. }));
            assert_eq!(node.run(20, 30, 20), Phase::Calm);
        }
    }

    #[test]
    fn history_stops_catching_up_if_that_saturates_the_journal() {
        let mut node = Node::new();
        node.run(5, 100, 100);
        assert_eq!(node.run(2, 0, 0), Phase::CatchingUp);
        assert_eq!(node.run(10, 50, 10), Phase::CatchingUp);
        assert!(matches!(node.run(2, 100, 10), Phase::Burst { .. }));
    }

    #[test]
    fn history_that_does_not_slow_down_the_journal_never_has_a_gap() {
        let mut node = Node { shared_speed: 90, ..Node::new() };
        let mut waiting_seconds = 0;
        for _ in 0..1000 {
            let phase = node.run(1, 100, 50);
            assert!(node.sample.lag_bytes.is_some_and(|lag| lag < 300), "{phase:?}");
            waiting_seconds += usize::from(matches!(phase, Phase::Burst { .. }));
        }
        assert!(waiting_seconds < 100, "{waiting_seconds}");
        node.shared_speed = 50;
        assert_eq!(node.run(20, 100, 50), Phase::Flood);
    }

    #[test]
    fn node_that_falls_behind_under_large_values_waits_without_a_test() {
        let mut node = Node { shared_speed: 100, ..Node::new() };
        assert_eq!(node.run(20, 100, 50), Phase::CatchingUp);
        node.sample.is_behind = true;
        assert_eq!(node.run(20, 60, 50), Phase::Flood);

        let mut node = Node::new();
        node.sample.is_behind = true;
        assert_eq!(node.run(100, 30, 50), Phase::Calm);
    }

    #[test]
    fn history_that_cannot_catch_up_gives_way_only_to_large_values() {
        let mut node = Node::new();
        node.sample.lag_bytes = Some(900);
        node.detector.on_recording_begun();
        assert_eq!(node.run(10, 0, 100), Phase::CatchingUp);
        assert_eq!(node.run(4, 100, 100), Phase::Flood);
    }

    #[test]
    fn node_that_records_nothing_notices_a_flood_too() {
        let mut node = Node::new();
        node.sample.lag_bytes = None;
        assert!(matches!(node.run(6, 100, 100), Phase::Burst { .. }));
        assert_eq!(node.run(1, 100, 100), Phase::Flood);
    }

    #[test]
    fn flood_outlasts_a_pause_but_not_a_load_of_short_bursts() {
        let mut node = Node::flooded();
        assert_eq!(node.run(9, 0, 0), Phase::Flood);
        assert_eq!(node.run(20, 100, 100), Phase::Flood);
        for _ in 0..10 {
            node.run(1, 100, 100);
            node.run(3, 0, 0);
        }
        assert!(matches!(node.detector.phase(), Phase::Shrinking { .. }));
    }

    #[test]
    fn history_resumes_once_a_checkpoint_has_freed_the_log_of_the_flood() {
        let mut node = Node::flooded();
        assert_eq!(node.run(60, 0, 0), Phase::Shrinking { end_lsn: 1000 });
        node.sample.log_start_lsn = 800;
        assert_eq!(node.run(1, 0, 100), Phase::Calm);
    }

    #[test]
    fn flood_that_returns_before_that_checkpoint_continues() {
        let mut node = Node::flooded();
        assert!(matches!(node.run(10, 0, 0), Phase::Shrinking { .. }));
        assert_eq!(node.run(2, 100, 100), Phase::Flood);
    }
}
