//! SASL with the mechanism DIGEST-MD5 (RFC 2831), as ZooKeeper uses it: with a fixed realm, and
//! without signing or encrypting later packets.
//!
//! The client sends an empty token and gets a challenge. Its second token proves that it knows the
//! password, and the server's reply proves the same.
//!
//! A client that begins with a Kerberos token uses `gssapi` instead.

mod client;
mod directives;
mod gssapi;
mod hashes;
mod server;
mod users;

pub use client::{SaslClientError, SaslProof};
pub(crate) use gssapi::GssapiExchange;
pub(crate) use server::SaslServer;
pub use server::{SaslFailure, SaslStep};
pub use users::{SaslUsers, SaslUsersError, SharedSaslUsers};
