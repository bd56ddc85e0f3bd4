//! The ZooKeeper port, and the commands that concern it.

pub(crate) mod acls;
mod advisories;
mod chaos;
mod compare;
mod config;
mod convert;
mod large_values;
mod logins;
mod pauses;
mod port;
mod probes;
mod revert;
mod sasl;
pub(crate) mod takeover;
mod tls;
