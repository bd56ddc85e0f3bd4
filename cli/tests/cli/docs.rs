//! Tests the manual. docs/README.md, beside this file, explains how its commands are run.

use crate::cli_support::{run_with_input, to_run_output};
use std::path::{Path, PathBuf};
use std::process::Command;

fn repository_file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name)
}

fn read_document(name: &str) -> String {
    std::fs::read_to_string(repository_file(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// The script inherits stdout, so that its counts appear even if the test passes.
fn run_script(name: &str, arguments: &[&str]) {
    let status = Command::new("python3")
        .arg(repository_file("cli/tests/cli/docs").join(name))
        .args(arguments)
        .env("ZABKEEPER", env!("CARGO_BIN_EXE_zabkeeper"))
        .status()
        .expect("python3 is installed");
    assert!(status.success(), "{name} failed: see its output above");
}

#[test]
fn the_manual_has_valid_commands_and_markers() {
    run_script("run.py", &["--parse-only"]);
}

#[test]
#[ignore = "needs namespaces"]
fn every_command_of_the_manual_works() {
    run_script("run.py", &[]);
}

#[test]
#[ignore = "needs namespaces"]
fn mistakes_in_a_page_are_found() {
    run_script("test_run.py", &[]);
}

#[test]
fn the_unit_file_restarts_after_the_documented_exit_codes() {
    let unit = read_document("contrib/zabkeeper.service");
    let setting = |name: &str| {
        let line = unit.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        line.unwrap_or_else(|| panic!("{name} is not set")).to_owned()
    };
    assert_eq!(setting("Restart"), "on-failure");
    let text = read_document("docs/reference/troubleshooting.md");
    let (_, table) = text.split_once("## Exit codes of `zabkeeper server`").expect("the table");
    let rows = table.lines().skip_while(|line| !line.starts_with("| 0 |"));
    let rows = rows.map_while(|line| line.strip_prefix("| ")).map(|line| {
        let cells: Vec<_> = line.split('|').map(str::trim).collect();
        (cells[0].to_owned(), cells[2].starts_with("yes") || cells[0] == "0")
    });
    let no_restart_codes: Vec<_> =
        rows.filter(|(_, restarts)| !restarts).map(|(code, _)| code).collect();
    assert!(no_restart_codes.len() >= 3, "{no_restart_codes:?}");
    assert_eq!(setting("RestartPreventExitStatus"), no_restart_codes.join(" "));

    // The program must accept the command line in the systemd unit.
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("zabkeeper.json");
    let config = r#"{"Host": {"ElectionAddr": "a:1", "MessageAddr": "a:2", "RequestAddr": "a:3"},
                     "Peer": []}"#;
    std::fs::write(&file, config).expect("the file can be written");
    let command = setting("ExecStart");
    let mut words = command.split(' ');
    assert_eq!(words.next(), Some("/usr/local/bin/zabkeeper"));
    let words = words.map(|word| match word {
        "/etc/zabkeeper/zabkeeper.json" => file.to_str().expect("text"),
        word => word,
    });
    let mut program = Command::new(env!("CARGO_BIN_EXE_zabkeeper"));
    let output = to_run_output(&run_with_input(program.args(words).arg("--check"), b""));
    assert_eq!(output.exit_code, 0, "{output:#?}");
    assert!(output.stdout.contains("data directory /var/lib/zabkeeper "), "{}", output.stdout);
}
