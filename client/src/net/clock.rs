//! The clocks that measure time limits, such as session timeouts.

use rustix::time::{ClockId, clock_gettime};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use zabkeeper_core::types::{Instant, Now, WallTime};

/// Unlike `std::time::Instant`, this clock continues while the machine is suspended.
#[cfg(any(target_os = "linux", target_os = "android"))]
const ELAPSED_CLOCK: ClockId = ClockId::Boottime;
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const ELAPSED_CLOCK: ClockId = ClockId::Monotonic;

#[cfg(any(target_os = "linux", target_os = "android"))]
const COARSE_CLOCK: ClockId = ClockId::MonotonicCoarse;
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const COARSE_CLOCK: ClockId = ClockId::Monotonic;

/// The clocks of one node or client.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    started_at: Duration,
}

impl Clock {
    /// Starts a clock, which begins at zero.
    pub fn start() -> Self {
        Self { started_at: read_elapsed_clock() }
    }

    /// The time since the clock was started, and the time of day.
    pub fn now(&self) -> Now {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Now {
            at: self.monotonic(),
            wall: WallTime::from_millis(u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX)),
        }
    }

    /// The time since the clock was started.
    pub fn monotonic(&self) -> Instant {
        let micros = read_elapsed_clock().saturating_sub(self.started_at).as_micros();
        Instant::from_micros(u64::try_from(micros).unwrap_or(u64::MAX))
    }

    /// A time from an unspecified start, with a precision of a few milliseconds. Reading it costs
    /// much less than [`Clock::monotonic`].
    pub fn coarse_now() -> Duration {
        read_clock(COARSE_CLOCK)
    }
}

fn read_elapsed_clock() -> Duration {
    read_clock(ELAPSED_CLOCK)
}

fn read_clock(clock: ClockId) -> Duration {
    let time = clock_gettime(clock);
    let seconds = u64::try_from(time.tv_sec).unwrap_or_default();
    let nanos = u32::try_from(time.tv_nsec).unwrap_or_default();
    Duration::new(seconds, nanos)
}
