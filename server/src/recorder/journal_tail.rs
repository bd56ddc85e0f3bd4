//! Reads committed entries from the journal of a running node.

use super::error::RecordError;
use zabkeeper_core::types::Txid;
use zabkeeper_core::zab::{Entry, Position};
use zabkeeper_runtime_mio::storage::compression::CompressedCommands;
use zabkeeper_runtime_mio::storage::fs::JournalFs;
use zabkeeper_runtime_mio::storage::{LogReadRequest, LogReader};

/// Reads at least one entry after `after`. The node must have applied and flushed `upto`.
pub(super) fn read_committed(
    journal: &mut LogReader<impl JournalFs>,
    after: Position,
    upto: Txid,
    max_bytes: usize,
) -> Result<(Vec<Entry>, CompressedCommands), RecordError> {
    let gap = RecordError::Gap(after.revision.get());
    // Entries of an earlier epoch may never have been committed. The reader knows of the truncation
    // or snapshot that removes them only once the journal has reached `upto`.
    if after.txid.epoch() != upto.epoch() {
        let found = journal.read(LogReadRequest { after: upto, upto, max_bytes }).from;
        if found.is_none_or(|position| position.txid != upto) {
            return Err(gap);
        }
    }
    let read = journal.read(LogReadRequest { after: after.txid, upto, max_bytes });
    if read.from == Some(after) && !read.entries.is_empty() {
        Ok((read.entries, read.compressed))
    } else {
        Err(gap)
    }
}
