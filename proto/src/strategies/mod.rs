//! Strategies for property tests, in this crate and others. Large strategies are boxed, because
//! their state does not fit on the stack of a test thread.

#![allow(missing_docs, reason = "the names describe the values")]

mod access;
mod client;
mod journal;
mod members;
mod peer;
mod status;
mod values;

pub use client::{
    command, path, query, reply, request, response, stat, txn, txn_result, write_result,
};
pub use journal::{identity, record, segment_head};
pub use members::{membership, membership_with_version, operator_request};
pub use peer::{datagram, entries, entry, message, rejection, request_origin, vote};
pub use status::status;
pub use values::{
    address, any_u64, boot_tokens, corrupt_bytes, digest, entry_txid, epoch, incarnation,
    leader_epoch, node, payload, position, recorded_boot_token, refuse_reason, revision, txid,
};
