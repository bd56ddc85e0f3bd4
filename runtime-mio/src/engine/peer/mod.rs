//! The message port, which connects the nodes with each other.

mod codec;
mod conn;
pub(super) mod handler;
mod send_queue;
mod setup;
mod tls;
mod unidentified;
