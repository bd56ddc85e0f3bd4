//! Makes keys, values and other input safe to print.

/// The printable form of input that an error message quotes. Long input is shortened.
pub fn excerpt(input: &str) -> String {
    const MAX_EXCERPT_BYTES: usize = 200;
    printable(shorten(input, MAX_EXCERPT_BYTES).as_bytes())
}

/// Replaces the middle of a text by dots, so that about `max_bytes` remain.
pub fn shorten(text: &str, max_bytes: usize) -> String {
    if text.len() <= max_bytes {
        return text.to_owned();
    }
    let start = &text[..text.floor_char_boundary(max_bytes / 2)];
    let end = &text[text.ceil_char_boundary(text.len() - max_bytes / 2)..];
    format!("{start}...{end}")
}

/// Escapes bytes so that they fit on one line and can be decoded again. For example, invalid UTF-8
/// becomes `\xHH`, and a newline becomes `\n`.
pub fn printable(bytes: &[u8]) -> String {
    let mut out = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '\\' => out.push_str("\\\\"),
                c => push_escaped(&mut out, c, false),
            }
        }
        for byte in chunk.invalid() {
            out.push_str(&format!("\\x{byte:02x}"));
        }
    }
    out
}

/// Escapes only the characters that could move the cursor or hide text. The result fits on one
/// line.
pub fn escape_controls(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    text.chars().for_each(|c| push_escaped(&mut out, c, false));
    out
}

/// Escapes a value for a terminal, except its line breaks and tabs.
pub fn escape_for_terminal(bytes: &[u8]) -> String {
    let mut out = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        chunk.valid().chars().for_each(|c| push_escaped(&mut out, c, true));
        for byte in chunk.invalid() {
            out.push_str(&format!("\\x{byte:02x}"));
        }
    }
    out
}

fn push_escaped(out: &mut String, c: char, keep_newlines: bool) {
    match c {
        '\n' | '\t' if keep_newlines => out.push(c),
        '\n' => out.push_str("\\n"),
        '\r' => out.push_str("\\r"),
        '\t' => out.push_str("\\t"),
        c if is_special(c) => out.push_str(&c.escape_unicode().to_string()),
        c => out.push(c),
    }
}

/// True for control characters, Unicode line separators, and characters that are invisible or
/// change the writing direction.
fn is_special(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{200b}'..='\u{200f}' | '\u{feff}' | '\u{61c}')
}

/// Encoded JSON with the same meaning that is safe to print. Encoders escape only the control
/// characters below U+0020, but a terminal also obeys others, such as U+009B.
pub fn escape_json(json: impl ToString) -> String {
    let json = json.to_string();
    // Only strings can contain these characters. The lower ones may be white space between values.
    let needs_escape = |c: char| c >= '\x7f' && is_special(c);
    if !json.contains(needs_escape) {
        return json;
    }
    let mut out = String::with_capacity(json.len());
    for c in json.chars() {
        if needs_escape(c) {
            out.push_str(&format!("\\u{:04x}", u32::from(c)));
        } else {
            out.push(c);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shorten_cuts_the_middle_at_char_boundaries() {
        assert_eq!(shorten("abcdef", 6), "abcdef");
        assert_eq!(shorten("aäääz", 4), "a...z");
    }

    #[test]
    fn special_characters_are_escaped_unambiguously() {
        assert_eq!(printable("grün".as_bytes()), "grün");
        assert_eq!(printable(b"a\nb\x1b"), "a\\nb\\u{1b}");
        assert_eq!(printable(&[b'a', 0xff]), "a\\xff");
        assert_eq!(printable(b"it's \"so\""), "it's \"so\"");
        // The typed text `\n` must not look like an escaped newline, nor `\xff` like an escaped
        // byte.
        assert_eq!(printable(br"a\nb\xff"), r"a\\nb\\xff");
        for special in ['\u{85}', '\u{9b}', '\u{2028}', '\u{202e}', '\u{7f}'] {
            let escaped = printable(special.to_string().as_bytes());
            assert_eq!(escaped, format!("\\u{{{:x}}}", u32::from(special)));
        }
    }

    proptest::proptest! {
        /// Different values have different printable forms, which contain no control characters.
        #[test]
        fn printed_text_identifies_the_exact_bytes(a: Vec<u8>, b: Vec<u8>) {
            let escaped = printable(&a);
            proptest::prop_assert!(!escaped.chars().any(char::is_control));
            proptest::prop_assert_eq!(escaped == printable(&b), a == b);
        }

        #[test]
        fn escaped_json_has_no_controls_and_the_same_meaning(text in "[\\x00-\\xff\u{202e}]*") {
            let escaped = escape_json(serde_json::json!(text));
            proptest::prop_assert!(!escaped.contains(is_special));
            proptest::prop_assert_eq!(serde_json::from_str::<String>(&escaped).unwrap(), text);
        }
    }

    #[test]
    fn terminal_output_escapes_controls_except_newlines() {
        assert_eq!(escape_for_terminal(b"a\\b\n\tc\x1b[2J\r\n"), "a\\b\n\tc\\u{1b}[2J\\r\n");
        assert_eq!(
            escape_controls("no such key 'a\x1b]0;x\x07\n'"),
            "no such key 'a\\u{1b}]0;x\\u{7}\\n'"
        );
    }
}
