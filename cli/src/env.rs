//! Reads environment variables. Removes surrounding quotes and carriage returns, because some tools
//! keep them when they load variables from a file.

use std::env::{self, VarError};

/// Returns the value of a variable without surrounding blanks and quotes. The value may be empty.
/// Returns `None` if the variable is not set.
pub(super) fn read_var(name: &str) -> Result<Option<String>, String> {
    match env::var(name) {
        Ok(value) => Ok(Some(unquote(&value).to_owned())),
        Err(VarError::NotPresent) => Ok(None),
        Err(VarError::NotUnicode(_)) => Err(var_error(name, "it is not UTF-8")),
    }
}

/// Parses a variable. Returns `None` if it is empty or not set.
pub(super) fn parse_var<T>(
    name: &str,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<Option<T>, String> {
    let text = read_var(name)?.filter(|text| !text.is_empty());
    text.map(|text| parse(&text).map_err(|reason| var_error(name, &reason))).transpose()
}

/// Adds the name of the variable to an error.
pub(super) fn var_error(name: &str, reason: &str) -> String {
    format!("the variable {name}: {reason}")
}

fn unquote(value: &str) -> &str {
    let value = value.trim();
    let strip_quotes = |quote| value.strip_circumfix(quote, quote);
    strip_quotes('"').or_else(|| strip_quotes('\'')).unwrap_or(value).trim()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_and_blanks_around_a_value_are_removed() {
        for value in ["5s", "\"5s\"", "'5s'", " 5s\r", "\" 5s \"\r\n"] {
            assert_eq!(unquote(value), "5s", "{value:?}");
        }
        for value in ["", " ", "\"\"", "''"] {
            assert_eq!(unquote(value), "", "{value:?}");
        }
        assert_eq!(unquote("\""), "\"");
    }
}
