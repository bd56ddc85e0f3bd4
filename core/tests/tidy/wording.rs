//! Keeps the comments and documents readable: finds long lines.

use crate::sources::{find_files, read, rust_files};

const MAX_LINE_CHARS: usize = 120;

fn product_files() -> Vec<String> {
    rust_files().into_iter().filter(|path| path.contains("/src/")).collect()
}

#[test]
fn comments_and_prose_are_wrapped() {
    let mut files = product_files();
    files.extend(find_files("docs", "md"));
    files.extend(["README.md", "CONTRIBUTING.md", "SECURITY.md", "CHANGELOG.md"].map(String::from));
    let mut long_lines = Vec::new();
    for file in files {
        // A page shows the output of a command as it is.
        let mut is_output = false;
        for (number, line) in (1..).zip(read(&file).lines()) {
            if let Some(language) = line.trim_start().strip_prefix("```") {
                is_output = language == "console";
            }
            let is_prose = if file.ends_with(".rs") {
                line.trim_start().starts_with("//")
            } else {
                !is_output && !line.starts_with('|')
            };
            if is_prose && line.chars().count() > MAX_LINE_CHARS {
                long_lines.push(format!("{file}:{number}"));
            }
        }
    }
    let list = long_lines.join("\n");
    assert!(long_lines.is_empty(), "wrap these lines at {MAX_LINE_CHARS} characters:\n{list}");
}
