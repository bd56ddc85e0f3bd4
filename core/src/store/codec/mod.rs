//! The encoding of commands in the log, and of the results that sessions store.

pub(crate) mod command;
pub(crate) mod primitives;
pub(crate) mod results;
pub(crate) mod txn;
