//! Formats the numbers in tables.

/// `1234567` becomes `1,234,567`.
pub(super) fn format_count(count: u64) -> String {
    match count {
        0..1000 => count.to_string(),
        _ => format!("{},{:03}", format_count(count / 1000), count % 1000),
    }
}

/// Small numbers keep one decimal, so that a rare request does not look like none.
pub(super) fn format_rounded(number: f64) -> String {
    if number > 0.0 && number < 9.95 {
        format!("{:.1}", number.max(0.1))
    } else {
        format_count(number.round() as u64)
    }
}

pub(super) fn format_bytes(bytes: u64) -> String {
    let units = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    match units.into_iter().find(|(_, size)| bytes >= *size) {
        Some((unit, size)) => format!("{} {unit}", format_rounded(bytes as f64 / size as f64)),
        None => format!("{bytes} B"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_grouped_and_rounded() {
        assert_eq!([0, 999, 1_002_003].map(format_count), ["0", "999", "1,002,003"]);
        assert_eq!([0.0, 0.03, 9.96, 9119.6].map(format_rounded), ["0", "0.1", "10", "9,120"]);
        assert_eq!([1023, 1536, 131 << 20].map(format_bytes), ["1023 B", "1.5 KiB", "131 MiB"]);
    }
}
