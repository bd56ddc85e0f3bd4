//! The only functions that change the map of elements. They also update everything that depends on
//! the elements: the digest, the indexes, the effects, the undo log, and the frozen states.

use super::acl_table::{AclTable, OPEN_ACL_ID};
use super::metadata::{NodeRevisions, PrivateStat};
use super::node::{Node, element_bytes};
use super::{Store, UndoLog};
use crate::api::{
    CommandError, Effect, EffectAcls, Key, Owner, Permissions, Stat, WriteResult,
    common_ancestor_key, parent_key,
};
use crate::store::snapshot::checkpoint::CheckpointCursor;
use crate::store::snapshot::format::is_internal_key;
use crate::store::snapshot::frozen::FrozenSnapshot;
use crate::store::watch::acl_changes::AclChangeKind;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;
use zabkeeper_core::types::{ConnId, EntryMeta, Revision};

/// Number of ancestors that can be looked up in the time it takes to change one node.
const ANCESTORS_PER_COST_UNIT: usize = 4;

impl Store {
    /// Sets the value of an element if `check` accepts its stat, and returns the new stat. `None`
    /// stands for null data.
    pub(super) fn set_value(
        &mut self,
        meta: EntryMeta,
        key: &Key,
        value: Option<&[u8]>,
        check: impl FnOnce(&Stat, &AclTable) -> Result<(), CommandError>,
    ) -> WriteResult {
        let node = self.nodes.get_mut(key).ok_or(CommandError::NotFound)?;
        let before = node.stat();
        check(&before, &self.indexes.acls)?;
        let revisions = node.revisions();
        let needs_copy =
            needs_undo_copy(self.undo_log.as_ref(), self.last_revision, Some(revisions))
                || needs_frozen_copy(
                    &self.frozen_snapshots,
                    self.checkpoint.as_ref(),
                    key,
                    revisions,
                );
        let old = needs_copy.then(|| node.clone());
        let after = Stat { null: value.is_none(), ..before.after_set(meta) };
        let value = value.unwrap_or_default();
        self.digest = self.digest.minus(node.digest());
        self.memory_bytes = self.memory_bytes.saturating_sub(node.heap_bytes());
        node.set(key.as_bytes(), value, after);
        self.max_value_bytes = self.max_value_bytes.max(value.len());
        self.memory_bytes += node.heap_bytes();
        self.digest = self.digest.plus(node.digest());
        self.update_indexes(key, Some(&before), Some(&after));
        self.record_change(key, Some(revisions), old);
        self.record_effect(key, Some(&before), Some(&after), Some(value));
        Ok(after)
    }

    /// Replaces the stat of a node with the result of `update`, and returns the new stat. Watches
    /// do not report this change.
    pub(super) fn update_stat(
        &mut self,
        key: &Key,
        update: impl FnOnce(&Stat, &AclTable) -> WriteResult,
    ) -> WriteResult {
        let node = self.nodes.get_mut(key).ok_or(CommandError::NotFound)?;
        let before = node.stat();
        let after = update(&before, &self.indexes.acls)?;
        let revisions = node.revisions();
        let needs_copy =
            needs_undo_copy(self.undo_log.as_ref(), self.last_revision, Some(revisions))
                || needs_frozen_copy(
                    &self.frozen_snapshots,
                    self.checkpoint.as_ref(),
                    key,
                    revisions,
                );
        let old = needs_copy.then(|| node.clone());
        self.digest = self.digest.minus(node.digest());
        self.memory_bytes = self.memory_bytes.saturating_sub(node.heap_bytes());
        node.set_stat(key.as_bytes(), after);
        if after.access != before.access {
            node.set_acl_changed(key.as_bytes(), self.last_revision);
            if Permissions::is_public(after.access.list)
                != Permissions::is_public(before.access.list)
            {
                self.changed_acls.push((key.clone(), AclChangeKind::Set));
            }
        }
        self.memory_bytes += node.heap_bytes();
        self.digest = self.digest.plus(node.digest());
        self.update_indexes(key, Some(&before), Some(&after));
        mutant!(AclChangeUntracked => if after.access != before.access { return Ok(after) });
        self.record_change(key, Some(revisions), old);
        Ok(after)
    }

    /// Writes an element that is not a node, such as a session. Watches do not report this change.
    pub(crate) fn put_internal(&mut self, meta: EntryMeta, key: &Key, value: &[u8]) {
        if self.set_value(meta, key, Some(value), |_, _| Ok(())).is_err() {
            let stat = Stat::for_new_node(meta);
            self.insert_element(key.clone(), value, stat, PrivateStat::default());
        }
    }

    pub(super) fn insert_element(
        &mut self,
        key: Key,
        value: &[u8],
        stat: Stat,
        private: PrivateStat,
    ) {
        let node = Node::with_private_stat(key.as_bytes(), value, stat, private);
        self.digest = self.digest.plus(node.digest());
        self.memory_bytes += element_bytes(&key, &node);
        self.max_value_bytes = self.max_value_bytes.max(value.len());
        self.record_change(&key, None, None);
        self.update_indexes(&key, None, Some(&stat));
        self.record_effect(&key, None, Some(&stat), Some(value));
        let old = self.nodes.insert(key, node);
        assert!(old.is_none(), "the new element existed already");
    }

    pub(crate) fn remove_element(&mut self, key: &Key) {
        let Some(old) = self.nodes.remove(key) else { return };
        self.digest = self.digest.minus(old.digest());
        self.memory_bytes = self.memory_bytes.saturating_sub(element_bytes(key, &old));
        let stat = old.stat();
        self.update_indexes(key, Some(&stat), None);
        self.record_effect(key, Some(&stat), None, None);
        if stat.children_version > 0 && !Permissions::is_public(stat.access.list) {
            self.changed_acls.push((key.clone(), AclChangeKind::Deleted));
        }
        self.record_change(key, Some(old.revisions()), Some(old));
    }

    /// Updates the derived indexes after an element was added, changed or removed.
    fn update_indexes(&mut self, key: &Key, before: Option<&Stat>, after: Option<&Stat>) {
        let has_owner = |stat: &Option<&Stat>| stat.is_some_and(|stat| stat.owner != Owner::None);
        if has_owner(&before) || has_owner(&after) {
            if let Some(stat) = before {
                self.indexes.remove_key(key, stat);
            }
            if let Some(stat) = after {
                self.indexes.add_key(key, stat);
            }
        }
        let acl_id = |stat: Option<&Stat>| stat.map_or(OPEN_ACL_ID, |stat| stat.access.list);
        if acl_id(before) != acl_id(after) {
            self.indexes.acls.move_user(acl_id(before), acl_id(after));
        }
        match (before, after) {
            (None, Some(_)) if is_internal_key(key) => self.indexes.internal_key_count += 1,
            (Some(_), None) if is_internal_key(key) => self.indexes.internal_key_count -= 1,
            (None, Some(_)) => self.indexes.long_names.add(key),
            (Some(_), None) => self.indexes.long_names.remove(key),
            _ => {}
        }
    }

    fn record_effect(
        &mut self,
        key: &Key,
        before: Option<&Stat>,
        after: Option<&Stat>,
        value: Option<&[u8]>,
    ) {
        if is_internal_key(key) {
            return;
        }
        // Most values are part of the command, which the log keeps in memory anyway. Sharing this
        // memory avoids a copy.
        let shared_slice =
            |value| self.current_command.as_ref().and_then(|command| command.subslice(value));
        let value = value.map(|value| shared_slice(value).unwrap_or_else(|| value.into()));
        let access = after.or(before).map_or(OPEN_ACL_ID, |stat| stat.access.list);
        let changes_parent = before.is_some() != after.is_some();
        let has_acls = !self.indexes.acls.is_empty();
        let acls = if has_acls { self.effect_acls(key, access, changes_parent) } else { None };
        self.effects.push(Effect {
            key: key.clone(),
            before: before.map(|stat| stat.version),
            after: after.map(|stat| stat.version),
            access,
            value,
            acls,
        });
    }

    /// The ACLs that decide who learns of a change. `None` if everybody may.
    fn effect_acls(
        &mut self,
        key: &Key,
        acl_id: u32,
        changes_parent: bool,
    ) -> Option<Arc<EffectAcls>> {
        let parent = parent_key(key).filter(|_| changes_parent).and_then(|it| self.node_by_str(it));
        let parent_acl_id = parent.map_or(OPEN_ACL_ID, |parent| parent.stat().access.list);
        let protected_ancestor_len = self.protected_ancestor_len(key);
        if Permissions::is_public(acl_id) && protected_ancestor_len.is_none() {
            return None;
        }
        let acl = |id| self.indexes.acls.get(id).clone();
        Some(Arc::new(EffectAcls {
            node: acl(acl_id),
            parent: acl(parent_acl_id),
            protected_ancestor_len,
        }))
    }

    /// See [`EffectAcls::protected_ancestor_len`]. A command can change thousands of keys with the
    /// same long chain of ancestors, so the search reuses the result of the previous change.
    fn protected_ancestor_len(&mut self, key: &Key) -> Option<usize> {
        let parent = parent_key(key)?;
        let has_same_acls = self.changed_acls.is_empty();
        let known = self.effects.last().filter(|_| has_same_acls).and_then(|previous| {
            let shared_len = common_ancestor_key(parent_key(&previous.key)?, parent).len();
            let found = previous.protected_ancestor_len();
            found.is_none_or(|len| len <= shared_len).then_some((shared_len, found))
        });
        let ancestors = core::iter::successors(Some(parent), |key| parent_key(key));
        for (depth, ancestor) in (1..).zip(ancestors) {
            if let Some((shared_len, found)) = known
                && ancestor.len() <= shared_len
            {
                return found;
            }
            self.apply_cost_in_nodes += usize::from(depth % ANCESTORS_PER_COST_UNIT == 0);
            if self.node_by_str(ancestor).is_some_and(|node| !node.is_public()) {
                return Some(ancestor.len());
            }
        }
        None
    }

    /// Records a change for the next checkpoint. Keeps the node's old version for a rollback, and
    /// for snapshots and checkpoints that are being read.
    fn record_change(&mut self, key: &Key, before: Option<NodeRevisions>, mut old: Option<Node>) {
        self.apply_cost_in_nodes += 1;
        if let (Some(before), Some(old)) = (before, &old) {
            for snapshot in self.frozen_snapshots.values_mut() {
                snapshot.save_old_version(key, before, old);
            }
        }
        let needs_undo = needs_undo_copy(self.undo_log.as_ref(), self.last_revision, before);
        if let Some(checkpoint) = &mut self.checkpoint
            && checkpoint.needs_old_version(key, before)
        {
            let copy = if needs_undo { old.clone() } else { old.take() };
            if let Some(copy) = copy {
                checkpoint.save_old_version(key, copy);
            }
        }
        // The changes of a transaction are added to the next checkpoint only after the transaction
        // has succeeded.
        let Some(undo_log) = &mut self.undo_log else {
            self.mark_dirty(key, before);
            return;
        };
        undo_log.change_count += 1;
        if needs_undo {
            undo_log.old_nodes.push((key.clone(), old));
        }
    }

    /// Adds a changed key to the next checkpoint, unless the checkpoint already includes the key.
    fn mark_dirty(&mut self, key: &Key, before: Option<NodeRevisions>) {
        if before.is_none_or(|before| before.last_change <= self.checkpoint_revision) {
            self.dirty_keys.push(key.clone());
        }
    }

    /// Replaces the map with loaded elements, which must be sorted and already accounted for. The
    /// initial root remains unless they contain a root.
    pub(crate) fn install_elements(&mut self, elements: Vec<(Key, Node)>) {
        let initial = mem::replace(&mut self.nodes, elements.into());
        for (key, node) in initial.iter() {
            if self.nodes.contains_key(key) {
                self.memory_bytes -= element_bytes(key, node);
            } else {
                self.nodes.insert(key.clone(), node.clone());
            }
        }
    }

    /// Ends the transaction, and adds its changes to the next checkpoint.
    pub(super) fn commit(&mut self) {
        for (key, old) in self.undo_log.take().unwrap_or_default().old_nodes {
            self.mark_dirty(&key, old.as_ref().map(Node::revisions));
        }
    }

    /// Undoes all changes of the transaction. Frozen states need no correction, since they already
    /// contain the versions that this function restores.
    pub(super) fn roll_back(&mut self) {
        self.effects.clear();
        self.changed_acls.clear();
        mutant!(UndoPart => drop(self.undo_log.as_mut().map(|undo| undo.old_nodes.pop())));
        for (key, old) in self.undo_log.take().unwrap_or_default().old_nodes.into_iter().rev() {
            let undone = match old {
                Some(old) => self.nodes.insert(key.clone(), old),
                None => self.nodes.remove(&key),
            };
            if let Some(undone) = undone {
                self.account_for_removed_element(&key, &undone);
            }
            if let Some(old) = self.nodes.get(&key).cloned() {
                self.account_for_added_element(&key, &old);
            }
        }
    }

    /// Adds an element to the digest, the memory usage and the indexes.
    pub(crate) fn account_for_added_element(&mut self, key: &Key, node: &Node) {
        self.digest = self.digest.plus(node.digest());
        self.memory_bytes += element_bytes(key, node);
        self.max_value_bytes = self.max_value_bytes.max(node.value().len());
        self.update_indexes(key, None, Some(&node.stat()));
    }

    fn account_for_removed_element(&mut self, key: &Key, node: &Node) {
        self.digest = self.digest.minus(node.digest());
        self.memory_bytes = self.memory_bytes.saturating_sub(element_bytes(key, node));
        self.update_indexes(key, Some(&node.stat()), None);
    }
}

/// True if a rollback needs the node's current version. Only the first change of a node in the
/// transaction at the revision `revision` saves it, although a parent changes with each new child.
fn needs_undo_copy(
    undo_log: Option<&UndoLog>,
    revision: Revision,
    before: Option<NodeRevisions>,
) -> bool {
    undo_log.is_some() && before.is_none_or(|before| before.last_change < revision)
}

/// True if the node's current version must be kept for a snapshot or checkpoint.
fn needs_frozen_copy(
    snapshots: &BTreeMap<ConnId, FrozenSnapshot>,
    checkpoint: Option<&CheckpointCursor>,
    key: &Key,
    before: NodeRevisions,
) -> bool {
    snapshots.values().any(|snapshot| snapshot.needs_old_version(key, before))
        || checkpoint.is_some_and(|checkpoint| checkpoint.needs_old_version(key, Some(before)))
}
