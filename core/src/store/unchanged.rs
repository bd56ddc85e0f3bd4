//! Resumes interrupted watches whose keys have not changed, even if the history does not reach back
//! to the interruption.
//!
//! The metadata of a key shows whether the key has changed: it contains the revisions at which the
//! value was last set, and at which a child was last added or deleted.

use super::elements::FIRST_CHILD;
use super::history::LOOKED_AT;
use super::path::{is_below, parent_key};
use super::tree::Tree;
use super::watch::{Changes, Reach, Then, Watch};
use crate::words::Revision;
use alloc::vec::Vec;
use core::ops::Bound;

impl Tree {
    /// Returns the changes that a watch must report to a client that has received all changes up to
    /// `after`.
    pub(super) fn changes_since(&self, watch: &Watch, after: Option<Revision>) -> Changes {
        let changes = self.history.tell(watch, after);
        match after {
            Some(after) if changes.then == Then::Lost && self.is_unchanged(watch, after) => {
                Changes { told: Vec::new(), then: Then::Live }
            }
            _ => changes,
        }
    }

    /// True if the watched keys have certainly not changed since the revision `after`. False if
    /// they may have changed, or if there are too many keys to examine.
    fn is_unchanged(&self, watch: &Watch, after: Revision) -> bool {
        planted!(ResumeAfterUnknownChange => return true);
        let top = watch.path.key();
        let Some(node) = self.nodes.get(&top) else { return self.is_absent_since(&top, after) };
        let stat = node.stat();
        let same_children = stat.created <= after && stat.children_changed <= after;
        let same = match watch.reach {
            Reach::Node => return stat.modified <= after,
            Reach::Children => same_children,
            Reach::Subtree => same_children && stat.modified <= after,
        };
        // Skips sessions, which sort between the root and its first child.
        let first = match top.is_empty() {
            true => Bound::Included(FIRST_CHILD),
            false => Bound::Excluded(top.as_bytes()),
        };
        let below = (first, Bound::Unbounded);
        let below = self.nodes.range::<[u8], _>(below).take_while(|(key, _)| is_below(key, &top));
        let mut left = LOOKED_AT;
        same && below.into_iter().all(|(key, node)| {
            let stat = node.stat();
            left = left.saturating_sub(1);
            let covered = watch.reach == Reach::Subtree || parent_key(key) == Some(&*top);
            left > 0 && (!covered || stat.modified <= after && stat.children_changed <= after)
        })
    }

    /// Takes a key that does not exist. Returns true if the key certainly did not exist at the
    /// revision `after` either. This is certain if its closest existing ancestor existed at that
    /// revision, and has neither gained nor lost a child since.
    fn is_absent_since(&self, key: &str, after: Revision) -> bool {
        let mut above = parent_key(key);
        while let Some(parent) = above {
            if let Some(node) = self.nodes.search(parent) {
                let stat = node.stat();
                return stat.created <= after && stat.children_changed <= after;
            }
            above = parent_key(parent);
        }
        false
    }
}
