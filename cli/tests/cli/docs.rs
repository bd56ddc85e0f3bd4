//! Runs the commands in the README and the manual with a real ensemble, and compares their output.

use crate::cli_support::{DevEnsemble, RunOutput, run_with_input, to_run_output};
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

/// A command in a document, and its expected output. In the output, `...` matches any text on a
/// line. A line that contains only `...` matches any number of lines.
struct DocCommand {
    command: String,
    exit_code: i32,
    expected_lines: Vec<String>,
}

/// Returns the commands of all `console` blocks. A command begins with `$ `, and continues on lines
/// that begin with `> `. The comment `# exit N` on its first line states the expected exit code.
fn parse_commands(document: &str) -> Vec<DocCommand> {
    let mut commands: Vec<DocCommand> = Vec::new();
    let mut in_console_block = false;
    for line in document.lines() {
        if let Some(fence) = line.strip_prefix("```") {
            in_console_block = fence == "console";
        } else if in_console_block && let Some(command) = line.strip_prefix("$ ") {
            let exit = command.rsplit_once("# exit ");
            commands.push(DocCommand {
                command: command.to_owned(),
                exit_code: exit.map_or(0, |(_, code)| code.trim().parse().expect("an exit code")),
                expected_lines: Vec::new(),
            });
        } else if in_console_block {
            let doc_command = commands.last_mut().expect("output follows a command");
            match line.strip_prefix("> ").filter(|_| doc_command.expected_lines.is_empty()) {
                Some(continuation) => doc_command.command.extend(["\n", continuation]),
                None => doc_command.expected_lines.push(line.to_owned()),
            }
        }
    }
    commands
}

/// Compares a line of output with a pattern. Each `...` in `pattern` matches any text.
fn line_matches(pattern: &str, line: &str) -> bool {
    match pattern.split_once("...") {
        None => pattern == line,
        Some((prefix, rest)) => line.strip_prefix(prefix).is_some_and(|line| {
            let mut offsets = line.char_indices().map(|(at, _)| at).chain([line.len()]);
            offsets.any(|at| line_matches(rest, &line[at..]))
        }),
    }
}

fn output_matches(expected: &[String], lines: &[&str]) -> bool {
    match (expected, lines) {
        ([], []) => true,
        ([wildcard, rest @ ..], _) if wildcard == "..." => {
            (0..=lines.len()).any(|skip| output_matches(rest, &lines[skip..]))
        }
        ([pattern, rest @ ..], [line, lines @ ..]) => {
            line_matches(pattern, line) && output_matches(rest, lines)
        }
        _ => false,
    }
}

fn read_document(name: &str) -> String {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name);
    std::fs::read_to_string(file).unwrap_or_else(|error| panic!("{name}: {error}"))
}

fn parse_pages(names: &str) -> Vec<DocCommand> {
    let pages = names.split(' ').map(|name| read_document(&format!("docs/{name}.md")));
    pages.flat_map(|page| parse_commands(&page)).collect()
}

/// Process groups that commands have left running in the background. Dropping this value kills
/// them.
struct BackgroundProcessGroups(Vec<u32>);

impl Drop for BackgroundProcessGroups {
    fn drop(&mut self) {
        for group in &self.0 {
            // An error means that the group has already ended.
            let _ = Command::new("sh").args(["-c", &format!("kill -9 -{group} 2>&-")]).status();
        }
    }
}

fn run_commands(commands: &[DocCommand]) {
    run_commands_against(&DevEnsemble::start(&[]), commands);
}

/// With TLS, the commands run as `admin`, and find the ensemble's CA where `zabkeeper certs` looks
/// for it.
fn run_commands_against(dev: &DevEnsemble, commands: &[DocCommand]) {
    let program = Path::new(env!("CARGO_BIN_EXE_zabkeeper"));
    let bin = program.parent().expect("a directory").to_owned();
    let path = std::env::var("PATH").unwrap_or_default();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let admin_dir = dev.ready_event["tls"].as_str();
    if admin_dir.is_some() {
        let data_dir = Path::new(dev.ready_event["data_dir"].as_str().expect("a directory"));
        for name in ["authority", "certs"] {
            symlink(data_dir.join(name), dir.path().join(name)).expect("a link");
        }
    }
    let mut background = BackgroundProcessGroups(Vec::new());
    for doc_command in commands {
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &format!("echo $$ >group\n{}", doc_command.command)])
            .process_group(0)
            .current_dir(dir.path())
            .env("PATH", format!("{}:{path}", bin.display()))
            .env("ZABKEEPER_ENDPOINTS", dev.endpoints())
            .env("ZABKEEPER_TLS", admin_dir.unwrap_or_default());
        let output: RunOutput = to_run_output(&run_with_input(&mut shell, b""));
        let group = std::fs::read_to_string(dir.path().join("group")).expect("the shell's id");
        background.0.push(group.trim().parse().expect("a process id"));
        assert_eq!(
            output.exit_code, doc_command.exit_code,
            "$ {}\n{output:#?}",
            doc_command.command
        );
        let printed = format!("{}{}", output.stdout, output.stderr);
        let lines: Vec<_> = printed.lines().collect();
        let expected = &doc_command.expected_lines;
        assert!(
            output_matches(expected, &lines),
            "$ {}\nprinted {lines:#?}\nthe document says {expected:#?}",
            doc_command.command
        );
    }
}

#[test]
fn commands_of_the_command_line_page_work() {
    let pages = "cli json locks troubleshooting benchmarking operations zookeeper-tools";
    let commands = parse_pages(pages);
    assert!(commands.len() >= 20, "only {} commands were found", commands.len());
    run_commands(&commands);
}

#[test]
fn commands_of_the_page_on_members_work() {
    // The ensemble of this test runs on one machine.
    let commands = parse_commands(&read_document("docs/members.md").replace("10.0.0.", "127.0.0."));
    assert!(commands.len() >= 6, "only {} commands were found", commands.len());
    run_commands(&commands);
}

#[test]
fn commands_of_the_recipes_work() {
    let commands = parse_commands(&read_document("docs/recipes.md"));
    assert!(commands.len() >= 12, "only {} commands were found", commands.len());
    run_commands(&commands);
}

#[test]
fn commands_of_the_page_on_transactions_work() {
    let commands = parse_commands(&read_document("docs/transactions.md"));
    assert!(commands.len() >= 10, "only {} commands were found", commands.len());
    run_commands(&commands);
}

#[test]
fn commands_of_the_page_on_sessions_work() {
    let commands = parse_pages("sessions key-types");
    assert!(commands.len() >= 7, "only {} commands were found", commands.len());
    run_commands(&commands);
}

#[test]
fn commands_of_the_page_on_watches_work() {
    let commands = parse_commands(&read_document("docs/watches.md"));
    assert!(commands.len() >= 4, "only {} commands were found", commands.len());
    run_commands(&commands);
}

#[test]
fn commands_of_the_page_on_security_work() {
    let commands = parse_pages("users certificates");
    assert!(commands.len() >= 10, "only {} commands were found", commands.len());
    run_commands_against(&DevEnsemble::start(&["--tls"]), &commands);
}

#[test]
fn commands_of_the_manual_work_with_tls() {
    let pages = ["recipes", "transactions", "sessions", "key-types", "watches"]
        .map(|it| format!("docs/{it}.md"));
    for page in pages.iter().map(String::as_str).chain(["README.md"]) {
        let commands = parse_commands(&read_document(page));
        run_commands_against(&DevEnsemble::start(&["--tls"]), &commands);
    }
}

#[test]
fn commands_of_the_readme_work() {
    // `.ci/readme` runs the commands that build the program or need three machines.
    let commands = parse_commands(&read_document("README.md"));
    assert!(commands.len() >= 5, "only {} commands were found", commands.len());
    run_commands(&commands);
}

#[test]
fn output_matching_detects_differences() {
    let expected = |lines: &[&str]| lines.iter().map(|l| (*l).to_owned()).collect::<Vec<_>>();
    assert!(output_matches(&expected(&["a ... c", "...", "z"]), &["a b c", "x", "y", "z"]));
    assert!(output_matches(&expected(&["...", "z"]), &["z"]));
    assert!(!output_matches(&expected(&["a"]), &["a", "b"]));
    assert!(!output_matches(&expected(&["a", "b"]), &["a"]));
    assert!(!output_matches(&expected(&["a ... c"]), &["a b"]));
    assert!(line_matches("a...b...c", "a-b-b-c"));
    assert!(!line_matches("a...b...c", "a-c-b"));
}

#[test]
fn the_unit_file_restarts_after_the_documented_exit_codes() {
    let unit = read_document("contrib/zabkeeper.service");
    let setting = |name: &str| {
        let line = unit.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        line.unwrap_or_else(|| panic!("{name} is not set")).to_owned()
    };
    assert_eq!(setting("Restart"), "on-failure");
    let text = read_document("docs/troubleshooting.md");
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
