//! The latest changes of what `world:anyone` may read.
//!
//! A watch cannot report that a key has become readable or unreadable, and must not report earlier
//! values that an ACL has protected since. So for a watch to which ACLs apply, such a change is a
//! gap, after which its client reads the current state.

use crate::api::{Key, Path, Watch, common_ancestor_key};
use alloc::collections::VecDeque;
use zabkeeper_core::types::Revision;

/// A further change is a gap for all watches that begin before the oldest one.
const MAX_ACL_CHANGES: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AclChangeKind {
    /// A key has become readable or unreadable.
    Set,
    /// An unreadable key was deleted, so the tree no longer shows which past changes it hides.
    Deleted,
}

/// The latest changes of what `world:anyone` may read, oldest first.
#[derive(Clone, Debug, Default)]
pub struct AclChanges {
    changes: VecDeque<(Revision, Path, AclChangeKind)>,
    forgotten_through: Revision,
}

impl AclChanges {
    /// No changes, for code that must return a reference.
    pub fn empty() -> &'static Self {
        static EMPTY: AclChanges =
            AclChanges { changes: VecDeque::new(), forgotten_through: Revision::ZERO };
        &EMPTY
    }

    pub(super) fn add(&mut self, revision: Revision, key: &Key, kind: AclChangeKind) {
        if self.changes.len() == MAX_ACL_CHANGES
            && let Some((oldest, ..)) = self.changes.pop_front()
        {
            self.forgotten_through = oldest;
        }
        self.changes.push_back((revision, Path::from_key(key), kind));
    }

    pub(crate) fn last_revision(&self) -> Revision {
        self.changes.back().map_or(Revision::ZERO, |(revision, ..)| *revision)
    }

    fn later_than(&self, after: Revision) -> impl Iterator<Item = (&Path, AclChangeKind)> {
        let later = self.changes.iter().rev().take_while(move |(revision, ..)| *revision > after);
        later.map(|(_, path, kind)| (path, *kind))
    }

    /// True if a watch cannot resume after this revision. The ACLs above its key do not matter.
    pub(super) fn interrupts(&self, watch: &Watch, after: Revision) -> bool {
        let is_watched = |path: &Path| path.starts_with(&watch.path) && watch.overlaps(path);
        self.forgotten_through > after || self.later_than(after).any(|(path, _)| is_watched(path))
    }

    /// A subtree with all keys that have become readable or unreadable after this revision.
    pub(crate) fn subtree_set_after(&self, after: Revision) -> Option<Path> {
        if self.forgotten_through > after {
            return Some(Path::root());
        }
        let set = self.later_than(after).filter(|(_, kind)| *kind == AclChangeKind::Set);
        let keys = set.map(|(path, _)| path.to_key());
        let top = keys.reduce(|top, key| common_ancestor_key(&top, &key).into())?;
        Some(Path::from_key(&top))
    }
}
