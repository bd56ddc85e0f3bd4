//! Checks that a shell and `man` accept the completions and man pages.

use crate::cli_support::run;
use std::fs;
use std::process::Command;

#[test]
fn bash_completes_commands_and_options() {
    let output = run(&["completions", "bash"]);
    assert_eq!((output.exit_code, output.stderr.as_str()), (0, ""));
    // The script is longer than an argument may be.
    let file = tempfile::NamedTempFile::new().unwrap();
    let complete = |words: &str| {
        let script = format!(
            "{}\nCOMP_WORDS=({words})\nCOMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))\n\
             _zabkeeper zabkeeper \"${{COMP_WORDS[-1]}}\" \"${{COMP_WORDS[-2]}}\"\n\
             echo \"${{COMPREPLY[@]}}\"",
            output.stdout
        );
        fs::write(&file, script).unwrap();
        let completed = Command::new("bash").arg("--norc").arg(file.path()).output().unwrap();
        String::from_utf8(completed.stdout).unwrap()
    };
    assert_eq!(complete("zabkeeper sta"), "status\n");
    assert_eq!(complete("zabkeeper get --end"), "--endpoints\n");
}

#[test]
fn each_command_has_a_man_page_with_its_examples() {
    let dir = tempfile::tempdir().unwrap();
    let pages = dir.path().join("man/man1");
    let output = run(&["man-pages", pages.to_str().unwrap()]);
    assert_eq!((output.exit_code, output.stdout.as_str(), output.stderr.as_str()), (0, "", ""));
    for name in ["zabkeeper", "zabkeeper-get", "zabkeeper-session-kill"] {
        let page = fs::read_to_string(pages.join(format!("{name}.1"))).unwrap();
        assert!(page.contains(".SH SYNOPSIS"), "{page}");
    }
    let get = fs::read_to_string(pages.join("zabkeeper-get.1")).unwrap();
    assert!(get.contains("\n.SH NOTES\n.nf\nExamples:\n  zabkeeper get app/config\n"), "{get}");
}

#[test]
fn directory_creation_error_names_the_path() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().join("man1");
    let output = run(&["man-pages", path.to_str().unwrap()]);
    assert_eq!(output.exit_code, 2, "{output:#?}");
    assert!(output.stderr.contains(path.to_str().unwrap()), "{}", output.stderr);
}
