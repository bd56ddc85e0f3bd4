//! The replicated history: its entries, the log in memory, the records for the disk, and recovery.

pub(super) mod entry;
pub(super) mod log;
pub(super) mod record;
pub(super) mod replay;
#[cfg(test)]
mod replay_tests;
