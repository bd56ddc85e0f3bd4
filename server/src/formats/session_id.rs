//! Session ids, as people copy them from commands and logs.

use zabkeeper_core::types::SessionId;

/// Parses a decimal id, or `0x` and hexadecimal digits. ZooKeeper's clients keep the id in a signed
/// number, so they may print a negative one.
pub fn parse_session_id(text: &str) -> Result<SessionId, String> {
    let id = match text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
        Some(digits) => u64::from_str_radix(digits, 16),
        None => text.parse().or_else(|_| text.parse().map(i64::cast_unsigned)),
    };
    id.map(SessionId::new)
        .map_err(|_| "write the id of a session as 26, or in hexadecimal as 0x1a".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_decimal_or_hexadecimal() {
        for (text, id) in [("26", 26), ("0x1a", 26), ("0X001A", 26), ("-2", u64::MAX - 1)] {
            assert_eq!(parse_session_id(text), Ok(SessionId::new(id)));
        }
        for text in ["", "0x", "1a", "18446744073709551616"] {
            assert!(parse_session_id(text).is_err(), "{text}");
        }
    }
}
