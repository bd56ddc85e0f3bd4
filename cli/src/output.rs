//! Output formats: text for people, or one JSON object per line.

use clap::ValueEnum;
use std::fmt;
use std::io::{self, Write};
use std::time::Duration;
use zabkeeper_core::types::Revision;
pub(crate) use zabkeeper_server::formats::escape::{
    escape_controls, escape_for_terminal, escape_json, excerpt, printable, shorten,
};
use zabkeeper_server::formats::json::write_json;
pub(crate) use zabkeeper_server::formats::json::{
    insert_has_acl, insert_value, key_json, listed_key_json, permission_letters,
};
use zabkeeper_tree::api::Stat;

/// Interval between progress reports.
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    /// Human-readable text
    Text,
    /// One JSON object per line, with stable fields
    Json,
}

/// Prints the result of a write.
pub(crate) fn print_write_result(
    output: OutputFormat,
    path: &zabkeeper_tree::api::Path,
    revision: Revision,
    new_stat: &Stat,
) -> io::Result<()> {
    let mut out = io::stdout().lock();
    match output {
        // In the text format, a successful write prints nothing.
        OutputFormat::Text => Ok(()),
        OutputFormat::Json => print_json(&mut out, write_json(path, revision, new_stat)),
    }
}

/// Prints JSON, followed by a line break.
pub(crate) fn print_json(out: &mut impl Write, json: impl ToString) -> io::Result<()> {
    writeln!(out, "{}", escape_json(json))
}

/// Prints a line on stderr, with its control characters escaped. Ignores errors, because the exit
/// code also shows the result.
pub(crate) fn print_stderr(line: fmt::Arguments<'_>) {
    let line = escape_for_terminal(format!("{line}\n").as_bytes());
    // The line is written by a single call, so that the lines of several processes do not mix.
    let _ = io::stderr().lock().write_all(line.as_bytes());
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

/// Quotes the name in `SCHEME:NAME` if it could pass for further names. Clients choose it.
pub(crate) fn quote_login(login: &str) -> String {
    let is_plain = |it: char| it.is_alphanumeric() || "-_.@/=?:".contains(it);
    match login.split_once(':') {
        Some((scheme, name)) if !name.chars().all(is_plain) => format!("{scheme}:{name:?}"),
        _ => login.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pluralize_uses_singular_only_for_one() {
        assert_eq!(
            [0, 1, 11].map(|number| pluralize(number, "key")),
            ["0 keys", "1 key", "11 keys"]
        );
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let row = |cells: [&str; 3]| cells.map(str::to_owned).to_vec();
        let mut out = Vec::new();
        print_table(&mut out, &[row(["a", "bb", ""]), row(["ccc", "d", "e"])]).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), "a    bb\nccc  d   e\n");
    }
}
