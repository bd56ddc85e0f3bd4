//! Runs the scripts in `testdata`. A script consists of stanzas, separated by blank lines. Each
//! stanza contains a command, a line `----`, and the expected output. If the environment variable
//! `UPDATE` is set, the actual output replaces the expected output. Review the changes before you
//! commit them.

mod app;
#[path = "../../../sim/src/model/disk/archive.rs"]
#[allow(dead_code, unreachable_pub, reason = "it is the model of the simulator")]
mod archive;
mod format;
mod world;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use world::ScriptEnv;

/// Runs a script, and returns its text with the actual output of the commands.
fn run_script(text: &str) -> String {
    let mut out = String::new();
    let mut world = ScriptEnv::default();
    for stanza in text.split("\n\n") {
        let stanza = stanza.trim_matches('\n');
        if stanza.is_empty() {
            continue;
        }
        if !out.is_empty() {
            out.push('\n');
        }
        let (input, _) = stanza.split_once("\n----").unwrap_or((stanza, ""));
        let is_command = |line: &&str| !line.is_empty() && !line.starts_with('#');
        writeln!(out, "{input}").unwrap();
        if input.lines().any(|line| is_command(&line)) {
            let printed: String =
                input.lines().filter(is_command).map(|l| world.run_command(l)).collect();
            let printed = if printed.is_empty() { "ok\n".to_owned() } else { printed };
            write!(out, "----\n{printed}").unwrap();
        }
    }
    out
}

fn find_scripts(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).expect("testdata is there") {
        let path = entry.expect("testdata can be listed").path();
        if path.is_dir() {
            found.extend(find_scripts(&path));
        } else if path.extension().is_some_and(|ext| ext == "txt") {
            found.push(path);
        }
    }
    found.sort();
    found
}

#[test]
fn every_script_has_the_recorded_output() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/testdata");
    let paths = find_scripts(&dir);
    assert!(paths.len() >= 8, "scripts are missing: only {paths:?}");
    let mut mismatches = Vec::new();
    for path in paths {
        let text = std::fs::read_to_string(&path).expect("a script can be read");
        let actual = run_script(&text);
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(&path, &actual).expect("a script can be written");
        } else if actual != text {
            let line = actual.lines().zip(text.lines()).position(|(a, b)| a != b);
            let line = line.unwrap_or(actual.lines().count().min(text.lines().count()));
            mismatches.push(format!(
                "{}:{}: expected {:?}, printed {:?}",
                path.display(),
                line + 1,
                text.lines().nth(line).unwrap_or("(end)"),
                actual.lines().nth(line).unwrap_or("(end)"),
            ));
        }
    }
    assert!(mismatches.is_empty(), "UPDATE=1 rewrites them:\n{}", mismatches.join("\n"));
}
