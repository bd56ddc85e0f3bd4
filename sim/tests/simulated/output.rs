//! Checks what the simulator's program does if it cannot print.

use std::fs::File;
use std::io;
use std::process::{Command, Stdio};

fn stderr_of_run(stdout: impl Into<Stdio>) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_zabkeeper-sim"))
        .args(["run", "--seed", "2", "--timeline"])
        .stdout(stdout)
        .output()
        .expect("the simulator starts");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn closed_pipe_ends_the_program_quietly() {
    let (reader, writer) = io::pipe().unwrap();
    drop(reader);
    assert_eq!(stderr_of_run(writer), "");
}

#[test]
fn full_disk_is_reported() {
    let stderr = stderr_of_run(File::create("/dev/full").unwrap());
    assert!(stderr.contains("No space left"), "{stderr}");
}
