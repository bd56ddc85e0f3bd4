//! The ZooKeeper port, and the commands that concern it.

mod acls;
mod compare;
mod config;
mod convert;
mod port;
mod sasl;
mod tls;
