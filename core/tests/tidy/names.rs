//! Keeps the aliases for earlier releases out of the code. Only the compatibility layers use them.

use crate::imports::used_paths;
use crate::sources::{read, rust_files, strip_comments_and_strings};

/// The path and the code of every file outside the compatibility layers.
fn current_code() -> Vec<(String, String)> {
    let files = rust_files().into_iter().filter(|path| !path.contains("/v0_1/"));
    files.map(|path| (path.clone(), strip_comments_and_strings(&read(&path)))).collect()
}

fn identifiers(code: &str) -> Vec<&str> {
    let words = code.split(|c: char| !c.is_alphanumeric() && c != '_');
    words.filter(|word| !word.is_empty()).collect()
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
    let aliases: Vec<String> = aliases.iter().map(|alias| format!("::{alias}::")).collect();
    let mut found = Vec::new();
    for (file, code) in current_code() {
        for path in used_paths(&code) {
            let full_path = path.replace("zabkeeper_runtime_mio::client::", "zabkeeper_client::");
            let full_path = format!("::{full_path}::");
            if aliases.iter().any(|alias| full_path.contains(alias)) {
                found.push(format!("{file}: {path}"));
            }
        }
    }
    assert!(found.is_empty(), "use the current names:\n{}", found.join("\n"));
}
