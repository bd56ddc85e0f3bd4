//! The only functions that change the map of elements. They also update everything that depends on
//! the elements: the digest, the indexes, the effects, the undo log, and the frozen states.

use super::node::{Node, element_bytes};
use super::{Store, UndoLog};
use crate::api::{CommandError, Effect, Key, Owner, Stat};
use crate::store::snapshot::checkpoint::CheckpointCursor;
use crate::store::snapshot::format::is_internal_key;
use crate::store::snapshot::frozen::FrozenSnapshot;
use crate::store::watch::history::MAX_EVENTS_PER_ENTRY;
use crate::types::{ConnId, EntryMeta, Revision};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem;

impl Store {
    /// Sets the value of a node, and returns its new stat. `None` if the node does not exist.
    pub(super) fn set_value(&mut self, meta: EntryMeta, key: &Key, value: &[u8]) -> Option<Stat> {
        let node = self.nodes.get_mut(key)?;
        let before = node.stat();
        let needs_copy = needs_undo_copy(self.undo_log.as_ref(), self.last_revision, Some(&before))
            || needs_frozen_copy(&self.frozen_snapshots, self.checkpoint.as_ref(), key, &before);
        let old = needs_copy.then(|| node.clone());
        let after = before.after_set(meta);
        self.digest = self.digest.minus(node.digest());
        self.memory_bytes = self.memory_bytes.saturating_sub(node.heap_bytes());
        node.set(key.as_bytes(), value, after);
        self.memory_bytes += node.heap_bytes();
        self.digest = self.digest.plus(node.digest());
        self.update_indexes(key, Some(&before), Some(&after));
        self.record_change(key, Some(&before), old);
        self.record_effect(key, Some(&before), Some(&after), Some(value));
        Some(after)
    }

    /// Replaces a node's number of children with the result of `update`, which receives the current
    /// number. Returns false if the node does not exist.
    ///
    /// Fails without a change if an ephemeral node would get a child.
    pub(super) fn update_child_count(
        &mut self,
        meta: EntryMeta,
        key: &str,
        update: impl FnOnce(u64) -> u64,
    ) -> Result<bool, CommandError> {
        let key = &Key::from(key);
        let Some(node) = self.nodes.get(key) else { return Ok(false) };
        let before = node.stat();
        let after = before.with_child_count(meta.revision, update(before.children));
        if matches!(before.owner, Owner::Session(_)) && after.children > 0 {
            return Err(CommandError::EphemeralParent);
        }
        self.set_stat(key, after);
        Ok(true)
    }

    /// Replaces the stat of an existing node.
    pub(super) fn set_stat(&mut self, key: &Key, after: Stat) {
        let Some(node) = self.nodes.get_mut(key) else { return };
        let before = node.stat();
        let needs_copy = needs_undo_copy(self.undo_log.as_ref(), self.last_revision, Some(&before))
            || needs_frozen_copy(&self.frozen_snapshots, self.checkpoint.as_ref(), key, &before);
        let old = needs_copy.then(|| node.clone());
        self.digest = self.digest.minus(node.digest());
        self.memory_bytes = self.memory_bytes.saturating_sub(node.heap_bytes());
        node.set_stat(key.as_bytes(), after);
        self.memory_bytes += node.heap_bytes();
        self.digest = self.digest.plus(node.digest());
        self.update_indexes(key, Some(&before), Some(&after));
        self.record_change(key, Some(&before), old);
    }

    /// Writes an element that is not a node, such as a session. Watches do not report this change.
    pub(crate) fn put_internal(&mut self, meta: EntryMeta, key: &Key, value: &[u8]) {
        if self.set_value(meta, key, value).is_none() {
            self.insert_element(key.clone(), value, Stat::for_new_node(meta));
        }
    }

    pub(super) fn insert_element(&mut self, key: Key, value: &[u8], stat: Stat) {
        let node = Node::new(&key, value, stat);
        self.digest = self.digest.plus(node.digest());
        self.memory_bytes += element_bytes(&key, &node);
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
        self.record_change(key, Some(&stat), Some(old));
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
        if before.is_some() != after.is_some() && is_internal_key(key) {
            let count = self.indexes.internal_key_count;
            self.indexes.internal_key_count = if after.is_some() { count + 1 } else { count - 1 };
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
        if self.effects.len() > MAX_EVENTS_PER_ENTRY {
            // There are too many changes to report one by one. So the last element of `effects` is
            // extended to a subtree that contains all further changes.
            if let Some(last) = self.effects.last_mut() {
                last.widen_to_cover(key);
            }
            return;
        }
        // Most values are part of the command, which the log keeps in memory anyway. Sharing this
        // memory avoids a copy.
        let shared_slice =
            |value| self.current_command.as_ref().and_then(|command| command.subslice(value));
        let value = value.map(|value| shared_slice(value).unwrap_or_else(|| value.into()));
        self.effects.push(Effect {
            key: key.clone(),
            before: before.map(|stat| stat.version),
            after: after.map(|stat| stat.version),
            access: after.or(before).map_or(0, |stat| stat.access.list),
            value,
            acls: None,
        });
    }

    /// Records a change for the next checkpoint. Keeps the node's old version for a rollback, and
    /// for snapshots and checkpoints that are being read.
    fn record_change(&mut self, key: &Key, before: Option<&Stat>, mut old: Option<Node>) {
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
    pub(super) fn mark_dirty(&mut self, key: &Key, before: Option<&Stat>) {
        if before.is_none_or(|before| before.last_change() <= self.checkpoint_revision) {
            self.dirty_keys.push(key.clone());
        }
    }

    /// Replaces the map with loaded elements, which must be sorted and already accounted for. The
    /// initial root remains unless they contain a root.
    pub(crate) fn install_elements(&mut self, elements: Vec<(Key, Node)>) {
        // Inserting the elements one by one would leave the B-tree half empty.
        let initial = mem::replace(&mut self.nodes, BTreeMap::from_iter(elements));
        for (key, node) in initial.iter() {
            if self.nodes.contains_key(key) {
                self.memory_bytes -= element_bytes(key, node);
            } else {
                self.nodes.insert(key.clone(), node.clone());
            }
        }
    }

    /// Undoes all changes of the transaction. Frozen states need no correction, since they already
    /// contain the versions that this function restores.
    pub(super) fn roll_back(&mut self) {
        self.effects.clear();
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
fn needs_undo_copy(undo_log: Option<&UndoLog>, revision: Revision, before: Option<&Stat>) -> bool {
    undo_log.is_some() && before.is_none_or(|before| before.last_change() < revision)
}

/// True if the node's current version must be kept for a snapshot or checkpoint.
fn needs_frozen_copy(
    snapshots: &BTreeMap<ConnId, FrozenSnapshot>,
    checkpoint: Option<&CheckpointCursor>,
    key: &Key,
    before: &Stat,
) -> bool {
    snapshots.values().any(|snapshot| snapshot.needs_old_version(key, before))
        || checkpoint.is_some_and(|checkpoint| checkpoint.needs_old_version(key, Some(before)))
}
