//! Watches: which changes a client wants, and how they are reported.

use super::effects::Effect;
use super::key::Key;
use super::path::{Path, is_below, parent_key};
use alloc::sync::Arc;
use alloc::vec::Vec;
use zabkeeper_core::types::Revision;

/// The changes that a client wants to receive.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Watch {
    /// Path of the watched key, which need not exist.
    pub path: Path,
    /// Which keys are watched: the key itself, its children, or its subtree.
    pub scope: WatchScope,
    /// Whether reports include the new values.
    pub values: bool,
}

/// Scope of a watch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum WatchScope {
    /// Only the key itself.
    Node,
    /// The children, without the key itself.
    Children,
    /// The key and all keys below it.
    Subtree,
}

/// Changes that one log entry made to the watched keys. The entry contains a single command or a
/// whole transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RevisionChanges {
    /// Revision of the log entry.
    pub revision: Revision,
    /// The changes, ordered so that parents are created before their children, and deleted after
    /// them. All watches that report the changes share this list.
    pub effects: Arc<[Effect]>,
}

/// A report of a watch. The reports skip no change, unless `status` is
/// [`WatchStatus::ChangesLost`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WatchReport {
    /// Changes since the last report, oldest first. The list is empty if the report is a heartbeat,
    /// or only says how the watch continues.
    pub changes: Vec<RevisionChanges>,
    /// How the watch continues.
    pub status: WatchStatus,
}

/// How a watch continues after a report.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum WatchStatus {
    /// The watch is active, and reports further changes when they happen.
    Live,
    /// The watch has ended. To receive the changes after the last reported revision, the client
    /// must set the watch again.
    MustResume,
    /// The watch is active, but the replica no longer has all changes that the client missed. The
    /// client must read the current state.
    ChangesLost,
}

impl Watch {
    /// True if the watch can report changes of `subtree` or of a key below `subtree`.
    pub fn overlaps(&self, subtree: &Path) -> bool {
        let covers_from_above = || match self.scope {
            WatchScope::Node => false,
            WatchScope::Children => subtree.parent().as_ref() == Some(&self.path),
            WatchScope::Subtree => subtree.starts_with(&self.path),
        };
        self.path.starts_with(subtree) || covers_from_above()
    }

    /// Selects the changes that the watch covers, and that everybody may read. Omits the new values
    /// unless the watch asks for them.
    pub fn filter_effects(&self, effects: &Arc<[Effect]>) -> Arc<[Effect]> {
        let watched_key = self.path.to_key();
        let is_covered = |effect: &Effect| {
            self.scope.covers(&watched_key, &effect.key) && effect.is_public_in(&self.path)
        };
        let covers_all = effects.iter().all(is_covered);
        if covers_all && (self.values || effects.iter().all(|effect| effect.value.is_none())) {
            return effects.clone();
        }
        let covered = effects.iter().filter(|effect| is_covered(effect));
        let to_reported =
            |effect: &Effect| if self.values { effect.clone() } else { effect.without_value() };
        covered.map(to_reported).collect()
    }
}

impl WatchScope {
    /// True if a watch on `watched_key` covers `key`.
    pub(crate) fn covers(self, watched_key: &Key, key: &Key) -> bool {
        match self {
            Self::Node => key == watched_key,
            Self::Children => parent_key(key) == Some(watched_key),
            Self::Subtree => key == watched_key || is_below(key, watched_key),
        }
    }
}
