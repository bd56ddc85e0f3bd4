//! Determines when requests are due. Also provides a timer with a precision of microseconds,
//! because the timeout of poll only has a precision of milliseconds.

use mio::unix::SourceFd;
use mio::{Interest, Registry, Token};
use rustix::fd::{AsRawFd, OwnedFd};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use std::io;

/// The times at which requests are due, in microseconds since the start of the generator.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Schedule {
    /// A closed loop: the next request is due as soon as there is a free slot.
    ClosedLoop,
    /// An open loop: request i is due at `start + i / rate`, even if it cannot be sent then.
    OpenLoop { start_micros: u64, requests_per_second: u32, sent_count: u64 },
}

impl Schedule {
    /// An open loop that begins at `start`.
    pub(crate) fn open_loop(start: u64, rate: u32) -> Self {
        Self::OpenLoop { start_micros: start, requests_per_second: rate, sent_count: 0 }
    }

    /// The time at which the next request is due. `None` for a closed loop.
    pub(crate) fn next_due_micros(&self) -> Option<u64> {
        match *self {
            Self::ClosedLoop => None,
            Self::OpenLoop { start_micros: start, requests_per_second: rate, sent_count } => {
                Some(start + sent_count.saturating_mul(1_000_000) / u64::from(rate.max(1)))
            }
        }
    }

    /// Takes the next request if it is due. Returns the time at which it became due.
    pub(crate) fn take_due(&mut self, now: u64) -> Option<u64> {
        let due_at = self.next_due_micros().unwrap_or(now);
        if due_at > now {
            return None;
        }
        if let Self::OpenLoop { sent_count, .. } = self {
            *sent_count += 1;
        }
        Some(due_at)
    }

    /// Number of requests that are already due but were not taken.
    pub(crate) fn overdue_request_count(&self, now: u64) -> u64 {
        match *self {
            Self::ClosedLoop => 0,
            Self::OpenLoop { start_micros: start, requests_per_second: rate, sent_count } => {
                (now.saturating_sub(start) * u64::from(rate) / 1_000_000).saturating_sub(sent_count)
            }
        }
    }
}

/// A timer that wakes a poll, with a precision of microseconds.
#[derive(Debug)]
pub(crate) struct PrecisionTimer(OwnedFd);

impl PrecisionTimer {
    pub(crate) fn new(registry: &Registry, token: Token) -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let fd = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        registry.register(&mut SourceFd(&fd.as_raw_fd()), token, Interest::READABLE)?;
        Ok(Self(fd))
    }

    /// Sets the timer to expire after this time. Replaces any earlier setting.
    pub(crate) fn arm(&self, micros: u64) -> io::Result<()> {
        // A time of 0 would disable the timer, so use at least one microsecond.
        let nanos = i64::try_from(micros.max(1)).unwrap_or(i64::MAX / 1000) * 1000;
        let it_value = Timespec { tv_sec: nanos / 1_000_000_000, tv_nsec: nanos % 1_000_000_000 };
        let it_interval = Timespec { tv_sec: 0, tv_nsec: 0 };
        let spec = Itimerspec { it_interval, it_value };
        timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &spec)?;
        Ok(())
    }

    /// Resets the timer after it has expired.
    pub(crate) fn clear_expiration(&self) {
        let mut count = [0; 8];
        // Ignore errors: there is nothing to read if the timer was set again after it expired.
        let _ = rustix::io::read(&self.0, &mut count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_open_loop_counts_requests_that_could_not_be_sent() {
        let mut schedule = Schedule::open_loop(1000, 500);
        assert_eq!(schedule.take_due(999), None);
        assert_eq!(schedule.take_due(1000), Some(1000));
        assert_eq!(schedule.take_due(2999), None);
        // With one request every two milliseconds, five requests are late after a stall of ten
        // milliseconds. Their latencies count from the times at which they were due.
        assert_eq!(schedule.overdue_request_count(13_000), 5);
        let due_times: Vec<_> = std::iter::from_fn(|| schedule.take_due(12_000)).collect();
        assert_eq!(due_times, [3000, 5000, 7000, 9000, 11_000]);
        assert_eq!(schedule.next_due_micros(), Some(13_000));
    }

    #[test]
    fn closed_loop_is_always_due() {
        let mut schedule = Schedule::ClosedLoop;
        assert_eq!((schedule.take_due(7), schedule.take_due(7)), (Some(7), Some(7)));
        assert_eq!((schedule.next_due_micros(), schedule.overdue_request_count(9)), (None, 0));
    }
}
