//! Changes made by commands, as watches report them.

use super::key::Key;
use super::path::{self, Path};
use super::zookeeper::acl::{Acl, Permissions};
use alloc::sync::Arc;
use zabkeeper_core::types::Payload;

/// A change to one key. A command's changes are ordered: a key is created after its parent, and
/// deleted before its parent.
#[derive(Clone, Debug)]
pub struct Effect {
    pub(crate) key: Key,
    /// Version of the value before the change. `None` if the key did not exist.
    pub before: Option<u64>,
    /// Version of the value after the change. `None` if the key was deleted.
    pub after: Option<u64>,
    /// Id of the access list that controls which clients may see the change. For a deleted key,
    /// this is the last access list of the key.
    pub access: u32,
    /// The new value, if one was set.
    pub value: Option<Payload>,
    /// `None` if everybody may read the key and its ancestors.
    pub(crate) acls: Option<Arc<EffectAcls>>,
}

/// The ACLs at the time of a change. The store may have dropped them when the change is reported.
#[derive(Clone, Debug)]
pub(crate) struct EffectAcls {
    pub(crate) node: Acl,
    /// Open if only the value was set, since the children of the parent are then the same.
    pub(crate) parent: Acl,
    /// Length of the key of the closest ancestor that `world:anyone` may not read.
    pub(crate) protected_ancestor_len: Option<usize>,
}

/// Ignores the ACLs, which neither the history nor a client gets.
impl PartialEq for Effect {
    fn eq(&self, other: &Self) -> bool {
        let Self { key, before, after, access, value, acls: _ } = self;
        (key, before, after, access, value)
            == (&other.key, &other.before, &other.after, &other.access, &other.value)
    }
}

impl Eq for Effect {}

impl Effect {
    /// Creates a change. `before` and `after` are the versions of the key's value before and after
    /// the change, or `None` if the key does not exist at that time.
    pub fn new(
        path: &Path,
        (before, after): (Option<u64>, Option<u64>),
        value: Option<Payload>,
    ) -> Self {
        Self { key: path.to_key(), before, after, access: 0, value, acls: None }
    }

    /// Returns a copy of the change, without the new value.
    pub fn without_value(&self) -> Self {
        Self { key: self.key.clone(), value: None, acls: self.acls.clone(), ..*self }
    }

    /// Returns a copy of the change. If its value is a small part of a shared buffer, the value is
    /// copied, so that the change does not keep the whole buffer in memory.
    pub fn with_unshared_value(&self) -> Self {
        let value = self.value.as_ref().map(Payload::compacted);
        Self { key: self.key.clone(), value, acls: self.acls.clone(), ..*self }
    }

    /// True if `world:anyone` may read the changed key, and could find it by listing the watched
    /// key, which is the same key or an ancestor.
    pub(crate) fn is_public_in(&self, watched: &Path) -> bool {
        let is_above_watch = |len| len < watched.as_str().len();
        Permissions::is_public(self.access)
            && self.protected_ancestor_len().is_none_or(is_above_watch)
    }

    pub(crate) fn protected_ancestor_len(&self) -> Option<usize> {
        self.acls.as_ref()?.protected_ancestor_len
    }

    /// Path of the changed key.
    pub fn path(&self) -> Path {
        Path::from_key(&self.key)
    }
}

/// Deepest path whose subtree contains all the given changes.
pub fn common_ancestor(effects: &[Effect]) -> Path {
    let Some((first, others)) = effects.split_first() else { return Path::root() };
    let parent = others
        .iter()
        .fold(&*first.key, |ancestor, next| path::common_ancestor_key(ancestor, &next.key));
    Path::from_key(parent)
}

/// Approximate size of changes in bytes, as counted towards the limits for memory and responses.
pub fn total_effect_bytes(effects: &[Effect]) -> usize {
    let effect_bytes = |effect: &Effect| {
        let value = effect.value.as_ref().map_or(0, |value| value.len());
        size_of::<Effect>() + effect.key.heap_bytes() + value
    };
    effects.iter().map(effect_bytes).sum()
}
