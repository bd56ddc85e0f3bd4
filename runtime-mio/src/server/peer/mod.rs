//! The message port, which connects the nodes with each other.

pub(crate) mod conn;
pub(crate) mod handler;
pub(crate) mod send_queue;
