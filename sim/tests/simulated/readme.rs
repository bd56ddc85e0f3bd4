//! Compares the simulator's output with the README's, which any change of the runs can outdate.

use std::process::Command;

const README: &str = include_str!("../../../README.md");
const PROMPT: &str = "$ cargo run -p zabkeeper-sim -- ";

#[test]
fn readme_shows_the_real_output_of_the_simulator() {
    let block = README.split("```").find(|block| block.contains(PROMPT)).expect("the examples");
    let examples: Vec<&str> = block.split(PROMPT).skip(1).collect();
    assert_eq!(examples.len(), 2, "one run passes, and one has a planted bug");
    for example in examples {
        let (arguments, shown) = example.split_once('\n').expect("a command and its output");
        // The commands have pipes, so they need a shell.
        let output = Command::new("sh")
            .arg("-c")
            .arg(format!("\"$SIMULATOR\" {arguments}"))
            .env("SIMULATOR", env!("CARGO_BIN_EXE_zabkeeper-sim"))
            .output()
            .expect("the shell starts");
        assert_eq!(String::from_utf8_lossy(&output.stdout), shown, "{arguments}: {output:?}");
    }
}
