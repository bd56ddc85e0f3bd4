//! Encodes and decodes the most frequent messages without prost, in the same format. Prost handles
//! all other messages.
//!
//! | message | file |
//! | --- | --- |
//! | log entries, in proposals and in the journal | `entries.rs`, `payloads.rs` |
//! | proposals and forwarded requests | `batches.rs` |
//! | replies to writes and to reads of a key | `replies.rs` |
//! | changes that many watches report | `watch_events.rs` |
//! | the number of elements of a transaction | `txn_size.rs` |
//!
//! Add a message only if that saves 2 % of a node's CPU time. Measure it with
//! `cargo bench -p zabkeeper-proto --bench instructions`.

pub(crate) mod batches;
pub(crate) mod entries;
pub(crate) mod fields;
pub(crate) mod payloads;
pub(crate) mod replies;
pub(crate) mod small_buf;
pub(crate) mod txn_size;
pub(crate) mod watch_events;
