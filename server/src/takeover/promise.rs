//! Reads the promise that a voter stores just before it creates its fence.

use crate::server_lines::report::Ballot;
use crate::server_lines::stored;
use std::path::Path;
use zabkeeper_runtime_mio::embedded::StartError;

/// True if the node in `dir` is about to form an ensemble for which no voter has data. The promise
/// counts only once the fence exists, so the node can still refuse.
#[doc(hidden)]
pub fn has_promised_empty_ensemble(dir: &Path) -> Result<bool, StartError> {
    let promise: Option<Ballot> = stored::read(dir, stored::PROMISE_FILE)?;
    Ok(promise.is_some_and(|ballot| ballot.position.is_none()))
}
