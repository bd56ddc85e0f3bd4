//! An element of a stored state: a key with its value.

use zabkeeper_core::types::{Digest, Digester};

/// The digest of one element. If two sets of elements have equal sums of digests, the sets are
/// almost certainly equal.
pub(crate) fn element_digest(key: &[u8], value: &[u8]) -> Digest {
    Digester::after(Digest::ZERO).bytes(key).bytes(value).finish()
}

/// A key and its value.
pub type Element<'a> = (&'a [u8], &'a [u8]);
