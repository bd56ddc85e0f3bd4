//! Points in the history, as users type and read them.

use crate::duration;
use jiff::Timestamp;
use std::time::{Duration, UNIX_EPOCH};
use zabkeeper_core::types::{Revision, WallTime};
use zabkeeper_server::recorder::Point;

pub(super) fn parse_point(text: &str) -> Result<Point, String> {
    let revision = match text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
        Some(digits) => u64::from_str_radix(digits, 16),
        None => text.parse(),
    };
    if let Ok(revision) = revision {
        return Ok(Point::Revision(Revision::new(revision)));
    }
    if let Ok(time) = text.parse::<Timestamp>() {
        let millis = u64::try_from(time.as_millisecond()).unwrap_or_default();
        return Ok(Point::Time(WallTime::from_millis(millis)));
    }
    // A mistyped revision must not count as seconds.
    if text.ends_with(char::is_alphabetic)
        && let Ok(age) = duration::parse_lifetime(text)
    {
        return Ok(Point::Time(earlier_by(now(), age)));
    }
    Err("write a revision (8229), a zxid (0x2025), an age (45m), or a time with its offset from UTC \
         (2027-01-05T09:30:00Z or 2027-01-05T10:30:00+01:00)"
        .to_owned())
}

pub(super) fn now() -> WallTime {
    WallTime::from_millis(to_millis(UNIX_EPOCH.elapsed().unwrap_or_default()))
}

pub(super) fn earlier_by(time: WallTime, age: Duration) -> WallTime {
    WallTime::from_millis(time.as_millis().saturating_sub(to_millis(age)))
}

fn to_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The last point whose state lacks the changes at `point`.
pub(super) fn just_before(point: Point) -> Point {
    match point {
        Point::Revision(revision) => {
            Point::Revision(Revision::new(revision.get().saturating_sub(1)))
        }
        Point::Time(time) => Point::Time(earlier_by(time, Duration::from_millis(1))),
    }
}

pub(super) fn describe_point(point: Point) -> String {
    match point {
        Point::Revision(revision) => format!("revision {}", revision.get()),
        Point::Time(time) => format_time(time.as_millis()),
    }
}

/// Includes the milliseconds, so that `--at` with a printed time selects the printed change.
pub(crate) fn format_time(millis: u64) -> String {
    let time = i64::try_from(millis).ok().and_then(|it| Timestamp::from_millisecond(it).ok());
    time.map_or_else(|| format!("{millis} ms after 1970"), |time| format!("{time:.3}"))
}
