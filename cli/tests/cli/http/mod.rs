//! Tests of keys, transactions and sessions over HTTP, with real processes.

mod access;
mod keys;
mod origins;
mod outcomes;
mod overload;
pub(crate) mod support;
