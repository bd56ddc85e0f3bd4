//! Checks that the functions, tests and files that the documents mention exist.

use crate::sources::{read, root};
use std::path::PathBuf;

/// Returns the words of `text` that are in single backquotes.
fn code_spans(text: &str) -> Vec<&str> {
    text.lines().flat_map(|line| line.split('`').skip(1).step_by(2)).collect()
}

/// True if the source code `text` defines a function or a type called `name`.
fn defines_item(text: &str, name: &str) -> bool {
    ["fn ", "struct ", "enum ", "trait "].iter().any(|kind| {
        text.match_indices(&format!("{kind}{name}")).any(|(at, found)| {
            let after = text[at + found.len()..].chars().next();
            !after.is_some_and(|c| c.is_alphanumeric() || c == '_')
        })
    })
}

/// Checks all references of the forms `file: name` and `script.txt` in `document`, and returns
/// their number. File names are relative to one of `folders`.
fn check_references(document: &str, folders: &[&str]) -> usize {
    let text = read(document);
    let mut checked = 0;
    for word in code_spans(&text) {
        let (file, name) = word.split_once(": ").unwrap_or((word, ""));
        let is_file = [".rs", ".txt", ".json"]
            .iter()
            .any(|end| file.len() > end.len() && file.ends_with(end));
        if !is_file || file.contains('*') {
            continue;
        }
        let found = folders.iter().map(|dir| root().join(dir).join(file)).find(|p| p.exists());
        let path = found.unwrap_or_else(|| panic!("{document} names {file}, which is not there"));
        assert!(
            name.is_empty() || defines_item(&read(&path), name),
            "{document} names {name}, which is not in {file}"
        );
        checked += 1;
    }
    checked
}

#[test]
fn references_in_protocol_document_exist() {
    let folders = [
        ".",
        "core/src",
        "core/src/zab/roles",
        "core/tests",
        "core/tests/testdata",
        "client/src",
        "runtime-mio/src",
        "server/src",
        "tree/src",
        "tree/tests",
    ];
    let checked = check_references("docs/internals/protocol.md", &folders);
    assert!(checked > 80, "only {checked} references were found");
}

#[test]
fn every_pitfall_names_an_existing_test() {
    let checked = check_references("docs/internals/pitfalls.md", &[".", "core/tests/testdata"]);
    assert!(checked > 50, "only {checked} references were found");
    let text = read("docs/internals/pitfalls.md");
    let mutants = read("core/src/mutants.rs");
    for name in code_spans(&text).into_iter().filter_map(|word| word.strip_prefix("mutant ")) {
        // The document also contains `mutant Name`, a placeholder that explains the format.
        let exists = mutants.contains(&format!("    {name},\n"));
        assert!(exists || name == "Name", "there is no planted bug {name}");
    }
    for row in text.lines().filter(|line| line.starts_with("| ")) {
        let last = row.rsplit(" | ").next().unwrap_or_default();
        let is_heading = last.ends_with(" by |") || last.contains("---");
        assert!(is_heading || last.contains('`'), "no test is named: {row}");
    }
}

#[test]
fn every_guarantee_names_an_existing_test() {
    check_references("docs/internals/pitfalls.md", &[".", "core/tests/testdata"]);
    let text = read("docs/internals/pitfalls.md");
    let table = text.split("## Guarantees").nth(1).expect("there is such a section");
    let rows = table.matches("\n| ").count() - 2;
    assert!(rows > 25, "only {rows} rows were found");
    let page = read("docs/reference/guarantees.md");
    let promises = page.split("## What is not promised").next().unwrap_or_default();
    assert_eq!(promises.matches("\n- ").count(), rows, "each promise needs one row");
    for row in table.lines().filter(|line| line.starts_with("| ")) {
        let tests = row.rsplit(" | ").next().unwrap_or_default();
        let is_heading = tests == "tested by |" || tests.contains("---");
        assert!(is_heading || tests.contains(".rs"), "no test is named: {row}");
    }
}

#[test]
fn every_script_is_named_by_the_protocol_document() {
    let text = read("docs/internals/protocol.md");
    for entry in std::fs::read_dir(root().join("core/tests/testdata")).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        assert!(text.contains(&name), "docs/internals/protocol.md says nothing of {name}");
    }
}

#[test]
fn references_in_architecture_document_exist() {
    let checked = check_references("docs/internals/architecture.md", &["."]);
    assert!(checked > 20, "only {checked} references were found");
}

#[test]
fn references_in_contributing_guide_exist() {
    for page in ["CONTRIBUTING.md", "docs/internals/harnesses.md"] {
        let checked = check_references(page, &["."]);
        assert!(checked > 5, "only {checked} references were found in {page}");
    }
}

#[test]
fn front_pages_list_every_documented_module() {
    for folder in ["core", "tree", "runtime-mio", "server"] {
        let text = read(format!("{folder}/src/lib.rs")).replace("#[doc(hidden)]\npub mod", "mod");
        let declarations = text.lines().filter_map(|line| line.strip_prefix("pub mod "));
        let mut modules: Vec<_> =
            declarations.map(|rest| rest.trim_end_matches([';', '{', '}', ' '])).collect();
        // It exists only with the feature of this name.
        modules.retain(|module| *module != "mutants");
        assert!((3..=5).contains(&modules.len()), "{folder} documents {modules:?}");
        for module in modules {
            assert!(text.contains(&format!("//! | [`{module}`] |")), "no table lists {module}");
        }
    }
}

/// The anchors of a document's headings: in lower case, with hyphens for spaces, and without
/// punctuation.
fn heading_anchors(text: &str) -> impl Iterator<Item = String> + '_ {
    text.lines().filter(|line| line.starts_with('#')).map(|line| {
        let title = line.trim_start_matches('#').trim().to_lowercase();
        let kept = title.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
        kept.map(|c| if c == ' ' { '-' } else { c }).collect()
    })
}

#[test]
fn links_between_documents_are_valid() {
    let top = ["README.md", "CONTRIBUTING.md", "CHANGELOG.md", "SECURITY.md"];
    let mut documents: Vec<PathBuf> = top.iter().map(|name| root().join(name)).collect();
    documents.push(root().join("contrib/kubernetes/README.md"));
    for dir in ["docs", "docs/reference", "docs/internals", "docs/internals/decisions"] {
        let files = std::fs::read_dir(root().join(dir)).unwrap();
        documents.extend(files.map(|entry| entry.unwrap().path()).filter(|p| p.is_file()));
    }
    for document in documents.iter().filter(|path| path.extension().is_some_and(|e| e == "md")) {
        let text = read(document);
        for (at, _) in text.match_indices("](") {
            let link = text[at + 2..].split(')').next().unwrap_or_default();
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            if file.contains("://") {
                continue;
            }
            let folder = document.parent().unwrap();
            let target = if file.is_empty() { document.clone() } else { folder.join(file) };
            assert!(target.exists(), "{} links to {link}", document.display());
            let found =
                heading.is_empty() || heading_anchors(&read(&target)).any(|it| it == heading);
            assert!(found, "{} links to {link}: no such heading", document.display());
        }
    }
}
