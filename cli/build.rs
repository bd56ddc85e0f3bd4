//! Adds the commit to the output of `zabkeeper --version` in release builds, and passes `layout.ld`
//! to the linker.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // Omit the commit from development builds. Otherwise, every new commit would cause a rebuild.
    let release = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let commit = if release { commit() } else { None };
    let commit = commit.map_or_else(String::new, |commit| format!(" (commit {commit})"));
    println!("cargo::rustc-env=ZABKEEPER_VERSION={}{commit}", env!("CARGO_PKG_VERSION"));

    if let Some(argument) = layout_argument() {
        println!("cargo::rustc-link-arg-bins={argument}");
    }
}

/// The argument that passes `layout.ld` to the linker. `None` if the linker does not accept it.
fn layout_argument() -> Option<String> {
    // Cargo adjusts paths in `OUT_DIR` if the workspace is moved, but no other paths.
    let dir = PathBuf::from(env::var_os("OUT_DIR")?);
    let script = dir.join("layout.ld");
    fs::write(&script, include_str!("layout.ld")).ok()?;
    let argument = format!("-T{}", script.to_str()?);
    linker_accepts(&argument, dir)?.then_some(argument)
}

/// Links an empty program with this argument, because not every linker supports linker scripts.
fn linker_accepts(argument: &str, dir: PathBuf) -> Option<bool> {
    let source = dir.join("probe.rs");
    fs::write(&source, "fn main() {}").ok()?;
    let flags = env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    let mut rustc = Command::new(env::var_os("RUSTC")?);
    rustc
        .args(flags.split_terminator('\x1f'))
        .args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")))
        .arg(format!("-Clink-arg={argument}"))
        .arg(format!("--target={}", env::var("TARGET").ok()?))
        .arg("--out-dir")
        .args([dir, source]);
    Some(rustc.output().ok()?.status.success())
}

/// The short hash of the current commit. `None` if the workspace is not the root of a git
/// repository.
fn commit() -> Option<String> {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).parent()?.canonicalize().ok()?;
    let top = Path::new(&git(&["rev-parse", "--show-toplevel"])?).canonicalize().ok()?;
    if top != workspace {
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
