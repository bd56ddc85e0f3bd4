//! Access control. Commands and queries reach nodes only through an [`AuthorizedTree`], which checks
//! the caller's roles for each key that they actually touch, and then the ACL of its node. This file
//! has its reads, and `edit.rs` its writes.

use super::Store;
use super::acl_table::AclTable;
use super::node::Node;
use crate::api::{
    AccessMode, Acl, CallerId, CommandError, Key, KeyValue, Owner, Path, Permission, Permissions,
    Stat, ZkIds, is_below, parent_key,
};
use crate::store::access::checker::RoleChecker;
use crate::store::access::queries::RefusingKeys;
use crate::store::codec::acl::EncodedIds;
use alloc::collections::BTreeMap;
use core::cell::RefCell;
use core::ops::Deref;

/// The identity that ACLs see in a request.
#[derive(Clone, Copy)]
pub(crate) enum Principal<'a> {
    /// `world:anyone`, the identity of all native clients.
    Anyone,
    /// A ZooKeeper connection that reads.
    Reader(&'a ZkIds),
    /// A ZooKeeper connection that writes, with the ids in its command.
    Writer(EncodedIds<'a>),
    /// The ensemble itself, a native admin, or a tool that works on files. ACLs do not apply.
    System,
}

/// Checks the ACLs for one request.
pub(super) struct AccessChecker<'a> {
    pub(super) principal: Principal<'a>,
    /// The principal's permissions in each list that was searched. A multi can refer to the same
    /// large list thousands of times.
    permissions_by_list: RefCell<BTreeMap<u32, Permissions>>,
}

impl AccessChecker<'_> {
    /// Fails unless the principal has at least one of the permissions `wanted` on a node.
    #[inline]
    pub(super) fn check(
        &self,
        acls: &AclTable,
        stat: &Stat,
        wanted: Permissions,
    ) -> Result<(), CommandError> {
        let list = stat.access.list;
        let is_permitted = Permissions::of_anyone(list).intersects(wanted)
            || self.permissions_in(acls, list).intersects(wanted);
        if is_permitted { Ok(()) } else { Err(CommandError::PermissionDenied) }
    }

    #[inline(never)]
    fn permissions_in(&self, acls: &AclTable, list: u32) -> Permissions {
        let mut known = self.permissions_by_list.borrow_mut();
        match self.principal {
            Principal::Anyone => Permissions::of_anyone(list),
            Principal::System => Permissions::ALL,
            Principal::Reader(ids) => {
                *known.entry(list).or_insert_with(|| acls.get(list).permissions_of(ids.iter()))
            }
            Principal::Writer(ids) => {
                *known.entry(list).or_insert_with(|| acls.get(list).permissions_of(ids.iter()))
            }
        }
    }
}

/// The tree as one principal may see and change it. `S` is `&Store` or `&mut Store`.
///
/// An ACL does not hide whether a key exists, as in ZooKeeper. A role does: it is checked before the
/// key is looked up.
pub(crate) struct AuthorizedTree<'a, S> {
    pub(super) store: S,
    pub(super) roles: &'a RoleChecker,
    pub(super) checker: AccessChecker<'a>,
}

/// A key of a listing, with its node if the principal may read it.
pub(crate) type ListedKey<'a> = (&'a Key, Option<&'a Node>);

impl<'a, S: Deref<Target = Store>> AuthorizedTree<'a, S> {
    pub(crate) const fn new(store: S, roles: &'a RoleChecker, principal: Principal<'a>) -> Self {
        let permissions_by_list = RefCell::new(BTreeMap::new());
        Self { store, roles, checker: AccessChecker { principal, permissions_by_list } }
    }

    /// Fails if the caller's roles lack a permission on a key, and so on its whole subtree.
    #[inline]
    pub(crate) fn require(&self, permission: Permission, key: &[u8]) -> Result<(), CommandError> {
        self.roles.require(self.store.access(), permission, key)
    }

    /// True if [`Self::require`] would neither fail nor report anything.
    #[inline]
    pub(crate) fn is_granted(&self, permission: Permission, key: &[u8]) -> bool {
        self.roles.is_granted(self.store.access(), permission, key)
    }

    pub(crate) fn require_watch(&self, key: &Key) -> Result<(), CommandError> {
        self.require(Permission::Read, key.as_bytes())?;
        self.require(Permission::Watch, key.as_bytes())
    }

    /// A node, or `None` if it does not exist. Needs READ.
    #[inline]
    pub(crate) fn read(&self, key: &Key) -> Result<Option<&Node>, CommandError> {
        self.require(Permission::Read, key.as_bytes())?;
        let Some(node) = self.store.node(key) else { return Ok(None) };
        self.enforce(key, node, Permissions::READ)?;
        Ok(Some(node))
    }

    /// True if the caller lacks a permission on a key that leads to one of its grants. Recipes create
    /// their missing parents, so the caller may still learn whether such a key exists.
    pub(crate) fn only_leads_to_grant(&self, permission: Permission, key: &Key) -> bool {
        !self.is_granted(permission, key.as_bytes())
            && self.store.access().has_grant_within(self.roles.caller(), &Path::from_key(key))
    }

    /// Like [`Self::read`], but for ZooKeeper's exists. The node is `None` if the caller may only
    /// know that it exists.
    pub(crate) fn find(&self, key: &Key) -> Result<Option<&Node>, CommandError> {
        if !self.only_leads_to_grant(Permission::Read, key) {
            return self.read(key)?.ok_or(CommandError::NotFound).map(Some);
        }
        let node = self.store.node(key).ok_or(CommandError::NotFound)?;
        self.enforce(key, node, Permissions::READ)?;
        Ok((self.store.access().mode() != AccessMode::On).then_some(node))
    }

    /// Like [`Self::read`], but returns a copy for a response.
    pub(crate) fn get(&self, path: &Path) -> Result<Option<KeyValue>, CommandError> {
        Ok(self.read(&path.to_key())?.map(|node| KeyValue {
            path: path.clone(),
            value: Some(node.payload()),
            stat: node.stat(),
        }))
    }

    /// The stat of a node on which the principal has one of the permissions `wanted`. The roles must
    /// allow to read the node for READ, and to write it for all others.
    pub(crate) fn authorize(&self, key: &Key, wanted: Permissions) -> Result<Stat, CommandError> {
        let is_read = wanted == Permissions::READ;
        self.require(if is_read { Permission::Read } else { Permission::Write }, key.as_bytes())?;
        let node = self.store.node(key).ok_or(CommandError::NotFound)?;
        self.enforce(key, node, wanted)?;
        Ok(node.stat())
    }

    /// The ACL of a node, and the node. Needs READ or ADMIN. Without ADMIN, digests are masked.
    pub(crate) fn read_acl(&self, key: &Key) -> Result<(Acl, &Node), CommandError> {
        self.require(Permission::Read, key.as_bytes())?;
        let node = self.store.node(key).ok_or(CommandError::NotFound)?;
        self.enforce(key, node, Permissions::READ | Permissions::ADMIN)?;
        let acl = self.store.indexes.acls.get(node.stat().access.list);
        let is_admin = self.check(node, Permissions::ADMIN).is_ok();
        Ok((if is_admin { acl.clone() } else { acl.with_masked_digests() }, node))
    }

    /// A node and the keys of its children. Needs READ on this node only.
    pub(crate) fn read_children<'t>(
        &'t self,
        key: &'t Key,
    ) -> Result<(&'t Node, impl Iterator<Item = &'t Key>), CommandError> {
        let node = self.read(key)?.ok_or(CommandError::NotFound)?;
        let children = self.store.descendants(key, None, false).map(|(child, _)| child);
        Ok((node, children.take(node.stat().children as usize)))
    }

    /// Number of nodes below a node. Needs READ on this node only.
    pub(crate) fn count_descendants(&self, key: &Key) -> Result<usize, CommandError> {
        self.authorize(key, Permissions::READ)?;
        if key.is_empty() {
            return Ok(self.store.len() - 1);
        }
        Ok(self.store.descendant_count(key))
    }

    /// The keys below `parent` and after `after`, in order. Without `recursive`, only the children.
    ///
    /// Needs READ on `parent`, and on every other node whose children are listed. At the first node
    /// that lacks it, the iterator returns an error, and ends.
    pub(crate) fn read_subtree<'t>(
        &'t self,
        parent: &'t Key,
        after: Option<&Path>,
        recursive: bool,
    ) -> Result<impl Iterator<Item = Result<ListedKey<'t>, CommandError>>, CommandError> {
        self.authorize(parent, Permissions::READ)?;
        if recursive && let Some(after) = after {
            self.check_continuation(parent, &after.to_key())?;
        }
        let mut nodes = Some(self.store.descendants(parent, after, recursive));
        Ok(core::iter::from_fn(move || {
            let (key, node) = nodes.as_mut()?.next()?;
            Some(match self.check(node, Permissions::READ) {
                Ok(()) => Ok((key, Some(node))),
                Err(_) if !recursive || node.stat().children == 0 => Ok((key, None)),
                Err(error) => {
                    self.roles.record_acl_denial(key, Permissions::READ);
                    nodes = None;
                    Err(error)
                }
            })
        }))
    }

    /// A listing that continues after the key `after` does not pass that key and its ancestors, but
    /// it lists their children.
    fn check_continuation(&self, parent: &str, after: &str) -> Result<(), CommandError> {
        if self.store.indexes.acls.is_empty() {
            return Ok(());
        }
        let ancestors = core::iter::successors(Some(after), |key| parent_key(key));
        ancestors
            .take_while(|key| is_below(key, parent))
            .filter_map(|key| Some((key, self.store.node_by_str(key)?)))
            .filter(|(_, node)| node.stat().children > 0)
            .try_for_each(|(key, node)| self.enforce(&key, node, Permissions::READ))
    }

    /// Like [`Self::check`], but records a refusal for the audit log. Only then is `key` converted
    /// to a text.
    #[inline]
    pub(super) fn enforce(
        &self,
        key: &impl Deref<Target = str>,
        node: &Node,
        wanted: Permissions,
    ) -> Result<(), CommandError> {
        self.check(node, wanted).inspect_err(|_| self.roles.record_acl_denial(key, wanted))
    }

    /// Fails unless the principal has at least one of the permissions `wanted` on a node.
    #[inline]
    pub(super) fn check(&self, node: &Node, wanted: Permissions) -> Result<(), CommandError> {
        if node.has_open_acl() {
            return Ok(());
        }
        self.checker.check(&self.store.indexes.acls, &node.stat(), wanted)
    }
}

impl Store {
    /// Which of WRITE and DELETE the roles and ACLs give a native client for an existing key. The
    /// keys below it may still prevent its deletion.
    #[doc(hidden)]
    pub fn write_permissions(&self, caller: CallerId, path: &Path) -> Permissions {
        let (roles, key) = (RoleChecker::new(caller), path.to_key());
        let tree = AuthorizedTree::new(self, &roles, self.native_principal(caller));
        let mut permissions = Permissions::NONE;
        if tree.require(Permission::Write, key.as_bytes()).is_ok() {
            let parent = parent_key(&key).and_then(|parent| self.node_by_str(parent));
            for (node, wanted) in
                [(self.node(&key), Permissions::WRITE), (parent, Permissions::DELETE)]
            {
                if node.is_some_and(|node| tree.check(node, wanted).is_ok()) {
                    permissions = permissions | wanted;
                }
            }
        }
        permissions
    }

    pub(crate) fn refusing_keys(&self, permission: Permission, path: &Path) -> RefusingKeys {
        let key = path.to_key();
        let mut highest_missing = None;
        let mut keys = core::iter::successors(Some(&*key), |key| parent_key(key));
        let closest = keys.find_map(|key| {
            let node = self.node_by_str(key);
            highest_missing = if node.is_none() { Some(key) } else { highest_missing };
            Some((key, node?.stat()))
        });
        let Some((closest, stat)) = closest else { return RefusingKeys::default() };
        let (wanted, unusable_parent) = match (permission, highest_missing) {
            (Permission::Read | Permission::Watch, None) => (Permissions::READ, None),
            (Permission::Write, None) => (Permissions::WRITE, None),
            (Permission::Write, Some(_)) if matches!(stat.owner, Owner::Session(_)) => {
                (Permissions::CREATE, Some(closest))
            }
            (Permission::Write, Some(missing)) => (Permissions::CREATE, Some(missing)),
            (Permission::Read | Permission::Watch, Some(_)) | (Permission::Admin, _) => {
                return RefusingKeys::default();
            }
        };
        let is_permitted = Permissions::of_anyone(stat.access.list).intersects(wanted);
        RefusingKeys {
            refusing_acl: (!is_permitted).then(|| Path::from_key(closest)),
            unusable_parent: unusable_parent.map(Path::from_key),
        }
    }
}
