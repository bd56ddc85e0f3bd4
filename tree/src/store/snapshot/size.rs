//! Measures the elements of a snapshot, without loading them into a tree.

use super::format::{from_item, is_internal_key};
use crate::api::{Owner, Path};
use crate::store::codec::primitives::DecodeError;
use crate::store::tree::node::element_bytes;
use zabkeeper_core::zab::SnapshotItem;

/// The memory that an element occupies in a tree.
#[derive(Clone, Debug)]
pub struct ElementSize {
    /// `None` for sessions, ACLs and other internal elements.
    pub path: Option<Path>,
    /// What counts towards the limit of the tree.
    pub bytes: usize,
    /// True for a key that a session owns.
    pub is_ephemeral: bool,
}

impl ElementSize {
    /// Decodes and measures an element.
    pub fn of(item: &SnapshotItem) -> Result<Self, DecodeError> {
        let (key, node) = from_item(&item.key, &item.value)?;
        let path = (!is_internal_key(&key)).then(|| Path::from_key(&key));
        let is_ephemeral = path.is_some() && matches!(node.stat().owner, Owner::Session(_));
        Ok(Self { path, bytes: element_bytes(&key, &node), is_ephemeral })
    }
}
