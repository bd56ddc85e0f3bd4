//! The tree, and the execution of commands.

pub(crate) mod apply_limits;
pub(crate) mod cost;
pub(crate) mod indexes;
pub(crate) mod list;
pub(crate) mod node;
pub(crate) mod node_map;
pub(crate) mod sequential;
pub(crate) mod txn;

use super::codec::command::{self, CommandRef, KeyOp};
use super::expiry::earlier_timeouts::EarlierTimeouts;
use super::session::record::IssuingSession;
use super::snapshot::checkpoint::{CheckpointCursor, DirtyKeys};
use super::snapshot::format::is_internal_key;
use super::snapshot::frozen::FrozenSnapshot;
use super::watch::history::{History, MAX_EVENTS_PER_ENTRY};
use crate::api::{
    CommandError, Effect, Key, KeyValue, Owner, Path, Response, Stat, WriteResult, end_of_subtree,
    is_below, parent_key,
};
use crate::replica::application::Application;
use crate::types::{ConnId, Digest, EntryMeta, Payload, Revision, Version};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use apply_limits::{MAX_CREATED_PARENTS, MAX_KEYS_PER_DELETE};
use core::ops::Bound;
use indexes::{DerivedIndexes, wall_clock_expiry};
use node::Node;
use node_map::NodeMap;

/// Number of nodes that can be examined in the time it takes to change one node.
const SCANS_PER_CHANGE: usize = 8;

/// The metadata tree. The root always exists.
#[derive(Clone, Debug)]
pub struct Store {
    pub(super) nodes: NodeMap,
    /// Sum of the digests of all elements.
    pub(super) digest: Digest,
    /// Feature level of the ensemble.
    pub(super) feature_level: Version,
    /// Elements that are being loaded. The digest already includes them.
    pub(super) loaded_elements: Vec<(Key, Node)>,
    /// Approximate memory usage of all elements, in bytes.
    pub(super) memory_bytes: usize,
    /// Cost of the last command, measured in changed nodes.
    pub(super) apply_cost: usize,
    /// To generate a name with the next number, a command searches the existing names for the
    /// highest number. This field counts the examined names that have no suitable number.
    pub(super) skipped_names: usize,
    /// The command that is being applied.
    pub(super) current_command: Option<Payload>,
    /// Changes made by the last command. If there are more than [`MAX_EVENTS_PER_ENTRY`] changes,
    /// the last element stands for all further changes.
    pub(super) effects: Vec<Effect>,
    /// Recent changes, from which interrupted watches can resume.
    pub(super) history: History,
    /// If the last command was a duplicate, the revision at which the original command was applied.
    pub(super) original_revision: Option<Revision>,
    pub(super) indexes: DerivedIndexes,
    /// `None` outside of transactions.
    pub(super) undo_log: Option<UndoLog>,
    /// Keys changed since the last [`Application::begin_checkpoint`], possibly with duplicates.
    pub(super) dirty_keys: DirtyKeys,
    /// Changes that are being read for a checkpoint.
    pub(super) checkpoint: Option<CheckpointCursor>,
    /// Changes up to this revision belong to earlier checkpoints. `changed` contains the keys of
    /// all later changes.
    pub(super) checkpoint_revision: Revision,
    /// Revision of the last command applied, or of the loaded state.
    pub(super) last_revision: Revision,
    /// States that are frozen for snapshots.
    pub(super) frozen_snapshots: BTreeMap<ConnId, FrozenSnapshot>,
    pub(super) earlier_timeouts: EarlierTimeouts,
}

/// Data to roll back the current transaction.
#[derive(Clone, Debug, Default)]
pub(super) struct UndoLog {
    /// Versions of the changed nodes from before the transaction. `None` if a node was created.
    pub(super) old_nodes: Vec<(Key, Option<Node>)>,
    /// Number of changes, including repeated changes of the same node.
    pub(super) change_count: usize,
}

impl Store {
    /// Number of nodes, including the root.
    pub fn len(&self) -> usize {
        self.nodes.len() - self.indexes.internal_key_count
    }

    /// Feature level of the ensemble, on which the effect of commands can depend.
    pub const fn feature_level(&self) -> Version {
        self.feature_level
    }

    /// Number of open sessions.
    pub fn session_count(&self) -> usize {
        self.indexes.session_count()
    }

    /// True if only the root exists.
    pub fn is_empty(&self) -> bool {
        self.len() == 1
    }

    /// Revision of the last command applied, or of the loaded state.
    pub(super) fn last_revision(&self) -> Revision {
        self.last_revision
    }

    /// Records that the state store already has all changes up to this revision.
    pub(super) fn mark_loaded(&mut self, revision: Revision) {
        self.last_revision = self.last_revision.max(revision);
        self.checkpoint_revision = self.last_revision;
    }

    /// Applies a committed command, and returns its result. `meta` is the revision and time of the
    /// command's log entry. This release must [support](App::knows) the command.
    pub fn apply_command(&mut self, meta: EntryMeta, command: &[u8]) -> Response {
        debug_assert!(meta.revision > self.last_revision, "entries are applied in their order");
        (self.last_revision, self.history.last_entry_time) = (meta.revision, meta.time);
        (self.apply_cost, self.skipped_names) = (1, 0);
        self.original_revision = None;
        self.effects.clear();
        match command::decode_trusted(command) {
            Ok((None, decoded)) => self.dispatch(meta, decoded, None),
            Ok((Some(seq), decoded)) => self.apply_sequenced(meta, seq, decoded),
            // A replica never logs a command that its release does not support: see `zab::Knows`.
            Err(_) => unreachable!("a command was committed that this release does not know"),
        }
    }

    pub(super) fn dispatch(
        &mut self,
        meta: EntryMeta,
        decoded: CommandRef<'_>,
        issuer: Option<IssuingSession>,
    ) -> Response {
        match decoded {
            CommandRef::Key(path, op) => Response::Written(self.apply_key_op(meta, path, op)),
            CommandRef::Txn(txn) => Response::Txn(self.apply_txn(meta, &txn, issuer)),
            CommandRef::Session(command) => self.apply_session_command(meta, command),
        }
    }

    fn apply_key_op(&mut self, meta: EntryMeta, path: &str, op: KeyOp<'_>) -> WriteResult {
        self.check_writable(path, !matches!(op, KeyOp::Add(_) | KeyOp::Set(_)))?;
        let key = Key::from_path(path);
        match op {
            KeyOp::Add(value) => self.add_node(meta, &key, value, Owner::None),
            KeyOp::Set(value) => self.put_node(meta, &key, value),
            KeyOp::Delete => self.delete_node(meta, &key, None),
            KeyOp::DeleteRecursive(max_keys) => {
                self.delete_node(meta, &key, Some(max_keys as usize))
            }
            KeyOp::Clear(max_keys) => self.clear_subtree(meta, &key, max_keys as usize),
            KeyOp::Reap(created) => self.delete_if_expired(meta, &key, created),
        }
    }

    /// Refuses changes to reserved keys, and the deletion of the root.
    pub(super) fn check_writable(&self, path: &str, is_delete: bool) -> Result<(), CommandError> {
        match path {
            "" if is_delete => Err(CommandError::RootNotDeletable),
            path if is_reserved(path) => Err(CommandError::Reserved),
            _ => Ok(()),
        }
    }

    /// Creates a node. Fails if the node exists.
    pub(super) fn add_node(
        &mut self,
        meta: EntryMeta,
        key: &Key,
        value: &[u8],
        owner: Owner,
    ) -> WriteResult {
        match self.nodes.contains_key(key) {
            true => Err(CommandError::Exists),
            false => self.create_with_parents(meta, key, value, owner),
        }
    }

    /// Sets the value of a node. Creates the node if it does not exist.
    pub(super) fn put_node(&mut self, meta: EntryMeta, key: &Key, value: &[u8]) -> WriteResult {
        match self.set_value(meta, key, value) {
            Some(stat) => Ok(stat),
            None => self.create_with_parents(meta, key, value, Owner::None),
        }
    }

    /// Creates a node and its missing parents.
    fn create_with_parents(
        &mut self,
        meta: EntryMeta,
        key: &Key,
        value: &[u8],
        owner: Owner,
    ) -> WriteResult {
        if let Owner::Session(session) = owner
            && self.indexes.ephemeral_key_count(session) >= MAX_KEYS_PER_DELETE as usize
        {
            // When a session ends, a single command deletes all its ephemeral keys. So their number
            // is limited.
            return Err(CommandError::TooManyKeys);
        }
        let mut missing = Vec::new();
        let mut child: &str = key;
        while let Some(parent) = parent_key(child) {
            // Fails if the closest existing ancestor is ephemeral. The command has not changed the
            // tree yet, so there is nothing to undo.
            if self.update_child_count(meta, parent, |children| children.saturating_add(1))? {
                break;
            }
            missing.push(parent);
            if missing.len() > MAX_CREATED_PARENTS {
                return Err(CommandError::NoParent);
            }
            child = parent;
        }
        let stat = Stat::for_new_node(meta);
        for parent in missing.into_iter().rev() {
            let stat = stat.with_child_count(meta.revision, 1);
            self.insert_element(parent.into(), b"", stat);
        }
        let stat = Stat { owner, ..stat };
        self.insert_element(key.clone(), value, stat);
        Ok(stat)
    }

    /// Deletes an expired node, if it was created at the revision `created`.
    fn delete_if_expired(&mut self, meta: EntryMeta, key: &Key, created: Revision) -> WriteResult {
        let stat = self.nodes.get(key).map(Node::stat).ok_or(CommandError::NotFound)?;
        let is_expired = wall_clock_expiry(&stat).is_some_and(|expires_at| expires_at <= meta.time);
        if stat.created != created || !is_expired {
            return Err(CommandError::CheckFailed);
        }
        self.delete_node(meta, key, None)
    }

    /// Deletes a node and all nodes below it. Fails if there are more than `max_keys` nodes below
    /// it. With `None`, the node must have no children.
    pub(super) fn delete_node(
        &mut self,
        meta: EntryMeta,
        key: &Key,
        max_keys: Option<usize>,
    ) -> WriteResult {
        let stat = match self.nodes.get(key) {
            Some(node) => node.stat(),
            None => return Err(CommandError::NotFound),
        };
        if stat.children > 0 {
            let max_keys = max_keys.ok_or(CommandError::HasChildren)?;
            let descendants: Vec<Key> = self
                .nodes
                .range::<[u8], _>((Bound::Excluded(key.as_bytes()), Bound::Unbounded))
                .map(|(descendant, _)| descendant.clone())
                .take_while(|descendant| is_below(descendant, key))
                .take(max_keys.saturating_add(1))
                .collect();
            if descendants.len() > max_keys {
                self.apply_cost += descendants.len() / SCANS_PER_CHANGE;
                return Err(CommandError::TooManyKeys);
            }
            for key in descendants.into_iter().rev() {
                self.remove_element(&key);
            }
        }
        self.remove_element(key);
        self.decrement_parent_count(meta, key);
        Ok(stat)
    }

    /// Deletes the last nodes of a subtree: at most `max_keys`, but at least one. Children sort
    /// after their parent, so no remaining node loses its parent.
    fn clear_subtree(&mut self, meta: EntryMeta, key: &Key, max_keys: usize) -> WriteResult {
        let Some(stat) = self.nodes.get(key).map(Node::stat) else {
            return Err(CommandError::NotFound);
        };
        let end = end_of_subtree(key);
        let bounds = (Bound::Included(key.as_bytes()), Bound::Excluded(end.as_bytes()));
        let tail_keys = self.nodes.range::<[u8], _>(bounds).rev().map(|(key, _)| key.clone());
        let tail_keys: Vec<Key> = tail_keys.take(max_keys.max(1)).collect();
        self.remove_nodes(meta, &tail_keys);
        if self.nodes.contains_key(key) { Err(CommandError::PartiallyDeleted) } else { Ok(stat) }
    }

    /// Removes the nodes with the keys `keys`. If one of these nodes has children, `keys` must also
    /// contain the keys of all its children.
    pub(super) fn remove_nodes(&mut self, meta: EntryMeta, keys: &[Key]) {
        for key in keys {
            self.remove_element(key);
        }
        // Updates the child counts of the remaining parents. Each parent is updated once for all
        // its removed children.
        let mut removed_by_parent: BTreeMap<&str, u64> = BTreeMap::new();
        let parents = keys.iter().map(|key| parent_key(key)).collect::<Vec<_>>();
        for siblings in parents.chunk_by(|a, b| a == b) {
            if let Some(Some(parent)) = siblings.first()
                && self.nodes.get_by_str(parent).is_some()
            {
                *removed_by_parent.entry(parent).or_default() += siblings.len() as u64;
            }
        }
        for (parent, removed) in removed_by_parent {
            let updated =
                self.update_child_count(meta, parent, |children| children.saturating_sub(removed));
            assert!(updated == Ok(true), "a node had no parent");
        }
    }

    fn decrement_parent_count(&mut self, meta: EntryMeta, key: &Key) {
        if let Some(parent) = parent_key(key) {
            let updated =
                self.update_child_count(meta, parent, |children| children.saturating_sub(1));
            assert!(updated == Ok(true), "a node had no parent");
        }
    }

    // Commands change nodes only through the functions below. These functions also update all data
    // that depends on the nodes, such as the digest.

    /// Sets the value of a node, and returns its new stat. `None` if the node does not exist.
    fn set_value(&mut self, meta: EntryMeta, key: &Key, value: &[u8]) -> Option<Stat> {
        let node = self.nodes.get_mut(key)?;
        node.prefetch();
        let before = node.stat();
        let old = (needs_undo_copy(self.undo_log.as_ref(), self.last_revision, Some(&before))
            || needs_frozen_copy(&self.frozen_snapshots, self.checkpoint.as_ref(), key, &before))
        .then(|| node.clone());
        let after = before.after_set(meta);
        self.digest = self.digest.minus(node.digest());
        self.memory_bytes = self.memory_bytes.saturating_sub(node.heap_bytes());
        node.set(key.as_bytes(), value, after);
        self.memory_bytes += node.heap_bytes();
        self.digest = self.digest.plus(node.digest());
        self.update_indexes(key, Some(&before), Some(&after));
        self.record_change(key, Some(&before), old);
        let versions = (Some(before.version), Some(after.version));
        self.record_effect(key, versions, (&after, Some(value)));
        Some(after)
    }

    /// Replaces a node's number of children with the result of `update`, which receives the current
    /// number. Returns false if the node does not exist.
    ///
    /// Fails without a change if an ephemeral node would get a child.
    fn update_child_count(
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
        let old = (needs_undo_copy(self.undo_log.as_ref(), self.last_revision, Some(&before))
            || needs_frozen_copy(&self.frozen_snapshots, self.checkpoint.as_ref(), key, &before))
        .then(|| node.clone());
        self.digest = self.digest.minus(node.digest());
        self.memory_bytes = self.memory_bytes.saturating_sub(node.heap_bytes());
        node.set_stat(key.as_bytes(), after);
        self.memory_bytes += node.heap_bytes();
        self.digest = self.digest.plus(node.digest());
        self.update_indexes(key, Some(&before), Some(&after));
        self.record_change(key, Some(&before), old);
    }

    /// Writes an element that is not a node, such as a session. Watches do not report this change.
    pub(super) fn put_internal(&mut self, meta: EntryMeta, key: &Key, value: &[u8]) {
        if self.set_value(meta, key, value).is_none() {
            self.insert_element(key.clone(), value, Stat::for_new_node(meta));
        }
    }

    fn insert_element(&mut self, key: Key, value: &[u8], stat: Stat) {
        let node = Node::new(&key, value, stat);
        self.digest = self.digest.plus(node.digest());
        self.memory_bytes += element_bytes(&key, &node);
        self.record_change(&key, None, None);
        self.update_indexes(&key, None, Some(&stat));
        self.record_effect(&key, (None, Some(stat.version)), (&stat, Some(value)));
        let old = self.nodes.insert(key, node);
        assert!(old.is_none(), "a node was made that existed");
    }

    pub(super) fn remove_element(&mut self, key: &Key) {
        let Some(old) = self.nodes.remove(key) else { return };
        self.digest = self.digest.minus(old.digest());
        self.memory_bytes = self.memory_bytes.saturating_sub(element_bytes(key, &old));
        let stat = old.stat();
        self.update_indexes(key, Some(&stat), None);
        self.record_effect(key, (Some(stat.version), None), (&stat, None));
        self.record_change(key, Some(&stat), Some(old));
    }

    /// Updates the derived indexes after an element was added, changed or removed.
    pub(super) fn update_indexes(
        &mut self,
        key: &Key,
        before: Option<&Stat>,
        after: Option<&Stat>,
    ) {
        let has_owner = |stat: &Option<&Stat>| stat.is_some_and(|stat| stat.owner != Owner::None);
        if has_owner(&before) || has_owner(&after) {
            before.into_iter().for_each(|stat| self.indexes.remove_key(key, stat));
            after.into_iter().for_each(|stat| self.indexes.add_key(key, stat));
        }
        if before.is_some() != after.is_some() && is_internal_key(key) {
            let count = self.indexes.internal_key_count;
            self.indexes.internal_key_count = if after.is_some() { count + 1 } else { count - 1 };
        }
    }

    fn record_effect(
        &mut self,
        key: &Key,
        (before, after): (Option<u64>, Option<u64>),
        (stat, value): (&Stat, Option<&[u8]>),
    ) {
        if is_internal_key(key) {
            return;
        }
        if self.effects.len() > MAX_EVENTS_PER_ENTRY {
            // There are too many changes to report one by one. So the last element of `effects` is
            // extended to a subtree that contains all further changes.
            return self.effects.last_mut().map_or((), |last| last.widen_to_cover(key));
        }
        // Most values are part of the command, which the log keeps in memory anyway. Sharing this
        // memory avoids a copy.
        let shared_slice =
            |value| self.current_command.as_ref().and_then(|command| command.subslice(value));
        let value = value.map(|value| shared_slice(value).unwrap_or_else(|| value.into()));
        let acl_id = stat.access.list;
        self.effects.push(Effect { key: key.clone(), before, after, access: acl_id, value });
    }

    /// Records a change for the next checkpoint. Keeps the node's old version for a rollback, and
    /// for snapshots and checkpoints that are being read.
    fn record_change(&mut self, key: &Key, before: Option<&Stat>, mut old: Option<Node>) {
        self.apply_cost += 1;
        if let (Some(before), Some(old)) = (before, &old) {
            self.frozen_snapshots
                .values_mut()
                .for_each(|snapshot| snapshot.save_old_version(key, before, old));
        }
        let needs_undo = needs_undo_copy(self.undo_log.as_ref(), self.last_revision, before);
        if let Some(checkpoint) =
            self.checkpoint.as_mut().filter(|it| it.needs_old_version(key, before))
        {
            checkpoint.save_old_version(key, if needs_undo { old.clone() } else { old.take() });
        }
        // The changes of a transaction are added to the next checkpoint only after the transaction
        // has succeeded.
        let Some(undo_log) = &mut self.undo_log else { return self.mark_dirty(key, before) };
        undo_log.change_count += 1;
        undo_log.old_nodes.extend(needs_undo.then(|| (key.clone(), old)));
    }

    /// Adds a changed key to the next checkpoint, unless the checkpoint already includes the key.
    pub(super) fn mark_dirty(&mut self, key: &Key, before: Option<&Stat>) {
        if before.is_none_or(|before| before.last_change() <= self.checkpoint_revision) {
            self.dirty_keys.push(key.clone());
        }
    }

    pub(super) fn get(&self, path: &Path) -> Option<KeyValue> {
        self.nodes.get(&path.to_key()).map(|node| KeyValue {
            path: path.clone(),
            value: Some(node.payload()),
            stat: node.stat(),
        })
    }
}

/// True if the key is reserved. `/zookeeper` and all keys below it are reserved, because ZooKeeper
/// clients expect the system nodes of a ZooKeeper server there.
fn is_reserved(path: &str) -> bool {
    path.strip_prefix("zookeeper").is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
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

/// Approximate memory usage of a node in bytes: its entry in the map, and its data on the heap.
pub(super) fn element_bytes(key: &Key, node: &Node) -> usize {
    /// Size of a map entry in bytes, including unused space in the map's B-tree nodes.
    const MAP_ENTRY_BYTES: usize = 64;
    MAP_ENTRY_BYTES + key.heap_bytes() + node.heap_bytes()
}

/// Two trees are equal if they have the same nodes and frozen states, and if the same changes
/// remain for the next checkpoint.
impl PartialEq for Store {
    fn eq(&self, other: &Self) -> bool {
        let dirty_keys =
            |tree: &Self| -> BTreeSet<Key> { tree.dirty_keys.keys().cloned().collect() };
        self.nodes == other.nodes
            && self.digest == other.digest
            && self.indexes == other.indexes
            && self.frozen_snapshots == other.frozen_snapshots
            && self.loaded_elements == other.loaded_elements
            && self.checkpoint == other.checkpoint
            && dirty_keys(self) == dirty_keys(other)
    }
}

impl Eq for Store {}

impl Default for Store {
    fn default() -> Self {
        Self::empty()
    }
}
