//! Released functions whose successors have other signatures.

use crate::backup::{BackupReader, RestoreFailure, read_keys};
use std::io::Read;
use zabkeeper_core::api::KeyValue;

#[doc(hidden)]
pub fn keys<R: Read>(reader: &mut BackupReader<R>) -> Result<Vec<KeyValue>, RestoreFailure> {
    Ok(read_keys(reader)?.keys)
}
