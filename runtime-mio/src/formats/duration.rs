//! Parser for durations, such as `500ms`, `10s`, `1h30m`, `7d`, or a number of seconds.

use std::time::Duration;

const MILLISECOND: Duration = Duration::from_millis(1);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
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
    parse_in_range(text, Duration::from_secs(1), Duration::from_secs(86_400), "from 1s to 1d")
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
    let syntax_error = || {
        format!(
            "'{text}' is not a duration; write it like 500ms, 10s, 5m, 2h, 7d or 1w, or in seconds \
             without a unit"
        )
    };
    let mut rest = text.trim();
    if rest.is_empty() {
        return Err(syntax_error());
    }
    let mut nanos = 0_u128;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
        let (number, after) = rest.split_at(digits);
        let after = after.trim_start();
        let letters = after.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(after.len());
        let (name, after) = after.split_at(letters);
        let unit_nanos = match name {
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "m" => 60_000_000_000,
            "h" => 3_600_000_000_000,
            "d" => 86_400_000_000_000,
            "w" => 604_800_000_000_000,
            // A number without a unit means seconds. It must be the whole text: `90`, not `1m 30`.
            "" if number.len() == text.trim().len() => 1_000_000_000,
            _ => return Err(syntax_error()),
        };
        let part = scale_decimal(number, unit_nanos).ok_or_else(syntax_error)?;
        nanos = nanos.checked_add(part).ok_or_else(|| too_long_error(text))?;
        rest = after.trim_start();
    }
    let seconds = u64::try_from(nanos / 1_000_000_000).map_err(|_| too_long_error(text))?;
    let subsec_nanos = u32::try_from(nanos % 1_000_000_000).unwrap_or_default();
    Ok(Duration::new(seconds, subsec_nanos))
}

/// Multiplies a decimal number by a unit. Uses integers, because floating point is not exact for
/// long times.
fn scale_decimal(number: &str, unit_nanos: u128) -> Option<u128> {
    /// Maximum number of decimal places. Further digits change the result by less than a
    /// nanosecond.
    const MAX_FRACTION_DIGITS: usize = 18;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.len() + fraction.len() == 0 || fraction.contains('.') {
        return None;
    }
    let parse_digits = |text: &str| if text.is_empty() { Ok(0) } else { text.parse::<u128>() };
    // A number that does not fit into a `u128` becomes the maximum, which the caller rejects as too
    // long.
    let whole = parse_digits(whole).unwrap_or(u128::MAX).saturating_mul(unit_nanos);
    let fraction = fraction.get(..MAX_FRACTION_DIGITS).unwrap_or(fraction);
    let scale = 10_u128.pow(fraction.len() as u32);
    Some(whole.saturating_add(parse_digits(fraction).ok()? * unit_nanos / scale))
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
            (".5s", 500),
            ("2m", 120_000),
            ("90m", 5_400_000),
            ("24h", 86_400_000),
            ("7d", 604_800_000),
            ("2w", 1_209_600_000),
            ("1h30m", 5_400_000),
            ("86400", 86_400_000),
            ("0.1s", 100),
            ("18446744073709551", 18_446_744_073_709_551_000),
        ] {
            assert_eq!(parse_lifetime(text), Ok(Duration::from_millis(millis)), "{text}");
        }
    }

    #[test]
    fn an_invalid_duration_is_refused_with_examples() {
        for text in ["", " ", "s", "-1", "1e9", ".", "1.2.3", "10 parsecs", "soon", "1m30", "５s"]
        {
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
