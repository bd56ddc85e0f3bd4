//! The ZooKeeper port. Its sockets share the service with those of the request port, and differ in
//! their codec, their statistics and their log lines.

pub(crate) mod budgets;
pub(super) mod codec;
pub(super) mod faults;
mod host;
mod identities;
pub(super) mod kerberos;
pub(crate) mod port;
mod sasl_reload;
pub(super) mod stats;
pub(super) mod words;
