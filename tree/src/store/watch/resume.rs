//! Starts and resumes watches, with the permissions that their callers have now.
//!
//! A watch whose keys have not changed resumes even if the history does not reach back to the
//! interruption. The metadata of a key shows whether the key has changed: it contains the revisions
//! at which the value and the ACL were last set, and at which a child was last added or deleted.

use super::acl_changes::AclChangeKind;
use super::history::{MAX_CHANGES_SCANNED_PER_RESPONSE, Visibility};
use super::history_block::EffectRef;
use crate::api::{CommandError, Key, Watch, WatchReport, WatchScope, WatchStatus, parent_key};
use crate::store::access::checker::RoleChecker;
use crate::store::tree::Store;
use crate::store::tree::access::{AuthorizedTree, Principal};
use alloc::vec::Vec;
use core::ops::Bound;
use zabkeeper_core::types::Revision;

/// Maximum number of ACLs that are looked up for one response. A watch that needs more has a gap.
const MAX_ACL_LOOKUPS_PER_RESPONSE: usize = 32 * MAX_CHANGES_SCANNED_PER_RESPONSE;

impl Store {
    /// Returns the changes that a watch must report to a client that has received all changes up to
    /// `after`. If `after` is `None`, the client wants only future changes.
    pub(crate) fn changes_since(
        &self,
        roles: &RoleChecker,
        principal: Principal<'_>,
        watch: &Watch,
        after: Option<Revision>,
    ) -> Result<WatchReport, CommandError> {
        let tree = AuthorizedTree::new(self, roles, principal);
        let key = watch.path.to_key();
        let allowed = tree.require_watch(&key).and_then(|()| tree.read(&key).map(drop));
        mutant!(UncheckedWatchHistory: allowed = if after.is_some() { Ok(()) } else { allowed });
        allowed?;
        let without_changes = |status| WatchReport { changes: Vec::new(), status };
        let Some(after) = after else { return Ok(without_changes(WatchStatus::Live)) };
        // The history can contain protected keys even if the tree no longer does.
        let is_interrupted = self.history.acl_changes.interrupts(watch, after);
        mutant!(HistoryIgnoresLaterAcl: is_interrupted = false);
        let report = if self.access().bypasses_acls(roles.caller()) {
            self.history.changes_after(watch, after, |_, _| Visibility::Reported)
        } else if is_interrupted {
            None
        } else {
            let mut lookups_left = MAX_ACL_LOOKUPS_PER_RESPONSE;
            self.history.changes_after(watch, after, |revision, effect| {
                self.public_visibility(&key, revision, effect, &mut lookups_left)
            })
        };
        Ok(report.unwrap_or_else(|| {
            // The search may reach an ancestor that the caller cannot read. That only ends the
            // search, so it is not audited.
            let unaudited_roles = RoleChecker::new(roles.caller());
            let tree = AuthorizedTree::new(self, &unaudited_roles, principal);
            let is_unchanged = tree.is_unchanged(watch, after);
            without_changes(if is_unchanged { WatchStatus::Live } else { WatchStatus::ChangesLost })
        }))
    }

    /// Decides about a past change, if no key between it and the watched key has become readable or
    /// unreadable since. One may still have been replaced by a protected key.
    fn public_visibility(
        &self,
        watched_key: &Key,
        revision: Revision,
        effect: &EffectRef<'_>,
        lookups_left: &mut usize,
    ) -> Visibility {
        if !effect.is_public() {
            return Visibility::Omitted;
        }
        if !self.has_acls() {
            return Visibility::Reported;
        }
        let keys = core::iter::successors(Some(&*effect.key), |key| parent_key(key));
        for key in keys.take_while(|key| key.len() > watched_key.len()) {
            let Some(left) = lookups_left.checked_sub(1) else { return Visibility::Lost };
            *lookups_left = left;
            if let Some(node) = self.all_elements().get(&key.into()).filter(|it| !it.is_public()) {
                mutant!(HistoryIgnoresLaterAcl => if key.len() == effect.key.len() { continue });
                let was_protected = node.stat().created < revision;
                return if was_protected { Visibility::Omitted } else { Visibility::Lost };
            }
        }
        Visibility::Reported
    }

    /// A checkpoint does not contain the changes of ACLs, so this finds all that may have happened
    /// during the loaded history.
    pub(crate) fn restore_acl_changes(&mut self) {
        let start = self.history.start_revision();
        if start >= self.last_revision() {
            return;
        }
        let nodes = self.all_elements().iter_from(Bound::Unbounded);
        let set = nodes.map(|(key, node)| (node.private_stat().acl_changed, key));
        let set = set.filter(|(revision, _)| *revision > start).map(|(at, key)| (at, key.clone()));
        let mut changes: Vec<_> = set.chain(self.history.protected_deletions()).collect();
        changes.sort_unstable();
        for (revision, key) in changes {
            self.history.acl_changes.add(revision, &key, AclChangeKind::Set);
        }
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
        if node.private_stat().acl_changed > after {
            return false;
        }
        let stat = node.stat();
        let has_same_children = stat.created <= after && stat.children_changed <= after;
        let is_top_unchanged = match watch.scope {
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
                watch.scope == WatchScope::Subtree || parent_key(key) == Some(&*watched_key);
            if examined >= MAX_CHANGES_SCANNED_PER_RESPONSE
                || is_covered && node.revisions().last_change > after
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
