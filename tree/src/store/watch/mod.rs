//! Watches, and the history of changes from which they resume.

pub(super) mod acl_changes;
mod cold_history;
pub(super) mod fanout;
pub(super) mod history;
mod history_block;
mod history_checkpoint;
pub(super) mod index;
mod resume;
