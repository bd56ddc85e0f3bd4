//! The tree, and the execution of commands.

pub(super) mod apply_limits;
pub(super) mod cost;
pub(super) mod indexes;
pub(super) mod list;
pub(super) mod node;
mod read;
mod sequential;
mod txn;
pub(super) mod view;
mod write;

use super::codec::command::{self, CommandRef, KeyOp};
use super::expiry::earlier_timeouts::EarlierTimeouts;
use super::session::record::IssuingSession;
use super::snapshot::checkpoint::{CheckpointCursor, DirtyKeys};

use super::snapshot::frozen::FrozenSnapshot;
use super::watch::history::History;
use crate::api::{
    CommandError, Effect, Key, Owner, Path, Response, Stat, WriteResult, end_of_subtree, is_below,
    parent_key,
};

use crate::types::{ConnId, Digest, EntryMeta, Payload, Revision, SessionId, Version};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use apply_limits::{MAX_CREATED_PARENTS, MAX_KEYS_PER_DELETE};
use core::ops::Bound;
use indexes::{DerivedIndexes, wall_clock_expiry};
use node::{Node, element_bytes};

/// Number of nodes that can be examined in the time it takes to change one node.
const NODE_SCANS_PER_COST_UNIT: usize = 8;

/// The metadata tree. The root always exists.
#[derive(Clone, Debug)]
pub struct Store {
    /// All elements. `read.rs` and `write.rs` are the way to them for code outside this folder.
    nodes: BTreeMap<Key, Node>,
    /// Sum of the digests of all elements.
    pub(super) digest: Digest,
    /// Feature level of the ensemble.
    pub(super) feature_level: Version,
    /// Elements that are being loaded. The digest already includes them.
    pub(super) loaded_elements: Vec<(Key, Node)>,
    /// Approximate memory usage of all elements, in bytes.
    pub(super) memory_bytes: usize,
    /// Cost of the last command, measured in changed nodes.
    pub(super) apply_cost_in_nodes: usize,
    /// To generate a name with the next number, a command searches the existing names for the
    /// highest number. This field counts the examined names that have no suitable number.
    suffix_search_skip_count: usize,
    /// The command that is being applied.
    pub(super) current_command: Option<Payload>,
    /// Changes made by the last command. If there are more than `MAX_EVENTS_PER_ENTRY` changes,
    /// the last element stands for all further changes.
    pub(super) effects: Vec<Effect>,
    /// Recent changes, from which interrupted watches can resume.
    pub(super) history: History,
    /// If the last command was a duplicate, the revision at which the original command was applied.
    pub(super) duplicate_of_revision: Option<Revision>,
    pub(super) indexes: DerivedIndexes,
    /// `None` outside of transactions.
    undo_log: Option<UndoLog>,
    /// Keys changed since the last checkpoint began, possibly with duplicates.
    pub(super) dirty_keys: DirtyKeys,
    /// Changes that are being read for a checkpoint.
    pub(super) checkpoint: Option<CheckpointCursor>,
    /// Changes up to this revision belong to earlier checkpoints. `dirty_keys` contains the keys of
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
struct UndoLog {
    /// Versions of the changed nodes from before the transaction. `None` if a node was created.
    old_nodes: Vec<(Key, Option<Node>)>,
    /// Number of changes, including repeated changes of the same node.
    change_count: usize,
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

    /// The sessions that have ephemeral keys, with the paths of these keys.
    pub fn ephemeral_keys(
        &self,
    ) -> impl ExactSizeIterator<Item = (SessionId, impl ExactSizeIterator<Item = Path>)> {
        let by_session = self.indexes.ephemeral_keys_by_session().iter();
        by_session.map(|(session, keys)| (*session, keys.iter().map(|key| Path::from_key(key))))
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
    /// command's log entry. This release must
    /// [support](crate::replica::application::Application::supports) the command.
    pub fn apply_command(&mut self, meta: EntryMeta, command: &[u8]) -> Response {
        debug_assert!(meta.revision > self.last_revision, "entries are applied in their order");
        self.last_revision = meta.revision;
        self.history.last_entry_time = meta.time;
        self.apply_cost_in_nodes = 1;
        self.suffix_search_skip_count = 0;
        self.duplicate_of_revision = None;
        self.effects.clear();
        match command::decode_trusted(command) {
            Ok((None, decoded)) => self.dispatch(meta, decoded, None),
            Ok((Some(seq), decoded)) => self.apply_sequenced(meta, seq, decoded),
            // A replica never logs a command that its release does not support: see
            // `zab::CommandFilter`.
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
            KeyOp::DeleteExpired(created) => self.delete_if_expired(meta, &key, created),
        }
    }

    /// Refuses changes to reserved keys, and the deletion of the root.
    fn check_writable(&self, path: &str, is_delete: bool) -> Result<(), CommandError> {
        match path {
            "" if is_delete => Err(CommandError::RootNotDeletable),
            path if is_reserved(path) => Err(CommandError::Reserved),
            _ => Ok(()),
        }
    }

    /// Creates a node. Fails if the node exists.
    fn add_node(&mut self, meta: EntryMeta, key: &Key, value: &[u8], owner: Owner) -> WriteResult {
        if self.node(key).is_some() {
            return Err(CommandError::Exists);
        }
        self.create_with_parents(meta, key, value, owner)
    }

    /// Sets the value of a node. Creates the node if it does not exist.
    fn put_node(&mut self, meta: EntryMeta, key: &Key, value: &[u8]) -> WriteResult {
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
        let mut missing_parents = Vec::new();
        let mut child: &str = key;
        while let Some(parent) = parent_key(child) {
            // Fails if the closest existing ancestor is ephemeral. The command has not changed the
            // tree yet, so there is nothing to undo.
            if self.update_child_count(meta, parent, |children| children.saturating_add(1))? {
                break;
            }
            missing_parents.push(parent);
            if missing_parents.len() > MAX_CREATED_PARENTS {
                return Err(CommandError::NoParent);
            }
            child = parent;
        }
        let stat = Stat::for_new_node(meta);
        for parent in missing_parents.into_iter().rev() {
            let stat = stat.with_child_count(meta.revision, 1);
            self.insert_element(parent.into(), b"", stat);
        }
        let stat = Stat { owner, ..stat };
        self.insert_element(key.clone(), value, stat);
        Ok(stat)
    }

    /// Deletes an expired node, if it was created at the revision `created`.
    fn delete_if_expired(&mut self, meta: EntryMeta, key: &Key, created: Revision) -> WriteResult {
        let stat = self.node(key).map(Node::stat).ok_or(CommandError::NotFound)?;
        let is_expired = wall_clock_expiry(&stat).is_some_and(|expires_at| expires_at <= meta.time);
        if stat.created != created || !is_expired {
            return Err(CommandError::CheckFailed);
        }
        self.delete_node(meta, key, None)
    }

    /// Deletes a node and all nodes below it. Fails if there are more than `max_keys` nodes below
    /// it. With `None`, the node must have no children.
    fn delete_node(&mut self, meta: EntryMeta, key: &Key, max_keys: Option<usize>) -> WriteResult {
        let stat = match self.node(key) {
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
                self.apply_cost_in_nodes += descendants.len() / NODE_SCANS_PER_COST_UNIT;
                return Err(CommandError::TooManyKeys);
            }
            for key in descendants.into_iter().rev() {
                self.remove_element(&key);
            }
        }
        self.remove_element(key);
        self.decrement_parent_child_count(meta, key);
        Ok(stat)
    }

    /// Deletes the last nodes of a subtree: at most `max_keys`, but at least one. Children sort
    /// after their parent, so no remaining node loses its parent.
    fn clear_subtree(&mut self, meta: EntryMeta, key: &Key, max_keys: usize) -> WriteResult {
        let Some(stat) = self.node(key).map(Node::stat) else {
            return Err(CommandError::NotFound);
        };
        let end = end_of_subtree(key);
        let bounds = (Bound::Included(key.as_bytes()), Bound::Excluded(end.as_bytes()));
        let tail_keys = self.nodes.range::<[u8], _>(bounds).rev().map(|(key, _)| key.clone());
        let tail_keys: Vec<Key> = tail_keys.take(max_keys.max(1)).collect();
        self.remove_nodes(meta, &tail_keys);
        if self.node(key).is_some() { Err(CommandError::PartiallyDeleted) } else { Ok(stat) }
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
                && self.node_by_str(parent).is_some()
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

    fn decrement_parent_child_count(&mut self, meta: EntryMeta, key: &Key) {
        if let Some(parent) = parent_key(key) {
            let updated =
                self.update_child_count(meta, parent, |children| children.saturating_sub(1));
            assert!(updated == Ok(true), "a node had no parent");
        }
    }
}

/// True if the key is reserved. `/zookeeper` and all keys below it are reserved, because ZooKeeper
/// clients expect the system nodes of a ZooKeeper server there.
fn is_reserved(path: &str) -> bool {
    path.strip_prefix("zookeeper").is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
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
        let root = Node::new("", b"", Stat::default());
        Self {
            memory_bytes: element_bytes(&Key::from(""), &root),
            nodes: BTreeMap::from([(Key::from(""), root)]),
            digest: Digest::ZERO,
            feature_level: Version::FIRST,
            apply_cost_in_nodes: 0,
            suffix_search_skip_count: 0,
            current_command: None,
            effects: Vec::new(),
            history: History::default(),
            duplicate_of_revision: None,
            indexes: DerivedIndexes::default(),
            undo_log: None,
            dirty_keys: DirtyKeys::default(),
            checkpoint: None,
            loaded_elements: Vec::new(),
            checkpoint_revision: Revision::ZERO,
            last_revision: Revision::ZERO,
            frozen_snapshots: BTreeMap::new(),
            earlier_timeouts: EarlierTimeouts::default(),
        }
    }
}
