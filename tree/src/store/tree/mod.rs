//! The tree, and the operations on which commands and queries are built.

pub(super) mod access;
pub(super) mod acl_table;
pub(super) mod apply_limits;
pub(super) mod cost;
pub(super) mod edit;
pub(super) mod indexes;
pub(super) mod long_names;
pub(super) mod metadata;
pub(super) mod node;
mod node_map;
mod partial_listing;
mod prefetch;
mod read;
mod sequential;
mod undelete;
pub(super) mod undelete_plan;
pub(super) mod view;
mod write;

use super::access::access_table::AccessTable;
use super::expiry::earlier_timeouts::EarlierTimeouts;
use super::snapshot::checkpoint::{CheckpointCursor, DirtyKeys};

use super::snapshot::frozen::FrozenSnapshot;
use super::watch::acl_changes::{AclChangeKind, AclChanges};
use super::watch::history::History;
use super::zookeeper::recent_lists::RecentLists;
use crate::api::{AclDenial, Effect, Key, Path, Stat};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use indexes::DerivedIndexes;
use node::{Node, element_bytes};
use node_map::NodeMap;
use zabkeeper_core::types::{ConnId, Digest, Payload, Revision, SessionId, Version};

/// The metadata tree. The root always exists.
#[derive(Clone, Debug)]
pub struct Store {
    /// All elements. `read.rs` and `write.rs` are the way to them for code outside this folder.
    nodes: NodeMap<Node>,
    /// Sum of the digests of all elements.
    pub(super) digest: Digest,
    /// Feature level of the ensemble.
    pub(super) feature_level: Version,
    /// Elements that are being loaded. The digest already includes them.
    pub(super) loaded_elements: Vec<(Key, Node)>,
    /// Approximate memory usage of all elements, in bytes.
    pub(super) memory_bytes: usize,
    /// No value is larger. This does not fall when values are deleted.
    pub(crate) max_value_bytes: usize,
    /// Cost of the last command, measured in changed nodes.
    pub(super) apply_cost_in_nodes: usize,
    /// To generate a name with the next number, a command searches the existing names for the
    /// highest number. This field counts the examined names that have no suitable number.
    pub(super) suffix_search_skip_count: usize,
    /// The command that is being applied.
    pub(super) current_command: Option<Payload>,
    /// Changes made by the last command.
    pub(super) effects: Vec<Effect>,
    /// Changes of what `world:anyone` may read, made by the last command.
    pub(super) changed_acls: Vec<(Key, AclChangeKind)>,
    /// Recent changes, from which interrupted watches can resume.
    pub(super) history: History,
    /// If the last command was a duplicate, the revision at which the original command was applied.
    pub(super) duplicate_of_revision: Option<Revision>,
    /// The ACL that has refused the last command.
    pub(super) acl_denial: Option<Box<AclDenial>>,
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
    /// Reused to encode a session, which every sequenced command rewrites.
    pub(super) session_buffer: Vec<u8>,
    pub(super) recent_lists: RecentLists,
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

    /// The users, the roles and the access mode.
    pub const fn access(&self) -> &AccessTable {
        &self.indexes.access
    }

    /// The latest changes of what `world:anyone` may read.
    #[doc(hidden)]
    pub const fn acl_changes(&self) -> &AclChanges {
        &self.history.acl_changes
    }

    /// True if a key has an ACL other than the open one.
    pub(crate) fn has_acls(&self) -> bool {
        !self.indexes.acls.is_empty()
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

    /// Frees the list of changed keys. Only for tools that never write a checkpoint.
    #[doc(hidden)]
    pub fn forget_dirty_keys(&mut self) {
        self.dirty_keys = DirtyKeys::default();
    }

    /// Records that the state store already has all changes up to this revision.
    pub(super) fn mark_loaded(&mut self, revision: Revision) {
        self.last_revision = self.last_revision.max(revision);
        self.checkpoint_revision = self.last_revision;
    }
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
            nodes: NodeMap::from(Vec::from([(Key::from(""), root)])),
            digest: Digest::ZERO,
            feature_level: Version::FIRST,
            apply_cost_in_nodes: 0,
            suffix_search_skip_count: 0,
            current_command: None,
            effects: Vec::new(),
            changed_acls: Vec::new(),
            history: History::default(),
            duplicate_of_revision: None,
            acl_denial: None,
            indexes: DerivedIndexes::default(),
            undo_log: None,
            dirty_keys: DirtyKeys::default(),
            checkpoint: None,
            loaded_elements: Vec::new(),
            checkpoint_revision: Revision::ZERO,
            last_revision: Revision::ZERO,
            frozen_snapshots: BTreeMap::new(),
            earlier_timeouts: EarlierTimeouts::default(),
            session_buffer: Vec::new(),
            recent_lists: RecentLists::default(),
            max_value_bytes: 0,
        }
    }
}
