//! Reads a file of the configuration, and names it in errors.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use zabkeeper_zookeeper::zoo_cfg::{Diagnostic, Location};

/// Prevents an endless read if a path is wrong, such as `/dev/zero`.
const MAX_FILE_BYTES: u64 = 1 << 20;

pub(crate) fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other(format!("it has more than {MAX_FILE_BYTES} bytes")));
    }
    Ok(bytes)
}

pub(super) fn file_error(path: &Path, error: impl fmt::Display) -> Diagnostic {
    location_of(path).diagnostic(error.to_string())
}

pub(super) fn location_of(path: &Path) -> Location {
    Location::file(&path.display().to_string())
}
