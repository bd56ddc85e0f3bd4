//! ZooKeeper's client protocol, without sockets, clocks or randomness.
//! It depends on `zabkeeper-core` and `zabkeeper-tree`. Begin with [`Codec`].
//!
//! A [`Codec`] is the server's side of one connection: it turns bytes into the tree's requests, and
//! the tree's replies into bytes. [`client`] is the other side, for tests and benchmarks.
//!
//! This crate is internal to Zabkeeper. Its API may change in any release.

pub mod client;
mod codec;
pub mod data_tree;
mod digest;
pub mod files;
pub mod jaas;
pub mod jute;
mod opcode;
mod records;
mod sasl;
pub mod words;
pub mod zoo_cfg;

pub use codec::{
    AuthFailure, Codec, CodecConfig, ConnStats, Decoded, FOUR_LETTER_WORDS, ProtocolError,
};
pub use digest::{digest_id, login_name};
pub use opcode::Opcode;
pub use records::{AUTH_XID, EVENT_XID, MAX_PACKET_BYTES, PING_XID, SET_WATCHES_XID};
pub use sasl::{SaslFailure, SaslStep, SaslUsers, SaslUsersError, SharedSaslUsers};
