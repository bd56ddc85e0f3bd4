//! Passes `layout.ld` to the linker.

use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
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
