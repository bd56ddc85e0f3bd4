//! Execution of the commands and listings of the native protocol.

pub(super) mod key_op;
pub(super) mod list;
mod txn;
