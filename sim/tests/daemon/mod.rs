//! Finds the daemon for tests that run it.

use std::path::PathBuf;

/// Returns the path of this build's daemon.
pub(crate) fn daemon_path() -> PathBuf {
    let test = std::env::current_exe().expect("the test is a file");
    // The path of a test executable is target/PROFILE/deps/TEST.
    let profile = test.ancestors().nth(2).expect("tests lie in deps");
    let binary = profile.join("zabkeeper");
    assert!(binary.exists(), "there is no {}: run `cargo test --workspace`", binary.display());
    binary
}
