//! The small files in which a takeover survives a crash. They lie in the data directory.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::Path;
use std::{fs, io};
use zabkeeper_runtime_mio::storage;
use zabkeeper_runtime_mio::storage::OpenError;

/// The host that the other servers have in place of `0.0.0.0`.
pub(crate) const HOST_FILE: &str = "takeover-host";
/// The quorum and election port in the own line, and those under which the others reach them.
pub(crate) const PORTS_FILE: &str = "takeover-ports";
/// The ballot for which the node has created the fence. It exists until the node has data.
pub(crate) const PROMISE_FILE: &str = "takeover-promise";
/// The directories of the other voters. It exists from the conversion until they have the data.
pub(crate) const VOTERS_FILE: &str = "takeover-voters";
/// The native ports of all servers.
pub(crate) const NATIVE_PORTS_FILE: &str = "takeover-native-ports";
/// Exists while the node must not serve without a majority of its listed voters, although its log
/// may have recorded their lines.
pub(crate) const UNCONFIRMED_FILE: &str = "takeover-unconfirmed";

pub(crate) fn read<T: DeserializeOwned>(dir: &Path, name: &str) -> Result<Option<T>, OpenError> {
    let file = dir.join(name);
    let value = match fs::read(&file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        bytes => bytes.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
    };
    value.map(Some).map_err(OpenError::io("read", file))
}

pub(crate) fn write(dir: &Path, name: &str, value: &impl Serialize) -> Result<(), OpenError> {
    let write = || storage::replace_file(dir, name, &serde_json::to_string(value)?);
    write().map_err(OpenError::io("write", dir.join(name)))
}

pub(crate) fn remove(dir: &Path, name: &str) -> Result<(), OpenError> {
    let file = dir.join(name);
    match fs::remove_file(&file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => {
            result.and_then(|()| storage::sync_dir(dir)).map_err(OpenError::io("remove", file))
        }
    }
}
