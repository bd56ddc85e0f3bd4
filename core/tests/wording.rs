//! Keeps the comments and documents readable: finds unclear phrases and long lines.

use std::fs;
use std::path::{Path, PathBuf};

/// Phrases that are unclear to readers who do not know the code. Name the thing, the quantity or
/// the reason instead.
const PHRASES: [&str; 10] = [
    "so many ",
    "of late ",
    "gets on ",
    "nobody has to go",
    "who is ",
    "the own ",
    " anew",
    "for all it knows",
    "it was told",
    "whoever ",
];

/// The number of unclear phrases that each folder may contain. Never increase these numbers.
const LEFT: [(&str, usize); 12] = [
    ("cli/src", 0),
    ("client/src", 0),
    ("core/src/types", 0),
    ("core/src/zab", 0),
    ("core/src/replica", 0),
    ("core/src/store", 0),
    ("core/src/service", 0),
    ("core/src/client", 0),
    ("load/src", 0),
    ("proto/src", 0),
    ("runtime-mio/src", 0),
    ("sim/src", 0),
];

const LONGEST: usize = 120;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// All files with the extension `ending` below a folder.
fn files(folder: &Path, ending: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path, ending));
        } else if path.extension().is_some_and(|it| it == ending) {
            found.push(path);
        }
    }
    found.sort();
    found
}

#[test]
fn riddling_phrases_become_fewer() {
    for (folder, left) in LEFT {
        let mut found = Vec::new();
        for file in files(&root().join(folder), "rs") {
            let text = fs::read_to_string(&file).unwrap().to_lowercase();
            for (number, line) in (1..).zip(text.lines()) {
                let hits = PHRASES.iter().filter(|phrase| line.contains(*phrase));
                found.extend(hits.map(|phrase| format!("{}:{number}: {phrase}", file.display())));
            }
        }
        let advice = "rewrite the sentences that are new, or lower the number in LEFT";
        assert_eq!(found.len(), left, "{folder}: {advice}:\n{}", found.join("\n"));
    }
}

#[test]
fn comments_and_prose_fit_into_a_window() {
    let mut long = Vec::new();
    let mut check = |file: &Path, is_prose: &dyn Fn(&str) -> bool| {
        for (number, line) in (1..).zip(fs::read_to_string(file).unwrap().lines()) {
            if line.chars().count() > LONGEST && is_prose(line) {
                long.push(format!("{}:{number}", file.display()));
            }
        }
    };
    for (folder, _) in LEFT {
        for file in files(&root().join(folder), "rs") {
            check(&file, &|line| line.trim_start().starts_with("//"));
        }
    }
    let top =
        ["README.md", "CONTRIBUTING.md", "SECURITY.md", "CHANGELOG.md"].map(|it| root().join(it));
    for file in files(&root().join("docs"), "md").iter().chain(&top) {
        check(file, &|line| !line.starts_with(['|', '$']));
    }
    assert!(long.is_empty(), "wrap these lines at {LONGEST} characters:\n{}", long.join("\n"));
}
