//! Finds and reads the files of the repository.

use std::fs;
use std::path::{Path, PathBuf};

/// The folders of all crates.
pub(crate) const CRATES: &[&str] = &[
    "bench",
    "cli",
    "client",
    "core",
    "fuzz",
    "proto",
    "runtime-mio",
    "server",
    "sim",
    "tree",
    "zookeeper",
];

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

/// Reads a file. A relative path begins at the root of the repository.
pub(crate) fn read(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The sorted paths of all files with this extension below `folder`, relative to the root.
pub(crate) fn find_files(folder: &str, extension: &str) -> Vec<String> {
    let mut files = Vec::new();
    for entry in fs::read_dir(root().join(folder)).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().into_string().unwrap();
        let path = format!("{folder}/{name}");
        if entry.path().is_dir() && name != "target" {
            files.extend(find_files(&path, extension));
        } else if entry.path().extension().is_some_and(|found| found == extension) {
            files.push(path);
        }
    }
    files.sort();
    files
}

/// All Rust files, except generated code and the tests of earlier releases.
pub(crate) fn rust_files() -> Vec<String> {
    let mut files: Vec<String> = CRATES.iter().flat_map(|name| find_files(name, "rs")).collect();
    files.retain(|path| !path.starts_with("proto/src/wire/"));
    files.retain(|path| !path.starts_with("cli/tests/compat/"));
    files
}

/// Removes comments and string literals from Rust code. Line numbers stay the same.
pub(crate) fn strip_comments_and_strings(source: &str) -> String {
    let mut code = String::new();
    let mut rest = source;
    while let Some(first) = rest.chars().next() {
        let skipped = non_code_len(rest);
        if skipped == 0 {
            code.push(first);
            rest = &rest[first.len_utf8()..];
        } else {
            code.extend(rest[..skipped].matches('\n'));
            rest = &rest[skipped..];
        }
    }
    code
}

/// The length of the comment or literal at the start of `text`, or 0 if there is none.
fn non_code_len(text: &str) -> usize {
    // Without optimisation, the comparisons below take seconds for the whole repository.
    if !matches!(text.as_bytes(), [b'/' | b'\'' | b'"', ..] | [b'r', b'#' | b'"', ..]) {
        return 0;
    }
    if text.starts_with("//") {
        return text.find('\n').unwrap_or(text.len());
    }
    for quote in ["'\"'", "'\\\"'"] {
        if text.starts_with(quote) {
            return quote.len();
        }
    }
    for (open, close) in [("r##\"", "\"##"), ("r#\"", "\"#"), ("r\"", "\"")] {
        if let Some(body) = text.strip_prefix(open) {
            return open.len() + body.find(close).unwrap() + close.len();
        }
    }
    if !text.starts_with('"') {
        return 0;
    }
    let mut len = 1;
    loop {
        match text.as_bytes()[len] {
            b'"' => return len + 1,
            b'\\' => len += 2,
            _ => len += 1,
        }
    }
}

#[test]
fn comments_and_strings_are_stripped() {
    let source = "a(\"x\\\"\n//\", '\"', r#\"y\"z\"#); // b\nc";
    assert_eq!(strip_comments_and_strings(source), "a(\n, , ); \nc");
}
