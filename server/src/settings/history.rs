//! The field `History` of a server's configuration file.

use std::path::{Path, PathBuf};
use std::time::Duration;
use zabkeeper_runtime_mio::config::ConfigError;
use zabkeeper_runtime_mio::config::parts::ObjectFields;
use zabkeeper_runtime_mio::config::parts::ParsedNode;
use zabkeeper_runtime_mio::config::parts::{parse_root, read_config, resolve_path_field};
use zabkeeper_runtime_mio::storage::DEFAULT_HISTORY_DIR;

const DEFAULT_HOURS: u64 = 24;
const MAX_HOURS: u64 = 10 * 365 * 24;
const DEFAULT_BYTES: u64 = 2 << 30;

#[derive(Clone, Debug)]
pub(crate) struct HistoryConfig {
    /// Zero deletes the history.
    pub(crate) max_age: Duration,
    pub(crate) max_bytes: u64,
    pub(crate) dir: Option<PathBuf>,
}

impl HistoryConfig {
    /// `file` is the configuration file, from whose directory a relative path is resolved.
    pub(super) fn take(
        root: &mut ObjectFields<'_>,
        file: Option<&Path>,
    ) -> Result<Option<Self>, ConfigError> {
        let Some(json) = root.take("History") else { return Ok(None) };
        let mut fields =
            ObjectFields::new(root.file(), "History", json, &["Hours", "Bytes", "Dir"])?;
        let hours = fields.take_number("Hours", 0..=MAX_HOURS)?.unwrap_or(DEFAULT_HOURS);
        let max_bytes = fields.take_number("Bytes", 1 << 20..=1 << 50)?.unwrap_or(DEFAULT_BYTES);
        let dir = match (fields.take_string("Dir")?, file) {
            (Some(dir), _) if dir.trim().is_empty() || dir.contains('\0') => {
                return Err(fields.contradiction("Dir", "name a directory, or leave the field out"));
            }
            (Some(dir), Some(file)) => Some(resolve_path_field(file, "History.Dir", dir.as_ref())?),
            (dir, _) => dir.map(PathBuf::from),
        };
        Ok(Some(Self { max_age: Duration::from_secs(hours * 3600), max_bytes, dir }))
    }
}

/// The history directory of a configuration file, whose secrets need not be readable. With
/// `data_dir`, the file need not describe a whole node.
pub fn load_history_dir(file: &Path, data_dir: Option<&Path>) -> Result<PathBuf, ConfigError> {
    let name = file.display().to_string();
    let mut root = parse_root(&name, &read_config(file)?)?;
    if let Some(dir) = HistoryConfig::take(&mut root, Some(file))?.and_then(|it| it.dir) {
        return Ok(dir);
    }
    if let Some(data_dir) = data_dir {
        return Ok(data_dir.join(DEFAULT_HISTORY_DIR));
    }
    let mut node = ParsedNode::from_fields(&mut root, false, true)?.config.server;
    node.resolve_data_dir(file, None)?;
    Ok(node.data_dir.join(DEFAULT_HISTORY_DIR))
}
