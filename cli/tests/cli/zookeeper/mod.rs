//! The ZooKeeper port, and the commands that concern it.

pub(crate) mod acls;
mod compare;
mod config;
mod convert;
mod port;
mod sasl;
mod tls;
