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
    let packed = fs::read_to_string(corpus_dir(target).with_extension("hex")).unwrap_or_default();
    inputs.extend(packed.lines().map(unpack));
    inputs.sort();
    inputs
}

/// Reads a line that `.ci/fuzz minimise` has written.
fn unpack(line: &str) -> (String, Vec<u8>) {
    let (name, hex) = line.split_once(' ').expect("a name before the input");
    let byte_at =
        |index| u8::from_str_radix(&hex[index..index + 2], 16).expect("hexadecimal digits");
    (name.to_owned(), (0..hex.len()).step_by(2).map(byte_at).collect())
}
