//! The corpus in the repository: data from the real encoders, and inputs that once caused a
//! failure.

use std::fs;
use std::path::PathBuf;

/// Directory with the inputs of a fuzz target.
pub fn corpus_dir(target: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("corpus").join(target)
}

/// Inputs of a fuzz target, with the names of their files. The list is empty if the target has no
/// directory.
pub fn load_inputs(target: &str) -> Vec<(String, Vec<u8>)> {
    let files = fs::read_dir(corpus_dir(target)).into_iter().flatten().flatten();
    let mut inputs: Vec<(String, Vec<u8>)> = files
        .filter_map(|file| {
            let name = file.file_name().into_string().ok()?;
            Some((name, fs::read(file.path()).ok()?))
        })
        .collect();
    inputs.sort();
    inputs
}
