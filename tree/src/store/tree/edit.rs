//! The writes of an [`AuthorizedTree`]. A write that fails has changed nothing, unless its
//! documentation says otherwise.
//!
//! Each needs the role permission `write` on its key, and none on an existing parent. If a parent
//! is missing or ephemeral, the error says so only if the caller has `write` on that parent.

use super::access::AuthorizedTree;
use super::acl_table::OPEN_ACL_ID;
use super::apply_limits::{MAX_CREATED_PARENTS, MAX_KEYS_PER_DELETE};
use super::metadata::PrivateStat;
use super::node::Node;
use super::{Store, UndoLog};
use crate::api::{
    AclRef, CommandError, Key, Owner, ParentPolicy, Path, Permission, Permissions, Stat,
    WriteResult, parent_key,
};
use crate::store::codec::acl::EncodedAcl;
use crate::store::snapshot::format::acl_key;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use zabkeeper_core::types::EntryMeta;

/// Number of nodes that can be examined in the time it takes to change one node.
pub(crate) const NODE_SCANS_PER_COST_UNIT: usize = 8;

/// Number of bytes of an ACL that can be decoded and indexed in the time it takes to change one
/// node.
const ACL_BYTES_PER_COST_UNIT: usize = 64;

/// The content of a node that is about to be created.
#[derive(Clone, Copy)]
pub(crate) struct NewNode<'a> {
    /// `None` for null data.
    pub(crate) value: Option<&'a [u8]>,
    pub(crate) owner: Owner,
    pub(crate) acl: EncodedAcl<'a>,
    /// See [`PrivateStat::is_zookeeper_container`].
    pub(crate) is_zookeeper_container: bool,
}

impl<'a> NewNode<'a> {
    /// A node that a native client creates.
    pub(crate) const fn native(value: &'a [u8], owner: Owner) -> Self {
        Self { value: Some(value), owner, acl: EncodedAcl::OPEN, is_zookeeper_container: false }
    }
}

impl AuthorizedTree<'_, &mut Store> {
    /// Runs `changes`, and undoes them all if it fails.
    pub(crate) fn atomically<T, E>(
        &mut self,
        changes: impl FnOnce(&mut Self) -> Result<T, E>,
    ) -> Result<T, E> {
        self.store.undo_log = Some(UndoLog::default());
        let result = changes(self);
        match result {
            Ok(_) => self.store.commit(),
            Err(_) => self.store.roll_back(),
        }
        result
    }

    /// Part of a planted bug: runs `action` with the roles of the process.
    #[cfg(feature = "mutants")]
    pub(crate) fn without_roles<T>(
        &mut self,
        action: impl FnOnce(&mut AuthorizedTree<'_, &mut Store>) -> T,
    ) -> T {
        let roles = crate::store::access::checker::RoleChecker::new(crate::api::CallerId::Process);
        action(&mut AuthorizedTree::new(self.store, &roles, super::access::Principal::Anyone))
    }

    /// Number of changes since [`Self::atomically`] began.
    pub(crate) fn change_count(&self) -> usize {
        self.store.undo_log.as_ref().map_or(0, |undo| undo.change_count)
    }

    /// Number of nodes, including the root.
    pub(crate) fn node_count(&self) -> usize {
        self.store.len()
    }

    /// Adds work that changes no node to the cost of the command.
    pub(crate) fn charge(&mut self, cost_in_nodes: usize) {
        self.store.apply_cost_in_nodes += cost_in_nodes;
    }

    /// Creates a node and its missing parents. Needs CREATE on the closest existing ancestor.
    pub(crate) fn create(&mut self, meta: EntryMeta, key: &Key, new: NewNode<'_>) -> WriteResult {
        self.require(Permission::Write, key.as_bytes())?;
        if self.store.node(key).is_some() {
            return Err(CommandError::Exists);
        }
        self.create_absent(meta, key, new)
    }

    /// Sets the value of a node, or creates the node if it does not exist.
    pub(crate) fn put(&mut self, meta: EntryMeta, key: &Key, value: &[u8]) -> WriteResult {
        match self.set_value(meta, key, Some(value), |_| Ok(())) {
            Err(CommandError::NotFound) => {
                self.create_absent(meta, key, NewNode::native(value, Owner::None))
            }
            result => result,
        }
    }

    fn create_absent(&mut self, meta: EntryMeta, key: &Key, new: NewNode<'_>) -> WriteResult {
        if let Owner::Session(session) = new.owner
            && self.store.indexes.ephemeral_key_count(session) >= MAX_KEYS_PER_DELETE as usize
        {
            // When a session ends, a single command deletes all its ephemeral keys. So their number
            // is limited.
            return Err(CommandError::TooManyKeys);
        }
        let mut missing_parents = Vec::new();
        let mut child: &str = key;
        while let Some(parent) = parent_key(child) {
            match self.count_new_child(meta, parent) {
                Ok(_) => break,
                Err(CommandError::PermissionDenied) => return Err(CommandError::PermissionDenied),
                Err(error) => {
                    mutant!(UncheckedParent, self.require(Permission::Write, parent.as_bytes())? => ());
                    if error != CommandError::NotFound {
                        return Err(error);
                    }
                    missing_parents.push(parent);
                }
            }
            if missing_parents.len() > MAX_CREATED_PARENTS {
                return Err(CommandError::NoParent);
            }
            child = parent;
        }
        let stat = Stat::for_new_node(meta);
        for parent in missing_parents.into_iter().rev() {
            let stat = stat.with_child_count(meta.revision, 1);
            self.store.insert_element(parent.into(), b"", stat, PrivateStat::default());
        }
        let access = AclRef { list: self.store.intern_acl(meta, new.acl), version: 0 };
        let stat = Stat { owner: new.owner, access, null: new.value.is_none(), ..stat };
        let is_zookeeper_container = new.is_zookeeper_container;
        let private = PrivateStat { is_zookeeper_container, ..PrivateStat::default() };
        self.store.insert_element(key.clone(), new.value.unwrap_or_default(), stat, private);
        Ok(stat)
    }

    fn count_new_child(&mut self, meta: EntryMeta, parent: &str) -> WriteResult {
        self.store.update_stat(&parent.into(), |stat, acls| {
            self.checker
                .check(acls, stat, Permissions::CREATE)
                .inspect_err(|_| self.roles.record_acl_denial(parent, Permissions::CREATE))?;
            if matches!(stat.owner, Owner::Session(_)) {
                return Err(CommandError::EphemeralParent);
            }
            Ok(stat.with_child_count(meta.revision, stat.children.saturating_add(1)))
        })
    }

    /// Fails unless the parent of a key that the caller wants to write exists.
    pub(crate) fn require_parent_of(&self, key: &Key) -> Result<(), CommandError> {
        self.require(Permission::Write, key.as_bytes())?;
        parent_key(key).map_or(Ok(()), |parent| self.require_existing_parent(parent))
    }

    /// The caller's permission on the child must have been checked.
    fn require_existing_parent(&self, parent: &str) -> Result<(), CommandError> {
        if self.store.node_by_str(parent).is_some() {
            return Ok(());
        }
        self.require(Permission::Write, parent.as_bytes())?;
        Err(CommandError::NoParent)
    }

    /// The stat of the parent of a new node. `child_key` computes the key of that node from the
    /// stat. Needs CREATE. If that key exists and leads to one of the caller's grants, the error
    /// says so, even without `write`.
    pub(crate) fn authorize_parent(
        &self,
        parent: &Key,
        child_key: impl FnOnce(&Stat) -> Key,
    ) -> Result<Stat, CommandError> {
        let node = self.store.node(parent);
        let stat = node.map(Node::stat).unwrap_or_default();
        let mut is_taken = false;
        if !self.is_granted(Permission::Write, parent.as_bytes()) {
            let child = child_key(&stat);
            is_taken = child != *parent
                && self.only_leads_to_grant(Permission::Write, &child)
                && self.store.node(&child).is_some();
            if !is_taken {
                self.require(Permission::Write, child.as_bytes())?;
                self.require_existing_parent(parent)?;
            }
        }
        self.enforce(parent, node.ok_or(CommandError::NotFound)?, Permissions::CREATE)?;
        if is_taken { Err(CommandError::Exists) } else { Ok(stat) }
    }

    /// Checks the caller's roles for the next sequential child of a native client. Changes nothing.
    pub(crate) fn require_sequential_child(
        &mut self,
        parent: &Path,
        prefix: &str,
        parents: ParentPolicy,
    ) -> Result<(), CommandError> {
        let key = parent.to_key();
        mutant!(SequentialKeyCheckedByParent => self.require(Permission::Write, key.as_bytes())?);
        if !self.is_granted(Permission::Write, key.as_bytes()) {
            let (child, examined_names) = self.store.peek_sequential_path(parent, prefix);
            self.charge(examined_names);
            let child = child.as_ref().unwrap_or(parent);
            self.require(Permission::Write, child.to_key().as_bytes())?;
        }
        match parents {
            ParentPolicy::Make => Ok(()),
            ParentPolicy::Need => self.require_existing_parent(&key),
        }
    }

    /// Path of the next sequential child of a native client. Needs CREATE. Can change the parent's
    /// stat even if it fails, so it must be called within [`Self::atomically`].
    pub(crate) fn next_sequential_path(
        &mut self,
        meta: EntryMeta,
        parent: &Path,
        prefix: &str,
    ) -> Result<Path, CommandError> {
        self.check_if_present(&parent.to_key(), Permissions::CREATE)?;
        self.store.next_sequential_path(meta, parent, prefix)
    }

    /// Sets the value of an existing node if its stat meets `condition`. Needs WRITE.
    pub(crate) fn set_value(
        &mut self,
        meta: EntryMeta,
        key: &Key,
        value: Option<&[u8]>,
        condition: impl FnOnce(&Stat) -> Result<(), CommandError>,
    ) -> WriteResult {
        self.require(Permission::Write, key.as_bytes())?;
        self.store.set_value(meta, key, value, |stat, acls| {
            self.checker
                .check(acls, stat, Permissions::WRITE)
                .inspect_err(|_| self.roles.record_acl_denial(key, Permissions::WRITE))?;
            condition(stat)
        })
    }

    /// Sets the ACL of an existing node if its stat meets `condition`. Needs ADMIN.
    pub(crate) fn set_acl(
        &mut self,
        meta: EntryMeta,
        key: &Key,
        acl: EncodedAcl<'_>,
        condition: impl FnOnce(&Stat) -> Result<(), CommandError>,
    ) -> Result<&Node, CommandError> {
        let stat = self.authorize(key, Permissions::ADMIN)?;
        condition(&stat)?;
        let list = self.store.intern_acl(meta, acl);
        let access = AclRef { list, version: stat.access.version.wrapping_add(1) };
        self.store.update_stat(key, |stat, _| Ok(Stat { access, ..*stat }))?;
        self.store.node(key).ok_or(CommandError::NotFound)
    }

    /// Deletes a node if its stat meets `condition`, and all nodes below it. Fails if there are
    /// more than `max_keys` nodes below it. With `None`, the node must have no children.
    ///
    /// Needs DELETE on the parent of each deleted node.
    pub(crate) fn delete(
        &mut self,
        meta: EntryMeta,
        key: &Key,
        max_keys: Option<usize>,
        condition: impl FnOnce(&Stat) -> Result<(), CommandError>,
    ) -> WriteResult {
        self.require(Permission::Write, key.as_bytes())?;
        let parent = parent_key(key).ok_or(CommandError::RootNotDeletable)?;
        self.check_if_present(parent, Permissions::DELETE)?;
        let stat = self.store.node(key).ok_or(CommandError::NotFound)?.stat();
        condition(&stat)?;
        if stat.children > 0 {
            let max_keys = max_keys.ok_or(CommandError::HasChildren)?;
            let descendants = self.store.descendants(key, None, true).map(|(key, _)| key.clone());
            let descendants: Vec<Key> = descendants.take(max_keys.saturating_add(1)).collect();
            if descendants.len() > max_keys {
                self.charge(descendants.len() / NODE_SCANS_PER_COST_UNIT);
                return Err(CommandError::TooManyKeys);
            }
            self.check_parents_permit_deletion(&descendants)?;
            for key in descendants.into_iter().rev() {
                self.store.remove_element(&key);
            }
        }
        self.store.remove_element(key);
        self.store.count_removed_children(meta, parent, 1);
        Ok(stat)
    }

    /// Deletes the last nodes of a subtree: at most `max_keys`, but at least one. Children sort
    /// after their parent, so no remaining node loses its parent. If nodes remain, the result is
    /// [`CommandError::PartiallyDeleted`].
    ///
    /// Needs DELETE on the parent of the subtree, and on the parent of each deleted node.
    pub(crate) fn clear(&mut self, meta: EntryMeta, key: &Key, max_keys: usize) -> WriteResult {
        self.require(Permission::Write, key.as_bytes())?;
        let parent = parent_key(key).ok_or(CommandError::RootNotDeletable)?;
        self.check_if_present(parent, Permissions::DELETE)?;
        let stat = self.store.node(key).ok_or(CommandError::NotFound)?.stat();
        let tail_keys = self.store.last_keys_of_subtree(key, max_keys.max(1));
        self.check_parents_permit_deletion(&tail_keys)?;
        self.store.remove_nodes(meta, &tail_keys);
        if self.store.node(key).is_some() { Err(CommandError::PartiallyDeleted) } else { Ok(stat) }
    }

    fn check_parents_permit_deletion(&mut self, keys: &[Key]) -> Result<(), CommandError> {
        if self.store.indexes.acls.is_empty() {
            return Ok(());
        }
        self.charge(keys.len() / NODE_SCANS_PER_COST_UNIT);
        let mut parents: Vec<&str> = keys.iter().filter_map(|key| parent_key(key)).collect();
        parents.dedup();
        let lookups = parents.len();
        let result =
            parents.into_iter().try_for_each(|key| self.check_if_present(key, Permissions::DELETE));
        self.charge(lookups);
        result
    }

    /// Checks the permissions on a node if it exists. Needs no search while all ACLs are open.
    fn check_if_present(&self, key: &str, wanted: Permissions) -> Result<(), CommandError> {
        if self.store.indexes.acls.is_empty() {
            return Ok(());
        }
        self.store.node_by_str(key).map_or(Ok(()), |node| self.enforce(&key, node, wanted))
    }
}

impl Store {
    /// Removes the nodes with the keys `keys`, whatever their ACLs. If one of these nodes has
    /// children, `keys` must also contain the keys of all its children, before its own.
    pub(crate) fn remove_nodes(&mut self, meta: EntryMeta, keys: &[Key]) {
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
            self.count_removed_children(meta, parent, removed);
        }
    }

    fn count_removed_children(&mut self, meta: EntryMeta, parent: &str, count: u64) {
        let updated = self.update_stat(&parent.into(), |stat, _| {
            Ok(stat.with_child_count(meta.revision, stat.children.saturating_sub(count)))
        });
        assert!(updated.is_ok(), "a node had no parent");
    }

    /// Returns the id of an ACL, and stores the ACL if it is new. The caller must then give it to a
    /// node.
    #[inline]
    pub(super) fn intern_acl(&mut self, meta: EntryMeta, acl: EncodedAcl<'_>) -> u32 {
        if acl.is_open() { OPEN_ACL_ID } else { self.intern_restricted_acl(meta, acl) }
    }

    fn intern_restricted_acl(&mut self, meta: EntryMeta, acl: EncodedAcl<'_>) -> u32 {
        let bytes = acl.as_bytes();
        self.apply_cost_in_nodes += bytes.len() / ACL_BYTES_PER_COST_UNIT;
        let salt = meta.revision.get();
        for id in self.indexes.acls.id_candidates(bytes, acl.public_permissions(), salt) {
            let key = acl_key(id);
            match self.internal_element(&key) {
                Some(stored) if stored.value() == bytes => return id,
                Some(_) => self.apply_cost_in_nodes += 1,
                None => {
                    self.put_internal(meta, &key, bytes);
                    self.register_acl(id, acl);
                    return id;
                }
            }
        }
        unreachable!("the candidates never end")
    }

    /// Adds the decoded form of an ACL's element. Returns false if the id was taken.
    pub(crate) fn register_acl(&mut self, id: u32, acl: EncodedAcl<'_>) -> bool {
        let acl = acl.decode();
        self.memory_bytes += acl.memory_bytes();
        self.indexes.acls.insert(id, acl)
    }

    /// Removes the ACLs that have lost their last user. Called at the end of each command.
    #[inline]
    pub(crate) fn remove_unused_acls(&mut self) {
        while let Some((id, acl)) = self.indexes.acls.pop_unused() {
            self.memory_bytes = self.memory_bytes.saturating_sub(acl.memory_bytes());
            self.apply_cost_in_nodes +=
                acl.entries().map_or(0, <[_]>::len) / NODE_SCANS_PER_COST_UNIT;
            self.remove_element(&acl_key(id));
        }
    }
}
