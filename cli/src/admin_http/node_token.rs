//! Finds the token of a node on this machine, of which only the admin port is known.

use rand::distr::{Alphanumeric, SampleString};
use serde_json::Value;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::Path;
use zabkeeper_server::admin_port::{is_token_proof, read_undelete_token};

const CHALLENGE_CHARS: usize = 32;

/// A random text that only the holder of a node's token can answer.
pub(super) struct Challenge(String);

impl Challenge {
    pub(super) fn new() -> Self {
        Self(Alphanumeric.sample_string(&mut rand::rng(), CHALLENGE_CHARS))
    }

    pub(super) fn text(&self) -> &str {
        &self.0
    }

    /// The token in the directory that `refusal` names, and the only address that may get it.
    /// `None` unless this user can read the token, and the port at `address` has proven to know it.
    pub(super) fn find_token(
        &self,
        address: &str,
        refusal: &Value,
    ) -> Option<(SocketAddr, String)> {
        let proof = refusal["proof"].as_str()?;
        let token = read_undelete_token(Path::new(refusal["data_dir"].as_str()?))?;
        // Different programs can listen at the two addresses of `localhost`.
        let mut addrs = address.to_socket_addrs().ok()?;
        let addr = addrs.find(|addr| is_token_proof(proof, &token, self.0.as_bytes(), *addr))?;
        Some((addr, String::from_utf8(token.reveal().to_vec()).ok()?))
    }
}
