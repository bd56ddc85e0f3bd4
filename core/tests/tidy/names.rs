//! Keeps former names out of the code. Only the compatibility layers may contain them.

use crate::imports::used_paths;
use crate::sources::{read, rust_files, strip_comments_and_strings};
use std::collections::BTreeSet;

/// Variants and public fields of released types, which cannot have aliases, and so keep their
/// names.
const RELEASED_MEMBERS: &[&str] = &["blind", "room"];

struct FormerName {
    folder: &'static str,
    name: &'static str,
    new_name: &'static str,
}

fn former_names() -> Vec<FormerName> {
    let rows = include_str!("former_names.txt").lines();
    let rows = rows.filter(|row| !row.is_empty() && !row.starts_with('#'));
    rows.map(|row| {
        let [folder, name, successor] = row.split(' ').collect::<Vec<_>>()[..] else {
            panic!("not three words: {row}");
        };
        FormerName { folder, name, new_name: successor }
    })
    .collect()
}

/// The path and the code of every file outside the compatibility layers.
fn current_code() -> Vec<(String, String)> {
    let files = rust_files().into_iter().filter(|path| !path.contains("/v0_1/"));
    files.map(|path| (path.clone(), strip_comments_and_strings(&read(&path)))).collect()
}

fn identifiers(code: &str) -> Vec<&str> {
    let words = code.split(|c: char| !c.is_alphanumeric() && c != '_');
    words.filter(|word| !word.is_empty()).collect()
}

/// The types that `code` defines, or that it imports under another name.
fn declared_types(code: &str) -> BTreeSet<&str> {
    let words = identifiers(code);
    let is_keyword = |word| matches!(word, "struct" | "enum" | "trait" | "type" | "as");
    words.windows(2).filter(|pair| is_keyword(pair[0])).map(|pair| pair[1]).collect()
}

#[test]
fn former_names_are_not_reintroduced() {
    let former_names = former_names();
    let mut found = Vec::new();
    for (path, code) in current_code() {
        let types = declared_types(&code);
        let words: BTreeSet<&str> = identifiers(&code).into_iter().collect();
        for FormerName { folder, name, new_name: successor } in &former_names {
            let inner_path = path.split_once(&format!("{folder}/")).map(|(_, inner)| inner);
            let occurs = if let Some(stem) = name.strip_suffix(".rs") {
                inner_path.is_some_and(|inner| inner.split(['/', '.']).any(|part| part == stem))
            } else if name.starts_with(char::is_uppercase) {
                types.contains(name)
            } else {
                inner_path.is_some() && words.contains(name) && !RELEASED_MEMBERS.contains(name)
            };
            if occurs {
                found.push(format!("{path}: {name} (replaced by {successor})"));
            }
        }
    }
    assert!(found.is_empty(), "use the terms of the field:\n{}", found.join("\n"));
}

/// The paths that the aliases of a crate define, such as `store::Op`.
fn alias_paths(folder: &str) -> Vec<String> {
    let code = strip_comments_and_strings(&read(format!("{folder}/src/v0_1/aliases.rs")));
    let mut paths = Vec::new();
    for block in code.split("pub(crate) mod ").skip(1) {
        let (module, body) = block.split_once(' ').unwrap();
        let parent = match module {
            "root" if folder == "runtime-mio" => "zabkeeper_runtime_mio".to_owned(),
            "root" => format!("zabkeeper_{folder}"),
            _ => module.to_owned(),
        };
        let names = body.split([',', ';']).filter_map(|item| identifiers(item).pop());
        paths.extend(names.map(|name| format!("{parent}::{name}")));
    }
    paths
}

#[test]
fn only_compatibility_layers_use_aliases() {
    let folders = ["client", "core", "proto", "runtime-mio", "sim"];
    let aliases: Vec<String> = folders.into_iter().flat_map(alias_paths).collect();
    assert!(aliases.iter().any(|alias| alias == "store::Op"), "{aliases:?}");
    let mut found = Vec::new();
    for (file, code) in current_code() {
        for path in used_paths(&code) {
            let full_path = path.replace("zabkeeper_runtime_mio::client::", "zabkeeper_client::");
            let full_path = format!("::{full_path}::");
            if aliases.iter().any(|alias| full_path.contains(&format!("::{alias}::"))) {
                found.push(format!("{file}: {path}"));
            }
        }
    }
    assert!(found.is_empty(), "use the current names:\n{}", found.join("\n"));
}
