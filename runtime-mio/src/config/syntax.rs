//! Explains syntax errors in configuration files.

use crate::text;

/// Maximum number of characters that an error quotes on each side of its position.
const MAX_CONTEXT_CHARS: usize = 60;

/// Describes the parser's error, and quotes the line of `text` that contains it.
pub(super) fn explain_syntax_error(text: &str, error: &serde_json::Error) -> String {
    // If the parser fails at a line break, it reports column 0 of the next line.
    let (line_number, column) = match error.column() {
        0 => (error.line().saturating_sub(1), usize::MAX),
        column => (error.line(), column - 1),
    };
    let line = text.lines().nth(line_number.saturating_sub(1)).unwrap_or_default();
    let (before, after) = line.split_at(line.floor_char_boundary(column));
    let hint = match after {
        "" => String::new(),
        _ => text::json_confusable_hint(text, error.line(), error.column()),
    };
    let problem = if ["//", "/*", "#"].iter().any(|start| after.starts_with(start)) {
        format!("JSON allows no comments; remove the one in line {line_number}")
    } else if hint.is_empty() && has_unpaired_quote(line) {
        format!("a quote is missing in line {line_number}")
    } else if error.is_eof() {
        return error.to_string();
    } else {
        format!("{error}{hint}")
    };
    format!("{problem}\n  {line_number} | {}", excerpt(before, after))
}

fn has_unpaired_quote(line: &str) -> bool {
    let unescaped = line.replace("\\\\", "").replace("\\\"", "");
    unescaped.matches('"').count() % 2 == 1
}

/// The text around the error, without characters that would control the terminal.
fn excerpt(before: &str, after: &str) -> String {
    let skipped = before.chars().count().saturating_sub(MAX_CONTEXT_CHARS);
    let shown = before.chars().skip(skipped).chain(after.chars().take(MAX_CONTEXT_CHARS));
    let shown: String = shown.map(|c| if c.is_control() { ' ' } else { c }).collect();
    shown.trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn explain_text(text: &str) -> String {
        explain_syntax_error(text, &serde_json::from_str::<serde_json::Value>(text).unwrap_err())
    }

    #[test]
    fn a_missing_quote_is_shown_in_its_line() {
        for line in [r#""a": "b:1"#, r#""a: "b:1""#, r#""a": b:1""#, r#""a": "b\"1, "c": "d""#] {
            for newline in ["\n", "\r\n"] {
                let expected = format!("a quote is missing in line 2\n  2 | {line}");
                assert_eq!(
                    explain_text(&format!("{{{newline}\t{line}{newline}{newline}}}")),
                    expected
                );
            }
        }
    }

    #[test]
    fn comment_is_reported_with_its_line() {
        for line in ["// one \"", "# one", "\"a\": 1, /* one */", "\"a\": \"b\" // one"] {
            let expected =
                format!("JSON allows no comments; remove the one in line 2\n  2 | {line}");
            assert_eq!(explain_text(&format!("{{\n{line}\n}}")), expected);
        }
    }

    #[test]
    fn other_errors_quote_a_short_part_of_the_line() {
        let text = format!("[{}x{}]", "1,".repeat(1000), ",1".repeat(1000));
        let message = explain_text(&text);
        assert!(message.starts_with("expected value at line 1 column 2002\n"), "{message}");
        assert!(message.contains("1,x,1") && message.len() < 200, "{message}");
        assert!(explain_text("{\"a\": “b\"}").contains("a typographic quotation mark"));
        assert_eq!(explain_text(""), "EOF while parsing a value at line 1 column 0");
    }
}
