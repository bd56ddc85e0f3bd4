//! Watches, and the history of changes from which they resume.

pub(crate) mod cold_history;
pub(crate) mod fanout;
pub(crate) mod history;
pub(crate) mod history_block;
pub(crate) mod history_checkpoint;
pub(crate) mod index;
pub(crate) mod resume;
