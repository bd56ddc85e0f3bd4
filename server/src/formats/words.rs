//! Splits a command of `zabkeeper client`, or a line of a transaction, into words.
//!
//! Spaces and tabs separate the words. A word that begins with a quote ends at the next quote of
//! the same kind. No other character is special, and there are no escapes.

const UNCLOSED_QUOTE_ERROR: &str = "a quote is not closed";

/// True if the last word begins with a quote that is not closed.
pub fn has_unclosed_quote(line: &str) -> bool {
    split_words(line) == Err(UNCLOSED_QUOTE_ERROR)
}

/// The words of a line, without their quotes.
pub fn split_words(line: &str) -> Result<Vec<String>, &'static str> {
    const SEPARATORS: [char; 2] = [' ', '\t'];
    let mut words = Vec::new();
    let mut rest = line;
    loop {
        rest = rest.trim_start_matches(SEPARATORS);
        let (word, after) = match rest.chars().next() {
            None => return Ok(words),
            Some(quote @ ('"' | '\'')) => {
                let inside = rest.strip_prefix(quote).unwrap_or_default();
                inside.split_once(quote).ok_or(UNCLOSED_QUOTE_ERROR)?
            }
            Some(_) => rest.split_at(rest.find(SEPARATORS).unwrap_or(rest.len())),
        };
        if !after.is_empty() && !after.starts_with(SEPARATORS) {
            return Err(
                "a space must follow a closing quote; if a word contains quotes, enclose it \
                        in quotes of the other kind",
            );
        }
        words.push(word.to_owned());
        rest = after;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_contain_exactly_the_typed_text() {
        for word in [
            "#ff8800",
            "#1",
            r#"{"a":1}"#,
            r#"["x","y"]"#,
            r"\d+\.txt",
            r"C:\temp\new",
            "O'Brien",
            r#"5'10""#,
            "a=b#c",
            "$HOME",
            "`ls`",
            "*",
            "~",
            "a\\",
            "grün",
        ] {
            let line = format!("Set key {word}");
            assert_eq!(
                split_words(&line),
                Ok(vec!["Set".into(), "key".into(), word.into()]),
                "{word}"
            );
        }
    }

    #[test]
    fn quoted_word_may_contain_blanks() {
        let assert_splits = |line, expected: &[&str]| {
            assert_eq!(split_words(line), Ok(expected.iter().map(|w| (*w).to_owned()).collect()));
        };
        assert_splits(r#"Set k "two words""#, &["Set", "k", "two words"]);
        assert_splits(r#"Set k 'say "hi" # now \n'"#, &["Set", "k", r#"say "hi" # now \n"#]);
        assert_splits("Set  k\t'' ", &["Set", "k", ""]);
        assert_splits("  ", &[]);
        assert_splits(r#""a" 'b'"#, &["a", "b"]);
    }

    #[test]
    fn malformed_quotes_are_refused() {
        for line in ["Set k 'open", "Set k \"open", "Set k \"a\"b", "Set k 'it''s'"] {
            assert!(split_words(line).is_err(), "{line}");
        }
    }

    #[test]
    fn only_word_initial_quotes_count_as_unclosed() {
        for (line, expected) in [
            ("Set k 'open", true),
            ("Set k 'first\nsecond", true),
            ("Set k 'first\nsecond'", false),
            ("Set k it's", false),
            ("Set k \"a\"b 'open", false),
        ] {
            assert_eq!(has_unclosed_quote(line), expected, "{line}");
        }
    }
}
