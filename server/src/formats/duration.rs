//! Parser for durations, such as `500ms`, `10s`, `1h30m`, `7d`, or a number of seconds.

use jiff::SpanRelativeTo;
use jiff::fmt::friendly::SpanParser;
use std::time::Duration;

const MILLISECOND: Duration = Duration::from_millis(1);
const DAY: Duration = Duration::from_hours(24);
const MAX_DURATION: Duration = Duration::from_millis(u64::MAX);

/// Parses a time limit, or the duration of a measurement.
pub fn parse_timeout(text: &str) -> Result<Duration, String> {
    parse_in_range(text, MILLISECOND, DAY, "between 1ms and 1d")
}

/// Like [`parse_timeout`], but also accepts 0.
pub fn parse_timeout_or_zero(text: &str) -> Result<Duration, String> {
    parse_in_range(text, Duration::ZERO, DAY, "at most 1d")
}

/// Parses a time to live, or a maximum age.
pub fn parse_lifetime(text: &str) -> Result<Duration, String> {
    parse_in_range(text, MILLISECOND, MAX_DURATION, "at least 1ms")
}

/// Parses the timeout of a session.
pub fn parse_session_timeout(text: &str) -> Result<Duration, String> {
    parse_in_range(text, Duration::from_secs(1), DAY, "from 1s to 1d")
}

/// Parses the time to live of a key that a transaction creates. Returns it in milliseconds.
pub fn parse_ttl_millis(text: &str) -> Result<u64, String> {
    let duration = parse_in_range(text, Duration::ZERO, MAX_DURATION, "not negative")?;
    u64::try_from(duration.as_millis()).map_err(|_| too_long_error(text))
}

fn parse_in_range(
    text: &str,
    min: Duration,
    max: Duration,
    range: &str,
) -> Result<Duration, String> {
    let duration = parse(text)?;
    if (min..=max).contains(&duration) {
        Ok(duration)
    } else if max == MAX_DURATION && duration > max {
        Err(too_long_error(text))
    } else {
        Err(format!("'{text}' must be {range}"))
    }
}

fn too_long_error(text: &str) -> String {
    format!("'{text}' is longer than can be stored")
}

fn parse(text: &str) -> Result<Duration, String> {
    let trimmed = text.trim();
    let unit = trimmed.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    let number = trimmed.trim_suffix(unit);
    // jiff takes no bare number, no fraction of a day, and at most nine decimals.
    let unit_length = match unit {
        "" => Some(Duration::from_secs(1)),
        _ if number.contains('.') && !unit.contains(|c: char| c.is_ascii_digit()) => {
            parse_span(&format!("1{unit}"))
        }
        _ => None,
    };
    if let (Some(unit_length), Ok(count)) = (unit_length, number.parse::<f64>()) {
        let seconds = count * unit_length.as_secs_f64();
        return Duration::try_from_secs_f64(seconds).map_err(|_| too_long_error(text));
    }
    // jiff takes a comma for a decimal point, so `1,500ms` would be 1.5 ms.
    parse_span(trimmed).filter(|_| !text.contains(',')).ok_or_else(|| {
        format!(
            "'{text}' is not a duration, or is far too long; write it like 500ms, 10s, 5m, 1h30m, \
             7d or 1w, or in seconds without a unit"
        )
    })
}

fn parse_span(text: &str) -> Option<Duration> {
    let span = SpanParser::new().parse_span(text).ok()?;
    span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_has_units_or_is_in_seconds() {
        for (text, millis) in [
            ("500ms", 500),
            ("10s", 10_000),
            (" 10 s\r", 10_000),
            ("1.5", 1_500),
            (".5", 500),
            (".5s", 500),
            ("1.5h", 5_400_000),
            ("1.5d", 129_600_000),
            ("0.30000000000000004s", 300),
            ("3000ms", 3_000),
            ("36500d", 3_153_600_000_000),
            ("2m", 120_000),
            ("90m", 5_400_000),
            ("24h", 86_400_000),
            ("7d", 604_800_000),
            ("2w", 1_209_600_000),
            ("1h30m", 5_400_000),
            ("86400", 86_400_000),
            ("0.1s", 100),
            ("0.30000000000000004", 300),
            ("18446744073709548", 18_446_744_073_709_548_000),
        ] {
            assert_eq!(parse_lifetime(text), Ok(Duration::from_millis(millis)), "{text}");
        }
    }

    #[test]
    fn an_invalid_duration_is_refused_with_examples() {
        let malformed = ["", " ", "s", "1e9", ".", "1.2.3", "10 parsecs", "soon", "1m30", "５s"];
        let ambiguous = ["1,500ms", "1mo", "1y", "P1M"];
        let out_of_range = ["-1", "-1s", "5m ago", "9999999d"];
        for text in [&malformed[..], &ambiguous, &out_of_range].concat() {
            let error = parse_lifetime(text).unwrap_err();
            assert!(error.contains("write it like 500ms"), "{text}: {error}");
        }
    }

    #[test]
    fn each_parser_enforces_its_own_range() {
        assert!(parse_timeout("24h").is_ok() && parse_timeout("25h").is_err());
        assert!(parse_timeout("0").is_err() && parse_timeout_or_zero("0").is_ok());
        assert!(parse_lifetime("0").is_err() && parse_ttl_millis("0") == Ok(0));
        for text in ["18446744073709552", "18446744073709551615", "9".repeat(60).as_str()] {
            let error = parse_lifetime(text).unwrap_err();
            assert!(error.contains("longer than can be stored"), "{text}: {error}");
            assert!(parse_ttl_millis(text).is_err());
        }
    }
}
