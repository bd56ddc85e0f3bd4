//! Points in the history, as users type and read them.

use crate::duration;
use jiff::Timestamp;
use std::time::{Duration, UNIX_EPOCH};
use zabkeeper_core::types::{Revision, WallTime};
use zabkeeper_server::recorder::Point;

/// The layouts of Git, systemd, `date`, Java and HTTP. `OFFSET` stands for each of [`OFFSET_FORMATS`].
const TIME_LAYOUTS: [&str; 10] = [
    "%F %T%.f OFFSET",
    "%F %R OFFSET",
    "%FT%T%.f OFFSET",
    "%a %F %T%.f OFFSET",
    "%a %b %d %T OFFSET %Y",
    "%a %b %d %I:%M:%S %p OFFSET %Y",
    "%a %b %d %T %Y OFFSET",
    "%a %d %b %Y %T OFFSET",
    "%a %d %b %Y %I:%M:%S %p OFFSET",
    "%a, %d %b %Y %T OFFSET",
];
const OFFSET_FORMATS: [&str; 2] = ["%z", "%:::z"];

/// UTC and GMT are the only names of zones that count, because others, such as CST, are ambiguous.
fn parse_time(text: &str) -> Option<Timestamp> {
    let text = text.trim().replace(" UTC", " +0000").replace(" GMT", " +0000");
    let mut formats =
        TIME_LAYOUTS.iter().flat_map(|it| OFFSET_FORMATS.map(|to| it.replace("OFFSET", to)));
    text.parse().ok().or_else(|| formats.find_map(|it| Timestamp::strptime(it, &text).ok()))
}

pub(super) fn parse_point(text: &str) -> Result<Point, String> {
    let revision = match text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
        Some(digits) => u64::from_str_radix(digits, 16),
        None => text.parse(),
    };
    if let Ok(revision) = revision {
        return Ok(Point::Revision(Revision::new(revision)));
    }
    if let Some(time) = parse_time(text) {
        let millis = u64::try_from(time.as_millisecond()).unwrap_or_default();
        return Ok(Point::Time(WallTime::from_millis(millis)));
    }
    // A mistyped revision must not count as seconds.
    if text.ends_with(char::is_alphabetic)
        && let Ok(age) = duration::parse_lifetime(text)
    {
        return Ok(Point::Time(earlier_by(now(), age)));
    }
    Err("write a revision (8229), a zxid (0x2025), an age (45m), or a time with UTC or a numeric \
         offset (2027-01-05T09:30:00Z or '2027-01-05 10:30:00 +0100')"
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_that_names_its_zone_is_accepted() {
        let expected = "2027-01-08T21:42:00Z".parse().ok();
        for text in [
            "2027-01-08 21:42:00 UTC",
            "2027-01-08 21:42 UTC",
            "2027-01-08T21:42:00.000 GMT",
            "2027-01-09 03:12:00 +0530",
            "2027-01-09 03:12:00 +05:30",
            "2027-01-08 22:42:00.000000+01",
            "Fri 2027-01-08 21:42:00 UTC",
            "Fri 2027-01-08 18:42:00 -03",
            "Fri Jan 08 21:42:00 UTC 2027",
            "Fri Jan  8 09:42:00 PM UTC 2027",
            "Fri 08 Jan 2027 09:42:00 PM UTC",
            "Fri  8 Jan 2027 21:42:00 GMT",
            "Sat Jan 9 03:12:00 2027 +0530",
            "Fri, 08 Jan 2027 21:42:00 GMT",
        ] {
            assert_eq!(parse_time(text), expected, "{text}");
        }
    }

    #[test]
    fn time_without_a_certain_zone_is_refused() {
        for text in [
            "2027-01-08 21:42:00",
            "2027-01-08 21:42:00,000",
            "2027-01-08 21:42:00 CST",
            "2027-01-08 21:42:00 UTC+1",
            "Fri Jan 08 21:42:00 CST 2027",
            "Fri, 08 Jan 2027 21:42:00 CST",
            "Mon 2027-01-08 21:42:00 UTC",
        ] {
            assert!(parse_point(text).is_err(), "{text}");
        }
    }
}
