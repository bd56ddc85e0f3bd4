//! Output formats: text for people, or one JSON object per line.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::ValueEnum;
use serde_json::{Map, Value, json};
use std::fmt;
use std::io::{self, Write};
use std::time::Duration;
use zabkeeper_core::api::{KeyValue, Owner, Permissions, Stat};
use zabkeeper_core::types::Revision;

/// Interval between progress reports.
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    /// Human-readable text
    Text,
    /// One JSON object per line, with stable fields
    Json,
}

/// The JSON fields of a key: its name, its metadata, and `value` or `value_base64`.
pub(crate) fn key_json(entry: &KeyValue) -> Map<String, Value> {
    let mut fields = stat_json(&entry.stat);
    fields.insert("key".to_owned(), entry.path.to_string().into());
    if let Some(bytes) = &entry.value {
        insert_value(&mut fields, bytes);
    }
    fields
}

/// Adds the JSON field of a value: `value`, or `value_base64` if the value is not UTF-8.
pub(crate) fn insert_value(fields: &mut Map<String, Value>, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => fields.insert("value".to_owned(), text.into()),
        Err(_) => fields.insert("value_base64".to_owned(), STANDARD.encode(bytes).into()),
    };
}

pub(crate) fn stat_json(stat: &Stat) -> Map<String, Value> {
    let owner = match stat.owner {
        Owner::None => Value::Null,
        Owner::Session(id) => json!({"session": id.get()}),
        Owner::Container { .. } => json!({"container": true}),
        Owner::TimeToLive(millis) => json!({"time_to_live_ms": millis}),
    };
    let fields = [
        ("owner", owner),
        ("created", json!(stat.created.get())),
        ("modified", json!(stat.modified.get())),
        ("created_at_ms", json!(stat.created_at.as_millis())),
        ("modified_at_ms", json!(stat.modified_at.as_millis())),
        ("version", json!(stat.version)),
        ("children", json!(stat.children)),
        ("children_version", json!(stat.children_version)),
        ("children_changed", json!(stat.children_changed.get())),
    ];
    fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

/// The permissions of an entry of an ACL, in the notation of zkCli's `setAcl`.
pub(crate) fn permission_letters(permissions: Permissions) -> String {
    let letters = [
        (Permissions::CREATE, 'c'),
        (Permissions::DELETE, 'd'),
        (Permissions::READ, 'r'),
        (Permissions::WRITE, 'w'),
        (Permissions::ADMIN, 'a'),
    ];
    let granted = letters.iter().filter(|(permission, _)| permissions.intersects(*permission));
    granted.map(|(_, letter)| letter).collect()
}

/// Prints the result of a write.
pub(crate) fn print_write_result(
    output: OutputFormat,
    path: &zabkeeper_core::api::Path,
    revision: Revision,
    new_stat: &Stat,
) -> io::Result<()> {
    let mut out = io::stdout().lock();
    match output {
        // In the text format, a successful write prints nothing.
        OutputFormat::Text => Ok(()),
        OutputFormat::Json => {
            let mut fields = stat_json(new_stat);
            fields.insert("key".to_owned(), path.to_string().into());
            fields.insert("revision".to_owned(), revision.get().into());
            writeln!(out, "{}", Value::Object(fields))
        }
    }
}

/// Prints a line on stderr. Ignores errors, because the exit code also shows the result.
pub(crate) fn print_stderr(line: fmt::Arguments<'_>) {
    // The line is written by a single call, so that the lines of several processes do not mix.
    let _ = io::stderr().lock().write_all(format!("{line}\n").as_bytes());
}

/// A number with a noun whose plural ends in "s": `1 key`, `2 keys`.
pub(crate) fn pluralize(number: impl fmt::Display, noun: &str) -> String {
    let number = number.to_string();
    let suffix = if number == "1" { "" } else { "s" };
    format!("{number} {noun}{suffix}")
}

/// Quotes a word of a command that users can copy.
pub(crate) fn shell_quote(word: &str) -> String {
    shlex::try_quote(word).map_or_else(|_| word.to_owned(), Into::into)
}

/// The printable form of input that an error message quotes. Long input is shortened.
pub(crate) fn excerpt(input: &str) -> String {
    const MAX_EXCERPT_BYTES: usize = 200;
    printable(shorten(input, MAX_EXCERPT_BYTES).as_bytes())
}

/// Replaces the middle of a text by dots, so that about `max_bytes` remain.
pub(crate) fn shorten(text: &str, max_bytes: usize) -> String {
    if text.len() <= max_bytes {
        return text.to_owned();
    }
    let start = &text[..text.floor_char_boundary(max_bytes / 2)];
    let end = &text[text.ceil_char_boundary(text.len() - max_bytes / 2)..];
    format!("{start}...{end}")
}

/// Escapes bytes so that they fit on one line and can be decoded again. For example, invalid UTF-8
/// becomes `\xHH`, and a newline becomes `\n`.
pub(crate) fn printable(bytes: &[u8]) -> String {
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
pub(crate) fn escape_controls(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    text.chars().for_each(|c| push_escaped(&mut out, c, false));
    out
}

/// Escapes a value for a terminal, except its line breaks and tabs.
pub(crate) fn escape_for_terminal(bytes: &[u8]) -> String {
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
        // Control characters, Unicode line separators, and characters that change the writing
        // direction.
        c if c.is_control()
            || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{200b}'..='\u{200f}' | '\u{feff}' | '\u{61c}') =>
        {
            out.push_str(&c.escape_unicode().to_string());
        }
        c => out.push(c),
    }
}

/// Prints a table with left-aligned columns. Cells are escaped, because they may contain text from
/// users or other machines.
pub(crate) fn print_table(out: &mut impl Write, rows: &[Vec<String>]) -> io::Result<()> {
    let escape_row = |row: &Vec<String>| row.iter().map(|cell| escape_controls(cell)).collect();
    let rows: Vec<Vec<String>> = rows.iter().map(escape_row).collect();
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        // The last cell of a row may extend over the remaining columns.
        let cells = rows.iter().filter_map(|row| row.split_last()?.1.get(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let widths: Vec<_> = (0..columns).map(width).collect();
    for row in rows {
        let cells = row.iter().zip(&widths);
        let line: String = cells.map(|(cell, &width)| format!("{cell:<width$}  ")).collect();
        writeln!(out, "{}", line.trim_end())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::api::Path;

    #[test]
    fn non_utf8_value_is_encoded_as_base64() {
        let json_for_value = |bytes: &[u8]| {
            key_json(&KeyValue {
                path: Path::parse("a/b").unwrap(),
                value: Some(bytes.to_vec().into()),
                stat: Stat::default(),
            })
        };
        assert_eq!(json_for_value(b"text")["value"], "text");
        assert_eq!(json_for_value(b"text")["key"], "/a/b");
        assert_eq!(json_for_value(&[0xff, 0])["value_base64"], "/wA=");
        assert_eq!(json_for_value(&[0xff, 0]).get("value"), None);
    }

    #[test]
    fn pluralize_uses_singular_only_for_one() {
        assert_eq!(
            [0, 1, 11].map(|number| pluralize(number, "key")),
            ["0 keys", "1 key", "11 keys"]
        );
    }

    #[test]
    fn shorten_cuts_the_middle_at_char_boundaries() {
        assert_eq!(shorten("abcdef", 6), "abcdef");
        assert_eq!(shorten("aäääz", 4), "a...z");
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let row = |cells: [&str; 3]| cells.map(str::to_owned).to_vec();
        let mut out = Vec::new();
        print_table(&mut out, &[row(["a", "bb", ""]), row(["ccc", "d", "e"])]).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), "a    bb\nccc  d   e\n");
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
