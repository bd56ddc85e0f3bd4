//! The structs that prost generates from the `.proto` files, and a function that encodes them.
//! `schema/tests/generated.rs` checks that the structs match the `.proto` files.

#![allow(
    unreachable_pub,
    missing_docs,
    private_interfaces,
    clippy::all,
    reason = "generated code, private to this crate"
)]

include!("wire/zabkeeper.v1.rs");

/// Appends a message to `out`.
pub(crate) fn append_message(message: &impl prost::Message, out: &mut Vec<u8>) {
    out.reserve(message.encoded_len());
    message.encode_raw(out);
}
