//! The request port, to which clients connect.

pub(crate) mod handler;
pub(crate) mod latency;
pub(crate) mod local_requests;
pub(crate) mod sockets;
