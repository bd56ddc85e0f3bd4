//! The listings of an [`AuthorizedTree`] that leave out what the caller may not see, instead of
//! failing. Leaving out a key is not a refusal, so the audit log does not report it.

use super::Store;
use super::access::{AuthorizedTree, ListedKey, Principal};
use super::node::Node;
use super::read::listing_start;
use crate::api::{
    AccessMode, CommandError, Key, Path, Permission, Permissions, end_of_subtree, is_below,
    parent_key,
};
use core::ops::Bound;
use zabkeeper_core::types::SessionId;

impl AuthorizedTree<'_, &Store> {
    /// The keys below `parent` and after `after`, in order, except those below an unreadable node.
    /// Without `recursive`, only the children. If `parent` is unreadable, only `parent` itself.
    pub(crate) fn read_subtree_partially<'t>(
        &'t self,
        parent: &'t Key,
        after: Option<&Path>,
        recursive: bool,
    ) -> Result<impl Iterator<Item = ListedKey<'t>>, CommandError> {
        self.require(Permission::Read, parent.as_bytes())?;
        let store = self.store;
        let is_listable = self.may_read(store.node(parent).ok_or(CommandError::NotFound)?);
        let nodes_after_subtree = move |top: &str| {
            let end = end_of_subtree(top);
            store.descendants_from(parent, Bound::Included(end.as_bytes()), recursive)
        };
        let after = after.map(Path::to_key);
        let after = after.as_deref();
        let mut nodes = match after.and_then(|after| self.topmost_unreadable(parent, after)) {
            Some(unreadable) => nodes_after_subtree(unreadable),
            None => store.descendants_from(parent, listing_start(parent, after), recursive),
        };
        let mut unreadable_parent = Some((parent, None));
        Ok(core::iter::from_fn(move || {
            if !is_listable {
                return unreadable_parent.take();
            }
            let (key, node) = nodes.next()?;
            if self.may_read(node) {
                return Some((key, Some(node)));
            }
            if node.stat().children > 0 {
                nodes = nodes_after_subtree(key);
            }
            Some((key, None))
        }))
    }

    /// The ephemeral keys of a session below `top` and after `after`, in order, except those whose
    /// parent the caller may not list. The session of another user is not found.
    pub(crate) fn read_session_keys<'t>(
        &'t self,
        session: SessionId,
        top: &'t Key,
        after: Option<&Path>,
    ) -> Result<impl Iterator<Item = ListedKey<'t>>, CommandError> {
        let store = self.store;
        let table = store.access();
        self.roles.require_user(table)?;
        let is_enforced = table.mode() == AccessMode::On;
        let is_hidden = is_enforced && !table.has_session_permission(self.roles.caller(), session);
        if is_hidden || store.get_session(session).is_none() {
            return Err(CommandError::NotFound);
        }
        let may_list = move |parent: &str| {
            (!is_enforced || self.is_granted(Permission::Read, parent.as_bytes()))
                && (store.indexes.acls.is_empty()
                    || store.node_by_str(parent).is_some_and(|node| self.may_read(node)))
        };
        let start = after.map_or_else(|| top.clone(), |after| after.to_key().max(top.clone()));
        let keys = store.indexes.ephemeral_keys_from(session, start.clone());
        Ok(keys
            .skip_while(move |key| **key == start)
            .take_while(move |key| is_below(key, top))
            .filter(move |key| parent_key(key).is_some_and(may_list))
            .map(move |key| (key, store.node(key).filter(|node| self.may_read(node)))))
    }

    /// The first unreadable node on the way from `parent`, which does not count, down to `key`.
    fn topmost_unreadable<'k>(&self, parent: &str, key: &'k str) -> Option<&'k str> {
        if self.store.indexes.acls.is_empty() {
            return None;
        }
        core::iter::successors(Some(key), |key| parent_key(key))
            .take_while(|key| is_below(key, parent))
            .filter(|key| self.store.node_by_str(key).is_some_and(|node| !self.may_read(node)))
            .last()
    }

    /// Only native clients have these listings, and all but admins count as `world:anyone`.
    fn may_read(&self, node: &Node) -> bool {
        node.has_open_acl()
            || matches!(self.checker.principal, Principal::System)
            || Permissions::of_anyone(node.stat().access.list).intersects(Permissions::READ)
    }
}
