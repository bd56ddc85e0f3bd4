//! Prints changes as a table, or as lines of JSON.

use super::author::Author;
use super::changes::{Change, Content};
use super::point::format_time;
use crate::acl::acl_entries;
use crate::keys::printable_path;
use crate::output::{self, OutputFormat, printable};
use serde_json::{Map, Value, json};
use std::io::{self, BufWriter, StdoutLock, Write};
use zabkeeper_core::zab::Entry;

/// The table is aligned in parts, because it can have millions of rows.
const MAX_BUFFERED_ROWS: usize = 1_000;
/// Only JSON has the whole of a longer value or author.
const MAX_CELL_BYTES: usize = 200;

pub(super) struct ChangePrinter {
    out: BufWriter<StdoutLock<'static>>,
    format: OutputFormat,
    /// `None` once a change was printed.
    heading: Option<Vec<String>>,
    rows: Vec<Vec<String>>,
}

impl ChangePrinter {
    pub(super) fn new(format: OutputFormat, with_values: bool) -> Self {
        let heading =
            ["revision", "time", "change", "key", "by", if with_values { "value" } else { "" }];
        let heading = Some(heading.map(str::to_owned).to_vec());
        Self { out: BufWriter::new(io::stdout().lock()), format, heading, rows: Vec::new() }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.heading.is_some()
    }

    pub(super) fn print(
        &mut self,
        entry: &Entry,
        author: &Author,
        change: &Change,
    ) -> io::Result<()> {
        let heading = self.heading.take();
        if self.format == OutputFormat::Json {
            return output::print_json(&mut self.out, change_json(entry, author, change));
        }
        let contents: Vec<_> = change.old.iter().chain(&change.new).map(content_text).collect();
        self.rows.extend(heading);
        self.rows.push(vec![
            entry.revision.get().to_string(),
            format_time(entry.time.as_millis()),
            change.kind.to_owned(),
            printable_path(&change.path),
            output::shorten(&author.to_string(), MAX_CELL_BYTES),
            contents.join(" -> "),
        ]);
        if self.rows.len() >= MAX_BUFFERED_ROWS { self.flush() } else { Ok(()) }
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        output::print_table(&mut self.out, &std::mem::take(&mut self.rows))?;
        self.out.flush()
    }
}

fn change_json(entry: &Entry, author: &Author, change: &Change) -> Value {
    let mut json = json!({
        "revision": entry.revision.get(),
        "time_ms": entry.time.as_millis(),
        "change": change.kind,
        "key": change.path.to_string(),
    });
    json["by"] = author.to_json();
    for (name, content) in [("old", &change.old), ("new", &change.new)] {
        if let Some(content) = content {
            json[name] = content_json(content);
        }
    }
    json
}

fn content_json(content: &Content) -> Value {
    match content {
        Content::Value(value) => {
            let mut fields = Map::new();
            output::insert_value(&mut fields, value);
            fields.into()
        }
        Content::Acl(acl) => json!({"acl": acl_entries(acl)}),
    }
}

fn content_text(content: &Content) -> String {
    match content {
        Content::Value(value) if value.len() > MAX_CELL_BYTES => {
            format!("\"{}\"... ({} bytes)", printable(&value[..MAX_CELL_BYTES]), value.len())
        }
        Content::Value(value) => format!("\"{}\"", printable(value)),
        Content::Acl(acl) => output::shorten(&acl_entries(acl).join(","), MAX_CELL_BYTES),
    }
}
