//! What anonymous callers get instead of the digest of the state.
//!
//! The digest is a sum over the keys, so its change at a write lets anybody test guesses of the
//! written value. But `status` must compare the nodes for every caller. So the digest is hashed
//! together with that of the whole log, which covers times and secrets of sessions.

use crate::context::Context;
use ring::digest::{SHA256, digest};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{Digest, Revision};

/// `None` unless nodes need certificates. Otherwise, anybody can pass as a node, and get all data.
pub(super) fn blinded_digest(cx: &Context) -> Option<(Revision, Digest)> {
    cx.tls().filter(|tls| tls.mode().requires_node_tls())?;
    let applied = cx.replica.node().applied();
    let input = [applied.chain, cx.replica.app().digest()].map(|part| part.get().to_le_bytes());
    let hash = digest(&SHA256, input.as_flattened());
    Some((applied.revision, Digest::new(u64::from_le_bytes(*hash.as_ref().first_chunk()?))))
}
