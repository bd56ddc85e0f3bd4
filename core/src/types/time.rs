//! Time, as reported by the runtime. The core has no clock.

use crate::types::ids::Revision;
use core::fmt;

/// A point in time on the runtime's monotonic clock, in microseconds since an arbitrary start.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Instant(u64);

/// A span of time in microseconds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Micros(u64);

/// Wall-clock time in milliseconds since 1970. Each log entry contains the time at which it was
/// proposed. Consensus does not depend on this time, but applications can use it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct WallTime(u64);

/// The revision and the time of a committed entry. The application receives them together with the
/// entry's command.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct EntryMeta {
    /// The number of the entry in the committed history.
    pub revision: Revision,
    /// The wall-clock time at which the entry was proposed. Never earlier than the time of the
    /// previous entry.
    pub time: WallTime,
}

/// The current time, which the runtime passes with every event.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Now {
    /// The monotonic clock, which drives all timers. If the clock goes backwards, the node keeps
    /// the latest time that it has seen.
    pub at: Instant,
    /// The wall clock, which determines the timestamps of log entries.
    pub wall: WallTime,
}

impl Instant {
    /// The deadline of a request that waits until it is cancelled, even if the node has no leader.
    /// It is not the last instant, because callers use that for requests that do not wait so long.
    pub const UNTIL_CANCELLED: Self = Self(u64::MAX - 1);

    /// The earliest of the given times. `None` if all are `None`.
    #[inline]
    pub fn earliest<const N: usize>(times: [Option<Self>; N]) -> Option<Self> {
        // Event loops call this several times per iteration. `flatten` and `min` compile to more
        // code.
        let earliest = times.iter().fold(u64::MAX, |min, at| at.map_or(min, |at| min.min(at.0)));
        times.iter().any(Option::is_some).then_some(Self(earliest))
    }

    /// The point in time that is `micros` microseconds after the clock's start.
    pub const fn from_micros(micros: u64) -> Self {
        Self(micros)
    }

    /// Microseconds since the clock's start.
    pub const fn as_micros(self) -> u64 {
        self.0
    }

    /// The point in time that is `span` after this one.
    #[must_use]
    pub const fn after(self, span: Micros) -> Self {
        Self(self.0.saturating_add(span.0))
    }

    /// The span from `earlier` to this point in time; zero if `earlier` comes after this point.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Micros {
        Micros(self.0.saturating_sub(earlier.0))
    }
}

impl Micros {
    /// A span given in microseconds.
    pub const fn new(micros: u64) -> Self {
        Self(micros)
    }

    /// A span given in milliseconds.
    pub const fn millis(millis: u64) -> Self {
        Self(millis.saturating_mul(1000))
    }

    /// The span in microseconds.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Twice the span, but at most `cap`.
    #[must_use]
    pub fn doubled(self, cap: Self) -> Self {
        Self(self.0.saturating_mul(2)).min(cap)
    }
}

impl WallTime {
    /// The time that is `millis` milliseconds after the start of 1970.
    pub const fn from_millis(millis: u64) -> Self {
        Self(millis)
    }

    /// Milliseconds since 1970.
    pub const fn as_millis(self) -> u64 {
        self.0
    }
}

impl fmt::Display for Instant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "+{}.{:06}s", self.0 / 1_000_000, self.0 % 1_000_000)
    }
}

impl fmt::Debug for Instant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Micros {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            us if us % 1000 == 0 => write!(f, "{}ms", us / 1000),
            us => write!(f, "{us}us"),
        }
    }
}

impl fmt::Debug for Micros {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
