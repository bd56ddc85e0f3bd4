//! `import --dry-run` for a plain import.

use super::difference::{Difference, FileKeys, has_value, lifetime};
use super::input::Input;
use crate::exit::Failure;
use crate::keys::key_failure;
use crate::options::ConnectOptions;
use zabkeeper_client::{AsyncClient, ClientError};
use zabkeeper_core::types::ReadLevel;
use zabkeeper_tree::api::{CreateMode, Path};

const MAX_READS_IN_FLIGHT: usize = 128;

/// Reads each key of the file, because a listing of their common parent could be far larger.
pub(super) fn print(mut input: Input, connect: &ConnectOptions) -> Result<(), Failure> {
    let mut file = FileKeys::default();
    while let Some(key) = input.next_key()? {
        input.drop_acl(&key)?;
        file.insert(key, &Path::root());
    }
    let client = AsyncClient::open(connect.options()?)?;
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let mut difference = Difference::default();
    for keys in Vec::from_iter(file.0).chunks(MAX_READS_IN_FLIGHT) {
        let reads = keys.iter().map(|(path, _)| client.get(path, ReadLevel::Linearizable));
        for ((path, key), read) in keys.iter().zip(Vec::from_iter(reads)) {
            let current = match runtime.block_on(read) {
                // A role for a subtree does not cover its parents.
                Err(ClientError::PermissionDenied) if key.is_none() => continue,
                read => read.map_err(|error| key_failure(path, error))?.answer,
            };
            let Some(current) = current else {
                difference.added.push(path.clone());
                continue;
            };
            let Some(key) = key else { continue };
            let sets_ttl = matches!(key.mode, CreateMode::TtlMillis(_));
            if !has_value(&current, &key.value) || sets_ttl && key.mode != lifetime(&current) {
                difference.changed.push(path.clone());
            }
        }
    }
    input.report_omissions();
    difference.print(None, connect.output)
}
