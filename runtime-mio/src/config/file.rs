//! Reads configuration files, and resolves the paths in them.

use super::json::Json;
use super::{ConfigError, Problem, syntax};
use crate::text;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

/// Maximum size of a configuration file in bytes. It prevents an endless read if the path is wrong,
/// such as `/dev/zero`.
const FILE_MAX: u64 = 1 << 20;

/// Resolves a path in a configuration file. Relative paths are resolved from the file's directory,
/// not from the working directory.
pub(super) fn beside(file: &Path, path: &Path) -> Result<PathBuf, &'static str> {
    if path.is_absolute() {
        return Ok(path.to_path_buf());
    }
    if !file.metadata().is_ok_and(|data| data.is_file()) {
        return Err(
            "it must be absolute here, or be given by --data-dir: the configuration is no \
                    regular file, beside which the directory could be",
        );
    }
    let place = || std::path::absolute(std::path::absolute(file).ok()?.parent()?.join(path)).ok();
    place().ok_or("it must be absolute here: the working directory cannot be told")
}

/// Reads a configuration file. Caches the text of a pipe, because several functions parse the same
/// configuration, but a pipe can be read only once.
pub(super) fn read(path: &Path) -> Result<String, ConfigError> {
    static PIPES: Mutex<BTreeMap<PathBuf, String>> = Mutex::new(BTreeMap::new());
    if path.metadata().is_ok_and(|data| data.is_file()) {
        return read_once(path);
    }
    let mut pipes = PIPES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(text) = pipes.get(path) {
        return Ok(text.clone());
    }
    let text = read_once(path)?;
    pipes.insert(path.to_path_buf(), text.clone());
    Ok(text)
}

fn read_once(path: &Path) -> Result<String, ConfigError> {
    let unreadable =
        |why| ConfigError::new(&path.display().to_string(), "", Problem::Unreadable(why));
    let file = File::open(path).map_err(|error| unreadable(error.to_string()))?;
    let mut bytes = Vec::new();
    let size = file.take(FILE_MAX + 1).read_to_end(&mut bytes);
    match size.map_err(|error| unreadable(error.to_string()))? as u64 {
        // Accept only UTF-8, because gometa and older releases of Zabkeeper may read the same file,
        // and may not support UTF-16.
        ..=FILE_MAX => text::decode_utf8(&bytes).map_err(|error| unreadable(error.to_string())),
        _ => Err(unreadable(format!("it has more than {FILE_MAX} bytes"))),
    }
}

pub(super) fn parse(file: &str, text: &str) -> Result<Json, ConfigError> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    serde_json::from_str(text)
        .map_err(|error| ConfigError::new(file, "", Problem::Syntax(syntax::explain(text, &error))))
}
