//! Resumes interrupted watches whose keys have not changed, even if the history does not reach back
//! to the interruption.
//!
//! The metadata of a key shows whether the key has changed: it contains the revisions at which the
//! value was last set, and at which a child was last added or deleted.

use super::history::MAX_CHANGES_SCANNED_PER_RESPONSE;
use crate::api::{CommandError, Key, Watch, WatchReport, WatchScope, WatchStatus, parent_key};
use crate::store::access::checker::RoleChecker;
use crate::store::tree::Store;
use crate::store::tree::access::{AuthorizedTree, Principal};
use crate::types::Revision;
use alloc::vec::Vec;

impl Store {
    /// Returns the changes that a watch must report to a client that has received all changes up to
    /// `after`.
    pub(crate) fn changes_since(
        &self,
        roles: &RoleChecker,
        watch: &Watch,
        after: Option<Revision>,
    ) -> Result<WatchReport, CommandError> {
        let tree = AuthorizedTree::new(self, roles, Principal::Anyone);
        let allowed = tree.require_watch(&watch.path.to_key());
        mutant!(UncheckedWatchHistory: allowed = if after.is_some() { Ok(()) } else { allowed });
        allowed?;
        let report = self.history.changes_after(watch, after);
        // The search may reach an ancestor that the caller cannot read. That only ends the search,
        // so it is not audited.
        let unaudited_roles = RoleChecker::new(roles.caller());
        let tree = AuthorizedTree::new(self, &unaudited_roles, Principal::Anyone);
        Ok(match after {
            Some(after)
                if report.status == WatchStatus::ChangesLost && tree.is_unchanged(watch, after) =>
            {
                WatchReport { changes: Vec::new(), status: WatchStatus::Live }
            }
            _ => report,
        })
    }
}

impl AuthorizedTree<'_, &Store> {
    /// True if the watched keys have certainly not changed since the revision `after`. False if
    /// they may have changed, if one of them is unreadable, or if there are too many to examine.
    fn is_unchanged(&self, watch: &Watch, after: Revision) -> bool {
        mutant!(ResumeAfterUnknownChange => return true);
        let watched_key = watch.path.to_key();
        let Ok(node) = self.read(&watched_key) else { return false };
        let Some(node) = node else {
            return self.is_absent_since(&watched_key, after);
        };
        let stat = node.stat();
        let has_same_children = stat.created <= after && stat.children_changed <= after;
        let is_top_unchanged = match watch.reach {
            WatchScope::Node => return stat.modified <= after,
            WatchScope::Children => has_same_children,
            WatchScope::Subtree => has_same_children && stat.modified <= after,
        };
        if !is_top_unchanged {
            return false;
        }
        let Ok(descendants) = self.read_subtree(&watched_key, None, true) else { return false };
        for (examined, listed) in (1..).zip(descendants) {
            let Ok((key, Some(node))) = listed else { return false };
            let is_covered =
                watch.reach == WatchScope::Subtree || parent_key(key) == Some(&*watched_key);
            if examined >= MAX_CHANGES_SCANNED_PER_RESPONSE
                || is_covered && node.stat().last_change() > after
            {
                return false;
            }
        }
        true
    }

    /// Takes a key that does not exist. Returns true if the key certainly did not exist at the
    /// revision `after` either. This is certain if its closest existing ancestor existed at that
    /// revision, and has neither gained nor lost a child since.
    fn is_absent_since(&self, key: &str, after: Revision) -> bool {
        let mut ancestor = parent_key(key);
        while let Some(parent) = ancestor {
            let Ok(node) = self.read(&Key::from(parent)) else { return false };
            if let Some(node) = node {
                let stat = node.stat();
                return stat.created <= after && stat.children_changed <= after;
            }
            ancestor = parent_key(parent);
        }
        false
    }
}
