//! Bounds the size of a node's list of children, without reading the list.

use crate::api::{Key, SEPARATOR};
use alloc::collections::BTreeMap;
use zabkeeper_core::types::{Digest, Digester};

/// Size of a typical name in a reply, including its length.
pub(crate) const ESTIMATED_NAME_BYTES: usize = 64;

const MAX_SHORT_NAME_BYTES: usize = ESTIMATED_NAME_BYTES - size_of::<i32>();

/// For each parent with long names below it, the bytes by which they exceed
/// [`ESTIMATED_NAME_BYTES`]. A hash stands for the parent, whose key may be long too. A collision
/// only raises the bound.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct LongNames(BTreeMap<u64, usize>);

impl LongNames {
    pub(super) fn add(&mut self, key: &Key) {
        if let Some((parent, bytes)) = parent_and_excess_bytes(key) {
            *self.0.entry(parent).or_default() += bytes;
        }
    }

    pub(super) fn remove(&mut self, key: &Key) {
        let Some((parent, bytes)) = parent_and_excess_bytes(key) else { return };
        let Some(total) = self.0.get_mut(&parent) else { return };
        *total = total.saturating_sub(bytes);
        if *total == 0 {
            self.0.remove(&parent);
        }
    }

    /// An upper bound for the size of the children's names in a reply.
    pub(crate) fn list_bytes(&self, parent: &str, child_count: usize) -> usize {
        let excess_bytes = self.0.get(&hash(parent)).copied().unwrap_or_default();
        child_count * ESTIMATED_NAME_BYTES + excess_bytes
    }
}

fn parent_and_excess_bytes(key: &Key) -> Option<(u64, usize)> {
    if key.len() <= MAX_SHORT_NAME_BYTES {
        return None;
    }
    let (parent, name) = key.rsplit_once(SEPARATOR).unwrap_or(("", key));
    (name.len() > MAX_SHORT_NAME_BYTES).then(|| (hash(parent), name.len() - MAX_SHORT_NAME_BYTES))
}

fn hash(key: &str) -> u64 {
    Digester::after(Digest::ZERO).bytes(key.as_bytes()).finish().get()
}
