//! Finds the commit that is being built, for `build_info.rs`.

use std::env;
use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=ZABKEEPER_COMMIT");
    let env_commit = env::var("ZABKEEPER_COMMIT").ok().filter(|commit| !commit.is_empty());
    if let Some(commit) = &env_commit {
        let is_hash = commit.bytes().all(|byte| byte.is_ascii_hexdigit());
        assert!(is_hash, "ZABKEEPER_COMMIT must be the hash of a commit, but is {commit:?}");
    }
    // Do not ask git in development builds. Otherwise, every new commit would cause a rebuild.
    let is_release = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let commit = if env_commit.is_none() && is_release { git_commit() } else { env_commit };

    let suffix = commit.as_ref().map_or_else(String::new, |commit| format!(" (commit {commit})"));
    println!("cargo::rustc-env=ZABKEEPER_LONG_VERSION={}{suffix}", env!("CARGO_PKG_VERSION"));
    println!("cargo::rustc-env=ZABKEEPER_BUILT_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
}

/// The short hash of the current commit. `None` if the workspace is not the root of a git
/// repository.
fn git_commit() -> Option<String> {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).parent()?.canonicalize().ok()?;
    let repo_root = Path::new(&git(&["rev-parse", "--show-toplevel"])?).canonicalize().ok()?;
    if repo_root != workspace {
        return None;
    }
    println!("cargo::rerun-if-changed={}", git(&["rev-parse", "--git-path", "logs/HEAD"])?);
    git(&["rev-parse", "--short=10", "HEAD"])
}

fn git(args: &[&str]) -> Option<String> {
    let output =
        Command::new("git").args(args).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
