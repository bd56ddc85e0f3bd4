//! SASL with the mechanism DIGEST-MD5 (RFC 2831), as ZooKeeper uses it: with a fixed realm, and
//! without signing or encrypting later packets.
//!
//! The client sends an empty token and gets a challenge. Its second token proves that it knows the
//! password, and the server's reply proves the same.

mod client;
mod directives;
mod hashes;
mod server;
mod users;

pub use client::{SaslClientError, SaslProof};
pub use server::SaslFailure;
pub(crate) use server::{SaslServer, SaslStep};
pub use users::{SaslUsers, SaslUsersError, SharedSaslUsers};
