//! Resumes interrupted watches whose keys have not changed, even if the history does not reach back
//! to the interruption.
//!
//! The metadata of a key shows whether the key has changed: it contains the revisions at which the
//! value was last set, and at which a child was last added or deleted.

use super::history::MAX_SCANNED_PER_ANSWER;
use crate::api::{Watch, WatchReport, WatchScope, WatchStatus, is_below, parent_key};
use crate::store::snapshot::format::FIRST_CHILD_KEY;
use crate::store::tree::Store;
use crate::types::Revision;
use alloc::vec::Vec;
use core::ops::Bound;

impl Store {
    /// Returns the changes that a watch must report to a client that has received all changes up to
    /// `after`.
    pub(crate) fn changes_since(&self, watch: &Watch, after: Option<Revision>) -> WatchReport {
        let report = self.history.changes_after(watch, after);
        match after {
            Some(after)
                if report.status == WatchStatus::ChangesLost && self.is_unchanged(watch, after) =>
            {
                WatchReport { changes: Vec::new(), status: WatchStatus::Live }
            }
            _ => report,
        }
    }

    /// True if the watched keys have certainly not changed since the revision `after`. False if
    /// they may have changed, or if there are too many keys to examine.
    fn is_unchanged(&self, watch: &Watch, after: Revision) -> bool {
        mutant!(ResumeAfterUnknownChange => return true);
        let watched_key = watch.path.to_key();
        let Some(node) = self.nodes.get(&watched_key) else {
            return self.is_absent_since(&watched_key, after);
        };
        let stat = node.stat();
        let has_same_children = stat.created <= after && stat.children_changed <= after;
        let is_root_unchanged = match watch.reach {
            WatchScope::Node => return stat.modified <= after,
            WatchScope::Children => has_same_children,
            WatchScope::Subtree => has_same_children && stat.modified <= after,
        };
        // Skips sessions, which sort between the root and its first child.
        let first = match watched_key.is_empty() {
            true => Bound::Included(FIRST_CHILD_KEY),
            false => Bound::Excluded(watched_key.as_bytes()),
        };
        let descendants = (first, Bound::Unbounded);
        let descendants = self
            .nodes
            .range::<[u8], _>(descendants)
            .take_while(|(key, _)| is_below(key, &watched_key));
        let mut scan_budget = MAX_SCANNED_PER_ANSWER;
        is_root_unchanged
            && descendants.into_iter().all(|(key, node)| {
                let stat = node.stat();
                scan_budget = scan_budget.saturating_sub(1);
                let is_covered =
                    watch.reach == WatchScope::Subtree || parent_key(key) == Some(&*watched_key);
                scan_budget > 0
                    && (!is_covered || stat.modified <= after && stat.children_changed <= after)
            })
    }

    /// Takes a key that does not exist. Returns true if the key certainly did not exist at the
    /// revision `after` either. This is certain if its closest existing ancestor existed at that
    /// revision, and has neither gained nor lost a child since.
    fn is_absent_since(&self, key: &str, after: Revision) -> bool {
        let mut ancestor = parent_key(key);
        while let Some(parent) = ancestor {
            if let Some(node) = self.nodes.get_by_str(parent) {
                let stat = node.stat();
                return stat.created <= after && stat.children_changed <= after;
            }
            ancestor = parent_key(parent);
        }
        false
    }
}
