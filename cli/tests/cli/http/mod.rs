//! Tests of keys, transactions and sessions over HTTP, with real processes.

mod keys;
pub(crate) mod support;
