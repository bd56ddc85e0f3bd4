//! Tests of keys, transactions and sessions over HTTP, with real processes.

mod access;
pub(crate) mod event_reader;
mod events;
mod failover;
mod keys;
mod linearizability;
mod origins;
mod outcomes;
mod overload;
