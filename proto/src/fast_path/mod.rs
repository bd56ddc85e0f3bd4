//! Encodes and decodes the most frequent messages without prost, in the same format. Prost handles
//! all other messages.
//!
//! | message | file |
//! | --- | --- |
//! | log entries, in proposals and in the journal | `entries.rs`, `payloads.rs` |
//! | proposals and forwarded requests | `batches.rs` |
//! | requests to set, add or get a key | `requests.rs` |
//! | replies to these requests | `replies.rs` |
//! | changes that many watches report | `watch_events.rs` |
//! | the number of elements of a transaction | `txn_size.rs` |
//!
//! With 16 connections that write, this module reduces prost's share of the nodes' CPU time from
//! 5 % to 2 %. Add a message only if a profile (`peers/profile`) shows that prost spends noticeable
//! time on it.

pub(crate) mod batches;
pub(crate) mod entries;
pub(crate) mod fields;
pub(crate) mod payloads;
pub(crate) mod replies;
pub(crate) mod requests;
pub(crate) mod small_buf;
pub(crate) mod txn_size;
pub(crate) mod watch_events;
